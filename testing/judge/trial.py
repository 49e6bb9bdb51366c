"""One trial: starts a cluster, injects the faults, heals them, and saves the record.

It runs as the first process of its own namespaces, in its own directory.
"""

import json
import random
import sys
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from .cluster import Cluster
from .faults import Fault, draw
from .hosts import Host, TrialError, must
from .layout import UNITS
from .observer import SAMPLE_PAUSE_SECONDS, Observer
from .screens import save_screens
from .spare_seeds import try_each_stop
from .verdicts import DEFAULT_END_SECONDS, INTERRUPTION_SECONDS, LOSS_SECONDS, alarms, end_seconds, idle_seconds
from .waiting import wait_until

RECORD_FILE = "record.json"
START_SECONDS = 90
# Work goes on for up to a lease after a fault starts, and its loss is due LOSS_SECONDS later.
FAULT_SECONDS = 45
# The fault lasts up to this much longer, until each loss has been due for DUE_SECONDS.
EXTENSION_SECONDS = 30
DUE_SECONDS = 10
# A worker whose work has failed pauses for up to a minute, and TCP backs off for as long as a cut has lasted.
RECOVERY_SECONDS = 150
# The trial ends after this many samples in a row without a problem to wait for.
CLEAR_SAMPLES = 5


@dataclass
class Settings:
    program: str
    draw: str
    control_group: str
    stops_seeds: bool
    infers_spare_seeds: bool
    waits_long: bool
    # If set, the trial only saves the screens there.
    screens: str | None


def start(cluster: Cluster, observer: Observer) -> None:
    def start_all(hosts: list[Host], name: str) -> None:
        for host in hosts:
            host.processes[name].start()
        if not wait_until(lambda: all(map(cluster.is_ready, hosts)), START_SECONDS):
            raise TrialError(f"not all of {', '.join(it.name for it in hosts)} are ready after {START_SECONDS} s")

    start_all(cluster.seeds, "node")
    start_all([*cluster.workers, cluster.gateway], "node")
    start_all(cluster.workers, "program")
    # A commit or a list that never works would look like the effect of a fault.
    checks = (
        observer.is_all_well,
        cluster.change_large_tags,
        observer.try_commit,
        lambda: cluster.call(cluster.gateway, "GET", "/v1/problems"),
    )
    if not wait_until(lambda: all(check() for check in checks), START_SECONDS):
        raise TrialError(f"the cluster does not work after {START_SECONDS} s without a fault")
    observer.start_sampling()


def do_routine_work(cluster: Cluster, observer: Observer) -> None:
    def settle(action: str) -> None:
        if not wait_until(observer.is_all_well, RECOVERY_SECONDS):
            raise TrialError(f"the cluster has not recovered from {action}")

    for host in (*cluster.seeds, *cluster.workers):
        for process in host.processes.values():
            # A worker's program stops cleanly only if it is a member itself.
            if process is host.processes["node"] or "judge.python_worker" in process.command:
                process.restart()
                time.sleep(INTERRUPTION_SECONDS if host in cluster.workers else 0)
                settle(f"a restart on {host.name}")
    for worker in cluster.workers:
        must(cluster.operate("drain", f"--host={worker.ip}"))
        time.sleep(INTERRUPTION_SECONDS)
        must(cluster.operate("drain", f"--host={worker.ip}", "--undo"))
        settle(f"the drain of {worker.name}")


def inject(cluster: Cluster, faults: list[Fault]) -> ExitStack:
    """Returns a stack whose `close` heals the faults."""
    injected = ExitStack()
    for fault in faults:
        injected.enter_context(fault.kind.inject(cluster, *(cluster.hosts[it] for it in fault.hosts)))
    return injected


def watch_losses(observer: Observer) -> None:
    def is_undecided(unit: str) -> bool:
        idle = idle_seconds(observer.record, unit, time.monotonic())
        return INTERRUPTION_SECONDS < idle < LOSS_SECONDS + DUE_SECONDS

    time.sleep(FAULT_SECONDS)
    wait_until(lambda: not any(map(is_undecided, UNITS)), EXTENSION_SECONDS)


def watch_recovery(cluster: Cluster, observer: Observer, waits_long: bool) -> None:
    record = observer.record
    record.healed_at = time.monotonic()
    if not wait_until(observer.is_all_well, RECOVERY_SECONDS):
        return
    record.well_at = time.monotonic()
    clear_samples = 0
    while clear_samples < CLEAR_SAMPLES:
        sample = observer.sample([cluster.gateway, *cluster.seeds])
        record.final_samples.append(sample)
        limits = [it for it in map(end_seconds, alarms(sample)) if waits_long or it <= DEFAULT_END_SECONDS]
        clear_samples = 0 if any(sample.at - record.well_at <= it for it in limits) else clear_samples + 1
        time.sleep(SAMPLE_PAUSE_SECONDS)


def run(settings: Settings) -> None:
    faults = draw(settings.draw, random.Random())
    cluster = Cluster(settings.program, Path.cwd(), Path(settings.control_group))
    # The path of a Unix socket has at most 107 bytes, so it is relative.
    observer = Observer(cluster, Path())
    record = observer.record
    record.is_control = not faults
    record.erratic_hosts = [host for it in faults if it.kind.is_erratic for host in it.hosts]
    start(cluster, observer)
    injected = inject(cluster, faults)
    # Every trial does this, so that the tags do not reveal the fault.
    cluster.change_large_tags()
    if settings.screens:
        time.sleep(FAULT_SECONDS)
        save_screens(cluster, Path(settings.screens))
        return
    if faults:
        watch_losses(observer)
    else:
        do_routine_work(cluster, observer)
    if settings.stops_seeds:
        try_each_stop(cluster, observer, settings.infers_spare_seeds)
    injected.close()
    watch_recovery(cluster, observer, settings.waits_long)
    for host in cluster.workers:
        if count := sum(it.failure_count for it in host.processes.values()):
            record.effects.append(f"processes of {host.name} failed {count} times")
    record.save(Path(RECORD_FILE))


if __name__ == "__main__":
    run(Settings(**json.loads(sys.argv[1])))
