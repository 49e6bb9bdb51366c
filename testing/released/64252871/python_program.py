"""A program written against the Python package of 0.5.0: `python_program.py SEED_LIST [TOKEN_FILE]`.

This file is frozen. It uses the documented names, and exits with an error if one does not work. The seeds must
grant leases.
"""

from __future__ import annotations

import asyncio
import dataclasses
import os
import subprocess
import sys
import time
import typing
from pathlib import Path

import coterie
import coterie.aio

TIMEOUT = 30.0
ROOT = Path(__file__).resolve().parents[3]
PROGRAM = os.path.abspath(os.environ.get("COTERIE_TESTED_PROGRAM") or ROOT / "target/debug/coterie")
WEB = coterie.ServiceInstance("web", 80)
NOT_TEXT = b"\xff\xfe"
GENERIC_TYPES = (coterie.Message[bytes], coterie.Messages[str], coterie.aio.Messages[bytes])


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


def run(*arguments):
    """Runs a command in the directory of the seed list, which also has the seeds' keys."""
    options = {"cwd": Path(sys.argv[1]).parent, "capture_output": True, "text": True, "timeout": 2 * TIMEOUT}
    return subprocess.run([PROGRAM, *arguments, "--config", sys.argv[1]], check=False, **options)


def reasons(member):
    return [it.instance.reason for it in member.catalog().endpoints("web") if it.member.address == member.address]


def use_names() -> None:
    assert issubclass(coterie.DeadlineError, TimeoutError)
    assert issubclass(coterie.DeadlineError, asyncio.TimeoutError)
    for error in (coterie.ForkedError, coterie.LeftError, coterie.RejectedError, coterie.UnsupportedError):
        assert issubclass(error, RuntimeError)
    assert {"healthy", "degraded", "unhealthy"} <= set(typing.get_args(coterie.Health))
    assert WEB.reason is None


def use_broadcasts(sender, receiver):
    text, iterated, binary = receiver.messages(), receiver.messages(binary=False), receiver.messages(binary=True)
    assert isinstance(text, coterie.Messages)
    assert raises(coterie.DeadlineError, lambda: text.next_or_missed(timeout=0.01))

    sender.broadcast(content=NOT_TEXT, timeout=TIMEOUT)
    message = binary.next_or_missed(timeout=TIMEOUT)
    assert isinstance(message, coterie.Message)
    assert (message.origin, message.content, message.missed) == (sender.address, NOT_TEXT, 0)
    assert (message.sequence, message.incarnation) == (1, sender.id().incarnation)
    notice = text.next_or_missed(TIMEOUT)
    assert (notice, notice.count) == (coterie.Missed(count=1), 1)

    sender.broadcast("größe", timeout=TIMEOUT)
    found = [(it.content, it.missed) for it in (text.next_or_missed(TIMEOUT), next(iterated), next(binary))]
    assert found == [("größe", 0), ("größe", 1), ("größe".encode(), 0)]
    binary.close()
    assert list(binary) == []
    return text


async def use_broadcasts_in_asyncio(options) -> None:
    async with await coterie.aio.join(**options) as receiver, await coterie.aio.join(**options) as sender:
        text, binary = receiver.messages(), receiver.messages(binary=True)
        assert isinstance(text, coterie.aio.Messages)
        await sender.broadcast(NOT_TEXT, timeout=TIMEOUT)
        # A new member can still get a broadcast from before its join.
        message = await anext(it async for it in binary if it.origin == sender.address)
        assert message.content == NOT_TEXT
        while not isinstance(item := await text.next_or_missed(timeout=TIMEOUT), coterie.Missed):
            assert item.origin != sender.address


def use_changes(seeds: list[str], token: str | None) -> None:
    with coterie.join("127.0.0.1:0", seeds=seeds, token=token, timeout=TIMEOUT) as member:
        assert isinstance(member, coterie.Member)
        changes = member.changes()
        other = coterie.join(seeds=seeds, token=token, timeout=TIMEOUT)
        joined = next(change for change in changes if change.member.address == other.address)
        assert isinstance(joined, coterie.Change)
        assert isinstance(joined.member, coterie.MemberId)
        assert isinstance(joined.view, coterie.View)
        assert (joined.what, joined.missed) == ("joined", 0)
        assert joined.member in joined.view
        assert joined.view.members[other.address].incarnation == joined.member.incarnation
        assert len(member.view()) >= 2
        assert coterie.View.of(joined.view.epoch, joined.view.members.values()) == joined.view

        other.leave()
        ended = next(change for change in changes if change.member == joined.member)
        assert ended.what in ("died", "left")
        assert ended.view.epoch > joined.view.epoch


async def use_changes_in_asyncio(seeds: list[str], token: str | None) -> None:
    async with await coterie.aio.join("127.0.0.1:0", seeds=seeds, token=token, timeout=TIMEOUT) as member:
        assert isinstance(member, coterie.aio.Member)
        changes = member.changes()
        other = await coterie.aio.join(seeds=seeds, token=token)
        async for change in changes:
            if change.member.address == other.address:
                break
        assert other.address in member.view().members
        messages = other.messages()
        await member.broadcast("hello again")
        async for message in messages:
            if message.content == "hello again":
                break
        await other.leave()


