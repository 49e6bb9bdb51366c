"""Gives the members of a test process more time to leave, so that a stalled seed cannot turn a leave into a death."""

import coterie.aio
import coterie.loop_thread
import coterie.process


def allow():
    coterie.aio.LEAVE_TIMEOUT = 15.0
    coterie.loop_thread.STOP_TIMEOUT = coterie.process.EXIT_TIMEOUT = 20.0
