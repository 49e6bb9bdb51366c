"""Runs a frozen program so that its broadcasts cannot be lost: `run_released.py PROGRAM ARGUMENT...`.

The program broadcasts as soon as it sees a join, when the new member may have no link yet.
"""

import asyncio
import runpy
import sys

import coterie.aio

broadcast = coterie.aio.Member.broadcast


async def broadcast_when_linked(member, content):
    while member.view().members.keys() - member._links.keys() != {member.address}:
        await asyncio.sleep(0.02)
    await broadcast(member, content)


if hasattr(coterie, "recent"):
    coterie.recent.KEEP_TIME = 30.0
else:
    # The released client does not send recent messages on a new link.
    coterie.aio.Member.broadcast = broadcast_when_linked

del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
