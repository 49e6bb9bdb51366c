"""The instances that a member registers. It sends them until they are committed, and again after a rejoin.

An update is complete when a seed has answered it and the catalog shows it. The answer carries the refusals. The catalog
lets the program read its own change, and reveals when the seeds have lost it.

At cluster version 6, an update has only its difference from the catalog, if the catalog shows the update before it.
If the seeds cannot apply the difference, the member sends the whole record under a new sequence number.
"""

from __future__ import annotations

import logging
import math
import time
import weakref
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from . import signing
from .instance_changes import InstanceChanges, difference
from .instances import Registration, ServiceInstance, is_same, to_json
from .own_state import REJECTED_RETRY
from .records import Record, RecordKind, RecordSender
from .view import MemberId

KIND = RecordKind("instances", variant=1, version=5)

CHANGES = RecordKind("instance_changes", variant=2, version=6)
"""The short form of a record of `KIND`. The seeds answer it under the name of `KIND`."""

OPEN_UPDATES_MAX = 64
"""The number of unanswered updates that are kept. Without a quorum, every change adds one."""

_log = logging.getLogger("coterie")


@dataclass(eq=False)
class InstanceCall:
    """A call that has changed one instance. The update with `sequence` is the first that contains it."""

    instance_id: str
    sequence: int
    answered: int = 0
    """The first update with the call that a seed has answered, or 0."""
    is_rejected: bool = False
    error: Exception | None = None


@dataclass(frozen=True)
class _OpenUpdate:
    ids: list[str]
    """The IDs of its items. The refusals are positions in them."""
    is_whole: bool


def record(instances: Mapping[str, ServiceInstance]) -> Record:
    # Python orders strings by code point, which is also the order of their UTF-8 bytes.
    ordered = [instances[key] for key in sorted(instances)]
    items, reasons = [to_json(instance) for instance in ordered], _reasons(instances)
    return Record(
        KIND, items, signing.instances(ordered), reasons, signing.instances(ordered, True) if reasons else b""
    )


def _reasons(instances: Mapping[str, ServiceInstance]) -> dict[str, str]:
    return {key: it.reason for key, it in instances.items() if it.reason is not None}


def _changes_record(changes: InstanceChanges) -> Record:
    changed = [to_json(instance) for instance in changes.changed.values()]
    fields = {"base": changes.base, "changed": changed, "removed": changes.removed}
    signed, reasons = signing.instance_changes(changes), _reasons(changes.changed)
    return Record(CHANGES, fields, signed, reasons, signing.instance_changes(changes, True) if reasons else b"")


