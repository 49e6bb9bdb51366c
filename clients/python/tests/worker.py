"""Programs that the tests run as processes: `worker.py SCENARIO SEED...`.

Each one prints lines of JSON, and reads a line from its standard input where it waits for the test.
"""

import asyncio
import contextlib
import ctypes
import gc
import json
import logging
import multiprocessing
import os
import signal
import socket
import sys
import threading
import time
import warnings
from concurrent.futures import ProcessPoolExecutor

import coterie
import coterie.aio

SEEDS = sys.argv[2:]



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
    for method in ("fork", "spawn", "forkserver"):
        context = multiprocessing.get_context(method)
        results = context.Queue()
        child = context.Process(target=multiprocessing_child, args=(results,))
        child.start()
        report(id=results.get())
        child.join()
    report(epoch=member.set_tags({"children": "done"}), id=str(member.id()))


def fork_in_c():
    """Forks as uWSGI does, without Python's hooks."""
    # The child could hang if another thread had asked for the GIL before the fork.
    sys.setswitchinterval(60)
    time.sleep(0.05)
    child = ctypes.PyDLL(None).fork()
    sys.setswitchinterval(0.005)
    return child


def outcome(call):
    try:
        result = call()
        return repr(asyncio.run(wait_for(result)) if hasattr(result, "__await__") else result)
    except coterie.ForkedError as error:
        return str(error)


async def wait_for(awaitable):
    return await asyncio.wait_for(awaitable, 5)


def calls_of(member, election, leadership, read):
    """Returns every public call that a child must not make, by name. `read` is `next` or `anext`."""
    shards = member.shards(coterie.Shards(4))
    iterators = [member.changes(), member.messages(), member.catalog_changes(), election.watch(), shards]
    calls = {f"iterator {index}": lambda it=it: read(it) for index, it in enumerate(iterators)}
    arguments = {
        "broadcast": ("hello",),
        "deregister": ("web",),
        "election": ("other",),
        "program_of": (coterie.Leader(member.id(), leadership.token),),
        "register": (coterie.ServiceInstance("web", 80),),
        "renew": (0,),
        "set_draining": (True,),
        "set_instance_draining": ("web", True),
        "set_instance_health": ("web", "healthy"),
        "set_tags": ({},),
        "shards": (coterie.Shards(4),),
        "shard_group": ("jobs", 4),
    }
    for target in (member, election, leadership, shards):
        for name in dir(target):
            if not name.startswith("_") and name not in ("leave", "close") and callable(call := getattr(target, name)):
                calls[name] = lambda call=call, name=name: call(*arguments.get(name, ()))
    return calls


async def calls_on_loop():
    member = await coterie.aio.join(seeds=SEEDS, timeout=30)
    election = member.election(f"asyncio-forks-{os.getpid()}")
    return member, calls_of(member, election, await election.campaign(), anext)


def forks(fork=os.fork):
    loop = asyncio.new_event_loop()
    loop.set_debug(False)
    other, on_loop = loop.run_until_complete(calls_on_loop())
    with join() as member, (election := member.election(f"forks-{os.getpid()}")).campaign() as leadership:
        blocking = calls_of(member, election, leadership, next)
        if (child := fork()) == 0:
            calls = {**blocking, **{f"asyncio {name}": call for name, call in on_loop.items()}}
            # Both `with` blocks and the exit handlers now run in the child.
            return report(errors={name: outcome(call) for name, call in calls.items()})
        status = os.waitpid(child, 0)[1]
        member.set_tags({"child": "done"})
        report(status=status, id=str(member.id()), is_leader=leadership.is_leader())
    loop.run_until_complete(other.leave())


def forks_in_c():
    forks(fork_in_c)


def joins_after_fork_in_c():
    join()
    if fork_in_c() == 0:
        join()
    wait()


