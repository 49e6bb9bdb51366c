"""The work queue example commits each item exactly once, although its workers crash and pause."""

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from nodes import DEADLINE, ROOT
from support import ClusterTest, wait_until

sys.path.insert(0, str(ROOT / "clients/python/examples"))

import work_queue  # noqa: E402

PAYLOADS = [f"job-{number}" for number in range(100)]
ENVIRONMENT = {"PYTHONPATH": os.pathsep.join(str(ROOT / "clients/python" / part) for part in ("", "examples"))}


class WorkQueueTest(ClusterTest):
    def setUp(self):
        super().setUp()
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.database = Path(directory.name) / "queue.db"
        self.command("add", self.database, *PAYLOADS)
        self.store = work_queue.Store(self.database)
        self.addCleanup(self.store.close)
        wait_until(lambda: not self.workers(), "the removal of earlier workers")

    def command(self, *arguments):
        command = [sys.executable, work_queue.__file__, *arguments]
        return subprocess.check_output(command, env={**os.environ, **ENVIRONMENT}, text=True, timeout=DEADLINE)

    def workers(self):
        return self.watcher.view().with_tags(work_queue.SHARDS.tags)

    def worker(self, fault="SIGCONT", place="handler"):
        """Starts a worker. SIGCONT has no effect on a running process."""
        script = str(ROOT / "clients/python/tests/faulty_queue_worker.py")
        return self.start(script, fault, place, "work", str(self.database), str(self.nodes.config), **ENVIRONMENT)

    def paused_worker(self, place):
        worker = self.worker("SIGSTOP", place)
        wait_until(lambda: os.waitpid(worker.process.pid, os.WNOHANG | os.WUNTRACED)[0], "the pause")
        return worker

    def wait_for_line(self, worker, text):
        while text not in worker.read():
            pass

    def assert_each_item_is_committed_once(self, payloads=PAYLOADS):
        wait_until(lambda: not any(map(self.store.has_items, range(work_queue.SHARDS.count))), "an empty queue")
        expected = [(item, payload.upper()) for item, payload in enumerate(payloads, 1)]
        self.assertEqual([row[:2] for row in self.store.results()], expected)

    def test_items_of_killed_workers_are_committed_once(self):
        for place in ("handler", "commit"):
            self.assertEqual(self.worker("SIGKILL", place).finish()[0], -signal.SIGKILL)
        self.assertEqual(self.store.results(), [])
        workers = [self.worker(), self.worker()]
        self.assert_each_item_is_committed_once()
        self.assertRegex(self.command("results", self.database), r"^item 1: JOB-0 \(token \d+\)\n")
        for worker in workers:
            self.wait_for_line(worker, "joined")
            worker.process.terminate()
            self.assertEqual(worker.finish()[0], 0)

    def test_paused_worker_is_fenced_and_works_again(self):
        paused, successor = self.paused_worker("handler"), self.worker()
        self.assert_each_item_is_committed_once()
        successor.kill()
        paused.process.send_signal(signal.SIGCONT)
        self.wait_for_line(paused, "the database rejected token")
        self.store.add(PAYLOADS)
        self.assert_each_item_is_committed_once(PAYLOADS * 2)

    def test_worker_that_pauses_in_transaction_blocks_its_successor(self):
        paused, successor = self.paused_worker("commit"), self.worker()
        self.wait_for_line(successor, "database is locked")
        self.assertEqual(self.store.results(), [])
        paused.process.send_signal(signal.SIGCONT)
        self.assert_each_item_is_committed_once()

    def test_worker_renews_rejected_token(self):
        # An owner that the worker has missed would leave such tokens. The worker's join takes only one epoch.
        token = self.watcher.view().epoch + 10
        rows = [(shard, token) for shard in range(work_queue.SHARDS.count)]
        self.store.connection.executemany("INSERT INTO fences VALUES (?, ?)", rows)
        self.wait_for_line(self.worker(), "the database rejected token")
        while self.watcher.set_tags({"epoch": str(self.watcher.view().epoch)}) < token:
            pass
        self.assert_each_item_is_committed_once()

    def test_read_by_new_owner_fences_former_owner(self):
        shard = work_queue.SHARDS.shard_of(PAYLOADS[0])
        item = self.store.first_item(shard, token=7)
        self.assertEqual(self.store.first_item(shard, token=9), item)
        with self.assertRaises(work_queue.StaleTokenError):
            self.store.complete(shard, 7, item, "stale")
        self.store.complete(shard, 9, item, "current")
        self.assertEqual(self.store.results(), [(item.id, "current", 9)])
