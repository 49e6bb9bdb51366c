"""Registered instances against real seeds."""

import asyncio
import copy
import ipaddress
import pickle
from dataclasses import replace

from nodes import DEADLINE
from readme import programs
from support import ClusterTest, FaultTest, first, until, wait_until, web

import coterie
import coterie.aio
from coterie import Endpoint, ServiceInstance

CANARY = ServiceInstance(
    "web", 8001, id="web/é 2", tags=["v2", "canary", ""], metadata={"é": "a\nb", "a": ""}, weight=300, health="degraded"
)
DATABASE = ServiceInstance("db", 5432, address="db.example.com")
# The bytes of an instance of `of_size` beside the value of its metadata.
OVERHEAD = 18


def of_size(name, size):
    """Returns an instance of `size` bytes, if its name has one byte."""
    return web(name, metadata={"k": "\0" * (size - OVERHEAD)})


class InstanceTest(ClusterTest):
    def own(self, member):
        return [endpoint.instance for endpoint in member.catalog().endpoints_of(member.id())]

    def test_instances_reach_other_members_and_end_with_theirs(self):
        member, catalogs = self.join(), self.watcher.catalog_changes()
        own = member.id()
        member.register(ServiceInstance("web", 8000), DEADLINE)
        for instance in (CANARY, DATABASE, ServiceInstance("job", 0, address="::1")):
            member.register(instance, DEADLINE)
        expected = [Endpoint(own, ServiceInstance("web", 8000)), Endpoint(own, CANARY)]
        for catalog in (member.catalog(), first(it for it in catalogs if it.endpoints("job")), self.join().catalog()):
            self.assertEqual((catalog.endpoints("web"), catalog.available_endpoints("web")), (expected, expected))
            self.assertEqual(catalog.endpoint_names(), ["db", "job", "web"])
            self.assertEqual(
                [(it.host, it.ip, it.authority) for it in catalog.endpoints_of(own)[:3]],
                [
                    ("db.example.com", None, "db.example.com:5432"),
                    ("::1", ipaddress.ip_address("::1"), "[::1]:0"),
                    ("127.0.0.1", ipaddress.ip_address("127.0.0.1"), "127.0.0.1:8000"),
                ],
            )
        member.register(replace(DATABASE, weight=2), DEADLINE)
        first(it for it in catalogs if it.endpoints("db")[0].instance.weight == 2)
        member.leave()
        first(it for it in catalogs if not it.endpoints_of(own))
        with self.assertRaises(coterie.LeftError):
            member.register(DATABASE)

    def test_health_and_maintenance_decide_availability(self):
        member = self.join()

        def available():
            endpoints = member.catalog().available_endpoints("web")
            return [it.instance.id for it in endpoints if it.member == member.id()]

        for name in "ab":
            member.register(web(name), DEADLINE)
        for change, expected in [
            (lambda: member.set_instance_health("a", "unhealthy", DEADLINE), ["b"]),
            (lambda: member.set_instance_health("a", "degraded", DEADLINE), ["a", "b"]),
            (lambda: member.set_instance_draining("b", True, DEADLINE), ["a"]),
            (lambda: member.set_draining(True, DEADLINE), []),
            (lambda: member.set_instance_draining("b", False, DEADLINE), []),
            (lambda: member.set_draining(False, DEADLINE), ["a", "b"]),
            (lambda: member.deregister("a", DEADLINE), ["b"]),
            (lambda: member.deregister("b", DEADLINE), []),
        ]:
            change()
            self.assertEqual(available(), expected)
        self.assertEqual(self.own(member), [])


class SecureInstanceTest(InstanceTest):
    is_secure = True
    # The lease is so long that no stall of the machine ends it.
    seed_options = ("--lease", "60s")


