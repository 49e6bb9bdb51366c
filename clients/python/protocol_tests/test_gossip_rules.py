"""The gossip core and the readers' queues, on a simulated clock and network."""

import asyncio
import itertools
import json
import math
import random
import unittest
from unittest import mock

import test_member  # noqa: F401 (makes the client importable)

# isort: split
from fuzz_targets import OWN, PEER, admission, entry, frame
from fuzz_targets import frames as play

from coterie import DeadlineError, MemberId, Missed, signing
from coterie.gossip import cache, core, frames, links, readers, sequences
from coterie.gossip.frames import Entry, Head, Rumor
from coterie.gossip.sequences import Span
from coterie.run_key import RunKey, signer


class Node:
    def __init__(self, number, is_secure):
        self.id, self.key = MemberId(f"10.0.0.1:{number}", number), RunKey()
        self.address = self.id.address
        self.core = core.Gossip(signer if is_secure else None)
        self.delivered, self.losses, self.received = [], [], []
        self.lags = False

    def count(self, op):
        return sum(message["op"] == op for message in self.received)


class Network:
    """Frames take no time. `drops` selects those that are lost."""

    def __init__(self, is_secure=True):
        self.is_secure, self.now, self.epoch, self.nodes = is_secure, 1000.0, 0, {}
        self.drops = lambda _sender, _receiver, _message: False

    def join(self, *neighbours):
        node = Node(self.epoch + 1, self.is_secure)
        self.nodes[node.address] = node
        self.publish()
        node.core.handle_admission(self.now, node.id, node.key.prove if self.is_secure else None)
        for neighbour in neighbours:
            self.link(node, neighbour)
        return node

    def remove(self, node):
        del self.nodes[node.address]
        for other in self.nodes.values():
            self.cut(node, other)
        self.publish()

    def publish(self):
        self.epoch += 1
        members = {at: (it.id.incarnation, it.key.run_id(at)) for at, it in self.nodes.items()}
        for node in self.nodes.values():
            if not node.lags:
                node.core.handle_view(self.now, self.epoch, members)

    def link(self, one, other):
        one.core.handle_link(self.now, other.address)
        other.core.handle_link(self.now, one.address)

    def cut(self, one, other):
        one.core.handle_link_lost(other.address)
        other.core.handle_link_lost(one.address)

    def send(self, node, *contents):
        for content in contents:
            node.core.broadcast(self.now, content)
        self.run(0)

    def inject(self, sender, receiver, message):
        receiver.received.append(message)
        receiver.core.handle_sync(self.now, sender.address, json.loads(json.dumps(message)))

    def run(self, seconds):
        until = self.now + seconds
        while True:
            effects = [(node, effect) for node in self.nodes.values() for effect in node.core.poll(self.now)]
            for node, effect in effects:
                if isinstance(effect, core.Send):
                    for receiver in map(self.nodes.get, effect.to):
                        if not self.drops(node, receiver, effect.message):
                            self.inject(node, receiver, effect.message)
                elif isinstance(effect, core.Deliver):
                    node.delivered.append(effect.rumor.content)
                else:
                    node.losses.append((effect.cause, effect.messages))
            if not effects:
                due_at = min(node.core.deadline() for node in self.nodes.values())
                self.now = max(self.now, min(due_at, until))
                if due_at > until:
                    return


def numbered(count):
    return [b"\xff%d" % number for number in range(count)]


def drop_rumors(_sender, _receiver, message):
    return message["op"] == "rumor"


