"""A candidate of the lease benchmark. It needs no package, so the same program campaigns in both systems.

    lease_worker.py ELECTION coterie SOCKET
    lease_worker.py ELECTION etcd    HOST:PORT TTL

It prints `waiting` when it campaigns, and `acts TOKEN TIME DEADLINE` when it may work. The times are values of
`time.monotonic()`, which all network namespaces share. Coterie's candidate acts again after each renewal.
"""

import base64
import http.client
import json
import os
import signal
import socket
import sys
import threading
import time
from contextlib import closing, suppress
from typing import Any

# etcd's Go client aims at three. With two, less of the lease remains at a fault, which favours etcd.
RENEWALS_PER_LEASE = 2


def post_to_peer(path: str, target: str) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(path)
    connection.request("POST", target)
    return connection.getresponse()


def lead_at_peer(election: str, path: str) -> None:
    """Runs one candidate until it ends. Its TTL is long, so that only the peer's lease limits its deadline."""
    candidate, token, deadline = "", None, 0.0
    with post_to_peer(path, f"/v1/elections/{election}/candidates?ttl=30s") as stream:
        for event in map(json.loads, stream if stream.status == 200 else ()):
            if event["event"] == "waiting":
                candidate = event["candidate"]
                print("waiting", flush=True)
            elif event["event"] == "heartbeat":
                asked = time.monotonic()
                with post_to_peer(path, f"/v1/candidates/{candidate}/renew") as answer:
                    if answer.status != 200:
                        return
                    deadline = asked + json.load(answer)["valid_ms"] / 1000
            elif event["event"] == "leading":
                token = event["token"]
            elif event["event"] in ("release", "lost"):
                return
            if token is not None and (now := time.monotonic()) < deadline:
                print("acts", token, now, deadline, flush=True)


def win_in_etcd(election: str, server: str, ttl: int) -> int:
    """Waits until this process leads, and returns the revision of its key, which is etcd's fencing token."""

    def call(path: str, timeout: float | None = None, **body: object) -> Any:
        with closing(http.client.HTTPConnection(server, timeout=timeout)) as connection:
            connection.request("POST", f"/v3/{path}", json.dumps(body))
            return json.load(connection.getresponse())

    def keep_alive() -> None:
        interval, due = ttl / RENEWALS_PER_LEASE, time.monotonic()
        while True:
            due += interval
            time.sleep(max(0, due - time.monotonic()))
            # A follower forwards the request, and would wait for a stopped leader until the lease is over.
            with suppress(OSError):
                call("lease/keepalive", interval, ID=lease["ID"])

    lease = call("lease/grant", TTL=ttl)
    assert int(lease["TTL"]) == ttl, f"etcd has granted {lease['TTL']} s instead of {ttl} s"
    threading.Thread(target=keep_alive, daemon=True).start()
    print("waiting", flush=True)
    won = call("election/campaign", name=base64.b64encode(election.encode()).decode(), lease=lease["ID"])
    return int(won["leader"]["rev"])


def main(election: str, system: str, server: str, ttl: str = "") -> None:
    if system == "etcd":
        # etcd states no deadline.
        print("acts", win_in_etcd(election, server, int(ttl)), time.monotonic(), "inf", flush=True)
        signal.pause()
    while True:
        if os.path.exists(server):
            lead_at_peer(election, server)
        time.sleep(0.05)


if __name__ == "__main__":
    main(*sys.argv[1:])
