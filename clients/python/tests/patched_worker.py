"""A leader in a program whose threads gevent or eventlet has replaced. The arguments are that library and the seeds."""

import sys

LIBRARY, SEEDS = sys.argv[1], sys.argv[2:]

if LIBRARY == "eventlet":
    import eventlet.tpool

    eventlet.monkey_patch()
    sleep, run_in_native_thread = eventlet.sleep, eventlet.tpool.execute
else:
    import gevent.monkey

    gevent.monkey.patch_all(thread=LIBRARY == "gevent")
    sleep, run_in_native_thread = gevent.sleep, gevent.get_hub().threadpool.apply

import json  # noqa: E402
import time  # noqa: E402

import coterie  # noqa: E402


def compute_until_tagged(member, value, pause):
    """Only a member that runs meanwhile can receive the tag."""
    print(json.dumps({"id": str(member.id())}), flush=True)
    while not member.view().with_tags({"step": value}):
        until = time.monotonic() + 0.05
        while time.monotonic() < until:
            pass
        pause()


with coterie.join(seeds=SEEDS, timeout=30) as member, member.election(LIBRARY).campaign(timeout=30) as leadership:
    compute_until_tagged(member, f"{LIBRARY} 1", lambda: sleep(0.001))
    run_in_native_thread(lambda: compute_until_tagged(member, f"{LIBRARY} 2", lambda: None))
    print(json.dumps({"is_leader": leadership.is_leader()}), flush=True)
