"""The tags and services that a member wants to have. It requests them until they are committed, and after a rejoin."""

from __future__ import annotations

import logging
import math
import time
import weakref
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from . import signing
from .catalog import Advertisement, Service
from .history import Details
from .view import MemberId
from .waiting import Resend

REJECTED_RETRY = 60.0
"""Seconds before a rejected request is sent again. The cluster may have capacity or a higher version by then."""

_log = logging.getLogger("coterie")


@dataclass(eq=False)
class TagsCall:
    """A call that waits for its tags."""

    tags: Mapping[str, str]
    refusal: Exception | None = None


@dataclass(eq=False)
class ServiceCall:
    """A call that waits for the update with `sequence`. It advertises the service `name`, if it has one."""

    name: str | None
    sequence: int
    refusal: Exception | None = None
    rejection: Exception | None = None
    """Why the seeds have rejected a whole update that contains the call."""


class OwnTags:
    def __init__(self, tags: Mapping[str, str]) -> None:
        self.desired = tags
        """The program's tags, together with the fixed ones that they lack."""
        self.error: Exception | None = None
        self.resend = Resend()
        self._fixed: Mapping[str, str] | None = None
        """The tags that the token fixes, or None if no seed has announced a scope."""
        self._previous = tags
        """The tags to return to if the token forbids the desired ones."""
        self._accepted = tags
        """The last desired tags that the seeds have committed."""
        self._calls: weakref.WeakSet[TagsCall] = weakref.WeakSet()

    def set(self, tags: Mapping[str, str]) -> TagsCall:
        self._previous = self.desired
        self._replace(tags)
        self._calls.add(call := TagsCall(tags))
        return call

    def _replace(self, tags: Mapping[str, str]) -> None:
        self.desired, self.error = self._with_fixed(tags), None
        self.resend.stop()

    def _with_fixed(self, tags: Mapping[str, str]) -> Mapping[str, str]:
        return {**(self._fixed or {}), **tags}

    def for_registration(self) -> Mapping[str, str]:
        """Returns the tags to register with. A tag beyond the scope would keep the member from rejoining."""
        return self.desired if self._fixed is None else self._accepted

    def on_scope(self, fixed: Mapping[str, str]) -> None:
        self._fixed = fixed
        self.desired = self._with_fixed(self.desired)

    def on_forbidden(self, tags: Mapping[str, str], error: Exception) -> None:
        """Returns to the previous tags, because the token will never allow `tags`."""
        for call in self._calls:
            if self._with_fixed(call.tags) == tags:
                call.refusal = error
        if tags == self.desired:
            _log.warning("this member keeps its previous tags: %s", error)
            self._replace(self._previous)
            self._previous = self._accepted

    def on_rejected(self, tags: Mapping[str, str], error: Exception) -> None:
        if tags == self.desired:
            self.error = error
            self.resend.start(REJECTED_RETRY)

    def poll(self, committed: Details) -> None:
        """Makes a request due while the view has other tags than the desired ones."""
        if committed.tags == self.desired:
            self._accepted = self.desired
            self.resend.stop()
        elif self.resend.due_at == math.inf:
            self.resend.start()