class RepairTest(unittest.TestCase):
    """Three members of a secure cluster form a chain."""

    def setUp(self):
        self.net = Network()
        self.origin = self.net.join()
        self.relay = self.net.join(self.origin)
        self.far = self.net.join(self.relay)
        self.net.run(10)

    def assert_outcome(self, node, delivered, losses=()):
        self.assertEqual((node.delivered, node.losses), (delivered, list(losses)))

    def send_during_cut(self, contents, seconds):
        self.net.cut(self.relay, self.far)
        self.net.send(self.origin, *contents)
        self.net.run(seconds)
        self.net.link(self.relay, self.far)

    def test_healthy_cluster_raises_no_notice_and_becomes_idle(self):
        self.net.send(self.origin, b"a", b"a", b"")
        self.net.run(10)
        self.assert_outcome(self.far, [b"a", b"a", b""])
        self.assertEqual({node.core.deadline() for node in self.net.nodes.values()}, {math.inf})

    def test_new_link_repairs_two_minutes_in_several_answers(self):
        self.send_during_cut(numbered(300), 119)
        self.net.run(40)
        self.assert_outcome(self.far, numbered(300))
        self.assertEqual(self.far.count("served"), 2)

    def test_expired_end_of_stream_is_reported_once_after_five_seconds(self):
        self.send_during_cut(numbered(3), 121)
        self.net.run(4.9)
        self.assert_outcome(self.far, [])
        for seconds in (0.2, 100):
            self.net.run(seconds)
            self.assert_outcome(self.far, [], [("unrepaired", 3)])

    def test_cache_keeps_sixteen_mebibytes(self):
        self.net.cut(self.origin, self.relay)
        self.net.send(self.origin, *[bytes(1 << 20)] * 18)
        self.assertEqual(self.origin.core.origins.summary_of(self.net.now, self.origin.id).held, Span(3, 18))

    def test_number_detects_duplicate_after_eviction(self):
        gossip = core.Gossip(None)
        for number in [*range(1, 20_003), 1]:
            gossip.handle_rumor(0, Rumor(self.origin.id, number, b""), core.Source(0))
        self.assertEqual(gossip.origins.summary_of(0, self.origin.id).held, Span(3, 20_002))

    def test_large_message_is_fetched_once(self):
        self.net.join(self.origin, self.relay, self.far)
        self.net.send(self.origin, bytes(core.FLOODED_BYTES_MAX + 1))
        self.net.run(10)
        self.assertEqual([node.count("rumor") for node in self.net.nodes.values()], [0, 1, 1, 1])

    def test_slow_transfers_cause_no_third_request_and_postpone_the_notice(self):
        relays = [self.relay, *(self.net.join(self.origin, self.far) for _ in range(3))]
        self.net.drops = lambda _, receiver, message: receiver is self.far and message["op"] in ("rumor", "served")
        self.far.core.handle_receiving({it.address for it in relays})
        self.net.send(self.origin, bytes(core.FLOODED_BYTES_MAX + 1))
        # The largest broadcast takes 1,024 s at the minimum rate.
        self.net.run(1_019)
        self.assertEqual((sum(it.count("request") for it in relays), self.far.losses), (2, []))
        self.net.run(15)
        self.assert_outcome(self.far, [], [("unrepaired", 1)])

    def test_new_member_relays_history_without_delivery_or_notice(self):
        self.net.send(self.origin, b"expired")
        self.net.run(130)
        self.net.cut(self.relay, self.far)
        self.net.send(self.origin, b"cached")
        self.net.run(1)
        new = self.net.join(self.relay, self.far)
        self.net.run(40)
        self.net.send(self.origin, b"new")
        self.assert_outcome(new, [b"new"])
        self.assert_outcome(self.far, [b"expired", b"cached", b"new"])

    def test_lagging_view_loses_nothing_of_new_member(self):
        self.far.lags = True
        self.net.send(self.net.join(self.origin), *numbered(100))
        self.net.run(10)
        self.far.lags = False
        self.net.publish()
        self.net.run(40)
        self.assert_outcome(self.far, numbered(100))

    def test_departed_sender_is_verified(self):
        self.send_during_cut([b"last"], 1)
        self.net.remove(self.origin)
        new = self.net.join(self.relay)
        self.net.run(40)
        self.assert_outcome(self.far, [b"last"])
        self.assert_outcome(new, [])

    def test_sender_between_two_views_raises_one_notice(self):
        self.far.lags = True
        self.net.send(brief := self.net.join(self.origin), b"unseen")
        self.far.lags = False
        self.net.remove(brief)
        self.net.run(10)
        self.net.link(self.relay, self.far)
        self.net.run(10)
        self.assert_outcome(self.far, [], [("unverifiable", 1)])

    def test_departed_origin_leaves_summaries_and_then_the_table(self):
        self.net.send(self.origin, b"last")
        with mock.patch("coterie.gossip.keys.FORMER_MEMBERS_KEPT", 0):
            self.net.remove(self.origin)
        origins = self.far.core.origins
        for seconds, listed, kept in ((599, 1, 1), (2, 0, 1), (600, 0, 0)):
            self.net.run(seconds)
            self.net.run(0)
            self.assertEqual((len(origins.current(self.net.now)), len(origins.all)), (listed, kept))

    def test_confirmation_needs_every_message(self):
        with mock.patch.object(self.net, "drops", drop_rumors):
            self.net.send(self.origin, b"lost")
        self.net.send(self.origin, b"sent")
        self.net.run(1)
        self.assertEqual(self.origin.core.own.unconfirmed(), Span(1, 2))
        self.net.link(self.origin, self.relay)
        self.net.run(0)
        self.assertEqual(self.origin.core.own.unconfirmed().length, 0)

    def test_leaving_member_confirms_nothing_and_passes_on_the_statement(self):
        self.net.send(self.origin, b"a")
        self.relay.core.handle_leave()
        self.net.run(0)
        self.assertEqual(self.far.core.origins.stated(self.origin.id), 1)
        self.net.send(self.origin, b"b")
        self.net.run(10)
        self.assertEqual(self.origin.core.own.unconfirmed(), Span(2, 2))

    def test_discarded_broadcasts_raise_notice_only_at_earlier_members(self):
        self.origin.core.handle_discarded_broadcasts(self.net.now)
        self.net.run(1)
        self.net.join(self.far)
        self.net.run(40)
        self.assertEqual([len(node.losses) for node in self.net.nodes.values()], [0, 1, 1, 0])

    def test_forged_statement_and_offer_cost_one_request(self):
        span = Span(1, frames.NUMBER_MAX)
        head = Head(span, self.relay.key.prove(signing.head(self.origin.id, *span)))
        entries = [Entry(self.origin.id, it, span, (span.high, 1e6)) for it in (head, None)]
        self.net.inject(self.relay, self.far, frames.summary_frame(entries))
        self.net.inject(self.relay, self.far, frames.rumor_frame(Rumor(self.origin.id, 1, b"", None, head.proof), 0))
        self.net.run(60)
        self.net.send(self.origin, b"real")
        self.assert_outcome(self.far, [b"real"])
        self.assertEqual(self.relay.count("request"), 1)

    def test_false_age_does_not_hide_message(self):
        rumor = self.origin.core.broadcast(self.net.now, b"new")
        self.net.inject(self.relay, self.far, frames.rumor_frame(rumor, 60))
        self.net.run(10)
        self.assert_outcome(self.far, [b"new"])

    def test_mute_supplier_delays_repair_by_two_seconds(self):
        mute = self.net.join(self.far)
        self.net.drops = lambda sender, *_: sender is mute
        self.net.inject(mute, self.far, frames.summary_frame([Entry(self.origin.id, None, Span(1, 9), None)]))
        self.send_during_cut([b"real"], 0)
        self.net.run(2)
        self.assert_outcome(self.far, [b"real"])

    def test_unanswered_offer_delays_notice_by_thirty_seconds(self):
        self.net.drops = lambda _sender, _receiver, message: message["op"] in ("rumor", "served")
        self.net.send(self.origin, b"lost")
        self.net.run(29)
        self.assert_outcome(self.relay, [])
        self.net.run(1)
        self.assert_outcome(self.relay, [], [("unrepaired", 1)])

    def test_repeated_request_is_served_once(self):
        self.net.send(self.origin, b"a")
        request = frames.sync("request", origin=signing.id_fields(self.origin.id), spans=[{"low": 0, "high": 9}] * 9)
        for _ in range(3):
            self.net.inject(self.far, self.relay, request)
        self.net.run(0)
        self.assertEqual((self.far.count("rumor"), self.far.delivered), (2, [b"a"]))


