"""Detects the libraries that replace threads with greenlets.

The member does not escape to a native thread. It shares locks and logging handlers with the program, and their patched
versions fail across native threads.
"""

from __future__ import annotations

import logging
import sys

_LIBRARIES = (
    ("gevent", "gevent.monkey", "is_module_patched", "threading", "gevent.get_hub().threadpool.apply"),
    ("eventlet", "eventlet.patcher", "is_monkey_patched", "thread", "eventlet.tpool.execute"),
)
"""The name, the module and function that report a patch, their name for threads, and the call for a native one."""

_log = logging.getLogger("coterie")


def warn_if_patched() -> None:
    for library, module, is_patched, threads, remedy in _LIBRARIES:
        check = getattr(sys.modules.get(module), is_patched, None)
        if check is not None and check(threads):
            _log.warning(
                "%s has replaced threads with greenlets, so the cluster removes this member if the program computes or "
                "blocks for a few seconds without yielding; call %s.sleep(0.001) often in such work, or run it with %s",
                library,
                library,
                remedy,
            )
