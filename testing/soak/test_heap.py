"""Tests the measure of memory on a process that calls malloc and free."""

import os
import platform
import subprocess
import sys
import unittest
from unittest import mock

from heap import Mapping, memory_in_use, parse_mappings
from samples import KIB, MIB
from usage import private_memory

# Allocates 16 MiB in blocks of one size, and then frees every second block. It waits for a line before each step.
PROGRAM = """
import ctypes, sys, threading

size, in_thread = int(sys.argv[1]), sys.argv[2] == "True"
libc = ctypes.CDLL(None)
libc.malloc.restype = ctypes.c_void_p
blocks = (ctypes.c_void_p * ((16 << 20) // size))()

def run():
    input("ready\\n")
    for index in range(len(blocks)):
        blocks[index] = ctypes.memset(libc.malloc(size), 1, size)
    input("allocated\\n")
    for index in range(0, len(blocks), 2):
        libc.free(ctypes.c_void_p(blocks[index]))
    input("freed\\n")
    input()

threading.Thread(target=run).start() if in_thread else run()
"""


@unittest.skipUnless(platform.libc_ver()[0] == "glibc", "the measure reads glibc's heaps")
class MemoryInUseTest(unittest.TestCase):
    def rises(self, size: int, in_thread: bool) -> list[tuple[int, int]]:
        """Returns the MiB that are in use and resident after each step, above those at the start."""
        levels = []
        command = (sys.executable, "-c", PROGRAM, str(size), str(in_thread))
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
            assert child.stdin and child.stdout
            try:
                for state in ("ready\n", "allocated\n", "freed\n"):
                    self.assertEqual(child.stdout.readline(), state)
                    used = memory_in_use(child.pid)
                    assert used is not None
                    levels.append((used, private_memory(child.pid)))
                    print(file=child.stdin, flush=True)
            finally:
                child.kill()
        (used_0, resident_0), *later = levels
        return [(round((used - used_0) / MIB), round((resident - resident_0) / MIB)) for used, resident in later]

    def test_holes_in_the_main_heap_do_not_count(self) -> None:
        self.assertEqual(self.rises(2 * KIB, in_thread=False), [(16, 16), (8, 16)])

    def test_holes_in_the_heap_of_a_thread_do_not_count(self) -> None:
        self.assertEqual(self.rises(2 * KIB, in_thread=True), [(16, 16), (8, 16)])

    def test_buffers_outside_the_heaps_count(self) -> None:
        self.assertEqual(self.rises(2 * MIB, in_thread=False), [(16, 16), (8, 8)])

    def test_main_heap_may_grow_after_the_mappings_are_read(self) -> None:
        outdated: list[Mapping] = []

        def parse(smaps: str) -> list[Mapping]:
            mappings = parse_mappings(smaps)
            if not outdated:
                outdated.extend(mapping for mapping in mappings if mapping.name == "[heap]")
                outdated[0].end -= 4 * KIB
            return mappings

        with mock.patch("heap.parse_mappings", parse):
            self.assertEqual(self.rises(2 * KIB, in_thread=False), [(16, 16), (8, 16)])

    def test_process_that_has_exited_has_no_measure(self) -> None:
        with subprocess.Popen(["true"]) as child:
            os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
            self.assertIsNone(memory_in_use(child.pid))
        self.assertIsNone(memory_in_use(child.pid))


class MappingsTest(unittest.TestCase):
    def test_static_program_starts_with_its_heap_in_parts(self) -> None:
        smaps = "".join(
            f"{addresses} rw-p 00000000 00:00 0    {name}\nRss:  8 kB\nAnonymous:  8 kB\nSwap:  4 kB\nSwapPss:  4 kB\n"
            for addresses, name in (("1000-5000", "[heap]"), ("5000-9000", "[heap]"), ("a000-f000", ""))
        )
        expected = [Mapping(0x1000, 0x9000, True, "[heap]", 24 * KIB), Mapping(0xA000, 0xF000, True, "", 12 * KIB)]
        self.assertEqual(parse_mappings(smaps), expected)
