"""A program written against the Python client of ca2e877: `python_program.py SEED_LIST [TOKEN_FILE]`.

This file is frozen. It uses every public name, and exits with an error if one does not work.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import coterie
import coterie.aio

TIMEOUT_SECONDS = 30.0


def use_threads(seeds: list[str], token: str | None) -> None:
    with coterie.join("127.0.0.1:0", seeds=seeds, token=token, timeout=TIMEOUT_SECONDS) as member:
        assert isinstance(member, coterie.Member)
        changes = member.changes()
        other = coterie.join(seeds=seeds, token=token, timeout=TIMEOUT_SECONDS)
        joined = next(change for change in changes if change.member.address == other.address)
        assert isinstance(joined, coterie.Change)
        assert isinstance(joined.member, coterie.MemberId)
        assert isinstance(joined.view, coterie.View)
        assert (joined.what, joined.missed) == ("joined", 0)
        assert joined.member in joined.view
        assert joined.view.members[other.address].incarnation == joined.member.incarnation
        assert len(member.view()) >= 2
        assert coterie.View.of(joined.view.epoch, joined.view.members.values()) == joined.view

        messages = other.messages()
        member.broadcast("hello")
        message = next(messages)
        assert isinstance(message, coterie.Message)
        assert (message.origin, message.content, message.sequence, message.missed) == (member.address, "hello", 1, 0)
        assert message.incarnation == member.view().members[member.address].incarnation

        other.leave()
        ended = next(change for change in changes if change.member == joined.member)
        assert ended.what in ("died", "left")
        assert ended.view.epoch > joined.view.epoch


async def use_asyncio(seeds: list[str], token: str | None) -> None:
    async with await coterie.aio.join("127.0.0.1:0", seeds=seeds, token=token, timeout=TIMEOUT_SECONDS) as member:
        assert isinstance(member, coterie.aio.Member)
        changes = member.changes()
        other = await coterie.aio.join(seeds=seeds, token=token)
        async for change in changes:
            if change.member.address == other.address:
                break
        assert other.address in member.view().members
        messages = other.messages()
        await member.broadcast("hello again")
        async for message in messages:
            if message.content == "hello again":
                break
        await other.leave()


def main() -> None:
    seeds = Path(sys.argv[1]).read_text().splitlines()
    token = Path(sys.argv[2]).read_text().strip() if len(sys.argv) > 2 else None
    use_threads(seeds, token)
    asyncio.run(use_asyncio(seeds, token))
    print(Path(coterie.__file__).parents[1])


if __name__ == "__main__":
    main()
