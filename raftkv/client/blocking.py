"""The blocking client: ``Client`` on a private event loop, behind plain methods.

Every class here wraps its asyncio counterpart and adds no protocol logic. The loop runs on its own thread, so
leases are renewed while the caller computes, and the caller may itself be inside a running event loop.
"""

import asyncio
import atexit
import inspect
import os
import threading
import weakref
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn, Protocol, Self, Unpack

from raftkv.client.arguments import LeaseRef, duration, url_list
from raftkv.client.client import Client
from raftkv.client.cluster import Cluster
from raftkv.client.election import Election, Leadership
from raftkv.client.guarded_exit import GuardedExit
from raftkv.client.http import CLOSED
from raftkv.client.keys import Text
from raftkv.client.lease import Lease
from raftkv.client.live_copy import LiveCopy
from raftkv.client.lock import IN_USE, NOT_A_BOOL, Acquisition, Held
from raftkv.client.loop_thread import LoopThread
from raftkv.client.ops import PutOptions, RangeOptions
from raftkv.client.prefix_state import PrefixState
from raftkv.client.results import Committed, Deleted, Found, Written
from raftkv.client.txn import Txn
from raftkv.client.watch import Event, Watch
from raftkv.platform.network import fork_safe_selector
from raftkv.schema.cluster import Member
from raftkv.schema.kv import Compare, KeyValue, RequestOp
from raftkv.schema.lease import LeaseTimeToLiveResponse
from raftkv.schema.maintenance import StatusResponse
from raftkv.schema.watch import FilterType
from raftkv.tls.trust import Tls

NOT_OPEN = (
    "the client is not open: write `with member.client() as client:`, and call that client in the block"
)

_threads: weakref.WeakSet[LoopThread] = weakref.WeakSet()


@atexit.register
def _close_all() -> None:
    """Close the clients that are still open at exit, while their threads can still close connections."""
    for thread in list(_threads):
        thread.close()


class _Session:
    """A client's loop thread, which stops once the client and all objects that it returned are garbage."""

    def __init__(self, client: Client) -> None:
        self.client = client
        # Not epoll, which a forked child shares: when it exits, it would unregister the parent's sockets.
        self.thread = LoopThread("client", client.close, fork_safe_selector())
        self.thread.on_stop = client._http.begin_closing  # noqa: SLF001 - the two forms of one class
        _threads.add(self.thread)
        weakref.finalize(self, self.thread.stop).atexit = False

    def run[T](
        self, call: Callable[[], Awaitable[T]], undo: Callable[[T], Awaitable[None]] | None = None
    ) -> T:
        return self.thread.run(call, undo)

    def clean_up(self, call: Callable[[], Awaitable[None]]) -> None:
        """Run a release or close, which has nothing left to do once the client is closed."""
        try:
            self.run(call)
        except RuntimeError:
            if self.thread.is_open:
                raise
        except BaseException:
            self.thread.submit_if_open(call)  # an interrupt must not prevent it
            raise


