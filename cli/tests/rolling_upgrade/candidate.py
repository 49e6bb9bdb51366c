"""A candidate for some elections and for the only shard of `work`: `candidate.py IP ELECTION...`.

While it has some work, it prints `WORK BEFORE AFTER TOKEN DEADLINE` every 10 ms. It had the work at some moment between
BEFORE and AFTER, and its lease ends at DEADLINE, or that is 0.
"""

import logging
import os
import sys
import threading
import time
from pathlib import Path

import coterie


def act_while(work, has_work, token):
    while True:
        before = time.monotonic()
        if not has_work():
            return
        deadline = (member.active_until() or 0) if is_secure else 0
        os.write(1, f"{work} {before} {time.monotonic()} {token} {deadline}\n".encode())
        time.sleep(0.01)


def lead(election):
    while True:
        with member.election(election).campaign() as leadership:
            act_while(election, leadership.is_leader, leadership.token)


def own_shard():
    with member.shard_group("work", 1).join() as candidacy:
        for shard in candidacy:
            with shard:
                act_while("work", shard.is_owner, shard.token)


logging.basicConfig(level=logging.WARNING)
is_secure = Path("team.token").exists()
token = Path("team.token").read_text().strip() if is_secure else None
member = coterie.join(f"{sys.argv[1]}:0", seeds=Path("config.csv"), token=token, leases=is_secure)
for election in sys.argv[2:]:
    threading.Thread(target=lead, args=[election], daemon=True).start()
own_shard()
