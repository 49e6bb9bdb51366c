"""Follows the manual's steps for Prometheus and jq."""

import json
import re
import shlex

import pytest
from processes import wait_until
from recipes_host import IP, SEED, Host, blocks, section

MONITORING = "operate/monitoring.md"


@pytest.fixture
def host(tmp_path):
    with Host(tmp_path) as host:
        yield host


def query(host, expression):
    """Returns the values of the series that Prometheus finds."""
    done = host.attempt(f"curl -sf localhost:9090/api/v1/query --data-urlencode query={shlex.quote(expression)}")
    return [float(it["value"][1]) for it in json.loads(done.stdout)["data"]["result"]] if done.stdout else []


def test_prometheus_scrapes_the_nodes_and_loads_the_alerts(host):
    steps = section(MONITORING, "Set up")
    seed, curl = blocks(MONITORING, "Set up")[0].splitlines()
    host.start(seed)
    wait_until("the metrics", lambda: "coterie_is_leader" in host.attempt(curl).stdout)
    (config,) = blocks(MONITORING, "Set up", "yaml")
    host.path("/root/prometheus.yml").write_text(re.sub(r"scrape_interval: \w+", "scrape_interval: 1s", config))
    host.run("cp deploy/prometheus/alerts.yml .\n" + re.search(r"`(promtool .*?)`", steps)[1])
    host.start("prometheus --config.file prometheus.yml --storage.tsdb.path series")
    leaders = re.search(r"The query `(.*?)` now returns 1", steps)[1]
    wait_until("one leader", lambda: query(host, leaders) == [1])
    assert json.loads(host.run("curl -sf localhost:9090/api/v1/rules"))["data"]["groups"]

    (deaths,) = blocks(MONITORING, "Metrics", "promql")
    wait_until("no death", lambda: query(host, deaths) == [0])
    (peer,) = host.start_instances(["10.0.0.11"])
    peer("KILL")
    wait_until("the death", lambda: query(host, deaths)[0] >= 1)


def test_jq_prints_the_leader(host):
    host.start_seed()
    (command,) = blocks("operate/inspect.md", "Status in scripts")
    wait_until("the leader", lambda: host.attempt(command).stdout == f"{SEED}:5011\n")


def test_curl_lists_the_documented_keys_of_an_instance(host):
    host.start_seed("--http 8080")
    host.start(f"coterie peer {IP} 6001 --service web:8000 --tag zone=a")
    wait_until("the instance", host.available)
    (command,), (example,) = (blocks("integrate/balancing.md", "HTTP", language) for language in ("sh", "json"))
    (listed,), (documented,) = (json.loads(text)["instances"] for text in (host.run(command), example))
    assert listed == documented | {"incarnation": listed["incarnation"]}