class BlockingClient:
    """A thread-safe client with the methods, results and errors of ``Client``, without ``await``.

    It is usable as soon as it is created. Use it in a ``with`` block or call ``close``. A forked child can
    use it too, with connections of its own, but not the leases, locks and watches that it returned before.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str],
        *,
        timeout: float | None = 10.0,
        login: tuple[str, str] | None = None,
        tls: Tls | None = None,
    ) -> None:
        urls = url_list("endpoints", endpoints)
        self._create = partial(Client, urls, timeout=timeout, login=login, tls=tls)
        self._sessions: dict[int, _Session] = {}  # by process
        self._is_closed = False
        self._sessions[os.getpid()] = _Session(self._create())
        try:
            self._session.run(self._client.__aenter__)
        except BaseException:
            self.close()
            raise

    @property
    def _session(self) -> _Session:
        if (pid := os.getpid()) not in self._sessions:
            if self._is_closed:
                raise RuntimeError(CLOSED)
            self._sessions.setdefault(pid, _Session(self._create()))
        return self._sessions[pid]

    @property
    def _client(self) -> Client:
        return self._session.client

    @property
    def cluster(self) -> BlockingMembership:
        """The membership API."""
        return BlockingMembership(self._session, self._client.cluster)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections and end the thread. Leases are no longer renewed, and expire."""
        self._is_closed = True
        if (session := self._sessions.get(os.getpid())) is not None:
            session.thread.close()

    def get(self, key: Text, *, revision: int = 0, serializable: bool = False) -> KeyValue | None:
        """Read one key, or return None if it does not exist. See ``Client.get``."""
        return self._session.run(lambda: self._client.get(key, revision=revision, serializable=serializable))

    def get_range(self, start: Text, end: Text | None = None, **options: Unpack[RangeOptions]) -> Found:
        """Read the keys in [start, end), or all keys from ``start`` if ``end`` is None."""
        return self._session.run(lambda: self._client.get_range(start, end, **options))

    def get_prefix(self, prefix: Text, **options: Unpack[RangeOptions]) -> Found:
        """Read the keys that begin with ``prefix``."""
        return self._session.run(lambda: self._client.get_prefix(prefix, **options))

    def put(
        self, key: Text, value: Text = b"", *, ttl: int | None = None, **options: Unpack[PutOptions]
    ) -> Written:
        """Write one key. With ``ttl``, it is deleted after that many seconds."""
        return self._session.run(lambda: self._client.put(key, value, ttl=ttl, **options))

    def delete(self, key: Text, *, prev_kv: bool = False) -> Deleted:
        """Delete one key."""
        return self._session.run(lambda: self._client.delete(key, prev_kv=prev_kv))

    def delete_range(self, start: Text, end: Text | None = None, *, prev_kv: bool = False) -> Deleted:
        """Delete the keys in [start, end), or all keys from ``start`` if ``end`` is None."""
        return self._session.run(lambda: self._client.delete_range(start, end, prev_kv=prev_kv))

    def delete_prefix(self, prefix: Text, *, prev_kv: bool = False) -> Deleted:
        """Delete the keys that begin with ``prefix``."""
        return self._session.run(lambda: self._client.delete_prefix(prefix, prev_kv=prev_kv))

    def txn(self) -> BlockingTxn:
        """Start building a transaction. Nothing is sent before its ``commit``."""
        return BlockingTxn(self._session, self._client.txn())

    def compact(self, revision: int, *, physical: bool = False) -> int:
        """Discard the history before ``revision``, and return the current revision."""
        return self._session.run(lambda: self._client.compact(revision, physical=physical))

    def watch(
        self,
        key: Text,
        end: Text | None = None,
        *,
        prefix: bool = False,
        start_revision: int = 0,
        prev_kv: bool = False,
        filters: Sequence[FilterType] = (),
    ) -> BlockingWatch:
        """Start a watch and return it once it is established. See ``Client.watch``."""
        watch = self._client.watch(
            key, end, prefix=prefix, start_revision=start_revision, prev_kv=prev_kv, filters=filters
        )
        return BlockingWatch(self._session, watch)

    def live_copy(self, prefix: Text) -> BlockingLiveCopy:
        """Read the keys that begin with ``prefix``, and return a copy that follows the store."""
        return BlockingLiveCopy(self._session, self._client.live_copy(prefix))

    def lease(self, ttl: int, *, lease_id: int | LeaseRef = 0) -> BlockingLease:
        """Grant a lease of ``ttl`` seconds that is renewed in the background. See ``Client.lease``."""
        pending = self._client.lease(ttl, lease_id=lease_id)
        return BlockingLease(self._session, self._session.run(lambda: pending, undo=Lease.release))

    def lock(
        self, name: Text, *, ttl: int = 10, timeout: float | None = None
    ) -> BlockingAcquisition[BlockingHeld]:
        """Return a distributed lock for ``with``. See ``Client.lock``."""
        session = self._session
        lock = self._client.lock(name, ttl=ttl, timeout=timeout)
        return BlockingAcquisition(session, lock, lambda held: BlockingHeld(session, held))

    def try_lock(self, name: Text, *, ttl: int = 10) -> BlockingAcquisition[BlockingHeld | None]:
        """Return a lock that does not wait: ``with`` gives None if another client holds it."""
        session = self._session
        lock = self._client.try_lock(name, ttl=ttl)
        return BlockingAcquisition(session, lock, lambda held: held and BlockingHeld(session, held))

    def election(self, name: Text) -> BlockingElection:
        """Return the election with this name."""
        return BlockingElection(self._session, self._client.election(name))