class OwnServices:
    def __init__(self) -> None:
        self.services: Mapping[str, Service] = {}
        self.is_draining = False
        self.claims: Mapping[str, str] = {}
        """The cause of the last change of `is_draining`. A drain keeps it after the commit, for a rejoin."""
        self.sequence = 0
        self.confirmed = 0
        self.error: Exception | None = None
        """Why the seeds have rejected the last update that they have decided about."""
        self._rejected = 0
        """The sequence number of that update. The rejection of an earlier one is outdated."""
        self._mode_sequence = 0
        """The first update that has the present maintenance mode."""
        self.resend = Resend()
        self.retry_at = math.inf
        """When the services beyond the token's quota are tried again."""
        self._shown = Advertisement()
        self._refused: Collection[str] = ()
        """The services that the seeds have refused in the current update."""
        self._logged: Collection[str] = ()
        """The services in the last refusal, so that a retry does not repeat their warnings."""
        self._calls: weakref.WeakSet[ServiceCall] = weakref.WeakSet()

    def set(self, services: Mapping[str, Service], is_draining: bool, name: str | None = None) -> ServiceCall:
        """Replaces the state. Repeating a service `name` that the seeds have refused tries it again."""
        if is_draining != self.is_draining:
            self.claims, self._mode_sequence = {}, self.sequence + 1
        is_retry = (self.error is not None and self._rejected == self.sequence) or name in self._refused
        if (services, is_draining) != (self.services, self.is_draining) or is_retry:
            self.services, self.is_draining = services, is_draining
            self._change()
        self._calls.add(call := ServiceCall(name, self.sequence))
        return call

    @property
    def has_refusals(self) -> bool:
        return bool(self._refused)

    def with_drain_cause(self, effect: str) -> str:
        """Appends the cause of the drain to the claim about one of its effects."""
        return "; ".join([effect, *self.claims.values()])

    def is_committed(self, call: ServiceCall) -> bool:
        """Returns whether the catalog has the call's update, and its service unless a later call has withdrawn it."""
        is_missing = call.name in self.services and call.name not in self._shown.services
        return self.confirmed >= call.sequence and call.refusal is None and not is_missing

    def send_again(self) -> None:
        """Repeats the state, because a new incarnation has none."""
        if self.sequence:
            self._change()
            self.error, self._rejected = None, self.sequence

    @property
    def mode_error(self) -> Exception | None:
        """The `error`, if its update had the present maintenance mode."""
        return self.error if self._rejected >= self._mode_sequence else None

    def _change(self) -> None:
        self.sequence += 1
        self._refused, self.retry_at = (), math.inf
        self.resend.start()

    def on_catalog(self, shown: Advertisement) -> None:
        """Records what the catalog shows. A recovered cluster may show an older sequence number again.

        If the catalog lacks a service of the update, the member repeats the update until a seed names the reason.
        """
        self._shown, self.confirmed = shown, max(self.confirmed, shown.sequence)
        self._logged = {name for name in self._logged if name not in shown.services}
        is_explained = all(name in shown.services or name in self._refused for name in self.services)
        if shown.sequence >= self._rejected:
            self.error = None
        if shown.sequence == self.sequence and is_explained:
            self.claims = self.claims if self.is_draining else {}
            self.resend.stop()
        elif self.resend.due_at == math.inf:
            self.resend.start()

    def on_refused(self, sequence: int, refused: Mapping[str, Exception], forbidden: Collection[str]) -> None:
        """Handles an update that is committed without `refused`. The token will never allow those in `forbidden`."""
        for call in self._calls:
            if call.name is not None and (call.sequence <= sequence or call.name in forbidden):
                call.refusal = refused.get(call.name, call.refusal)
        for name, error in refused.items():
            if name not in self._logged:
                _log.warning("service %s of this member is not advertised: %s", name, error)
        self._logged = refused.keys()
        self.services = {name: it for name, it in self.services.items() if name not in forbidden}
        if sequence == self.sequence:
            self._refused = refused.keys() & self.services.keys()
            self.retry_at = time.monotonic() + REJECTED_RETRY if self._refused else math.inf
        self.on_catalog(self._shown)

    def poll(self) -> None:
        """Starts a retry if it is due. It needs a new sequence number, because the refused update is committed."""
        if time.monotonic() >= self.retry_at:
            self._change()

    def on_rejected(self, sequence: int, error: Exception) -> None:
        """Ends the calls that the rejected update contains, even if later updates are in flight."""
        if max(self._rejected, self._shown.sequence + 1) <= sequence <= self.sequence:
            self.error, self._rejected = error, sequence
            for call in self._calls:
                if call.sequence <= sequence:
                    call.rejection = error
            if sequence == self.sequence:
                self.resend.start(REJECTED_RETRY)

    def request(self, own: MemberId) -> signing.Request:
        request = signing.set_services(own, self.sequence, self.services, self.is_draining)
        return signing.with_claims(request, self.claims)
