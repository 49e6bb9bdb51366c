"""A Python member that holds a lease, and reads changes, services and broadcasts until it is killed."""

import asyncio
from collections.abc import AsyncIterable
from pathlib import Path

from coterie import aio


async def discard(items: AsyncIterable[object]) -> None:
    async for _ in items:
        pass


async def main() -> None:
    member = await aio.join(seeds=Path("config.csv"), token=Path("join.token"), failure_timeout=2, leases=True)
    readers = (member.changes(updates=True), member.catalog_changes(), member.messages())
    await asyncio.gather(*map(discard, readers))


if __name__ == "__main__":
    asyncio.run(main())
