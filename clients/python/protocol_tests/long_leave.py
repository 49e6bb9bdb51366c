"""Gives the members of a test process more time to leave, so that a stalled seed cannot turn a leave into a death."""

import importlib

TIMEOUTS = {"aio.LEAVE_TIMEOUT": 15.0, "loop_thread.STOP_TIMEOUT": 20.0, "process.EXIT_TIMEOUT": 20.0}


def allow():
    for name, seconds in TIMEOUTS.items():
        module, constant = name.split(".")
        setattr(importlib.import_module(f"coterie.{module}"), constant, seconds)
