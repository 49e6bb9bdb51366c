"""A program written against the Python client of fcc609fa: `python_program.py SEED_LIST [TOKEN_FILE]`.

This file is frozen. It uses every public name that 5f91e979 lacked, and exits with an error if one does not work.
"""

from __future__ import annotations

import asyncio
import dataclasses
import sys
import typing
from pathlib import Path

import coterie
import coterie.aio

TIMEOUT = 30.0


def raises(error, call):
    try:
        call()
    except error:
        return True
    return False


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


async def use_asyncio(options) -> None:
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


def main() -> None:
    token = Path(sys.argv[2]).read_text().strip() if len(sys.argv) > 2 else None
    options = {"seeds": Path(sys.argv[1]), "token": token, "timeout": TIMEOUT, "hand_over_timeout": TIMEOUT}
    assert {"healthy", "degraded", "unhealthy"} <= set(typing.get_args(coterie.Health))
    with coterie.join(**options) as member, coterie.join(**options) as other:
        use_instances(member, other)
        use_shard_group(member, other)
    asyncio.run(use_asyncio(options))
    print(Path(coterie.__file__).parents[1])


if __name__ == "__main__":
    main()
