"""The directory of service definitions that the differential test gives to both programs."""

PASSING = {"ttl": "1h", "status": "passing"}


def job(status):
    """Returns an instance whose script exits with `status`."""
    check = {"args": ["sh", "-c", f"echo status {status}; exit {status}"], "interval": "1s", "timeout": "30s"}
    return {"id": f"job-{status}", "name": "job", "port": 7000 + status, "check": check}


SHOP = """
# Two blocks of one kind, and each form of a nested value.
service {
  id      = "shop-1"
  name    = "Shop"
  address = "10.0.0.6"
  port    = 8080
  tags    = ["v1", "traefik.http.routers.shop.rule=Host(`shop.test`)",]

  enable_tag_override = true

  meta = {
    version = "1"
  }

  tagged_addresses {
    wan {
      address = "198.51.100.6"
      port    = 80
    }
  }

  // A list of objects.
  checks = [
    {
      id     = "shop-up"
      name   = "Shop is up"
      notes  = "a note"
      ttl    = "1h"
      status = "passing"
    },
    {
      id       = "shop-script"
      name     = "Shop's script"
      args     = ["sh", "-c", "exit ${UNSET_STATUS:-0}"]
      interval = "1s"
    },
  ]
}

/* A block of its own. */
services {
  name = "cache"
  port = 6379

  check {
    ttl    = "1h"
    status = "warning"
  }
}

services {
  name = "queue"
  port = 5672
}
"""

FILES = {
    "billing.json": {"service": {"name": "Billing_API", "port": 8443, "meta": {"team": "a"}, "check": {"ttl": "1h"}}},
    "jobs.json": {"services": [job(0), job(1), job(2)]},
    # Keys may have any case.
    "legacy.json": {"Service": {"Name": "legacy", "Port": 81, "Tags": ["old"], "Checks": [PASSING, PASSING]}},
    "shop.hcl": SHOP,
    # These two hold checks of the node, and checks of services in files that are read later.
    "all-checks.json": {
        "check": {"id": "disk", "name": "Disk"} | PASSING,
        "checks": [{"id": "queue-depth", "name": "Depth", "service_id": "queue"} | PASSING],
    },
    "node.hcl": 'check {\n  name = "memory"\n  args = ["true"]\n  interval = "1s"\n}\n',
    "README.md": "Neither program reads this file.",
    "shop.hcl.bak": 'service { name = "backup" }',
}

# The status of each check, by its ID.
STATUSES = {
    "service:Billing_API": "critical",
    "service:job-0": "passing",
    "service:job-1": "warning",
    "service:job-2": "critical",
    "service:legacy:1": "passing",
    "service:legacy:2": "passing",
    "shop-up": "passing",
    "shop-script": "passing",
    "service:cache": "warning",
    "disk": "passing",
    "queue-depth": "passing",
    "memory": "passing",
}

# `None` deletes the file.
EDITS = {
    "shop.hcl": SHOP.replace('"v1"', '"v2"').replace("8080", "8081").replace(":-0", ":-1"),
    "legacy.json": None,
    "node.hcl": None,
    "search.hcl": 'service = {\n  name = "search.v2"\n  port = 9200\n  check = { ttl = "1h" }\n}\n',
}

STATUSES_AFTER_EDITS = {
    check: status for check, status in STATUSES.items() if check != "memory" and "legacy" not in check
} | {"service:Billing_API": "passing", "shop-script": "warning", "service:search.v2": "critical"}

# The invalid file is saved first, and must hold back the valid edit too.
INVALID_EDITS = {"broken.hcl": 'service {\n  name = "broken"\n  port = \n', "jobs.json": None}
