"""An event loop in a background thread, for the blocking API."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from . import process
from .errors import LeftError

T = TypeVar("T")

STOP_TIMEOUT = 10.0
"""Seconds that `stop` waits for the thread."""

FINISH_TIMEOUT = 2.0
"""Seconds that pending calls get to return when the loop stops, and again after they are cancelled."""

Cleanup = Callable[[], Coroutine[Any, Any, None]]


class StoppedError(LeftError):
    """The event loop does not run any more."""


class LoopThread:
    """Runs coroutines for other threads. Every call returns or raises when the loop stops."""

    def __init__(self) -> None:
        self._process = process.current()
        self._lock = threading.RLock()
        self._is_stopping = False
        self._cleanup: Cleanup | None = None
        created: concurrent.futures.Future[asyncio.AbstractEventLoop] = concurrent.futures.Future()
        self._thread = threading.Thread(target=self._main, args=(created,), name="coterie", daemon=True)
        self._thread.start()
        self.loop = created.result()

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Waits for the result of `work`, which sets its own deadline. Cancels it if the caller is interrupted."""
        future = self._submit(work)
        try:
            return future.result()
        except concurrent.futures.CancelledError:
            raise StoppedError from None
        finally:
            future.cancel()

    def wait(self, work: Coroutine[Any, Any, object], timeout: float) -> None:
        """Starts `work` unless the loop has stopped, and waits for at most `timeout` seconds. The work continues."""
        with contextlib.suppress(StoppedError, concurrent.futures.CancelledError, concurrent.futures.TimeoutError):
            future = self._submit(work)
            if threading.current_thread() is not self._thread:
                future.result(min(timeout, threading.TIMEOUT_MAX))

    def stop(self, cleanup: Cleanup | None = None) -> None:
        """Runs `cleanup` and ends the thread. After `STOP_TIMEOUT` it returns and lets the thread finish alone."""
        if not self._is_running():
            return
        with self._lock:
            if not self._is_stopping:
                self._is_stopping, self._cleanup = True, cleanup
                self.loop.call_soon_threadsafe(self.loop.stop)
        if threading.current_thread() is not self._thread:
            self._thread.join(STOP_TIMEOUT)

    def _is_running(self) -> bool:
        """A forked child has no loop thread, but after a fork in C, `is_alive` does not know that."""
        return self._process.is_current and self._thread.is_alive()

    def _submit(self, work: Coroutine[Any, Any, T]) -> concurrent.futures.Future[T]:
        # A forked child may have inherited the lock while it was held.
        if self._is_running():
            with self._lock:
                if not self._is_stopping:
                    return asyncio.run_coroutine_threadsafe(work, self.loop)
        work.close()
        raise StoppedError

    def _main(self, created: concurrent.futures.Future[asyncio.AbstractEventLoop]) -> None:
        try:
            # gevent's selector works only in the native thread that has created it.
            loop = asyncio.new_event_loop()
        except BaseException as error:
            return created.set_exception(error)
        created.set_result(loop)
        try:
            loop.run_forever()
            loop.run_until_complete(self._finish())
        finally:
            loop.close()

    async def _finish(self) -> None:
        try:
            if self._cleanup is not None:
                await self._cleanup()
        finally:
            if pending := asyncio.all_tasks() - {asyncio.current_task()}:
                _, pending = await asyncio.wait(pending, timeout=FINISH_TIMEOUT)
            for task in pending:
                task.cancel()
            if pending:
                await asyncio.wait(pending, timeout=FINISH_TIMEOUT)
