"""Under gevent and eventlet, the member works, `join` names the risk, and the remedies of that warning hold."""

import re

from nodes import DEADLINE, ROOT
from support import ClusterTest

JOINS_WITH_FULL_POOL = """
import gevent.monkey
gevent.monkey.patch_all()
import sys, coterie
pool = gevent.get_hub().threadpool
for _ in range(pool.maxsize):
    pool.spawn(gevent.monkey.get_original("time", "sleep"), 600)
with coterie.join(seeds=sys.argv[1:], timeout=30):
    print("true", flush=True)
"""


class GreenletTest(ClusterTest):
    def warnings_of_leader(self, library):
        worker = self.start(str(ROOT / "clients/python/tests/patched_worker.py"), library, *self.nodes.seeds)
        for step in (1, 2):
            member = worker.read()["id"]
            self.watcher.set_tags({"step": f"{library} {step}"}, DEADLINE)
        self.assertEqual(worker.read(), {"is_leader": True})
        status, errors = worker.finish()
        self.assertEqual(status, 0, errors)
        self.assertNotIn("Traceback", errors)
        self.assertEqual(self.end_of(member).what, "left")
        return re.findall(r"(\w+) has replaced threads with greenlets.* run it with (\S+)", errors)

    def test_join_warns_of_gevent(self):
        self.assertEqual(self.warnings_of_leader("gevent"), [("gevent", "gevent.get_hub().threadpool.apply")])

    def test_join_warns_of_eventlet(self):
        self.assertEqual(self.warnings_of_leader("eventlet"), [("eventlet", "eventlet.tpool.execute")])

    def test_gevent_with_native_threads_causes_no_warning(self):
        self.assertEqual(self.warnings_of_leader("gevent-without-threads"), [])

    def test_ip_addresses_need_no_thread_of_the_pool_of_gevent(self):
        self.assertTrue(self.start("-c", JOINS_WITH_FULL_POOL, *self.nodes.seeds).read())
