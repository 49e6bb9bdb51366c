"""Frames and their JSON: docs/reference/wire.md is the whole of it."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import json
import ssl
import time
from typing import Any, Iterable, Mapping, Optional, Union

from . import progress, seed_list, sockets, streams

FRAME_BYTES_MAX = 2 << 20
WAITING_BYTES_MAX = 8 << 20
"""What may wait for another program to read it. More, and the connection is over."""

CONTENT_BYTES_MAX = 1 << 20
"""Longest message, as the nodes take it."""

DRAIN_TIME_MAX = 5.0
"""Seconds that who speaks waits for a neighbour that does not read."""

CLOSE_TIMEOUT = 1.0
"""Seconds that a closed connection gets to send its buffer and to end TLS, before it is aborted."""

SLOW_FRAME_TIME = 0.1
"""Seconds after a frame from which further bytes show a slow one. It exceeds the resolution of the kernel's clock."""

ADDRESS_LENGTH_MAX = 260
"""The longest host name with a port. It bounds the size of the tables that keep a number of received addresses."""

NESTING_MAX = 128
"""The maximum depth of arrays and objects in a message that is forwarded."""

INVALID_MESSAGE = (AttributeError, KeyError, OverflowError, RecursionError, TypeError, ValueError)
"""The exceptions that handling a malformed message can raise. They close the sender's connection."""

Json = Mapping[str, Any]


def split(address: str) -> tuple[str, int]:
    """The IP or name, and the port."""
    host, colon, port = address.rpartition(":")
    if not colon or not port.isdecimal() or int(port) > 65535:
        raise ValueError(f"invalid address {address!r}: expected host:port, such as 10.0.0.1:5011")
    return host.strip("[]"), int(port)


def seeds(entries: Iterable[str]) -> dict[str, Optional[str]]:
    """The addresses of seeds, and their keys if they have any. An entry is `ip:port`, or a line of a seed list: `ip,port,key`,
    a comment, or nothing."""
    return seed_list.parse(entries)


def join(ip: str, port: int) -> str:
    return f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"


def place(prefix: str, address: str) -> dict[str, Union[str, int]]:
    """The two fields of an address."""
    ip, port = split(address)
    return {f"{prefix}ip": ip, f"{prefix}port": port}


def at(message: Json, prefix: str = "") -> str:
    """The address in two fields. Raises `ValueError` if it could not be dialled or sent."""
    address = join(message[f"{prefix}ip"], message[f"{prefix}port"])
    if len(address) > ADDRESS_LENGTH_MAX:
        raise ValueError(f"an address has {len(address)} characters; the limit is {ADDRESS_LENGTH_MAX}")
    # The resolver encodes a host in this way.
    split(address)[0].encode("idna")
    return address


def unsigned(value: Any) -> int:
    """Returns a received number. Raises `ValueError` if it is outside the 64 bits of the protocol's numbers."""
    number = int(value)
    if not 0 <= number < 1 << 64:
        raise ValueError(f"{value!r} is not an unsigned 64-bit number")
    return number


def text(value: object) -> str:
    """Returns a received string. Raises `ValueError` if it is not valid Unicode, so that it could not be sent."""
    return str(value).encode().decode()


def digest(content: str) -> str:
    return hashlib.sha256(content.encode()).hexdigest()


def identity(origin: str, incarnation: int, sequence: int, content: Union[str, bytes]) -> str:
    """Of a message that is numbered, so that the same words may be said twice."""
    name = origin.encode()
    numbers = incarnation.to_bytes(8, "big") + sequence.to_bytes(8, "big")
    payload = content if isinstance(content, bytes) else content.encode()
    return hashlib.sha256(len(name).to_bytes(8, "big") + name + numbers + payload).hexdigest()


def named(gossip: Json) -> str:
    """The identity of a message, which follows from what it says. Whoever gives it another is not listened to."""
    content, sequence = gossip["content"], gossip.get("seq") or 0
    name = identity(at(gossip, "origin_"), gossip["incarnation"], sequence, content) if sequence else digest(content)
    if gossip.get("id", name) != name:
        raise ValueError(f"message ID {gossip['id']!r} does not match the message's content")
    return name