class InterfaceTest(ClusterTest):
    own = InstanceTest.own

    def test_errors_name_the_field_and_change_nothing(self):
        member = self.join()
        member.register(web("a"), DEADLINE)
        before = self.own(member)
        addresses = ["", "0.0.0.0", "::", "[::1]", "fe80::1%1", "db:80", "a b", "a..b", "-a", "10.0.0.256", "a\n", "é"]
        addresses += ["010.0.0.1", "::ffff:0.0.0.0", "a" * 64, "a." * 127 + "a"]
        for instance, kind, text in [
            ("web", TypeError, "pass one such as `coterie.ServiceInstance"),
            (ServiceInstance("Web", 80), ValueError, 'invalid service name "Web"'),
            *((web(name), ValueError, "invalid ID: use 1 to 255") for name in ("", "é" * 128, "a\tb", "\x85")),
            (web(1), TypeError, "the ID 1; convert"),
            (web("\ud800"), ValueError, "not valid Unicode"),
            *((replace(web("a"), port=port), ValueError, "invalid port") for port in (-1, 65536, "80", True)),
            *((web("a", address=address), ValueError, "the address .* without a port") for address in addresses),
            (web("a", address=ipaddress.ip_address("::1")), TypeError, "convert it with `str`"),
            *((web("a", weight=weight), ValueError, "weight") for weight in (0, 65536, 1.0)),
            (web("a", health=True), ValueError, 'invalid health True: pass "healthy"'),
            (web("a", tags=["a\x1b"]), ValueError, "control character in the tag"),
            (web("a", tags=[2]), TypeError, "the tag 2"),
            (web("a", metadata={"": "v"}), ValueError, 'metadata key ""'),
            (web("a", metadata={"version": 2}), TypeError, "metadata value 2"),
            (of_size("a", 8193), ValueError, "takes 8193 bytes .* the limit is 8192"),
        ]:
            with self.subTest(text), self.assertRaisesRegex(kind, text):
                member.register(instance)
        for call, kind, text in [
            (lambda: web("a", tags="canary"), TypeError, "pass a list"),
            (lambda: web("a", tags={"zone": "a"}), TypeError, "put pairs into `metadata`"),
            (lambda: web("a", metadata=["k=v"]), TypeError, "pass a mapping"),
            (lambda: member.set_instance_health("a", "passing"), ValueError, "invalid health 'passing'"),
            (lambda: member.set_instance_health("plain", "healthy"), ValueError, "register it first"),
            (lambda: member.set_instance_draining("b", True), ValueError, 'no instance "b"'),
            (lambda: member.deregister(web("a")), TypeError, "pass a string"),
        ]:
            with self.subTest(text), self.assertRaisesRegex(kind, text):
                call()
        member.register(web("z"), DEADLINE)
        self.assertEqual(self.own(member), [*before, web("z")])

    def test_seeds_accept_what_is_just_valid(self):
        member = self.join()
        addresses = ["DB_1.example.com.", "123456789012", "a." * 126 + "a", "1:2:3:4:5:6:7::", "::ffff:1.0.0.0", "a-"]
        instances = [web(str(number), address=address) for number, address in enumerate(addresses)]
        # Code points and UTF-16 would order the last two differently.
        instances += [ServiceInstance("web", 65535, id="é" * 127 + "a", weight=65535), web("\uffff"), web("😀")]
        for instance in instances:
            member.register(instance, DEADLINE)
        self.assertEqual(self.own(member), instances)

    def test_instances_of_a_member_are_limited(self):
        async def exceed(instances, message):
            async with await coterie.aio.join(seeds=self.nodes.seeds, timeout=DEADLINE) as member:
                await asyncio.gather(*(member.register(instance, DEADLINE) for instance in instances))
                with self.assertRaisesRegex(ValueError, message):
                    await member.register(web("x"))
                await member.register(replace(instances[0], health="unhealthy"), DEADLINE)
                self.assertEqual(self.own(member)[1:], instances[1:])

        asyncio.run(exceed([web(f"{number:03}") for number in range(128)], "at most 128 instances"))
        asyncio.run(exceed([of_size(str(number), 8192) for number in range(8)], "65549 bytes; the limit is 65536"))

    def test_instance_is_an_immutable_value(self):
        member, tags, metadata = self.join(), ["a"], {"k": "v"}
        instance = web("a", tags=tags, metadata=metadata)
        tags.clear()
        metadata.clear()
        member.register(instance, DEADLINE)
        catalog = member.catalog()
        (endpoint,) = catalog.endpoints_of(member.id())
        self.assertEqual({endpoint}, {Endpoint(member.id(), web("a", tags=("a",), metadata={"k": "v"}))})
        self.assertEqual([pickle.loads(pickle.dumps(catalog)), copy.deepcopy(catalog)], [catalog] * 2)
        with self.assertRaisesRegex(TypeError, "read-only"):
            endpoint.instance.metadata["k"] = "other"

    def test_readme_example_runs(self):
        member, lines = self.join(), []
        program = programs("Registered instances")[0]
        exec(program, {"coterie": coterie, "member": member, "print": lambda *words: lines.append(words)})
        self.assertIn(("127.0.0.1:8002", 5), lines)

    def test_operator_on_the_same_host_can_drain_a_python_member_by_default(self):
        member = self.join()
        member.register(web("a"), DEADLINE)
        self.nodes.ask("drain", member.address)
        wait_until(lambda: member.catalog().endpoints_of(member.id())[0].is_member_draining, "the drain")


