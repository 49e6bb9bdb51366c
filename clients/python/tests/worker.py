"""Programs that the tests run as processes: `worker.py SCENARIO SEED...`.

Each one prints lines of JSON, and reads a line from its standard input where it waits for the test.
"""

import asyncio
import ctypes
import json
import multiprocessing
import os
import signal
import sys
import warnings
from concurrent.futures import ProcessPoolExecutor

import long_leave

import coterie
import coterie.aio

SEEDS = sys.argv[2:]

long_leave.allow()


def report(**fields):
    print(json.dumps(fields), flush=True)


def join(**options):
    member = coterie.join(seeds=SEEDS, timeout=30, **options)
    report(id=str(member.id()))
    return member


async def join_on_loop():
    member = await coterie.aio.join(seeds=SEEDS, timeout=30)
    report(id=str(member.id()))
    return member


def run(main):
    # In debug mode, asyncio logs an error if `run` cancels an accept.
    asyncio.run(main, debug=False)


def wait():
    sys.stdin.readline()


def hold_gil():
    """Waits for the test inside a C function. `PyDLL` calls it without releasing the GIL."""
    report(holding=True)
    ctypes.PyDLL(None).read(0, ctypes.create_string_buffer(1), 1)


def returns():
    join()
    wait()


def raises():
    join()
    wait()
    raise KeyError("the program failed")


def handles_sigterm():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    returns()


def iterates():
    # The test may have been started with SIGINT ignored, which a child inherits.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # The signal can arrive between the creation of a coroutine and its submission to the event loop.
    warnings.filterwarnings("ignore", "coroutine .* was never awaited")
    with join() as member:
        list(member.changes())


def asyncio_returns():
    async def main():
        await join_on_loop()
        await asyncio.to_thread(wait)

    run(main())


def asyncio_handles_sigterm():
    async def main():
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, sys.exit, 0)
        async with await join_on_loop():
            await asyncio.Event().wait()

    run(main())


def asyncio_keeps_its_loop():
    loop = asyncio.new_event_loop()
    loop.run_until_complete(join_on_loop())
    loop.run_until_complete(asyncio.to_thread(wait))


def multiprocessing_child(results):
    results.put(str(coterie.join(seeds=SEEDS, timeout=30).id()))


def starts_children():
    member = join()
    for method in ("fork", "spawn"):
        context = multiprocessing.get_context(method)
        results = context.Queue()
        child = context.Process(target=multiprocessing_child, args=(results,))
        child.start()
        report(id=results.get())
        child.join()
    report(epoch=member.set_tags({"children": "done"}), id=str(member.id()))


def forks():
    with join() as member, member.election("forks").campaign() as leadership:
        changes = member.changes()
        if (child := os.fork()) == 0:
            errors = []
            calls = [member.view, member.id, member.is_active, leadership.is_leader, lambda: next(changes)]
            for call in [*calls, lambda: member.broadcast("hello"), lambda: member.set_tags({})]:
                try:
                    errors.append(repr(call()))
                except coterie.ForkedError as error:
                    errors.append(str(error))
            # Both `with` blocks and the exit handlers now run in the child.
            return report(errors=errors)
        status = os.waitpid(child, 0)[1]
        member.set_tags({"child": "done"})
        report(status=status, id=str(member.id()), is_leader=leadership.is_leader())


def crashes_after_fork():
    join()
    if os.fork() == 0:
        report(child=os.getpid())
    wait()


def asyncio_crashes_after_fork():
    async def main():
        await join_on_loop()
        with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
            report(child=await asyncio.get_running_loop().run_in_executor(pool, os.getpid))
            await asyncio.to_thread(wait)

    run(main())


def pauses():
    pause(join())


def pauses_with_fast_detection():
    pause(join(fast_detection=True))


def pause(member):
    wait()
    hold_gil()
    member.set_tags({"pause": "over"}, timeout=30)
    report(id=str(member.id()))
    wait()


def leads_and_pauses():
    member = join(leases=True, tags={"role": "paused"})
    member.advertise("paused", 80)
    leadership = member.election("paused").campaign()
    report(token=leadership.token, is_active=member.is_active(), is_leader=leadership.is_leader())
    wait()
    # The member's thread cannot run between the C call and these checks.
    sys.setswitchinterval(60)
    hold_gil()
    is_active, is_leader = member.is_active(), leadership.is_leader()
    sys.setswitchinterval(0.005)
    report(is_active=is_active, is_leader=is_leader, reason=leadership.lost())
    again = member.election("paused").campaign()
    report(id=str(again.id), token=again.token, is_active=member.is_active(), is_leader=leadership.is_leader())
    wait()


def lacks_cryptography():
    sys.modules["cryptography"] = None
    member = join()
    errors = []
    calls = [lambda: member.set_tags({}), member.is_active, member.catalog, lambda: member.election("jobs")]
    for call in [*calls, lambda: member.shards(coterie.Shards(4)), lambda: join(tags={"role": "worker"})]:
        try:
            errors.append(repr(call()))
        except coterie.UnsupportedError as error:
            errors.append(str(error))
    report(errors=errors, members=len(member.view()), message=next(member.messages()).content)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
