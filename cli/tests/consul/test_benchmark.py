"""`coterie bench consul` measures a real Consul too. No test asserts a speed."""

import json
import subprocess
import unittest

from processes import PROGRAM
from programs import ENVIRONMENT


class Benchmark(unittest.TestCase):
    def test_every_case_is_measured_beside_consul(self):
        command = [PROGRAM, "bench", "consul", "--rounds", "4", "--compare", "2", "--json"]
        output = subprocess.check_output(command, env=ENVIRONMENT, timeout=600)
        results = {result["name"]: result for result in json.loads(output)["results"]}
        for case, consul_rounds in (("kill", 2), ("register", 4)):
            ours, theirs = results[case], results[f"{case} consul"]
            self.assertEqual((ours["count"], theirs["count"]), (4, consul_rounds))
            ratio = theirs["median_ms"] / ours["median_ms"]
            self.assertAlmostEqual(results[f"{case} compared"]["times_as_long"] / ratio, 1, places=3)
        # Consul waits for a suspicion to time out. A shorter time means that the wrong event was measured.
        self.assertGreater(results["kill consul"]["min_ms"], 2000)
        woken = results["queries woken"]
        self.assertEqual((woken["queries"], woken["wakeups"], woken["answered"]), (1000, 0, 0))
