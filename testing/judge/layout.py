"""The hosts, ports and work of the judged cluster."""

SEEDS = ("seed-1", "seed-2", "seed-3")
SOCKET_WORKER, HTTP_WORKER, PYTHON_WORKER = WORKERS = ("worker-1", "worker-2", "worker-3")
# No fault touches this host. It runs the operator's commands, and the peer through which clients find the service.
GATEWAY = "gateway"
IPS = {
    **{name: f"10.115.0.{number}" for number, name in enumerate(SEEDS, 1)},
    **{name: f"10.115.0.{number}" for number, name in enumerate(WORKERS, 11)},
    GATEWAY: "10.115.0.100",
}

# Each host has its own network namespace, so fixed ports cannot collide.
SEED_PORT = 5011
PEER_PORT = 6001
PYTHON_MEMBER_PORT = 6002
SERVICE_PORT = 8000
HTTP_PORT = 8080

LEASE_SECONDS = 10
ELECTION = "scheduler"
GROUP = "jobs"
SERVICE = "web"
# Two for each worker, so that one shard can fail beside a healthy one.
SHARD_COUNT = 6


def shard_unit(index: int) -> str:
    return f"{GROUP}/{index}"


def subject_of(unit: str) -> str:
    """Returns the name under which the list of problems must show a unit of work."""
    return unit.partition("/")[0]


# The units of work. The judge measures each one on its own.
UNITS = (ELECTION, *map(shard_unit, range(SHARD_COUNT)), SERVICE)
