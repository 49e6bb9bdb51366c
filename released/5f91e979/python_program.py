"""A program written against the Python client of 5f91e979: `python_program.py SEED_LIST [TOKEN_FILE]`.

This file is frozen. It uses every public name that ca2e877 lacked, and exits with an error if one does not work. The
seeds must grant leases.
"""

from __future__ import annotations

import asyncio
import sys
import time
from pathlib import Path

import coterie
import coterie.aio
import coterie.secure

TIMEOUT = 30.0


def raises(error, call):
    try:
        call()
    except error:
        return True
    return False


def wait_until(condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def use_tags(member, other):
    changes = member.changes(updates=True)
    epoch = other.set_tags({"role": "cache", "zone": "a"}, timeout=TIMEOUT)
    change = next(change for change in changes if change.what == "updated" and change.member == other.id())
    view = change.view
    assert (change.certainty, view.resets, len(view.cluster)) == (None, 0, 32)
    assert view.epoch <= epoch
    assert view.tags_of(other.id()) == view.tags[other.address] == {"role": "cache", "zone": "a"}
    assert view.with_tags({"role": "cache"}) == [member.id(), other.id()]
    assert 0 <= member.view_age() < TIMEOUT


def use_lease(member):
    wait_until(member.is_active)
    wait_until(lambda: (member.active_until() or 0) > time.monotonic())
    assert member.inactive(timeout=0.01) is False


def use_election(member, other):
    election = member.election("scheduler")
    assert isinstance(election, coterie.Election)
    leaders = other.election("scheduler").watch()
    with election.campaign(timeout=TIMEOUT) as leadership:
        assert isinstance(leadership, coterie.Leadership)
        assert leadership.is_leader()
        assert leadership.lost(timeout=0.01) is None
        leader = next(leader for leader in leaders if leader)
        assert leader == election.leader() == coterie.Leader(id=leadership.id, token=leadership.token)
        assert raises(coterie.DeadlineError, lambda: other.election("scheduler").campaign(timeout=0.1))
        leadership.resign(timeout=TIMEOUT)
        assert leadership.lost() == "resigned"


def use_shards(member):
    shards = coterie.Shards(4, {"name": "one"})
    assert (shards.count, dict(shards.tags)) == (4, {"name": "one"})
    assert [coterie.Shards(12).shard_of(key) for key in ("", b"user:42", "zürich")] == [3, 10, 1]
    assignment = shards.assign(member.view())
    assert isinstance(assignment, coterie.Assignment)
    assert shards.owner(member.view(), "key") == assignment.owner("key") == assignment.shard_owner(0) == member.id()
    assert assignment.shards_of(member.id()) == [0, 1, 2, 3]
    events = member.shards(shards)
    assert isinstance(events, coterie.ShardEvents)
    event = next(events)
    assert isinstance(event, coterie.ShardEvent)
    assert event.what == "gained"
    assert event.token > 0
    events.renew(event.shard)


def use_services(member, other):
    catalogs = other.catalog_changes()
    member.advertise("web", 8080, healthy=False, timeout=TIMEOUT)
    member.set_healthy("web", True, timeout=TIMEOUT)
    catalog = next(catalog for catalog in catalogs if catalog.available("web"))
    assert isinstance(catalog, coterie.Catalog)
    assert catalog.names() == ["web"]
    assert catalog.epoch > 0
    (instance,) = catalog.instances("web")
    assert instance == coterie.Instance(member=member.id(), port=8080, is_healthy=True, is_draining=False)
    assert (instance.address, instance.is_available) == ("127.0.0.1:8080", True)
    member.set_draining(True, timeout=TIMEOUT)
    assert member.catalog().available("web") == []
    member.withdraw("web", timeout=TIMEOUT)
    assert member.catalog().names() == []


def use_threads(seed_list: Path, token: str | None) -> None:
    tags = {"role": "cache", "name": "one"}
    with coterie.join(seeds=seed_list, token=token, timeout=TIMEOUT, tags=tags, leases=True) as member:
        other = coterie.join(seeds=coterie.read_seeds(seed_list), token=token, timeout=TIMEOUT, fast_detection=False)
        use_tags(member, other)
        use_lease(member)
        use_election(member, other)
        use_shards(member)
        use_services(member, other)
        member.broadcast("hello", timeout=TIMEOUT)
        other.close()
        assert other.id() is None
        assert raises(coterie.LeftError, lambda: other.set_tags({}))


async def use_asyncio(seed_list: Path, token: str | None) -> None:
    options = {"tags": {"name": "two"}, "leases": True, "fast_detection": False}
    async with await coterie.aio.join(seeds=seed_list, token=token, timeout=TIMEOUT, **options) as member:
        changes = member.changes(updates=True)
        await member.set_tags({"name": "three"}, timeout=TIMEOUT)
        async for change in changes:
            if change.view.tags_of(member.id()) == {"name": "three"}:
                break
        assert member.view_age() < TIMEOUT

        election = member.election("backup")
        async with await election.campaign(timeout=TIMEOUT) as leadership:
            assert (leadership.is_leader(), member.is_active(), leadership.id) == (True, True, member.id())
            assert member.active_until() is not None
            assert await member.inactive(timeout=0.01) is False
            assert await anext(election.watch()) == election.leader() == coterie.Leader(member.id(), leadership.token)
            await leadership.resign(timeout=TIMEOUT)
            assert await leadership.lost(timeout=TIMEOUT) == "resigned"

        events = member.shards(coterie.Shards(1, {"name": "three"}))
        assert (await anext(events)).what == "gained"
        events.renew(0)

        await member.advertise("api", 8081, healthy=False, timeout=TIMEOUT)
        await member.set_healthy("api", True, timeout=TIMEOUT)
        assert len((await anext(member.catalog_changes())).available("api")) == 1
        await member.set_draining(True, timeout=TIMEOUT)
        await member.withdraw("api", timeout=TIMEOUT)
        assert member.catalog().instances("api") == []
        await member.broadcast("hello again", timeout=TIMEOUT)


def use_names() -> None:
    assert issubclass(coterie.DeadlineError, TimeoutError)
    assert issubclass(coterie.DeadlineError, asyncio.TimeoutError)
    for error in (coterie.ForkedError, coterie.LeftError, coterie.RejectedError, coterie.UnsupportedError):
        assert issubclass(error, RuntimeError)
    assert coterie.secure.Authenticator is coterie.secure.Guard


def main() -> None:
    seed_list = Path(sys.argv[1])
    token = Path(sys.argv[2]).read_text().strip() if len(sys.argv) > 2 else None
    use_names()
    use_threads(seed_list, token)
    asyncio.run(use_asyncio(seed_list, token))
    print(Path(coterie.__file__).parents[1])


if __name__ == "__main__":
    main()