def use_instances(member, other):
    plain = coterie.ServiceInstance("web", 8001)
    assert (plain.id, plain.service, plain.port, plain.address, plain.weight) == ("web", "web", 8001, None, 1)
    assert (plain.health, plain.is_draining, plain.is_available) == ("healthy", False, True)
    attributes = {"address": "web.invalid", "tags": ["canary"], "metadata": {"version": "2"}, "weight": 5}
    named = coterie.ServiceInstance(service="web", port=80, id="x", health="degraded", is_draining=False, **attributes)
    named = dataclasses.replace(named, id="web-2")
    assert (list(named.tags), dict(named.metadata)) == (["canary"], {"version": "2"})
    assert raises(ValueError, lambda: member.register(coterie.ServiceInstance("web", 80, weight=0)))

    member.register(plain, timeout=TIMEOUT)
    member.register(instance=named, timeout=TIMEOUT)
    catalog = next(catalog for catalog in other.catalog_changes() if len(catalog.available_endpoints("web")) == 2)
    assert isinstance(catalog, coterie.Catalog)
    assert catalog.epoch > 0
    assert catalog.endpoint_names() == ["web"]
    first, second = catalog.endpoints("web")
    assert catalog.endpoints_of(member.id()) == [first, second]
    assert isinstance(first, coterie.Endpoint)
    assert (first.member, first.instance, str(first.ip)) == (member.id(), plain, "127.0.0.1")
    assert (first.is_available, first.is_draining, first.is_member_draining) == (True, False, False)
    assert (second.instance, second.host, second.ip, second.authority) == (named, "web.invalid", None, "web.invalid:80")

    member.set_instance_health(id="web", health="unhealthy", timeout=TIMEOUT)
    member.set_instance_draining(id="web-2", draining=True, timeout=TIMEOUT)
    assert member.catalog().available_endpoints("web") == []
    member.deregister(id="web", timeout=TIMEOUT)
    assert [endpoint.instance.id for endpoint in member.catalog().endpoints("web")] == ["web-2"]


def use_owners(member, shard):
    with member.shard_group("jobs", 2).watch(timeout=TIMEOUT) as watch:
        assert isinstance(watch, coterie.OwnerChanges)
        owners = next(owners for owners in watch if owners.shards_of(shard.id) == [0, 1])
        assert isinstance(owners, coterie.ShardOwners)
        assert watch.current().epoch >= owners.epoch > 0
        assert owners.shard_owner(shard.index) == coterie.ShardOwner(id=shard.id, token=shard.token, is_releasing=False)
        assert (owners.shard_of("alice"), owners.owner(b"alice")) == (0, owners.shard_owner(0))
        watch.close()


def use_shard_group(member, other):
    group = member.shard_group(name="jobs", shards=2)
    assert isinstance(group, coterie.ShardGroup)
    assert group.name == "jobs"
    with group.join(timeout=TIMEOUT) as candidacy:
        assert isinstance(candidacy, coterie.Candidacy)
        with candidacy.next(timeout=TIMEOUT) as shard, next(candidacy) as second:
            assert isinstance(shard, coterie.Shard)
            assert ({shard.index, second.index}, shard.id) == ({0, 1}, member.id())
            assert (shard.is_owner(), shard.is_release_requested()) == (True, False)
            assert (shard.release_requested(timeout=0.01), shard.lost(timeout=0.01)) == (False, None)
            assert raises(coterie.DeadlineError, lambda: candidacy.next(timeout=0.01))
            use_owners(other, shard)
            assert raises(coterie.RejectedError, lambda: other.shard_group("jobs", 3).join(timeout=TIMEOUT))
            member.set_draining(True, timeout=TIMEOUT)
            assert shard.release_requested(timeout=TIMEOUT)
            shard.release()
            assert (shard.lost(timeout=TIMEOUT), shard.is_owner()) == ("released", False)
        candidacy.withdraw(timeout=TIMEOUT)
        assert candidacy.next(timeout=TIMEOUT) is None


