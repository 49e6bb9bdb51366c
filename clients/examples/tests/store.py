"""The example `fenced_store` behind a relay that records every write, and the checks of that record."""

import contextlib
import socket
import threading
from collections import Counter
from typing import NamedTuple

from processes import DEADLINE_SECONDS, ROOT

# A holder is settled when the store has received this many writes in a row from it, which takes a second.
SETTLED_WRITES = 10


class Write(NamedTuple):
    token: int
    signature: str
    is_stored: bool


class Store:
    def __init__(self, cluster, is_ipv6=False):
        process = cluster.start("store", ROOT / "target/debug/examples/fenced_store")
        self.port = int(process.wait_for_output(r"listening on .*:(\d+)\n")[1])
        host, family = ("[::1]", socket.AF_INET6) if is_ipv6 else ("127.0.0.1", socket.AF_INET)
        self.listener = cluster.enter_context(socket.create_server((host.strip("[]"), 0), family=family))
        self.address = f"{host}:{self.listener.getsockname()[1]}"
        self.writes = []
        threading.Thread(target=self.relay_all, daemon=True).start()

    def relay_all(self):
        """Serves one connection at a time, so that `writes` has the order in which the candidates connected."""
        with contextlib.suppress(OSError):
            while True:
                with self.listener.accept()[0] as client, contextlib.suppress(OSError):
                    self.relay(client)

    def relay(self, client):
        client.settimeout(1)
        line = client.makefile("rb").readline()
        if not line.endswith(b"\n"):
            return
        with socket.create_connection(("127.0.0.1", self.port), timeout=DEADLINE_SECONDS) as store:
            store.sendall(line)
            reply = store.makefile("rb").read()
        token, signature = line.decode().strip().split(" ", 1)
        self.writes.append(Write(int(token), signature, reply.startswith(b"stored")))
        client.sendall(reply)

    def settled(self):
        """Returns the last write if its sender is the only one that still writes, and the store accepts it."""
        last = self.writes[-SETTLED_WRITES:]
        return last[0] if len(last) == SETTLED_WRITES and len(set(last)) == 1 and last[0].is_stored else None

    def check(self):
        """Checks that a token has one holder, that tokens rise, and that no two holders overlap."""
        writes = list(self.writes)
        holders, last_tokens = {}, {}
        for token, signature, _ in writes:
            assert holders.setdefault(token, signature) == signature, f"token {token} has two holders"
            assert token >= last_tokens.get(signature, 0), f"the token {signature} fell to {token}"
            last_tokens[signature] = token
        # A holder can stall between its check of the deadline and its write, so one write can be late. It makes
        # the next check after that write. A second late write thus proves that a check passed while the
        # successor was at work. This argument needs no clock.
        for write, count in Counter(write for write in writes if not write.is_stored).items():
            assert count == 1, f"overlap: {count} writes {write.signature} with the old token {write.token}"
