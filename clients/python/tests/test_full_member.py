"""Tags, leases, elections, shards and services, against real seeds and a Rust peer."""

import asyncio
import concurrent.futures
import copy
import dataclasses
import json
import pickle
import signal
import time
from pathlib import Path

from nodes import DEADLINE, IS_LAST_RELEASE
from support import ClusterTest, FaultTest, first, until, wait_until, within_deadline

import coterie
import coterie.aio


class FeatureTest(ClusterTest):
    def test_tags_agree_with_rust(self):
        member = self.join(tags={"role": "worker"})
        self.assertEqual(first(self.changes, member=member.id()).view.tags_of(member.id()), {"role": "worker"})
        without_updates = self.watcher.changes()
        tags = {"role": "db", "zone": "é" * 300}
        epoch = member.set_tags(tags)
        updated = first(self.changes, member=member.id())
        self.assertEqual((updated.what, updated.view.with_tags(tags)), ("updated", [member.id()]))
        self.assertEqual(len(member.view().with_tags({"name": "rust"})), 1)
        wait_until(lambda: self.get("/v1/view")["epoch"] >= epoch, "the Rust peer to follow")
        self.assertEqual(self.get(f"/v1/members/{member.address}")["tags"], tags)
        self.assertEqual(member.view().cluster, self.get("/v1/view")["cluster_id"])
        own = member.id()
        member.close()
        self.assertEqual(first(without_updates, member=own).what, "left")
        self.assertIsNone(member.id())
        with self.assertRaises(coterie.LeftError):
            member.set_tags({})

    def test_view_with_tags_can_be_copied_and_serialized(self):
        view = self.watcher.view()
        (rust,) = view.with_tags({"name": "rust"})
        for copied in (pickle.loads(pickle.dumps(view)), copy.deepcopy(view)):
            self.assertEqual((copied, copied.tags_of(rust)), (view, {"name": "rust"}))
        self.assertEqual(json.loads(json.dumps(dataclasses.asdict(view)))["tags"][rust.address], {"name": "rust"})
        with self.assertRaisesRegex(TypeError, "read-only"):
            view.tags_of(rust)["name"] = "python"

    def test_candidates_lead_in_order_and_rust_agrees(self):
        one, other = self.join(), self.join()
        leaders = self.watcher.election("jobs").watch()
        self.assertIsNone(next(leaders))
        leadership = one.election("jobs").campaign(DEADLINE)
        self.assertEqual(first(leaders), coterie.Leader(one.id(), leadership.token))
        wait_until(lambda: self.get("/v1/elections/jobs")["leader"], "the Rust peer to follow")
        self.assertEqual(self.get("/v1/elections/jobs")["leader"]["token"], leadership.token)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            waiting = pool.submit(other.election("jobs").campaign, DEADLINE)
            self.assertIsNone(leadership.lost(timeout=0.1))
            self.assertFalse(waiting.done())
            leadership.resign()
            successor = waiting.result()
        self.assertEqual((leadership.is_leader(), leadership.lost()), (False, "resigned"))
        self.assertGreater(successor.token, leadership.token)
        other.leave()
        self.assertEqual((successor.is_leader(), successor.lost()), (False, "left"))
        wait_until(lambda: one.election("jobs").leader() is None, "the election to become empty")

    def test_campaign_behind_rust_peer_times_out(self):
        election = self.watcher.election("held")
        wait_until(lambda: election.leader() and self.watcher.is_active(), "the Rust peer to lead, and a lease")
        with self.assertRaisesRegex(
            coterie.DeadlineError, f"leader of held within 0.1 s: {election.leader().id} leads"
        ):
            election.campaign(timeout=0.1)

    def test_shards_move_to_new_member_and_back(self):
        shards = coterie.Shards(64, {"role": "cache"})
        one = self.join(tags={"role": "cache", "name": "cache-1"})
        events = one.shards(shards)
        tokens = {event.shard: event.token for event in (first(events, what="gained") for _ in range(64))}
        other = self.join(tags={"role": "cache", "name": "cache-2"})
        moved = shards.assign(other.view()).shards_of(other.id())
        self.assertEqual([first(events).shard for _ in moved], moved)
        other.leave()
        for shard in moved:
            event = first(events)
            self.assertEqual((event.what, event.shard), ("gained", shard))
            self.assertGreater(event.token, tokens[shard])
        kept = min(tokens.keys() - moved)
        events.renew(kept)
        self.assertEqual(
            [(it.what, it.shard) for it in (first(events), first(events))], [("lost", kept), ("gained", kept)]
        )
        one.leave()
        self.assertEqual([(event.what, event.shard) for event in events], [("lost", shard) for shard in range(64)])

    def test_services_reach_python_and_rust(self):
        member, catalogs = self.join(), self.watcher.catalog_changes()
        self.assertEqual(next(catalogs).endpoint_names(), [])
        member.register(instance := coterie.ServiceInstance("web", 8080))
        self.assertEqual(first(catalogs).available_endpoints("web"), [coterie.Endpoint(member.id(), instance)])
        self.assertEqual([it.authority for it in self.join().catalog().available_endpoints("web")], ["127.0.0.1:8080"])
        wait_until(lambda: "web" in str(self.get("/v1/services")), "the Rust peer to follow")
        member.set_instance_health("web", "unhealthy")
        catalog = member.catalog()
        self.assertEqual((catalog.endpoint_names(), catalog.available_endpoints("web")), (["web"], []))
        member.set_instance_health("web", "healthy")
        member.set_draining(True)
        (endpoint,) = member.catalog().endpoints("web")
        self.assertEqual((endpoint.instance, endpoint.is_draining), (instance, True))
        member.set_draining(False)
        member.deregister("web")
        self.assertEqual(member.catalog().endpoint_names(), [])
        member.register(coterie.ServiceInstance("api", 81))
        wait_until(lambda: self.watcher.catalog().endpoint_names() == ["api"], "the new service")
        member.leave()
        wait_until(lambda: not self.watcher.catalog().endpoint_names(), "the service to end with its member")

    def test_broadcast_directly_after_join_arrives(self):
        for _ in range(3):
            with self.join() as member:
                messages = member.messages()
                self.watcher.broadcast(member.address)
                self.assertEqual(first(messages, content=member.address).origin, self.watcher.address)


