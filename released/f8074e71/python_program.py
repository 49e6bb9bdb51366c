"""A program written against the Python client of f8074e71: `python_program.py SEED_LIST [TOKEN_FILE]`.

This file is frozen. It uses every public name that fcc609fa lacked, and exits with an error if one does not work.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import coterie
import coterie.aio

TIMEOUT = 30.0
NOT_TEXT = b"\xff\xfe"
GENERIC_TYPES = (coterie.Message[bytes], coterie.Messages[str], coterie.aio.Messages[bytes])


def raises(error, call):
    try:
        call()
    except error:
        return True
    return False


def use_broadcasts(sender, receiver):
    text, iterated, binary = receiver.messages(), receiver.messages(binary=False), receiver.messages(binary=True)
    assert isinstance(text, coterie.Messages)
    assert raises(coterie.DeadlineError, lambda: text.next_or_missed(timeout=0.01))

    sender.broadcast(content=NOT_TEXT, timeout=TIMEOUT)
    message = binary.next_or_missed(timeout=TIMEOUT)
    assert isinstance(message, coterie.Message)
    assert (message.origin, message.content, message.missed) == (sender.address, NOT_TEXT, 0)
    notice = text.next_or_missed(TIMEOUT)
    assert (notice, notice.count) == (coterie.Missed(count=1), 1)

    sender.broadcast("größe", timeout=TIMEOUT)
    found = [(it.content, it.missed) for it in (text.next_or_missed(TIMEOUT), next(iterated), next(binary))]
    assert found == [("größe", 0), ("größe", 1), ("größe".encode(), 0)]
    binary.close()
    assert list(binary) == []
    return text


async def use_asyncio(options) -> None:
    async with await coterie.aio.join(**options) as receiver, await coterie.aio.join(**options) as sender:
        text, binary = receiver.messages(), receiver.messages(binary=True)
        assert isinstance(text, coterie.aio.Messages)
        await sender.broadcast(NOT_TEXT, timeout=TIMEOUT)
        # A new member can still get a broadcast from before its join.
        message = await anext(it async for it in binary if it.origin == sender.address)
        assert message.content == NOT_TEXT
        while not isinstance(item := await text.next_or_missed(timeout=TIMEOUT), coterie.Missed):
            assert item.origin != sender.address


def main() -> None:
    token = Path(sys.argv[2]).read_text().strip() if len(sys.argv) > 2 else None
    options = {"seeds": Path(sys.argv[1]), "token": token, "timeout": TIMEOUT}
    assert coterie.ServiceInstance("web", 80).reason is None
    with coterie.join(**options) as receiver, coterie.join(**options) as sender:
        reader = use_broadcasts(sender, receiver)
    assert reader.next_or_missed() is None
    asyncio.run(use_asyncio(options))
    print(Path(coterie.__file__).parents[1])


if __name__ == "__main__":
    main()
