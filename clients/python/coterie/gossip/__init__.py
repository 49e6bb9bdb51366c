"""Broadcasts: a member receives each one once, or gets a notice that it may have missed some.

`core` has the rules of peer/src/core/gossip, and needs no clock or I/O. It uses `cache`, `fetch`, `frames`, `keys`,
`origin`, `origins`, `own` and `sequences`. `shell` runs it on the member's links, with `inbox` and `links`. `readers`
and `blocking` hand the messages to the program.
"""