class SecureFeatureTest(FeatureTest):
    is_secure = True

    def join(self, **options):
        self.token = self.nodes.ask("token", "--key-file", next(Path(self.nodes.directory.name).glob("*.key")).name)
        return super().join(**options)


class ArgumentTest(ClusterTest):
    def test_seeds_may_be_one_string_or_a_path(self):
        for seeds in (self.nodes.seeds[0], ",".join(self.nodes.seeds), self.nodes.config):
            with self.subTest(seeds), coterie.join(seeds=seeds, timeout=DEADLINE) as member:
                self.assertIn(self.watcher.id(), member.view())

    def test_errors_say_what_to_do(self):
        member = self.join()
        for call, kind, text in [
            (lambda: coterie.join(seeds=None), TypeError, "invalid seed None: pass strings"),
            (lambda: coterie.join(seeds=[("127.0.0.1", 1)]), TypeError, "pass strings in `seeds`"),
            (lambda: self.join(tags=["a=b"]), TypeError, "pass a mapping"),
            (lambda: member.set_tags({"port": 80}), TypeError, "invalid tag 'port': 80; convert"),
            (lambda: member.set_tags({"k": "v" * 16382}), ValueError, "16385 bytes: the limit is 16384"),
            (lambda: member.election("a b"), ValueError, 'invalid election name "a b": use 1 to 63'),
            (lambda: member.shards(256), TypeError, "pass a `coterie.Shards`"),
        ]:
            with self.subTest(text), self.assertRaisesRegex(kind, text):
                call()
        member.set_tags({"k": "v" * 16381})

    def test_member_asks_for_a_lease_at_its_join_or_by_its_first_check(self):
        # `fast_detection` has no effect, but programs pass it.
        for options in ({}, {"leases": True, "fast_detection": True}):
            with self.subTest(options):
                wait_until(self.join(**options).is_active, "the lease")

    def test_member_chooses_a_shorter_lease(self):
        member = self.join(lease=3)
        wait_until(member.is_active, "the lease")
        if IS_LAST_RELEASE:
            # Those seeds grant every member their own lease of 5 s.
            wait_until(lambda: (member.active_until() or 0) > time.monotonic() + 3, "the seeds' lease")
        else:
            self.assertLess(member.active_until(), time.monotonic() + 3)
        for value in (0.1, 61, "3s", True):
            with self.subTest(value), self.assertRaisesRegex(ValueError, "lease"):
                self.join(lease=value)

    def test_limit_raises_an_error(self):
        async def exceed():
            async with await coterie.aio.join(seeds=self.nodes.seeds, timeout=DEADLINE) as member:
                watches = [await member.shard_group(f"g{n}", 1).watch(DEADLINE) for n in range(224)]
                with self.assertRaisesRegex(coterie.RejectedError, str(len(watches))):
                    await member.shard_group("another", 1).watch(DEADLINE)

        asyncio.run(exceed())


