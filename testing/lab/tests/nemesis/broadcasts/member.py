"""A Python member, or the HTTP client of a peer. member.rs explains the messages, and record.rs the journal.

    member.py member NAME ADDRESS SEED_LIST
    member.py client NAME HTTP_ADDRESS HTTP_TOKEN
"""

import base64
import contextlib
import itertools
import json
import logging
import os
import signal
import sys
import threading
import time
from http.client import HTTPConnection
from pathlib import Path

import coterie

CYCLE = 14
SHORT_BYTES = 100
LARGE_BYTES = 70_000
SEND_INTERVAL = 0.1

# An HTTP client closes its stream after this many events, and resumes it after the pause.
EVENTS_PER_STREAM = 100
RECONNECT_PAUSE = 0.2

kind, name, *arguments = sys.argv[1:]
journal = os.open(f"{name}.journal", os.O_WRONLY | os.O_APPEND)


def now():
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def append(at, event):
    os.write(journal, f"{at} {event}\n".encode())


def payload(sender, number):
    size = SHORT_BYTES if number % (CYCLE // 2) else LARGE_BYTES
    return f"{sender} {number} ".encode().ljust(size, b"\xff" if number % 2 else b"x")


def record_delivery(content):
    sender, number = (word.decode() for word in content.split(b" ")[:2])
    assert content == payload(sender, int(number)), f"message {number} of {sender} is damaged"
    append(now(), f"delivered {sender} {number}")


def send_until_terminated(broadcast):
    """Calls `broadcast`, which returns whether its payload was accepted."""
    numbers, signals = itertools.count(), []
    signal.signal(signal.SIGTERM, lambda number, _: signals.append(number))

    def send():
        number, start = next(numbers), now()
        if broadcast(payload(name, number)):
            append(start, f"accepted {number}")

    while not signals:
        time.sleep(SEND_INTERVAL)
        send()
    for _ in range(CYCLE):
        send()


def run_member(address, seed_list):
    def receive(reader):
        append(now(), "subscribed")
        while (item := reader.next_or_missed()) is not None:
            if isinstance(item, coterie.Missed):
                append(now(), "missed")
            else:
                record_delivery(item.content)

    def broadcast(content):
        member.broadcast(content.decode() if content.isascii() else content)
        return True

    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    token = Path("join.token").read_text().strip() if Path("join.token").exists() else None
    with coterie.join(address, seeds=Path(seed_list), token=token) as member:
        threading.Thread(target=receive, args=(member.messages(binary=True),), daemon=True).start()
        send_until_terminated(broadcast)


def read_events(response):
    """Yields the fields of each server-sent event."""
    fields = {}
    for line in response:
        if line.strip():
            key, _, value = line.decode().partition(":")
            fields[key] = value.strip()
        else:
            yield fields
            fields = {}


def run_client(address, token):
    @contextlib.contextmanager
    def request(method, path, body=None, **headers):
        with contextlib.closing(HTTPConnection(address)) as connection:
            connection.request(method, path, body, {"Authorization": f"Bearer {token}", **headers})
            with connection.getresponse() as response:
                yield response

    def is_ready():
        with contextlib.suppress(ConnectionRefusedError), request("GET", "/ready") as response:
            return response.status == 200
        return False

    def record_event(fields):
        if fields.get("event") == "missed":
            append(now(), "missed")
        elif fields.get("event") == "message":
            data = json.loads(fields["data"])
            record_delivery(data["content"].encode() if "content" in data else base64.b64decode(data["content_base64"]))

    def receive():
        resume = {}
        for attempt in itertools.count():
            with request("GET", "/v1/messages", **resume) as response:
                assert response.status == 200, response.read()
                if attempt == 0:
                    append(now(), "subscribed")
                for fields in itertools.islice(read_events(response), EVENTS_PER_STREAM):
                    record_event(fields)
                    if "id" in fields:
                        resume["Last-Event-ID"] = fields["id"]
            time.sleep(RECONNECT_PAUSE)

    def broadcast(content):
        with request("POST", "/v1/broadcast", content) as response:
            assert response.status in (202, 503), response.read()
            return response.status == 202

    while not is_ready():
        time.sleep(RECONNECT_PAUSE)
    threading.Thread(target=receive, daemon=True).start()
    send_until_terminated(broadcast)


{"member": run_member, "client": run_client}[kind](*arguments)
