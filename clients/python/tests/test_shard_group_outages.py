"""Real nodes serve shard groups during an outage as docs/reference/outputs.md states."""

import asyncio
import json
import urllib.error
import urllib.request

from nodes import DEADLINE
from support import FaultTest, until

GROUP = "/v1/shard-groups/jobs"
OWNERS = f"{GROUP}/owners"


def get(port, path):
    """Returns the status and the body. The status is None if nothing listens."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"http://127.0.0.1:{port}{path}", timeout=DEADLINE) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        with error:
            return error.code, None
    except OSError:
        return None, None


def served_token(port):
    status, body = get(port, OWNERS)
    return status == 200 and body["owners"] and body["owners"][0]["owner"] and body["owners"][0]["owner"]["token"]


class OutageTest(FaultTest):
    async def served(self, port, token):
        async def read():
            while await asyncio.to_thread(served_token, port) != token:
                await asyncio.sleep(0.05)

        await asyncio.wait_for(read(), DEADLINE)

    async def test_owners_are_kept_while_cut_off_and_current_after_a_restore(self):
        nodes = self.nodes(1)
        (seed,), peer_port, seed_port = nodes.running, nodes.reserve_port(), nodes.reserve_port()
        nodes.peer("--http", str(peer_port))
        member = await self.join(nodes.seeds)
        group = member.shard_group("jobs", 1)
        candidacy, watch = await group.join(DEADLINE), await group.watch(DEADLINE)
        async with await candidacy.next(DEADLINE) as shard:
            await self.served(peer_port, shard.token)
            await asyncio.to_thread(nodes.ask, "backup", "save", "cluster.backup", "--config", str(nodes.config))
            seed.kill()
            seed.wait()
            await until(lambda: member.view_age() > 2, "a stale view")
            self.assertEqual(await asyncio.to_thread(get, peer_port, GROUP), (503, None))
            self.assertEqual(await asyncio.to_thread(served_token, peer_port), shard.token)
            self.assertEqual((shard.is_owner(), watch.current().shard_owner(0).token), (True, shard.token))

            await asyncio.to_thread(nodes.restore, seed)
            with self.assert_warns("CLUSTER_CHANGED"):
                # The long failure timeout makes the seed's rejoin period outlast the test.
                nodes.restart(seed, "--http", str(seed_port), "--failure-timeout", "20s")
                self.assertIn(await shard.lost(DEADLINE), ("cluster_changed", "lease_lapsed"))
        async with await candidacy.next(DEADLINE) as again:
            self.assertGreater(again.token, shard.token)
            await self.served(peer_port, again.token)
            _, body = await asyncio.to_thread(get, peer_port, GROUP)
            self.assertEqual([it["incarnation"] for it in body["candidates"]], [member.id().incarnation])
            for path in (GROUP, OWNERS):
                self.assertEqual(await asyncio.to_thread(get, seed_port, path), (503, None))
