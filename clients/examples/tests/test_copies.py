"""Runs copies of the examples as a user would: with other work in `write`, or with a store at another address."""

import re
from types import SimpleNamespace

import pytest
from cluster import EXAMPLES, Cluster, HttpCandidate
from processes import ROOT, run, wait_until
from programs import Programs
from store import Store
from stub_peer import StubPeer

every_example = pytest.mark.parametrize("name", ["leader.go", "Leader.java", "leader.mjs", "shards.mjs"])

# Bodies for `write`, by file extension. Go rejects an unused import.
FAILING_WORK = {
    "go": '_ = net.Dial; panic("the work failed")',
    "java": 'throw new IllegalStateException("the work failed");',
    "mjs": "throw new Error('the work failed');",
}
PRINTING_WORK = {
    "go": '_ = net.Dial; fmt.Println("working")',
    "java": 'System.out.println("working");',
    "mjs": "console.log('working');",
}

TIMEOUT_PRINTER = """
class TimeoutPrinter {
    static <T> HttpResponse<T> send(HttpRequest request, HttpResponse.BodyHandler<T> handler)
            throws IOException, InterruptedException {
        System.out.println(request.uri() + " has a timeout: " + request.timeout().isPresent());
        return Leader.HTTP.send(request, handler);
    }
}
"""


def with_work(name, bodies):
    """Returns the source of an example in which the body of `write` is replaced."""
    function = re.compile(r"^(( *)(?:func|static void|async function) write\(.*?\{\n).*?^\2\}", re.M | re.S)
    source, count = function.subn(rf"\g<1>{bodies[name.split('.')[1]]}\n}}", (EXAMPLES / name).read_text())
    assert count == 1
    return source


def build(directory, name, source):
    """Returns the command that runs `source`."""
    path = directory / name
    path.write_text(source)
    if path.suffix == ".go":
        run(ROOT / "target/go/bin/go", "build", "-o", directory / "leader", path)
        return [directory / "leader"]
    # Many applications only log an unhandled rejection, so an example must not rely on it to end the process.
    return ["java", path] if path.suffix == ".java" else ["node", "--unhandled-rejections=warn", path]


@every_example
def test_example_writes_to_an_ipv6_store(tmp_path, name):
    command = build(tmp_path, name, (EXAMPLES / name).read_text())
    with Cluster(tmp_path, has_leases=False) as cluster:
        candidate = HttpCandidate(cluster, name, command, [Store(cluster, is_ipv6=True)])
        candidate.process.wait_for_output("^stored with token")


@every_example
def test_failed_work_is_reported_and_the_standby_takes_over(tmp_path, name):
    command = build(tmp_path, name, with_work(name, FAILING_WORK))
    with Cluster(tmp_path, has_leases=False) as cluster:
        store = Store(cluster)
        failing = HttpCandidate(cluster, name, command, [store])
        failing.process.wait_for_output("with token")
        standby = EXAMPLES / (name if name == "shards.mjs" else "leader.mjs")
        HttpCandidate(cluster, "Node", ["node", standby], [store])
        wait_until("the standby's writes", store.settled)
        failing.process.wait_for_output("the work failed")
        event = "SHARD_FAILING" if name == "shards.mjs" else "HTTP_CANDIDATE_ENDED.* candidate=1 .*reason=closed"
        failing.peer.wait_for_output(event)


@every_example
def test_stop_signal_withdraws_the_candidate(tmp_path, name):
    command = build(tmp_path, name, (EXAMPLES / name).read_text())
    with Cluster(tmp_path, has_leases=False) as cluster:
        candidate = HttpCandidate(cluster, name, command, [Store(cluster)])
        candidate.process.wait_for_output("^stored with token")
        candidate.process.child.terminate()
        assert candidate.peer.wait_for_output(r"HTTP_CANDIDATE_ENDED.* reason=(\w+) ")[1] == "withdrawn"
        wait_until("the exit", lambda: candidate.process.child.poll() is not None)


@every_example
def test_replaced_work_stops_at_the_deadline(tmp_path, name):
    command = build(tmp_path, name, with_work(name, PRINTING_WORK))
    with Programs(tmp_path) as programs:
        # A pause of a real peer can also fail a renewal, which stops the work without any deadline.
        peer = programs.enter_context(StubPeer(valid_ms=1000))
        client = programs.start("client", *command, peer.url, "unused")
        client.wait_for_output("^working")
        peer.valid_ms = 0
        peer.wait_for_renewals(12)  # They outlast the last valid one.
        client.skip_output()
        peer.wait_for_renewals(10)
        # One step can be late, as `Store.check` explains.
        assert client.output().count("working") <= 1


def test_two_copies_balance_1024_shards_with_few_requests(tmp_path):
    source = with_work("shards.mjs", {"mjs": ""}).replace("const response =", "console.log(path); const response =")
    command = build(tmp_path, "shards.mjs", source)
    stores = [SimpleNamespace(address="unused")] * 1024

    def shards(process, verb):
        return set(re.findall(rf"^{verb} shard (\d+)\s", process.output(), re.MULTILINE))

    with Cluster(tmp_path, has_leases=False) as cluster:
        first = HttpCandidate(cluster, "Node", command, stores).process
        wait_until("all shards", lambda: len(shards(first, "owning")) == 1024)
        second = HttpCandidate(cluster, "Node", command, stores).process
        wait_until("half of the shards", lambda: len(shards(second, "owning")) == 512)
        wait_until("their releases", lambda: shards(first, "released") == shards(second, "owning"))
        assert "ended:" not in first.output() + second.output()
        assert first.output().count("/release\n") < 128


def test_java_sets_no_timeout_on_the_stream(tmp_path):
    """Such a timeout ends the stream only from Java 26 on. The test inspects the requests, so it works on any Java."""
    source = (EXAMPLES / "Leader.java").read_text().replace("HTTP.send(", "TimeoutPrinter.send(") + TIMEOUT_PRINTER
    with Cluster(tmp_path, has_leases=False) as cluster:
        process = HttpCandidate(cluster, "Java", build(tmp_path, "Leader.java", source), [Store(cluster)]).process
        assert process.wait_for_output(r"/candidates has a timeout: (\w+)\n")[1] == "false"
        assert process.wait_for_output(r"/renew has a timeout: (\w+)\n")[1] == "true"
