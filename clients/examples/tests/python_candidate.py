"""A Python member that writes to the stores: `python_candidate.py leader|shards SEED_LIST STORE_ADDRESS...`."""

import contextlib
import os
import socket
import sys
import threading
import time
from pathlib import Path

import coterie


def write(store, token):
    host, port = store.split(":")
    with contextlib.suppress(OSError), socket.create_connection((host, port), timeout=1) as connection:
        connection.sendall(f"{token} by Python {os.getpid()}\n".encode())
        connection.recv(1000)


def lead(member, store):
    while True:
        with member.election("writer").campaign() as leadership:
            while leadership.is_leader():
                write(store, leadership.token)
                time.sleep(0.1)


def own(shard, store):
    with shard:
        while not shard.is_release_requested():
            write(store, shard.token)
            time.sleep(0.1)


def main(kind, seed_list, *stores):
    with coterie.join(seeds=Path(seed_list)) as member:
        if kind == "leader":
            lead(member, stores[0])
        for shard in member.shard_group("writers", len(stores)).join():
            threading.Thread(target=own, args=(shard, stores[shard.index])).start()


if __name__ == "__main__":
    main(*sys.argv[1:])
