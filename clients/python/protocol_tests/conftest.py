"""Settings for pytest-xdist."""

import shlex
import sys

import pytest


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_setupnodes(specs):
    """Passes `-X dev` on to the workers. PYTHONDEVMODE would also change every program that a test starts."""
    if sys.flags.dev_mode:
        for spec in specs:
            spec.python = shlex.join([sys.executable, "-X", "dev"])
