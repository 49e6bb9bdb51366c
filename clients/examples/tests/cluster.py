"""Seeds, peers and candidates as processes on loopback, and the faults that the tests inject into them."""

import itertools
import re
import sys
from pathlib import Path

from processes import ROOT
from programs import HOST, Programs, request

EXAMPLES = ROOT / "clients/examples"
# `.ci/full languages` builds the Java example into this directory.
BUILT = ROOT / "target/languages"
JAVA_LEADER = ["java", "-cp", BUILT, "Leader"]
# For tests in which a successor waits for a lease.
SHORT_LEASE = "3s"


class Cluster(Programs):
    """Three seeds. With `token`, the peers require it for HTTP writes."""

    def __init__(self, directory, token=None, lease=None):
        super().__init__(directory)
        self.token, self.numbers = token, itertools.count()
        self.write("http.token", token or "")
        options = ["--lease", lease] if lease else []
        self.seeds = [self.start_node("seed", "seed", port, *options) for port in self.write_seed_list(3)]

    def start(self, name, *command, **variables):
        """Numbers the processes, so that two of one name have separate output."""
        return super().start(f"{next(self.numbers)}-{name}", *command, **variables)

    def start_peer(self, *options):
        """Returns a peer that has joined, and its HTTP port."""
        http, token = self.port(), ["--http-token", "http.token"] if self.token else []
        peer = self.start_node("peer", "peer", self.port(), "--http", http, *token, *options)
        peer.wait_for_output("JOINED")
        return peer, http


class Candidate:
    """A program that writes to the stores. `faults` maps a name to the functions that inject and undo the fault."""

    def __init__(self, name, process):
        self.name, self.process = name, process
        self.faults = {"kill": (process.kill, process.start), "pause": (process.pause, process.resume)}

    def signature(self):
        """Returns the value that the current process writes."""
        return f"by {self.name} {self.process.child.pid}"


class RustCandidate(Candidate):
    def __init__(self, cluster, store):
        command = [ROOT / "target/debug/examples/leader", store.address]
        super().__init__("Rust", cluster.start("Rust", *command, COTERIE_CONFIG="config.csv"))
        self.process.wait_for_output("joined the cluster")

    def signature(self):
        joined = re.search(r"^(\S+) joined the cluster", self.process.output(), re.MULTILINE)
        return joined and f"by {joined[1]}"


class PythonCandidate(Candidate):
    def __init__(self, cluster, kind, stores):
        script = Path(__file__).with_name("python_candidate.py")
        command = [sys.executable, script, kind, cluster.directory / "config.csv", *(store.address for store in stores)]
        super().__init__("Python", cluster.start("Python", *command, PYTHONPATH=str(ROOT / "clients/python")))


class HttpCandidate(Candidate):
    """A client with a peer of its own."""

    # The faults before which the peer asks the client for a release.
    PLANNED = ("drain", "terminate peer")

    def __init__(self, cluster, name, command, stores, uses_socket=False):
        socket = uses_socket and f"{next(cluster.numbers)}.sock"
        peer, self.port = cluster.start_peer(*(["--socket", socket] if socket else []))
        self.peer, self.socket, self.token = peer, socket, cluster.token or ""
        arguments = [socket or f"http://{HOST}:{self.port}", *(store.address for store in stores)]
        super().__init__(name, cluster.start(name, *command, *arguments, PEER_TOKEN=self.token))
        self.faults |= {
            "kill peer": (peer.kill, peer.start),
            "pause peer": (peer.pause, peer.resume),
            "drain": (lambda: self.send("PUT", "/v1/drain?resign=true"), lambda: self.send("DELETE", "/v1/drain")),
            "terminate peer": (peer.terminate, peer.start),
        }

    def send(self, method, path):
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        request(self.port, method, path, headers=headers).ok()
