"""Under gevent and eventlet, the member works while the program computes."""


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
    def assert_leader_computes(self, library):
        worker = self.start(str(ROOT / "clients/python/tests/patched_worker.py"), library, *self.nodes.seeds)
        for step in (1, 2):
            member = worker.read()["id"]
            self.watcher.set_tags({"step": f"{library} {step}"}, DEADLINE)
        self.assertEqual(worker.read(), {"is_leader": True})
        self.assert_clean_exit(worker)
        self.assertEqual(self.end_of(member).what, "left")

    def test_leader_computes_under_gevent(self):
        self.assert_leader_computes("gevent")

    def test_leader_computes_under_eventlet(self):
        self.assert_leader_computes("eventlet")

    def test_leader_computes_under_gevent_with_native_threads(self):
        self.assert_leader_computes("gevent-without-threads")

    def test_ip_addresses_need_no_thread_of_the_pool_of_gevent(self):
        self.assertTrue(self.start("-c", JOINS_WITH_FULL_POOL, *self.nodes.seeds).read())
