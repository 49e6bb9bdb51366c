"""Measures the processor time of a repeated read on Consul's port, and of a change with many watchers."""

import argparse
import http.client
import resource
from collections.abc import Callable
from contextlib import ExitStack, closing

import usage
from consul_clusters import Cluster, Consul, Coterie
from health import send
from programs import DEADLINE, HOST, Programs, wait_for

INSTANCES = 100
READ = "/v1/health/service/web?passing"

# A node keeps no answer with this parameter, so it renders each one.
RENDERED = "&near=_agent"


def fill(cluster: Cluster) -> None:
    for number in range(INSTANCES):
        instance = {"ID": f"web-{number}", "Name": "web", "Address": f"10.1.0.{number + 1}", "Port": 80}
        cluster.one.put("agent/service/register", instance)
    wait_for("the instances", lambda: len(cluster.two.passing("web")), INSTANCES)


def connect(cluster: Cluster) -> closing[http.client.HTTPConnection]:
    return closing(http.client.HTTPConnection(HOST, cluster.two.port, timeout=DEADLINE))


def cost(cluster: Cluster, work: Callable[[], object], count: int) -> float:
    """Returns the processor time of the reading agent and the server for each call of `work`, in milliseconds."""
    processes = [agent.process.child.pid for agent in (cluster.two, cluster.server)]
    work()
    before = sum(map(usage.cpu_seconds, processes))
    for _ in range(count):
        work()
    return (sum(map(usage.cpu_seconds, processes)) - before) * 1e3 / count


def cost_of_read(cluster: Cluster, parameters: str, count: int) -> float:
    with connect(cluster) as connection:
        return cost(cluster, lambda: send(connection, "GET", READ + parameters), count)


def cost_of_change(cluster: Cluster, parameters: str, watchers: int, count: int) -> float:
    """Includes the watchers' next queries. Fails unless each watcher gets each change."""
    with ExitStack() as stack:
        connections = [stack.enter_context(connect(cluster)) for _ in range(watchers)]

        def change() -> None:
            body, index = send(connections[0], "GET", READ + parameters)
            for connection in connections:
                connection.request("GET", f"{READ}{parameters}&index={index}")
            is_listed = b'"web-0"' in body
            cluster.one.put(f"agent/service/maintenance/web-0?enable={is_listed}")
            for connection in connections:
                response = connection.getresponse()
                if response.status != 200 or (b'"web-0"' in response.read()) == is_listed:
                    raise RuntimeError(f"a watcher has missed the change, and got status {response.status}")

        return cost(cluster, change, count)


def main() -> None:
    parser = argparse.ArgumentParser("cargo benchmark reads", description=__doc__)
    parser.add_argument("--reads", type=int, default=5_000, help="the number of repeated reads")
    parser.add_argument("--watchers", type=int, default=1_000, help="the number of blocking queries")
    parser.add_argument("--changes", type=int, default=6, help="the number of changes that wake them")
    options = parser.parse_args()
    _, open_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (open_files, open_files))
    with Programs() as programs:
        coterie, consul = Coterie(programs), Consul(programs)
        fill(coterie)
        fill(consul)
        ours, theirs = (cost_of_read(cluster, "&cached", options.reads) for cluster in (coterie, consul))
        print(f"repeated read: {ours:.3f} ms; Consul, cached: {theirs:.3f} ms; ratio {ours / theirs:.3f}")
        kept, rendered = (cost_of_change(coterie, it, options.watchers, options.changes) for it in ("", RENDERED))
        print(
            f"change with {options.watchers} watchers: {kept:.0f} ms; "
            f"rendered for each: {rendered:.0f} ms; ratio {kept / rendered:.3f}"
        )


if __name__ == "__main__":
    main()
