"""Keeps the view current through extended sessions, and decides which seeds to believe.

The member registers on every session. The seed's pushes count once the session is *trusted*, which means that the seed
has the history of the view. If another trusted session is open, an admission that agrees with the view shows that.
Otherwise a linearizable read decides, because all seeds may have been restored from an older copy.
"""

from __future__ import annotations

import itertools
import logging
import math
import time
from collections import Counter
from typing import Protocol

from . import pushes, wire
from .catalog import Catalog, parse_advertisements
from .history import History, Roster
from .push_session import PushSession, Read
from .session import Session
from .signing import parse_id
from .view import Change, MemberId, View

MAJORITY_WAIT = 1.0
"""Seconds that a new member waits for a majority of its seeds to name one cluster. A seed may be listed by mistake."""

FOLLOW_AFTER = 3.0
"""Seconds without a confirmed view before the member may follow its seeds to another cluster."""

_log = logging.getLogger("coterie")


class Host(Protocol):
    """The parts of `aio.Member` that the extension uses."""

    address: str
    _seeds: list[str]
    _sessions: dict[str, Session]
    _problems: dict[str, str]
    _history: History
    _view: View
    _dead: set[MemberId]

    def _on_roster(self, session: Session, roster: Roster, sent_at: float) -> None: ...
    def _publish(self, view: View, found: list[Change], is_complete: bool) -> None: ...
    def _on_removed(self) -> None: ...
    def _rejoin(self) -> None: ...
    def _note_problem(self, seed: str, problem: str) -> None: ...
    def _add_seed(self, seed: str, key: str | None) -> None: ...


class Listener(Protocol):
    """Learns of the events that affect leases, campaigns and services."""

    def leaders_epoch(self) -> int: ...
    def on_history_read(self, session: PushSession, read: Read) -> None: ...
    def on_cluster_changed(self) -> None: ...


