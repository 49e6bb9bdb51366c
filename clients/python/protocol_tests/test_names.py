"""A running member does not need its name server, and follows a seed whose name has moved."""

import asyncio
import collections
import socket
import threading
from unittest import mock

from support import FaultTest, ScriptedSeed, Worker, until, within_deadline
from test_member import DEADLINE

from coterie import drains, resolver, sockets, wire

OLD, NEW = "127.0.0.1", "127.0.0.2"
NAME = "seed.test"

EXITS_DURING_LOOKUP = """
import contextlib, socket, threading, coterie
asked = threading.Event()
socket.getaddrinfo = lambda *_, **__: asked.set() or threading.Event().wait()
with contextlib.suppress(coterie.DeadlineError):
    coterie.join(seeds="seed.test:5011", timeout=1)
asked.wait()
"""


class NameServer:
    """Stands in for `socket.getaddrinfo`. A name without a record fails."""

    def __init__(self):
        self.records, self.lookups, self._hung = {NAME: [OLD]}, collections.Counter(), {}
        self._getaddrinfo = socket.getaddrinfo

    def __call__(self, host, port, **options):
        self.lookups[host] += 1
        if hung := self._hung.get(host):
            hung.wait()
        if host not in self.records:
            raise socket.gaierror(socket.EAI_AGAIN, "no answer")
        return [it for ip in self.records[host] for it in self._getaddrinfo(ip, port, **options)]

    def hang(self, name=NAME):
        self._hung[name] = threading.Event()

    async def resume(self):
        while self._hung:
            self._hung.popitem()[1].set()
        await until(lambda: not resolver._pending, "the end of the lookups")


