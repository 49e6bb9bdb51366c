"""The Python programs of the mixed cluster. Each appends what it sees to the file REPORT, as lines of JSON.

    member.py member REPORT ADDRESS SEED_LIST DESIRED    a member that campaigns and registers a service
    member.py command REPORT                             the command of `coterie lead`
"""

import contextlib
import json
import logging
import os
import signal
import sys
import threading
import time
from pathlib import Path

ACT_INTERVAL = 0.01
POLL_INTERVAL = 0.1

report_file = os.open(sys.argv[2], os.O_WRONLY | os.O_CREAT | os.O_APPEND)


def report(**fields):
    os.write(report_file, json.dumps(fields).encode() + b"\n")


def act_while(is_leader, member, token):
    """Reports acts. `is_leader` was true at some moment between the two times of each."""
    while True:
        before = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
        if not is_leader():
            return
        report(kind="act", member=member, token=token, before=before, after=time.clock_gettime_ns(time.CLOCK_BOOTTIME))
        time.sleep(ACT_INTERVAL)


def members_of(view):
    return {str(member): dict(view.tags_of(member)) for member in view.members.values()}


def services_of(catalog):
    return {
        f"{name} {it.member}": {
            "port": it.instance.port,
            "healthy": it.instance.health != "unhealthy",
            "draining": it.is_member_draining,
        }
        for name in catalog.endpoint_names()
        for it in catalog.endpoints(name)
    }


def report_views(member):
    for change in member.changes(updates=True):
        report(kind="members", epoch=change.view.epoch, value=members_of(change.view))


def report_catalogs(member):
    for catalog in member.catalog_changes():
        report(kind="services", epoch=catalog.epoch, value=services_of(catalog))


def report_state(member):
    while True:
        leader = member.election("jobs").leader()
        report(
            kind="state",
            members=members_of(member.view()),
            services=services_of(member.catalog()),
            leader=leader and [str(leader.id), leader.token],
        )
        time.sleep(POLL_INTERVAL)


def follow_desired_state(member, path):
    """Requests each change once, because the client must repeat it across outages and rejoins."""
    import coterie

    def register(is_healthy):
        instance = coterie.ServiceInstance("web", 8000, health="healthy" if is_healthy else "unhealthy")
        member.register(instance, timeout=POLL_INTERVAL)

    requests = {
        "turn": lambda turn: member.set_tags({"turn": str(turn)}, timeout=POLL_INTERVAL),
        "healthy": register,
        "draining": lambda draining: member.set_draining(draining, timeout=POLL_INTERVAL),
    }
    requested = {}
    while True:
        for key, value in json.loads(path.read_text()).items():
            if requested.get(key) != value:
                requested[key] = value
                with contextlib.suppress(coterie.DeadlineError):
                    requests[key](value)
        time.sleep(POLL_INTERVAL)


def run_member(address, seed_list, desired):
    import coterie

    def run_until_left(task, *arguments):
        with contextlib.suppress(coterie.LeftError):
            task(member, *arguments)

    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with coterie.join(address, seeds=Path(seed_list), failure_timeout=2) as member:
        for task in [(report_views,), (report_catalogs,), (report_state,), (follow_desired_state, Path(desired))]:
            threading.Thread(target=run_until_left, args=task, daemon=True).start()
        while True:
            with member.election("jobs").campaign() as leadership:
                act_while(leadership.is_leader, str(leadership.id), leadership.token)


if sys.argv[1] == "member":
    run_member(*sys.argv[3:])
else:
    act_while(lambda: True, os.environ["COTERIE_LEAD_MEMBER"], int(os.environ["COTERIE_LEAD_TOKEN"]))