class ViewSync:
    def __init__(self, host: Host, listener: Listener) -> None:
        self._host = host
        self._listener = listener
        self.cluster: str | None = None
        self.voters: list[str] = []
        """The seeds according to the seeds, or nothing if they have announced no list."""
        self.catalog = Catalog()
        self._next_catalog: Catalog | None = None
        """The catalog of the message that is being applied."""
        self._voters_since = -1
        self._choose_at = math.inf
        self._other_clusters: dict[str, str] = {}

    def sessions(self) -> list[PushSession]:
        """Returns the open extended sessions."""
        sessions = (it for it in self._host._sessions.values() if isinstance(it, PushSession))
        return [it for it in sessions if it.is_extended and not it.connection.is_closed]

    def trusted(self) -> list[PushSession]:
        return [session for session in self.sessions() if session.trusted_at is not None]

    def on_message(self, session: PushSession, message: wire.Json) -> None:
        kind = message["type"]
        try:
            self._dispatch(kind, session, message)
        finally:
            self._next_catalog = None
            if kind in ("COTERIE_ADMITTED", "COTERIE_VIEW", "COTERIE_CHANGES"):
                session.advertisements = {}

    def _dispatch(self, kind: str, session: PushSession, message: wire.Json) -> None:
        if kind == "COTERIE_CATALOG":
            session.advertisements = parse_advertisements(message)
        elif kind == "COTERIE_CLUSTER" and message["cluster"] is not None:
            session.cluster = str(message["cluster"])
            self._choose_at = min(self._choose_at, time.monotonic() + MAJORITY_WAIT)
        elif kind == "COTERIE_ADMITTED":
            self._on_admitted(session, message)
        elif kind == "COTERIE_VIEW" and session.incarnation is not None:
            self._on_view(session, message, MemberId(self._host.address, session.incarnation))
        elif kind == "COTERIE_CHANGES" and session.trusted_at is not None:
            self._on_changes(session, message)
        elif kind == "COTERIE_SEEDS" and message["since"] > self._voters_since:
            self._voters_since, self.voters = message["since"], list(message["seeds"])
            for seed in self.voters:
                self._host._add_seed(seed, message["keys"].get(seed))
        elif kind == "COTERIE_CLOSE":
            session.connection.close()
            if message["reason"] == "ended":
                self._host._on_removed()
            elif message["reason"] in ("other_cluster", "recovered"):
                self._on_other_cluster(session.seed, message["cluster"], message["reason"] == "recovered")
            else:
                self._host._note_problem(session.seed, f"closed the connection: {message.get('detail')}")

    # ---- clusters ----

    def poll(self) -> float:
        """Registers on the sessions of this member's cluster. Returns when to call it again."""
        named = [session for session in self.sessions() if session.cluster is not None]
        if self.cluster is None and named:
            cluster, count = Counter(session.cluster for session in named).most_common(1)[0]
            basic = [
                it for it in self._host._sessions.values() if isinstance(it, PushSession) and it.is_extended is False
            ]
            if count + len(basic) <= len(self._host._seeds) // 2 and time.monotonic() < self._choose_at:
                return self._choose_at
            self.cluster = cluster
        for session in named:
            if session.cluster != self.cluster:
                # On the next connection, the seed says how its cluster relates to this member's.
                session.connection.close()
            elif not session.has_registered:
                self._other_clusters.pop(session.seed, None)
                session.connection.say("COTERIE_CLUSTER", cluster=self.cluster)
                session.register()
        return math.inf

    def _on_other_cluster(self, seed: str, cluster: str, is_successor: bool) -> None:
        host = self._host
        host._note_problem(seed, f"belongs to another cluster, {cluster}; check the seed list")
        self._other_clusters[seed] = cluster
        seeds = self.voters or host._seeds
        has_majority = list(self._other_clusters.values()).count(cluster) > len(seeds) // 2
        if not (is_successor or has_majority) or time.monotonic() - host._history.confirmed_at < FOLLOW_AFTER:
            return
        _log.warning(
            "%s: the seeds now form cluster %s instead of %s; following them", host.address, cluster, self.cluster
        )
        self.cluster, self.voters, self._voters_since = cluster, [], -1
        self._other_clusters.clear()
        self._listener.on_cluster_changed()
        if is_successor:
            for session in host._sessions.values():
                session.connection.close()
        else:
            host._history.on_other_cluster()
            host._rejoin()

    # ---- views ----

    def update_catalog(self, view: View) -> None:
        """Call it before `view` becomes current, so that the catalog is never older than the view."""
        if self._next_catalog is None or self._next_catalog.epoch == view.epoch:
            entries = (self._next_catalog or self.catalog).advertisements
            self.catalog = Catalog(view.epoch, {member: it for member, it in entries.items() if member in view})

    def _on_admitted(self, session: PushSession, message: wire.Json) -> None:
        own = MemberId(self._host.address, int(message["incarnation"]))
        roster, held = pushes.parse_roster(message, own), self._host._history.roster
        if roster is None:
            raise ValueError(f"the admission of {own} does not list it")
        sent_at = session.on_registered(own.incarnation)
        session.epoch = roster.epoch
        if self._host._history.is_joining:
            # Only the answer to a read says whether the missing members died or left.
            is_enough = held.others.keys() <= roster.others.keys()
        else:
            is_same = roster.incarnation == held.incarnation and not roster.contradicts(held)
            is_enough = is_same and roster.epoch >= held.epoch and bool(self.trusted())
        if is_enough:
            self._accept(session, roster, message, sent_at)
        elif session.trusted_at is None:
            self._read(session)

    def _read(self, session: PushSession) -> None:
        session.read = Read(time.monotonic(), self._host._view.epoch, self._listener.leaders_epoch())
        session.connection.say("COTERIE_VIEW_REQUEST", linearizable=True)

    def _on_view(self, session: PushSession, message: wire.Json, own: MemberId) -> None:
        host, read, epoch = self._host, session.read, int(message["epoch"])
        roster, held = pushes.parse_roster(message, own), host._history.roster
        is_joining = host._history.is_joining
        if read is None:
            if session.trusted_at is not None and epoch > held.epoch:
                return host._on_removed() if roster is None else self._take(session, roster, message, 0)
        elif not is_joining and (epoch < read.epoch or (roster is not None and roster.contradicts(held))):
            session.epoch, session.has_diverged = epoch, True
            host._note_problem(session.seed, f"its member list at epoch {epoch} contradicts the view")
        elif roster is None:
            host._on_removed()
        else:
            is_alone = not is_joining and not self.trusted()
            session.read = None
            self._accept(session, roster, message, read.sent_at)
            if is_alone and session.trusted_at is not None:
                self._listener.on_history_read(session, read)

    def _accept(self, session: PushSession, roster: Roster, message: wire.Json, sent_at: float) -> None:
        """Trusts a session whose whole view agrees with this member's."""
        host = self._host
        held = host._history.roster
        is_continuation = (
            not host._history.is_joining
            and held.details is not None
            and (roster.incarnation, self.cluster) == (held.incarnation, host._view.cluster)
            and (roster.epoch != held.epoch or roster.details == held.details)
        )
        if is_continuation:
            session.epoch, session.has_diverged = roster.epoch, False
            if roster.epoch > held.epoch:
                session.connection.say("COTERIE_CHANGES_SINCE", epoch=held.epoch)
        else:
            self._take(session, roster, message, sent_at)
            if session.has_diverged:
                return
            if host._history.roster.details is None:
                # A basic session has supplied a newer list, which has no tags.
                return self._read(session)
        host._problems.pop(session.seed, None)
        # The answer to this ping follows the leaders and the missed changes.
        session.trusted_at, session.pinged_at = time.monotonic(), -math.inf

    def _take(self, session: PushSession, roster: Roster, message: wire.Json, sent_at: float) -> None:
        self._next_catalog = Catalog(roster.epoch, session.advertisements)
        self._host._dead |= pushes.parse_deaths(message)
        self._host._on_roster(session, roster, sent_at)

    def _on_changes(self, session: PushSession, message: wire.Json) -> None:
        host = self._host
        known, session.epoch = host._view.epoch, max(session.epoch, int(message["epoch"]))
        if message["previous"] > known:
            return session.connection.say("COTERIE_CHANGES_SINCE", epoch=known)
        own = host._view.members[host.address]
        self._next_catalog = Catalog(message["epoch"], {**self.catalog.advertisements, **session.advertisements})
        new = (change for change in message["changes"] if change["epoch"] > known)
        for epoch, group in itertools.groupby(new, key=lambda change: int(change["epoch"])):
            changes = list(group)
            # The view always contains this member, so it stays as it is until the next admission.
            if any(pushes.removes(change, own) for change in changes):
                return host._on_removed()
            self._apply(epoch, changes)
        if message["epoch"] > host._view.epoch:
            self._apply(int(message["epoch"]), [])

    def _apply(self, epoch: int, changes: list[wire.Json]) -> None:
        host = self._host
        # A seed that has restarted rebuilds its changes from the latest state, which loses those in between.
        is_complete = not any(
            change["updated"] > change["incarnation"]
            if change["what"] in ("joined", "replaced")
            else parse_id(change) not in host._view
            for change in changes
        )
        host._history.roster, view, found = pushes.apply(host._history.roster, host._view, host.address, epoch, changes)
        host._publish(view, found, is_complete)
