"""Measures how soon Consul drops the service of a killed or stopped agent, and gives its lock to a successor."""

import argparse
import random
import shutil
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from consul_clusters import Agent, Consul
from processes import wait_until
from programs import DEADLINE, Process, Programs, wait_for

FAULTS: dict[str, Callable[[Process], None]] = {"SIGKILL": Process.kill, "SIGSTOP": Process.pause}

# The seconds between two requests of the surviving agent's client.
POLL_INTERVAL = 0.05


def create_lock(agent: Agent) -> Callable[[], bool]:
    """Creates a session with the default settings, and returns a function that tries to take the lock with it."""
    session = agent.request("PUT", "session/create").json()["ID"]
    return lambda: bool(agent.request("PUT", f"kv/leader?acquire={session}").json())


def run_round(fault: str) -> tuple[float, float]:
    """Returns the seconds from the fault until the service is gone, and until the successor has the lock."""
    with Programs() as programs:
        cluster = Consul(programs)
        cluster.one.put("agent/service/register", {"Name": "web", "Port": 80})
        wait_for("the service", lambda: cluster.two.passing("web"), ["web"])
        wait_for("the agents' own checks", lambda: len(cluster.server.get("health/state/passing")), 3)
        lock_first, lock_second = create_lock(cluster.one), create_lock(cluster.two)
        if not lock_first() or lock_second():
            raise RuntimeError("the first agent does not hold the lock")
        # An agent probes another one every second, and the fault can come at any time in that period.
        time.sleep(2 + random.random())
        started = time.monotonic()
        FAULTS[fault](cluster.one.process)
        wait_until("the end of the service", lambda: not cluster.two.passing("web"), DEADLINE, interval=POLL_INTERVAL)
        gone = time.monotonic() - started
        wait_until("the successor's lock", lock_second, DEADLINE, interval=POLL_INTERVAL)
        return gone, time.monotonic() - started


def main() -> None:
    parser = argparse.ArgumentParser("cargo benchmark consul-failover", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="rounds of each fault, which run at once (default: 5)")
    rounds = parser.parse_args().rounds
    if rounds <= 0:
        parser.error("--rounds must be greater than zero")
    if not shutil.which("consul"):
        parser.error("consul is not on the PATH; see testing/bench/README.md")
    for fault in FAULTS:
        with ThreadPoolExecutor(rounds) as pool:
            gone, locked = map(statistics.median, zip(*pool.map(run_round, [fault] * rounds), strict=True))
        print(f"{fault}: the service is gone after {gone:.1f} s, and the successor has the lock after {locked:.1f} s")


if __name__ == "__main__":
    main()
