"""A member that evaluates each line of its input, and prints the value as JSON: `remote_member.py OPTIONS_JSON`."""

import json
import logging
import pathlib
import signal
import sys

import coterie


class Recorder(logging.Handler):
    def emit(self, record):
        lines.append(record.getMessage())


def error_of(call, *arguments):
    try:
        call(*arguments)
    except (Exception, KeyboardInterrupt) as error:
        return f"{type(error).__name__}: {error}"


# The test may have been started with SIGINT ignored, which a child inherits.
signal.signal(signal.SIGINT, signal.default_int_handler)
lines = []
logging.getLogger("coterie").addHandler(Recorder())
logging.getLogger("coterie").setLevel(logging.INFO)
options = json.loads(sys.argv[1])
if "token_file" in options:
    options["token"] = pathlib.Path(options.pop("token_file"))
with coterie.join(timeout=30, **options) as member:
    print("null", flush=True)
    for line in sys.stdin:
        print(json.dumps(eval(line), default=str), flush=True)
