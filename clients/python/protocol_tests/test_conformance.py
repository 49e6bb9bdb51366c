"""Runs the client through the cases that the Rust peer runs too. The file of the cases explains their steps."""

import asyncio
import logging
import random
import unittest
from unittest import mock

from test_member import ROOT  # isort: skip (makes the client importable)

import simulated_loop
from model_seeds import ELECTION, GROUP, HOST, SHARDS, Seeds, seed_address

import coterie.aio
from coterie.gossip.frames import Head, Rumor
from coterie.gossip.keys import Keys
from coterie.gossip.origins import Origins
from coterie.gossip.sequences import Span

CASES = ROOT / "peer/tests/conformance/cases.txt"
OWN_ADDRESS = f"{HOST}:6001"

RUNS = ((0, 5), (1, 5), (0, 7))
"""The seed of the client's random delays, which decide the order in which the sessions open, and the seeds' version."""


def read_cases():
    """Returns the steps of each case, with their line numbers."""
    cases = {}
    for number, line in enumerate(CASES.read_text().splitlines(), 1):
        words = line.split()
        if words[:1] == ["case"]:
            steps = cases[words[1]] = list(cases[words[2].removeprefix("from=")]) if words[2:] else []
        elif words[:1] == ["repeat"]:
            steps += [(number, step.split()) for step in " ".join(words[2:]).split(";")] * int(words[1])
        elif words and words[0] != "#":
            steps.append((number, words))
    return cases


def short(member):
    return str(member).removeprefix(f"{HOST}:")


def listed(items):
    return ",".join(items) or "none"


class Program:
    """Uses a member through its public calls, and reports what it sees in the terms of the cases."""

    def __init__(self, seeds):
        self.seeds = seeds
        self.member = self.candidacy = None
        self.tasks, self.changes, self.has_warned = [], [], False
        self.campaigns, self.resigned, self.tokens, self.shards = [], 0, [], []

    def start(self, work):
        self.tasks.append(asyncio.create_task(work))
        return self.tasks[-1]

    async def join(self, seeds):
        self.member = await coterie.aio.join(OWN_ADDRESS, seeds=map(seed_address, seeds), leases=True)
        self.watch_warnings(self.member._extension._warnings)
        async for change in self.member.changes(updates=True):
            if change.member.address != OWN_ADDRESS:
                self.changes.append(change)

    def watch_warnings(self, warnings):
        """Python has no call that returns a member's own health warnings."""

        def poll(*arguments, real=warnings.poll):
            texts = real(*arguments)
            self.has_warned |= any("keeps failing" in text for text in texts)
            return texts

        warnings.poll = poll

    async def campaign(self):
        leadership = await self.member.election(ELECTION).campaign()
        self.tokens.append(leadership.token)
        return leadership

    def resign(self, fails):
        oldest, self.resigned = self.campaigns[self.resigned], self.resigned + 1
        if not oldest.cancel():
            self.start(oldest.result().__aexit__(OSError, OSError()) if fails else oldest.result().resign())

    async def work(self):
        self.candidacy = None
        self.candidacy = await self.member.shard_group(GROUP, SHARDS).join()
        async for shard in self.candidacy:
            self.shards.append(shard)

    async def stop(self):
        for task in self.tasks:
            task.cancel()
        results = await asyncio.gather(*self.tasks, return_exceptions=True)
        for shard in self.shards:
            shard.release()
        if self.member is not None:
            await self.member.leave()
        assert not any(isinstance(result, Exception) for result in results), results

    async def observe(self):
        if self.member is None:
            return {"id": "none"}
        view, own, leader = self.member.view(), self.member.id(), self.member.election(ELECTION).leader()
        changes, self.changes = self.changes, []
        tags = {member: "".join(f"+{tag}" for tag in view.tags_of(member).values()) for member in view.members.values()}
        logs = [seed.log for _, seed in sorted(self.seeds.running.items())[:1] if seed.log]
        leadership = next((task.result() for task in self.campaigns[-1:] if task.done() and not task.cancelled()), None)
        return {
            "cluster": view.cluster,
            "epoch": str(view.epoch),
            "members": listed(sorted(short(member) + tag for member, tag in tags.items())),
            "id": str(own.incarnation) if own else "none",
            "resets": str(view.resets),
            "services": listed(short(instance.member) for instance in self.member.catalog().instances("web")),
            "available": listed(short(it.member.address) for it in self.member.catalog().available("web")),
            "active": "yes" if self.member.is_active() else "no",
            "leader": short(leader.id.address) if leader else "none",
            "campaign": (await leadership.lost(timeout=0) or "leading") if leadership else "waiting",
            "changes": listed(sorted(f"{change.what}:{short(change.member)}" for change in changes)),
            "views": listed(dict.fromkeys(str(change.view.epoch) for change in changes)),
            "queue": listed(str(port) for log in logs for port, _, _ in log.queue),
            "queued": listed(str(token) for log in logs for _, _, token in log.queue),
            "tokens": listed(map(str, self.tokens)),
            "shards": listed([await it.lost(timeout=0) or f"{it.index}@{it.token}" for it in self.shards]),
            "owners": listed(str(it["port"]) for log in logs for _, (it, _) in sorted(log.group.owners.items())),
            "ports": listed(short(instance.address) for instance in self.member.catalog().instances("web")),
            "candidacy": "joined" if self.candidacy else "waiting",
            "declined": listed(str(shard) for log in logs for shard in log.group.declined),
            "warned": "yes" if self.has_warned else "no",
            "updates": str(self.seeds.update_count),
        }


