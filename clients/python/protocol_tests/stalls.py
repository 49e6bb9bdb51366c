"""Keeps a stall of the machine from changing the outcome of a test against real nodes."""

import logging
from unittest import mock

import long_leave

TIMEOUTS = {
    **long_leave.TIMEOUTS,
    # Otherwise `join` can return before the member has its first link.
    "aio.SETTLE_TIMEOUT": 15.0,
    # Otherwise a broadcast is lost if the receiver's link opens 3 seconds after it.
    "recent.KEEP_TIME": 30.0,
}


def is_reported(record):
    """Rejects the traceback that asyncio's debug mode logs when a prober abandons its TLS handshake."""
    is_accept_error = record.getMessage().startswith("Error on transport creation for incoming connection")
    return not (is_accept_error and record.exc_info and isinstance(record.exc_info[1], ConnectionError))


# The filter is permanent, because members that a class shares also accept connections between its tests.
logging.getLogger("asyncio").addFilter(is_reported)


def tolerate(test):
    """Lengthens the client's best-effort waits until the test ends."""
    for name, seconds in TIMEOUTS.items():
        patch = mock.patch(f"coterie.{name}", seconds)
        patch.start()
        test.addCleanup(patch.stop)
