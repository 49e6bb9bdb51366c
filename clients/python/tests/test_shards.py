"""Shards have the owners that the manual specifies. coterie/tests/shards.rs checks the same vectors in Rust."""

import unittest

from nodes import ROOT

from coterie import MemberId, Shards, View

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
    def test_owners_match_the_documented_vectors(self):
        members, keys = vector_tables()
        self.assertEqual((len(members), len(keys) >= 5), (6, True))
        view = view_of(9, {MemberId(row[0], int(row[1])): {"name": row[2]} if row[2] else {} for row in members})
        assignment = Shards(24).assign(view)
        for address, _, _, _, shards in members:
            member, expected = view.members[address], [int(shard) for shard in shards.split()]
            self.assertEqual(assignment.shards_of(member), expected)
            self.assertEqual([shard for shard in range(24) if assignment.shard_owner(shard) == member], expected)
        for key, count, shard, owner in keys:
            shards = Shards(int(count))
            self.assertEqual((shards.shard_of(key), shards.shard_of(key.encode())), (int(shard), int(shard)))
            self.assertEqual(shards.owner(view, key), view.members[owner])

    def test_only_matching_members_own_shards(self):
        other = MemberId("127.0.0.1:2", 2)
        view = view_of(2, {OWN: cache("-"), other: cache("")})
        assignment = Shards(COUNT, {"role": "cache"}).assign(view)
        self.assertEqual((assignment.shards_of(OWN), assignment.shards_of(other)), ([], ALL))
        self.assertEqual((assignment.shard_owner(-1), assignment.shard_owner(COUNT)), (None, None))
        self.assertIsNone(Shards(COUNT, {"role": "cache", "zone": "b"}).owner(view, "key"))

    def test_invalid_arguments_are_rejected(self):
        self.assertEqual(Shards(65_536).count, 65_536)
        for count in (0, 65_537, 2.0, "8", True):
            with self.assertRaisesRegex(ValueError, "between 1 and 65536|invalid number of shards"):
                Shards(count)
        with self.assertRaisesRegex(TypeError, "invalid tag 'port': 80; convert"):
            Shards(1, {"port": 80})
