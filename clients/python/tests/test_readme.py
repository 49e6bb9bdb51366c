"""The examples of the README and of the guide run. The tests of instances and shard groups run theirs."""

import concurrent.futures
import os
import signal
import sys

from nodes import DEADLINE, ROOT
from readme import GUIDE, FirstProgramTest, programs
from support import first, wait_until

import coterie

ENVIRONMENT = {**os.environ, "PYTHONPATH": str(ROOT / "clients/python")}


class ReadmeTest(FirstProgramTest):
    def run_example(self, program, member, **names):
        """Runs an example on a thread until its member leaves. Returns what it prints, and the future of its names."""
        lines, pool = [], concurrent.futures.ThreadPoolExecutor()
        names |= {"coterie": coterie, "member": member, "print": lambda *words: lines.append(words)}
        self.addCleanup(pool.shutdown)
        self.addCleanup(member.leave)
        return lines, pool.submit(lambda: exec(program, names) or names)

    def test_first_programs_print_the_changes(self):
        self.assert_first_programs_run(sys.executable, env=ENVIRONMENT)

    def test_second_copy_of_the_guide_leads_after_ctrl_c(self):
        (program,) = programs("First program", GUIDE)
        leader, output = self.launch(program, sys.executable, env=ENVIRONMENT)
        wait_until(lambda: "leading with token" in output(), "the first leader")
        successor, output = self.launch(program, sys.executable, env=ENVIRONMENT)
        leader.send_signal(signal.SIGINT)
        wait_until(lambda: "leading with token" in output(), "the second leader")
        successor.send_signal(signal.SIGINT)
        self.assertEqual([it.wait(DEADLINE) for it in (leader, successor)], [-signal.SIGINT] * 2)

    def test_leader_and_lock_get_tokens(self):
        (leader, lock), member, tokens = programs("Elections")[:2], self.join(), []
        self.run_example(lock, member, update_order=tokens.append)[1].result(DEADLINE)
        _, leading = self.run_example(leader, member, run_due_jobs=tokens.append)
        wait_until(lambda: len(tokens) > 1, "a job")
        self.assertEqual(tokens[1], member.election("scheduler").leader().token)
        self.assertIsNone(member.election("orders").leader())
        member.leave()
        leading.result(DEADLINE)

    def test_watch_finds_the_owner(self):
        member = self.join()
        with member.shard_group("jobs", 256).join(DEADLINE):
            first(it for it in member.shard_group("jobs", 256).watch(DEADLINE) if it.owner("user:42"))
            names = self.run_example(programs("Find an owner")[0], member)[1].result(DEADLINE)
            self.assertEqual(names["owner"].id, member.id())

    def test_only_cache_gains_every_hashed_shard(self):
        member = self.join(tags={"role": "cache"})
        lines, _ = self.run_example(programs("Hashed shards")[0], member)
        wait_until(lambda: len(lines) == 257, "the shards")
        self.assertEqual(lines[0], (member.id(),))
        self.assertEqual([line[:2] for line in lines[1:]], [("gained", shard) for shard in range(256)])

    def test_broadcast_evicts_a_key(self):
        member, cache = self.join(), {"old": 1, "other": 2}
        _, reading = self.run_example(programs("Broadcasts")[0], member, cache=cache)
        # The example subscribes at some point.
        wait_until(lambda: self.watcher.broadcast("old", DEADLINE) or "old" not in cache, "the eviction")
        member.leave()
        reading.result(DEADLINE)
        self.assertEqual(cache, {"other": 2})
