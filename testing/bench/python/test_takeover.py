"""Tests the observers and the report of the takeover benchmark."""

import socket
import struct
import time
import unittest
from collections import defaultdict
from contextlib import closing

from programs import HOST
from takeover_probes import SRV, OverlapError, Store, srv_ports, srv_query
from takeover_report import ETCD, GRACEFUL, Report, Results


class StoreTest(unittest.TestCase):
    def setUp(self) -> None:
        self.store = self.enterContext(closing(Store()))

    def test_write_arrives_after_a_broken_request(self) -> None:
        for line in (b"9 by a kil", b"7 by Go 12\n"):
            with socket.create_connection((HOST, self.store.port)) as connection:
                connection.sendall(line)
        write = self.store.wait_for("a write", bool)[0]
        self.assertEqual((write.token, write.writer), (7, "by Go 12"))

    def test_first_write_of_the_highest_token_counts(self) -> None:
        for at, line in enumerate(("1 a\n", "2 b\n", "2 b\n", "1 a\n")):
            self.store.record(line, at)
        self.assertEqual(self.store.wait_for("a write", bool), {0: (1, 2, "b")})

    def test_takeover_ends_with_the_last_shard(self) -> None:
        for shard in range(2):
            self.store.record(f"1 a shard {shard}\n", 0)

        def fault() -> None:
            for shard, delay in enumerate((2000, 1000)):
                self.store.record(f"2 b shard {shard}\n", time.monotonic() + delay)

        self.assertGreaterEqual(self.store.time_takeover(self.store.wait_for("the owners", bool), fault), 2000)

    def test_takeover_before_the_fault_fails(self) -> None:
        self.store.record("1 a\n", 0)
        held = self.store.wait_for("a leader", bool)
        self.store.record("2 b\n", time.monotonic() - 1)
        with self.assertRaises(OverlapError):
            self.store.time_takeover(held, lambda: None)


class DnsTest(unittest.TestCase):
    def test_only_srv_records_have_ports(self) -> None:
        def record(name: bytes, kind: int, data: bytes) -> bytes:
            return name + struct.pack("!HHIH", kind, 1, 0, len(data)) + data

        query = srv_query("web.service.coterie")
        answers = (
            record(b"\xc0\x0c", SRV, struct.pack("!3H", 1, 1, 8000) + b"\x01a\0")
            + record(b"\x01a\0", 1, bytes(4))
            + record(b"\x01b\xc0\x0c", SRV, struct.pack("!3H", 1, 1, 8001) + b"\0")
        )
        self.assertEqual(srv_ports(query), [])
        self.assertEqual(srv_ports(query[:6] + struct.pack("!H", 3) + query[8:] + answers), [8000, 8001])


class ReportTest(unittest.TestCase):
    def setUp(self) -> None:
        """Makes results that meet every target."""
        self.results: Results = defaultdict(list, {ETCD: [2.0]})
        for series in ("rust", "python", "restart", "stopped", GRACEFUL):
            self.results[series] = [0.015]

    def missed(self) -> list[str]:
        report = Report(self.results)
        rows = [line.split("  ")[0] for line in report.lines if line.endswith("MISSED")]
        self.assertEqual(report.are_targets_met, not rows)
        return rows

    def test_slow_round_shows_only_in_the_maximum(self) -> None:
        self.results["rust"] = [0.015, 0.015, 10.8]
        self.assertEqual(self.missed(), [])
        self.assertIn("15.0  10800.0", "\n".join(Report(self.results).lines))

    def test_etcd_bounds_only_its_cases(self) -> None:
        self.results[ETCD] = [1.4]
        self.assertEqual(self.missed(), ["A Rust leader"])

    def test_client_is_compared_with_a_member(self) -> None:
        self.results["go"] = [0.015]
        self.assertEqual(self.missed(), [])
        self.results["rust"] = [0.007]
        self.assertEqual(self.missed(), ["A Go client"])

    def test_restart_is_compared_with_a_graceful_one(self) -> None:
        self.results[GRACEFUL] = [0.007]
        self.assertEqual(self.missed(), ["A restarted peer"])

    def test_stopped_leader_has_no_target(self) -> None:
        self.results["stopped"] = [10.8]
        self.assertEqual(self.missed(), [])