def exits_after_fork_in_c():
    """The child uses nothing of the client. It starts a child of its own, or goes straight to the exit handlers."""
    join()
    for forks_again in (False, True):
        if (child := fork_in_c()) == 0:
            if forks_again and os.fork() != 0:
                os.wait()
            return
        report(status=os.waitpid(child, 0)[1])


def listening_descriptor():
    for descriptor in range(3, 256):
        with contextlib.suppress(OSError), socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM) as copy:
            if copy.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
                return descriptor


def reuses_descriptor_after_fork_in_c():
    """The child replaces an inherited descriptor before it uses the client, as a daemon may."""
    member = join()
    descriptor = listening_descriptor()
    if (child := fork_in_c()) == 0:
        near, far = socket.socketpair()
        os.dup2(near.fileno(), descriptor)
        outcome(member.view)
        os.write(descriptor, b"intact")
        report(received=far.recv(6).decode())
        os._exit(0)
    os.waitpid(child, 0)


def outlives_main_thread():
    """Keeps one member, and creates another, after the main thread has returned."""

    async def join_again():
        await coterie.aio.join("localhost:0", seeds=SEEDS, timeout=30)
        report(has_joined=True)

    def work():
        threading.main_thread().join()
        report(has_returned=True)
        wait()
        run(join_again())

    join()
    threading.Thread(target=work).start()


def multiprocessing_child_with_thread():
    def work():
        threading.main_thread().join()
        report(epoch=member.set_tags({"main": "returned"}))

    member = join()
    threading.Thread(target=work).start()


def starts_child_with_thread():
    multiprocessing.get_context("fork").Process(target=multiprocessing_child_with_thread).start()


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


def keep_busy(member):
    """Starts daemon threads that wait in the package, or enter and leave it all the time."""
    election, other = member.election(f"busy-{os.getpid()}"), coterie.join(seeds=SEEDS, timeout=30)

    def repeat(step):
        with contextlib.suppress(coterie.LeftError):
            while True:
                step()

    for step in (
        lambda: (list(member.changes(updates=True)), member.set_tags({})),
        lambda: (list(other.messages()), other.set_tags({})),
        lambda: (member.broadcast("busy"), time.sleep(0.001)),
        lambda: election.campaign().resign(),
    ):
        threading.Thread(target=repeat, args=(step,), daemon=True).start()


def exits_with_busy_daemon_threads():
    logging.basicConfig(filename=os.devnull, level=logging.DEBUG)
    keep_busy(member := join())
    next(it for it in member.election(f"busy-{os.getpid()}").watch() if it)


def sockets():
    """Returns the number of this process's TCP sockets."""
    count = 0
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with contextlib.suppress(OSError), socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM) as copy:
            kind = [copy.getsockopt(socket.SOL_SOCKET, option) for option in (socket.SO_DOMAIN, socket.SO_TYPE)]
            count += kind == [socket.AF_INET, socket.SOCK_STREAM]
    return count


def forks_while_busy():
    """Each child drops what it has inherited. Some then join, and all run the exit handlers."""
    warnings.filterwarnings("ignore", ".* use of fork.* may lead to deadlocks")
    logging.basicConfig(filename=os.devnull, level=logging.DEBUG)
    keep_busy(member := join())
    leadership = member.election(f"forks-{os.getpid()}").campaign()
    for number in range(20):
        if (child := os.fork()) == 0:
            del member, leadership
            gc.collect()
            inherited = sockets()
            if number % 5 == 0:
                coterie.join(seeds=SEEDS, timeout=30)
            sys.exit(inherited)
        report(status=os.waitpid(child, 0)[1])
    member.set_tags({"children": "done"})
    report(id=str(member.id()), is_leader=leadership.is_leader())


def drops_its_handles():
    def start():
        member = join()
        member.election("dropped").campaign()
        member.shard_group("dropped", 1).join().next()

    start()
    gc.collect()
    report(has_dropped=True)
    wait()
    # The exit would wait for the shard's release.
    os._exit(0)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