class SeedFaultTest(FaultTest):
    async def test_changes_of_single_instances_reach_a_reader(self):
        nodes = self.nodes(1)
        member, reader = await self.join(nodes.seeds), await self.join(nodes.seeds)
        await asyncio.gather(*(member.register(web(name), DEADLINE) for name in "xyé"))
        await member.register(CANARY, DEADLINE)
        await member.set_instance_health("y", "unhealthy", DEADLINE)
        await member.deregister("é", DEADLINE)
        expected = [Endpoint(member.id(), it) for it in (CANARY, web("x"), web("y", health="unhealthy"))]
        await until(lambda: reader.catalog().endpoints("web") == expected, "the changes")

    async def test_recovery_and_restore_take_no_instance_out_of_the_catalog(self):
        nodes = self.nodes(1)
        client, server, (seed,) = await self.join(nodes.seeds), await self.join(nodes.seeds), nodes.running
        await server.register(DATABASE, DEADLINE)
        await until(lambda: client.catalog().endpoints("db"), "the instance")
        seen = []

        async def watch():
            async for catalog in client.catalog_changes():
                seen.append([(it.member, it.instance) for it in catalog.available_endpoints("db")])

        self.addCleanup(asyncio.create_task(watch()).cancel)
        former, cluster = server.id(), client.view().cluster
        with self.assert_warns("CLUSTER_CHANGED"):
            recovered = nodes.restart(seed, "--force-new-cluster", cluster[:4])
            await until(lambda: cluster not in (client.view().cluster, server.view().cluster), "the recovery")
            await asyncio.to_thread(nodes.ask, "backup", "save", "cluster.backup")
            await asyncio.to_thread(nodes.restore, recovered)
            nodes.restart(seed)
            await until(lambda: len(seen) > 1, "the catalog of the restored cluster")
        self.assertEqual(seen, [[(former, DATABASE)], [(server.id(), DATABASE)]])


class ReasonTest(ClusterTest):
    peer_options = (
        *("--service", "web:8001", "--service", "api:8002,id=api-1"),
        *("--health-check", "web=cmd:exit 3", "--health-check", "api-1=cmd:exit 4"),
    )

    def test_unhealthy_instances_have_the_reasons_of_their_peer(self):
        (rust,) = self.watcher.view().with_tags({"name": "rust"})
        expected = ["command check: exit status 4", "command check: exit status 3"]
        wait_until(
            lambda: [it.instance.reason for it in self.watcher.catalog().endpoints_of(rust)] == expected, "the reasons"
        )
        member, read = self.join(), self.watcher.catalog().endpoints("api")[0].instance
        member.register(read, DEADLINE)
        self.assertEqual([it.instance.reason for it in member.catalog().endpoints_of(member.id())], [None])


class RustPeerTest(ClusterTest):
    peer_options = (
        *("--service", "web:8001,id=web-1,tag=canary,meta.version=2.1,weight=9"),
        *("--service", "db:5432,address=db.example.com"),
    )

    def test_python_and_rust_read_each_others_instances(self):
        (rust,) = self.watcher.view().with_tags({"name": "rust"})
        declared = ServiceInstance("web", 8001, id="web-1", tags=["canary"], metadata={"version": "2.1"}, weight=9)
        expected = [Endpoint(rust, DATABASE), Endpoint(rust, declared)]
        first(it for it in self.watcher.catalog_changes() if it.endpoints_of(rust) == expected)

        self.watcher.register(replace(CANARY, service="api", address="::1"), DEADLINE)
        wait_until(lambda: self.get("/v1/services/api")["instances"], "the Rust peer to follow")
        (shown,) = self.get("/v1/services/api")["instances"]
        self.assertEqual(
            [shown[key] for key in ("id", "address", "instance_tags", "metadata", "weight", "health", "available")],
            [CANARY.id, "[::1]:8001", list(CANARY.tags), CANARY.metadata, 300, "degraded", True],
        )

        self.nodes.ask("drain", rust.address, "--config", str(self.nodes.config))
        catalog = first(it for it in self.watcher.catalog_changes() if not it.available_endpoints("db"))
        self.assertEqual(catalog.endpoints_of(rust), [replace(it, is_member_draining=True) for it in expected])
