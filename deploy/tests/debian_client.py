"""An application that uses the packaged peer's socket: `debian_client.py view | candidate | member ADDRESS`.

A candidate and a member print `waiting` and `leading`. Only a proved exit lets their successor start within a minute.
"""

import http.client
import json
import logging
import os
import socket
import sys
import threading
from pathlib import Path

import coterie

SOCKET = "/run/coterie/peer.sock"
HERE = Path(__file__).parent


def request(method: str, path: str) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(SOCKET)
    connection.request(method, path, headers={"Connection": "close"})
    response = connection.getresponse()
    if response.status >= 300:
        sys.exit(f"{method} {path}: {response.status} {response.read().decode()}")
    return response


def run_candidate() -> None:
    is_leading = False
    stream = request("POST", f"/v1/elections/clients/candidates?ttl=60s&ends_with_pid={os.getpid()}")
    for line in map(json.loads, stream):
        if line["event"] == "waiting":
            renewal = f"/v1/candidates/{line['candidate']}/renew"
        is_leading |= line["event"] == "leading"
        # The successor would have to wait for this renewal, so it precedes the line that the test waits for.
        if json.load(request("POST", renewal))["valid_ms"] > 0 and is_leading:
            print("leading")
        elif line["event"] == "waiting":
            print("waiting")


def run_member(address: str) -> None:
    has_witness = threading.Event()

    class Handler(logging.StreamHandler):
        def emit(self, record: logging.LogRecord) -> None:
            super().emit(record)
            if "is this member's witness" in record.getMessage():
                has_witness.set()

    logging.basicConfig(level=logging.DEBUG, handlers=[Handler()])
    member = coterie.join(address, seeds=HERE / "seeds.csv", token=HERE / "client.token", witness=SOCKET)
    has_witness.wait()
    print("waiting")
    with member.election("members").campaign() as leadership:
        print("leading")
        leadership.lost()


match sys.argv[1:]:
    case ["view"]:
        print(request("GET", "/v1/view").read().decode())
    case ["candidate"]:
        run_candidate()
    case ["member", address]:
        run_member(address)
    case _:
        sys.exit(__doc__)
