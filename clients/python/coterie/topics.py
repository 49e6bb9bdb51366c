"""The topics to which a member subscribes, on every trusted session.

A topic is a part of the seeds' state that results from the members' records. Each session builds its own copy, so that
no change is ever applied to the state of another history. The member uses the copy with the highest epoch, and keeps it
while the sessions are down.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from . import wire
from .errors import RejectedError
from .records import RecordKind

if TYPE_CHECKING:
    from .push_session import PushSession

T = TypeVar("T")

WATCHED_TOPICS_MAX = 224
"""The maximum number of topics that a program watches. A session's other 32 subscriptions are kept for candidacies."""


@dataclass(frozen=True)
class Topic(Generic[T]):
    """Names a topic whose content is a `T`."""

    kind: RecordKind
    name: str
    apply: Callable[[T | None, wire.Json], T] = field(compare=False)
    """Returns the content after a push, and leaves the earlier content unchanged. None stands for an empty one."""

    @property
    def key(self) -> tuple[str, str]:
        return self.kind.name, self.name


@dataclass(frozen=True)
class TopicState(Generic[T]):
    epoch: int
    """The index of the log entry that last changed the topic. All nodes with the same epoch have the same content."""
    content: T


@dataclass
class _SessionCopy:
    state: TopicState[Any] | None = None
    needs_lease: bool = False


@dataclass
class _Subscription:
    topic: Topic[Any]
    users: int = 0
    """The number of watchers and candidacies that need the topic."""
    watchers: int = 0
    current: TopicState[Any] | None = None
    takes_any_epoch: bool = False
    """Whether the next push replaces `current` even if it is older."""
    copies: dict[PushSession, _SessionCopy] = field(default_factory=dict)
    reads: dict[PushSession, int] = field(default_factory=dict)
    """The sessions whose history check is not compared yet, each with the topic's epoch at the start of the check."""

    def pushed(self) -> dict[PushSession, TopicState[Any]]:
        return {session: copy.state for session, copy in self.copies.items() if copy.state is not None}


class Topics:
    """Other threads may call `state`. The other methods belong to the event loop."""

    def __init__(self) -> None:
        self._subscriptions: dict[tuple[str, str], _Subscription] = {}

    def acquire(self, topic: Topic[Any]) -> None:
        self._subscriptions.setdefault(topic.key, _Subscription(topic)).users += 1

    def release(self, topic: Topic[Any]) -> None:
        self._subscriptions[topic.key].users -= 1

    def watch(self, topic: Topic[Any]) -> None:
        """Acquires a topic for the program, within its limit."""
        watched = {key for key, subscription in self._subscriptions.items() if subscription.watchers}
        if len(watched) >= WATCHED_TOPICS_MAX and topic.key not in watched:
            raise RejectedError(f"this member already watches the maximum of {WATCHED_TOPICS_MAX} shard groups")
        self.acquire(topic)
        self._subscriptions[topic.key].watchers += 1

    def unwatch(self, topic: Topic[Any]) -> None:
        self._subscriptions[topic.key].watchers -= 1
        self.release(topic)

    def state(self, topic: Topic[T]) -> TopicState[T] | None:
        """Returns the newest known state."""
        subscription = self._subscriptions.get(topic.key)
        return None if subscription is None else subscription.current

    def needs_lease(self, topic: Topic[Any]) -> bool | None:
        """Returns whether a connected seed runs with leases, or None if none has pushed `topic` yet."""
        copies = self._subscriptions[topic.key].copies.values()
        return max((copy.needs_lease for copy in copies if copy.state is not None), default=None)

    def on_push(self, session: PushSession, message: wire.Json) -> None:
        subscription = self._subscriptions.get((message["kind"], message["name"]))
        if subscription is None or (copy := subscription.copies.get(session)) is None:
            return
        copy.needs_lease = bool(message["needs_lease"])
        if message["previous"] is None:
            content = None
        elif copy.state is not None and copy.state.epoch == message["previous"]:
            content = copy.state.content
        else:
            # The seed sent this push before the member unsubscribed and subscribed again.
            return
        state = copy.state = TopicState(int(message["epoch"]), subscription.topic.apply(content, message))
        if subscription.current is None or subscription.current.epoch < state.epoch or subscription.takes_any_epoch:
            subscription.current, subscription.takes_any_epoch = state, False

    # ---- histories ----

    def epochs(self) -> dict[tuple[str, str], int]:
        return {key: it.current.epoch for key, it in self._subscriptions.items() if it.current is not None}

    def on_history_read(self, session: PushSession, epochs: Mapping[tuple[str, str], int]) -> None:
        """Records a linearizable read, at whose start the topics had `epochs`. The session's copies come after it."""
        for key, subscription in self._subscriptions.items():
            subscription.reads[session] = epochs.get(key, 0)

    def restart(self, keeps_states: bool) -> None:
        """Discards all copies, because the seeds may have another history. The next poll subscribes again."""
        for subscription in self._subscriptions.values():
            subscription.current = subscription.current if keeps_states else None
            subscription.takes_any_epoch = True
            subscription.copies.clear()
            subscription.reads.clear()

    def poll_history(self) -> bool:
        """Replaces each state that a history check has refuted, and returns whether there was one."""
        has_diverged = False
        for subscription in (it for it in self._subscriptions.values() if it.reads):
            reads, pushed, current = subscription.reads, subscription.pushed(), subscription.current
            # Later sessions skip the read, so their copies must do if the reader's session has ended.
            readers = [session for session in reads if not session.connection.is_closed] or list(pushed)
            reader = next((session for session in readers if session in pushed), None)
            if reader is None or current is None:
                continue
            state, known_epoch = pushed[reader], reads.get(reader, max(reads.values()))
            reads.clear()
            if state.epoch < known_epoch or (state.epoch == current.epoch and state != current):
                subscription.current, subscription.copies = state, {reader: subscription.copies[reader]}
                has_diverged = True
        return has_diverged

    # ---- sessions ----

    def poll_subscriptions(self, trusted: Sequence[PushSession]) -> None:
        """Makes the subscriptions on the `trusted` sessions match the topics in use."""
        # Unsubscribing comes first, because a seed closes a session that has too many subscriptions.
        for key, subscription in list(self._subscriptions.items()):
            subscription.copies = {session: it for session, it in subscription.copies.items() if session in trusted}
            if not subscription.users:
                del self._subscriptions[key]
                for session in subscription.copies:
                    _send(session, "COTERIE_UNSUBSCRIBE", subscription.topic)
        for subscription in self._subscriptions.values():
            for session in trusted:
                if session.version >= subscription.topic.kind.version and session not in subscription.copies:
                    subscription.copies[session] = _SessionCopy()
                    _send(session, "COTERIE_SUBSCRIBE", subscription.topic)


def _send(session: PushSession, request: str, topic: Topic[Any]) -> None:
    session.connection.say(request, {"kind": topic.kind.name, "name": topic.name})
