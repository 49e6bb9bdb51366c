"""A leader whose interpreter is busy until its input has a line: `busy_worker.py SCENARIO SEED...`."""

import sys

SCENARIO, SEEDS = sys.argv[1], sys.argv[2:]

if SCENARIO == "spins_in_a_greenlet":
    import gevent.monkey

    gevent.monkey.patch_all()

import asyncio  # noqa: E402
import collections  # noqa: E402
import ctypes  # noqa: E402
import functools  # noqa: E402
import gc  # noqa: E402
import json  # noqa: E402
import logging  # noqa: E402
import select  # noqa: E402
import struct  # noqa: E402
import threading  # noqa: E402

import coterie  # noqa: E402
import coterie.aio  # noqa: E402


def poll(milliseconds):
    """Returns a C function that waits for input without releasing the GIL, and returns 1 if there is some."""
    stdin = ctypes.create_string_buffer(struct.pack("ihh", 0, select.POLLIN, 0))
    return functools.partial(ctypes.PyDLL(None).poll, stdin, 1, milliseconds)


def lead(member, leadership, be_busy):
    def report(**fields):
        print(json.dumps({"id": str(member.id()), "token": leadership.token, **fields}), flush=True)

    report()
    be_busy()
    report(is_leader=leadership.is_leader())


def run(be_busy):
    with coterie.join(seeds=SEEDS, timeout=30) as member, member.election(SCENARIO).campaign(30) as leadership:
        lead(member, leadership, be_busy)


def holds_the_gil():
    run(poll(-1))


def collects_garbage():
    heap = [[] for _ in range(200_000)]
    # This loop runs no bytecode, so the interpreter never offers the GIL between two collections.
    run(lambda: collections.deque(zip(iter(poll(50), 1), iter(gc.collect, None), strict=False), 0))
    heap.clear()


def spins_in_a_greenlet():
    def spin():
        has_input = poll(10)
        while not has_input():
            pass

    run(lambda: gevent.spawn(spin).get())


def blocks_its_loop():
    async def main():
        member = await coterie.aio.join(seeds=SEEDS, timeout=30)
        async with member, await member.election(SCENARIO).campaign(30) as leadership:
            lead(member, leadership, sys.stdin.readline)

    asyncio.run(main(), debug=False)


def blocks_its_logger():
    is_blocked, may_continue = threading.Event(), threading.Event()

    class Blocked(logging.Handler):
        def emit(self, record):
            is_blocked.set()
            may_continue.wait()

    def wait():
        assert is_blocked.wait(30), "the member has logged nothing"
        sys.stdin.readline()
        may_continue.set()

    logging.getLogger("coterie").addHandler(Blocked())
    logging.getLogger("coterie").setLevel(logging.INFO)
    run(wait)


globals()[SCENARIO]()