class SeedFaultTest(FaultTest):
    async def test_lease_and_leadership_need_a_majority(self):
        nodes = self.nodes(3, seed_options=("--lease", "1s"))
        member = await self.join(nodes.seeds)
        leadership = await member.election("jobs").campaign(DEADLINE)
        self.assertTrue(member.is_active())
        self.assertLess(member.active_until(), time.monotonic() + 1)
        for seed in nodes.running[:2]:
            seed.send_signal(signal.SIGSTOP)
        self.assertTrue(await member.inactive(DEADLINE))
        self.assertEqual(await leadership.lost(DEADLINE), "lease_lapsed")
        with self.assertRaisesRegex(coterie.DeadlineError, "did not commit the tags within 0.1 s.* keeps retrying"):
            await member.set_tags({"role": "late"}, timeout=0.1)
        for seed in nodes.running[:2]:
            seed.send_signal(signal.SIGCONT)
        await until(lambda: member.is_active() and member.view().with_tags({"role": "late"}), "the lease and the tags")
        self.assertFalse(leadership.is_leader())
        async with await member.election("jobs").campaign(DEADLINE) as again:
            self.assertGreater(again.token, leadership.token)

    async def test_cancelled_campaign_gives_up_its_place(self):
        nodes = self.nodes(1)
        one, other = await self.join(nodes.seeds), await self.join(nodes.seeds)
        async with await one.election("jobs").campaign(DEADLINE):
            before = nodes.applied()
            waiting = asyncio.create_task(other.election("jobs").campaign())
            await asyncio.to_thread(wait_until, lambda: nodes.applied() > before, "the campaign")
            waiting.cancel()
        self.assertEqual((await one.election("jobs").campaign(DEADLINE)).id, one.id())

    async def test_python_member_alone_reports_stopped_rust_peer(self):
        nodes = self.nodes(1)
        peer = nodes.peer()
        member = await self.join(nodes.seeds)
        await until(lambda: len(member.view()) == 2, "the peer")
        changes = member.changes()
        peer.send_signal(signal.SIGSTOP)
        death = await within_deadline(anext(changes))
        self.assertEqual((death.what, death.certainty), ("died", "silent"))
        evidence = await asyncio.to_thread(nodes.ask, "explain", death.member.address, "--config", str(nodes.config))
        self.assertIn(member.address, evidence)

    async def test_member_uses_added_seeds(self):
        nodes = self.nodes(1, seed_options=("--lease", "1s"))
        member = await self.join(nodes.seeds)
        port = nodes.reserve_port()
        await asyncio.to_thread(nodes.ask, "seed-add", f"127.0.0.1:{port}", "--config", str(nodes.config))
        nodes.config.write_text(f"{nodes.config.read_text()}\n127.0.0.1,{port}")
        nodes.run("seed", port, "--lease", "1s")
        await asyncio.to_thread(wait_until, lambda: nodes.voters() == 2, "the second voter")
        # A majority of two seeds is both of them.
        now = time.monotonic()
        await until(lambda: (member.active_until() or 0) > now + 3, "grants of both seeds")

    async def test_member_stays_in_recovered_cluster_without_its_leadership(self):
        nodes = self.nodes(1)
        member = await self.join(nodes.seeds, tags={"role": "worker"})
        leadership = await member.election("jobs").campaign(DEADLINE)
        own, cluster, seed = member.id(), member.view().cluster, nodes.running[0]
        with self.assert_warns("CLUSTER_CHANGED"):
            nodes.restart(seed, "--force-new-cluster", cluster[:4])
            self.assertIn(await leadership.lost(DEADLINE), ("cluster_changed", "lease_lapsed"))
        await until(lambda: member.view().cluster != cluster, "the first view of the recovered cluster")
        self.assertGreater((await member.election("jobs").campaign(DEADLINE)).token, leadership.token)
        self.assertEqual((member.view().with_tags({"role": "worker"}), member.view().resets), ([own], 0))