class DualClient(Client):
    """A ``Client`` for ``async with`` that also works in a plain ``with``, which gives a ``BlockingClient``.

    Embedded members and test clusters return it, because they serve both kinds of code.
    """

    def __init__(self, endpoints: str | Sequence[str], **options: Any) -> None:
        super().__init__(endpoints, **options)
        self._create_blocking = partial(BlockingClient, endpoints, **options)
        self._blocking = ExitStack()

    if not TYPE_CHECKING:

        def __getattribute__(self, name: str) -> Any:
            """Reject a call from blocking code, which would return a coroutine and do nothing."""
            found = super().__getattribute__(name)
            is_call = inspect.iscoroutinefunction(found) and not name.startswith("_") and name != "close"
            if is_call and not self._http.is_open and not _is_in_a_loop():
                raise RuntimeError(NOT_OPEN)
            return found

    def __enter__(self) -> BlockingClient:
        return self._blocking.enter_context(self._create_blocking())

    def __exit__(self, *_: object) -> None:
        self._blocking.close()


def _is_in_a_loop() -> bool:
    with suppress(RuntimeError):
        return asyncio.get_running_loop().is_running()
    return False


class BlockingTxn:
    """A transaction builder: ``client.txn().when(...).then(...).otherwise(...).commit()``."""

    def __init__(self, session: _Session, txn: Txn) -> None:
        self._session = session
        self._txn = txn

    def when(self, *guards: Compare) -> Self:
        """Add conditions from ``compare``. The transaction succeeds if all of them hold."""
        self._txn.when(*guards)
        return self

    def then(self, *ops: RequestOp) -> Self:
        """Add operations from ``ops`` to run if all conditions hold."""
        self._txn.then(*ops)
        return self

    def otherwise(self, *ops: RequestOp) -> Self:
        """Add operations to run if a condition fails."""
        self._txn.otherwise(*ops)
        return self

    def as_op(self) -> RequestOp:
        """Return this transaction as an operation, to nest it in another."""
        return self._txn.as_op()

    def commit(self) -> Committed:
        """Execute the transaction. Unless it only reads, this may raise OutcomeUnknown."""
        return self._session.run(self._txn.commit)


class _Stream[T](Protocol):
    """A ``Subscription`` or a ``LiveCopy``."""

    async def __aenter__(self) -> object: ...
    async def next(self, timeout: float | None, /) -> T: ...  # noqa: ASYNC109
    def unread(self, item: T, /) -> None: ...
    def close(self) -> None: ...


class BlockingSubscription[T]:
    """An iterator over an established stream. Any thread may read it or close it."""

    def __init__(self, session: _Session, subscription: _Stream[T]) -> None:
        async def close() -> None:
            subscription.close()

        self._session = session
        self._subscription = subscription
        self._close = close
        # A connection must be closed on its loop, not on the thread that drops the last reference.
        weakref.finalize(self, session.thread.submit_if_open, close).atexit = False
        session.run(subscription.__aenter__)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[T]:
        return self

    def __next__(self) -> T:
        return self.next()

    def next(self, timeout: float | None = None) -> T:
        """Return the next item. Raises TimeoutError after ``timeout`` seconds, StopIteration at the end."""

        async def unread(item: T) -> None:
            self._subscription.unread(item)

        if (item := self._read(lambda: self._subscription.next(timeout), undo=unread)) is None:
            raise StopIteration
        return item

    def _read(self, read: Callable[[], Awaitable[T | None]], **options: Any) -> T | None:
        """Run a read. Return None if the stream has ended, or the client."""
        try:
            with suppress(StopAsyncIteration):
                return self._session.run(read, **options)
        except RuntimeError:
            if self._session.thread.is_open or self._session.thread.is_forked:
                raise
        return None

    def close(self) -> None:
        """End the stream, and with it any loop that another thread runs over it."""
        self._session.clean_up(self._close)


class BlockingWatch(BlockingSubscription[Event]):
    """An iterator over the events of a watch: ``for event in watch``."""

    def __init__(self, session: _Session, watch: Watch) -> None:
        super().__init__(session, watch)
        self._watch = watch
        self._may_be_interrupted = False  # then the loop may yet put an event back, which must come first

    def next(self, timeout: float | None = None) -> Event:
        """Return the next event. Raises TimeoutError after ``timeout`` seconds, StopIteration at the end."""
        if timeout is not None:
            duration("timeout", timeout)
        # An event that has arrived needs no call on the client's thread, which costs far more than the event.
        may_take = self._session.thread.is_open and not self._may_be_interrupted
        if not (event := may_take and self._watch._take_arrived()):  # noqa: SLF001
            self._may_be_interrupted = True
            event = super().next(timeout)
            self._may_be_interrupted = False
        return event

    @property
    def next_revision(self) -> int:
        """The ``start_revision`` for a new watch that misses none of the unread events."""

        async def read() -> int:
            return self._watch.next_revision

        with suppress(RuntimeError):  # the client is closed, so the position no longer changes
            return self._session.run(read)
        return self._watch.next_revision


