"""A simulated network in which all connections share one bandwidth in each direction."""

import asyncio
import json
from collections import Counter, deque
from types import SimpleNamespace

from coterie import wire

PACKET_BYTES = 1_400


class Direction:
    """Sends one packet of each waiting connection in turn. `rate` is in bytes per second, and 0 pauses it."""

    def __init__(self):
        self.rate, self.delay, self.carried = 1e9, 0.0, 0
        self._queues, self._in_flight, self._is_busy = {}, deque(), False

    def send(self, receive, data):
        self._queues.setdefault(receive, bytearray()).extend(data)
        if not self._is_busy:
            self._send_packet()

    def queued(self, receive):
        return len(self._queues.get(receive, b""))

    def discard(self, receive):
        self._queues.pop(receive, None)

    def _send_packet(self):
        loop, self._is_busy = asyncio.get_running_loop(), bool(self._queues)
        if self._is_busy and not self.rate:
            loop.call_later(0.1, self._send_packet)
        elif self._is_busy:
            receive = next(iter(self._queues))
            queue = self._queues.pop(receive)
            packet = bytes(queue[:PACKET_BYTES])
            del queue[:PACKET_BYTES]
            if queue:
                self._queues[receive] = queue
            self.carried += len(packet)
            self._in_flight.append(lambda: receive(packet))
            loop.call_later(len(packet) / self.rate + self.delay, lambda: self._in_flight.popleft()())
            loop.call_later(len(packet) / self.rate, self._send_packet)


class Stream:
    """Stands in for the stream writer of a `wire.Connection`. `on_request` gets what the client sends."""

    def __init__(self, network, on_request):
        self.network, self.on_request = network, on_request
        self.reader, self.transport, self.is_closed = asyncio.StreamReader(), self, False
        self._uploaded = bytearray()

    def answer(self, payload):
        """Sends a frame to the client. None closes the connection."""
        if payload is None:
            self.network.down.send(self._download, b"\xff" * 4)
        elif not self.is_closed:
            self.network.down.send(self._download, len(payload).to_bytes(4, "big") + payload.encode())

    def _download(self, packet):
        if not self.is_closed:
            self.reader.feed_data(packet)

    def _upload(self, packet):
        self._uploaded += packet
        while len(self._uploaded) >= (end := 4 + int.from_bytes(self._uploaded[:4], "big")):
            request = json.loads(self._uploaded[4:end])
            del self._uploaded[:end]
            self.network.requests[request["type"].removeprefix("COTERIE_")] += 1
            self.on_request(request)

    def write(self, data):
        self.network.up.send(self._upload, data)

    def get_write_buffer_size(self):
        return self.network.up.queued(self._upload)

    async def drain(self):
        while self.get_write_buffer_size():
            await asyncio.sleep(0.1)

    def close(self):
        self.is_closed = True
        self.reader.feed_eof()
        self.network.down.discard(self._download)
        self.network.up.discard(self._upload)

    def is_closing(self):
        return self.is_closed

    def get_extra_info(self, name): ...
    async def wait_closed(self): ...


class SlowNetwork:
    """Connects the client to model seeds."""

    def __init__(self, seeds):
        self.seeds, self.up, self.down = seeds, Direction(), Direction()
        self.streams, self.requests = [], Counter()

    def connect(self, address):
        model = self.seeds.connect(address)
        self.streams.append(stream := Stream(self, model.on_request))
        model.inbound = SimpleNamespace(put_nowait=stream.answer)
        return wire.Connection(stream.reader, stream)
