"""Views, changes and broadcasts against real nodes."""

import asyncio
import unittest
import unittest.mock

from nodes import DEADLINE, Nodes
from support import RemoteMember, Worker, first

import coterie
import coterie.aio


class MemberTest(unittest.TestCase):
    def setUp(self) -> None:
        self.nodes = Nodes(seeds=3)
        self.addCleanup(self.nodes.stop)

    def test_members_see_each_other_come_and_die(self) -> None:
        with coterie.join(seeds=self.nodes.seeds, timeout=DEADLINE) as one:
            changes = one.changes()
            peer = self.nodes.peer()
            joined = first(changes, what="joined")
            self.assertEqual(len(joined.view), 2)
            peer.kill()
            died = first(changes, what="died")
            self.assertEqual(died.member, joined.member)
            self.assertGreater(died.view.epoch, joined.view.epoch)
            with coterie.join(seeds=self.nodes.seeds, timeout=DEADLINE) as other:
                first(changes, what="joined")
                self.assertEqual(len(other.view()), 2)
            first(changes, what="left")

    def test_words_reach_everybody_once_also_when_they_are_repeated(self) -> None:
        self.nodes.peer()
        options = {"seeds": self.nodes.seeds, "timeout": DEADLINE}
        with coterie.join(**options) as one, coterie.join(**options) as other:
            heard, changes = other.messages(), one.changes()
            while len(one.view()) < 3:
                next(changes)
            for _ in range(2):
                one.broadcast("hello")
                self.assertEqual(first(heard, content="hello").origin, one.address)
            with self.assertRaisesRegex(ValueError, "1048577 bytes: the limit is 1048576 bytes"):
                one.broadcast("x" * ((1 << 20) + 1))

    def test_it_is_the_same_with_asyncio(self) -> None:
        async def story() -> None:
            async with await coterie.aio.join(seeds=self.nodes.seeds, timeout=DEADLINE) as one:
                changes = one.changes()
                other = await coterie.aio.join(seeds=self.nodes.seeds, timeout=DEADLINE)
                joined = await asyncio.wait_for(changes.__anext__(), DEADLINE)
                self.assertEqual((joined.what, joined.member.address), ("joined", other.address))
                await other.leave()
                left = await asyncio.wait_for(changes.__anext__(), DEADLINE)
                self.assertEqual((left.what, left.member), ("left", joined.member))

        asyncio.run(story())

    def test_a_name_stands_for_its_ip(self) -> None:
        with coterie.join("localhost:0", seeds=self.nodes.seeds, timeout=DEADLINE) as one:
            self.assertNotIn("localhost", one.address)

    def test_what_cannot_be_meant_is_named(self) -> None:
        with self.assertRaisesRegex(ValueError, '"127.0.0.1" is not `ip:port`'):
            coterie.join(seeds=["127.0.0.1"])
        with self.assertRaises((asyncio.TimeoutError, TimeoutError)):
            coterie.join(seeds=[f"127.0.0.1:{self.nodes.reserve_port()}"], timeout=0.2)
        with self.assertRaisesRegex(ValueError, "is a wildcard address"):
            coterie.join("0.0.0.0:0", seeds=self.nodes.seeds, timeout=DEADLINE)


class ClosedTest(unittest.TestCase):
    def setUp(self) -> None:
        self.nodes = Nodes(seeds=3, is_secure=True)
        self.addCleanup(self.nodes.stop)

    def join(self, token: str, **options) -> coterie.Member:
        return coterie.join(seeds=self.nodes.seeds, token=token, timeout=DEADLINE, **options)

    def test_a_program_with_a_token_is_a_member_and_its_words_are_believed(self) -> None:
        with self.join(self.nodes.token) as one:
            changes = one.changes()
            peer = self.nodes.peer()
            joined = first(changes, what="joined")
            # What this one says can reach the other by way of the node alone, or of a link that it has proven.
            with self.join(self.nodes.token) as other:
                heard = other.messages()
                one.broadcast("hello")
                self.assertEqual(first(heard, content="hello").origin, one.address)
            peer.kill()
            self.assertEqual(first(changes, what="died", member=joined.member).member, joined.member)

    def test_without_a_good_token_and_among_seeds_with_other_keys_it_is_none(self) -> None:
        digit = self.nodes.token[-40]
        forged = self.nodes.token[:-40] + ("1" if digit == "0" else "0") + self.nodes.token[-39:]
        for token, why in (("", "requires a token"), (forged, "was not signed by a seed")):
            with self.assertRaisesRegex(ValueError, f"rejected: .* {why}"):
                self.join(token)
        one, other = (line.rpartition(",") for line in self.nodes.seeds[:2])
        exchanged = [f"{one[0]},{other[2]}", f"{other[0]},{one[2]}"]
        with self.assertRaises((asyncio.TimeoutError, TimeoutError)):
            coterie.join(seeds=exchanged, token=self.nodes.token, timeout=1)

    def test_who_was_removed_comes_back_with_another_key(self) -> None:
        one = RemoteMember(seeds=self.nodes.seeds, token=self.nodes.token)
        self.addCleanup(one.kill)
        with self.join(self.nodes.token) as other:
            changes, address = other.changes(), one.ask("member.address")
            self.nodes.peer()
            first(changes, what="joined")
            one.remove_and_rejoin(other)
            self.assertEqual(first(changes, what="died").member.address, address)
            self.assertEqual(first(changes, what="joined").member.address, address)

    def test_member_needs_no_other_package_and_reads_no_variable(self) -> None:
        # With -S, Python finds no installed package.
        program = (
            "import sys, coterie\n"
            "with coterie.join(seeds=sys.argv[2:], token=sys.argv[1], timeout=30) as member: member.set_tags({})"
        )
        names = ("CONFIG", "SEEDS", "TOKEN_FILE", "LISTEN", "NETWORK", "FAILURE_TIMEOUT", "TAGS")
        variables = {f"COTERIE_{name}": f"{self.nodes.directory.name}/missing" for name in names}
        worker = Worker("-S", "-c", program, self.nodes.token, *self.nodes.seeds, **variables)
        self.addCleanup(worker.kill)
        self.assertEqual(worker.finish(), (0, ""))
