"""`coterie.testing` gives code its work without a cluster."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from nodes import DEADLINE, ROOT
from readme import programs

import coterie
from coterie.testing import Grant


def test_shard_is_granted_then_requested_then_released():
    grant = Grant(token=7, shard=3)
    shard = grant.shard()
    assert isinstance(shard, coterie.Shard) and (shard.token, shard.index) == (7, 3)
    assert shard.is_owner() and not shard.release_requested(timeout=0.01)
    with ThreadPoolExecutor() as threads:
        requested = threads.submit(shard.release_requested, DEADLINE)
        grant.request_release()
        assert requested.result() and shard.is_owner() and grant.outcome is None
    shard.release()
    assert (shard.lost(), grant.outcome) == ("released", "released")


def test_leadership_is_lost_and_an_exception_is_a_failure():
    grant = Grant()
    with pytest.raises(ZeroDivisionError), grant.leadership() as leadership:
        assert leadership.is_leader() and leadership.lost(timeout=0.01) is None
        grant.lose()
        assert not leadership.is_leader() and leadership.lost() == "lease_lapsed"
        raise ZeroDivisionError
    assert grant.outcome == "failed"


def test_asyncio_handles_wait_for_the_test():
    async def main():
        owned, led = Grant(), Grant()
        async with owned.async_shard() as shard:
            asyncio.get_running_loop().call_soon(owned.lose, "removed")
            assert await shard.lost(DEADLINE) == "removed" and shard.is_release_requested()
        leadership = led.async_leadership()
        await leadership.resign()
        assert (await leadership.lost(), owned.outcome, led.outcome) == ("resigned", "released", "released")

    asyncio.run(main())


def test_example_of_the_manual_runs():
    def schedule(leadership):
        with leadership:
            assert leadership.lost() == "lease_lapsed"

    [example] = programs("Control the work in a unit test", ROOT / "docs/integrate/testing.md")
    exec(example, {"schedule": schedule})