class TransientMemberTest(unittest.TestCase):
    def test_run_id_outlasts_join_and_leave_in_one_push(self):
        changes = [entry(PEER, 6, what="joined", epoch=6), entry(PEER, 6, what="left", epoch=7)]
        push = frame("s", "COTERIE_CHANGES", previous=5, epoch=7, changes=changes)
        member = play(admission(members=[entry(OWN, 5)]) + push)
        self.assertEqual(member._gossip.core.keys.run_id_of(MemberId(PEER, 6)), 7)


class InsecureTest(unittest.TestCase):
    def setUp(self):
        self.net = Network(is_secure=False)
        self.node = self.net.join()

    def receive(self, incarnation, sequence, content=b""):
        rumor = Rumor(MemberId("10.0.0.2:1", incarnation), sequence, content)
        self.node.core.handle_rumor(self.net.now, rumor, core.Source(self.net.now))

    def test_copy_without_number_is_a_duplicate(self):
        for sequence, content in ((1, b"a"), (0, b"a"), (0, b"b"), (0, b"b"), (2, b"b"), (3, b"b")):
            self.receive(5, sequence, content)
        self.net.run(0)
        self.assertEqual(self.node.delivered, [b"a", b"b", b"b"])

    def test_too_many_origins_raise_one_notice(self):
        with mock.patch("coterie.gossip.origins.ORIGINS_MAX", 3):
            for incarnation in range(2, 10):
                self.receive(incarnation, 1)
        self.net.run(10)
        self.assertEqual((len(self.node.core.origins.all), self.node.losses), (3, [("overflow", 5)]))

    def test_too_many_gaps_are_each_reported_once(self):
        self.node.core.origins.set_head(self.net.now, MemberId("10.0.0.2:1", 5), Head(Span(1, 1), None))
        for number in [*range(1, 6_002, 3)] * 2:
            self.receive(5, number)
        self.net.run(60)
        self.assertEqual((len(self.node.delivered), sum(count for _, count in self.node.losses)), (2_001, 4_000))

    def test_ranges_match_a_set(self):
        numbers, plain, rng = sequences.SequenceSet(), set(), random.Random(0)
        for _ in range(200):
            numbers.add(number := rng.randrange(60))
            plain.add(number)
            missing = [it for gap in numbers.gaps(Span(3, 55)) for it in range(gap.low, gap.high + 1)]
            self.assertEqual((missing, numbers.highest()), (sorted(set(range(3, 56)) - plain), max(plain)))

    @mock.patch.object(cache, "RUMORS_MAX", 8)
    @mock.patch.object(core, "FLOODED_BYTES_MAX", 2)
    def test_every_message_arrives_once_or_is_reported_under_random_faults(self):
        for seed in range(8):
            net, rng = Network(is_secure=False), random.Random(seed)
            owed = {net.join(): set() for _ in range(3)}
            for step, content in enumerate(numbered(60)):
                if step % 20 == 19:
                    owed[net.join()] = set()
                sender, other = rng.sample(list(owed), 2)
                rng.choice([net.link, net.cut, net.cut])(sender, other)
                net.send(sender, content)
                for node in owed.keys() - {sender}:
                    owed[node].add(content)
                net.run(rng.choice([0.01, 0.3, 7, 50]))
            for pair in itertools.pairwise(owed):
                net.link(*pair)
            net.run(60)
            for node, contents in owed.items():
                self.assertCountEqual(node.delivered, contents & set(node.delivered), seed)
                self.assertLessEqual(len(contents) - len(node.delivered), sum(n for _, n in node.losses), seed)