def encode(message: Json) -> bytes:
    """Returns the payload of a frame. Raises `ValueError` if a string is not valid Unicode."""
    return json.dumps(message, ensure_ascii=False).encode()


def decode(payload: bytes) -> Json:
    """Returns the message of a frame. Raises one of `INVALID_MESSAGE` if it is not a JSON object."""
    message = json.loads(payload)
    if not isinstance(message, dict):
        raise ValueError("the frame is not a JSON object")
    return message


def frame(message: Json) -> bytes:
    """Returns a whole frame."""
    payload = encode(message)
    return len(payload).to_bytes(4, "big") + payload


def check_forwardable(message: Json) -> None:
    """Raises `ValueError` if `encode` could fail later. Its own limit on nesting depends on the caller's stack."""
    encode(message)
    level: list[Any] = [message]
    for _ in range(NESTING_MAX):
        values = (value for it in level for value in (it if isinstance(it, list) else it.values()))
        level = [value for value in values if isinstance(value, (list, dict))]
        if not level:
            return
    raise ValueError(f"the message has more than {NESTING_MAX} levels of nesting")


class Connection:
    """One connection with a node."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self._loop = asyncio.get_running_loop()
        self._socket = writer.get_extra_info("socket")
        # A TLS transport forgets the addresses when its connection is lost.
        self._local, self._remote = writer.get_extra_info("sockname"), writer.get_extra_info("peername")
        self._draining = asyncio.Lock()
        """Before Python 3.10.8, only one task may wait in a writer's `drain`."""
        self.is_closed = False
        self.has_timed_out = False
        """Whether the kernel has given up its retransmissions."""
        self.heard_at = time.monotonic()
        """When the latest frame arrived."""
        self.written_at = self.heard_at
        self.frame_bytes = 0
        """The length of the latest frame's payload."""
        self._is_within_frame = False
        """Whether only that length has been read. A cancelled `hear` can then be repeated."""
        self._payload = bytearray()
        """The part of that frame's payload that has arrived."""
        self._read_bytes = self._written_bytes = 0
        self._read_at = self.heard_at
        # Some event loops accept connections without calling the listener's `accept`.
        sockets.track(self)

    def fileno(self) -> int:
        return -1 if self._socket is None or self._writer.is_closing() else int(self._socket.fileno())

    def _is_lost(self) -> bool:
        """Returns whether asyncio has closed the socket. In Python 3.10, a TLS transport then does not report that it is
        closing, and most of its methods raise `AttributeError`."""
        return self._socket is not None and self._socket.fileno() == -1

    def _is_writable(self) -> bool:
        return not (self.is_closed or self._writer.is_closing() or self._is_lost())

    def hosts(self) -> tuple[str, str]:
        """Returns the IP addresses of this end and of the other."""
        return self._local[0], self._remote[0]

    def remote(self) -> object:
        """Returns the socket address of the other end."""
        return self._remote

    @classmethod
    async def open(cls, address: str, timeout: float, tls: Optional[ssl.SSLContext] = None) -> Connection:
        """Connects. TCP and TLS each get `timeout` seconds, because each takes a round trip."""
        host, port = split(address)
        connected = await asyncio.wait_for(sockets.connect(host, port), timeout)
        is_owned = True

        async def start() -> Connection:
            nonlocal is_owned
            is_owned = False
            return cls(*await streams.outbound(connected, tls, host))

        try:
            return await asyncio.wait_for(start(), timeout)
        except OSError as error:
            # The traceback would keep the stream in a cycle, as `streams` explains.
            raise error.with_traceback(None)
        finally:
            # A cancellation can precede the start of the transport, which otherwise closes the socket.
            if is_owned:
                connected.close()

    def certificate(self) -> Optional[bytes]:
        """What the other end has shown, where it speaks TLS."""
        shown: Optional[bytes] = self._writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
        return shown

    def say(self, kind: str, *places: Json, **fields: Any) -> None:
        """Sends a message that is made of these fields. Of one that has ended nothing is said: its reader notices."""
        message: dict[str, Any] = {"type": kind}
        for fields_of_place in places:
            message.update(fields_of_place)
        message.update((key, value) for key, value in fields.items() if value is not None)
        self.write(frame(message))

    def write(self, frames: bytes) -> None:
        """Sends whole frames."""
        if not frames or not self._is_writable():
            return
        self._writer.write(frames)
        self._written_bytes += len(frames)
        self.written_at = time.monotonic()
        if self.backlog() > WAITING_BYTES_MAX:
            self._abort()

    def backlog(self) -> int:
        """Returns the bytes that wait to be sent."""
        return self._writer.transport.get_write_buffer_size() if self._is_writable() else 0

    def traffic(self) -> progress.Traffic:
        """Returns the kernel's counters, or else those of the stream, which advance by whole TLS records."""
        if self.fileno() != -1 and (counted := progress.kernel_traffic(self._socket)):
            return counted
        unsent = self.backlog()
        return progress.Traffic(self._read_bytes, self._read_at, self._written_bytes - unsent, unsent)

    def partly_heard_at(self) -> Optional[float]:
        """Returns when the latest bytes of a slow frame arrived, or None if there is no such frame."""
        slow_from = self.heard_at + SLOW_FRAME_TIME
        if time.monotonic() > slow_from and (received_at := self.traffic().received_at) > slow_from:
            return received_at
        return None

    async def drain(self) -> bool:
        """Waits while the other end has much to read. Returns False after a timeout or an error."""

        async def wait() -> None:
            async with self._draining:
                await self._writer.drain()

        try:
            await asyncio.wait_for(wait(), DRAIN_TIME_MAX)
        except (OSError, asyncio.TimeoutError) as error:
            streams.drop_traceback(error)
            return False
        return True

    async def hear(self) -> Optional[Json]:
        """The next message; none when the connection has ended. The caller bounds this wait by calling `close`."""
        payload = await self.read_frame()
        try:
            return None if payload is None else decode(payload)
        except INVALID_MESSAGE:
            return None

    async def read_frame(self) -> Optional[bytes]:
        """Returns the payload of the next frame, or None when the connection has ended."""
        try:
            if not self._is_within_frame:
                self.frame_bytes = int.from_bytes(await self._reader.readexactly(4), "big")
                self._is_within_frame = True
            if self.frame_bytes > FRAME_BYTES_MAX:
                return None
            while missing := self.frame_bytes - len(self._payload):
                if not (part := await self._reader.read(missing)):
                    return None
                self._payload += part
                self._read_bytes += len(part)
                self._read_at = time.monotonic()
            payload, self._payload = bytes(self._payload), bytearray()
            self._is_within_frame = False
        except (OSError, EOFError, ValueError) as error:
            self.has_timed_out = getattr(error, "errno", None) in (errno.ETIMEDOUT, errno.EHOSTUNREACH, errno.ENETUNREACH)
            streams.drop_traceback(error)
            return None
        except AttributeError:
            # A reader whose buffer was full tries to resume its transport.
            if not self._is_lost():
                raise
            return None
        self.heard_at = time.monotonic()
        return None if self.is_closed else payload

    def close(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            self._writer.close()
            # asyncio keeps the socket until its buffer is sent, which never happens on a dead connection.
            self._loop.call_later(CLOSE_TIMEOUT, self._abort)

    def abort(self) -> None:
        """Closes at once. `close` lets TLS wait for the other end's last message."""
        self.close()
        self._abort()

    def _abort(self) -> None:
        # Some Python versions raise an error if a transport is aborted after it has released its socket.
        if self._socket is not None and self._socket.fileno() != -1:
            self._writer.transport.abort()

    async def end(self) -> None:
        """Waits until it is closed. Whoever speaks TLS says goodbye, and not everybody answers."""
        try:
            await asyncio.wait_for(self._writer.wait_closed(), CLOSE_TIMEOUT)
        except (OSError, asyncio.TimeoutError) as error:
            streams.drop_traceback(error)
            self._abort()
