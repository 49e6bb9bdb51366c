"""The topics to which a member subscribes, on every trusted session.

A topic is a part of the seeds' state that results from the members' records. Each session builds its own copy, so that
no change is ever applied to the state of another history. The member uses the copy with the highest epoch, and keeps it
while the sessions are down.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from . import wire
from .errors import RejectedError
from .records import RecordKind
from .rollback import Part
from .steps import Steps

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
    apply: Callable[[T | None, wire.Json], Steps[T]] = field(compare=False)
    """Returns the content after a push, and leaves the earlier content unchanged. None stands for an empty one."""
    can_precede: Callable[[TopicState[T], T], bool] = field(compare=False)
    """Returns whether further log entries can turn a state into one with this content."""

    @property
    def key(self) -> tuple[str, str]:
        return self.kind.name, self.name


@dataclass(frozen=True)
class TopicState(Generic[T]):
    epoch: int
    """The index of the log entry that last changed the topic. All nodes with the same epoch have the same content."""
    content: T
    topic: Topic[T]

    def can_precede(self, later: TopicState[T]) -> bool:
        return later == self if later.epoch == self.epoch else self.topic.can_precede(self, later.content)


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
    copies: dict[PushSession, _SessionCopy] = field(default_factory=dict)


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

    def on_push(self, session: PushSession, message: wire.Json) -> Steps[None]:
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
        topic = subscription.topic
        state = TopicState(int(message["epoch"]), (yield from topic.apply(content, message)), topic)
        # Equal copies share their memory.
        copy.state = subscription.current if state == subscription.current else state
        if subscription.current is None or subscription.current.epoch < state.epoch:
            subscription.current = state

    # ---- histories ----

    def states(self) -> dict[Part, TopicState[Any]]:
        return {key: it.current for key, it in self._subscriptions.items() if it.current is not None}

    def state_at(self, session: PushSession, key: Part) -> TopicState[Any] | None:
        """Returns the state of a subscribed topic on `session`, or None before its first push."""
        subscription = self._subscriptions[key]
        if session.version < subscription.topic.kind.version:
            # The cluster of such a seed has never had the topic.
            return TopicState(0, None, subscription.topic)
        copy = subscription.copies.get(session)
        return None if copy is None else copy.state

    def resubscribe(self) -> None:
        """Makes the next poll subscribe again. The known states stay, for the check of the next session."""
        for subscription in self._subscriptions.values():
            subscription.copies.clear()

    def forget_history(self) -> None:
        """Discards all states, because the seeds have another history."""
        self.resubscribe()
        for subscription in self._subscriptions.values():
            subscription.current = None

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
