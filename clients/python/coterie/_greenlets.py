"""Lets greenlets wait for native operations. All greenlets of a thread share one descriptor."""

from __future__ import annotations

import contextlib
import importlib
import itertools
import select
import weakref
from collections.abc import Callable, Iterator
from typing import Any

from ._errors import ForkedError
from ._native import Bell

IDLE_INTERVAL = 1.0
"""Seconds after which the dispatcher checks whether a greenlet still waits."""

_MODULES = {
    "gevent.select": ("gevent", "gevent.hub", "gevent.lock"),
    "eventlet.green.select": ("eventlet", "eventlet.hubs", "eventlet.semaphore"),
}
"""The modules that have `spawn`, `get_hub` and `Semaphore`, by the module of the patched `select`."""


class Dispatcher:
    """The waiting greenlets of one hub. While there are any, a further greenlet watches the bell and wakes them."""

    def __init__(self, spawn: Any, semaphore: Any, wait_until_readable: Callable[[int, float], None]) -> None:
        self.bell = Bell(True)
        self._spawn, self._semaphore, self._wait_until_readable = spawn, semaphore, wait_until_readable
        self._keys = itertools.count()
        self._waiters: dict[int, Any] = {}
        self._is_running = False

    @contextlib.contextmanager
    def waiter(self) -> Iterator[tuple[int, Callable[[float], None]]]:
        """Yields a key, and a function that sleeps until the bell rings with that key or its seconds have passed."""
        key = next(self._keys)
        rung = self._waiters[key] = self._semaphore(0)

        def sleep(seconds: float) -> None:
            if not self._is_running:
                self._spawn(self._run)
                self._is_running = True
            rung.acquire(timeout=seconds)

        try:
            yield key, sleep
        finally:
            del self._waiters[key]

    def _run(self) -> None:
        try:
            # Unlike a thread, a greenlet continues in a forked child.
            with contextlib.suppress(ForkedError):
                while self._waiters:
                    self._wait_until_readable(self.bell.fileno(), IDLE_INTERVAL)
                    self._wake(self.bell.take())
        finally:
            # If the program has killed this greenlet, the next waiter starts another.
            self._is_running = False
            self._wake(list(self._waiters))

    def _wake(self, keys: list[int]) -> None:
        for key in keys:
            if (rung := self._waiters.get(key)) is not None:
                rung.release()


_dispatchers: weakref.WeakKeyDictionary[Any, Dispatcher] = weakref.WeakKeyDictionary()


def dispatcher(wait_until_readable: Callable[[int, float], None]) -> Dispatcher | None:
    """Returns the dispatcher of this thread, or None unless gevent or eventlet has patched `select`."""
    if (names := _MODULES.get(select.select.__module__)) is None:
        return None
    library, hubs, locks = map(importlib.import_module, names)
    hub = hubs.get_hub()
    if (found := _dispatchers.get(hub)) is None or found.bell.is_inherited():
        found = _dispatchers[hub] = Dispatcher(library.spawn, locks.Semaphore, wait_until_readable)
    return found
