"""The results of the takeover benchmark, and their comparison with its targets."""

from collections import defaultdict
from statistics import median

RATIO_MAX = 2
ETCD_FACTOR_MIN = 100

# The series that are measured only for a comparison.
GRACEFUL = "graceful"
ETCD = "etcd"

TITLES = {
    "rust": "A Rust leader",
    "lead": "coterie lead",
    "go": "A Go client",
    "node": "A Node client",
    "python": "A Python leader",
    "shards": "A worker with shards",
    "container": "An application's container",
    "restart": "A restarted peer",
    "member-dns": "A member without a lease",
    "go-dns": "A Go service",
    "node-dns": "A Node service",
    "stopped": "The successor of a stopped leader",
    "dns": "DNS drops a killed peer",
    "stopped-dns": "DNS drops a stopped peer",
}
WITHOUT_PROOF = ("stopped", "dns", "stopped-dns")
LEAVING_DNS = ("member-dns", "go-dns", "node-dns")
COMPARED_WITH_ETCD = ("rust", "lead", "go")

# The seconds of each round, by the name of a case or of another series.
Results = defaultdict[str, list[float]]


class Report:
    def __init__(self, seconds: Results) -> None:
        self.lines: list[str] = []
        self.are_targets_met = True
        cases = [case for case in TITLES if case in seconds]

        takeovers = [case for case in cases if case not in (*WITHOUT_PROOF, *LEAVING_DNS, "restart")]
        self._list("kill -9 until the successor works, ms", takeovers, seconds)

        if against_etcd := [case for case in cases if case in COMPARED_WITH_ETCD]:
            self._heading("The same against etcd, ms", "etcd", "sooner", "at least")
        for case in against_etcd:
            factor = median(seconds[ETCD]) / median(seconds[case])
            self._row(case, seconds[case], seconds[ETCD], factor, ETCD_FACTOR_MIN, factor >= ETCD_FACTOR_MIN)

        if {"rust", "go"} <= set(cases):
            self._heading("The same against a member, ms", "a Rust leader", "ratio", "at most")
            self._compare("go", seconds["go"], seconds["rust"])

        if "restart" in cases:
            self._heading("Start after kill -9 until DNS, ms", "graceful restart", "ratio", "at most")
            self._compare("restart", seconds["restart"], seconds[GRACEFUL])

        member, *services = LEAVING_DNS
        self._list("kill -9 until DNS drops it, ms", [case for case in cases if case in LEAVING_DNS], seconds)
        if compared := [case for case in services if case in cases and member in cases]:
            self._heading("The same against a member, ms", "a member", "ratio", "at most")
        for case in compared:
            self._compare(case, seconds[case], seconds[member])

        self._list("Without a proof of the exit, ms", [case for case in cases if case in WITHOUT_PROOF], seconds)

    def _list(self, title: str, cases: list[str], seconds: Results) -> None:
        if cases:
            self.lines += ["", f"{title:38}   median  maximum"]
        self.lines += [f"{TITLES[case]:38}{_times(seconds[case])}" for case in cases]

    def _heading(self, title: str, reference: str, ratio: str, bound: str) -> None:
        self.lines += ["", f"{'':56}{reference:>18}", f"{title:38}{'   median  maximum' * 2}{ratio:>9}{bound:>10}"]

    def _compare(self, case: str, seconds: list[float], reference: list[float]) -> None:
        ratio = median(seconds) / median(reference)
        self._row(case, seconds, reference, ratio, RATIO_MAX, ratio <= RATIO_MAX)

    def _row(self, case: str, own: list[float], reference: list[float], ratio: float, bound: int, is_met: bool) -> None:
        self.are_targets_met &= is_met
        verdict = "met" if is_met else "MISSED"
        self.lines.append(f"{TITLES[case]:38}{_times(own)}{_times(reference)}{ratio:9.2f}{bound:10}  {verdict}")


def _times(seconds: list[float]) -> str:
    return f"{median(seconds) * 1000:9.1f}{max(seconds) * 1000:9.1f}"
