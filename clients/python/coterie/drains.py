"""Serves `coterie drain` on the member's port. The Rust twin is `peer/src/tokio_shell/node/operator.rs`.

TLS does not authenticate an inbound connection here, so in a secure cluster a seed's key signs the request or its
permit.
"""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import secrets
from typing import TYPE_CHECKING

from . import resolver, signing, wire
from .denials import DenialLog
from .errors import DeadlineError, LeftError, RejectedError, UnsupportedError
from .features import Features

if TYPE_CHECKING:
    from .closed import Guard

LOOKUP_TIMEOUT = 3.0
"""Seconds for the lookup of a seed's name."""

CHALLENGE_TIME_MAX = 30.0
"""Seconds after a challenge within which the permit must arrive."""

REASON_BYTES_MAX = 80

_INVALID_PERMIT = "no current seed has signed the permit for this request, or it has expired; retry"

_NOT_ALLOWED = 'its program does not allow a drain; pass accept_changes_from="host" to `join`'

_NEEDS_KEY = (
    "in a secure cluster this request needs a seed's key; run coterie on a seed's host, with --key-file if the key is "
    "not in the current directory or beside the seed list; a token from `coterie token --drain` also allows it"
)

_log = logging.getLogger("coterie")


async def _has_ip(seed: str, ip: str) -> bool:
    """Without an answer of the name server, only the seed's last working address counts."""
    try:
        return any(it.ip == ip for it in await asyncio.wait_for(resolver.resolve(*wire.split(seed)), LOOKUP_TIMEOUT))
    except ValueError:
        return False
    except (OSError, asyncio.TimeoutError):
        working = resolver.last_working(*wire.split(seed))
        return working is not None and working.ip == ip


async def _is_seed_host(ip: str, seeds: list[str]) -> bool:
    checks = [asyncio.ensure_future(_has_ip(seed, ip)) for seed in seeds]
    try:
        for result in asyncio.as_completed(checks):
            if await result:
                return True
        return False
    finally:
        for check in checks:
            check.cancel()


class _DeniedError(RejectedError):
    """The credential or the source does not allow the request."""


def _action(request: wire.Json) -> str:
    """Returns the name of the change in logs and permits."""
    if request["draining"] is not True:
        return "undo_drain"
    return "drain_and_resign" if request["resigns"] is True else "drain"


class Drains:
    KINDS = ("COTERIE_DRAIN", "COTERIE_CHALLENGE_REQUEST")

    def __init__(self, member: Features, guard: Guard | None) -> None:
        self._member, self._extension, self._guard = member, member._extension, guard
        self._denials = DenialLog()
        self._source = self._extension.options.accept_changes_from or ("nowhere" if guard is None else "anywhere")

    async def serve(self, connection: wire.Connection, request: wire.Json, run_id: int) -> None:
        """Answers one request, after its commit. A challenge applies to the next message on its connection."""
        if request["type"] == "COTERIE_DRAIN":
            await self._serve_drain(connection, request, run_id, None)
            return
        nonce = secrets.randbits(64)
        connection.say("COTERIE_CHALLENGE", nonce=nonce)
        try:
            following = await asyncio.wait_for(connection.hear(), CHALLENGE_TIME_MAX)
        except asyncio.TimeoutError:
            following = None
        if following is None:
            connection.close()
        else:
            await self._serve_drain(connection, following, run_id, nonce)

    async def _serve_drain(self, connection: wire.Connection, request: wire.Json, run: int, nonce: int | None) -> None:
        action, (local, remote) = _action(request), connection.hosts()
        campaigns: dict[str, bool] = {}
        for campaign in self._extension.elections.campaigns:
            campaigns[campaign.election] = campaigns.get(campaign.election) or campaign.leader is not None
        try:
            if self._source == "nowhere":
                raise _DeniedError(_NOT_ALLOWED)
            if self._extension.own != signing.parse_id(request):
                raise RejectedError("this member is rejoining; retry when it has joined")
            actor = self._identify(request, remote, run, nonce)
            await self._check_host(local, remote)
            reason = signing.short_line(str(request.get("reason") or ""), REASON_BYTES_MAX)
            await self._commit(action != "undo_drain", action == "drain_and_resign", actor, reason)
        except (DeadlineError, LeftError, RejectedError, UnsupportedError) as error:
            if isinstance(error, _DeniedError):
                self._denials.record(remote, action, str(error))
            connection.say("COTERIE_DRAINED", error=str(error))
        else:
            connection.say("COTERIE_DRAINED", campaigns=campaigns)

    def _seeds(self) -> list[str]:
        return self._extension.sync.seeds.announced or list(self._extension.sync.seeds.initial)

    def _identify(self, request: wire.Json, remote: str, run_id: int, nonce: int | None) -> str:
        """Checks the signature of the request or of its permit. Returns the requester as the history names it."""
        if self._guard is None:
            return remote
        own, proof, operator = signing.parse_id(request), str(request.get("proof")), str(request.get("operator"))
        if nonce is None:
            signed = signing.drain(own, run_id, request["draining"] is True, request["resigns"] is True)
        else:
            signed = signing.permit(own, run_id, nonce, _action(request), operator)
        if not self._guard.is_signed_by_seed(proof, signed, self._seeds()):
            raise _DeniedError(_NEEDS_KEY if nonce is None else _INVALID_PERMIT)
        key = bytes.fromhex(proof)[:32].hex()
        return f"{remote} with the key {key}" if nonce is None else f"{operator} from {remote}"

    async def _check_host(self, local: str, remote: str) -> None:
        is_local = remote == local or ipaddress.ip_address(remote).is_loopback
        needs_seed_host = self._source == "host" and not is_local
        if needs_seed_host and not await _is_seed_host(remote, self._seeds()):
            raise _DeniedError(
                f"this member does not accept changes from {remote}; run coterie on its host or a seed's host, or pass "
                "another `accept_changes_from` to `join`"
            )

    async def _commit(self, is_draining: bool, resigns: bool, actor: str, reason: str) -> None:
        claim = f"requested by {actor}: {reason}" if reason else f"requested by {actor}"
        extension = self._member._require_running("a drain")
        own, was_draining = extension.services, extension.services.is_draining
        _log.info("%s: %s %s", self._member.address, "drain" if is_draining else "end of the drain", claim)
        if is_draining != was_draining:
            own.set(own.services, is_draining)
            own.claims = {"": claim}
        elif reason or resigns:
            former_reason = "".join(own.claims.get("", "").partition(": ")[1:])
            own.claims = {"": claim if reason else claim + former_reason}
            own.send_again()
        extension.resigns |= resigns
        try:
            await self._member.set_draining(is_draining)
        except (RejectedError, UnsupportedError):
            # Otherwise the change would take effect much later, such as after an upgrade.
            own.set(own.services, was_draining)
            extension.poll()
            raise
        if own.is_draining != is_draining:
            raise RejectedError("a later request has replaced this change")
