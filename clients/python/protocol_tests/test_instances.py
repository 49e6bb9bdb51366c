"""Registered instances against real seeds. test_instance_rules.py has the cases that depend on time."""

import asyncio
import shutil
import subprocess
import tempfile
from unittest import mock

from support import ClusterTest, FaultTest, until
from test_member import DEADLINE, ROOT

# isort: split
import print_catalog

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


class SecureInstanceTest(InstanceTest):
    is_secure = True
    # The lease is so long that no stall of the machine ends it.
    seed_options = ("--lease", "60s")

    def join(self):
        return super().join(leases=True)


class InterfaceTest(ClusterTest):
    own = InstanceTest.own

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


class ReasonTest(ClusterTest):
    peer_options = (
        *("--service", "web:8001", "--service", "api:8002,id=api-1"),
        *("--health-check", "web=cmd:exit 3", "--health-check", "api-1=cmd:exit 4"),
    )


class RustPeerTest(ClusterTest):
    peer_options = (
        *("--service", "web:8001,id=web-1,tag=canary,meta.version=2.1,weight=9"),
        *("--service", "db:5432,address=db.example.com"),
    )
