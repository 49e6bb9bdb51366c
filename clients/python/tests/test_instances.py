"""Registered instances against real seeds. test_instance_rules.py has the cases that depend on time."""

import asyncio
import copy
import ipaddress
import pickle
import re
import shutil
import subprocess
import tempfile
from dataclasses import replace
from unittest import mock

from support import ClusterTest, FaultTest, until, wait_until
from test_member import DEADLINE, ROOT, first

# isort: split
import print_catalog

import coterie
import coterie.aio
from coterie import Endpoint, ServiceInstance, push_parser, signing

CANARY = ServiceInstance(
    "web", 8001, id="web/é 2", tags=["v2", "canary", ""], metadata={"é": "a\nb", "a": ""}, weight=300, health="degraded"
)
DATABASE = ServiceInstance("db", 5432, address="db.example.com")


def web(name, **fields):
    return ServiceInstance("web", 80, id=name, **fields)


def of_size(name, size):
    """Returns an instance of `size` bytes. JSON needs six for each byte of its metadata."""
    overhead = len(signing.instance(web(name, metadata={"k": "\0" * 300}))) - 300
    return web(name, metadata={"k": "\0" * (size - overhead)})


class InstanceTest(ClusterTest):
    def own(self, member):
        return [endpoint.instance for endpoint in member.catalog().endpoints_of(member.id())]

    def test_instances_reach_other_members_and_end_with_theirs(self):
        member, catalogs = self.join(), self.watcher.catalog_changes()
        own = member.id()
        member.advertise("web", 8000, timeout=DEADLINE)
        for instance in (CANARY, DATABASE, ServiceInstance("job", 0, address="::1")):
            member.register(instance, DEADLINE)
        expected = [Endpoint(own, ServiceInstance("web", 8000)), Endpoint(own, CANARY)]
        for catalog in (member.catalog(), first(it for it in catalogs if it.endpoints("job")), self.join().catalog()):
            self.assertEqual((catalog.endpoints("web"), catalog.available_endpoints("web")), (expected, expected))
            self.assertEqual((catalog.endpoint_names(), catalog.names()), (["db", "job", "web"], ["web"]))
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

    def join(self):
        return super().join(leases=True)


