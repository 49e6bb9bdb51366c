"""A member with a witness: `witnessed_worker.py SETTINGS_JSON`. It prints events, and reads faults."""

import contextlib
import ctypes
import json
import logging
import os
import socket
import sys
import threading

from worker import fork_in_c

import coterie


def say(event, **fields):
    os.write(1, json.dumps({"event": event, **fields}).encode() + b"\n")


class Events(logging.Handler):
    def emit(self, record):
        for text, event in (("is this member's witness", "witnessed"), ("has no witness", "unwitnessed")):
            if text in record.getMessage():
                say(event, text=record.getMessage())


def witness_connections():
    """Returns copies of this process's connections to a named Unix socket."""
    found = []
    for name in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError), socket.fromfd(int(name), socket.AF_UNIX, socket.SOCK_STREAM) as copy:
            if isinstance(path := copy.getpeername(), str) and path:
                found.append(copy.dup())
    return found


def is_refused(call):
    try:
        call()
    except coterie.ForkedError:
        return True
    return False


def report_as_child(member, leadership):
    calls = (member.is_active, member.active_until, leadership.is_leader)
    say("child", can_act=not all(map(is_refused, calls)), connections=len(witness_connections()))


def inject(fault, member, leadership):
    if fault == "fork":
        if (child := os.fork()) == 0:
            report_as_child(member, leadership)
            sys.exit()
        os.waitpid(child, 0)
    elif fault == "fork in C":
        # The child outlives its parent, until the next line.
        if fork_in_c() == 0:
            os.read(0, 1)
            report_as_child(member, leadership)
            os._exit(0)
        os._exit(0)
    elif fault == "close":
        [connection] = witness_connections()
        with connection:
            connection.shutdown(socket.SHUT_RDWR)
    elif fault == "end main thread":
        # The process ID is that of this thread. The member's thread continues.
        ctypes.CDLL(None).pthread_exit(None)
    say("injected")


def main(settings):
    logging.getLogger("coterie").addHandler(Events())
    logging.getLogger("coterie").setLevel(logging.INFO)
    # Some builds of Python lack this function.
    vars(os).pop("pidfd_open", None)
    kind, name = settings.pop("kind"), settings.pop("name")
    member = coterie.join(**settings)
    say("joined", address=member.address)
    if kind == "shards":
        for shard in member.shard_group(name, 2).join():
            say("working", token=shard.token)
            threading.Thread(target=lambda it=shard: it.release_requested() and it.release(), daemon=True).start()
    leadership = member.election(name).campaign()
    say("working", token=leadership.token)
    for line in sys.stdin:
        inject(line.strip(), member, leadership)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