class NameTest(FaultTest):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.names, self.silent, self.dialled = NameServer(), set(), []
        loop = asyncio.get_running_loop()
        sock_connect = loop.sock_connect

        async def connect(connecting, address):
            self.dialled.append(address[0])
            await until(lambda: address[0] not in self.silent, "an answer of the host")
            await sock_connect(connecting, address)

        for patch in (mock.patch("socket.getaddrinfo", self.names), mock.patch.object(loop, "sock_connect", connect)):
            patch.start()
            self.addCleanup(patch.stop)
        self.set("resolver._remembered", {})
        self.set("resolver._pending", {})
        self.addAsyncCleanup(self.names.resume)
        self.old = self.listen(OLD, 0)
        self.port = self.old.getsockname()[1]
        self.new = self.listen(NEW, self.port)

    def listen(self, ip, port):
        listener = socket.create_server((ip, port))
        self.addCleanup(listener.close)
        return listener

    async def dial(self, name=NAME):
        """Returns the IP address that has accepted."""
        with await within_deadline(sockets.connect(name, self.port)) as connected:
            return connected.getpeername()[0]

    async def start_dial_to_silent(self, ip):
        self.silent.add(ip)
        self.dialled.clear()
        dialling = asyncio.create_task(self.dial())
        self.addCleanup(dialling.cancel)
        await until(lambda: self.dialled, "an attempt")
        self.assertEqual(self.dialled, [ip])
        return dialling

    async def test_member_reconnects_without_name_server(self):
        seed = await self.start(ScriptedSeed())
        await self.join([f"{NAME}:{wire.split(seed.address)[1]}"])
        for fault in (self.names.records.clear, self.names.hang, self.names.records.clear):
            fault()
            registrations = len(seed.lives)
            for writer in seed.writers:
                writer.close()
            await until(lambda count=registrations: len(seed.lives) > count, "another registration")

    async def test_failed_lookup_is_the_error_if_no_address_accepts(self):
        with self.assertRaisesRegex(socket.gaierror, "no answer"):
            await self.dial("other.test")
        await self.dial()
        self.old.shutdown(socket.SHUT_RDWR)
        self.names.records.clear()
        with self.assertRaisesRegex(socket.gaierror, "no answer"):
            await self.dial()

    async def test_dials_share_a_hung_lookup_and_leave_nothing_in_it(self):
        await self.dial()
        self.names.hang()
        self.assertEqual([await self.dial() for _ in range(3)], [OLD] * 3)
        with self.assertRaises(asyncio.TimeoutError):
            await wire.Connection.open(f"{NAME}:1", 0.05)
        await until(lambda: self.names.lookups[NAME] > 1, "the lookup")
        self.assertEqual(self.names.lookups[NAME], 2)
        self.assertEqual(resolver.Lookup.of(NAME)._wakers, set())

    async def test_hung_names_delay_no_other_name_and_no_executor(self):
        # The default executor has at most 32 threads.
        hung = [f"hung{number}.test" for number in range(40)]
        for name in hung:
            self.names.hang(name)
            self.addCleanup(asyncio.create_task(sockets.connect(name, self.port)).cancel)
        await until(lambda: len(self.names.lookups) == len(hung), "all lookups")
        self.assertEqual(await self.dial(), OLD)
        self.assertEqual(await within_deadline(asyncio.to_thread(int)), 0)

    async def test_hung_lookup_does_not_block_the_exit(self):
        worker = Worker("-c", EXITS_DURING_LOOKUP)
        self.addCleanup(worker.kill)
        self.assertEqual(await asyncio.to_thread(worker.finish), (0, ""))

    async def test_answer_wins_over_an_address_that_still_accepts(self):
        self.set("sockets.LOOKUP_WAIT", DEADLINE)
        await self.dial()
        self.names.records[NAME] = [NEW]
        self.assertEqual(await self.dial(), NEW)
        self.names.records.clear()
        self.assertEqual(await self.dial(), NEW)

    async def test_late_answer_serves_the_next_dial(self):
        await self.dial()
        self.names.records[NAME] = [NEW]
        self.names.hang()
        self.assertEqual(await self.dial(), OLD)
        await self.names.resume()
        self.names.hang()
        self.assertEqual(await self.dial(), NEW)

    async def test_late_answer_serves_a_dial_that_was_refused(self):
        await self.dial()
        self.old.shutdown(socket.SHUT_RDWR)
        self.names.records[NAME] = [NEW]
        self.names.hang()
        dialling = await self.start_dial_to_silent(OLD)
        self.silent.clear()
        self.assertEqual((await asyncio.wait([dialling], timeout=0.2))[0], set())
        await self.names.resume()
        self.assertEqual(await dialling, NEW)

    async def test_late_answer_ends_an_attempt_at_a_silent_address(self):
        await self.dial()
        self.names.records[NAME] = [NEW]
        self.names.hang()
        dialling = await self.start_dial_to_silent(OLD)
        await self.names.resume()
        self.assertEqual(await dialling, NEW)

    async def test_late_answer_does_not_restart_an_attempt_that_it_confirms(self):
        await self.dial()
        self.names.hang()
        dialling = await self.start_dial_to_silent(OLD)
        await self.names.resume()
        self.silent.clear()
        self.assertEqual((await dialling, self.dialled), (OLD, [OLD]))

    async def test_working_address_outlasts_a_wrong_answer(self):
        await self.dial()
        self.names.records[NAME] = [NEW]
        await resolver.resolve(NAME, self.port)
        self.names.records.clear()
        (await self.start_dial_to_silent(NEW)).cancel()
        self.assertEqual(await self.dial(), OLD)

    async def test_working_address_is_first_of_several(self):
        self.names.records[NAME] = [OLD, NEW]
        self.old.shutdown(socket.SHUT_RDWR)
        await self.dial()
        await resolver.resolve(NAME, self.port)
        self.names.records.clear()
        self.dialled.clear()
        self.assertEqual((await self.dial(), self.dialled), (NEW, [NEW]))

    async def test_name_that_was_dialled_longest_ago_is_evicted(self):
        self.set("resolver.REMEMBERED_MAX", 2)
        for name in ("a.test", "b.test", "a.test", "c.test"):
            self.names.records[name] = [OLD]
            await self.dial(name)
        await self.dial(OLD)
        self.assertEqual([name for name, _ in resolver._remembered], ["a.test", "c.test"])

    async def test_drain_recognises_a_seed_host_without_name_server(self):
        seeds = [f"{NAME}:{self.port}"]
        await self.dial()
        self.names.records[NAME] = [NEW]
        self.assertEqual([await drains._is_seed_host(ip, seeds) for ip in (OLD, NEW)], [False, True])
        self.names.records.clear()
        self.assertEqual([await drains._is_seed_host(ip, seeds) for ip in (OLD, NEW)], [True, False])
        self.set("drains.LOOKUP_TIMEOUT", 2 * DEADLINE)
        self.names.hang("hung.test")
        self.assertTrue(await within_deadline(drains._is_seed_host(OLD, ["hung.test:1", *seeds])))
