"""Counts the entries of the Raft log in a running seed's store.

The size of the file hides a small leak, because redb reuses its free pages irregularly. No metric has this number, so
this module reads it from the file. redb's `docs/design.md` describes the format.
"""

import os
import struct
import time
from pathlib import Path

MAGIC = b"redb\x1a\x0a\xa9\x0d\x0a"
# The header has 64 bytes and two commit slots. A bit of the byte after the magic number selects the current slot.
SLOTS_START = 64
SLOT_BYTES = 128
# The list of tables is a leaf page (type 1) with two entries. It has four offsets, the names, and then the definitions.
# A definition starts with one byte for its type, followed by the number of rows.
TABLES = struct.Struct("<BxH16x7sxQ")
TABLES_START = (1, 2, b"logmeta")
READ_ATTEMPTS = 20
READ_PAUSE = 0.01


def _read_tables(file: int) -> bytes:
    """Returns the start of the page that lists the tables. It is in the first region, because that holds 4 GiB."""
    header = os.pread(file, SLOTS_START + 2 * SLOT_BYTES, 0)
    if not header.startswith(MAGIC):
        raise ValueError("the store is not a redb file")
    page_bytes, region_header_pages = struct.unpack_from("<II", header, 12)
    slot = SLOTS_START + (header[len(MAGIC)] & 1) * SLOT_BYTES
    (number,) = struct.unpack_from("<Q", header, slot + 8)
    return os.pread(file, TABLES.size, (1 + region_header_pages + number) * page_bytes)


def entries(store: Path) -> int:
    """Returns the number at the latest commit or, during a commit, at an earlier one."""
    with store.open("rb") as file:
        for _ in range(READ_ATTEMPTS):
            # A commit can write the header before the page, which then still has its former content.
            *start, rows = TABLES.unpack(_read_tables(file.fileno()).ljust(TABLES.size, b"\0"))
            if tuple(start) == TABLES_START:
                return int(rows)
            time.sleep(READ_PAUSE)
    raise OSError(f"{store} has no list of the tables `log` and `meta`")
