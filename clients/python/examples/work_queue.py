"""A work queue whose workers can crash or pause at any time. Each item's result is committed exactly once.

    python work_queue.py add queue.db apple pear plum
    python work_queue.py work queue.db coterie-run/config.csv
    python work_queue.py results queue.db

Each item belongs to a shard, and the cluster gives each shard to one worker. A worker that has lost a shard may not
know that yet, so every transaction presents the shard's fencing token. docs/integrate/python.md explains the design.
"""

from __future__ import annotations

import argparse
import contextlib
import logging
import queue
import signal
import sqlite3
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import coterie

SHARDS = coterie.Shards(32, {"role": "queue-worker"})

IDLE_TIME = 0.2
"""Seconds that a worker without work waits before it looks for new items."""

LOCK_TIMEOUT = 5.0
"""Seconds that a transaction waits for the database's write lock."""

SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS fences (shard INTEGER PRIMARY KEY, token INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS items (id INTEGER PRIMARY KEY AUTOINCREMENT, shard INTEGER NOT NULL, payload TEXT NOT NULL);
CREATE INDEX IF NOT EXISTS items_by_shard ON items (shard, id);
CREATE TABLE IF NOT EXISTS results (item INTEGER NOT NULL, result TEXT NOT NULL, token INTEGER NOT NULL);
"""

log = logging.getLogger("work_queue")


@dataclass(frozen=True)
class Item:
    id: int
    """The same in every attempt, so it can serve as an idempotency key."""
    payload: str


class StaleTokenError(Exception):
    """A later owner has used the shard."""


class Store:
    """The items, their results, and the highest token of each shard."""

    def __init__(self, path: Path) -> None:
        self.connection = sqlite3.connect(path, timeout=LOCK_TIMEOUT, isolation_level=None)
        self.connection.executescript(SCHEMA)

    def close(self) -> None:
        self.connection.close()

    @contextlib.contextmanager
    def _transaction(self) -> Iterator[None]:
        # A worker that pauses in here keeps the lock and blocks the others, so do no other work in a transaction.
        with self.connection:
            self.connection.execute("BEGIN IMMEDIATE")
            yield

    def _fence(self, shard: int, token: int) -> None:
        """Stores `token` as the shard's highest, or raises `StaleTokenError`. Call it first in a transaction."""
        stored = self.connection.execute(
            "INSERT INTO fences VALUES (?, ?) "
            "ON CONFLICT (shard) DO UPDATE SET token = excluded.token WHERE fences.token <= excluded.token",
            (shard, token),
        )
        if stored.rowcount == 0:
            raise StaleTokenError

    def add(self, payloads: Iterable[str]) -> None:
        """Queues items. A producer needs no token and need not be a member."""
        rows = [(SHARDS.shard_of(payload), payload) for payload in payloads]
        with self._transaction():
            self.connection.executemany("INSERT INTO items (shard, payload) VALUES (?, ?)", rows)

    def has_items(self, shard: int) -> bool:
        return self.connection.execute("SELECT 1 FROM items WHERE shard = ? LIMIT 1", (shard,)).fetchone() is not None

    def first_item(self, shard: int, token: int) -> Item | None:
        """Returns the shard's oldest item, which stays queued. No earlier owner can complete it after this call."""
        with self._transaction():
            self._fence(shard, token)
            query = "SELECT id, payload FROM items WHERE shard = ? ORDER BY id LIMIT 1"
            row = self.connection.execute(query, (shard,)).fetchone()
        return None if row is None else Item(*row)

    def complete(self, shard: int, token: int, item: Item, result: str) -> None:
        """Replaces the item by its result, atomically."""
        with self._transaction():
            self._fence(shard, token)
            self.connection.execute("DELETE FROM items WHERE id = ?", (item.id,))
            self.connection.execute("INSERT INTO results VALUES (?, ?, ?)", (item.id, result, token))

    def results(self) -> list[tuple[int, str, int]]:
        """Returns the item's ID, the result and the token of each commit."""
        return self.connection.execute("SELECT item, result, token FROM results ORDER BY item").fetchall()


class Worker:
    """Handles the items of the shards that `member` owns, one at a time.

    `handle` runs outside any transaction, and can run more than once for an item. Its effects must be idempotent.
    """

    def __init__(self, member: coterie.Member, store: Store, handle: Callable[[Item], str]) -> None:
        self._store = store
        self._handle = handle
        self._events = member.shards(SHARDS)
        # In Python 3.10.1, `SimpleQueue.get` can ignore a short timeout and block forever.
        self._unread: queue.Queue[coterie.ShardEvent | None] = queue.Queue()
        self._tokens: dict[int, int] = {}
        """The token of each shard that this worker believes it owns."""
        self._has_left = False

    def run(self) -> None:
        """Works until the member leaves."""
        threading.Thread(target=self._forward_events, daemon=True).start()
        while not self._has_left:
            was_busy = False
            for shard in range(SHARDS.count):
                self._apply_events(timeout=0)
                if shard in self._tokens:
                    was_busy |= self._work_on(shard, self._tokens[shard])
            if not was_busy:
                self._apply_events(timeout=IDLE_TIME)

    def _forward_events(self) -> None:
        """The iterator blocks, so it has its own thread. `None` marks its end."""
        for event in self._events:
            self._unread.put(event)
        self._unread.put(None)

    def _apply_events(self, timeout: float) -> None:
        with contextlib.suppress(queue.Empty):
            while (event := self._unread.get(timeout=timeout)) is not None:
                timeout = 0
                if event.what == "gained":
                    self._tokens[event.shard] = event.token
                else:
                    self._tokens.pop(event.shard, None)
            self._has_left = True

    def _work_on(self, shard: int, token: int) -> bool:
        """Handles the shard's oldest item, and returns whether it has committed one."""
        try:
            if self._store.has_items(shard) and (item := self._store.first_item(shard, token)):
                self._store.complete(shard, token, item, self._handle(item))
                return True
        except StaleTokenError:
            log.warning("shard %d: the database rejected token %d", shard, token)
            del self._tokens[shard]
            self._events.renew(shard)
        except sqlite3.OperationalError as error:
            log.warning("shard %d: %s; the item stays queued", shard, error)
        return False


def handle(item: Item) -> str:
    """Stands for the real work."""
    log.info("handling item %d", item.id)
    return item.payload.upper()


def work(store: Store, seeds: Path, address: str) -> None:
    # Without a handler, SIGTERM would end the process without a leave.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with (
        contextlib.suppress(KeyboardInterrupt),
        coterie.join(address, seeds=seeds, timeout=30, tags=SHARDS.tags) as member,
    ):
        log.info("joined as %s", member.id())
        Worker(member, store, handle).run()


def main() -> None:
    parser = argparse.ArgumentParser(description="A fenced work queue in an SQLite database.")
    commands = parser.add_subparsers(dest="command", required=True)
    adding = commands.add_parser("add", help="queue items")
    working = commands.add_parser("work", help="join the cluster and handle items")
    listing = commands.add_parser("results", help="print the committed results")
    for command in (adding, working, listing):
        command.add_argument("database", type=Path)
    adding.add_argument("payloads", nargs="+")
    working.add_argument("seeds", type=Path, help="the seed list")
    working.add_argument("--address", default="127.0.0.1:0", help="where the other nodes reach this worker")
    arguments = parser.parse_args()

    logging.basicConfig(level=logging.WARNING, format="%(message)s")
    log.setLevel(logging.INFO)
    with contextlib.closing(Store(arguments.database)) as store:
        if arguments.command == "add":
            store.add(arguments.payloads)
        elif arguments.command == "work":
            work(store, arguments.seeds, arguments.address)
        else:
            for item, result, token in store.results():
                print(f"item {item}: {result} (token {token})")


if __name__ == "__main__":
    main()