class BlockingLiveCopy(BlockingSubscription[PrefixState]):
    """The keys under a prefix, which the client's thread keeps up to date. See ``LiveCopy``."""

    def __init__(self, session: _Session, copy: LiveCopy) -> None:
        super().__init__(session, copy)
        self._copy = copy

    def __iter__(self) -> Iterator[PrefixState]:
        state, other_than = None, self._copy._other_than  # noqa: SLF001 - the two forms of one class
        while (state := self._read(partial(other_than, state))) is not None:
            yield state

    @property
    def state(self) -> PrefixState:
        """The newest state, without a request or a wait. It lags behind the store."""
        self._session.thread.refuse_fork()  # in a child, it would never change again
        return self._copy.state

    @property
    def stale_since(self) -> float | None:
        """None while the copy follows a member, and otherwise the last ``time.time()`` at which it did."""
        self._session.thread.refuse_fork()
        return self._copy.stale_since


class BlockingLease(LeaseRef):
    """A lease that is renewed in the background. A ``with`` block revokes it at the end. See ``Lease``."""

    def __init__(self, session: _Session, lease: Lease) -> None:
        self.id = lease.id
        self.ttl = lease.ttl
        self.lost: threading.Event = lease.lost.for_threads
        self._session = session
        self._lease = lease

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def keep_alive(self) -> None:
        """Start renewing the lease in the background, unless that has been done."""

        async def start() -> None:
            self._lease.keep_alive()

        self._session.run(start)

    def revoke(self) -> None:
        """Revoke the lease and delete its keys. A lease that is already gone is not an error."""
        self._session.run(self._lease.revoke)

    def release(self) -> None:
        """Revoke the lease if a member is reachable; otherwise let it expire."""
        self._session.clean_up(self._lease.release)

    def stop(self) -> None:
        """Stop renewing and set ``lost``. The lease expires within ``ttl`` seconds."""
        self._session.clean_up(self._lease.stop)

    def time_to_live(self, *, keys: bool = False) -> LeaseTimeToLiveResponse:
        """Return the remaining seconds (-1 if the lease is gone), and with ``keys`` the attached keys."""
        return self._session.run(lambda: self._lease.time_to_live(keys=keys))


class BlockingHeld:
    """An acquired lock. ``revision`` is its fencing token, and ``lost`` is set if it may be gone."""

    def __init__(self, session: _Session, held: Held) -> None:
        self.key = held.key
        self.revision = held.revision
        self.lease = BlockingLease(session, held.lease)
        self.lost = self.lease.lost
        self._held = held

    def is_held(self) -> Compare:
        """Return a transaction condition that is true only while this is still held."""
        return self._held.is_held()

    def release(self) -> None:
        """Release it now or, if no member is reachable, when the lease expires."""
        self.lease.release()


class BlockingLeadership(BlockingHeld):
    """A won election, valid until ``lost`` is set."""

    def __init__(self, session: _Session, leadership: Leadership) -> None:
        super().__init__(session, leadership)
        self._session = session
        self._leadership = leadership

    def proclaim(self, value: Text) -> None:
        """Replace the leader's value. Raises Refused ("election: not leader") if leadership was lost."""
        self._session.run(lambda: self._leadership.proclaim(value))

    def resign(self) -> None:
        """Resign, so that the next candidate becomes the leader."""
        self.release()


class _Block:
    """One acquisition by blocking code. The loop keeps its result, where no interrupt can lose it."""

    def __init__(self) -> None:
        self.thread = threading.get_ident()
        self.held: Held | None = None

    async def acquire(self, acquisition: Acquisition[Held | None]) -> Held | None:
        self.held = await acquisition.acquire()
        return self.held

    async def release(self) -> None:
        if self.held is not None:
            await self.held.release()


