"""Keeps the view current through extended sessions, and decides which seeds to believe.

The member registers on one session at a time, so that it downloads the view once. A seed's pushes count once its
session is *trusted*, which means that the seed has the history of the view. All seeds may have been restored from older
copies, so the session of a registration gets this check:

1. A linearizable read must not be older than the view.
2. The seed's changes must lead from the view to the members that its admission listed. If changes cannot lead there,
   as after a recovery, the seed's whole view replaces the member's unless it contradicts it.
3. The seed's leaders and topics must continue those that the member had when it sent the read. The member subscribes
   only on a trusted session, so this step follows the trust. The member compares each part before it acts on that part.

From version 7, `resume` rebuilds the admission of a member that has a view, and the check uses that result.

`rollback` has the comparisons. A rollback restarts every seed. A session therefore needs no check if a seed that has
passed all steps has answered since the session opened. The member binds such a session with `OPEN`.

The handlers of pushes run in `steps`. No other session's message is handled during their pauses, except a lease's
renewal. Everything else that invalidates their work closes the session, which abandons it.

The Rust peer must reach the same views. Both run the cases in peer/tests/conformance/cases.txt.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Iterable
from dataclasses import replace
from typing import Protocol

from . import admission, clusters, pushes, wire
from .catalog import Catalog, CatalogUpdate, records_of, restrict
from .history import History, Roster
from .push_session import Check, PushSession
from .resume import Push, Resume
from .rollback import Part, Replicated, contradicts, went_back
from .seed_table import SeedTable
from .session import Session
from .signing import id_fields, parse_id
from .steps import Steps
from .view import Change, MemberId, View

BIND_INTERVAL = 0.1
"""Seconds between two checks of the sessions that are not trusted yet. The bytes of a partial frame cause no poll."""

_log = logging.getLogger("coterie")


class Host(Protocol):
    """The parts of `aio.Member` that the extension uses."""

    address: str
    _life: int
    _seeds: list[str]
    _sessions: dict[str, Session]
    _problems: dict[str, str]
    _history: History
    _view: View
    _dead: dict[MemberId, str | None]

    def _on_roster(self, session: Session, roster: Roster, sent_at: float) -> None: ...
    def _publish(self, view: View, found: list[Change], is_complete: bool) -> None: ...
    def _replay_shards(self, deltas: list[pushes.Delta]) -> None: ...
    def _on_transient(self, run_ids: dict[MemberId, int]) -> None: ...
    def _on_removed(self) -> None: ...
    def _end_membership(self, reason: str, keep: Session | None = None) -> None: ...
    def _rejoin(self, reason: str) -> None: ...
    def _note_problem(self, seed: str, problem: str) -> None: ...
    def _on_refused(self, session: Session, reason: str) -> None: ...
    def _on_seeds(self, keys: dict[str, str]) -> None: ...


class Listener(Protocol):
    """Learns of the events that affect leases, campaigns and candidacies."""

    def known_states(self) -> dict[Part, Replicated]: ...
    def state_at(self, session: PushSession, part: Part) -> Replicated | None: ...
    def on_history_read(self) -> None: ...
    def on_cluster_changed(self) -> None: ...


def _differs(roster: Roster, services: Catalog, held: Roster, view: View, catalog: Catalog) -> Steps[bool]:
    """Returns whether a seed's `roster` and `services` have another history than `held`, `view` and `catalog`."""
    if roster.contradicts(held):
        return True
    if roster.details is None or held.details is None or roster.is_far_from(held):
        return False
    # Two histories can commit different services of a member at one epoch. Their views are then equal.
    for address, member in view.members.items():
        yield
        is_unchanged = roster.details.get(address) == held.details.get(address)
        if is_unchanged and records_of(services, member) != records_of(catalog, member):
            return True
    return False


