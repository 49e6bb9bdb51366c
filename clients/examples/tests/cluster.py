"""Seeds, peers and candidates as processes on loopback, and the faults that the tests inject into them."""

import os
import re
import signal
import sys
import urllib.request
from contextlib import ExitStack
from pathlib import Path

from processes import DEADLINE_SECONDS, PROGRAM, ROOT, kill, reserved_port, spawn, wait_until

EXAMPLES = ROOT / "clients/examples"
# `.ci/full languages` builds the Go and Java examples into this directory.
BUILT = ROOT / "target/languages"


class Process:
    """A command that can be started repeatedly. Its output is appended to a file."""

    def __init__(self, command, log, variables):
        self.command, self.log, self.variables = command, log, variables
        self.start()

    def start(self):
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("COTERIE_")}
        self.log.touch()
        self.skip_output()
        self.child = spawn(self.command, self.log, cwd=self.log.parent, env=inherited | self.variables)

    def skip_output(self):
        self.skipped = self.log.stat().st_size

    def output(self):
        return self.log.read_bytes()[self.skipped :].decode(errors="replace")

    def wait_for_output(self, pattern):
        return wait_until(f"{pattern!r} in {self.log}", lambda: re.search(pattern, self.output(), re.MULTILINE))

    def kill(self):
        kill(self.child)

    def pause(self):
        self.child.send_signal(signal.SIGSTOP)

    def resume(self):
        self.child.send_signal(signal.SIGCONT)

    def terminate(self):
        self.child.terminate()
        assert self.child.wait(DEADLINE_SECONDS) == 0, f"{self.log} ends with an error"


class Cluster(ExitStack):
    """Three seeds. With `token`, the peers require it for HTTP writes."""

    def __init__(self, directory, has_leases, token=None):
        super().__init__()
        self.directory, self.token = directory, token
        self.processes = []
        ports = [self.reserve_port() for _ in range(3)]
        self.seed_list = directory / "config.csv"
        self.seed_list.write_text("".join(f"127.0.0.1,{port}\n" for port in ports))
        (directory / "http.token").write_text(token or "")
        for port in ports:
            self.run("seed", [PROGRAM, "seed", "127.0.0.1", port, *(["--lease", "3s"] if has_leases else [])])

    def reserve_port(self):
        return self.enter_context(reserved_port())

    def run(self, name, command, **variables):
        self.processes.append(Process(command, self.directory / f"{len(self.processes)}-{name}.txt", variables))
        self.callback(self.processes[-1].kill)
        return self.processes[-1]

    def start_peer(self):
        """Returns a peer that has joined, and its URL."""
        http = self.reserve_port()
        options = ["--messages", 0, "--http", http, *(["--http-token", "http.token"] if self.token else [])]
        peer = self.run("peer", [PROGRAM, "peer", "127.0.0.1", self.reserve_port(), *options])
        peer.wait_for_output("JOINED")
        return peer, f"http://127.0.0.1:{http}"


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
        super().__init__("Rust", cluster.run("Rust", command, COTERIE_CONFIG=str(cluster.seed_list)))
        self.process.wait_for_output("joined the cluster")

    def signature(self):
        joined = re.search(r"^(\S+) joined the cluster", self.process.output(), re.MULTILINE)
        return joined and f"by {joined[1]}"


class PythonCandidate(Candidate):
    def __init__(self, cluster, kind, stores):
        script = Path(__file__).with_name("python_candidate.py")
        command = [sys.executable, script, kind, cluster.seed_list, *(store.address for store in stores)]
        super().__init__("Python", cluster.run("Python", command, PYTHONPATH=str(ROOT / "clients/python")))


class HttpCandidate(Candidate):
    """An example with a peer of its own."""

    # The faults before which the peer asks the client for a release.
    PLANNED = ("drain", "terminate peer")

    def __init__(self, cluster, name, command, stores):
        peer, self.url = cluster.start_peer()
        self.peer, self.token = peer, cluster.token or ""
        arguments = [self.url, *(store.address for store in stores)]
        super().__init__(name, cluster.run(name, [*command, *arguments], PEER_TOKEN=self.token))
        self.faults |= {
            "kill peer": (peer.kill, peer.start),
            "pause peer": (peer.pause, peer.resume),
            "drain": (lambda: self.send("PUT", "/v1/drain?resign=true"), lambda: self.send("DELETE", "/v1/drain")),
            "terminate peer": (peer.terminate, peer.start),
        }

    def send(self, method, path):
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        request = urllib.request.Request(self.url + path, method=method, headers=headers)
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=DEADLINE_SECONDS).close()
