"""The tags and services that a member wants to have. It requests them until they are committed, and after a rejoin."""

from __future__ import annotations

import math
from collections.abc import Mapping

from . import signing
from .catalog import Service
from .history import Details
from .view import MemberId
from .waiting import Resend

REJECTED_RETRY = 60.0
"""Seconds before a rejected request is sent again. The cluster may have capacity or a higher version by then."""


class OwnTags:
    def __init__(self, tags: Mapping[str, str]) -> None:
        self.desired = tags
        self.error: Exception | None = None
        self.resend = Resend()

    def set(self, tags: Mapping[str, str]) -> None:
        self.desired, self.error = tags, None
        self.resend.stop()

    def on_rejected(self, tags: Mapping[str, str], error: Exception) -> None:
        if tags == self.desired:
            self.error = error
            self.resend.start(REJECTED_RETRY)

    def poll(self, committed: Details) -> None:
        """Makes a request due while the view has other tags than the desired ones."""
        if committed.tags == self.desired:
            self.resend.stop()
        elif self.resend.due_at == math.inf:
            self.resend.start()


class OwnServices:
    def __init__(self) -> None:
        self.services: Mapping[str, Service] = {}
        self.is_draining = False
        self.sequence = 0
        self.confirmed = 0
        self.error: Exception | None = None
        self.resend = Resend()

    def set(self, services: Mapping[str, Service], is_draining: bool) -> None:
        if (services, is_draining) != (self.services, self.is_draining) or self.error is not None:
            self.services, self.is_draining = services, is_draining
            self._change()

    def send_again(self) -> None:
        """Repeats the state, because a new incarnation has none."""
        if self.sequence:
            self._change()

    def _change(self) -> None:
        self.sequence += 1
        self.error = None
        self.resend.start()

    def on_catalog(self, sequence: int) -> None:
        """Records the sequence number that the catalog shows. A recovered cluster may show an older one again."""
        self.confirmed = max(self.confirmed, sequence)
        if sequence == self.sequence:
            self.error = None
            self.resend.stop()
        elif self.resend.due_at == math.inf:
            self.resend.start()

    def on_rejected(self, sequence: int, error: Exception) -> None:
        if sequence == self.sequence:
            self.error = error
            self.resend.start(REJECTED_RETRY)

    def request(self, own: MemberId) -> signing.Request:
        return signing.set_services(own, self.sequence, self.services, self.is_draining)
