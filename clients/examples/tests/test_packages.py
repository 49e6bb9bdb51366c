"""Runs the same cases with the Go and the Node package, against real peers.

A worker takes `KIND PEER ARGUMENT...`. As `leader` or `shards`, it writes to one store for each shard.
A file `NAME-PID` in its directory makes its function `hang`, `hang-SHARD`, `return`, or end with
`fail-SHARD` or `panic-SHARD`.
"""

import hashlib
import itertools
import re
import shutil
import signal
import sys
import time
from collections import Counter

import packages
import pytest
from cluster import SHORT_LEASE, Cluster, HttpCandidate, PythonCandidate
from processes import ROOT, run, wait_until
from programs import HOST, request, wait_for
from store import Store
from stub_peer import StubPeer
from test_faults import Contest

every_language = pytest.mark.parametrize("language", packages.LANGUAGES)
every_set_up = pytest.mark.parametrize("uses_socket", [True, False])

IDLE_SHARDS = """
import { subscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { Client } from 'coterie';

subscribe('http.client.request.start', ({ request }) => console.log(request.path));
await new Client({ peer: process.argv[2] }).ownShards('writers', 1024, async ({ shard, signal }) => {
  console.log(`started ${shard}`);
  if (!signal.aborted) await once(signal, 'abort');
  console.log(`returned ${shard}`);
});
"""

PYTHON_LOOKUP = """
import pathlib, coterie

with coterie.join(seeds=pathlib.Path("config.csv")) as member:
    election, owners = member.election("writer"), member.shard_group("writers", 2).watch().current()
    for program in election.program_of(next(filter(None, election.watch()))), owners.program_of(0):
        print(program.name, program.address)
"""


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    return packages.install(tmp_path_factory.mktemp("packages"))


@pytest.fixture
def worker(installed, language):
    return installed[language]["worker"]


@pytest.fixture(autouse=True)
def no_program_misbehaves(tmp_path):
    yield
    for log in tmp_path.glob("*.log"):
        assert not re.search("DATA RACE|MaxListenersExceeded|Unhandled", log.read_text(errors="replace")), log


def control(process, name):
    """Creates the file that changes the worker's function, and returns it."""
    file = process.log.with_name(f"{name}-{process.child.pid}")
    file.touch()
    return file


def start_pair(cluster, language, command, stores):
    """Returns a contest of two candidates, each at the socket of a peer of its own."""
    candidates = [HttpCandidate(cluster, language, command, stores, uses_socket=True) for _ in range(2)]
    return Contest(stores, candidates)


