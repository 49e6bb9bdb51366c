"""Puts the size of each function into the hash of its name: `name_by_size.py INPUT.wasm OUTPUT.wasm`.

The instances of a generic function differ only in that hash. Sorted by the new names, similar instances are neighbours.
The module must import no function, because imports shift the indices of the others.
"""

import re
import sys
from io import BytesIO
from pathlib import Path

HEADER_BYTES = 8
CUSTOM_SECTION, CODE_SECTION, FUNCTION_NAMES = b"\x00", b"\x0a", b"\x01"
HASH_START = re.compile(rb"(?<=17h)[0-9a-f]{6}(?=[0-9a-f]{10}E)")


def read_number(module: BytesIO) -> int:
    """Reads an unsigned LEB128 number."""
    (byte,) = module.read(1)
    return byte if byte < 0x80 else byte - 0x80 + 0x80 * read_number(module)


def read_bytes(module: BytesIO) -> bytes:
    return module.read(read_number(module))


def rename_functions(module: BytesIO, sizes: list[int]) -> None:
    """Rewrites the name section at the current position. Each name keeps its length."""
    while module.read(1) != FUNCTION_NAMES:
        read_bytes(module)
    read_number(module)
    for _ in range(read_number(module)):
        size, name = sizes[read_number(module)], read_bytes(module)
        module.seek(module.tell() - len(name))
        module.write(HASH_START.sub(b"%06x" % size, name))


def main(source: str, destination: str) -> None:
    module = BytesIO(Path(source).read_bytes())
    module.seek(HEADER_BYTES)
    sizes: list[int] = []
    while kind := module.read(1):
        length = read_number(module)
        end = module.tell() + length
        if kind == CODE_SECTION:
            sizes = [len(read_bytes(module)) for _ in range(read_number(module))]
        elif kind == CUSTOM_SECTION and read_bytes(module) == b"name":
            rename_functions(module, sizes)
        module.seek(end)
    Path(destination).write_bytes(module.getvalue())


if __name__ == "__main__":
    main(*sys.argv[1:])
