"""A worker that is a member itself, through the Python client. Its host's peer is its witness."""

import contextlib
import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path

import coterie

from .layout import ELECTION, GROUP, IPS, PYTHON_MEMBER_PORT, SHARD_COUNT, shard_unit
from .work import STEP_SECONDS, Application, WorkFailed

RETRY_SECONDS = 1


def lead(member: coterie.Member, application: Application) -> None:
    while True:
        with contextlib.suppress(WorkFailed), member.election(ELECTION).campaign() as leadership:
            held_since = time.monotonic()
            while leadership.lost(STEP_SECONDS) is None:
                if leadership.is_leader():
                    application.step(ELECTION, leadership.token, held_since)
        time.sleep(RETRY_SECONDS)


def work(shard: coterie.Shard, application: Application) -> None:
    held_since = time.monotonic()
    # The exception passes through the shard's block, so that the client sees it.
    with contextlib.suppress(WorkFailed), shard:
        while not shard.release_requested(STEP_SECONDS):
            application.step(shard_unit(shard.index), shard.token, held_since)
        if shard.is_owner():
            application.hand_over(shard_unit(shard.index), shard.token)


def own_shards(member: coterie.Member, application: Application) -> None:
    for shard in member.shard_group(GROUP, SHARD_COUNT).join():
        threading.Thread(target=work, args=(shard, application), daemon=True).start()


def main(host: str) -> None:
    is_stopping = threading.Event()

    def run_or_crash(task: Callable[[coterie.Member, Application], None]) -> None:
        try:
            task(member, application)
        except Exception:
            if not is_stopping.is_set():
                traceback.print_exc()
                os._exit(1)

    def stop(*_: object) -> None:
        is_stopping.set()
        sys.exit()

    signal.signal(signal.SIGTERM, stop)
    application = Application(host)
    with coterie.join(
        f"{IPS[host]}:{PYTHON_MEMBER_PORT}",
        seeds=Path("../config.csv"),
        token=Path("join.token"),
        tags={"name": f"{host}-app"},
        witness="peer.sock",
    ) as member:
        for task in (lead, own_shards):
            threading.Thread(target=run_or_crash, args=(task,), daemon=True).start()
        application.run()


if __name__ == "__main__":
    main(sys.argv[1])
