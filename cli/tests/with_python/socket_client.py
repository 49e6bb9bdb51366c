"""A candidate at a peer's socket. Usage: socket_client.py SOCKET TARGET SCENARIO

It holds its work, plays the scenario, prints `ready PID` from the process that would be working, and waits for stdin.
"""

import http.client
import json
import os
import select
import socket
import sys
import threading

path, target, scenario = sys.argv[1:]


def connect():
    connection = http.client.HTTPConnection("peer")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(path)
    return connection


def renew(connection):
    connection.request("POST", f"/v1/candidates/{candidate}/renew")
    assert json.load(connection.getresponse())["valid_ms"] > 0


declaration = "" if scenario == "undeclared" else f"&ends_with_pid={os.getpid()}"
stream, requests = connect(), connect()
stream.request("POST", target + declaration)
lines = stream.getresponse()
candidate = json.loads(lines.readline())["candidate"]
while json.loads(lines.readline())["event"] != "leading":
    pass
renew(requests)

if scenario == "child exits":
    if os.fork() == 0:
        os._exit(0)
    os.wait()
elif scenario == "thread exits":
    thread = threading.Thread(target=lambda: renew(connect()))
    thread.start()
    thread.join()
elif scenario.startswith("daemon"):
    parent = os.pidfd_open(os.getpid())
    if os.fork() != 0:
        os._exit(0)
    select.select([parent], [], [])
    renew(connect() if scenario == "daemon connects" else requests)

if scenario != "killed":
    lines.close()
    stream.close()
print("ready", os.getpid(), flush=True)
sys.stdin.read()
