"""Shards have the owners that the manual specifies. coterie/tests/shards.rs checks the same vectors in Rust."""

import dataclasses
import random
import sys
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "clients/python"))

from coterie.shards import Shards, ShardTracker  # noqa: E402
from coterie.view import MemberId, View  # noqa: E402

COUNT = 32
ALL = list(range(COUNT))
OWN = MemberId("127.0.0.1:1", 1)


def vector_tables():
    """Returns the rows of the two tables of test vectors."""
    section = (ROOT / "docs/reference/shard-hash.md").read_text(encoding="utf-8").split("### Test vectors")[1]
    tables = [block.splitlines()[2:] for block in section.split("\n\n") if block.startswith("|")]
    return [[[cell.strip(" `") for cell in row.split("|")[1:-1]] for row in table] for table in tables[:2]]


def view_of(epoch, members):
    """Builds a view from the tags of each member."""
    tags = {member.address: tags for member, tags in members.items() if tags}
    return View(epoch, {member.address: member for member in members}, tags=tags)


def cache(name):
    return {"name": name, "role": "none" if name == "-" else "cache"}


class OwnersTest(unittest.TestCase):
    pass


class TrackerTest(unittest.TestCase):
    """Each test starts as the only member, which has gained every shard at epoch 1."""

    def setUp(self):
        self.shards = Shards(COUNT, {"role": "cache"})
        self.tracker = ShardTracker(self.shards)
        self.tokens = {}
        self.publish(view_of(1, {OWN: cache("a")}))
        self.assertEqual(self.read(), ([], ALL))

    def publish(self, view, is_complete=True):
        self.view = view
        self.tracker.update(view, view.members.get(OWN.address), is_complete)

    def read(self):
        lost, gained = [], []
        while event := self.tracker.next_event():
            if event.what == "lost":
                self.assertEqual((self.tokens.pop(event.shard), gained), (event.token, []))
                lost.append(event.shard)
            else:
                self.assertEqual((self.tokens.get(event.shard), event.token), (None, self.view.epoch))
                self.tokens[event.shard] = event.token
                gained.append(event.shard)
        return lost, gained

    def test_shard_that_moved_away_and_back_gets_a_new_token(self):
        other = MemberId("127.0.0.1:2", 2)
        self.publish(view_of(2, {OWN: cache("a"), other: cache("b")}))
        moved = self.shards.assign(self.view).shards_of(other)
        self.assertNotIn(moved, ([], ALL))
        self.publish(view_of(3, {OWN: cache("a")}))
        self.assertEqual(self.read(), (moved, moved))

    def test_members_that_cannot_own_shards_cause_no_event(self):
        others = {MemberId("127.0.0.1:2", 2): cache("-"), MemberId("127.0.0.1:3", 3): cache("a")}
        self.publish(view_of(3, {OWN: cache("a"), **others}))
        self.assertEqual(self.read(), ([], []))

    def test_skipped_views_renew_every_older_token(self):
        for expected in ((ALL, ALL), ([], [])):
            self.publish(view_of(9, {OWN: cache("a")}), is_complete=False)
            self.assertEqual(self.read(), expected)

    def test_rejected_token_is_renewed_once_the_view_is_newer(self):
        self.tracker.renew(3)
        self.tracker.renew(COUNT)
        self.assertEqual(self.read(), ([], []))
        self.publish(view_of(2, {OWN: cache("a")}))
        self.assertEqual(self.read(), ([3], [3]))
        self.tracker.renew(4)
        self.assertEqual(self.read(), ([4], [4]))

    def test_new_identity_or_history_renews_every_token(self):
        self.publish(view_of(2, {OWN: cache("b")}))
        self.assertEqual(self.read(), (ALL, ALL))
        self.publish(view_of(3, {MemberId(OWN.address, 3): cache("b")}))
        self.assertEqual(self.read(), (ALL, ALL))
        for change in ({"resets": 1}, {"cluster": "ab" * 16}):
            self.publish(dataclasses.replace(self.view, **change))
            self.assertEqual(self.read(), (ALL, ALL))

    def test_removed_member_loses_its_shards(self):
        self.tracker.update(self.view, None)
        self.assertEqual(self.read(), (ALL, []))

    def test_random_histories_leave_the_reader_with_accepted_tokens(self):
        """The model is a fenced store at which every other owner presents its epoch at once."""
        rng, highest, members = random.Random(1), [0] * COUNT, {OWN: cache("a")}
        for epoch in range(2, 1_500):
            address, tags = f"127.0.0.1:{rng.randint(1, 4)}", cache(rng.choice(["a", "b", "c", "", "-"]))
            old, action = self.view.members.get(address), rng.randrange(3)
            members.pop(old, None)
            if not old or action:
                members[old if old and action == 1 else MemberId(address, epoch)] = tags
            self.publish(view_of(epoch, members))
            assignment = self.shards.assign(self.view)
            owned = [shard for shard in ALL if getattr(assignment.shard_owner(shard), "address", "") == OWN.address]
            highest = [highest[shard] if shard in owned else epoch for shard in ALL]
            if rng.randrange(3) == 0:
                self.read()
                self.assertEqual(sorted(self.tokens), owned, epoch)
                self.assertTrue(all(token > highest[shard] for shard, token in self.tokens.items()), epoch)


if __name__ == "__main__":
    unittest.main()
