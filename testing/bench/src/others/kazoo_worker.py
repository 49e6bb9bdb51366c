"""A worker of `benchmark shard-group` that gets its shards from kazoo's SetPartitioner.

The arguments are the server, the worker's number, the number of shards and the session timeout in seconds. The worker
prints the reports that shard_group/ownerships.rs reads, and exits when its stdin closes.
"""

import json
import os
import sys
import threading
import time

from kazoo.client import KazooClient  # type: ignore[import-not-found]

# How long the set of workers must be stable before kazoo divides the shards. Its default is 30 s.
SETTLE_SECONDS = 0.1


def report(worker: int, event: str, shards: list[int]) -> None:
    """Prints one report per shard with a single write, so that the lines of different workers do not mix."""
    at = time.time_ns() // 1000
    lines = (json.dumps({"worker": worker, "shard": shard, "event": event, "at": at}) + "\n" for shard in shards)
    os.write(sys.stdout.fileno(), "".join(lines).encode())


def work(server: str, worker: int, shards: int, timeout: int) -> None:
    """Holds the worker's share of the shards until its session ends."""
    client = KazooClient(hosts=server, timeout=timeout)
    client.start()
    changed = threading.Event()
    partitioner = client.SetPartitioner(
        "/bench", set=range(shards), identifier=str(worker), time_boundary=SETTLE_SECONDS, state_change_event=changed
    )
    held: list[int] = []
    while not partitioner.failed:
        changed.wait()
        changed.clear()
        if partitioner.release:
            report(worker, "released", held)
            held = []
            partitioner.release_set()
        elif partitioner.acquired and not held:
            held = list(partitioner)
            report(worker, "started", held)
    report(worker, "lost", held)
    print("the partitioner has failed", file=sys.stderr)


if __name__ == "__main__":
    threading.Thread(target=work, args=(sys.argv[1], *map(int, sys.argv[2:])), daemon=True).start()
    sys.stdin.read()