class BlockingAcquisition[B: "BlockingHeld | None"]:
    """A context manager that acquires a lock or leadership, and releases it at the end of the block.

    Threads may share one, and their blocks exclude each other. It is not reentrant.
    """

    def __init__(self, session: _Session, acquisition: Acquisition[Any], wrap: Callable[[Any], B]) -> None:
        self._session = session
        self._acquisition = acquisition
        self._wrap = wrap
        self._announced: dict[int, _Block] = {}  # by the thread that is about to enter it
        self._blocks: set[_Block] = set()

    def acquire(self) -> B:
        """Acquire without a ``with`` block. The caller must call ``release`` on the result."""
        return self._acquire(_Block())

    def _acquire(self, block: _Block) -> B:
        try:
            return self._wrap(self._session.run(partial(block.acquire, self._acquisition)))
        except BaseException:
            self._session.thread.submit_if_open(block.release)
            self._blocks.discard(block)
            raise

    def __enter__(self) -> B:
        block = self._announced.pop(threading.get_ident(), None) or _Block()
        if any(other.thread == block.thread for other in self._blocks.copy()):
            raise RuntimeError(IN_USE)
        self._blocks.add(block)
        return self._acquire(block)

    def _announce(self) -> _Block:
        block = self._announced[threading.get_ident()] = _Block()
        return block

    def _leave(self, block: _Block | None) -> None:
        if block not in self._blocks or block is None:  # not called by a with statement
            # Web frameworks leave on any thread of their pool. Then a block that did not get a try-lock must
            # not release it for the block that did.
            me = threading.get_ident()
            block = min(self._blocks.copy(), key=lambda one: (one.thread != me, one.held is not None))
        try:
            self._session.clean_up(block.release)
        finally:
            self._blocks.discard(block)

    def _abandon(self, block: _Block) -> None:
        if self._announced.get(block.thread) is block:
            del self._announced[block.thread]
        self._blocks.discard(block)
        if block.held is not None and not block.held.lost.is_set():
            self._session.thread.submit_if_open(block.release)

    if TYPE_CHECKING:

        def __exit__(self, *_: object) -> None: ...

    else:
        __exit__ = GuardedExit(_announce, _leave, _abandon)

    def __bool__(self) -> NoReturn:
        raise TypeError(NOT_A_BOOL)


class BlockingElection:
    """A named election, as returned by ``BlockingClient.election``."""

    def __init__(self, session: _Session, election: Election) -> None:
        self.name = election.name
        self._session = session
        self._election = election

    def campaign(
        self, value: Text, *, ttl: int = 10, timeout: float | None = None
    ) -> BlockingAcquisition[BlockingLeadership]:
        """Campaign for leadership. The ``with`` block runs once this candidate is the leader."""
        session = self._session
        campaign = self._election.campaign(value, ttl=ttl, timeout=timeout)
        return BlockingAcquisition(session, campaign, lambda won: BlockingLeadership(session, won))

    def leader(self) -> KeyValue | None:
        """Return the leader's key and value, or None if there is no leader."""
        return self._session.run(self._election.leader)

    def observe(self) -> BlockingSubscription[KeyValue]:
        """Return an iterator over the current leader and all later ones."""
        return BlockingSubscription(self._session, self._election.observe())


class BlockingMembership:
    """The type of ``BlockingClient.cluster``. Membership changes raise the same errors as writes."""

    def __init__(self, session: _Session, cluster: Cluster) -> None:
        self._session = session
        self._cluster = cluster

    def members(self, *, linearizable: bool = True) -> list[Member]:
        """Return the members. Unless ``linearizable``, the list is one member's view and may be stale."""
        return self._session.run(lambda: self._cluster.members(linearizable=linearizable))

    def add(self, peer_urls: str | Sequence[str], *, learner: bool = False) -> Member:
        """Add a member that will listen on ``peer_urls``, and return it."""
        return self._session.run(lambda: self._cluster.add(peer_urls, learner=learner))

    def remove(self, member_id: int) -> list[Member]:
        """Remove a member permanently, and return the remaining members."""
        return self._session.run(lambda: self._cluster.remove(member_id))

    def update(self, member_id: int, peer_urls: str | Sequence[str]) -> list[Member]:
        """Change a member's peer URLs, and return all members."""
        return self._session.run(lambda: self._cluster.update(member_id, peer_urls))

    def promote(self, member_id: int) -> list[Member]:
        """Promote a learner to a voter, and return all members."""
        return self._session.run(lambda: self._cluster.promote(member_id))

    def status(self, endpoint: str) -> StatusResponse:
        """Return the status of the member at any client URL."""
        return self._session.run(lambda: self._cluster.status(endpoint))
