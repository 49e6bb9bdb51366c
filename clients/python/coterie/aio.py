"""A member of a Coterie cluster, for programs with asyncio."""

from __future__ import annotations

import asyncio
import logging
import random
import time
import weakref
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Coroutine, Literal, Mapping, Optional, Union, overload

from . import detector, failures, greenlets, resolver, tokens, wire
from .drains import Drains
from .errors import DeadlineError, ForkedError
from .extension import Extension
from .features import Election as Election, Features, Leadership as Leadership, ShardEvents as ShardEvents
from .feed import Feed, Reader
from .gossip import shell as gossip
from .gossip.keys import Verify
from .gossip.readers import Messages as Messages
from .history import History, Roster, jitter
from .join_token import JoinToken, Token
from .keepalive import Keepalive
from .listener import Listener
from .options import HAND_OVER_TIMEOUT, ChangeSource, Options, Seeds, SocketPath, seed_entries
from .process import Lifetime
from .push_parser import PushParser
from .push_session import RELEASE, VERSION
from .session import Session
from .shard_group.aio import Candidacy as Candidacy, OwnerChanges as OwnerChanges, Shard as Shard, ShardGroup as ShardGroup
from .signing import id_fields
from .steps import Pacer, Steps
from .tasks import keep_running, log_failure
from .view import Change, MemberId, Message as Message, Missed as Missed, View, changes
from .wire import Connection, Json

if TYPE_CHECKING:
    from .closed import Guard

LINKS = 4
"""Neighbours that it looks for. Others may come by themselves."""

LINKS_MAX = 16
"""The number of links at which a member of a secure cluster no longer dials back."""

CONNECTIONS_MAX = 512
"""The number of connections, beside those with seeds, at which an inbound one replaces another."""

JURY_PROBES_MAX = 256
"""The number of concurrent probes for juries. The member casts no vote on further requests."""

VIEW_EVERY = 1.0
"""Seconds between two questions for the view."""

AGAIN = 1.0
"""Seconds before a seed, or a neighbour, is tried again."""

BACKOFF_MAX = 4
"""The largest factor of that delay. It doubles with each further registration that fails at a seed."""

CONNECT_TIME_MAX = 2.0
"""Seconds for a connection to open, and again for TLS; also for a probe, after which the other is taken for dead."""

HANDSHAKE_TIMEOUT = 5.0
"""Seconds in which an inbound connection must complete its TLS handshake."""

STALE_AFTER = 10.0
"""Seconds without a confirmed view after which a warning is logged."""

LEAVE_TIMEOUT = 2.0
"""Seconds that the seeds get to commit a leave. The member then stops anyway, and the cluster may record a death."""

ADMISSION_TIMEOUT = 2.0
"""Seconds that a leave waits for an offered admission. They overlap with the wait for the broadcasts."""

FLUSH_TIMEOUT = 5.0
"""Seconds that a leave waits for a neighbour to confirm the member's broadcasts."""

EXIT_FLUSH_TIMEOUT = 2.0
"""The same at the interpreter's exit, where the whole leave must fit into `process.EXIT_TIMEOUT`."""

SETTLE_TIMEOUT = 2.0
"""Seconds that `join` waits after the admission for the first link, the first lease and the leaders."""

_log = logging.getLogger("coterie")


