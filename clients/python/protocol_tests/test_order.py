"""Against a seed that says what a test has it say: real ones come to such an order once in a thousand runs."""

from __future__ import annotations

import asyncio
import gc
import pathlib
import sys
import unittest
import unittest.mock
import weakref
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))

import coterie.aio  # noqa: E402
from coterie import wire  # noqa: E402

OTHER = "127.0.0.1:1"
"""The only other member. Nobody listens there, so it never becomes a neighbour."""

DEADLINE = 10.0


class OrderTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        # This seed answers no ping, so the member would close the session after a stall.
        patch = unittest.mock.patch("coterie.session.LIST_TIMEOUT", 600.0)
        patch.start()
        self.addCleanup(patch.stop)
        self.epoch = 0
        server = await asyncio.start_server(self.admit, "127.0.0.1", 0)
        self.addCleanup(server.close)
        seed = wire.join(*server.sockets[0].getsockname())
        self.member = await coterie.aio.join(seeds=[seed], timeout=DEADLINE)
        self.addCleanup(self.seed.close)
        self.addAsyncCleanup(self.member.leave)

    async def admit(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.seed = wire.Connection(reader, writer)
        await self.seed.hear()
        self.tell_view(1, kind="REGISTER_RESPONSE", status="ok", incarnation=2)

    def tell_view(self, *lives: int, kind: str = "PEER_LIST_RESPONSE", **fields: Any) -> None:
        """The next epoch, in which the other is there with this life, or is not there."""
        self.epoch += 1
        peers = [{**wire.place("", OTHER), "degree": 0, "incarnation": life} for life in lives]
        self.seed.say(kind, peer_list=peers, epoch=self.epoch, **fields)

    async def speak(self) -> asyncio.Task[None]:
        """Begins to say something, which waits for a neighbour."""
        speaking = asyncio.create_task(self.member.broadcast("hello"))
        await asyncio.sleep(0)
        self.assertFalse(speaking.done())
        return speaking

    async def test_who_speaks_when_the_only_other_member_has_died_does_not_wait_for_ever(self) -> None:
        speaking = await self.speak()
        self.tell_view()
        await asyncio.wait_for(speaking, DEADLINE)

    async def test_who_leaves_waits_for_no_neighbour(self) -> None:
        speaking = await self.speak()
        await self.member.leave()
        await asyncio.wait_for(speaking, DEADLINE)

    async def test_a_death_that_a_second_seed_tells_late_is_not_that_of_the_next_life(self) -> None:
        changes = self.member.changes()
        self.seed.say("DEAD_CONFIRMED", wire.place("dead_", OTHER))
        self.tell_view()
        self.seed.say("DEAD_CONFIRMED", wire.place("dead_", OTHER))
        self.tell_view(4)
        self.tell_view()
        told = [(await asyncio.wait_for(changes.__anext__(), DEADLINE)).what for _ in range(3)]
        self.assertEqual(told, ["died", "joined", "left"])

    async def test_a_reader_that_is_dropped_is_forgotten_and_one_that_waits_is_not(self) -> None:
        self.assertIsNone(weakref.ref(self.member.changes())())
        heard: asyncio.Future[str] = asyncio.get_running_loop().create_future()

        async def read() -> None:
            heard.set_result((await self.member.changes().__anext__()).what)

        # Held by nobody but what it waits for.
        asyncio.create_task(read())
        await asyncio.sleep(0)
        gc.collect()
        self.tell_view()
        self.assertEqual(await asyncio.wait_for(heard, DEADLINE), "left")


if __name__ == "__main__":
    unittest.main()