class LinkTargetTest(unittest.TestCase):
    def candidates(self, count, kind="json", syncs=True, up_at=0, heard_at=100):
        table = links.Links()
        for number in range(count):
            connection = mock.Mock(heard_at=heard_at, partly_heard_at=lambda: None)
            table[f"{kind}{number}"] = links.Link(up_at, None, [connection], syncs)
        return table.candidates(100, 4, [*table, "json", "rust"], lambda it: it.startswith("rust"), lambda _: None)

    def test_repairing_new_and_native_links_count(self):
        for options in ({}, {"syncs": False, "up_at": 99}, {"syncs": False, "kind": "rust"}):
            self.assertEqual((self.candidates(3, **options), self.candidates(4, **options)), (["json", "rust"], []))

    def test_basic_links_are_supplemented_within_a_limit(self):
        self.assertEqual([self.candidates(count, syncs=False) for count in (7, 8)], [["json", "rust"], ["rust"]])

    def test_silent_links_are_replaced_within_a_limit(self):
        self.assertEqual([self.candidates(count, heard_at=91) for count in (15, 16)], [["json", "rust"], []])


class ReaderTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.readers = readers.Readers(lambda: None)

    def push(self, *items):
        for item in items:
            self.readers.push(item if isinstance(item, Missed) else Rumor(MemberId("10.0.0.1:1", 1), 1, item))

    async def test_text_reader_counts_bytes_and_losses(self):
        text, binary = self.readers.add(False), self.readers.add(True)
        self.push(b"a", b"\xff", Missed(3), b"b")
        self.readers.end()
        self.assertEqual([(it.content, it.missed) async for it in text], [("a", 0), ("b", 4)])
        self.assertEqual([(it.content, it.missed) async for it in binary], [(b"a", 0), (b"\xff", 0), (b"b", 3)])

    async def test_notice_needs_no_message_and_counts_once(self):
        reader = self.readers.add(False)
        with self.assertRaises(DeadlineError):
            await reader.next_or_missed(0)
        asyncio.get_running_loop().call_soon(self.push, Missed(2))
        self.assertEqual(await reader.next_or_missed(), Missed(2))
        self.push(b"\xff", b"a")
        self.readers.end()
        self.assertEqual(await reader.next_or_missed(), Missed(1))
        self.assertEqual((await reader.next_or_missed()).missed, 0)
        self.assertIsNone(await reader.next_or_missed(0))

    async def test_queue_is_bounded_in_messages_and_bytes(self):
        for content, kept in ((b"", 1_000), (bytes(1 << 20), 64)):
            reader = self.readers.add(True)
            self.push(Missed(5), *[content] * (kept + 2))
            self.assertEqual((await anext(reader)).missed, 7)


