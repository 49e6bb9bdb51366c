"""Shard groups: shards that the seeds assign, each to one member at a time.

`table` has the owners, and `candidacies` and `candidacy` have the rules of the Rust peer. `aio` and `blocking` are the
two APIs, and `handles` has what they share.
"""
