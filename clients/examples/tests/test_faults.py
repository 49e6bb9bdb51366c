"""Runs the examples beside Rust and Python members against the fenced store, and injects every fault into each."""

import itertools
from collections import Counter

import pytest
from cluster import BUILT, EXAMPLES, Cluster, HttpCandidate, PythonCandidate, RustCandidate
from processes import wait_until
from store import Store

LEADERS = {
    "Go": [BUILT / "leader"],
    "Java": ["java", "-cp", BUILT, "Leader"],
    "Node": ["node", EXAMPLES / "leader.mjs"],
}
SHARDS_PER_CANDIDATE = 2

with_and_without_leases = pytest.mark.parametrize("has_leases", [True, False], ids=["leases", "no_leases"])


class Contest:
    """Candidates that compete for stores: one store in an election, and one for each shard in a group."""

    def __init__(self, stores, candidates, has_leases):
        self.stores, self.candidates, self.has_leases = stores, candidates, has_leases

    def wait_for_holders(self, description, is_wanted=lambda holders: True):
        """Waits until each store has one settled holder and `is_wanted` accepts their list, which it returns."""

        def find():
            for store in self.stores:
                store.check(self.has_leases)
            by_signature = {candidate.signature(): candidate for candidate in self.candidates}
            holders = [(write := store.settled()) and by_signature.get(write.signature) for store in self.stores]
            return all(holders) and is_wanted(holders) and holders

        return wait_until(description, find)

    def inject(self, victim, fault, holders):
        """Injects a fault, waits until others have taken over from the victim, and undoes the fault."""
        print(f"{fault}: {victim.name}")
        held = [store for store, holder in zip(self.stores, holders, strict=True) if holder is victim]
        tokens = [max(write.token for write in store.writes) for store in held]
        inject, undo = victim.faults[fault]
        inject()
        self.wait_for_holders(f"a takeover after {fault} of {victim.name}", lambda holders: victim not in holders)
        for store, token in zip(held, tokens, strict=True):
            assert max(write.token for write in store.writes) > token
        undo()


@with_and_without_leases
def test_every_language_leads_again_after_every_fault(tmp_path, has_leases):
    with Cluster(tmp_path, has_leases, token="secret" if has_leases else None) as cluster:
        store = Store(cluster)
        candidates = [HttpCandidate(cluster, name, command, [store]) for name, command in LEADERS.items()]
        candidates += [RustCandidate(cluster, store), PythonCandidate(cluster, "leader", [store])]
        contest = Contest([store], candidates, has_leases)
        faults = {candidate: itertools.cycle(candidate.faults) for candidate in candidates}
        terms = Counter()
        # Candidates lead in turn, so about 7 rounds of 5 terms suffice.
        for _ in range(70):
            [leader] = contest.wait_for_holders("a leader")
            terms[leader] += 1
            if all(terms[candidate] > len(candidate.faults) for candidate in candidates):
                return
            fault = next(faults[leader])
            if fault in HttpCandidate.PLANNED:
                leader.process.skip_output()
            contest.inject(leader, fault, [leader])
            if fault in HttpCandidate.PLANNED:
                leader.process.wait_for_output("^ended: release")
        pytest.fail(f"a candidate stopped leading: { {candidate.name: terms[candidate] for candidate in candidates} }")


@with_and_without_leases
def test_shards_move_and_return_after_every_fault(tmp_path, has_leases):
    with Cluster(tmp_path, has_leases, token="secret" if has_leases else None) as cluster:
        stores = [Store(cluster) for _ in range(3 * SHARDS_PER_CANDIDATE)]
        node, other = (HttpCandidate(cluster, "Node", ["node", EXAMPLES / "shards.mjs"], stores) for _ in range(2))
        python = PythonCandidate(cluster, "shards", stores)
        contest = Contest(stores, [node, other, python], has_leases)

        def wait_for_balance():
            even = dict.fromkeys(contest.candidates, SHARDS_PER_CANDIDATE)
            return contest.wait_for_holders("an even balance", lambda holders: Counter(holders) == even)

        owners = wait_for_balance()
        for victim, fault in [(candidate, name) for candidate in (node, python) for name in candidate.faults]:
            victim.process.skip_output()
            contest.inject(victim, fault, owners)
            if fault == "drain":
                for shard in (shard for shard, owner in enumerate(owners) if owner is victim):
                    victim.process.wait_for_output(f"^released shard {shard}$")
            owners = wait_for_balance()


def test_client_that_ignores_its_deadline_fails_the_check(tmp_path):
    source = (EXAMPLES / "leader.mjs").read_text()
    faulty = tmp_path / "faulty.mjs"
    # A renewal that times out would end the work before the lease does, so the faulty client lacks that timeout too.
    safeguards = ["if (isValid()) ", " = AbortSignal.timeout(2000)"]
    for safeguard in safeguards:
        assert safeguard in source
        source = source.replace(safeguard, "")
    faulty.write_text(source)
    with Cluster(tmp_path, has_leases=True) as cluster:
        store = Store(cluster)
        candidates = [HttpCandidate(cluster, "Node", ["node", faulty], [store]) for _ in range(2)]
        contest = Contest([store], candidates, has_leases=True)
        [leader] = contest.wait_for_holders("a leader")
        with pytest.raises(AssertionError, match="overlap: .* by Node"):
            contest.inject(leader, "pause peer", [leader])


def test_examples_print_why_the_peer_rejects_them(tmp_path):
    with Cluster(tmp_path, has_leases=False, token="secret") as cluster:
        url = f"http://127.0.0.1:{cluster.start_peer()[1]}"
        for command in [*LEADERS.values(), ["node", EXAMPLES / "shards.mjs"]]:
            client = cluster.start("client", *command, url, Store(cluster).address, PEER_TOKEN="wrong")
            client.wait_for_output('"detail":"[^"]*token')
