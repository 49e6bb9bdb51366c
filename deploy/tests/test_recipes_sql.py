"""Runs the fencing statement of docs/concepts/fencing.md in SQLite."""

import sqlite3
from contextlib import closing

from recipes_host import blocks


def test_statement_rejects_only_a_lower_token_of_the_same_shard():
    (statement,) = blocks("concepts/fencing.md", "Make the resource check the fencing token", "sql")
    with closing(sqlite3.connect(":memory:")) as database:
        database.executescript("CREATE TABLE shards (shard, token, state); INSERT INTO shards VALUES (3,0,0), (4,0,0)")
        writes = [(3, 7), (3, 9), (3, 7), (3, 9), (4, 7)]
        changed = [database.execute(statement, {"shard": s, "token": t, "state": t}).rowcount for s, t in writes]
    assert changed == [1, 1, 0, 1, 1]
