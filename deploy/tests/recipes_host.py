"""A Debian system in a container, on which the tests follow the manual. `deploy/tests/recipes` creates the system."""

import ctypes
import os
import re
import secrets
import signal
import subprocess
import textwrap
from contextlib import ExitStack, suppress
from pathlib import Path

from processes import DEADLINE_SECONDS, PROGRAM, ROOT, run, spawn, wait_until

SYSTEM = ROOT / "target/recipes-root"
# The host's address, as in the manual's examples.
IP = "10.0.0.7"
SEED = "10.0.0.1"


def section(page, heading):
    """Returns the text of a page below docs/, from a heading up to the next one."""
    parts = re.split(r"(```.*?```)|^#+ (.*?)\n", (ROOT / "docs" / page).read_text(), flags=re.DOTALL | re.MULTILINE)
    text, current = "", None
    for block, title, prose in zip(parts[1::3], parts[2::3], parts[3::3], strict=True):
        current = title or current
        if current == heading:
            text += (block or "") + prose
    assert text, f"{page} has no section {heading}"
    return text


def blocks(page, heading, language="sh"):
    found = re.findall(rf"^( *)```{language}\n(.*?)^\1```", section(page, heading), re.DOTALL | re.MULTILINE)
    return [textwrap.dedent(text) if indent else text for indent, text in found]


def replace(text, old, new):
    assert old in text, f"{old!r} is not in:\n{text}"
    return text.replace(old, new)


def enter_network(namespace):
    """Moves this thread, and the threads that it starts afterwards, into the network namespace of an open file."""
    if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0) != 0:
        raise OSError(ctypes.get_errno(), "setns failed")


class Host(ExitStack):
    """The container runs inside a `with` block, during which the test's own sockets are in its network too.

    Root's home directory has a copy of deploy/, and a seed list for `start_seed`. All changes end with the container.
    """

    def __init__(self, directory):
        super().__init__()
        self.directory, self.commands = directory, []

    def __enter__(self):
        with ExitStack() as on_failure:
            on_failure.push(self)
            self.boot()
            self.callback(enter_network, self.enter_context(open("/proc/thread-self/ns/net")))
            with open(f"/proc/{self.init}/ns/net") as namespace:
                enter_network(namespace)
            self.run(f"""
                ip link add eth0 type veth peer name far
                ip address add {IP}/24 dev eth0
                ip address add {SEED}/24 dev eth0
                ip link set eth0 up
                ip link set far up
                echo {SEED},5011 >config.csv
                cp -r /mnt deploy
            """)
            on_failure.pop_all()
        return self

    def boot(self):
        name = f"coterie-{secrets.token_hex(4)}"
        command = [
            *("systemd-nspawn", "--directory", SYSTEM, "--machine", name, "--boot", "--volatile=overlay"),
            *("--private-network", "--register=no", "--link-journal=no", "--resolv-conf=off", "--console=read-only"),
            *(f"--bind-ro={PROGRAM}:/usr/bin/coterie", f"--bind-ro={ROOT / 'deploy'}:/mnt"),
        ]
        # Without a systemd on this machine, nothing else gives the container control groups of its own.
        if not Path("/run/systemd/system").exists():
            hierarchies = [Path("/sys/fs/cgroup", below) for below in ("", "systemd", "unified")]
            groups = [path / name for path in hierarchies if (path / "cgroup.procs").exists()]
            for group in groups:
                group.mkdir()
                self.callback(subprocess.run, ["find", group, "-depth", "-type", "d", "-delete"], check=True)
            join = "".join(f"echo $$ >{group}/cgroup.procs; " for group in groups)
            command = ["sh", "-ec", join + 'exec "$@" --keep-unit', "sh", *command]
        self.container, self.init = spawn(command, self.directory / "console.log"), None
        self.callback(self.power_off)
        wait_until("the container to boot", self.has_booted)

    def has_booted(self):
        assert self.container.poll() is None, (self.directory / "console.log").read_text()
        found = subprocess.run(["pgrep", "-P", str(self.container.pid), "-x", "systemd"], capture_output=True)
        self.init = int(found.stdout) if found.stdout else None
        return self.init and self.succeeds("systemctl is-active multi-user.target")

    def power_off(self):
        """Kills the container's first process, which ends all others. pytest shows the logs if the test has failed."""
        if self.init:
            print(self.attempt("journalctl --no-pager --lines 40").stdout)
            os.kill(self.init, signal.SIGKILL)
        else:
            self.container.terminate()
        # nsenter stops itself when its child stops, and would then never reap it.
        for process in self.commands:
            process.send_signal(signal.SIGCONT)
        for process in [*self.commands, self.container]:
            process.wait(DEADLINE_SECONDS)
        for log in sorted(self.directory.glob("command-*.log")):
            print(log.name, *log.read_text().splitlines()[-8:], sep="\n")

    def shell(self, script):
        environment = ["env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin", "COTERIE_MESSAGES=0"]
        environment.append("COTERIE_INSECURE=true")
        bash = ["bash", "-o", "pipefail", "-ec", f"cd\n{script}"]
        return ["nsenter", "--target", str(self.init), "--all", *environment, *bash]

    def attempt(self, script):
        return run(*self.shell(script), check=False)

    def succeeds(self, script):
        return self.attempt(script).returncode == 0

    def run(self, script):
        """Runs a script as root, and returns its output. Every command must succeed."""
        return run(*self.shell(script)).stdout

    def start(self, command):
        """Starts one command in the background, and returns a function that sends it a signal."""
        number = len(self.commands)
        script = f"echo $$ >/run/command-{number}.pid; exec {command}"
        self.commands.append(spawn(self.shell(script), self.directory / f"command-{number}.log"))
        return lambda name: self.run(f"kill -{name} $(cat /run/command-{number}.pid)")

    def path(self, path):
        return Path(f"/proc/{self.init}/root{path}")

    def read(self, path):
        """Returns the text of a file, which is empty if the file does not exist."""
        with suppress(FileNotFoundError):
            return self.path(path).read_text()
        return ""

    def start_seed(self, options=""):
        return self.start(f"coterie seed {SEED} 5011 {options}")

    def start_instances(self, ips):
        """Starts peers that advertise `web` at these addresses, and waits until the seed lists them."""
        self.run("\n".join(f"ip address add {ip}/24 dev eth0" for ip in ips))
        peers = [self.start(f"coterie peer {ip} 6001 --service web:8000") for ip in ips]
        wait_until("the instances", lambda: self.available() >= {f"{ip}:8000" for ip in ips})
        return peers

    def available(self):
        """Returns the addresses of the available instances of `web`."""
        listing = self.attempt("coterie services web").stdout
        return set(re.findall(r"^web (\S+) .*healthy=true draining=false", listing, re.MULTILINE))
