"""Runs the client in simulated time, with connections that stay in memory."""

import asyncio
import json
import selectors
import traceback
from unittest import mock

from coterie import progress, wire


class Clock(selectors.SelectSelector):
    """A selector that moves the time forward instead of waiting."""

    now = 1000.0

    def select(self, timeout=None):
        assert timeout is not None, "every task waits for ever"
        # Each iteration takes some time, because rounding can leave a deadline just ahead of the clock.
        self.now += max(timeout, 1e-6)
        return []


class Connection:
    """The client's end of a connection, in place of `wire.Connection`. `on_request` gets what the client sends."""

    def __init__(self, address, on_request):
        self.address, self.on_request = address, on_request
        self.is_closed = False
        self.inbound = asyncio.Queue()

    def remote(self):
        return self.address

    def traffic(self):
        """Frames take no time here, so there is never a transfer."""
        return progress.Traffic(0, 0.0, 0, 0)

    def say(self, kind, *places, **fields):
        message = {key: value for place in (*places, fields) for key, value in place.items()}
        if not self.is_closed:
            asyncio.get_running_loop().call_soon(self.on_request, json.loads(json.dumps({"type": kind, **message})))

    async def read_frame(self):
        payload = await self.inbound.get()
        return None if payload is None or self.is_closed else payload.encode()

    def close(self):
        self.is_closed = True
        self.inbound.put_nowait(None)

    def abort(self):
        self.close()

    async def end(self):
        pass


def run(work, connect):
    """Runs the coroutine `work`. `connect` takes an address, and returns a `Connection` or raises `OSError`."""
    clock, errors = Clock(), []

    async def listen(_family, address, *_):
        return mock.Mock(port=address[1], end_connections=mock.AsyncMock())

    async def dial(address, *_):
        return connect(address)

    with (
        mock.patch("time.monotonic", lambda: clock.now),
        mock.patch("time.clock_gettime", lambda _: clock.now),
        mock.patch("coterie.aio.Listener.start", listen),
        mock.patch.object(wire.Connection, "open", dial),
        # The client survives an unexpected exception, so only its log shows one.
        mock.patch("coterie.tasks._log.exception", lambda *_: errors.append(traceback.format_exc())),
    ):
        loop = asyncio.SelectorEventLoop(clock)
        # Debug mode would record a traceback for every callback.
        loop.set_debug(False)
        loop.set_exception_handler(lambda _, context: errors.append(context))
        try:
            loop.run_until_complete(work)
        finally:
            loop.close()
    assert not errors, errors