class ReturningSenderTest(unittest.TestCase):
    def readmit(self, network, node):
        node.id, node.key = MemberId(node.address, network.epoch + 1), RunKey()
        network.nodes[node.address] = node
        network.publish()
        node.core.handle_admission(network.now, node.id, node.key.prove if network.is_secure else None)

    def test_member_that_joined_during_the_partition_gets_the_message_or_a_notice(self):
        for is_secure, seconds, is_confirmed in itertools.product((True, False), (1, 700), (True, False)):
            network = Network(is_secure)
            old = network.join()
            sender = network.join(old)
            network.remove(sender)
            new = network.join(old)
            network.run(1)
            network.send(sender, b"late")
            sender.core.own.handle_confirmed(int(is_confirmed))
            network.run(seconds)
            self.readmit(network, sender)
            network.link(sender, old)
            network.run(40)
            self.assertTrue(new.delivered or new.losses, (is_secure, seconds, is_confirmed))

    def test_rejoin_after_confirmed_broadcasts_causes_no_notice(self):
        network = Network()
        old = network.join()
        sender = network.join(old)
        network.send(sender, b"early")
        network.run(2)
        network.remove(sender)
        self.readmit(network, sender)
        network.link(sender, old)
        network.run(40)
        self.assertEqual((len(old.delivered), old.losses), (1, []))
