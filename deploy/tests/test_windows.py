"""The Windows program under Wine. `.ci/wine` builds it and sets the variable."""

import json
import os
import re
from contextlib import ExitStack

import pytest
from processes import PROGRAM, kill, reserved_port, run, spawn, wait_until

WINDOWS = ["wine", os.environ["COTERIE_TEST_WINDOWS_PROGRAM"]]
BENCHMARK = os.path.join(os.path.dirname(WINDOWS[1]), "benchmark.exe")
LINUX = [PROGRAM]


def test_up_confirms_a_kill_and_its_seeds_restart_from_disk(tmp_path):
    up = [*WINDOWS, "up", "--dir", "cluster"]

    def admissions():
        lines = sorted((tmp_path / "cluster").glob("outputfile_seed_*[0-9].txt"))[0].read_text().splitlines()
        return [int(line.split("incarnation=")[1].split()[0]) for line in lines if " REGISTERED " in line]

    printed = run(*up, "--peers", "3", "--kill-after", "5s", "--for", "25s", cwd=tmp_path, timeout=180).stdout
    assert "\nconfirmed everywhere " in printed
    first = admissions()

    output = tmp_path / "up.out"
    resumed = spawn([*up, "--for", "120s"], output, cwd=tmp_path)
    try:
        page = wait_until("the page", lambda: re.search(r"web page: (\S+)\n", output.read_text()))[1]
        order = ["curl", "--silent", "--noproxy", "*", f"{page}v1/orders", "--data"]
        assert "which this system lacks" in run(*order, "stop p1").stdout
        wait_until("the rejoins", lambda: len(admissions()) >= len(first) + 3)
        run(*order, "quit", check=False)
        assert resumed.wait(60) == 0
    finally:
        kill(resumed)
    # New seeds would count incarnations from the start again.
    assert min(admissions()[len(first) :]) > max(first)
    assert not any("panicked" in file.read_text() for file in (tmp_path / "cluster").glob("*.stderr.txt"))


def test_nodes_end_when_up_is_killed(tmp_path):
    def answers():
        return run(*LINUX, "members", "--config", "cluster/config.csv", check=False, cwd=tmp_path).returncode == 0

    options = ["--dir", "cluster", "--seeds", "1", "--peers", "1", "--for", "120s"]
    up = spawn([*WINDOWS, "up", *options], tmp_path / "up.out", cwd=tmp_path)
    try:
        wait_until("the seed", answers)
        up.kill()
        wait_until("the end of the seed", lambda: not answers())
    finally:
        kill(up)


@pytest.mark.parametrize(
    ("arguments", "error"), [("idle", "needs Linux"), ("failover --stop --rounds 1", "which this system lacks")]
)
def test_benchmark_names_the_missing_feature(tmp_path, arguments, error):
    # Without these variables, the benchmark measures the program beside it.
    command = ("env", "-u", "COTERIE_TESTED_PROGRAM", "-u", "CARGO", "wine", BENCHMARK, *arguments.split())
    result = run(*command, check=False, cwd=tmp_path, timeout=180)
    assert result.returncode == 1
    assert error in result.stderr


@pytest.mark.parametrize("is_secure", [False, True])
def test_windows_and_linux_nodes_form_one_cluster(tmp_path, is_secure):
    with ExitStack() as stack:
        # Windows sets no option for the reuse of a port, so it cannot bind a reserved one.
        with ExitStack() as reservations:
            ports = [reservations.enter_context(reserved_port()) for _ in range(6)]
        seeds, peers = ports[:3], ports[3:]
        (tmp_path / "config.csv").write_text("".join(f"127.0.0.1,{port}\n" for port in seeds))
        token = ["--token-file", "join.token"] if is_secure else []
        if is_secure:
            run(*LINUX, "keygen", cwd=tmp_path)
            key = f"seed_127.0.0.1_{seeds[0]}.key"
            run(*WINDOWS, "token", "--key-file", key, "--reusable", "--to", "join.token", cwd=tmp_path)

        def start(program, role, port, *options):
            command = [*program, role, port, "--failure-timeout", "5s", *options]
            process = spawn(command, tmp_path / f"{port}.out", cwd=tmp_path)
            stack.callback(kill, process)
            return process

        def members(program, seed):
            options = ["--format", "json", "--seed", f"127.0.0.1:{seed}"]
            result = run(*program, "members", *options, check=False, cwd=tmp_path)
            listed = json.loads(result.stdout)["members"] if result.returncode == 0 else []
            return {int(member["address"].split(":")[1]) for member in listed}

        systems = [LINUX, WINDOWS, WINDOWS]
        seed_processes = [start(program, "seed", port) for program, port in zip(systems, seeds, strict=True)]
        peer_processes = [start(program, "peer", port, *token) for program, port in zip(systems, peers, strict=True)]
        wait_until("all members", lambda: members(LINUX, seeds[1]) == members(WINDOWS, seeds[0]) == set(peers))
        second = run(*WINDOWS, "peer", peers[1], "--log-file", "none", *token, check=False, cwd=tmp_path)
        assert second.returncode == 1, second.stderr

        # The restarted seed is needed for the quorum.
        for process in seed_processes[1:]:
            kill(process)
        start(WINDOWS, "seed", seeds[1])
        kill(peer_processes[2])
        wait_until("the death", lambda: members(WINDOWS, seeds[1]) == members(LINUX, seeds[0]) == set(peers[:2]))
        assert f"death of 127.0.0.1:{peers[2]}" in run(*WINDOWS, "explain", cwd=tmp_path).stdout
