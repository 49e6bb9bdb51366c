"""The results of the takeover benchmark, and their comparison with its targets."""

from collections import defaultdict
from statistics import mean, median

RATIO_MAX = 2
ETCD_FACTOR_MIN = 100

# The series of a case.
LEASES = "leases"
NO_LEASES = "no leases"
GRACEFUL = "graceful"

TITLES = {
    "rust": "A Rust leader",
    "lead": "coterie lead",
    "go": "A Go client",
    "node": "A Node client",
    "python": "A Python leader",
    "shards": "A worker with shards",
    "container": "An application's container",
    "restart": "A restarted peer",
    "stopped": "The successor of a stopped leader",
    "dns": "DNS drops a killed peer",
    "stopped-dns": "DNS drops a stopped peer",
}
WITHOUT_PROOF = ("stopped", "dns", "stopped-dns")
COMPARED_WITH_ETCD = ("rust", "lead", "go")


class Results:
    """The values of each round. The keys are a case and a series."""

    def __init__(self) -> None:
        self.seconds: dict[tuple[str, str], list[float]] = defaultdict(list)
        self.entries: dict[tuple[str, str], list[int]] = defaultdict(list)
        self.etcd_seconds: list[float] = []


class Report:
    def __init__(self, results: Results) -> None:
        self.lines: list[str] = []
        self.are_targets_met = True
        seconds, entries = results.seconds, results.entries
        cases = [case for case in TITLES if (case, LEASES) in seconds]
        crashes = [case for case in cases if case not in WITHOUT_PROOF]

        if takeovers := [case for case in crashes if case != "restart"]:
            self._heading("kill -9 until the successor works, ms", "without leases", "ratio", "at most")
        for case in takeovers:
            self._compare(case, seconds[case, LEASES], seconds[case, NO_LEASES])

        if against_etcd := [case for case in cases if case in COMPARED_WITH_ETCD]:
            self._heading("The same against etcd, ms", "etcd", "sooner", "at least")
        for case in against_etcd:
            factor = median(results.etcd_seconds) / median(seconds[case, LEASES])
            columns = _times(seconds[case, LEASES]) + _times(results.etcd_seconds)
            self._row(case, columns, factor, ETCD_FACTOR_MIN, factor >= ETCD_FACTOR_MIN)

        if {"rust", "go"} <= set(cases):
            self._heading("The same against a member, ms", "a Rust leader", "ratio", "at most")
            self._compare("go", seconds["go", LEASES], seconds["rust", LEASES])

        if "restart" in cases:
            self._heading("Start after kill -9 until DNS, ms", "graceful restart", "ratio", "at most")
            self._compare("restart", seconds["restart", LEASES], seconds["restart", GRACEFUL])

        if crashes:
            self._heading("Raft entries per crash", "without leases", "ratio", "at most", "mean")
        for case in crashes:
            counts, reference = entries[case, LEASES], entries[case, NO_LEASES]
            columns = "".join(f"{mean(values):9.1f}{max(values):9}" for values in (counts, reference))
            self._row(case, columns, mean(counts) / mean(reference), 1, mean(counts) <= mean(reference))

        if unproved := [case for case in cases if case in WITHOUT_PROOF]:
            self._heading("Without a proof of the exit, ms", "without leases", "", "")
        for case in unproved:
            self.lines.append(f"{TITLES[case]:38}{_times(seconds[case, LEASES])}{_times(seconds[case, NO_LEASES])}")

    def _heading(self, title: str, reference: str, ratio: str, bound: str, middle: str = "median") -> None:
        self.lines += [
            "",
            f"{'':38}{'with leases':>18}{reference:>18}",
            f"{title:38}{f'{middle:>9}  maximum' * 2}{ratio:>9}{bound:>10}".rstrip(),
        ]

    def _compare(self, case: str, seconds: list[float], reference: list[float]) -> None:
        ratio = median(seconds) / median(reference)
        self._row(case, _times(seconds) + _times(reference), ratio, RATIO_MAX, ratio <= RATIO_MAX)

    def _row(self, case: str, columns: str, ratio: float, bound: int, is_met: bool) -> None:
        self.are_targets_met &= is_met
        self.lines.append(f"{TITLES[case]:38}{columns}{ratio:9.2f}{bound:10}  {'met' if is_met else 'MISSED'}")


def _times(seconds: list[float]) -> str:
    return f"{median(seconds) * 1000:9.1f}{max(seconds) * 1000:9.1f}"