async def join(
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
    started_at = time.monotonic()
    options = Options({} if tags is None else tags, leases, fast_detection, hand_over_timeout, pause_tolerance,
                      accept_changes_from, witness)
    member = Member(seed_entries(seeds), token, options)
    for name in options.used():
        member._extension.require(f"the argument `{name}`")
    greenlets.warn_if_patched()
    try:
        try:
            await asyncio.wait_for(member._join(address), timeout)
        except asyncio.TimeoutError:
            cause = member._describe_seeds() if member.address else f"{address} was not resolved"
            if member._is_answered.is_set() and member._extension.hold.is_holding:
                cause = "the cluster was restored, and its members are still rejoining"
            raise DeadlineError(f"could not join within {timeout} s: {cause}") from None
        if member._refusal:
            raise ValueError(f"{member.address} cannot be a member: {member._refusal}")
        remaining = SETTLE_TIMEOUT if timeout is None else started_at + timeout - time.monotonic()
        await member._extension.signal.wait_for(member._is_settled, min(remaining, SETTLE_TIMEOUT))
        for name in replace(options, fast_detection=False, pause_tolerance=0, accept_changes_from="nowhere").used():
            member._extension.require(f"the argument `{name}`")
    except DeadlineError:
        # A download must not extend the caller's timeout.
        await member._leave(FLUSH_TIMEOUT, admission_timeout=0)
        raise
    except BaseException:
        await member.leave()
        raise
    return member


class Member(Features):
    """This program, as a member of its cluster. Its event loop has to be free for it: one that is blocked for a few seconds
    (one, with `fast_detection`) is taken for dead, and comes back."""

    def __init__(self, seeds: list[str], token: Token, options: Options = Options()) -> None:
        keys = wire.seeds(seeds)
        if not keys:
            raise ValueError("the seed list is empty; pass at least one host:port in `seeds`")
        self._seeds = list(keys)
        self._token = JoinToken(token)
        self._guard = _guard({seed: key for seed, key in keys.items() if key is not None}, self._token.current)
        if tokens.is_restricted(self._token.current) and self._guard is None:
            raise ValueError("a scoped or read-only token needs a secure cluster, but the seed list has no keys")
        self._life_at: dict[str, int] = {}
        self._dialling: set[str] = set()
        self.address = ""
        self._view = View()
        self._lifetime = Lifetime(self._leave_at_exit)
        self._changes: Feed[Change] = Feed(self._lifetime.check)
        self._changes_and_updates: Feed[Change] = Feed(self._lifetime.check)
        self._life = 0
        self._history = History(len(self._seeds))
        self._sessions: dict[str, Session] = {}
        self._parser = PushParser()
        self._pacer = Pacer()
        self._handling = asyncio.Lock()
        """Held while a seed's frame is handled, so that no other session changes the view during a pause."""
        self._jury_probes: set[asyncio.Task[None]] = set()
        self._problems: dict[str, str] = {}
        self._failed_registrations: dict[str, int] = {}
        self._keepalive = Keepalive()
        self._is_stale = False
        self._has_left = False
        self._dead: dict[MemberId, Optional[str]] = {}
        self._refusal = ""
        self._is_answered = asyncio.Event()
        self._may_speak = asyncio.Event()
        self._look_now = asyncio.Event()
        self._gossip = gossip.Broadcasts(self._lifetime, _verifier(self._guard), self._look_now.set)
        self._links = self._gossip.links
        self._link_tasks: dict[Connection, asyncio.Task[None]] = {}
        self._search_task: Optional[asyncio.Task[None]] = None
        self._listener: Optional[Listener] = None
        self._open: set[Connection] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._session_tasks: dict[str, asyncio.Task[None]] = {}
        self._fast_links: weakref.WeakSet[Connection] = weakref.WeakSet()
        self._has_tried_link = False
        self._shard_readers = weakref.WeakSet()
        self._extension = Extension(self, options, self._token)
        self._drains = Drains(self, self._guard)

    def view(self) -> View:
        """All members, as this one was told last."""
        self._lifetime.check()
        return self._view

    def view_age(self) -> float:
        """Returns the seconds since a seed last confirmed the view. It stays near 1 while the seeds answer."""
        self._lifetime.check()
        confirmed_at = self._history.confirmed_at
        return time.monotonic() - confirmed_at

    def changes(self, *, updates: bool = False) -> Reader[Change]:
        """Every change of the view from now on. The reader waits for the next one until the member leaves.
        With `updates`, it also yields changes of tags."""
        self._lifetime.check()
        return (self._changes_and_updates if updates else self._changes).read()

    @overload
    def messages(self, *, binary: Literal[False] = False) -> Messages[str]: ...
    @overload
    def messages(self, *, binary: Literal[True]) -> Messages[bytes]: ...
    @overload
    def messages(self, *, binary: bool) -> Messages[Any]: ...

    def messages(self, *, binary: bool = False) -> Messages[Any]:
        """Iterates over the broadcasts of the other members from now on, until this member leaves.

        It yields text, and counts other payloads and all losses in `missed`. With `binary`, it yields all as bytes."""
        self._lifetime.check()
        return self._gossip.readers.add(binary)

    async def broadcast(self, content: Union[str, bytes], timeout: Optional[float] = None) -> None:
        """Sends text or bytes to all other members. Waits for a neighbour, and while they have much to read.

        If there is no neighbour after `timeout` seconds, it raises `DeadlineError` and sends nothing. Without a timeout
        it waits, because the message would be lost. It then waits at most 5 seconds for the slow neighbours."""
        self._lifetime.check()
        payload = bytes(content) if isinstance(content, (bytes, bytearray, memoryview)) else content.encode()
        size = len(payload)
        if size > wire.CONTENT_BYTES_MAX:
            raise ValueError(f"cannot send a message of {size} bytes: the limit is {wire.CONTENT_BYTES_MAX} bytes")
        if not self._may_speak.is_set():
            try:
                await asyncio.wait_for(self._may_speak.wait(), timeout)
            except asyncio.TimeoutError:
                raise DeadlineError(f"could not broadcast within {timeout} s: no other member is reachable") from None
        await self._gossip.broadcast(payload)

    async def leave(self) -> None:
        """Leaves gracefully. If the seeds cannot commit that within 2 seconds, the cluster may record a death.
        In a forked child it does nothing.

        A member with shards in shard groups first requests their release and waits for it. After `hand_over_timeout`,
        or if the call is cancelled, it loses the rest and stops without a leave.

        It then waits at most 5 seconds until a neighbour has its broadcasts, and otherwise logs a warning.
        If a seed has offered it an admission, it meanwhile waits at most 2 seconds for that."""
        await self._leave(FLUSH_TIMEOUT)

    close = leave

    async def _leave_at_exit(self) -> None:
        self._extension.record_exit(failures.uncaught_exception())
        await self._leave(EXIT_FLUSH_TIMEOUT)

    async def _leave(self, flush_timeout: float, admission_timeout: float = ADMISSION_TIMEOUT) -> None:
        if self._lifetime.is_inherited:
            return
        extension = self._extension
        try:
            if not await self._hand_over():
                # The seeds would commit a leave at once. They remove the member after its lease instead.
                return _log.warning("%s: the program kept shards for %g s; stopping without leaving the cluster",
                                    self.address, extension.options.hand_over_timeout)
            admission_deadline = time.monotonic() + admission_timeout
            await self._flush(flush_timeout)
            while self._is_offered() and time.monotonic() < admission_deadline:
                # `asyncio.run` cancels the sessions' tasks when it ends.
                self._start_sessions()
                await extension.signal.wait_for(lambda: not self._is_offered(), 0.05)
            deadline = time.monotonic() + LEAVE_TIMEOUT
            extension.start_leave()
            self._update_shards(self._view, is_complete=True)
            while extension.has_extended_seed and extension.own is not None and time.monotonic() < deadline:
                # `asyncio.run` cancels all tasks when it ends, including those of the sessions.
                self._start_sessions()
                await extension.signal.wait_for(lambda: extension.own is None, 0.05)
            if extension.has_extended_seed and extension.own is None:
                for link in self._links.values():
                    for connection in link.connections:
                        connection.say("COTERIE_CLOSE")
        finally:
            await self._stop()

    def _is_offered(self) -> bool:
        """Returns whether the join is committed, but the member still lacks the incarnation that a leave must name."""
        extension = self._extension
        return extension.own is None and not extension.is_leaving and extension.sync.offered_run_id == self._life

    async def _flush(self, timeout: float) -> None:
        """Waits until a neighbour has this member's broadcasts, because the links close when the leave commits."""
        deadline = time.monotonic() + timeout
        while not self._has_left and not self._gossip.poll_flush() and time.monotonic() < deadline:
            # `asyncio.run` cancels these tasks when it ends.
            self._start_sessions()
            self._start_links()
            await asyncio.sleep(0.005)
        self._gossip.finish_flush()

    async def _hand_over(self) -> bool:
        """Requests the release of all shards in shard groups, and returns whether the program released them in time."""
        extension, deadline = self._extension, self._extension.start_hand_over()
        while extension.candidacies.is_working() and time.monotonic() < deadline:
            # The lease needs the sessions, whose tasks `asyncio.run` cancels when it ends.
            self._start_sessions()
            await extension.signal.wait_for(lambda: not extension.candidacies.is_working(), 0.05)
        return not extension.candidacies.is_working()

    async def _stop(self) -> None:
        """Ends it. The listener first: the seeds find the address refused, and know at once."""
        self._has_left = True
        self._gossip.stop()
        self._extension.stop()
        self._update_shards(self._view, is_complete=True)
        self._lifetime.end()
        if self._listener is not None:
            self._listener.close()
        own = asyncio.current_task()
        while tasks := {task for task in self._tasks if task is not own}:
            # Before Python 3.12 a task may miss it, where what it waits for comes at that moment: then it is told again.
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks, timeout=0.1)
        last, self._open = self._open, set()
        for connection in last:
            connection.close()
        await asyncio.gather(*(connection.end() for connection in last))
        if self._listener is not None:
            await self._listener.end_connections()
        self._changes.end()
        self._changes_and_updates.end()
        self._may_speak.set()

    async def __aenter__(self) -> Member:
        return self

    async def __aexit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._extension.record_exit(error)
        await self.leave()

    # ---- the tasks ----

    def _begin(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _leave_with_loop(self) -> None:
        """Leaves when `asyncio.run` ends, which cancels this task and waits for it."""
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            if not self._has_left:
                self._tasks -= {asyncio.current_task()}
                await self.leave()
            raise

    def _is_settled(self) -> bool:
        """A broadcast passes by a member that has no link yet."""
        return self._extension.is_settled() and (self._has_tried_link or len(self._view) == 1)

    def _start_sessions(self) -> None:
        for seed in self._extension.sync.seeds.known():
            if seed not in self._session_tasks or self._session_tasks[seed].done():
                self._session_tasks[seed] = self._begin(self._keep_session(seed))

    def _start_links(self) -> None:
        if self._search_task is None or self._search_task.done():
            self._search_task = self._begin(keep_running(self.address, "the search for neighbours", self._keep_links))
        for connection, task in self._link_tasks.items():
            if task.done():
                self._start_reading(connection)

    def _start_reading(self, connection: Connection) -> None:
        self._link_tasks[connection] = self._begin(self._talk(connection))

    def _start_run(self) -> None:
        self._life = self._extension.new_run_id(self._guard)
        self._gossip.handle_run(self.address, self._life, None if self._guard is None else self._extension.prover())

    def _on_seeds(self, keys: dict[str, str]) -> None:
        if self._guard is not None:
            for seed, key in keys.items():
                self._guard.add_seed(seed, key)
        self._start_sessions()

    async def _join(self, address: str) -> None:
        await self._listen(address)
        await self._is_answered.wait()
        await self._extension.signal.wait_for(lambda: self._refusal or not self._extension.hold.is_holding)

    async def _listen(self, address: str) -> None:
        host, port = wire.split(address)
        own = (await resolver.resolve(host, port))[0]
        tls = self._guard.server if self._guard else None
        self._lifetime.start()
        self._listener = await Listener.start(own.family, own.socket_address, self._accept, tls, HANDSHAKE_TIMEOUT)
        self.address = wire.join(own.ip, self._listener.port)
        self._start_run()
        self._extension.start_witness(self._begin)
        self._start_sessions()
        self._begin(self._leave_with_loop())
        # Without TLS, a new token would be sent unencrypted.
        if self._guard is not None and self._token.path is not None:
            self._begin(keep_running(self.address, "the token file", lambda: self._token.watch(self._extension.poll_soon)))
        self._begin(keep_running(self.address, "the check of the view", self._keep_view))
        self._start_links()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = Connection(reader, writer)
        if self._has_left:
            return connection.close()
        held = [it for it in self._link_tasks if not it.is_closed]
        if len(held) >= CONNECTIONS_MAX:
            # The new connection may be a probe, which must get an answer.
            min(held, key=lambda it: (self._links.of(it) is not None, it.heard_at)).close()
        self._open.add(connection)
        self._start_reading(connection)

    async def _connect(self, address: str, is_seed: bool = False, timeout: Optional[float] = None) -> Connection:
        """With a seed, or with that very life of a member, as far as anybody can tell."""
        self._lifetime.check()
        timeout = timeout or CONNECT_TIME_MAX
        if self._guard is None:
            return await Connection.open(address, timeout)
        life = None if is_seed else self._life_at.get(address, 0)
        return await self._guard.dial(address, life, timeout)

    async def _keep_session(self, seed: str) -> None:
        """Registers with a seed, and hears there who died; over and over."""
        while seed in self._extension.sync.seeds.known():
            was_settled = False
            try:
                if seed not in self._extension.sync.unneeded_seeds():
                    was_settled = await self._run_session(seed)
            except asyncio.TimeoutError:
                self._note_problem(seed, f"no connection within {CONNECT_TIME_MAX:g} s")
            except OSError as error:
                self._note_problem(seed, f"cannot connect: {_describe(error)}")
            except wire.INVALID_MESSAGE as error:
                self._note_problem(seed, f"invalid address or answer: {error!r}")
            except ForkedError:
                return
            except Exception as error:
                if self._problems.get(seed) != (problem := f"unexpected error: {error!r}"):
                    log_failure(self.address, f"the session with seed {seed}")
                self._note_problem(seed, problem)
            factor = min(2 ** max(0, self._failed_registrations.get(seed, 0) - 1), BACKOFF_MAX)
            await asyncio.sleep(factor * self._extension.reconnect_delay(jitter(AGAIN / 2, AGAIN), was_settled))
        self._failed_registrations.pop(seed, None)
        del self._session_tasks[seed]
        self._problems.pop(seed, None)
        self._history.forget_seed(seed)
        self._extension.forget_seed(seed)
        if self._guard is not None:
            self._guard.forget_seed(seed)

    async def _run_session(self, seed: str) -> bool:
        """Returns whether the session was in full use when it ended."""
        life = self._life
        connection = await self._connect(seed, is_seed=True)
        # The seeds may announce a seed of the list under another name.
        if seed not in self._seeds and any(s.connection.remote() == connection.remote() for s in self._sessions.values()):
            connection.close()
            return await asyncio.sleep(STALE_AFTER, False)
        if life != self._life:
            connection.close()
            return False
        self._open.add(connection)
        # In a secure cluster the seed derives the life from the key.
        credentials: Json = {"life": life} if self._guard is None else {"token": self._token.for_session()}
        session = self._sessions[seed] = self._extension.open_session(seed, connection, credentials, life)
        try:
            await self._read_session(session)
            if not connection.is_closed:
                self._note_problem(seed, "closed the connection")
        finally:
            del self._sessions[seed]
            self._failed_registrations[seed] = self._failed_registrations.get(seed, 0) + 1 if session.is_registering() else 0
            # `leave` closes the connection itself, and waits for that.
            if not self._has_left:
                session.close()
                self._open.discard(connection)
        return session.is_settled

    async def _read_session(self, session: Session) -> None:
        """Handles the seed's frames in order, until the connection ends."""
        connection, backlog = session.connection, session.backlog
        reading = self._begin(backlog.fill(connection, self._pacer, lambda: self._extension.is_renewing(session),
                                           lambda it: self._extension.renew_early(session, it)))
        try:
            while not connection.is_closed and (payload := await backlog.peek()) is not None:
                async with self._handling:
                    await self._pacer.run(self._on_frame(session, payload), lambda: connection.is_closed)
                    await self._catch_up_shards()
                backlog.pop()
        finally:
            failure = reading.exception() if reading.done() and not reading.cancelled() else None
            reading.cancel()
        if failure is not None:
            raise failure

    def _on_frame(self, session: Session, payload: bytes) -> Steps[None]:
        message = yield from self._parser.parse(payload)
        yield
        yield from self._extension.on_message(session, message, len(payload))
        self._on_session(session, message)

    def _registered_sessions(self) -> list[Session]:
        return [s for s in self._sessions.values() if s.incarnation is not None and not s.connection.is_closed]

    def _note_problem(self, seed: str, problem: str) -> None:
        if self._problems.get(seed) != problem:
            self._problems[seed] = problem
            _log.info("%s: seed %s: %s", self.address, seed, problem)
            self._extension.signal.notify()

    def _describe_seeds(self) -> str:
        return "; ".join(f"seed {seed}: {self._describe_seed(seed)}" for seed in self._seeds)

    def _describe_seed(self, seed: str) -> str:
        is_connected = any(session.seed == seed for session in self._registered_sessions())
        if any(it.seed == seed and it.is_registering() and it.downloaded() for it in self._extension.sync.sessions()):
            return "still sending the view"
        is_waiting = any(it.seed == seed and it.is_ready and it.bound_at is None for it in self._extension.sync.sessions())
        return self._problems.get(seed, "connected" if is_connected or is_waiting else "no answer yet")

    def _on_removed(self) -> None:
        if not self._extension.is_leaving:
            _log.warning("%s was removed from the cluster; rejoining", self.address)
        self._rejoin("removed")

    def _end_membership(self, reason: str, keep: Optional[Session] = None) -> None:
        """Closing the sessions drops their unread answers, and each registers again."""
        if reason == "removed":
            self._extension.explain_removal()
        self._extension.on_removed(reason)
        self._update_shards(self._view, is_complete=False)
        for session in self._sessions.values():
            if session is not keep:
                session.close()

    def _rejoin(self, reason: str) -> None:
        """Starts a new life."""
        self._end_membership(reason)
        if self._extension.is_leaving:
            return
        if self._guard is not None:
            try:
                self._guard.draw()
            except OSError as error:
                # The cause of the rejoin persists, so this is called again.
                return _log.error("%s cannot rejoin, because it cannot load a new key: %s", self.address, error)
        self._start_run()
        self._history.on_new_life()

    def _on_refused(self, session: Session, reason: str) -> None:
        """Fails a join that this seed cannot grant. A member that has joined before tries again."""
        self._note_problem(session.seed, reason)
        self._refusal = reason
        self._is_answered.set()
        session.close()

    def _on_session(self, session: Session, message: Json) -> None:
        kind = message.get("type")
        if kind == "REGISTER_RESPONSE":
            if message["status"] != "ok":
                self._note_problem(session.seed, f"rejected the registration: {message['reason']}")
                if message["reason"].partition(":")[0] == "ended":
                    self._on_removed()
                if not message.get("retry"):
                    self._token.on_rejected(session.token, message["reason"])
                    self._refusal = message["reason"]
                    self._is_answered.set()
                # Asked again on another connection.
                return session.close()
            roster = Roster.parse(message, message["incarnation"])
            self._on_roster(session, roster, session.on_registered(roster.incarnation))
        elif kind == "PEER_LIST_RESPONSE" and session.incarnation is not None:
            self._on_roster(session, Roster.parse(message, session.incarnation), session.on_list())
        elif kind == "DEAD_CONFIRMED":
            # Each seed says it, some when the member is long gone from the view.
            dead = self._view.members.get(wire.at(message, "dead_"))
            if dead is not None:
                self._dead.setdefault(dead, None)
            self._look_now.set()

    def _on_roster(self, session: Session, roster: Roster, sent_at: float) -> None:
        # A basic list has no tags, so it must not replace a view that a seed keeps current.
        if roster.details is None and self._extension.sync.trusted():
            return
        if self._history.record(session, roster, sent_at):
            self._take_view(roster)
        if self._history.is_confirmed_by(session):
            self._problems.pop(session.seed, None)
        else:
            relation = "contradicts" if session.has_diverged else "is older than"
            self._note_problem(session.seed, f"its member list at epoch {roster.epoch} {relation} the view")

    def _take_view(self, roster: Roster) -> None:
        before, lives_before = self._view, self._life_at
        members = [known if (known := before.members.get(address)) and known.incarnation == incarnation
                   else MemberId(address, incarnation) for address, (incarnation, _) in roster.others.items()]
        self._life_at = {address: life for address, (_, life) in roster.others.items()}
        after = View.of(roster.epoch, [*members, MemberId(self.address, roster.incarnation)], self._history.resets)
        if roster.details is None:
            tags = {address: held for address, held in before.tags.items() if before.members[address] in after}
            after = replace(after, tags=tags, cluster=before.cluster)
        else:
            tags = {address: details.tags for address, details in roster.details.items() if details.tags}
            after = replace(after, tags=tags, cluster=self._extension.sync.clusters.own)
        found = [replace(it, certainty=self._dead.get(it.member)) if it.what == "died" else it
                 for it in changes(before, after, set(self._dead))]
        if after.resets != before.resets:
            self._extension.sync.seeds.forget_history()
            _log.warning("%s: the seeds were restored or re-created, so epochs went back; replacing the view of "
                         "epoch %d with the view of epoch %d", self.address, before.epoch, after.epoch)
            # The new history may give a new life the incarnation of an old one.
            renewed = {self.address, *(a for a, life in self._life_at.items() if lives_before.get(a) != life)}
            found += [Change("replaced", m, after) for a, m in after.members.items() if a in renewed and m in before]
            self._dead.clear()
        self._publish(after, found, is_complete=False)
        self._is_answered.set()

    def _publish(self, view: View, found: list[Change], is_complete: bool) -> None:
        """Makes `view` current. It is complete if no view since the previous one was skipped."""
        self._extension.sync.update_catalog(view)
        self._view, roster = view, self._history.roster
        self._life_at = {address: life for address, (_, life) in roster.others.items()}
        self._dead = {member: certainty for member, certainty in self._dead.items() if member in view}
        self._extension.on_view(found)
        if roster.details is not None:
            self._update_shards(view, is_complete)
        self._gossip.handle_view(roster, view.resets)
        self._settle_speech()
        self._changes_and_updates.tell(found)
        self._changes.tell([it for it in found if it.what != "updated"])

    def _on_transient(self, run_ids: dict[MemberId, int]) -> None:
        for member, run_id in run_ids.items():
            self._gossip.core.keys.remember(member, run_id)

    async def _keep_view(self) -> None:
        """Asks one of the seeds for the members, now and then and after a death."""
        while True:
            try:
                await asyncio.wait_for(self._look_now.wait(), VIEW_EVERY)
            except asyncio.TimeoutError:
                pass
            self._look_now.clear()
            self._check_deadlines()
            for link in self._links.values():
                link.poll_upload(time.monotonic())
            if reason := self._history.check(self._registered_sessions()):
                _log.warning("%s: %s of epoch %d; rejoining", self.address, reason, self._view.epoch)
                self._rejoin("cluster_changed")
            basic = [session for session in self._registered_sessions() if session not in self._extension.sync.sessions()]
            if basic and not self._extension.sync.trusted() and not any(map(Session.is_receiving_list, basic)):
                min(basic, key=Session.poll_order).poll()

    def _check_deadlines(self) -> None:
        """Closes the connections that have stopped answering, and logs when the view becomes stale."""
        for session in self._sessions.values():
            # The answer may be in the backlog.
            if not session.backlog and (problem := session.overdue()):
                self._note_problem(session.seed, problem)
                session.close()
        self._keepalive.check(self.address)
        was_stale, self._is_stale = self._is_stale, self.view_age() > STALE_AFTER
        if self._is_stale and not was_stale:
            _log.warning("%s: no seed has confirmed the view for %.0f s: %s", self.address, self.view_age(), self._describe_seeds())
        elif was_stale and not self._is_stale:
            _log.info("%s: a seed has confirmed the view again", self.address)

    # ---- neighbours ----

    async def _keep_links(self) -> None:
        await self._is_answered.wait()
        while True:
            others = (address for address in self._view.members if address != self.address)
            wanted = LINKS - len(self._dialling)
            found = self._links.candidates(time.monotonic(), wanted, others, self._is_native, self._idle_time)
            if sum(link.syncs for link in self._links.values()) < LINKS_MAX:
                found += self._links.awaiting_dial(self._life_at.get)
            if strangers := [address for address in found if address not in self._dialling]:
                await self._dial(random.choice(strangers))
            else:
                await asyncio.sleep(AGAIN)

    async def _dial(self, peer: str) -> None:
        self._dialling.add(peer)
        life = self._life_at.get(peer, 0)
        try:
            connection = await self._connect(peer)
        except (OSError, asyncio.TimeoutError):
            self._note_link_attempt()
            return await asyncio.sleep(AGAIN)
        finally:
            self._dialling.discard(peer)
        self._open.add(connection)
        connection.say("HELLO", wire.place("", self.address))
        self._announce_timeouts(connection)
        # The reader removes the link when it ends, so it must run even if `_link` fails.
        self._links.claimed[connection] = peer
        self._start_reading(connection)
        self._link(peer, connection, life)
        if not self._has_tried_link:
            connection.say("PING", wire.place("from_", self.address))

    def _note_link_attempt(self) -> None:
        if not self._has_tried_link:
            self._has_tried_link = True
            self._extension.signal.notify()

    def _announce_timeouts(self, connection: Connection) -> None:
        if self._extension.options.fast_detection:
            connection.say("COTERIE_EXTEND", version=VERSION, release=RELEASE)

    async def _talk(self, connection: Connection) -> None:
        """Hears what a neighbour says, or somebody who only asks."""
        neighbour = self._links.claimed.get(connection)
        self._keepalive.watch(connection, may_ping=neighbour is not None)
        while (message := await connection.hear()) is not None and message.get("type") != "COTERIE_CLOSE":
            try:
                if message.get("type") in gossip.KINDS:
                    await self._gossip.receive(connection, message)
                elif message.get("type") in self._drains.KINDS and neighbour is None:
                    self._keepalive.forget(connection)
                    await self._drains.serve(connection, message, self._life)
                else:
                    neighbour = self._on_link(connection, neighbour, message)
                    # `hear` does not yield while it has buffered frames.
                    await asyncio.sleep(0)
                self._keepalive.watch(connection, may_ping=neighbour is not None)
            except wire.INVALID_MESSAGE:
                # Who does not speak as the protocol has it is not listened to.
                break
            except Exception:
                log_failure(self.address, "a connection with another member")
                break
        if neighbour is not None:
            self._note_link_attempt()
        # A link that this member has timed out shows only silence. A break would end the neighbour's pause tolerance.
        cause = "pings_missed" if connection.is_closed or connection.has_timed_out else "connection_lost"
        self._keepalive.forget(connection)
        self._close(connection)
        await self._gossip.wait_until_handled(connection)
        del self._link_tasks[connection]
        if self._gossip.handle_closed(connection) and neighbour is not None:
            self._settle_speech()
            if message is None or message.get("type") != "COTERIE_CLOSE":
                await self._look_after(neighbour, cause)

    def _on_link(self, connection: Connection, neighbour: Optional[str], message: Json) -> Optional[str]:
        """A message of a neighbour; returns who that is, which its first HELLO tells."""
        kind = message.get("type")
        if kind == "HELLO" and neighbour is None:
            neighbour = self._links.claimed[connection] = wire.at(message)
            self._announce_timeouts(connection)
            if self._guard is None:
                self._link(neighbour, connection)
            else:
                # Who has connected shows no key, and is told nothing. Who answers at that address does.
                self._begin(self._dial_back(neighbour))
        elif kind == "PONG" and neighbour is not None:
            if link := self._links.of(connection):
                link.round_trip.on_pong(message.get("nonce"))
            self._note_link_attempt()
        elif kind == "COTERIE_EXTEND" and neighbour is not None:
            self._fast_links.add(connection)
        elif kind == "PING":
            life = self._life if self._guard is None else None
            connection.say("PONG", wire.place("from_", self.address), nonce=message.get("nonce"), life=life)
        elif kind == "SUSPECT_REQUEST":
            suspect = wire.at(message, "suspect_")
            # The answer repeats fields of the request.
            wire.check_forwardable(message)
            incarnation = None if message.get("incarnation") is None else wire.unsigned(message["incarnation"])
            if len(self._jury_probes) < JURY_PROBES_MAX:
                self._jury_probes.add(probe := self._begin(self._answer_jury(connection, suspect, incarnation)))
                probe.add_done_callback(self._jury_probes.discard)
        return neighbour

    async def _dial_back(self, neighbour: str) -> None:
        # A new member's `HELLO` can arrive before the view that has it.
        await self._extension.signal.wait_for(lambda: neighbour in self._life_at, CONNECT_TIME_MAX)
        if self._is_to_be_dialled_back(neighbour):
            await self._dial(neighbour)

    def _idle_time(self, neighbour: str) -> Optional[float]:
        """Returns the silence after which a neighbour is pinged, or None if it has no short timeouts."""
        if self._is_native(neighbour):
            return detector.NATIVE_IDLE
        link = self._links.get(neighbour)
        return detector.JSON_IDLE if link and any(it in self._fast_links for it in link.connections) else None

    def _round_trip(self, address: str) -> detector.RoundTrip:
        return link.round_trip if (link := self._links.get(address)) else detector.RoundTrip()

    def _is_native(self, address: str) -> bool:
        details = (self._history.roster.details or {}).get(address)
        return details is not None and details.is_native

    def _is_to_be_dialled_back(self, neighbour: str) -> bool:
        """Anybody may claim to be any member: that leads to so many connections, and no more."""
        is_known = neighbour in self._life_at and neighbour not in self._links and neighbour not in self._dialling
        return is_known and len(self._links) + len(self._dialling) < LINKS_MAX

    def _link(self, neighbour: str, connection: Connection, life: int = 0) -> None:
        self._gossip.handle_linked(neighbour, connection, life)
        self._settle_speech()
        self._begin(keep_running(self.address, f"the pings to {neighbour}", lambda: detector.watch(
            connection, self.address, self._round_trip(neighbour), lambda: self._idle_time(neighbour),
            lambda: self._look_after(neighbour, "pings_missed"))))

    def _settle_speech(self) -> None:
        """Who has a neighbour may speak, and who is alone: no neighbour would come."""
        if self._links or len(self._view) == 1:
            self._may_speak.set()
        else:
            self._may_speak.clear()

    async def _answer_jury(self, connection: Connection, suspect: str, incarnation: Optional[int]) -> None:
        """Somebody misses a member. About others nothing is found out: nobody is a port scanner."""
        if suspect != self.address and (incarnation or 1) > self._view.epoch:
            # The view that has the suspect is still in transit, so this member casts no vote.
            return
        alive = suspect in self._view.members and await self._lives(suspect)
        connection.say("SUSPECT_RESPONSE", wire.place("suspect_", suspect), wire.place("responder_", self.address),
                       alive=alive, incarnation=incarnation)

    async def _lives(self, address: str) -> bool:
        if address == self.address:
            return True
        if self._idle_time(address) is not None:
            return await detector.probe(lambda timeout: self._connect(address, timeout=timeout), self.address,
                                        self._life_at.get(address, 0), self._round_trip(address))
        try:
            connection = await self._connect(address)
        except (OSError, asyncio.TimeoutError):
            return False
        connection.close()
        return True

    async def _look_after(self, neighbour: str, cause: str) -> None:
        """A neighbour's connection has ended or is silent. If it fails a probe, a seed is told, which looks for itself."""
        suspect = self._view.members.get(neighbour)
        if suspect is None or not self._sessions:
            return
        for session in self._extension.sync.trusted():
            session.connection.say("COTERIE_HINT", id_fields(suspect), cause=cause)
        if await self._lives(neighbour) or suspect not in self._view:
            return
        if trusted := self._extension.sync.trusted():
            ready = [session for session in trusted if session.is_settled]
            random.choice(ready or trusted).connection.say("COTERIE_REPORT", id_fields(suspect), cause=cause)
        elif sessions := self._registered_sessions():
            seed = min(sessions, key=Session.poll_order).connection
            seed.say("DEAD_REPORT", wire.place("dead_", neighbour), timestamp=time.time(), reporter=self.address)

    def _close(self, connection: Connection) -> None:
        self._open.discard(connection)
        connection.close()


def _describe(error: OSError) -> str:
    # The text that asyncio gives this error does not say that the connection was refused.
    return "connection refused" if isinstance(error, ConnectionRefusedError) else str(error) or type(error).__name__


def _verifier(guard: Optional[Guard]) -> Optional[Verify]:
    if guard is None:
        return None
    from .run_key import signer

    return signer


def _guard(keys: dict[str, str], token: Optional[str]) -> Optional[Guard]:
    """What a member of a closed cluster has; none in an open one."""
    if not keys:
        return None
    try:
        from .closed import Guard
    except ImportError as error:
        raise ValueError("the seed list has keys, so the cluster is secure; run `pip install cryptography`") from error
    return Guard(keys, token)
