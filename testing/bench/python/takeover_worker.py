"""A candidate of the takeover benchmark. It writes to the store once for each leadership or shard that it gets.

    takeover_worker.py leader STORE_PORT ELECTION
    takeover_worker.py shards STORE_PORT GROUP SHARDS
    takeover_worker.py etcd   STORE_PORT ELECTION HOST:PORT TTL

A Coterie member reads the same files and variables as coterie/examples/leader.rs.
"""

import os
import signal
import socket
import sys
import threading
from pathlib import Path

from lease_worker import win_in_etcd

import coterie

HOST = "127.0.0.1"


def write(store: int, token: int, suffix: str = "") -> None:
    with socket.socket() as connection:
        connection.connect((HOST, store))
        connection.sendall(f"{token} {os.getpid()}{suffix}\n".encode())


def join() -> coterie.Member:
    token = Path(os.environ["COTERIE_TOKEN_FILE"])
    return coterie.join(seeds=Path("config.csv"), token=token, witness=os.environ["PEER_SOCKET"])


def lead(store: int, election: str) -> None:
    with join() as member, member.election(election).campaign() as leadership:
        if leadership.is_leader():
            write(store, leadership.token)
        leadership.lost()


def own_shards(store: int, group: str, shards: str) -> None:
    def work(shard: coterie.Shard) -> None:
        with shard:
            if shard.is_owner():
                write(store, shard.token, f" shard {shard.index}")
            shard.release_requested()

    with join() as member:
        for shard in member.shard_group(group, int(shards)).join():
            threading.Thread(target=work, args=(shard,), daemon=True).start()


def lead_in_etcd(store: int, election: str, server: str, ttl: str) -> None:
    write(store, win_in_etcd(election, server, int(ttl)))
    signal.pause()


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    role, store, *arguments = sys.argv[1:]
    if role == "leader":
        lead(int(store), *arguments)
    elif role == "shards":
        own_shards(int(store), *arguments)
    else:
        lead_in_etcd(int(store), *arguments)


if __name__ == "__main__":
    main()
