"""Keeps a member's exit statement at its witness, the peer on its host. The Rust twin is `common/src/net/witness.rs`.

The peer reports the statement when both the connection and the member's process have ended. A forked child cannot use
the member, so it closes its copy of the connection, and never opens another.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import socket
import struct
import sys
from collections.abc import Callable, Coroutine
from typing import Any

from . import process, sockets, tasks
from .view import MemberId

RETRY_PAUSE = (0.025, 1.0)
"""The first and the longest pause before a new connection, in seconds."""

ANSWER_TIMEOUT = 5.0
"""Seconds that the member waits for the peer's answer before it warns and tries again."""

LINE_BYTES_MAX = 512
"""The maximum length of an answer."""

_CLOSED = "the peer has closed the connection"

_log = logging.getLogger("coterie")

Prove = Callable[[bytes], str]
StartTask = Callable[[Coroutine[Any, Any, None]], "asyncio.Task[None]"]


def statement(cluster: str, member: MemberId, run_id: int, prove: Prove) -> str:
    """Returns the signed statement that a run has ended. `cluster` is the full ID, of 32 hexadecimal digits."""
    subject = f"{cluster} {member.address} {member.incarnation}"
    return f"{subject} {run_id} {prove(f'coterie: this run has ended {subject}'.encode())}"


def unsupported_cause() -> str | None:
    """Returns why this process can never pass a pidfd, or None."""
    if sys.platform == "linux" and hasattr(os, "pidfd_open"):
        try:
            os.close(os.pidfd_open(os.getpid()))
        except OSError as error:
            # A lack of descriptors or memory can pass.
            if error.errno not in (errno.EMFILE, errno.ENFILE, errno.ENOMEM):
                return f"`pidfd_open` needs Linux 5.4, and has failed: {error}"
        return None
    return "it needs Linux, and a build of Python that has `os.pidfd_open`"


class Witness:
    """The member's connection to the peer that listens at `path`."""

    def __init__(self, path: str, start_task: StartTask) -> None:
        self._path = path
        self._start_task = start_task
        self._process = process.current()
        self._run: tuple[str, MemberId, int] | None = None
        self._task: asyncio.Task[None] | None = None
        self.is_missing = False
        """Whether the latest connection has failed or ended."""

    def poll(self, cluster: str, member: MemberId, run_id: int, prove: Prove) -> None:
        """Gives the peer a new statement if the run or its cluster has changed."""
        run = (cluster, member, run_id)
        # `asyncio.run` cancels the task when it ends, but the member may still hand over its shards.
        is_running = self._task is not None and not self._task.done()
        if (is_running and run == self._run) or not self._process.is_current:
            return
        if self._task is not None:
            self._task.cancel()
        self._run, line = run, f"EXIT {statement(*run, prove)}\n".encode()
        work = tasks.keep_running(member.address, "the witness", lambda: self._keep_linked(member.address, line))
        self._task = self._start_task(work)

    def _is_current(self) -> bool:
        """A forked child may continue the event loop. Before Python 3.12, `wait_for` may also hide a cancellation."""
        return self._process.is_current and asyncio.current_task() is self._task

    async def _keep_linked(self, address: str, line: bytes) -> None:
        # An eager task starts before `poll` has stored it.
        await asyncio.sleep(0)
        pause = RETRY_PAUSE[0]
        while self._is_current():
            try:
                with sockets.connect_unix(self._path) as connection:
                    _send_with_pidfd(connection, line, self._process.pid)
                    await asyncio.wait_for(_read_answer(connection), ANSWER_TIMEOUT)
                    if not self._is_current():
                        return
                    self.is_missing, pause = False, RETRY_PAUSE[0]
                    _log.info("%s: the peer at %s is this member's witness", address, self._path)
                    while await asyncio.get_running_loop().sock_recv(connection, LINE_BYTES_MAX):
                        await asyncio.sleep(0)
                cause = _CLOSED
            except asyncio.TimeoutError:
                cause = "the peer does not answer"
            except OSError as error:
                cause = str(error)
            if not self.is_missing and self._is_current():
                self.is_missing = True
                _log.warning("%s: this member has no witness: %s: %s", address, self._path, cause)
            await asyncio.sleep(pause)
            pause = min(2 * pause, RETRY_PAUSE[1])


def _send_with_pidfd(connection: socket.socket, line: bytes, pid: int) -> None:
    """Opens a new pidfd each time. The program could close a stored one, and reuse its number for another process."""
    if sys.platform == "linux":
        pidfd = os.pidfd_open(pid)
        try:
            # `socket.send_fds` ignores its flags.
            rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack("i", pidfd))
            connection.sendmsg([line], [rights], socket.MSG_NOSIGNAL)
        finally:
            os.close(pidfd)


async def _read_answer(connection: socket.socket) -> None:
    """Raises `OSError` unless the peer accepts the statement."""
    answer = b""
    while b"\n" not in answer and len(answer) < LINE_BYTES_MAX:
        if not (part := await asyncio.get_running_loop().sock_recv(connection, LINE_BYTES_MAX - len(answer))):
            raise OSError(_CLOSED)
        answer += part
    text = answer.partition(b"\n")[0].decode(errors="replace")
    if text != "OK":
        raise OSError(text[6:] if text.startswith("ERROR ") else "another program than a peer answers")
