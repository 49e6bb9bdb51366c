"""Runs the Java example beside Rust and Python members against the fenced store, and injects every fault into each."""

import itertools
from collections import Counter

import pytest
from cluster import EXAMPLES, JAVA_LEADER, SHORT_LEASE, Cluster, HttpCandidate, PythonCandidate, RustCandidate
from processes import wait_until
from store import Store


class Contest:
    """Candidates that compete for stores: one store in an election, and one for each shard in a group."""

    def __init__(self, stores, candidates):
        self.stores, self.candidates = stores, candidates

    def wait_for_holders(self, description, is_wanted=lambda holders: True):
        """Waits until each store has one settled holder and `is_wanted` accepts their list, which it returns."""

        def find():
            for store in self.stores:
                store.check()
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


def test_every_language_leads_again_after_every_fault(tmp_path):
    with Cluster(tmp_path, token="secret", lease=SHORT_LEASE) as cluster:
        store = Store(cluster)
        candidates = [HttpCandidate(cluster, "Java", JAVA_LEADER, [store])]
        candidates += [RustCandidate(cluster, store), PythonCandidate(cluster, "leader", [store])]
        contest = Contest([store], candidates)
        faults = {candidate: itertools.cycle(candidate.faults) for candidate in candidates}
        terms = Counter()
        # Candidates lead in turn, so about 7 rounds of 3 terms suffice.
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


def test_client_that_ignores_its_deadline_fails_the_check(tmp_path):
    source = (EXAMPLES / "Leader.java").read_text()
    faulty = tmp_path / "Leader.java"
    # A renewal that times out would end the work before the lease does, so the faulty client lacks that timeout too.
    safeguards = ["if (isValid) ", "if (timeout != null) request.timeout(timeout);"]
    for safeguard in safeguards:
        assert safeguard in source
        source = source.replace(safeguard, "")
    faulty.write_text(source)
    with Cluster(tmp_path, lease=SHORT_LEASE) as cluster:
        store = Store(cluster)
        candidates = [HttpCandidate(cluster, "Java", ["java", faulty], [store]) for _ in range(2)]
        contest = Contest([store], candidates)
        [leader] = contest.wait_for_holders("a leader")
        with pytest.raises(AssertionError, match="overlap: .* by Java"):
            contest.inject(leader, "pause peer", [leader])


def test_example_prints_why_the_peer_rejects_it(tmp_path):
    with Cluster(tmp_path, token="secret") as cluster:
        url = f"http://127.0.0.1:{cluster.start_peer()[1]}"
        client = cluster.start("client", *JAVA_LEADER, url, Store(cluster).address, PEER_TOKEN="wrong")
        client.wait_for_output('"detail":"[^"]*token')
