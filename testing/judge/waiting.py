"""Waits with a deadline, and the trial's background threads."""

import os
import threading
import time
import traceback
from collections.abc import Callable

POLL_SECONDS = 0.5


def wait_until(condition: Callable[[], object], seconds: float) -> bool:
    """Returns whether the condition has held within the time."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() >= deadline:
            return False
        time.sleep(POLL_SECONDS)
    return True


def repeat(task: Callable[[], object], pause_seconds: float) -> threading.Event:
    """Repeats the task in a thread until the returned event is set."""
    is_done = threading.Event()

    def run() -> None:
        try:
            while not is_done.wait(pause_seconds):
                task()
        except Exception:
            # A trial that has lost a measurement must not reach a verdict.
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=run, daemon=True).start()
    return is_done
