"""Runs the work queue example with one fault: `faulty_queue_worker.py SIGNAL PLACE ARGUMENT...`.

At its first item, the worker sends itself the signal. PLACE is `handler`, or `commit` for the end of the transaction
that completes the item. The worker prints its log as lines of JSON.
"""

import json
import logging
import signal
import sys

import work_queue

SIGNAL, PLACE = signal.Signals[sys.argv.pop(1)], sys.argv.pop(1)



class Report(logging.Handler):
    def emit(self, record):
        print(json.dumps(record.getMessage()), flush=True)


class FaultyStore(work_queue.Store):
    has_failed = False

    def complete(self, *arguments):
        if PLACE == "handler":
            self.fail()
        self.connection.set_trace_callback(lambda statement: statement == "COMMIT" and self.fail())
        super().complete(*arguments)

    def fail(self):
        if not self.has_failed:
            self.has_failed = True
            signal.raise_signal(SIGNAL)


work_queue.log.addHandler(Report())
work_queue.Store, work_queue.LOCK_TIMEOUT = FaultyStore, 0.2
work_queue.main()
