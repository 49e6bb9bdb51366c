"""Uses the client of release 0.1.1 beyond the scope of its token: `released_scoped_member.py TOKEN SEED...`.

It prints the outcomes as JSON.
"""

import collections
import json
import sys
import time

import coterie
from coterie import wire

DEADLINE = 30.0
QUIET_TIME = 1.0
"""Seconds in which the member would repeat an unanswered request at least twice."""

sent = collections.Counter()
say = wire.Connection.say


def say_and_count(connection, kind, *fields, **named):
    sent[kind] += 1
    return say(connection, kind, *fields, **named)


def error_of(call, *arguments):
    try:
        call(*arguments)
    except coterie.RejectedError as error:
        return str(error).removeprefix("the seeds rejected the request: ")
    return None


wire.Connection.say = say_and_count
with coterie.join(seeds=sys.argv[2:], token=sys.argv[1], timeout=DEADLINE) as member:
    outcomes = {"client": coterie.__file__, "first_tags": member.view().tags[member.address]}
    outcomes["with_fixed_tag"] = error_of(member.set_tags, {"team": "a", "role": "x"})
    outcomes["service"] = error_of(member.advertise, "db", 81)
    member.advertise("web", 80)
    member.set_healthy("web", False)
    outcomes["campaign"] = error_of(member.election("cron").campaign, DEADLINE)
    outcomes["leads"] = member.election("jobs").campaign(DEADLINE).is_leader()
    outcomes["without_fixed_tag"] = error_of(member.set_tags, {"role": "y"})

    # A campaign can win before its update is confirmed, so one repetition may still be under way.
    time.sleep(QUIET_TIME / 2)
    sent.clear()
    time.sleep(QUIET_TIME)
    outcomes["repeated"] = [kind for kind in sent if kind.startswith(("COTERIE_SET", "COTERIE_REGISTER"))]
    outcomes["tags"] = member.view().tags[member.address]
    services = member.catalog().advertisements[member.id()].services
    outcomes["services"] = {name: service.is_healthy for name, service in services.items()}
print(json.dumps(outcomes))
