"""A Python worker of the shard group. worker.rs explains the writes and the orders.

    worker.py PythonThreads|PythonAsyncio NAME ADDRESS SHARDS SEED_LIST STORE ORDER FAILURE
"""

import asyncio
import contextlib
import json
import logging
import os
import socket
import sys
import threading
import time
from pathlib import Path

import coterie
import coterie.aio

WORK_TIME = 0.02
ORDER_INTERVAL = 0.05

kind, name, address, shard_count, seed_list, store_path, order_path, failure_path = sys.argv[1:]
lease_ms = os.environ.get("COTERIE_NEMESIS_LEASE_MS")
lease = int(lease_ms) / 1000 if lease_ms else None
store = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)


class WorkError(Exception):
    """The failure that the nemesis has ordered."""


def now():
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def order():
    return Path(order_path).read_text() if Path(order_path).exists() else ""


def writes(shard, joined_at, taken_at):
    """Yields writes until the shard is lost, or one more after its release is requested."""
    releases = False
    while not releases:
        releases, before = shard.is_release_requested(), now()
        if not shard.is_owner():
            return
        yield json.dumps([name, shard.index, shard.token, joined_at, taken_at, before, now(), releases]).encode()
        if Path(failure_path).exists():
            raise WorkError


def run_threads():
    def work(shard, *times):
        with contextlib.suppress(WorkError), shard:
            for write in writes(shard, *times):
                time.sleep(WORK_TIME)
                store.sendto(write, store_path)

    def take_shards(candidacy, joined_at):
        for shard in candidacy:
            threading.Thread(target=work, args=(shard, joined_at, now())).start()

    def next_order(previous):
        while (current := order()) == previous:
            time.sleep(ORDER_INTERVAL)
        return current

    with coterie.join(address, seeds=Path(seed_list), tags={"name": name}, lease=lease) as member:
        while True:
            joined_at = now()
            candidacy = member.shard_group("jobs", int(shard_count)).join()
            threading.Thread(target=take_shards, args=(candidacy, joined_at)).start()
            while (current := next_order("")) == "drain":
                member.set_draining(True, timeout=None)
                next_order(current)
                member.set_draining(False, timeout=None)
            if current == "leave":
                return
            candidacy.withdraw()
            next_order(current)


async def run_asyncio():
    tasks = []

    async def work(shard, *times):
        with contextlib.suppress(WorkError):
            async with shard:
                for write in writes(shard, *times):
                    await asyncio.sleep(WORK_TIME)
                    store.sendto(write, store_path)

    async def take_shards(candidacy, joined_at):
        async for shard in candidacy:
            tasks.append(asyncio.create_task(work(shard, joined_at, now())))

    async def next_order(previous):
        while (current := order()) == previous:
            await asyncio.sleep(ORDER_INTERVAL)
        return current

    async with await coterie.aio.join(address, seeds=Path(seed_list), tags={"name": name}, lease=lease) as member:
        while True:
            joined_at = now()
            candidacy = await member.shard_group("jobs", int(shard_count)).join()
            tasks.append(asyncio.create_task(take_shards(candidacy, joined_at)))
            while (current := await next_order("")) == "drain":
                await member.set_draining(True, timeout=None)
                await next_order(current)
                await member.set_draining(False, timeout=None)
            if current == "leave":
                break
            await candidacy.withdraw()
            await next_order(current)
    await asyncio.gather(*tasks)


logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
if kind == "PythonThreads":
    run_threads()
else:
    asyncio.run(run_asyncio())
