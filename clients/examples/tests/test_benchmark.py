"""Runs `coterie bench election` with the Go example. No test asserts a speed."""

import json
import subprocess

import pytest
from cluster import BUILT
from processes import PROGRAM


def test_benchmark_compares_the_go_client_with_a_member():
    # With more rounds than candidates, a restarted client leads again.
    options = ["--cases", "kill", "--candidates", "3", "--rounds", "4", "--json", "--http-client", BUILT / "leader"]
    output = subprocess.run([PROGRAM, "bench", "election", *options], stdout=subprocess.PIPE, check=True).stdout
    results = {result["name"]: result for result in json.loads(output)["results"]}
    assert results["http client"]["count"] == 4
    ratio = results["http client"]["median_ms"] / results["kill"]["median_ms"]
    assert results["http client in kills"]["median"] == pytest.approx(ratio, rel=1e-3)


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (["--http-client", BUILT / "missing"], "no such file"),
        (["--http-client", BUILT / "leader", "--cases", "resign"], "needs kill in --cases"),
    ],
)
def test_benchmark_rejects_an_unusable_client_before_it_starts(options, error):
    result = subprocess.run([PROGRAM, "bench", "election", *options], capture_output=True, text=True)
    assert (result.returncode, result.stdout) == (2, "") and error in result.stderr