class InterfaceTest(ClusterTest):
    own = InstanceTest.own

    def test_errors_name_the_field_and_change_nothing(self):
        member = self.join()
        member.advertise("plain", 80, timeout=DEADLINE)
        member.register(web("a"), DEADLINE)
        before = self.own(member)
        addresses = ["", "0.0.0.0", "::", "[::1]", "fe80::1%1", "db:80", "a b", "a..b", "-a", "10.0.0.256", "a\n", "é"]
        addresses += ["010.0.0.1", "::ffff:0.0.0.0", "a" * 64, "a." * 127 + "a"]
        for instance, kind, text in [
            ("web", TypeError, "pass one such as `coterie.ServiceInstance"),
            (ServiceInstance("Web", 80), ValueError, "invalid service name 'Web'"),
            *((web(name), ValueError, "invalid ID: use 1 to 255") for name in ("", "é" * 128, "a\tb", "\x85")),
            (web(1), TypeError, "the ID 1; convert"),
            (web("\ud800"), ValueError, "not valid Unicode"),
            (web("plain"), ValueError, "would name both"),
            *((replace(web("a"), port=port), ValueError, "the port") for port in (-1, 65536, "80", True)),
            *((web("a", address=address), ValueError, "the address .* without a port") for address in addresses),
            (web("a", address=ipaddress.ip_address("::1")), TypeError, "convert it with `str`"),
            *((web("a", weight=weight), ValueError, "the weight") for weight in (0, 65536, 1.0)),
            (web("a", health=True), ValueError, 'the health True: pass "healthy"'),
            (web("a", tags=["a\x1b"]), ValueError, r"control character in the tag 'a\\x1b'"),
            (web("a", tags=[2]), TypeError, "the tag 2"),
            (web("a", metadata={"": "v"}), ValueError, "metadata key ''"),
            (web("a", metadata={"version": 2}), TypeError, "metadata value 2"),
            (of_size("a", 8193), ValueError, "takes 8193 bytes .* the limit is 8192"),
        ]:
            with self.subTest(text), self.assertRaisesRegex(kind, text):
                member.register(instance)
        for call, kind, text in [
            (lambda: web("a", tags="canary"), TypeError, "pass a list"),
            (lambda: web("a", tags={"zone": "a"}), TypeError, "put pairs into `metadata`"),
            (lambda: web("a", metadata=["k=v"]), TypeError, "pass a mapping"),
            (lambda: member.advertise("a", 80), ValueError, "would name both"),
            (lambda: member.set_instance_health("a", "passing"), ValueError, "the health 'passing'"),
            (lambda: member.set_instance_health("plain", "healthy"), ValueError, "call `register` first"),
            (lambda: member.set_instance_draining("b", True), ValueError, "no instance 'b'"),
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
        section = (ROOT / "clients/python/README.md").read_text(encoding="utf-8").split("### Registered instances")[1]
        member, lines = self.join(), []
        program = re.search(r"```python\n(.*?)```", section, re.DOTALL)[1]
        exec(program, {"coterie": coterie, "member": member, "print": lambda *words: lines.append(words)})
        self.assertIn(("127.0.0.1:8002", 5), lines)

    def test_released_client_gets_the_same_answers(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        shutil.unpack_archive(ROOT / "released/5f91e979/python-client.tar.gz", directory.name)
        released = self.start(print_catalog.__file__, *self.nodes.seeds, PYTHONPATH=directory.name)
        self.assertIn(directory.name, released.read())
        member = self.join()

        def ports():
            """Returns what both clients show of the member: each service's port, and whether it is healthy."""
            catalog = member.catalog()
            released.process.stdin.write(f"{catalog.epoch}\n".encode())
            self.assertEqual(released.read(), print_catalog.describe(catalog))
            services = catalog.advertisements[member.id()].services
            return {name: (service.port, service.is_healthy) for name, service in services.items()}

        for instance in (
            DATABASE,
            ServiceInstance("job", 0),
            ServiceInstance("api", 90, address="127.0.0.1"),
            ServiceInstance("web", 80, id="0", address="127.0.0.2"),
            ServiceInstance("web", 81, id="1", health="unhealthy"),
            ServiceInstance("web", 82, id="2", health="degraded"),
            ServiceInstance("web", 83, id="3"),
        ):
            member.register(instance, DEADLINE)
        self.assertEqual(ports(), {"api": (90, True), "web": (82, True)})
        for change, expected in [
            (lambda: member.set_instance_draining("2", True, DEADLINE), (83, True)),
            (lambda: member.advertise("web", 84, timeout=DEADLINE), (84, True)),
            (lambda: member.set_healthy("web", False, DEADLINE), (83, True)),
            (lambda: member.deregister("3", DEADLINE), (84, False)),
            (lambda: member.withdraw("web", DEADLINE), (81, False)),
            (lambda: member.set_draining(True, DEADLINE), (81, False)),
        ]:
            change()
            self.assertEqual(ports()["web"], expected)

    def test_operator_cannot_drain_a_python_member_by_default(self):
        member = self.join()
        member.register(web("a"), DEADLINE)
        wait_until(lambda: self.watcher.catalog().endpoints_of(member.id()), "the instance")
        with self.assertRaises(subprocess.CalledProcessError) as failure:
            self.nodes._ask("drain", member.address, "--config", str(self.nodes.config))
        self.assertIn("does not allow a drain", failure.exception.stderr.decode())
        self.assertTrue(member.catalog().endpoints_of(member.id())[0].is_available)


class SeedFaultTest(FaultTest):
    async def ask(self, nodes, *arguments):
        await asyncio.to_thread(nodes._ask, *arguments, "--config", str(nodes.config))

    def restart(self, nodes, command):
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        nodes.running.append(subprocess.Popen(command, cwd=nodes.directory.name, **quiet))
        return nodes.running[-1]

    def kill(self, seed):
        seed.kill()
        seed.wait()

    async def test_instance_waits_for_newer_seeds_and_the_upgrade(self):
        nodes = self.nodes(1, seed_options=("--max-cluster-version", "4"))
        member, (seed,) = await self.join(nodes.seeds), nodes.running
        with self.assertLogs("coterie", "WARNING"), self.assertRaisesRegex(coterie.UnsupportedError, "version 5"):
            await member.register(CANARY, DEADLINE)
        self.kill(seed)
        self.restart(nodes, [argument for argument in seed.args if argument not in ("--max-cluster-version", "4")])
        await until(lambda: [it for it in member._extension.sync.trusted() if it.version == 7], "a new session")
        with self.assertRaisesRegex(coterie.UnsupportedError, "rejected the request: .*coterie upgrade"):
            await member.register(CANARY, DEADLINE)
        await self.ask(nodes, "upgrade")
        await until(lambda: member.catalog().endpoints("web") == [Endpoint(member.id(), CANARY)], "the instance")

    async def change_single_instances(self, *seed_options):
        """Returns the kinds of the records after the first, and whether the seed has pushed single instances."""
        nodes = self.nodes(1, seed_options=seed_options)
        with mock.patch.object(push_parser, "parse_changes", wraps=push_parser.parse_changes) as parsed:
            member, reader = await self.join(nodes.seeds), await self.join(nodes.seeds)
        await asyncio.gather(*(member.register(web(name), DEADLINE) for name in "xyé"))
        with mock.patch.object(signing, "set_record", wraps=signing.set_record) as sent:
            await member.register(CANARY, DEADLINE)
            await member.set_instance_health("y", "unhealthy", DEADLINE)
            await member.deregister("é", DEADLINE)
        expected = [Endpoint(member.id(), it) for it in (CANARY, web("x"), web("y", health="unhealthy"))]
        await until(lambda: reader.catalog().endpoints("web") == expected, "the changes")
        return {call.args[2].kind.name for call in sent.call_args_list}, parsed.called

    async def test_single_instances_travel_alone(self):
        self.assertEqual(await self.change_single_instances(), ({"instance_changes"}, True))

    async def test_version_5_has_only_whole_records(self):
        self.assertEqual(await self.change_single_instances("--max-cluster-version", "5"), ({"instances"}, False))

    async def test_recovery_and_restore_take_no_instance_out_of_the_catalog(self):
        self.set("clusters.FOLLOW_AFTER", 0.5)
        # Only the return of the instance can end the wait.
        self.set("rejoin.PERIOD", 600.0)
        self.set("rejoin.PERIOD_MAX", 600.0)
        nodes = self.nodes(1)
        client, server, (seed,) = await self.join(nodes.seeds), await self.join(nodes.seeds), nodes.running
        await server.register(DATABASE, DEADLINE)
        await until(lambda: client.catalog().endpoints("db"), "the instance")
        seen = []

        async def watch():
            async for catalog in client.catalog_changes():
                seen.append([(it.member, it.instance) for it in catalog.available_endpoints("db")])

        self.addCleanup(asyncio.create_task(watch()).cancel)
        former, cluster, directory = server.id(), client.view().cluster, seed.args[-1]
        with self.assertLogs("coterie", "WARNING"):
            self.kill(seed)
            recovered = self.restart(nodes, [*seed.args, "--force-new-cluster", cluster[:4]])
            await until(lambda: cluster not in (client.view().cluster, server.view().cluster), "the recovery")
            await self.ask(nodes, "backup", "save", "cluster.backup")
            self.kill(recovered)
            shutil.rmtree(directory)
            options = ("--address", nodes.seeds[0], "--data-dir", directory)
            await asyncio.to_thread(nodes._ask, "backup", "restore", "cluster.backup", *options)
            self.restart(nodes, seed.args)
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

        self.nodes._ask("drain", rust.address, "--config", str(self.nodes.config))
        catalog = first(it for it in self.watcher.catalog_changes() if not it.available_endpoints("db"))
        self.assertEqual(catalog.endpoints_of(rust), [replace(it, is_member_draining=True) for it in expected])
