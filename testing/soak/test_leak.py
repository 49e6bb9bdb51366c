"""Tests the injected leak on a real process."""

import platform
import sys
import unittest

from heap import memory_in_use
from leak import Leaks
from monitored_nodes import Node
from processes import wait_until
from programs import NotOk, Programs
from samples import DAY_SECONDS, KIB, MIB


@unittest.skipUnless(platform.libc_ver()[0] == "glibc", "the measure reads glibc's heaps")
class LeakTest(unittest.TestCase):
    def setUp(self) -> None:
        self.programs = self.enterContext(Programs())

    def start(self, variables: dict[str, str]) -> Node:
        program = "import signal; print('ready', flush=True); signal.pause()"
        process = self.programs.start("python", sys.executable, "-c", program, **variables)
        process.wait_for_output("ready")
        return Node("python", "python", {}, process)

    def test_memory_in_use_rises_by_the_rate(self) -> None:
        leaks = Leaks(self.programs, ["python"], mib_per_day=50)
        node = self.start(leaks.variables("python"))
        leaks.check([node])
        pid = node.process.child.pid
        expected = wait_until("a reading", lambda: memory_in_use(pid)) + 5 * MIB
        leaks.advance(DAY_SECONDS / 10)
        wait_until("the leak", lambda: abs((memory_in_use(pid) or 0) - expected) < 32 * KIB)

    def test_node_without_the_library_is_an_error(self) -> None:
        with self.assertRaisesRegex(NotOk, "python has not loaded the leak"):
            Leaks(self.programs, ["python"], mib_per_day=50).check([self.start({})])