class OwnInstances:
    def __init__(self) -> None:
        self.desired: Mapping[str, ServiceInstance] = {}
        self._sizes: dict[str, int] = {}
        """The size of each desired instance."""
        self.sequence = 0
        """The sequence number of the first update that has the desired instances."""
        self.shown = Registration()
        """This member's instances in the catalog."""
        self.errors: Mapping[str, Exception] | None = {}
        """The error of each desired instance that the seeds have not accepted, or None until they have decided."""
        self._sender = RecordSender()
        self._has_sent = False
        """Whether the present incarnation has sent an update. Until then the seeds have no instance of it."""
        self._sent_changes: InstanceChanges | None = None
        """The last update, if it has only changes. Its refusals are positions in them."""
        self._open: dict[int, _OpenUpdate] = {}
        """The unanswered updates by sequence number, oldest first."""
        self._calls: weakref.WeakSet[InstanceCall] = weakref.WeakSet()
        self._answer: tuple[int, Mapping[int, Exception]] = (0, {})
        """The highest sequence number that a seed has answered as committed, with the refusals by position."""
        self._retry_at = math.inf
        self._awaits_upgrade = False
        self._logged: set[str] = set()
        """The IDs of the refused instances, so that a retry does not repeat their warnings."""

    # ---- the program ----

    def put(self, instance_id: str, instance: ServiceInstance | None) -> InstanceCall:
        """Replaces or removes one instance. Repeating an instance that the seeds have refused tries it again."""
        if not is_same(instance, self.desired.get(instance_id)) or self.error(instance_id) is not None:
            others = {key: it for key, it in self.desired.items() if key != instance_id}
            self.desired = others if instance is None else {**others, instance_id: instance}
            self._sizes.pop(instance_id, None)
            if instance is not None:
                self._sizes[instance_id] = len(signing.instance(instance))
            self._restart()
        self._calls.add(call := InstanceCall(instance_id, self.sequence))
        return call

    def sizes_with(self, instance: ServiceInstance) -> Collection[int]:
        """Returns the sizes that the instances would have after a `put` of this valid one."""
        return {**self._sizes, instance.id: len(signing.instance(instance))}.values()

    def error(self, instance_id: str) -> Exception | None:
        return (self.errors or {}).get(instance_id)

    def is_decided(self, call: InstanceCall) -> bool:
        """Returns whether the seeds have committed or refused the instance of `call`."""
        desired = self.desired.get(call.instance_id)
        if self.errors is not None or call.is_rejected or (desired is None and not self._has_sent):
            return True
        # While the instances keep changing, the answered update may never be the latest.
        if 0 < call.answered <= self.shown.sequence:
            return True
        return self.shown.sequence >= call.sequence and self.shown.instances.get(call.instance_id) == desired

    def _restart(self) -> None:
        self._retry_at = math.inf
        if self.desired or self._has_sent:
            self.errors, self.sequence = None, self._sender.next_sequence
            self._sender.mark_changed()
        else:
            self.errors = {}
            self._sender.cancel()

    # ---- the seeds ----

    def on_removed(self) -> None:
        """Starts again, because a new incarnation has no instances."""
        self._has_sent, self._sent_changes, self.shown = False, None, Registration()
        self._sender.cancel()
        self._forget_answers()
        self._restart()

    def on_catalog(self, shown: Registration) -> None:
        """Records what the catalog shows. A recovered cluster may lack an update that was committed."""
        before, self.shown = self.shown, shown
        if shown.sequence < before.sequence:
            self._forget_answers()
            self._restart()
        elif shown.sequence > before.sequence:
            self._complete()

    def _forget_answers(self) -> None:
        self._open.clear()
        for call in self._calls:
            if not call.is_rejected:
                call.answered, call.error = 0, None

    def _take_open(self, sequence: int) -> _OpenUpdate | None:
        """Returns an unanswered update. Its answer replaces the missing ones of the updates before it."""
        update = self._open.get(sequence)
        if sequence < self._sender.next_sequence:
            self._open = {later: it for later, it in self._open.items() if later > sequence}
        return update

    def _answer_calls(self, sequence: int, errors: Mapping[str, Exception], is_rejected: bool) -> None:
        for call in self._calls:
            if not call.answered and call.sequence <= sequence:
                call.answered, call.is_rejected, call.error = sequence, is_rejected, errors.get(call.instance_id)

    def on_committed(self, sequence: int, refused: Mapping[int, Exception]) -> None:
        if update := self._take_open(sequence):
            self._answer_calls(
                sequence, {key: refused[at] for at, key in enumerate(update.ids) if at in refused}, False
            )
        if self._answer[0] < sequence < self._sender.next_sequence:
            self._answer = sequence, refused
            self._complete()

    def _complete(self) -> None:
        sequence, refused = self._answer
        if sequence <= self.shown.sequence:
            self._sender.confirm(sequence)
            if self._sender.is_current(sequence):
                sent = self.desired if self._sent_changes is None else self._sent_changes.changed
                self._decide({key: refused[at] for at, key in enumerate(sorted(sent)) if at in refused})

    def on_rejected(self, sequence: int, reason: str, error: Exception) -> None:
        """Handles the rejection of an update. A temporary failure is left to the next resend."""
        if reason == "bad_request" and (update := self._take_open(sequence)) and update.is_whole:
            self._answer_calls(sequence, dict.fromkeys(update.ids, error), True)
        # The rejection of an earlier update does not stop the later ones, because it may precede an upgrade.
        if sequence <= self._answer[0] or sequence != self._sender.next_sequence - 1:
            return
        if self._sent_changes is not None and reason in ("superseded", "bad_request"):
            self._replace_changes()
        elif reason == "bad_request" and self._sender.is_current(sequence):
            self.on_unsupported(error)

    def _replace_changes(self) -> None:
        """Makes a new update due. After a rejection it is whole, because the catalog does not show the changes."""
        self._sender.mark_changed()
        self._sender.expedite()

    def on_unsupported(self, error: Exception) -> None:
        self._sender.cancel()
        self._awaits_upgrade = True
        self._decide(dict.fromkeys(self.desired, error))

    def on_upgraded(self) -> None:
        if self._awaits_upgrade:
            self._awaits_upgrade = False
            self._restart()

    def _decide(self, errors: Mapping[str, Exception]) -> None:
        if new := sorted(errors.keys() - self._logged):
            _log.warning("instances of this member are not registered: %s: %s", new, errors[new[0]])
        self.errors, self._logged = errors, set(errors)
        self._retry_at = time.monotonic() + REJECTED_RETRY if errors else math.inf

    # ---- time ----

    def poll_update(self, own: MemberId, allows_changes: bool, send: Callable[[signing.Request, int], None]) -> float:
        """Sends the update if it is due, with its attempt number. Returns when the next one is."""
        if time.monotonic() >= self._retry_at:
            self._restart()
        if time.monotonic() >= self._sender.due_at():
            if self._sent_changes is not None and not allows_changes:
                self._replace_changes()
            attempt, sequence, current = self._sender.take(lambda: self._next_record(allows_changes))
            self._has_sent = True
            send(signing.set_record(own, sequence, current), attempt)
        return min(self._sender.due_at(), self._retry_at)

    def _next_record(self, allows_changes: bool) -> Record:
        # An update that the catalog does not show may still be committed, so the seeds' record is unknown.
        has_base = allows_changes and self.shown.sequence == self._sender.next_sequence - 1
        self._sent_changes = difference(self.shown, self.desired) if has_base else None
        if len(self._open) == OPEN_UPDATES_MAX:
            # The oldest updates stay, because they are answered first.
            self._open.popitem()
        ids = sorted(self.desired if self._sent_changes is None else self._sent_changes.changed)
        self._open[self._sender.next_sequence] = _OpenUpdate(ids, self._sent_changes is None)
        return record(self.desired) if self._sent_changes is None else _changes_record(self._sent_changes)
