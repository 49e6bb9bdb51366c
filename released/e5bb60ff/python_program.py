"""A program written against the Python client of e5bb60ff: `python_program.py SEED_LIST [TOKEN_FILE]`.

This file is frozen. It uses every public name that f8074e71 lacked, and exits with an error if one does not work.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import coterie
import coterie.aio

TIMEOUT = 30.0
ROOT = Path(__file__).resolve().parents[2]
PROGRAM = os.path.abspath(os.environ.get("COTERIE_TESTED_PROGRAM") or ROOT / "target/debug/coterie")
WEB = coterie.ServiceInstance("web", 80)


def raises(error, call):
    try:
        call()
    except error:
        return True
    return False


def run(*arguments):
    """Runs a command in the directory of the seed list, which also has the seeds' keys."""
    options = {"cwd": Path(sys.argv[1]).parent, "capture_output": True, "text": True, "timeout": 2 * TIMEOUT}
    return subprocess.run([PROGRAM, *arguments, "--config", sys.argv[1]], check=False, **options)


def reasons(member):
    return [it.instance.reason for it in member.catalog().endpoints("web") if it.member.address == member.address]


def use_drains(member, refusing):
    assert run("drain", refusing.address).returncode == 1
    with member.election("cron").campaign(TIMEOUT) as leadership:
        run("drain", member.address, "--resign", "--timeout", "1s")
        assert leadership.lost(TIMEOUT) == "drained"
    assert run("drain", member.address, "--undo").returncode == 0
    member.election("cron").campaign(TIMEOUT).resign(TIMEOUT)


async def use_asyncio(options) -> None:
    async with await coterie.aio.join(**options, pause_tolerance=0.5, accept_changes_from="anywhere") as member:
        await member.register(WEB, TIMEOUT)
        await member.set_instance_health("web", "degraded", TIMEOUT, reason="slow")
        assert reasons(member) == ["slow"]


def main() -> None:
    token = Path(sys.argv[2]) if len(sys.argv) > 2 else None
    options = {"seeds": Path(sys.argv[1]), "token": token, "timeout": TIMEOUT}
    assert raises(ValueError, lambda: coterie.join(**options, pause_tolerance=61))
    assert raises(ValueError, lambda: coterie.join(**options, accept_changes_from="everywhere"))
    with (
        coterie.join(**options, pause_tolerance=6, accept_changes_from="host") as member,
        coterie.join(**options, accept_changes_from="nowhere") as refusing,
    ):
        member.register(WEB, TIMEOUT)
        member.set_instance_health("web", "unhealthy", TIMEOUT, reason="disk full")
        assert reasons(member) == ["disk full"]
        use_drains(member, refusing)
    asyncio.run(use_asyncio(options))
    print(Path(coterie.__file__).parents[1])


if __name__ == "__main__":
    main()