class ConformanceTest(unittest.TestCase):
    def setUp(self):
        logging.disable(logging.WARNING)
        self.addCleanup(logging.disable, logging.NOTSET)

    async def play(self, steps, seeds):
        program = Program(seeds)
        try:
            for number, (verb, *words) in steps:
                options = dict(word.split("=") for word in words if "=" in word)
                if verb == "member":
                    program.start(program.join(options["seeds"].split(",")))
                elif verb == "campaign":
                    program.campaigns.append(program.start(program.campaign()))
                elif verb in ("resign", "fail"):
                    program.resign(verb == "fail")
                elif verb == "crash":
                    await program.candidacy.__aexit__(OSError, OSError())
                elif verb == "work":
                    program.start(program.work())
                elif verb == "release" and words == ["failed"]:
                    await program.shards.pop(0).__aexit__(OSError, OSError())
                elif verb == "release":
                    program.shards.pop(0).release()
                elif verb == "advertise":
                    program.start(program.member.advertise("web", int(words[0]) if words else 80))
                elif verb == "after":
                    await asyncio.sleep(int(words[0][:-2]) / 1000 if words[0].endswith("ms") else int(words[0][:-1]))
                    observed = await program.observe()
                    self.assertEqual({key: observed.get(key) for key in options}, options, f"line {number}")
                else:
                    seeds.run(verb, words, options)
        finally:
            await program.stop()

    def test_client_meets_every_case(self):
        cases = read_cases()
        self.assertTrue(cases)
        for name, steps in cases.items():
            for rng_seed, version in RUNS:
                with (
                    self.subTest(name, rng_seed=rng_seed, version=version),
                    mock.patch("coterie.history._random", random.Random(rng_seed)),
                ):
                    seeds = Seeds()
                    seeds.version = version
                    simulated_loop.run(self.play(steps, seeds), seeds.connect)


class BroadcastConformanceTest(unittest.TestCase):
    def play(self, steps):
        origins, now, sender, states = Origins(Keys()), 0, coterie.MemberId(f"{HOST}:7002", 3), set()
        origins.handle_admission(now, 9)
        for verb, *words in map(str.split, steps):
            match verb, *map(int, words):
                case "origin", incarnation:
                    sender = coterie.MemberId(sender.address, incarnation)
                case "stated", low, high:
                    origins.set_head(now, sender, Head(Span(low, high), None))
                case "rumor", number, age:
                    origins.insert(now, Rumor(sender, number, b""), now - age / 1000)
                case "expired", number, age:
                    origins.record_expired(now, sender, number, age / 1000)
                case "after", milliseconds, expected:
                    losses = []
                    for _ in range(milliseconds // 1000):
                        now += 1
                        losses += origins.poll_losses(
                            now, lambda *_: "offered" in states, lambda _: "arriving" in states
                        )
                    self.assertEqual(sum(loss.messages for loss in losses), expected, words)
                case _:
                    self.assertIn(verb, ("offered", "arriving"))
                    states.add(verb)

    def test_origins_meet_every_case(self):
        cases = CASES.with_name("broadcasts.txt").read_text().split("\ncase ")[1:]
        self.assertTrue(cases)
        for name, *steps in map(str.splitlines, cases):
            with self.subTest(name):
                self.play(steps)