async def use_work_in_asyncio(options) -> None:
    async with await coterie.aio.join(**options) as member:
        await member.register(coterie.ServiceInstance("api", 8081), timeout=TIMEOUT)
        await member.set_instance_health("api", "degraded", timeout=TIMEOUT)
        await member.set_instance_draining("api", True, timeout=TIMEOUT)
        (endpoint,) = member.catalog().endpoints("api")
        assert (endpoint.instance.health, endpoint.is_draining) == ("degraded", True)
        await member.deregister("api", timeout=TIMEOUT)
        assert member.catalog().endpoints("api") == []

        group = member.shard_group("mail", 2)
        assert isinstance(group, coterie.aio.ShardGroup)
        async with await group.join(timeout=TIMEOUT) as candidacy:
            assert isinstance(candidacy, coterie.aio.Candidacy)
            async with await candidacy.next(timeout=TIMEOUT) as shard, await anext(candidacy):
                assert isinstance(shard, coterie.aio.Shard)
                assert (shard.is_owner(), shard.is_release_requested(), shard.id) == (True, False, member.id())
                async with await group.watch(timeout=TIMEOUT) as watch:
                    assert isinstance(watch, coterie.aio.OwnerChanges)
                    assert (await anext(watch)).shard_owner(shard.index).token == shard.token
                    assert watch.current().shards_of(member.id()) == [0, 1]
                    watch.close()
                withdrawal = asyncio.ensure_future(candidacy.withdraw(timeout=TIMEOUT))
                assert await shard.release_requested(timeout=TIMEOUT)
                shard.release()
                assert await shard.lost(timeout=TIMEOUT) == "released"
            await withdrawal


def use_drains(member, refusing):
    assert run("drain", refusing.address).returncode == 1
    with member.election("cron").campaign(TIMEOUT) as leadership:
        run("drain", member.address, "--resign", "--timeout", "1s")
        assert leadership.lost(TIMEOUT) == "drained"
    assert run("drain", member.address, "--undo").returncode == 0
    member.election("cron").campaign(TIMEOUT).resign(TIMEOUT)


async def use_reasons_in_asyncio(options) -> None:
    async with await coterie.aio.join(**options, pause_tolerance=0.5, accept_changes_from="anywhere") as member:
        await member.register(WEB, TIMEOUT)
        await member.set_instance_health("web", "degraded", TIMEOUT, reason="slow")
        assert reasons(member) == ["slow"]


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


def use_leases(seed_list: Path, token: str | None) -> None:
    tags = {"role": "cache", "name": "one"}
    with coterie.join(seeds=seed_list, token=token, timeout=TIMEOUT, tags=tags, leases=True) as member:
        other = coterie.join(seeds=coterie.read_seeds(seed_list), token=token, timeout=TIMEOUT, fast_detection=False)
        use_tags(member, other)
        use_lease(member)
        use_election(member, other)
        use_shards(member)
        member.broadcast("hello", timeout=TIMEOUT)
        other.close()
        assert other.id() is None
        assert raises(coterie.LeftError, lambda: other.set_tags({}))


async def use_leases_in_asyncio(seed_list: Path, token: str | None) -> None:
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

        await member.register(WEB, timeout=TIMEOUT)
        assert len((await anext(member.catalog_changes())).available_endpoints("web")) == 1
        await member.set_draining(True, timeout=TIMEOUT)
        await member.broadcast("hello again", timeout=TIMEOUT)


def use_operations(options) -> None:
    assert raises(ValueError, lambda: coterie.join(**options, pause_tolerance=61))
    assert raises(ValueError, lambda: coterie.join(**options, accept_changes_from="everywhere"))
    with (
        coterie.join(**options, pause_tolerance=6, accept_changes_from="host") as member,
        coterie.join(**options, accept_changes_from="nowhere") as refusing,
    ):
        member.register(WEB, TIMEOUT)
        member.set_instance_health("web", "unhealthy", TIMEOUT, reason="disk full")
        assert reasons(member) == ["disk full"]
        use_drains(member, refusing)


def use_failures(member) -> None:
    leadership = member.election("failing").campaign(TIMEOUT)
    leadership.fail()
    assert not leadership.is_leader()
    with member.shard_group("failing", 1).join(TIMEOUT) as candidacy:
        shard = candidacy.next(TIMEOUT)
        shard.fail()
        assert not shard.is_owner()


def main() -> None:
    seed_list = Path(sys.argv[1])
    token_file = Path(sys.argv[2]) if len(sys.argv) > 2 else None
    token = token_file and token_file.read_text().strip()
    options = {"seeds": seed_list, "token": token_file, "timeout": TIMEOUT, "hand_over_timeout": TIMEOUT}
    use_names()

    # A new member can get earlier broadcasts, so the exact checks of messages come first.
    with coterie.join(**options) as receiver, coterie.join(**options) as sender:
        reader = use_broadcasts(sender, receiver)
    assert reader.next_or_missed() is None
    asyncio.run(use_broadcasts_in_asyncio(options))

    use_changes(seed_list.read_text().splitlines(), token)
    asyncio.run(use_changes_in_asyncio(seed_list.read_text().splitlines(), token))
    with coterie.join(**options) as member, coterie.join(**options) as other:
        use_instances(member, other)
        use_shard_group(member, other)
        use_failures(other)
    asyncio.run(use_work_in_asyncio(options))
    use_operations(options)
    asyncio.run(use_reasons_in_asyncio(options))
    asyncio.run(use_leases_in_asyncio(seed_list, token))
    # A member that was closed stays in the view for its lease, so this part comes last.
    use_leases(seed_list, token)
    print(Path(coterie.__file__).parents[1])


if __name__ == "__main__":
    main()
