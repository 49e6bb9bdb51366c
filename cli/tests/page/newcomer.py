"""What the README's first lines promise a newcomer, with a stopwatch: get the sources, start a cluster, open its page, kill a
peer there, and see how that was found.

`. .ci/lib.sh; python cli/tests/page/newcomer.py`; it compiles everything anew, so nothing else should run beside it.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

from selenium.webdriver.common.by import By

from browser import Browser, wait

TREE = Path(__file__).parents[3]

# As the README has it.
COMMAND = "cargo coterie up"

# Seconds, of which three quarters are for the compiler.
ALL_MAX = 240


def fetch(place):
    """A clone; of sources that came without their history, a copy."""
    if subprocess.run(["git", "clone", "--quiet", TREE, place], stderr=subprocess.DEVNULL).returncode != 0:
        shutil.copytree(TREE, place, ignore=shutil.ignore_patterns("target", ".git"), dirs_exist_ok=True)


def main():
    assert COMMAND in (TREE / "README.md").read_text(), "the README begins otherwise"
    began = time.monotonic()
    steps = []

    def step(what):
        steps.append((what, time.monotonic()))
        print(f"{time.monotonic() - began:7.1f} s  {what}", flush=True)

    with tempfile.TemporaryDirectory() as place:
        fetch(place)
        step("the sources are there")
        # What is set for this tree is not for that one.
        settings = {name: value for name, value in os.environ.items() if not name.startswith(("CARGO_", "RUST"))}
        homes = {name: os.environ[name] for name in ("CARGO_HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN") if name in os.environ}
        up = subprocess.Popen(
            COMMAND.split(), cwd=place, env=settings | homes, text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE
        )
        try:
            next(line for line in up.stdout if line.startswith("starting "))
            step("it is compiled")
            told = "web page: "
            address = next(line for line in up.stdout if line.startswith(told)).removeprefix(told).strip()
            step("the cluster has formed")
            with Browser() as browser:
                browser.get(address)
                wait("six have joined", lambda: len(browser.all("#panel li.joined")) == 6)
                step("its page is open")
                browser.execute_script("document.getElementById('tab-members').click()")
                wait("orders are taken", lambda: browser.find_element(By.ID, "orders").is_displayed())
                browser.execute_script("document.querySelector('#panel td button').click()")
                browser.execute_script("document.querySelector('#orders [value=kill]').click()")
                browser.execute_script("document.getElementById('tab-events').click()")
                wait("the death is told", lambda: browser.all("#panel li.died button"))
                browser.execute_script("document.querySelector('#panel li.died button').click()")
                wait("how it was found", lambda: "nodes learned of it within" in browser.text(".death"))
                step("a peer is killed, and the page tells how that was found")
        finally:
            up.terminate()
            up.wait()
    took, compiled = time.monotonic() - began, steps[1][1] - steps[0][1]
    # How long a compiler takes is the machine's: this one may be three times as slow as the one before.
    rest = took - compiled
    assert rest < ALL_MAX / 4, f"without the compiler it took {rest:.0f} s"
    verdict = "as promised" if took < ALL_MAX else "more than four minutes: this machine compiles slowly"
    print(f"{took:7.1f} s  in all, {compiled:.0f} of them for the compiler: {verdict}")


if __name__ == "__main__":
    main()
