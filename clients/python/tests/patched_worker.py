"""A leader in a program whose threads gevent or eventlet has replaced. The arguments are that library and the seeds."""

import sys

LIBRARY, SEEDS = sys.argv[1], sys.argv[2:]

if LIBRARY == "eventlet":
    import eventlet.tpool

    eventlet.monkey_patch()
    run_in_native_thread = eventlet.tpool.execute
else:
    import gevent.monkey

    gevent.monkey.patch_all(thread=LIBRARY == "gevent")
    run_in_native_thread = gevent.get_hub().threadpool.apply

import json  # noqa: E402

import coterie  # noqa: E402


def compute_until_tagged(member, value):
    """Only a member that runs meanwhile can receive the tag."""
    print(json.dumps({"id": str(member.id())}), flush=True)
    while not member.view().with_tags({"step": value}):
        pass


with coterie.join(seeds=SEEDS, timeout=30) as member, member.election(LIBRARY).campaign(timeout=30) as leadership:
    compute_until_tagged(member, f"{LIBRARY} 1")
    run_in_native_thread(lambda: compute_until_tagged(member, f"{LIBRARY} 2"))
    print(json.dumps({"is_leader": leadership.is_leader()}), flush=True)