class ViewSync:
    def __init__(self, host: Host, listener: Listener) -> None:
        self._host = host
        self._listener = listener
        self.seeds = SeedTable(host._seeds)
        self.clusters = clusters.Clusters(self.seeds)
        self.catalog = Catalog()
        self.offered_run_id: int | None = None
        """The latest run to which a seed has offered an admission. Its join is committed."""
        self._next_catalog: Catalog | None = None
        """The catalog of the view that is being published."""
        self._last_trusted: list[PushSession] = []
        """The trusted sessions at the last poll."""
        self._vouched_at = -math.inf
        """When the latest request was sent that a fully checked seed with a quorum has answered."""

    def sessions(self) -> list[PushSession]:
        """Returns the open extended sessions."""
        sessions = (it for it in self._host._sessions.values() if isinstance(it, PushSession))
        return [it for it in sessions if it.is_extended and not it.connection.is_closed]

    def trusted(self) -> list[PushSession]:
        return [session for session in self.sessions() if session.trusted_at is not None]

    def unneeded_seeds(self) -> list[str]:
        """Returns the former seeds, unless no current seed has a quorum. The seed list may be outdated then."""
        former = self.seeds.former
        return former if any(it.is_ready and it.seed not in former for it in self.sessions()) else []

    def on_pong(self, session: PushSession, is_ready: bool) -> None:
        sent_at = session.on_pong()
        session.lacks_quorum = not is_ready
        session.is_ready = is_ready and session.cluster is not None and session.cluster == self.clusters.own
        session.is_settled = is_ready and session.trusted_at is not None and sent_at >= session.trusted_at
        if session.is_ready:
            self.clusters.record_quorum(session.requested_interval)
        if session.is_settled:
            self._vouch(session, sent_at)
            self._host._history.confirm(sent_at)
            self._host._problems.pop(session.seed, None)
        elif session.trusted_at is not None and not is_ready:
            self._host._note_problem(session.seed, "has no quorum")

    def on_message(self, session: PushSession, message: wire.Json) -> Steps[None]:
        kind = message["type"]
        try:
            yield from self._dispatch(kind, session, message)
        finally:
            self._next_catalog = None
            if kind in ("COTERIE_ADMITTED", "COTERIE_VIEW", "COTERIE_CHANGES"):
                session.services = CatalogUpdate()

    def _dispatch(self, kind: str, session: PushSession, message: wire.Json) -> Steps[None]:
        if kind == "COTERIE_INSTANCES":
            session.services = replace(session.services, registrations={it.member: it for it in message["members"]})
        elif kind == "COTERIE_INSTANCE_CHANGES":
            session.services = replace(session.services, changes=message["members"])
        elif kind == "COTERIE_CATALOG":
            session.services = replace(session.services, advertisements=dict(message["members"]))
        elif kind == "COTERIE_CLUSTER" and message["cluster"] is not None:
            if session.cluster is None:
                # The answers to these pings save the check.
                for other in self.trusted():
                    other.pinged_at = -math.inf
            session.cluster = wire.text(message["cluster"])
        elif kind == "COTERIE_OFFER" and session.awaits_offer:
            self._on_offer(session)
        elif kind in ("COTERIE_VIEW", "COTERIE_CHANGES") and session.resume is not None:
            yield from session.resume.on_push(message, session.services)
        elif kind == "COTERIE_RESUMED" and session.resume is not None:
            yield from self._on_resumed(session, session.resume, message)
        elif kind == "COTERIE_ADMITTED":
            yield from self._on_admitted(session, message)
        elif kind == "COTERIE_CONFIRMED" and session.check is not None and session.check.awaits == "read":
            yield from self._on_confirmed(session, session.check, int(message["epoch"]), bool(message["is_member"]))
        elif kind == "COTERIE_VIEW" and session.incarnation is not None:
            yield from self._on_view(session, message, MemberId(self._host.address, session.incarnation))
        elif kind == "COTERIE_CHANGES":
            yield from self._on_changes(session, message)
        elif kind == "COTERIE_SEEDS":
            session.seed_list = message
            self._adopt_seed_list(session)
        elif kind == "COTERIE_CLOSE":
            session.close()
            if message["reason"] == "ended":
                self._host._on_removed()
            elif message["reason"] in ("other_cluster", "recovered"):
                self._on_other_cluster(session.seed, wire.text(message["cluster"]), message["reason"] == "recovered")
            else:
                self._host._note_problem(session.seed, f"closed the connection: {message.get('detail')}")

    def _adopt_seed_list(self, session: PushSession) -> None:
        """The list of a session that is not trusted waits, because its index may belong to another history."""
        message = session.seed_list
        if message is None or session.trusted_at is None:
            return
        if self.seeds.record(int(message["since"]), [str(seed) for seed in message["seeds"]]):
            self._host._on_seeds(dict(message["keys"]))

    # ---- clusters ----

    def joined_cluster(self) -> str | None:
        """Returns this member's cluster, or None before its first admission. Until then it may choose another."""
        return self.clusters.own if self._host._view.epoch else None

    def poll(self) -> float:
        """Continues the checks, and binds the sessions of this member's cluster. Returns when to repeat."""
        self._repeat_overtaken_checks()
        self._compare_pushed()
        named = {session: session.cluster for session in self.sessions() if session.cluster is not None}
        if self.joined_cluster() is None:
            all_sessions = self._host._sessions.values()
            basic_count = sum(isinstance(it, PushSession) and it.is_extended is False for it in all_sessions)
            self.clusters.choose(list(named.values()), basic_count)
        is_choosing = self.joined_cluster() is None
        for session, cluster in named.items():
            if cluster != self.clusters.own:
                if is_choosing and len(set(named.values())) > 1:
                    self._host._problems[session.seed] = f"belongs to cluster {cluster}; check the seed list"
                # On the next connection, the seed says how its cluster relates to this member's. Closing also drops
                # a late admission by a cluster that this member chose earlier.
                if not is_choosing or session.bound_at is not None:
                    session.close()
        due_at = self._poll_bindings([session for session, cluster in named.items() if cluster == self.clusters.own])
        is_waiting = is_choosing and time.monotonic() < self.clusters.choose_at
        return min(due_at, self.clusters.choose_at) if is_waiting else due_at

    def _poll_bindings(self, sessions: list[PushSession]) -> float:
        """Opens the sessions that need no check. Registers on another if none progresses. Returns when to repeat."""
        history = self._host._history
        for session in (it for it in sessions if it.bound_at is None):
            self.clusters.record_own(session.seed)
            if session.lacks_quorum is False and not history.is_joining and self._is_vouched_for(session):
                session.connection.say("COTERIE_CLUSTER", cluster=session.cluster)
                session.open(history.roster.incarnation, history.roster.epoch)
                self._trust(session)
            elif not admission.waits_for_others(session, sessions):
                session.connection.say("COTERIE_CLUSTER", cluster=session.cluster)
                session.register()
        admission.cancel_second_downloads(sessions)
        return time.monotonic() + BIND_INTERVAL if any(it.trusted_at is None for it in sessions) else math.inf

    def _is_vouched_for(self, session: PushSession) -> bool:
        return session.opened_at <= self._vouched_at and self._can_apply_changes()

    def _on_other_cluster(self, seed: str, cluster: str, is_successor: bool) -> None:
        host, own = self._host, self.clusters.own
        host._note_problem(seed, f"belongs to another cluster, {cluster}; check the seed list")
        must_follow = self.clusters.record_other(seed, cluster, is_successor)
        # A basic session shows a quorum only by confirming the view.
        if not must_follow or time.monotonic() - host._history.confirmed_at < clusters.FOLLOW_AFTER:
            return
        _log.warning("%s: the seeds now form cluster %s instead of %s; following them", host.address, cluster, own)
        self.clusters.switch(cluster)
        self.seeds.forget_history()
        self._listener.on_cluster_changed()
        if is_successor:
            for session in host._sessions.values():
                session.close()
        else:
            host._history.on_diverged()
            host._rejoin("cluster_changed")

    # ---- the admission ----

    def _on_offer(self, session: PushSession) -> None:
        host, session.lacks_quorum = self._host, False
        self.offered_run_id = session.run_id
        if session.incarnation is not None:
            # `History.check` has repeated the registration.
            session.fetch(None)
        elif admission.waits_for_others(session, [it for it in self.sessions() if not it.awaits_offer]):
            session.decline_offer()
        elif self._can_apply_changes() and not host._history.has_diverged:
            session.fetch(Resume(host.address, host._history.roster, host._view, self.catalog))
        else:
            session.fetch(None)

    def _on_resumed(self, session: PushSession, resume: Resume, message: wire.Json) -> Steps[None]:
        if (roster := (yield from resume.finish(message, session.run_id))) is None:
            return session.fetch(None)
        yield from self._check_admission(session, roster, resume.catalog, resume.only_push)

    def _on_admitted(self, session: PushSession, message: wire.Json) -> Steps[None]:
        own = MemberId(self._host.address, int(message["incarnation"]))
        roster = yield from pushes.build_roster(message, own, self._host._history.roster)
        if roster is None:
            raise ValueError(f"the admission of {own} does not list it")
        catalog = yield from session.services.apply(Catalog())
        yield from self._check_admission(session, roster, catalog, None)

    # ---- the check of a new session ----

    def _check_admission(
        self, session: PushSession, roster: Roster, catalog: Catalog, missed: Push | None
    ) -> Steps[None]:
        host, history = self._host, self._host._history
        own, held = MemberId(host.address, roster.incarnation), history.roster
        is_contradiction = yield from self._contradicts(roster, catalog)
        session.on_registered(own.incarnation)
        session.epoch, session.resume, session.awaits_offer = roster.epoch, None, False
        is_new = history.is_joining or own.incarnation != held.incarnation
        # A join that came after the view has an incarnation above the view's epoch.
        has_diverged = (is_new and own.incarnation <= held.epoch) or is_contradiction
        if not is_new and has_diverged:
            return self._on_diverged(session, roster.epoch)
        if is_new and not history.is_joining:
            # The seeds no longer had this member, so its registration was a new join.
            _log.warning("%s was missing from the cluster; rejoining", host.address)
            host._end_membership("cluster_changed" if has_diverged else "removed", keep=session)
            session.trusted_at = None
            history.on_new_life()
        if has_diverged:
            history.on_diverged()

        if is_new and (history.has_diverged or not held.epoch):
            self._take(session, roster, catalog)
            self._trust(session)
        elif is_new and self._listener.known_states():
            self._read(session, own, Check(roster, catalog, 0, missed))
        elif is_new:
            # The view needs no read, because the join is in the log. The changes say how the missing members ended.
            yield from self._catch_up(session, Check(roster, catalog, 0, missed))
        elif self._is_vouched_for(session):
            session.uncompared.clear()
            if roster.epoch > held.epoch:
                session.request_changes(held.epoch)
            self._trust(session)
        elif session.trusted_at is None:
            self._read(session, own, Check(roster, catalog, held.epoch, missed))

    def _read(self, session: PushSession, own: MemberId, check: Check) -> None:
        session.check, session.uncompared = check, self._listener.known_states()
        session.connection.say("COTERIE_CONFIRM", id_fields(own))

    def _compare_pushed(self) -> None:
        """Compares the leaders and topics that each seed has sent after its read. No other seed's copy can stand in."""
        for session in (it for it in self.trusted() if it.uncompared):
            known = self._listener.known_states()
            for part, own in list(session.uncompared.items()):
                if part in known:
                    if (theirs := self._listener.state_at(session, part)) is None:
                        continue
                    if went_back(own.epoch, theirs.epoch) or contradicts(own, theirs):
                        return self._on_rollback(session, "/".join(part), own.epoch, theirs.epoch)
                del session.uncompared[part]
            self._vouch(session, session.registered_at)

    def _repeat_overtaken_checks(self) -> None:
        """Closes the sessions whose check may have missed a late push from before a rollback. They then check again.

        Such a push comes from a seed that has answered nothing since they opened, and whose session has now ended.
        """
        for ended in (it for it in self._last_trusted if it.connection.is_closed):
            for session in self.sessions():
                if ended.alive_at < session.opened_at < ended.pushed_at:
                    session.close()
        self._last_trusted = self.trusted()

    def _vouch(self, session: PushSession, sent_at: float) -> None:
        """Lets the sessions that were open at `sent_at` skip the check, if `session` has passed all of it."""
        if not session.uncompared:
            self._vouched_at = max(self._vouched_at, sent_at)

    def _contradicts(self, roster: Roster, catalog: Catalog) -> Steps[bool]:
        """Returns whether a seed's whole view, or the catalog that came with it, belongs to another history."""
        return _differs(roster, catalog, self._host._history.roster, self._host._view, self.catalog)

    def _on_confirmed(self, session: PushSession, check: Check, epoch: int, is_member: bool) -> Steps[None]:
        if went_back(check.epoch, epoch) or (not is_member and epoch <= self._host._view.epoch):
            self._on_diverged(session, epoch)
        elif not is_member:
            self._host._on_removed()
        else:
            if session.opened_at > self._vouched_at:
                self._listener.on_history_read()
            yield from self._catch_up(session, check)

    def _can_apply_changes(self) -> bool:
        """A basic list has no tags, and the lost seeds may have sent changes that a successor cluster never had."""
        return self._host._history.roster.details is not None and self._host._view.cluster == self.clusters.own

    def _catch_up(self, session: PushSession, check: Check) -> Steps[None]:
        # An admission that is older than the view cannot show whether the changes lead to the seed's members.
        if self._can_apply_changes() and check.roster.epoch >= check.epoch:
            session.check = replace(check, missed=None, awaits="changes", sent_at=time.monotonic())
            if check.missed is None:
                return session.connection.say("COTERIE_CHANGES_SINCE", epoch=self._host._view.epoch)
            # The member has ignored the pushes that arrived during the read.
            session.connection.say("COTERIE_CHANGES_SINCE", epoch=check.roster.epoch)
            session.services = check.missed.services
            yield from self.on_message(session, check.missed.message)
        else:
            session.check = replace(check, awaits="view", sent_at=time.monotonic())
            session.connection.say("COTERIE_VIEW_REQUEST", linearizable=True)

    def _check_changes(self, session: PushSession, check: Check, message: wire.Json) -> Steps[None]:
        host, history = self._host, self._host._history
        if not self._can_apply_changes():
            return (yield from self._catch_up(session, check))
        batch = yield from pushes.apply(history.roster, host._view, host.address, message)
        catalog = yield from session.services.apply(self.catalog)
        # The changes carry no services for a member whose later updates changed only its tags.
        if (yield from _differs(check.roster, check.catalog, batch.roster, batch.view, catalog)):
            if not history.is_joining:
                return self._on_diverged(session, check.roster.epoch)
            history.on_diverged()
        if history.is_joining:
            self._take(session, check.roster, check.catalog, message["changes"])
        self._trust(session)

    def _check_view(self, session: PushSession, check: Check, roster: Roster, ended: list[wire.Json]) -> Steps[None]:
        host, history = self._host, self._host._history
        held = history.roster
        has_ended_member = any(end["epoch"] <= held.epoch and parse_id(end) in host._view for end in ended)
        catalog = yield from session.services.apply(Catalog())
        if (yield from self._contradicts(roster, catalog)) or (has_ended_member and not roster.is_far_from(held)):
            if not history.is_joining:
                return self._on_diverged(session, roster.epoch)
            history.on_diverged()
        if history.is_joining or roster.epoch > held.epoch or not self._can_apply_changes():
            self._take(session, roster, catalog, ended)
        if self._can_apply_changes():
            self._trust(session)
        else:
            # A basic session has supplied a newer list.
            yield from self._catch_up(session, check)

    def _trust(self, session: PushSession) -> None:
        self._host._problems.pop(session.seed, None)
        self._vouch(session, session.registered_at)
        # The answer to this ping follows the leaders and the missed changes.
        session.check, session.trusted_at, session.pinged_at = None, time.monotonic(), -math.inf
        # The other seeds have probably found the quorum too.
        for other in (it for it in self.sessions() if it.lacks_quorum):
            other.pinged_at = -math.inf
        self._adopt_seed_list(session)

    def _on_diverged(self, session: PushSession, epoch: int) -> None:
        self._on_rollback(session, "the view", self._host._view.epoch, epoch)

    def _on_rollback(self, session: PushSession, part: str, own: int, theirs: int) -> None:
        """Discards all state from the seeds and rejoins, whichever part proves the rollback."""
        host = self._host
        text = "%s: %s of seed %s at epoch %d does not continue %s of epoch %d; rejoining"
        _log.warning(text, host.address, part, session.seed, theirs, part, own)
        host._history.on_diverged()
        host._rejoin("cluster_changed")

    # ---- views ----

    def update_catalog(self, view: View) -> None:
        """Call it before `view` becomes current, so that the catalog is never older than the view."""
        self.catalog = restrict(self._next_catalog or self.catalog, view)

    def _on_view(self, session: PushSession, message: wire.Json, own: MemberId) -> Steps[None]:
        check, ended = session.check, list(message.get("ended", ()))
        is_awaited = check is not None and check.awaits != "read"
        if not is_awaited and (session.trusted_at is None or message["epoch"] <= self._host._view.epoch):
            return
        roster = yield from pushes.build_roster(message, own, self._host._history.roster)
        if roster is None:
            self._host._on_removed()
        elif check is not None:
            yield from self._check_view(session, check, roster, ended)
        else:
            catalog = yield from session.services.apply(Catalog())
            self._take(session, roster, catalog, ended)

    def _take(
        self,
        session: PushSession,
        roster: Roster,
        catalog: Catalog,
        ended: Iterable[wire.Json] = (),
    ) -> None:
        """Replaces the view by a whole one. `ended` has the changes that removed its missing members."""
        host = self._host
        if not host._history.has_diverged and roster.epoch > host._view.epoch:
            host._dead.update(pushes.find_deaths(host._view, roster, ended))
        self._next_catalog = catalog
        host._on_roster(session, roster, session.registered_at)

    def _on_changes(self, session: PushSession, message: wire.Json) -> Steps[None]:
        host, check = self._host, session.check
        if session.trusted_at is None and (check is None or check.awaits != "changes"):
            return
        # A check needs whole records, because the member's own copies may belong to another history.
        if message["previous"] > host._view.epoch or (check is not None and session.services.changes):
            return session.request_changes(host._view.epoch)
        if check is not None:
            yield from self._check_changes(session, check, message)
        session.epoch = max(session.epoch, int(message["epoch"]))
        if session.trusted_at is None or message["epoch"] <= host._view.epoch:
            return
        batch = yield from pushes.apply(host._history.roster, host._view, host.address, message)
        if host._view.members[host.address] not in batch.view:
            # The view always contains this member, so it stays as it is until the next admission.
            return host._on_removed()
        services = yield from session.services.expand(self.catalog)
        if services is None:
            return session.request_changes(host._view.epoch)
        self._next_catalog = yield from services.apply(self.catalog)
        # A shard may have had another owner within the batch.
        host._replay_shards(batch.deltas)
        host._history.roster = batch.roster
        host._on_transient(batch.transient)
        host._publish(batch.view, batch.changes, is_complete=True)
