"""Runs copies of the Java example as a user would: with other work in `write`, or with a store at another address."""

import re

from cluster import EXAMPLES, JAVA_LEADER, Cluster, HttpCandidate
from processes import wait_until
from programs import Programs
from store import Store
from stub_peer import StubPeer

SOURCE = (EXAMPLES / "Leader.java").read_text()

TIMEOUT_PRINTER = """
class TimeoutPrinter {
    static <T> HttpResponse<T> send(HttpRequest request, HttpResponse.BodyHandler<T> handler)
            throws IOException, InterruptedException {
        System.out.println(request.uri() + " has a timeout: " + request.timeout().isPresent());
        return Leader.HTTP.send(request, handler);
    }
}
"""


def with_work(body):
    """Returns the source of the example with another body of `write`."""
    function = re.compile(r"^(( *)static void write\(.*?\{\n).*?^\2\}", re.M | re.S)
    source, count = function.subn(rf"\g<1>{body}\n}}", SOURCE)
    assert count == 1
    return source


def build(directory, source):
    """Returns the command that runs `source`."""
    path = directory / "Leader.java"
    path.write_text(source)
    return ["java", path]


def test_example_writes_to_an_ipv6_store(tmp_path):
    with Cluster(tmp_path) as cluster:
        candidate = HttpCandidate(cluster, "Java", JAVA_LEADER, [Store(cluster, is_ipv6=True)])
        candidate.process.wait_for_output("^stored with token")


def test_failed_work_is_reported_and_the_standby_takes_over(tmp_path):
    command = build(tmp_path, with_work('throw new IllegalStateException("the work failed");'))
    with Cluster(tmp_path) as cluster:
        store = Store(cluster)
        failing = HttpCandidate(cluster, "Java", command, [store])
        failing.process.wait_for_output("with token")
        HttpCandidate(cluster, "Java", JAVA_LEADER, [store])
        wait_until("the standby's writes", store.settled)
        failing.process.wait_for_output("the work failed")
        failing.peer.wait_for_output("HTTP_CANDIDATE_ENDED.* candidate=1 .*reason=closed")


def test_stop_signal_withdraws_the_candidate(tmp_path):
    with Cluster(tmp_path) as cluster:
        candidate = HttpCandidate(cluster, "Java", JAVA_LEADER, [Store(cluster)])
        candidate.process.wait_for_output("^stored with token")
        candidate.process.child.terminate()
        assert candidate.peer.wait_for_output(r"HTTP_CANDIDATE_ENDED.* reason=(\w+) ")[1] == "withdrawn"
        wait_until("the exit", lambda: candidate.process.child.poll() is not None)


def test_replaced_work_stops_at_the_deadline(tmp_path):
    command = build(tmp_path, with_work('System.out.println("working");'))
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


def test_java_sets_no_timeout_on_the_stream(tmp_path):
    """Such a timeout ends the stream only from Java 26 on. The test inspects the requests, so it works on any Java."""
    source = SOURCE.replace("HTTP.send(", "TimeoutPrinter.send(") + TIMEOUT_PRINTER
    with Cluster(tmp_path) as cluster:
        process = HttpCandidate(cluster, "Java", build(tmp_path, source), [Store(cluster)]).process
        assert process.wait_for_output(r"/candidates has a timeout: (\w+)\n")[1] == "false"
        assert process.wait_for_output(r"/renew has a timeout: (\w+)\n")[1] == "true"
