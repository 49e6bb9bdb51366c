"""Ends every call that waits from outside: `waiting_worker.py signal|gevent|eventlet|asyncio SEED...`.

The seeds must grant leases. The worker prints how each call has ended. The code that ends a call can run only if that
call releases the GIL, or lets the other greenlets or tasks run.
"""

import sys

MODE, SEEDS = sys.argv[1], sys.argv[2:]

if MODE == "gevent":
    import gevent.monkey

    gevent.monkey.patch_all()
elif MODE == "eventlet":
    import eventlet

    eventlet.monkey_patch()

import asyncio  # noqa: E402
import inspect  # noqa: E402
import json  # noqa: E402
import os  # noqa: E402
import signal  # noqa: E402
import socket  # noqa: E402
import threading  # noqa: E402

import coterie  # noqa: E402
import coterie.aio  # noqa: E402

# Seconds after which a call has normally begun to wait.
DELAY = 0.1


async def result_of(value):
    return await value if inspect.isawaitable(value) else value


async def prepare(join, read, silent_seed):
    """Returns calls that never end by themselves, and the shard that they wait for. `read` is `next` or `anext`."""
    member = await result_of(join(seeds=SEEDS, timeout=30, hand_over_timeout=600))
    election, group = member.election(MODE), member.shard_group(MODE, 1)
    leadership, candidacy = await result_of(election.campaign(30)), await result_of(group.join(30))
    shard, watch = await result_of(candidacy.next(30)), await result_of(group.watch(30))
    other = await result_of(join(seeds=SEEDS, timeout=30))

    def exhaust(iterator):
        async def on_loop():
            async for _ in iterator:
                pass

        return on_loop if read is anext else lambda: list(iterator)

    return shard, {
        "join": lambda: join(seeds=silent_seed),
        "campaign": other.election(MODE).campaign,
        "leadership.lost": leadership.lost,
        "inactive": member.inactive,
        "candidacy.next": candidacy.next,
        "shard.lost": shard.lost,
        "shard.release_requested": shard.release_requested,
        "next_or_missed": member.messages().next_or_missed,
        "changes": exhaust(member.changes()),
        "messages": exhaust(member.messages()),
        "catalog_changes": exhaust(member.catalog_changes()),
        "election.watch": exhaust(election.watch()),
        "group.watch": exhaust(watch),
        "shards": exhaust(member.shards(coterie.Shards(1))),
        # These two wait for the shard's release.
        "withdraw": candidacy.withdraw,
        "leave": member.leave,
    }


def interrupt(call):
    timer = threading.Timer(DELAY, os.kill, (os.getpid(), signal.SIGINT))
    try:
        timer.start()
        return f"returned {call()!r}"
    except KeyboardInterrupt:
        return "ended"
    finally:
        timer.cancel()


def kill_greenlet(call):
    import greenlet

    library, outcomes = sys.modules[MODE], []

    def run():
        try:
            outcomes.append(f"returned {call()!r}")
        except greenlet.GreenletExit:
            outcomes.append("ended")

    waiting = library.spawn(run)
    library.sleep(DELAY)
    waiting.kill()
    while not outcomes:
        library.sleep(0.01)
    return outcomes[0]


async def cancel_all(silent_seed):
    outcomes = {}
    shard, calls = await prepare(coterie.aio.join, anext, silent_seed)
    for name, call in calls.items():
        task = asyncio.ensure_future(call())
        await asyncio.sleep(DELAY)
        task.cancel()
        await asyncio.wait([task])
        outcomes[name] = "ended" if task.cancelled() else f"returned {task.result()!r}"
    shard.release()
    return outcomes


def end_all(end, silent_seed):
    try:
        # With the blocking API, this coroutine never yields.
        prepare(coterie.join, next, silent_seed).send(None)
    except StopIteration as prepared:
        shard, calls = prepared.value
    with shard:
        return {name: end(call) for name, call in calls.items()}


def main():
    # The test may have been started with SIGINT ignored, which a child inherits.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        silent_seed = f"127.0.0.1:{listener.getsockname()[1]}"
        if MODE == "asyncio":
            outcomes = asyncio.run(cancel_all(silent_seed), debug=False)
        else:
            outcomes = end_all(interrupt if MODE == "signal" else kill_greenlet, silent_seed)
    print(json.dumps(outcomes), flush=True)


main()
