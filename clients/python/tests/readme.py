"""Extracts and runs the programs of the documents."""

import re
import shutil
import signal
import subprocess
import tempfile
import textwrap
from pathlib import Path

from nodes import DEADLINE, ROOT
from support import ClusterTest, wait_until

README = ROOT / "clients/python/README.md"
GUIDE = ROOT / "docs/integrate/python.md"

# The test may have been started with SIGINT ignored, which a child inherits.
PRELUDE = """
import signal
signal.signal(signal.SIGINT, signal.default_int_handler)
"""


def programs(heading, page=README):
    """Returns the Python blocks between a heading and the next one."""
    section = re.split(r"^##+ ", page.read_text(encoding="utf-8").split(f"# {heading}\n")[1], flags=re.MULTILINE)[0]
    return [textwrap.dedent(it) for it in re.findall(r"```python\n(.*?) *```", section, re.DOTALL)]


class FirstProgramTest(ClusterTest):
    def launch(self, program, *python, **options):
        """Starts a program outside the checkout, beside the seed list of `coterie up`. Returns it and its output."""
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        place = Path(directory.name)
        (place / "coterie-run").mkdir()
        shutil.copy(self.nodes.config, place / "coterie-run/config.csv")
        output = place / "output.txt"
        with output.open("w") as file:
            command = [*python, "-u", "-c", PRELUDE + program]
            process = subprocess.Popen(command, cwd=place, stdout=file, stderr=file, **options)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        wait_until(lambda: "\n" in output.read_text(), "the first line")
        return process, output.read_text

    def assert_first_programs_run(self, *python, **options):
        self.assertEqual(len(programs("First program")), 2)
        for program in programs("First program"):
            process, output = self.launch(program, *python, **options)
            first_line = output()
            with self.join() as other:
                wait_until(lambda o=output: f"{other.address} joined" in o(), f"a join after {first_line}")
                (member,) = other.view().with_tags({"role": "worker"})
            self.assertIn(str(member), first_line)
            # Python can miss a signal that arrives just before a blocking call, so the program must be idle.
            wait_until(lambda o=output: f"{other.address} left" in o(), "the leave")
            process.send_signal(signal.SIGINT)
            process.wait(DEADLINE)
            self.assertEqual(self.end_of(member).what, "left")
