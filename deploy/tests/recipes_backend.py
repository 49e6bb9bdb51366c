"""A web server that answers with its name, and fails in the way that a request's query asks for.

Usage: recipes_backend.py NAME PORT. It appends a line for each request to /root/requests.
"""

import os
import signal
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

NAME, PORT = sys.argv[1], int(sys.argv[2])


def peer_id():
    """Returns the ID of the peer's process. This server's own parent is the peer's supervisor."""
    with open(f"/proc/{os.getppid()}/status") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("PPid:"))


def fail(fault):
    if fault in ("kill-peer", "hang-both"):
        os.kill(peer_id(), signal.SIGKILL if fault == "kill-peer" else signal.SIGSTOP)
    if fault != "kill-peer":
        os.kill(os.getpid(), signal.SIGKILL if fault == "kill" else signal.SIGSTOP)
    # Another thread may take the signal, and this one must not answer in the meantime.
    time.sleep(3600)


class Handler(BaseHTTPRequestHandler):
    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        query = dict(parse_qsl(urlsplit(self.path).query))
        with open("/root/requests", "a") as log:
            log.write(f"{NAME} {self.command} {self.path}\n")
        if query.get("victim") == NAME:
            fail(query["fault"])
        time.sleep(float(query.get("seconds", 0)))
        while "until" in query and not os.path.exists(query["until"]):
            time.sleep(0.05)
        body = NAME.encode() + body
        # One write, so that a fault never leaves half a response.
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    do_GET = do_POST = do_PUT = answer


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def server_bind(self):
        """Binds without the base class's look-up of the host's name."""
        self.socket.bind(self.server_address)


Server(("", PORT), Handler).serve_forever()
