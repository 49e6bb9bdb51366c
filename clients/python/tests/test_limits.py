"""The package at its limits: an exit that cannot leave, no free descriptor, and files that it cannot use."""

import shutil
import tempfile
from pathlib import Path

from nodes import DEADLINE
from support import ClusterTest

import coterie

KEEPS_WORK = """
import json, sys, coterie
member = coterie.join(seeds=sys.argv[1:], timeout=30)
leadership = member.election("kept").campaign(30)
shard = member.shard_group("kept", 1).join(30).next(30)
print(json.dumps(str(member.id())), flush=True)
"""

USES_ALL_DESCRIPTORS = """
import json, os, resource, sys, threading, coterie
joined = []
thread = threading.Thread(target=lambda: joined.append(coterie.join(seeds=sys.argv[1:], timeout=30)))
thread.start()
thread.join()
print(json.dumps(str(joined[0].id())), flush=True)
resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0))
"""

MANY_GREENLETS = """
import sys
if sys.argv[1] == "gevent":
    import gevent as library, gevent.monkey
    gevent.monkey.patch_all()
else:
    import eventlet as library
    library.monkey_patch()
import json, resource, coterie
resource.setrlimit(resource.RLIMIT_NOFILE, (100, 100))
member = coterie.join(seeds=sys.argv[2:], timeout=30)
candidacy, requested = member.shard_group(sys.argv[1], 300).join(30), []

def work(shard):
    with shard:
        requested.append(shard.release_requested(30))

for shard in [candidacy.next(30) for _ in range(300)]:
    library.spawn(work, shard)
library.sleep(0)
candidacy.withdraw(30)
print(json.dumps([str(member.id()), requested]), flush=True)
"""


class LimitTest(ClusterTest):
    def test_exit_does_not_release_a_shard_that_the_program_has_kept(self):
        worker = self.start("-c", KEEPS_WORK, *self.nodes.seeds)
        member = worker.read()
        self.assertIn("exits without releasing 1 shards", worker.finish()[1])
        self.assertEqual(self.end_of(member).what, "died")

    def test_exit_leaves_without_a_free_descriptor(self):
        worker = self.start("-c", USES_ALL_DESCRIPTORS, *self.nodes.seeds)
        member = worker.read()
        self.assert_clean_exit(worker)
        self.assertEqual(self.end_of(member).what, "left")

    def test_more_greenlets_wait_than_there_are_descriptors(self):
        for library in ("gevent", "eventlet"):
            with self.subTest(library):
                worker = self.start("-c", MANY_GREENLETS, library, *self.nodes.seeds)
                member, requested = worker.read()
                self.assertEqual(requested, [True] * 300)
                self.assert_clean_exit(worker)
                self.assertEqual(self.end_of(member).what, "left")

    def test_cancelled_campaigns_leave_no_backlog(self):
        member = self.join()
        lock, held = member.election("other").campaign(DEADLINE), member.election("held")
        for _ in range(5_000):
            # The member's limit of campaigns can count those that it has not ended yet.
            with self.assertRaises((coterie.DeadlineError, coterie.RejectedError)):
                held.campaign(timeout=0)
        lock.resign()


class FileTest(ClusterTest):
    is_secure = True

    def test_token_is_found_beside_a_list_with_extra_columns(self):
        with tempfile.TemporaryDirectory() as place:
            shutil.copy(self.nodes.config.with_name("join.token"), place)
            seeds = Path(place, "seeds.csv")
            seeds.write_text("".join(f"{row},north\n" for row in self.nodes.seeds))
            with coterie.join(seeds=seeds, timeout=DEADLINE) as member:
                self.assertIsNotNone(member.id())

    def test_unreadable_file_is_an_os_error(self):
        directory = self.nodes.config.parent
        self.assertRaises(OSError, coterie.join, seeds=directory, timeout=DEADLINE)
        self.assertRaises(OSError, coterie.join, seeds=self.nodes.config, token=directory, timeout=DEADLINE)
