"""Prints the catalog through the calls of release 5f91e979, for each line of input: `print_catalog.py SEED...`."""

import json
import sys
import time

import coterie


def describe(catalog):
    def listed(instances):
        return [[str(it.member), it.address, it.is_healthy, it.is_draining] for it in instances]

    services = {name: [listed(catalog.instances(name)), listed(catalog.available(name))] for name in catalog.names()}
    advertisements = {
        str(member): [[[name, it.port, it.is_healthy] for name, it in own.services.items()], own.is_draining]
        for member, own in catalog.advertisements.items()
    }
    return {"services": services, "advertisements": advertisements}


if __name__ == "__main__":
    with coterie.join(seeds=sys.argv[1:], timeout=30) as member:
        print(json.dumps(coterie.__file__), flush=True)
        for epoch in sys.stdin:
            while member.catalog().epoch < int(epoch):
                time.sleep(0.02)
            print(json.dumps(describe(member.catalog())), flush=True)