def wait_for_balance(contest):
    even = dict.fromkeys(contest.candidates, len(contest.stores) // len(contest.candidates))
    return contest.wait_for_holders("an even balance", lambda holders: Counter(holders) == even)


def history(cluster):
    return cluster.run(cluster.program, "explain", "--since", "1h")


@every_set_up
def test_each_package_leads_again_after_every_fault(tmp_path, installed, uses_socket):
    with Cluster(tmp_path, token="secret", lease=SHORT_LEASE) as cluster:
        store = Store(cluster)
        candidates = [
            HttpCandidate(cluster, name, [*it["worker"], "leader"], [store], uses_socket)
            for name, it in installed.items()
        ]
        contest = Contest([store], candidates)
        faults = {candidate: itertools.cycle(candidate.faults) for candidate in candidates}
        terms = Counter()
        # Each fault makes the other candidate lead.
        while min(terms[candidate] - len(candidate.faults) for candidate in candidates) <= 0:
            [leader] = contest.wait_for_holders("a leader")
            terms[leader] += 1
            assert terms[leader] < 30, "a candidate has stopped leading"
            contest.inject(leader, next(faults[leader]), [leader])


@every_set_up
def test_shards_move_and_return_after_every_fault(tmp_path, installed, uses_socket):
    with Cluster(tmp_path, token="secret", lease=SHORT_LEASE) as cluster:
        stores = [Store(cluster) for _ in range(6)]
        workers = [
            HttpCandidate(cluster, name, [*it["worker"], "shards"], stores, uses_socket)
            for name, it in installed.items()
        ]
        contest = Contest(stores, [*workers, PythonCandidate(cluster, "shards", stores)])
        for victim in contest.candidates:
            for fault in victim.faults:
                contest.inject(victim, fault, wait_for_balance(contest))
        wait_for_balance(contest)


@pytest.mark.parametrize("stop", [signal.SIGQUIT, signal.SIGKILL])
def test_rolling_restart_of_the_peers_interrupts_no_function(tmp_path, installed, stop):
    with Cluster(tmp_path) as cluster:
        stores, own = [Store(cluster) for _ in range(6)], Store(cluster)
        workers = [
            HttpCandidate(cluster, name, [*it["worker"], "shards"], stores, uses_socket=True)
            for name, it in installed.items()
        ]
        for worker, it in zip(workers, installed.values(), strict=True):
            cluster.start("leader", *it["worker"], "leader", worker.socket, own.address)
        contest = Contest(stores, workers)
        holders = wait_for_balance(contest)
        wait_until("a leader", lambda: own.writes)
        tokens = {store: store.writes[-1].token for store in [*stores, own]}
        for worker in workers:
            worker.process.skip_output()
        for worker in workers * 3:
            worker.peer.child.send_signal(stop)
            worker.peer.child.wait(60)
            worker.peer.start()
            wait_until("both claims", lambda peer=worker.peer: peer.output().count("HTTP_CANDIDATE_STARTED") == 2)
        # No renewal of a former peer lasts that long.
        time.sleep(5)
        counts = {store: len(store.writes) for store in tokens}
        wait_until("further writes", lambda: all(len(store.writes) > counts[store] for store in tokens))
        assert wait_for_balance(contest) == holders and {store: store.writes[-1].token for store in tokens} == tokens
        assert not any(re.search("returned|cancelled", worker.process.output()) for worker in workers)
        own.check()


@every_language
def test_work_stops_without_a_quorum_and_resumes(tmp_path, language, worker):
    with Cluster(tmp_path, lease=SHORT_LEASE) as cluster:
        contest = start_pair(cluster, language, [*worker, "leader"], [Store(cluster)])
        [leader] = contest.wait_for_holders("a leader")
        token = contest.stores[0].writes[-1].token
        leader.process.skip_output()
        for seed in cluster.seeds[:2]:
            seed.kill()
        leader.process.wait_for_output("^returned")
        for seed in cluster.seeds[:2]:
            seed.start()
        contest.wait_for_holders("a new term", lambda _: contest.stores[0].writes[-1].token > token)


@every_language
@pytest.mark.parametrize("cause", ["drain", "stop"])
def test_hung_function_keeps_its_work_until_it_returns(tmp_path, language, worker, cause):
    with Cluster(tmp_path, lease=SHORT_LEASE) as cluster:
        contest = start_pair(cluster, language, [*worker, "leader"], [Store(cluster)])
        [leader] = contest.wait_for_holders("a leader")
        [other] = set(contest.candidates) - {leader}
        hang = control(leader.process, "hang")
        leader.process.wait_for_output("^hanging")
        {"drain": leader.faults["drain"][0], "stop": leader.process.child.terminate}[cause]()
        leader.process.wait_for_output("^cancelled")
        # The warning comes after 5 s, which is longer than the lease and as long as the TTL.
        leader.process.wait_for_output("the work has not returned")
        assert "started" not in other.process.output() and "lost" not in leader.process.output()
        hang.unlink()
        contest.wait_for_holders("the successor", lambda holders: holders == [other])
        assert "failed" not in history(cluster)
        if cause == "stop":
            assert leader.process.child.wait(60) == 0
            leader.peer.wait_for_output("HTTP_CANDIDATE_ENDED.* reason=withdrawn")


@every_language
def test_stopping_worker_hands_over_when_its_hung_shard_returns(tmp_path, language, worker):
    with Cluster(tmp_path, lease=SHORT_LEASE) as cluster:
        contest = start_pair(cluster, language, [*worker, "shards"], [Store(cluster) for _ in range(4)])
        victim, other = contest.candidates
        wait_for_balance(contest)
        hang = control(victim.process, "hang")
        victim.process.wait_for_output("^hanging")
        other.process.skip_output()
        victim.process.child.terminate()
        victim.process.wait_for_output("the work has not returned")
        assert "started" not in other.process.output()
        hang.unlink()
        contest.wait_for_holders("one owner", lambda holders: set(holders) == {other})


@every_language
def test_stopping_worker_hands_each_shard_over_and_takes_no_other(tmp_path, language, worker):
    with Cluster(tmp_path, lease=SHORT_LEASE) as cluster:
        contest = start_pair(cluster, language, [*worker, "shards"], [Store(cluster) for _ in range(4)])
        owners = wait_for_balance(contest)
        victim = owners[0]
        [other] = set(contest.candidates) - {victim}
        hang = control(victim.process, "hang-0")
        victim.process.wait_for_output("^hanging 0")
        victim.process.child.terminate()
        contest.wait_for_holders("the quick shard", lambda holders: set(holders[1:]) == {other})
        other.process.kill()
        group = "/v1/shard-groups/writers"
        wait_for("three free shards", lambda: request(victim.port, "GET", group).json()["unowned"], 3)
        hang.unlink()
        assert victim.process.child.wait(60) == 0
        victim.peer.wait_for_output("HTTP_CANDIDATE_ENDED.* reason=withdrawn")


@every_language
@pytest.mark.parametrize(("paused", "lease"), [("program", "1s"), ("host", None)])
def test_work_survives_a_pause_of_8_seconds(tmp_path, language, worker, paused, lease):
    with Cluster(tmp_path, lease=lease) as cluster:
        contest = start_pair(cluster, language, [*worker, "leader"], [store := Store(cluster)])
        [leader] = contest.wait_for_holders("a leader")
        processes = [leader.process, leader.peer] if paused == "host" else [leader.process]
        for process in processes:
            process.pause()
        time.sleep(8)
        count = len(store.writes)
        for process in processes:
            process.resume()
        wait_until("further writes", lambda: len(store.writes) > count + 20)
        assert len({write.token for write in store.writes}) == 1 and "returned" not in leader.process.output()


@every_language
def test_workers_on_one_port_share_an_instance_until_the_last_is_killed(tmp_path, worker):
    with Cluster(tmp_path) as cluster:
        _, port = cluster.start_peer("--socket", "peer.sock")
        watcher = cluster.start("watcher", *worker, "watch", "peer.sock")
        watcher.wait_for_output(r"^instances \[\]")

        def checks():
            return [check for it in request(port, "GET", "/v1/registrations").json() for check in it["checks"]]

        services = [cluster.start("service", *worker, "register", "peer.sock", "web.example") for _ in range(3)]
        wait_for("three processes", lambda: len(checks()), 3)
        watcher.wait_for_output(r"web.example:80 v2 v\]\n")
        watcher.skip_output()
        services[0].terminate()
        services[1].kill()
        wait_for("one process", lambda: len(checks()), 1)
        assert watcher.output() == ""
        services[2].kill()
        watcher.wait_for_output(r"^instances \[\]")
        assert [check["output"] for check in checks()] == ["its process has ended"]


@every_language
def test_check_reports_a_loss_after_a_release(tmp_path, language, worker):
    with Cluster(tmp_path, lease=SHORT_LEASE) as cluster:
        contest = start_pair(cluster, language, [*worker, "leader"], [Store(cluster)])
        [leader] = contest.wait_for_holders("a leader")
        hang = control(leader.process, "hang")
        leader.process.wait_for_output("^hanging")
        leader.faults["drain"][0]()
        leader.process.wait_for_output("^cancelled .*asks for a release")
        leader.peer.pause()
        contest.wait_for_holders("the successor", lambda holders: leader not in holders)
        hang.unlink()
        leader.process.wait_for_output("^checked .*the work is lost")


@every_language
def test_hung_function_cannot_act_after_its_deadline(tmp_path, language, worker):
    with Cluster(tmp_path, lease=SHORT_LEASE) as cluster:
        contest = start_pair(cluster, language, [*worker, "leader"], [Store(cluster)])
        [leader] = contest.wait_for_holders("a leader")
        hang = control(leader.process, "hang")
        leader.process.wait_for_output("^hanging")
        leader.peer.pause()
        leader.process.wait_for_output("^cancelled .*deadline has passed")
        contest.wait_for_holders("the successor", lambda holders: leader not in holders)
        hang.unlink()
        leader.process.wait_for_output("^returned")
        assert all(write.is_stored for write in contest.stores[0].writes)


@every_language
@pytest.mark.parametrize("failure", ["fail", "panic"])
def test_failure_moves_only_its_own_shard(tmp_path, language, worker, failure):
    with Cluster(tmp_path, lease=SHORT_LEASE) as cluster:
        contest = start_pair(cluster, language, [*worker, "shards"], [Store(cluster) for _ in range(4)])
        owners = wait_for_balance(contest)
        victim = owners[0]
        healthy = owners.index(victim, 1)
        victim.process.skip_output()
        control(victim.process, f"{failure}-0")
        contest.wait_for_holders("another owner", lambda holders: holders[0] is not victim)
        printed = victim.process.output()
        assert "broken" in printed and f"returned {healthy}" not in printed and "retrying" not in printed
        assert "its work has failed" in history(cluster)


@every_language
def test_peer_names_a_shard_that_keeps_failing(tmp_path, worker):
    with Cluster(tmp_path) as cluster:
        peer, _ = cluster.start_peer("--socket", "peer.sock")
        control(cluster.start("client", *worker, "shards", "peer.sock", Store(cluster).address), "fail-0")
        peer.wait_for_output("SHARD_FAILING")


def test_two_node_workers_balance_1024_shards(tmp_path, installed):
    script = installed["Node"]["worker"][1].with_name("idle_shards.mjs")
    script.write_text(IDLE_SHARDS)

    def shards(process, verb):
        return set(re.findall(rf"^{verb} (\d+)\n", process.output(), re.MULTILINE))

    with Cluster(tmp_path) as cluster:
        first = HttpCandidate(cluster, "Node", ["node", script], [], uses_socket=True).process
        wait_until("all shards", lambda: len(shards(first, "started")) == 1024)
        second = HttpCandidate(cluster, "Node", ["node", script], [], uses_socket=True).process
        wait_until("half of the shards", lambda: len(shards(second, "started")) == 512)
        assert shards(first, "returned") == shards(second, "started")
        assert "retrying" not in first.output() + second.output()
        assert 0 < first.output().count("/release\n") < 128


@every_language
def test_failed_leader_hands_over(tmp_path, language, worker):
    with Cluster(tmp_path, lease=SHORT_LEASE) as cluster:
        contest = start_pair(cluster, language, [*worker, "leader"], [Store(cluster)])
        [leader] = contest.wait_for_holders("a leader")
        control(leader.process, "panic-0")
        contest.wait_for_holders("the successor", lambda holders: leader not in holders)
        wait_until("the failure in the history", lambda: "failed" in history(cluster))
        assert leader.process.child.poll() is None


@every_language
def test_function_that_returns_runs_again_with_a_new_token(tmp_path, worker):
    with Cluster(tmp_path, lease=SHORT_LEASE) as cluster:
        cluster.start_peer("--socket", "peer.sock")
        client = cluster.start("client", *worker, "leader", "peer.sock", Store(cluster).address)
        client.wait_for_output("^started")
        control(client, "return")
        began = time.monotonic()
        control(client, "fail-0")
        wait_until("five further terms", lambda: len(set(re.findall(r"started 0 (\d+)", client.output()))) > 5)
        # A busy machine can only lengthen this time.
        assert time.monotonic() - began > 3, "the function runs more than once a second"


@every_language
@pytest.mark.parametrize("kind", ["leader", "shards"])
def test_readme_program_hands_over_at_once_after_a_crash(tmp_path, installed, language, kind):
    with Cluster(tmp_path, token="secret", lease="60s") as cluster:
        command, socket = installed[language][kind], str(tmp_path / "peer.sock")
        first = cluster.start("client", *command, COTERIE_SOCKET=socket)
        first.wait_for_output(r"retrying.*peer\.sock")
        peer, _ = cluster.start_peer("--socket", socket)
        token = int(first.wait_for_output(r"with token (\d+)")[1])
        second = cluster.start("client", *command, COTERIE_SOCKET=socket)
        first.kill()
        peer.wait_for_output("HTTP_CANDIDATE_ENDED.* exit=proved")
        assert int(second.wait_for_output(r"with token (\d+)")[1]) > token
        peer.skip_output()
        second.terminate()
        assert peer.wait_for_output(r"HTTP_CANDIDATE_ENDED.* reason=(\w+)\s")[1] == "withdrawn"


@pytest.mark.parametrize(("language", "kind", "start"), [("Go", "go", "func main"), ("Node", "js", "import")])
def test_readme_programs_are_short(language, kind, start):
    leader, shards = (block[block.index(start) :].splitlines() for block in packages.readme_blocks(language, kind))
    assert len(leader) <= 15 and len(shards) <= 20


@every_language
def test_instance_outlasts_a_restart_of_the_peer(tmp_path, worker):
    with Cluster(tmp_path, lease=SHORT_LEASE) as cluster:
        peer, port = cluster.start_peer("--socket", "peer.sock")
        watcher = cluster.start("watcher", *worker, "watch", "peer.sock")

        def expect(instances, cause):
            watcher.skip_output()
            cause()
            watcher.wait_for_output(rf"^instances \[{instances}\]\n\Z")

        watcher.wait_for_output(r"^instances \[\]")
        # An instance with a host name is in a second list of the peer's answer.
        instance = "web-80-" + hashlib.sha256(b"web.example").hexdigest()[:8]
        listed = f"{instance} web.example:80 v2 v"
        service = cluster.start("service", *worker, "register", "peer.sock", "web.example")
        watcher.wait_for_output(listed)
        expect("", lambda: control(service, "fail-0"))
        assert request(port, "GET", f"/v1/registrations/{instance}").json()["checks"][0]["output"] == "broken"
        expect(listed, (tmp_path / f"fail-0-{service.child.pid}").unlink)
        expect(listed, lambda: (peer.terminate(), peer.start()))
        expect("", lambda: control(service, "hang"))
        service.terminate()
        wait_until("the removal", lambda: "web-80" not in cluster.run(cluster.program, "services", "web"))
        expect(listed, service.start)
        expect("", service.terminate)
        expect(listed, service.start)
        expect("", service.kill)


@every_language
def test_instance_is_available_although_the_peer_cannot_save_it(tmp_path, worker):
    with Cluster(tmp_path) as cluster:
        cluster.start_peer("--socket", "peer.sock")
        [state] = tmp_path.glob("data/peer_*")
        (state / "registrations.json").mkdir()
        watcher = cluster.start("watcher", *worker, "watch", "peer.sock")
        cluster.start("service", *worker, "register", "peer.sock", "web.example")
        watcher.wait_for_output("web.example:80")
        watcher.terminate()


@every_language
def test_lookups_name_the_holder(tmp_path, worker):
    with Cluster(tmp_path) as cluster:
        _, port = cluster.start_peer("--socket", "peer.sock", "--tag", "name=web-1")
        stores = [Store(cluster).address for _ in range(2)]

        def look_up():
            return cluster.run(*worker, "lookup", "peer.sock", "a b&c/ü").splitlines()[1:]

        wait_for("empty answers", look_up, ["none", "none"])
        clients = [cluster.start("client", *worker, kind, "peer.sock", *stores) for kind in ("leader", "shards")]
        tokens = [client.wait_for_output(r"^started 0 (\d+)")[1] for client in clients]
        programs = [f"worker-{client.child.pid} {HOST}:8080" for client in clients]
        wait_for("the holders", look_up, [f"web-1 {token} {it}" for token, it in zip(tokens, programs, strict=True)])
        assert request(port, "GET", "/v1/elections/writer").json()["leader"]["token"] == int(tokens[0])
        member = cluster.start("Python", sys.executable, "-c", PYTHON_LOOKUP, PYTHONPATH=str(ROOT / "clients/python"))
        member.wait_for_output(re.escape("\n".join(programs)))


@every_language
@pytest.mark.parametrize("kind", ["leader", "register"])
def test_wrong_token_is_an_error(tmp_path, worker, kind):
    with Cluster(tmp_path, token="secret") as cluster:
        url = f"http://{HOST}:{cluster.start_peer()[1]}"
        client = cluster.start("client", *worker, kind, url, "10.0.0.7", PEER_TOKEN="wrong")
        client.wait_for_output("the peer answered 403: .*token")
        assert client.child.wait(60) == 1


@every_language
def test_https_needs_a_trusted_certificate(tmp_path, worker):
    subject = ("-subj", "/CN=peer", "-addext", f"subjectAltName=IP:{HOST}", "-nodes")
    run(
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "rsa:2048",
        "-keyout",
        "tls.key",
        "-out",
        "tls.crt",
        *subject,
        cwd=tmp_path,
    )
    with Cluster(tmp_path, token="secret") as cluster:
        port = cluster.start_peer("--http-cert", "tls.crt", "--http-key", "tls.key")[1]
        command = (*worker, "leader", f"https://{HOST}:{port}/", Store(cluster).address)
        cluster.start("client", *command, PEER_TOKEN="secret").wait_for_output("retrying.*certificate")
        trust = dict.fromkeys(["SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"], "tls.crt")
        cluster.start("client", *command, PEER_TOKEN="secret\r\n", **trust).wait_for_output("^started")


@every_language
def test_no_work_starts_without_a_valid_renewal(tmp_path, worker):
    with Cluster(tmp_path) as cluster, StubPeer(valid_ms=0) as peer:
        client = cluster.start("client", *worker, "shards", peer.url, Store(cluster).address)
        client.wait_for_output("retrying.*deadline has passed")
        assert "started" not in client.output()


def test_node_notices_a_suspended_host(tmp_path, installed):
    # The monotonic clock cannot end this renewal within the test. deadline_test.go has the case for Go.
    with Cluster(tmp_path) as cluster, StubPeer(valid_ms=1_800_000) as peer:
        client = cluster.start("client", *installed["Node"]["worker"], "shards", peer.url, Store(cluster).address)
        control(client, "hang")
        client.wait_for_output("^hanging")
        peer.stop_heartbeats()
        peer.valid_ms = 0
        control(client, "suspend")
        client.wait_for_output("^cancelled .*deadline has passed")


def test_node_declarations_compile(installed):
    project = installed["Node"]["worker"][1].parent
    shutil.copy(packages.HERE / "package_types.mts", project)
    compiler = ROOT / "target/typescript/lib/node_modules/typescript/bin/tsc"
    run(
        "node",
        compiler,
        "--strict",
        "--noEmit",
        "--module",
        "nodenext",
        "--target",
        "es2022",
        "package_types.mts",
        cwd=project,
    )
