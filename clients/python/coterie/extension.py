"""The client's side of docs/reference/wire-extension.md: sessions, leases and signed requests.

The `on_*` methods record what happened. `poll` then sends whatever is due, and wakes the calls that wait.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import random
import secrets
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from . import failures, lease, process, signing, tasks, tokens, wire
from .catalog import records_of
from .elections import Elections
from .errors import RejectedError, UnsupportedError
from .health_warnings import HealthWarnings, Kind
from .join_token import JoinToken
from .leaders import Leader, Leaders
from .options import Options, check_tags
from .own_instances import CHANGES as INSTANCE_CHANGES
from .own_instances import KIND as INSTANCES
from .own_instances import OwnInstances
from .own_state import OwnServices, OwnTags
from .push_session import DEFAULT_TIMEOUT, EXTENSION_VERSION, VERSION, PushSession
from .records import RecordKind
from .rejoin import RejoinHold
from .rollback import LEADERS, Part, Replicated
from .session import Session
from .shard_group.candidacies import Candidacies
from .shard_group.table import KIND as SHARD_GROUPS
from .steps import Steps
from .tolerance import KIND as PAUSE_TOLERANCE
from .tolerance import OwnPause, ToleranceSender
from .topics import Topics
from .view import Change, MemberId
from .view_sync import Host, ViewSync
from .waiting import Resend, Signal
from .witness import StartTask, Witness, unsupported_cause

if TYPE_CHECKING:
    from .closed import Guard
    from .run_key import RunKey

RECONNECT_DELAY_MIN = 0.1
"""The shortest delay, in seconds, before a member with a lease dials a lost seed again."""

LEASE_BYTES_MAX = 8 << 10
"""The size up to which a frame may be a grant. One that names the largest sets of voters is smaller."""

CLAIMS_VERSION = 7
"""The first version of a session whose requests can have reasons and claims."""

_UPGRADE = "install a newer release on the seeds and run `coterie upgrade`"

_log = logging.getLogger("coterie")


def _key_type() -> type[RunKey] | None:
    try:
        from .run_key import RunKey
    except ImportError:
        return None
    return RunKey


def _error(message: wire.Json) -> Exception | None:
    """Returns the rejection in a seed's answer. A valid request is a bad one only to a cluster that is too old."""
    if message.get("reason") is None:
        return None
    kind = UnsupportedError if message["reason"] == "bad_request" else RejectedError
    return kind(f"the seeds rejected the request: {message.get('detail') or message['reason']}")


def _refusals(message: wire.Json, key: str) -> dict[Any, Exception]:
    """Returns the error of each refused item in a seed's answer. `key` is the field that identifies an item."""
    return {item[key]: error for item in message["refused"] if (error := _error(item))}


