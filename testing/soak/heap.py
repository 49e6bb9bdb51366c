"""Measures a running process's memory without the free space in its heaps. It needs Linux and a 64-bit glibc.

Resident memory also counts the free space between allocations, which changes by several MiB while no data grows.
This module reads glibc's heaps from outside instead, so the tested program needs no special build.
"""

import os
import re
from dataclasses import dataclass
from pathlib import Path

from samples import KIB, MIB

# glibc aligns the heap of each further arena to this size.
ARENA_ALIGNMENT = 64 * MIB
# An arena's state or a static program's thread-local data precedes the first chunk.
PREFIX_MAX = 64 * KIB
WORD = 8
CHUNK_MIN = 4 * WORD
# A chunk's second word is its size, with flags in the low bits.
FLAGS = 0b111
PREVIOUS_IS_USED = 0b001
# A chain that breaks after this many chunks was the real one, so the search for the first chunk ends.
CHAIN_MIN = 32
READ_ATTEMPTS = 5

MAPPING = re.compile(
    r"^(\w+)-(\w+) (\S+) \S+ \S+ \S+ *([^\n]*)\n.*?^Anonymous: +(\d+).*?^Swap: +(\d+)", re.MULTILINE | re.DOTALL
)


@dataclass
class Mapping:
    start: int
    end: int
    is_writable: bool
    name: str
    private_bytes: int


def parse_mappings(smaps: str) -> list[Mapping]:
    mappings: list[Mapping] = []
    for start, end, mode, name, resident, swapped in MAPPING.findall(smaps):
        mapping = Mapping(int(start, 16), int(end, 16), "w" in mode, name, (int(resident) + int(swapped)) * KIB)
        # The kernel can list the main heap in several parts.
        if name == "[heap]" and mappings and mappings[-1].name == name:
            mappings[-1].end = mapping.end
            mappings[-1].private_bytes += mapping.private_bytes
        else:
            mappings.append(mapping)
    return mappings


def _heap_length(memory: int, mapping: Mapping) -> int:
    """Returns 0 if the mapping is not a heap."""
    if mapping.name == "[heap]":
        return mapping.end - mapping.start
    if mapping.name or not mapping.is_writable or mapping.start % ARENA_ALIGNMENT:
        return 0
    header = os.pread(memory, 3 * WORD, mapping.start)
    if not header:
        raise ProcessLookupError("the process has exited")
    arena, _previous_heap, length = memoryview(header).cast("Q")
    return length if mapping.start < arena < mapping.start + PREFIX_MAX else 0


def _used_bytes(heap: bytes) -> int | None:
    """Adds the sizes of the used chunks. Returns `None` unless a chain of chunks reaches the heap's end."""
    words = memoryview(heap).cast("Q")
    count = len(words)
    for first in range(0, min(PREFIX_MAX // WORD, count), 2):
        index, previous, used, chunks = first, 0, 0, 0
        while index < count:
            header = words[index + 1]
            if header & PREVIOUS_IS_USED:
                used += previous
            previous = header & ~FLAGS
            if previous < CHUNK_MIN or previous % (2 * WORD):
                break
            index += previous // WORD
            chunks += 1
        if index == count:
            return used
        if chunks >= CHAIN_MIN:
            break
    return None


def _mappings(pid: int) -> list[Mapping]:
    return parse_mappings(Path(f"/proc/{pid}/smaps").read_text())


def _read(pid: int, memory: int, mapping: Mapping) -> int | None:
    for _ in range(READ_ATTEMPTS):
        if not (length := _heap_length(memory, mapping)):
            return mapping.private_bytes
        heap = os.pread(memory, length, mapping.start)
        if len(heap) == length and (used := _used_bytes(heap)) is not None:
            return used
        # The main heap has no header, so only the list of mappings shows that its end has moved.
        if mapping.name == "[heap]":
            mapping = next((it for it in _mappings(pid) if it.name == mapping.name), mapping)
    return None


def memory_in_use(pid: int) -> int | None:
    """Returns the bytes of the used chunks, and of the private memory outside the heaps, such as large buffers.

    The small chunks in glibc's caches count as used. The process keeps running. The result is `None` if it exits, if a
    heap changes too much during each attempt to read it, or if a thread's arena exceeds 64 MiB.
    """
    try:
        with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
            parts = [_read(pid, memory.fileno(), mapping) for mapping in _mappings(pid)]
    except PermissionError:
        raise
    except OSError:
        return None
    return sum(filter(None, parts)) if parts and None not in parts else None
