"""What the client announces, and how it handles pushes that real seeds send only rarely."""

import asyncio

from support import FaultTest, ScriptedSeed, Server, until, within_deadline

from coterie import wire


def entry(port, incarnation, **fields):
    place = {"ip": "127.0.0.1", "port": port, "incarnation": incarnation}
    return {**place, "life": 1, "wire": "json", "tags": {}, "updated": incarnation, **fields}


class PushingSeed(Server):
    """Admits the client at epoch 3 in two parts, and records what it sends."""

    def __init__(self, version=4, is_rejoining=False):
        self.version = version
        self.is_rejoining = is_rejoining
        self.received = []

    async def serve(self, reader, writer):
        self.session = wire.Connection(reader, writer)
        while (message := await self.session.hear()) is not None:
            self.received.append(message)
            if message["type"] == "COTERIE_EXTEND":
                self.session.say("COTERIE_EXTENDED", version=self.version)
                self.session.say("COTERIE_CLUSTER", cluster="0" * 32)
            elif message["type"] == "PING":
                self.session.say("PONG", ready=True)
            elif message["type"] == "COTERIE_REGISTER":
                if self.is_rejoining:
                    self.session.say("COTERIE_REJOINING")
                for member, more in ((entry(1, 2), True), (entry(message["port"], 3), False)):
                    self.session.say("COTERIE_ADMITTED", incarnation=3, epoch=3, members=[member], more=more)
            elif message["type"] == "COTERIE_LEAVE":
                self.session.say("COTERIE_CLOSE", reason="ended")

    def kinds(self):
        return {message["type"] for message in self.received}

    def push(self, previous, *changes):
        self.session.say("COTERIE_CHANGES", previous=previous, epoch=changes[-1]["epoch"], changes=changes, more=False)


class PushTest(FaultTest):
    def setUp(self):
        super().setUp()
        # After a stall, the member would close the session on which the test pushes.
        self.set("session.LIST_TIMEOUT", 600.0)

    async def test_client_asks_for_no_lease_and_no_short_timeouts_by_default(self):
        for options in ({}, {"leases": True}, {"fast_detection": True}):
            seed = await self.start(PushingSeed())
            await self.join([seed.address], **options)
            self.assertEqual(any("nonce" in message for message in seed.received), "leases" in options)
            self.assertEqual("COTERIE_SHORT_TIMEOUTS" in seed.kinds(), "fast_detection" in options)

    async def test_first_read_of_the_catalog_requests_urgent_withdrawals(self):
        for read in ("catalog", "catalog_changes"):
            seed = await self.start(PushingSeed(version=5))
            member = await self.join([seed.address])

            def statements(seed=seed):
                return [it["reads"] for it in seed.received if it["type"] == "COTERIE_READS_SERVICES"]

            self.assertEqual(statements(), [False])
            await asyncio.to_thread(getattr(member, read))
            await until(lambda: statements() == [False, True], "the second statement")

    async def test_member_reads_services_until_its_rejoin_period_ends(self):
        self.set("rejoin.PERIOD", 600.0)
        seed = await self.start(PushingSeed(version=5, is_rejoining=True))
        joining = asyncio.ensure_future(self.join([seed.address]))

        def is_reader():
            return [True, *(it["reads"] for it in seed.received if it["type"] == "COTERIE_READS_SERVICES")][-1]

        await until(lambda: "COTERIE_REGISTER" in seed.kinds(), "the registration")
        registered = len(seed.received)
        await until(lambda: any(it["type"] == "PING" for it in seed.received[registered:]), "a later ping")
        await until(is_reader, "the member to read")
        self.set("rejoin.PERIOD_MAX", 0.0)
        await joining
        await until(lambda: not is_reader(), "the member to stop reading")

    async def test_older_seed_gets_no_statement_about_services(self):
        seed = await self.start(PushingSeed())
        await self.join([seed.address])
        self.assertNotIn("COTERIE_READS_SERVICES", seed.kinds())

    async def test_gap_is_filled_and_repeated_changes_count_once(self):
        seed = await self.start(PushingSeed())
        member = await self.join([seed.address])
        self.assertEqual(len(member.view()), 2)
        changes = member.changes()
        died, joined = entry(1, 2, epoch=4, what="died", certainty="silent"), entry(1, 6, epoch=6, what="joined")
        seed.push(4, joined)
        await until(lambda: {"type": "COTERIE_CHANGES_SINCE", "epoch": 3} in seed.received, "a request for the gap")
        seed.push(3, died, joined)
        seed.push(3, died, joined, entry(1, 6, epoch=7, what="left"))
        found = [await within_deadline(anext(changes)) for _ in range(3)]
        expected = [("died", 6, 2), ("joined", 6, 2), ("left", 7, 1)]
        self.assertEqual([(change.what, change.view.epoch, len(change.view)) for change in found], expected)
        self.assertNotIn("PEER_LIST_REQUEST", seed.kinds())

    async def test_broadcast_reaches_neighbour_that_links_just_after_it(self):
        self.set("recent.KEEP_TIME", 60)
        member = await self.join([(await self.start(ScriptedSeed())).address])
        await member.broadcast("hello")
        reader, writer = await asyncio.open_connection(*wire.split(member.address))
        self.addCleanup(writer.close)
        link = wire.Connection(reader, writer)
        link.say("HELLO", wire.place("", "127.0.0.1:1"))
        self.assertEqual((await within_deadline(link.hear())).get("content"), "hello")