class Extension:
    """Without the `cryptography` package it announces nothing, so that all sessions are basic."""

    def __init__(self, host: Host, options: Options, token: JoinToken | None = None) -> None:
        self._host = host
        self.token = token or JoinToken(None)
        self._process = process.current()
        self._key_type = _key_type()
        self._key: RunKey | None = None
        self._is_extended: dict[str, bool] = {}
        """What each seed supported when it last answered."""
        self._timer: asyncio.TimerHandle | None = None
        self._polls_soon = False
        self._leave = Resend()
        self._report_until = math.inf
        """Until when the leave waits for the commit of the failures."""
        self._reads_services = False
        self._tolerance = ToleranceSender(options.pause_tolerance)
        self._has_warned_of_tolerance = False
        self._pause = OwnPause()
        self._warnings = HealthWarnings()
        self._witness: Witness | None = None
        self._resets = 0
        """The `resets` of the latest view."""
        self._loop: asyncio.AbstractEventLoop | None = None
        self.options = options
        self.signal = Signal()
        self.sync = ViewSync(host, self)
        self.hold = RejoinHold()
        self.lease = lease.Lease()
        self.elections = Elections()
        self.topics = Topics()
        self.candidacies = Candidacies(self.topics, self.lease)
        self.tags = OwnTags(options.tags)
        self.services = OwnServices()
        self.instances = OwnInstances()
        self.own: MemberId | None = None
        """This member's ID, or None while it is not a member."""
        self.hand_over_until: float | None = None
        """Until when a leave waits for the release of the shards, or None before the leave."""
        self.is_leaving = False
        self.resigns = False
        """Whether the current drain includes the leaderships."""
        self.wants_lease = options.leases
        self.lease_time = 0.0
        """The length of the cluster's leases in seconds, or 0 if none was offered."""
        self.needs_lease = False
        """Whether a leader must hold a lease."""

    # ---- support ----

    @property
    def is_installed(self) -> bool:
        return self._key_type is not None

    @property
    def has_extended_seed(self) -> bool:
        return any(self._is_extended.values())

    def require(self, what: str, version: int = EXTENSION_VERSION) -> None:
        """Raises `UnsupportedError` if `what` cannot work."""
        if not self.is_installed:
            raise UnsupportedError(f"{what} needs the `cryptography` package; run `pip install cryptography`")
        if self._is_extended and not self.has_extended_seed:
            raise UnsupportedError(f"{what} needs seeds that support cluster version {version}; {_UPGRADE}")

    def unsupported(self, kind: RecordKind) -> UnsupportedError | None:
        """Returns the error for records and topics of `kind`, if all connected seeds are too old for them."""
        sessions = (it for it in self._host._sessions.values() if isinstance(it, PushSession))
        versions = [session.version for session in sessions if session.is_extended is not None]
        if not versions or max(versions) >= kind.version:
            return None
        feature = kind.name.replace("_", " ")
        return UnsupportedError(f"{feature} need seeds that support cluster version {kind.version}; {_UPGRADE}")

    def is_settled(self) -> bool:
        """Returns whether a new member has its tags, its lease and the leaders, or cannot get them."""
        if not self.has_extended_seed:
            admitted = {seed for seed, session in self._host._sessions.items() if session.incarnation is not None}
            heard = admitted | self._is_extended.keys() | self._host._problems.keys()
            return not self.is_installed or heard >= set(self._host._seeds)
        has_lease = not self.lease_time or self.lease.remaining() > 0
        return has_lease and self.has_desired_tags() and any(session.is_settled for session in self.sync.trusted())

    def has_desired_tags(self) -> bool:
        return self.own is not None and self._host._view.tags.get(self.own.address, {}) == self.tags.desired

    def has_quorum(self) -> bool:
        """Returns whether this member is in the cluster, and one of its seeds has recently shown a quorum."""
        return self.own is not None and time.monotonic() < self.sync.clusters.quorum_until

    def leader(self, election: str) -> Leader | None:
        """Returns the known leader, unless that is an ended campaign of this member while it is not healthy."""
        leader = self.elections.leader(election)
        if leader is None or leader.id.address != self._host.address:
            return leader
        is_healthy = self.has_quorum() and (not self.needs_lease or self.lease.remaining() > 0)
        campaigns = (it for it in list(self.elections.campaigns) if it.election == election)
        return leader if is_healthy or any(it.is_leading(self.lease) for it in campaigns) else None

    # ---- membership ----

    def new_run_id(self, guard: Guard | None) -> int:
        """Starts a new run, and returns its ID."""
        if self._key_type is None:
            # It is not 0, which means none, and it is exact as a JSON double.
            return 1 + secrets.randbelow((1 << 53) - 1)
        self._key = self._key_type(None if guard is None else guard.key)
        return self._key.run_id(self._host.address)

    def prover(self) -> Callable[[bytes], str] | None:
        """Returns a function that signs with the key of the current run, also after that run has ended."""
        return None if self._key is None else self._key.prove

    def start_witness(self, start_task: StartTask) -> None:
        """Makes `poll` keep the statement at the witness, if the program has named one. Warns if that cannot work."""
        if self.options.witness is None:
            return
        if not self.is_installed:
            # A basic session has neither the cluster's ID nor a lease.
            _log.warning("%s: `witness` has no effect without the `cryptography` package", self._host.address)
        elif cause := unsupported_cause():
            text = "%s: no witness can prove this member's exit, so a crash costs its lease: %s"
            _log.warning(text, self._host.address, cause)
        else:
            self._witness = Witness(str(self.options.witness), start_task)

    def on_removed(self, reason: str) -> None:
        """Ends this member's incarnation. `reason` is `removed`, or `cluster_changed` if the seeds lost its history."""
        if reason == "cluster_changed":
            self.on_cluster_changed()
        self.own = None
        self.elections.on_all_ended(reason)
        self.candidacies.on_removed(reason)
        self.instances.on_removed()
        self.topics.resubscribe()
        self.lease.clear()
        self.signal.notify()

    def explain_removal(self) -> None:
        """Warns if this member's own pause explains its removal."""
        warning = self._pause.explain_removal(self.lease_time, self.options.pause_tolerance)
        if warning and not self.is_leaving:
            _log.warning("%s %s", self._host.address, warning)

    def on_view(self, changes: list[Change]) -> None:
        self.hold.on_view(self._host._view, self._host._history.roster, self.sync.catalog, changes, self._host.address)
        own = self._host._view.members[self._host.address]
        if self._resets != self._host._view.resets:
            self._resets = self._host._view.resets
            self.on_cluster_changed()
        if own != self.own:
            self.on_removed("removed")
            self.own = own
            self.services.send_again()
            self.token.on_admitted()
        records = records_of(self.sync.catalog, own)
        self.services.on_catalog(records.advertised)
        self.instances.on_catalog(records.registered)
        self.poll_soon()

    def on_cluster_changed(self) -> None:
        """Ends what this member holds and forgets what the seeds have pushed, because they have another history."""
        self.elections.on_all_ended("cluster_changed")
        self.elections.leaders = Leaders()
        self.candidacies.on_removed("cluster_changed")
        self.topics.forget_history()
        self.token.repeat()
        self._tolerance.repeat()
        self.lease.clear()
        for session in self.sync.sessions():
            session.uncompared.clear()

    def known_states(self) -> dict[Part, Replicated]:
        """Returns the leaders and topics, except those at epoch 0, which every history has."""
        states: dict[Part, Replicated] = {LEADERS: self.elections.leaders, **self.topics.states()}
        return {part: state for part, state in states.items() if state.epoch}

    def state_at(self, session: PushSession, part: Part) -> Replicated | None:
        return session.leaders if part == LEADERS else self.topics.state_at(session, part)

    def on_history_read(self) -> None:
        self.elections.on_history_read()
        self.token.repeat()
        self._tolerance.repeat()
        self.candidacies.sender.on_history_read()

    def record_exit(self, error: object) -> None:
        """Records the exception, or None, with which the program ends the member. The leave reports a failure."""
        if failures.is_failure(error):
            for candidacy in self.candidacies.candidacies:
                candidacy.record_outcome(has_failed=True)
            for campaign in self.elections.campaigns:
                campaign.record_exit(error)

    def start_hand_over(self) -> float:
        """Requests the release of all shards before a leave, and returns until when the leave waits for them."""
        if self.hand_over_until is None:
            self.hand_over_until = time.monotonic() + self.options.hand_over_timeout
            if self.candidacies.is_working():
                self.poll()
        return self.hand_over_until

    def start_leave(self) -> None:
        """Gives up the lease first, because the seeds commit a leave without waiting for its end."""
        if not self.is_leaving:
            self._give_up_roles()
            self._report_until = time.monotonic() + failures.REPORT_TIMEOUT
            self._leave.start()
            self.poll()

    def _give_up_roles(self) -> None:
        self.is_leaving = True
        self.elections.stop()
        self.candidacies.stop()
        self.lease.clear()

    def stop(self) -> None:
        self._give_up_roles()
        self.own = None
        self.signal.end()
        if self._timer is not None:
            self._timer.cancel()

    # ---- sessions ----

    def open_session(self, seed: str, connection: wire.Connection, credentials: wire.Json, run_id: int) -> Session:
        """Sends the first frames on a new connection to a seed."""
        if not self.is_installed:
            basic = Session(seed, connection, self._host.address, credentials)
            basic.register()
            return basic
        self._loop = asyncio.get_running_loop()
        session = PushSession(
            seed, connection, self._host.address, {**credentials, "life": run_id}, self.tags.for_registration
        )
        session.announce(self.sync.joined_cluster(), self.options.fast_detection, self.wants_lease)
        return session

    def reconnect_delay(self, usual: float, was_settled: bool) -> float:
        """The usual delay could outlast a lease. After a pause, little is left of it when a working session ends."""
        if not self.lease_time:
            return usual
        if was_settled:
            return random.uniform(RECONNECT_DELAY_MIN / 2, RECONNECT_DELAY_MIN)
        return min(usual, max(self.lease_time / lease.PINGS_PER_LEASE, RECONNECT_DELAY_MIN))

    def start_reading_services(self) -> None:
        """Asks the seeds to push each withdrawal of an instance at once. Any thread may call it."""
        was_reading, self._reads_services = self._reads_services, True
        if not was_reading and self._loop is not None:
            # The loop of a member that has left may be closed.
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self.poll_soon)

    def request_leases(self) -> None:
        if not self.wants_lease:
            self.wants_lease = True
            for session in self.sync.sessions():
                session.ping(True)

    def forget_seed(self, seed: str) -> None:
        self.lease.discard(seed)
        self._is_extended.pop(seed, None)

    def is_renewing(self, session: Session) -> bool:
        """Returns whether the session's grants extend a running lease, so that they may overtake its backlog.

        The seeds take nothing from a member during its lease, so a renewal depends on no earlier push. A grant that
        starts a lease keeps its place, because the pushes before it say what the member has lost. So does the
        grant of a seed whose leaders or topics are not compared yet, because they may prove a rollback.
        """
        is_checked = isinstance(session, PushSession) and session.trusted_at is not None and not session.uncompared
        return is_checked and self.lease.remaining() > 0

    def renew_early(self, session: Session, payload: bytes) -> bool:
        """Handles a frame if it is a grant, and returns whether it was one."""
        if len(payload) > LEASE_BYTES_MAX or b"COTERIE_LEASE" not in payload or not isinstance(session, PushSession):
            return False
        message = wire.decode(payload)
        if message.get("type") != "COTERIE_LEASE":
            return False
        self._on_lease(session, message)
        session.early_nonce = wire.unsigned(message["nonce"])
        self.poll()
        return True

    def _on_lease(self, session: PushSession, message: wire.Json) -> None:
        self.lease_time = session.lease_time = max(wire.unsigned(message["ms"]) / 1000, lease.LEASE_RANGE[0])
        if self.own is not None and session.trusted_at is not None and not self.is_leaving:
            self.lease.record(session.seed, message, self.own.incarnation)

    def on_message(self, session: Session, message: wire.Json, frame_bytes: int) -> Steps[None]:
        """Handles the messages of the extension, and ignores all others."""
        kind = str(message.get("type"))
        if not isinstance(session, PushSession) or not (kind == "PONG" or kind.startswith("COTERIE_")):
            return
        if session.is_extended is None and kind in ("PONG", "COTERIE_EXTENDED"):
            session.is_extended = self._is_extended[session.seed] = kind == "COTERIE_EXTENDED"
            if session.is_extended:
                session.version = min(int(message["version"]), VERSION)
            if session.version < tokens.RESTRICTED_VERSION and tokens.is_restricted(session.token):
                # An older seed treats the token as missing. With `--admit open` it would admit the member unscoped.
                needs = f"needs seeds that support cluster version {tokens.RESTRICTED_VERSION}"
                return self._host._on_refused(session, f"a scoped or read-only token {needs}; {_UPGRADE}")
            if not session.is_extended:
                session.register()
        if kind == "PONG":
            self.sync.on_pong(session, bool(message.get("ready")))
        elif (whole := session.assemble(message, frame_bytes)) is not None:
            yield from self._on_whole_message(session, whole)
        # These take effect only with the view or the changes that follow.
        if kind not in ("COTERIE_INSTANCES", "COTERIE_INSTANCE_CHANGES", "COTERIE_CATALOG"):
            self.poll()

    def _on_whole_message(self, session: PushSession, message: wire.Json) -> Steps[None]:
        kind = message["type"].removeprefix("COTERIE_")
        if kind in ("CHANGES", "VIEW", "LEADERS", "TOPIC"):
            session.pushed_at = time.monotonic()
        if kind == "SESSION_TIMEOUT":
            session.timeout = max(wire.unsigned(message["ms"]) / 1000, RECONNECT_DELAY_MIN)
        elif kind == "PING_EVERY":
            session.requested_interval = wire.unsigned(message["ms"]) / 1000
        elif kind == "CLUSTER_VERSION":
            session.cluster_version = int(message["version"])
            if session.cluster_version >= INSTANCES.version:
                self.instances.on_upgraded()
        elif kind == "LEASE":
            if message["nonce"] >= session.early_nonce:
                self._on_lease(session, message)
        elif kind == "REJOINING":
            self.hold.on_rejoining()
        elif kind == "MARKS":
            self.hold.cut_off.on_marks(message)
        elif kind == "RECORD_UPDATED" and message["kind"] == PAUSE_TOLERANCE.name:
            if _error(message) is None:
                self._tolerance.on_committed(message["sequence"])
        elif kind == "TOKEN_RENEWED":
            self.token.on_answer(message)
        elif kind == "LEADERS":
            session.leaders = Leaders.parse(message)
        elif kind == "CAMPAIGNS_UPDATED":
            self.elections.on_answer(message["sequence"], _error(message))
        elif kind == "CAMPAIGNS_REFUSED":
            self.elections.on_refused(_refusals(message, "number"))
        elif kind == "TOPIC":
            yield from self.topics.on_push(session, message)
        elif kind == "RECORD_UPDATED" and message["kind"] == SHARD_GROUPS.name:
            self._on_candidacies_answer(message)
        elif kind == "RECORD_UPDATED" and message["kind"] == INSTANCES.name:
            self._on_instances_answer(message)
        elif kind == "SERVICES_REJECTED" and (error := _error(message)):
            # The other reasons are temporary, and the request is repeated anyway.
            if message["reason"] in ("limit", "bad_request"):
                self.services.on_rejected(message["sequence"], error)
        elif kind == "SERVICES_REFUSED":
            forbidden = {it["name"] for it in message["refused"] if it["reason"] == "not_allowed"}
            self.services.on_refused(message["sequence"], _refusals(message, "name"), forbidden)
        elif kind == "SCOPE":
            self.tags.on_scope(check_tags(message["fixed_tags"]))
        elif kind == "TAGS_REJECTED" and (error := _error(message)):
            handle = self.tags.on_forbidden if message["reason"] == "not_allowed" else self.tags.on_rejected
            handle(message["tags"], error)
        else:
            if kind == "CLOSE" and message["reason"] in ("other_cluster", "recovered"):
                self.lease.discard(session.seed)
            yield from self.sync.on_message(session, message)

    def _on_instances_answer(self, message: wire.Json) -> None:
        if (error := _error(message)) is None:
            self.instances.on_committed(message["sequence"], _refusals(message, "number"))
        else:
            self.instances.on_rejected(message["sequence"], message["reason"], error)

    def _on_candidacies_answer(self, message: wire.Json) -> None:
        if error := _error(message):
            # The other reasons are temporary, and the request is repeated anyway.
            if message["reason"] in ("limit", "bad_request", "not_allowed"):
                self.candidacies.on_rejected(message["sequence"], error)
        else:
            refused = {it["number"]: None if it["reason"] == "ended" else _error(it) for it in message["refused"]}
            temporary = {it["number"] for it in message["refused"] if it["reason"] in ("superseded", "limit")}
            self.candidacies.on_committed(message["sequence"], refused, temporary)

    # ---- time ----

    def poll_soon(self) -> None:
        # Replacing the timer in each iteration of the event loop would keep it from firing.
        if not self._polls_soon:
            self._poll_at(0)

    def _poll_at(self, due_at: float) -> None:
        self._polls_soon = due_at == 0
        self._pause.on_run(max(0.0, due_at - time.monotonic()))
        if self._timer is not None:
            self._timer.cancel()
        if due_at < math.inf and not self.signal.has_ended:
            self._timer = asyncio.get_running_loop().call_later(max(0.0, due_at - time.monotonic()), self._on_timer)

    def _on_timer(self) -> None:
        if not self._process.is_current:
            return
        try:
            self.poll()
        except Exception:
            # `poll` sets the next timer last. Without one, the member would send no more pings.
            tasks.log_failure(self._host.address, "the timer for pings and requests")
            self._poll_at(time.monotonic() + tasks.RESTART_DELAY)

    def poll(self) -> None:
        if self.signal.has_ended:
            return
        deadlines = [self.sync.poll()]
        for seed in self.sync.unneeded_seeds():
            # The grant of a removed seed names the former voters, and would cut the lease short.
            self.lease.discard(seed)
            if seed in self._host._sessions:
                self._host._sessions[seed].close()
        for session in self.sync.sessions():
            # In a large cluster, only a reader learns of joins soon enough to extend its rejoin period.
            session.state_reading(self._reads_services or self.hold.is_holding)
            if time.monotonic() >= session.next_ping_at():
                session.ping(self.wants_lease and not self.is_leaving)
            if session.poll_stalled():
                session.close()
                session.connection.abort()
            deadlines += [session.next_ping_at(), session.resume_due_at]
        if self.lease.until and not self.lease.remaining():
            self.elections.interrupt("lease_lapsed")
            self.candidacies.interrupt("lease_lapsed")
        self.lease.update()
        self.candidacies.poll_lease()
        self.elections.poll_lease(self.lease.until)
        self._poll_drain()
        deadlines.append(self.elections.poll_timers())
        if self.lease.until:
            deadlines.append(time.monotonic() + self.lease.remaining())
        if (own := self.own) is not None:
            deadlines += [self._poll_tolerance(own), self._poll_token(own)]
            self._poll_witness(own)
            self._poll_elections(own)
            deadlines.append(self._poll_last_report())
            deadlines.append(self._poll_requests(own))
            deadlines.append(self._poll_instances(own))
        deadlines += [self._poll_shard_groups(), self.candidacies.lost.deadline(), self.elections.lost.deadline()]
        if self.has_quorum():
            deadlines.append(self.sync.clusters.quorum_until)
        timeout = max([DEFAULT_TIMEOUT, *(session.timeout for session in self.sync.sessions())])
        deadlines.append(self.hold.poll(self.has_quorum(), timeout / DEFAULT_TIMEOUT))
        self._report_warnings()
        self._poll_at(min(deadlines))
        self.signal.notify()

    def _report_warnings(self) -> None:
        """Sends the health warnings on one session, so that the seeds count this member once."""
        conditions = {
            Kind.SERVICES_NOT_ADVERTISED: self.services.error is not None,
            Kind.SERVICE_REFUSED: self.services.has_refusals,
            Kind.INSTANCE_REFUSED: bool(self.instances.errors),
            Kind.TOKEN_NOT_ACCEPTED: self.token.has_problem,
            Kind.TOLERANCE_WITHOUT_EFFECT: self._has_warned_of_tolerance,
            Kind.NO_WITNESS: self._witness is not None and self._witness.is_missing,
            Kind.CANNOT_LEAD: (
                bool(self.elections.campaigns) and self.needs_lease and not self.lease.remaining()
            ),
            **self.candidacies.conditions(),
        }
        current = [kind.text() for kind, holds in conditions.items() if holds]
        current += map(Kind.LEADER_FAILING.text, self.elections.pauses.paused)
        current += map(Kind.WORKER_FAILING.text, self.candidacies.pauses.paused)
        texts = self._warnings.poll(time.monotonic(), current)
        for session in self.sync.trusted() if self.own is not None else ():
            if session.state_warnings(texts):
                texts = []

    def _poll_drain(self) -> None:
        """Drains the campaigns once an operator's drain is committed, and resumes them when it ends."""
        if not self.services.is_draining:
            self.resigns = self.elections.is_drained = False
        elif self.resigns and self.own is not None and records_of(self.sync.catalog, self.own).advertised.is_draining:
            self.elections.drain(self.lease, self.services.with_drain_cause("an operator has drained it"))

    def _poll_token(self, own: MemberId) -> float:
        """Presents a new join token if that is due, and returns when to repeat."""
        if self.token.due_at == math.inf or self.is_leaving:
            return math.inf
        trusted = self.sync.trusted()
        if sessions := [it for it in trusted if it.version >= tokens.RENEWAL_VERSION]:
            self.token.poll(own, lambda request, attempt: self._send(request, 1, [sessions[attempt % len(sessions)]]))
            return self.token.due_at
        if trusted:
            self.token.warn("the seeds cannot record the new token before this member's next join; upgrade them")
        return math.inf

    def _poll_tolerance(self, own: MemberId) -> float:
        """Sends the pause tolerance if it is due, or warns once if the cluster is too old. Returns when to repeat."""
        if not self.options.pause_tolerance or self.is_leaving:
            return math.inf
        trusted, version = self.sync.trusted(), PAUSE_TOLERANCE.version
        if sessions := [it for it in trusted if min(it.version, it.cluster_version) >= version]:
            self._has_warned_of_tolerance = False
            return self._tolerance.poll_update(own, lambda request, attempt: self._send(request, attempt, sessions))
        is_too_old = any(it.is_settled for it in trusted) or self.unsupported(PAUSE_TOLERANCE)
        if is_too_old and not self._has_warned_of_tolerance:
            self._has_warned_of_tolerance = True
            text = "%s: `pause_tolerance` has no effect below cluster version %d; %s"
            _log.warning(text, self._host.address, version, _UPGRADE)
        return math.inf

    def _poll_witness(self, own: MemberId) -> None:
        if self._witness is not None and self._key is not None and (cluster := self.sync.joined_cluster()):
            self._witness.poll(cluster, own, self._host._life, self._key.prove)

    def _poll_elections(self, own: MemberId) -> None:
        trusted = self.sync.trusted()
        for session in trusted:
            if session.leaders.epoch > self.elections.leaders.epoch:
                self.elections.leaders = session.leaders
        if trusted:
            self.needs_lease = any(session.lease_time or session.leaders.needs_lease for session in trusted)
        if self.elections.campaigns and self.needs_lease and self._is_too_old_for_leases():
            error = UnsupportedError(f"an election with leases needs cluster version {EXTENSION_VERSION}; {_UPGRADE}")
            self.elections.reject(list(self.elections.campaigns), error)
        self.elections.poll(own, self.needs_lease)

    def _is_too_old_for_leases(self) -> bool:
        """Returns whether the cluster's version keeps the seeds from granting a lease to a JSON client."""
        trusted = self.sync.trusted()
        versions = [session.cluster_version for session in trusted if session.is_settled]
        return len(versions) > len(trusted) // 2 and max(versions) < EXTENSION_VERSION

    def _poll_shard_groups(self) -> float:
        """Updates the subscriptions and the held shards, and sends the record if it is due. Returns when to repeat."""
        candidacies, trusted = self.candidacies, self.sync.trusted()
        self.topics.poll_subscriptions(trusted)
        if error := self.unsupported(SHARD_GROUPS):
            candidacies.on_unsupported(error)
        elif candidacies.lacks_lease and self._is_too_old_for_leases():
            # Without a lease the member submits nothing, so the seeds would never reject it.
            text = f"shard groups need cluster version {SHARD_GROUPS.version}; run `coterie upgrade`"
            candidacies.on_unsupported(UnsupportedError(text))
        hands_over = self.services.is_draining or self.hand_over_until is not None
        candidacies.poll(self.own, hands_over)
        due_at, for_failures = math.inf, self._sessions_for_failures()
        sessions = for_failures or [session for session in trusted if session.version >= SHARD_GROUPS.version]
        if self.own is not None and sessions:
            is_stopping = self.hand_over_until is not None
            cause = "it is stopping" if is_stopping else self.services.with_drain_cause("it is draining")
            claims = candidacies.claims()
            if hands_over and len(claims) < signing.CLAIMS_MAX:
                claims[""] = cause
            due_at = candidacies.poll_update(
                self.own,
                bool(for_failures),
                lambda request, attempt: self._send(signing.with_claims(request, claims), attempt, sessions),
            )
        return min(due_at, candidacies.due_at())

    def _sessions_for_failures(self) -> list[PushSession]:
        """Returns the sessions that accept reports of failures. A seed that lags may not have applied the upgrade."""
        return [it for it in self.sync.trusted() if min(it.version, it.cluster_version) >= failures.VERSION]

    def _poll_last_report(self) -> float:
        """Drops the failures that delay the leave, if they cannot be reported in time. Returns when to repeat."""
        if not self.is_leaving or not (self.elections.failed or self.candidacies.failed):
            return math.inf
        if self._sessions_for_failures() or not self.sync.trusted():
            if time.monotonic() < self._report_until:
                return self._report_until
            text = "%s: the seeds did not commit the failure of its work within %g s, so they may show no outage"
            _log.warning(text, self._host.address, failures.REPORT_TIMEOUT)
        self.elections.failed.clear()
        self.candidacies.cancel_update()
        return math.inf

    def awaits_drain(self) -> bool:
        """Returns whether the instances must wait for the commit of a drain, so that they get no requests before it."""
        if self.own is None or not self.services.is_draining:
            return False
        records = records_of(self.sync.catalog, self.own)
        # If the seeds reject the drain, the instances in the catalog must still be able to become unhealthy.
        return not records.advertised.is_draining and not (self.services.mode_error and records.registered.instances)

    def _poll_instances(self, own: MemberId) -> float:
        """Sends the record of instances if it is due, and returns when to repeat."""
        if self.instances.errors is None and (error := self.unsupported(INSTANCES)):
            self.instances.on_unsupported(error)
        sessions = [session for session in self.sync.trusted() if session.version >= INSTANCES.version]
        if not sessions or self.is_leaving or self.awaits_drain():
            return math.inf
        allows_changes = all(min(it.version, it.cluster_version) >= INSTANCE_CHANGES.version for it in sessions)
        return self.instances.poll_update(
            own, allows_changes, lambda request, attempt: self._send(request, attempt, sessions)
        )

    def _poll_requests(self, own: MemberId) -> float:
        """Sends the requests that are due, and returns when the next one is. Without a session they wait for one."""
        trusted, details = self.sync.trusted(), self._host._history.roster.details
        if not trusted or details is None:
            return math.inf
        self.tags.poll(details[own.address])
        self.services.poll()
        requests: list[tuple[Resend, Callable[[], signing.Request]]] = [
            (self.tags.resend, lambda: signing.set_tags(own, details[own.address].updated, self.tags.desired)),
            (self.services.resend, lambda: self.services.request(own)),
        ]
        for_failures = self._sessions_for_failures() if self.elections.failed else []
        campaigns = (self.elections.resend, lambda: self.elections.request(own, bool(for_failures)))
        if not self.elections.lost:
            requests.append(campaigns)
        if self.is_leaving and self.elections.failed:
            # The leave hands a lost leadership on too, so this update need not wait for the lost work.
            requests = [campaigns]
        elif self.is_leaving:
            requests = [] if self.candidacies.failed else [(self._leave, lambda: signing.leave(own))]
        for resend, build in requests:
            if resend.take():
                sessions = for_failures if for_failures and resend is self.elections.resend else trusted
                self._send(build(), resend.attempts, sessions)
        return min([self.services.retry_at, *(resend.due_at for resend, _ in requests)])

    def _send(self, request: signing.Request, attempt: int, sessions: Sequence[PushSession]) -> None:
        """Signs a request and sends it to two seeds, because one may have just failed."""
        assert self._key is not None, "a member with an extended session has a key"
        accepting = [it for it in sessions if it.version >= CLAIMS_VERSION and it.cluster_version >= failures.VERSION]
        # Every second attempt can go to an older seed, because the newer ones may have failed.
        if request.annotated is not None and accepting and (attempt % 2 or len(accepting) == len(sessions)):
            request, sessions = request.annotated, accepting
        proof = self._key.prove(request.signed)
        for session in {sessions[(attempt + offset) % len(sessions)] for offset in (0, 1)}:
            session.request(request.kind, request.fields, proof, is_retry=attempt > 1)
