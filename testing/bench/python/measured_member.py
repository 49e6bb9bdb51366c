"""The member that `python-package` measures: `measured_member.py alone | send RUN | receive RUN | lead STORE_ADDRESS`.

It prints `joined`, and at its end its measures as JSON, in seconds and bytes.
"""

import time

# These come first, so that the import also pays for the standard modules that it needs.
STARTED_AT = time.monotonic()

import coterie  # noqa: E402

IMPORTED_AT = time.monotonic()

import json  # noqa: E402
import os  # noqa: E402
import socket  # noqa: E402
import statistics  # noqa: E402
import sys  # noqa: E402
from pathlib import Path  # noqa: E402

BROADCASTS = 10_000
PAYLOAD_BYTES = 100
LOCKS = 30
IDLE_SECONDS = 1.0
TIMEOUT = 50.0


def alone(member: coterie.Member) -> dict[str, float]:
    time.sleep(IDLE_SECONDS)
    status = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
    resident, private = (int(status[field].split()[0]) * 1024 for field in ("VmRSS", "RssAnon"))
    election, times = member.election("lock"), []
    for _ in range(LOCKS):
        began = time.monotonic()
        election.campaign(TIMEOUT).resign()
        times.append(time.monotonic() - began)
    return {"resident": resident, "private": private, "lock": statistics.median(times)}


def payload(run: str, number: int) -> bytes:
    """A new member can get the broadcasts of an earlier run, so each names its run."""
    return f"{run} {number}".encode().ljust(PAYLOAD_BYTES)


def send(member: coterie.Member, run: str) -> dict[str, float]:
    time.sleep(IDLE_SECONDS)
    payloads = [payload(run, number) for number in range(BROADCASTS)]
    began = time.monotonic()
    for content in payloads:
        member.broadcast(content)
    # A leave waits only briefly for a slow neighbour, so the sender outlasts the receiver.
    while member.view().with_tags({"role": "receive"}):
        time.sleep(0.1)
    return {"began": began}


def receive(member: coterie.Member, run: str) -> dict[str, float]:
    reader = member.messages(binary=True)
    print("joined", flush=True)
    prefix, count, missed = f"{run} ".encode(), 0, 0
    while count + missed < BROADCASTS and (item := reader.next_or_missed(TIMEOUT)):
        if isinstance(item, coterie.Missed):
            missed += item.count
        elif item.content.startswith(prefix):
            count += 1
    return {"ended": time.monotonic(), "missed": BROADCASTS - count}


def lead(member: coterie.Member, store: str) -> dict[str, float]:
    host, port = store.split(":")
    with member.election("writer").campaign() as leadership:
        if leadership.is_leader():
            with socket.socket() as connection:
                connection.connect((host, int(port)))
                connection.sendall(f"{leadership.token} {os.getpid()}\n".encode())
        sys.exit(f"the leadership has ended: {leadership.lost()}")


def main(role: str, *arguments: str) -> None:
    began = time.monotonic()
    with coterie.join(
        seeds=Path(os.environ["COTERIE_CONFIG"]),
        token=Path(os.environ["COTERIE_TOKEN_FILE"]),
        witness=os.environ["PEER_SOCKET"],
        timeout=TIMEOUT,
        tags={"role": role},
        # Release 0.5.0 needs these two.
        leases=True,
        fast_detection=True,
    ) as member:
        measures = {"import": IMPORTED_AT - STARTED_AT, "join": time.monotonic() - began}
        if role != "receive":
            print("joined", flush=True)
        measures |= globals()[role](member, *arguments)
    print(json.dumps(measures))


if __name__ == "__main__":
    main(*sys.argv[1:])
