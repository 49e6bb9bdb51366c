"""Distinguishes a slow connection from a dead one, by the bytes that it transfers."""

from __future__ import annotations

import contextlib
import socket
import struct
import sys
import time
from collections.abc import Callable
from typing import NamedTuple

RATE_MIN = 1024
"""The minimum average rate of a transfer, in bytes per second. The nodes require the same."""

LAG_RANGE = (10.0, 30.0)
"""The seconds by which a transfer may fall behind that rate: at its start, and at most. Each KiB adds a second."""

PAUSE_MAX = 15.0
"""Seconds for which a transfer may pause, because TCP delays its retransmissions on a congested link."""

TRANSFER_BYTES_MIN = 1 << 10
"""The bytes from which traffic counts as a transfer. A ping and its answers are smaller."""

_TCP_INFO = struct.Struct("=52xI64xQQ8xI")
"""The fields `last_data_recv`, `bytes_acked`, `bytes_received` and `notsent_bytes` of Linux's `struct tcp_info`."""


class Traffic(NamedTuple):
    """The counters of one connection, in bytes."""

    received: int
    received_at: float
    """When the latest byte arrived."""
    delivered: int
    unsent: int

    def moved_since(self, earlier: Traffic) -> int:
        """Returns the bytes of progress in both directions."""
        return self.received - earlier.received + self.uploaded_since(earlier)

    def uploaded_since(self, earlier: Traffic) -> int:
        """Returns the bytes of an upload. The kernel of a hung process acknowledges pings, so only a queue counts."""
        return self.delivered - earlier.delivered if earlier.unsent else 0


def kernel_traffic(connected: socket.socket | None) -> Traffic | None:
    """Returns the kernel's counters, if it has them. They show progress within a TLS record and the send buffer."""
    if sys.platform == "linux" and connected is not None:
        with contextlib.suppress(OSError, struct.error):
            info = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            idle_ms, delivered, received, unsent = _TCP_INFO.unpack(info)
            # An emulated kernel may leave these fields at zero.
            if received or delivered:
                return Traffic(received, time.monotonic() - idle_ms / 1000, delivered, unsent)
    return None


class Deadline:
    """The deadline of a frame that may be large, or may wait behind a transfer in either direction."""

    def __init__(self, traffic: Callable[[], Traffic]) -> None:
        self.started_at = self._polled_at = self._moved_at = time.monotonic()
        self._traffic, self._last = traffic, traffic()
        self._bytes = 0
        self._lag = 0.0

    def poll_expired(self, timeout: float) -> bool:
        """Returns whether `timeout` has passed and no transfer is progressing. Call it periodically."""
        now, last, self._last = time.monotonic(), self._last, self._traffic()
        moved = self._last.moved_since(last)
        self._bytes += moved
        self._lag = max(0.0, self._lag + now - self._polled_at - moved / RATE_MIN)
        self._polled_at, self._moved_at = now, now if moved else self._moved_at
        if now - self.started_at <= timeout:
            return False
        lag_max = min(LAG_RANGE[0] + self._bytes / RATE_MIN, LAG_RANGE[1])
        return self._bytes < TRANSFER_BYTES_MIN or self._lag >= lag_max or now - self._moved_at >= PAUSE_MAX
