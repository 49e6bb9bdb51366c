"""Serves `coterie drain` on the member's port. The Rust twin is `peer/src/tokio_shell/node/operator.rs`.

TLS does not authenticate an inbound connection here, so in a secure cluster the operator signs the request.
"""

from __future__ import annotations

import asyncio
import ipaddress
import logging
from typing import TYPE_CHECKING

from . import resolver, signing, wire
from .errors import DeadlineError, LeftError, RejectedError, UnsupportedError
from .features import Features

if TYPE_CHECKING:
    from .closed import Guard

LOOKUP_TIMEOUT = 3.0
"""Seconds for the lookup of a seed's name."""

_NOT_ALLOWED = 'its program does not allow a drain; pass accept_changes_from="host" to `join`'

_NEEDS_KEY = (
    "in a secure cluster this request needs a seed's key; run coterie on a seed's host, with --key-file if the key is "
    "not in the current directory or beside the seed list"
)

_log = logging.getLogger("coterie")


async def _is_seed_host(ip: str, seeds: list[str]) -> bool:
    lookups = (asyncio.wait_for(resolver.resolve(*wire.split(seed)), LOOKUP_TIMEOUT) for seed in seeds)
    results = await asyncio.gather(*lookups, return_exceptions=True)
    return any(entry[4][0] == ip for found in results if not isinstance(found, BaseException) for entry in found)


class Drains:
    def __init__(self, member: Features, guard: Guard | None) -> None:
        self._member, self._extension, self._guard = member, member._extension, guard

    async def serve(self, connection: wire.Connection, request: wire.Json, run_id: int) -> None:
        """Answers one request, after its commit."""
        is_draining, resigns = request["draining"] is True, request["resigns"] is True
        local, remote = connection.hosts()
        campaigns: dict[str, bool] = {}
        for campaign in self._extension.elections.campaigns:
            campaigns[campaign.election] = campaigns.get(campaign.election) or campaign.leader is not None
        try:
            if self._extension.options.accept_changes_from == "nowhere":
                raise RejectedError(_NOT_ALLOWED)
            if (own := self._extension.own) != signing.parse_id(request) or own is None:
                raise RejectedError("this member is rejoining; retry when it has joined")
            key = self._check_key(str(request.get("proof")), signing.drain(own, run_id, is_draining, resigns))
            await self._check_host(local, remote)
            await self._commit(is_draining, resigns, f"requested by {remote}{key}")
        except (DeadlineError, LeftError, RejectedError, UnsupportedError) as error:
            connection.say("COTERIE_DRAINED", error=str(error))
        else:
            connection.say("COTERIE_DRAINED", campaigns=campaigns)

    def _seeds(self) -> list[str]:
        return self._extension.sync.seeds.announced or list(self._extension.sync.seeds.initial)

    def _check_key(self, proof: str, signed: bytes) -> str:
        """Returns the part of the claim that names the key."""
        if self._guard is None:
            return ""
        if not self._guard.is_signed_by_seed(proof, signed, self._seeds()):
            raise RejectedError(_NEEDS_KEY)
        return f" with the key {bytes.fromhex(proof)[:32].hex()}"

    async def _check_host(self, local: str, remote: str) -> None:
        is_local = remote == local or ipaddress.ip_address(remote).is_loopback
        needs_seed_host = self._extension.options.accept_changes_from == "host" and not is_local
        if needs_seed_host and not await _is_seed_host(remote, self._seeds()):
            raise RejectedError(
                f"this member does not accept changes from {remote}; run coterie on its host or a seed's host, or pass "
                "another `accept_changes_from` to `join`"
            )

    async def _commit(self, is_draining: bool, resigns: bool, claim: str) -> None:
        extension = self._member._require_running("a drain")
        own, was_draining = extension.services, extension.services.is_draining
        _log.info("%s: %s %s", self._member.address, "drain" if is_draining else "end of the drain", claim)
        if is_draining != was_draining:
            own.set(own.services, is_draining)
            own.claims = {"": claim}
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
