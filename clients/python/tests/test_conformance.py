"""Runs the client through the cases that the Rust peer runs too. The file of the cases explains their steps."""

import asyncio
import logging
import random
import unittest
from unittest import mock

from test_member import ROOT  # isort: skip (makes the client importable)

import simulated_loop
from model_seeds import ELECTION, HOST, Seeds, seed_address

import coterie.aio

CASES = ROOT / "peer/tests/conformance/cases.txt"
OWN_ADDRESS = f"{HOST}:6001"

RNG_SEEDS = range(2)
"""The client's random delays decide the order in which the sessions open."""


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
        self.member = self.leadership = None
        self.tasks, self.changes = [], []

    def start(self, work):
        self.tasks.append(asyncio.create_task(work))

    async def join(self, seeds):
        self.member = await coterie.aio.join(OWN_ADDRESS, seeds=map(seed_address, seeds), leases=True)
        async for change in self.member.changes(updates=True):
            if change.member.address != OWN_ADDRESS:
                self.changes.append(change)

    async def campaign(self):
        self.leadership = None
        self.leadership = await self.member.election(ELECTION).campaign()

    async def stop(self):
        for task in self.tasks:
            task.cancel()
        results = await asyncio.gather(*self.tasks, return_exceptions=True)
        if self.member is not None:
            await self.member.leave()
        assert not any(isinstance(result, Exception) for result in results), results

    async def observe(self):
        if self.member is None:
            return {"id": "none"}
        view, own, leader = self.member.view(), self.member.id(), self.member.election(ELECTION).leader()
        changes, self.changes = self.changes, []
        tags = {member: "".join(f"+{tag}" for tag in view.tags_of(member).values()) for member in view.members.values()}
        running = sorted(self.seeds.running.items())
        return {
            "cluster": view.cluster,
            "epoch": str(view.epoch),
            "members": listed(sorted(short(member) + tag for member, tag in tags.items())),
            "id": str(own.incarnation) if own else "none",
            "resets": str(view.resets),
            "services": listed(short(instance.member) for instance in self.member.catalog().instances("web")),
            "active": "yes" if self.member.is_active() else "no",
            "leader": short(leader.id.address) if leader else "none",
            "campaign": (await self.leadership.lost(timeout=0) or "leading") if self.leadership else "waiting",
            "changes": listed(sorted(f"{change.what}:{short(change.member)}" for change in changes)),
            "views": listed(dict.fromkeys(str(change.view.epoch) for change in changes)),
            "queue": listed(str(port) for _, seed in running[:1] if seed.log for port, _ in seed.log.queue),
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
                    program.start(program.campaign())
                elif verb == "resign":
                    program.start(program.leadership.resign())
                elif verb == "advertise":
                    program.start(program.member.advertise("web", 80))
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
            for rng_seed in RNG_SEEDS:
                with (
                    self.subTest(name, rng_seed=rng_seed),
                    mock.patch("coterie.history._random", random.Random(rng_seed)),
                ):
                    seeds = Seeds()
                    simulated_loop.run(self.play(steps, seeds), seeds.connect)
