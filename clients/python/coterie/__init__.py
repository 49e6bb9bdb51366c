"""A member of a Coterie cluster, for programs without asyncio. See `coterie.aio` for those with it."""

from __future__ import annotations

from typing import Any, Iterator, Literal, Mapping, Optional, Union, overload

from . import aio
from .blocking import Election, Features, Leadership, ShardEvents
from .catalog import Catalog, Instance
from .elections import Leader
from .errors import DeadlineError, ForkedError, LeftError, RejectedError, UnsupportedError
from .gossip.blocking import Messages
from .instances import Endpoint, Health, ServiceInstance
from .join_token import Token
from .loop_thread import LoopThread
from .options import HAND_OVER_TIMEOUT, ChangeSource, Options, Seeds, SocketPath, seed_entries
from .seed_list import read_seeds
from .shard_group.blocking import Candidacy, OwnerChanges, Shard, ShardGroup
from .shard_group.table import ShardOwner, ShardOwners
from .shards import Assignment, ShardEvent, Shards
from .view import Change, Message, MemberId, Missed, View

__all__ = [
    "Assignment", "Catalog", "Change", "DeadlineError", "Election", "ForkedError", "Instance", "Leader", "Leadership",
    "LeftError", "Member", "MemberId", "Message", "RejectedError", "ShardEvent", "ShardEvents", "Shards",
    "UnsupportedError", "View", "join", "read_seeds",
    "Candidacy", "OwnerChanges", "Shard", "ShardGroup", "ShardOwner", "ShardOwners",
    "Endpoint", "Health", "ServiceInstance",
    "Messages", "Missed",
]


def join(
    address: str = "127.0.0.1:0",
    *,
    seeds: Seeds,
    token: Token = None,
    timeout: Optional[float] = None,
    tags: Optional[Mapping[str, str]] = None,
    leases: bool = False,
    fast_detection: bool = False,
    hand_over_timeout: float = HAND_OVER_TIMEOUT,
    pause_tolerance: float = 0,
    accept_changes_from: ChangeSource | None = None,
    witness: Optional[SocketPath] = None,
) -> Member:
    """Becomes a member, to be reached by the others at `address`; a name there stands for its first IP. Waits for the
    seeds, for `timeout` seconds at most. Where nobody can be a member, that is a `ValueError` with their reason.
    After the timeout it raises `DeadlineError`, a `TimeoutError` that names the problem with each seed. Without a
    timeout it retries until the seeds are available, because they may start later than this program.

    In a closed cluster the seeds are lines of its list, `ip,port,key`, and a token lets this program in.
    If `token` is a `Path`, the member follows that file, and presents each new token to the seeds.

    `tags` are this member's first tags. With `leases`, it holds a lease if the seeds grant them. With `fast_detection`,
    the cluster removes it after a pause of about a second, as it does a Rust peer. These three raise `UnsupportedError`
    without `cryptography`, and the first two also with older seeds.

    `pause_tolerance` is the number of seconds, up to 60, for which this member may be silent and stay a member. It needs
    `cryptography` and cluster version 7, and has no effect while the member holds a lease.

    `accept_changes_from` allows `coterie drain`: with "host" from this host and those of the seeds, or from "anywhere".
    The default is "anywhere" in a secure cluster, where a drain needs a token or a key, and otherwise "nowhere".

    `witness` is the `--socket` of the host's peer, and declares that this member's work ends with this process. After a
    crash, the seeds then do not wait for its lease. Do not pass it if another process may act on that lease, such as a
    child that got its deadline, or if this process may be checkpointed and restored. A missing peer delays nothing.

    `hand_over_timeout` limits the seconds that `leave` waits for the release of this member's shards in shard groups."""
    options = Options({} if tags is None else tags, leases, fast_detection, hand_over_timeout, pause_tolerance,
                      accept_changes_from, witness)
    return Member(address, seed_entries(seeds), token, timeout, options)


class Member(Features):
    """This program, as a member of its cluster. It lives in a thread of its own, so that a program that is busy is not
    taken for dead."""

    def __init__(
        self, address: str, seeds: list[str], token: Token, timeout: Optional[float], options: Options = Options()
    ) -> None:
        self._thread = LoopThread()
        self._loop = self._thread.loop
        try:
            self._member = self._thread.run(aio.join(address, seeds=seeds, token=token, timeout=timeout, **vars(options)))
        except BaseException:
            self._thread.stop()
            raise

    @property
    def address(self) -> str:
        """Where it is reached."""
        return self._member.address

    def view(self) -> View:
        """All members, as this one was told last."""
        return self._member.view()

    def view_age(self) -> float:
        """Returns the seconds since a seed last confirmed the view. It stays near 1 while the seeds answer."""
        return self._member.view_age()

    def changes(self, *, updates: bool = False) -> Iterator[Change]:
        """Every change of the view from now on. The iterator waits for the next one until the member leaves.
        With `updates`, it also yields changes of tags."""
        return self._each(self._member.changes(updates=updates))

    @overload
    def messages(self, *, binary: Literal[False] = False) -> Messages[str]: ...
    @overload
    def messages(self, *, binary: Literal[True]) -> Messages[bytes]: ...
    @overload
    def messages(self, *, binary: bool) -> Messages[Any]: ...

    def messages(self, *, binary: bool = False) -> Messages[Any]:
        """Iterates over the broadcasts of the other members from now on, until this member leaves.

        It yields text, and counts other payloads and all losses in `missed`. With `binary`, it yields all as bytes."""
        return Messages(self._thread, self._member.messages(binary=binary))

    def broadcast(self, content: Union[str, bytes], timeout: Optional[float] = None) -> None:
        """Sends text or bytes to all other members. See `aio.Member.broadcast` for how long it waits."""
        self._run(self._member.broadcast(content, timeout))

    def leave(self) -> None:
        """Leaves gracefully. Returns within 10 seconds, and may be called from any thread and more than once.
        A member with shards in shard groups first waits for their release, for at most `hand_over_timeout`."""
        self._hand_over()
        self._thread.stop(self._member.leave)

    close = leave

    def __enter__(self) -> Member:
        return self

    def __exit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._record_exit(error)
        self.leave()
