"""The record of a run for the checks: calls, streams, the leaders' answers about leases, and leaked pins."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from math import inf
from typing import Any, NamedTuple

from raftkv.errors import InvalidAuthToken, RaftKvError
from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.failure import CheckFailed
from raftkv.lab.sim.world.calls import ApiCall, ClientStream, Metadata
from raftkv.lab.sim.world.handlers import on
from raftkv.lab.sim.world.members import Member, Startup
from raftkv.lab.sim.world.probe import Probe
from raftkv.lab.sim.world.wire import DeadlineExceeded
from raftkv.lab.sim.world.world import World
from raftkv.lab.workloads.port import is_definite
from raftkv.raft import Entry, Role
from raftkv.schema.auth import AuthenticateResponse
from raftkv.server.runtime.scheduler import Lane
from raftkv.server.storage.snapshots import DRAFT_SUFFIX

SAMPLE_SECONDS = 0.25
"""Interval at which the leader's progress and the members' pins are sampled."""

SETTLE_SECONDS = 3.0
"""Seconds that a healthy member gets to send to its streams what it has applied."""

SLOW_SLICE_SECONDS = 0.004
"""Duration of a slow slice: enough for a write or a compaction to be applied in the middle of a read."""

SLOW_DUMP_BLOCKS = 6
"""Blocks at the start of a dump that are slow slices. The rest is fast, so that the snapshot completes."""

FIRST_PROBE = 901
"""Clients from this number on probe the healed members at the end of a run."""


class StreamReply(NamedTuple):
    """A response on a stream, with the time and the commit index at which the client read it."""

    response: Any
    at: float
    ceiling: int


@dataclass(eq=False)
class StreamRecord:
    """A watch stream or an election observer. The client does not read it before ``stalled_until``."""

    client: int
    member: int
    opened: float
    wire: ClientStream
    sent: list[ApiCall] = field(default_factory=list)
    received: list[StreamReply] = field(default_factory=list)
    stalled_until: float = 0.0
    is_open: bool = True


class LeaseAnswers:
    """The answers of all lessors of a run. The step check of leases judges each one, and adds it here."""

    def __init__(self, world: World) -> None:
        self._loop = world.loop
        self._answers: dict[tuple[type, int], list[tuple[float, int]]] = {}

    def add(self, request_type: type, lease: int, ttl: int) -> None:
        """Record the TTL with which a leader answers a keepalive or a query now."""
        self._answers.setdefault((request_type, lease), []).append((self._loop.now, ttl))

    def during(self, call: ApiCall) -> list[int]:
        """Return the TTLs with which leaders answered such a request while a call was in flight."""
        answers = self._answers.get((type(call.request), call.request.ID), [])
        return [ttl for at, ttl in answers if call.begun <= at <= (call.ended or inf)]


def _leaked_pins(member: Member) -> str:
    """Describe a wrong number of pins, which keep a store's old versions from compaction, or return "".

    All synced watchers share one pin. A snapshot has its own while it is written, and a read holds one
    briefly.
    """
    node = member.node
    is_writing_snapshot = any(path.endswith(DRAFT_SUFFIX) for path in member.disk.names)
    if node is None or is_writing_snapshot:
        return ""
    pins, synced = node.machine.store.readers, node.watches.synced
    expected = 1 if synced else 0
    return f"has had {pins} pins on its store, with {synced} synced watchers" if pins != expected else ""


class ApiRecord:
    """Sends the clients' requests and records them.

    ``revision`` is the highest one in any response. ``healthy_since`` is the time since which, after healing,
    one leader has kept up with its log. Until ``slow_until``, the slices of long reads take time.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.calls: list[ApiCall] = []
        self.watch_streams: list[StreamRecord] = []
        self.observers: list[StreamRecord] = []
        self.tokens: dict[str, str] = {}  # by user: the latest one, until a member refuses it
        self.revision = 1
        self.healthy_since = 0.0
        self._leadership = (0, 0)  # the member and the term at the last sample
        self._last_index = 0  # of that leader's log
        self._leaks: dict[int, tuple[str, float]] = {}  # by member: its leaked pins, and since when
        self._applied_at: dict[tuple[int, int], float] = {}  # by member and index: the member's clock
        self.slow_until = 0.0
        on(world.events, "recovered", self._on_start)

    def _on_start(self, member: Member, _: Startup) -> None:
        """Intercept a new node's long reads and snapshots to slow them down, and follow what it applies."""
        if member.node is not None:
            intercept(member.node.scheduler, "next", self._next_slice)
            probe = Probe(self.world, member)
            probe.around_dump(self._write_dump)
            on(member.node.steps, "applied", partial(self._on_applied, probe))

    def _on_applied(self, probe: Probe, entry: Entry) -> None:
        self._applied_at.setdefault((probe.member.number, entry.index), probe.local_time())

    def clock_when_applied(self, member: int, index: int) -> float:
        """Return a member's own clock when it first applied an entry, or infinity if it never did."""
        return self._applied_at.get((member, index), inf)

    async def _write_dump(self, write_all: Callable[..., Any], blocks: Any, write: Any, *pace: Any) -> None:
        """Write a snapshot with ``write_all``, and delay its first blocks until ``slow_until``."""
        numbers = count()

        async def write_slowly(block: Any) -> None:
            if self.now < self.slow_until and next(numbers) < SLOW_DUMP_BLOCKS:
                await asyncio.sleep(SLOW_SLICE_SECONDS)
            await write(block)

        await write_all(blocks, write_slowly, *pace)

    async def _next_slice(self, wait: Callable[[Lane], Awaitable[None]], lane: Lane = Lane.LONG) -> None:
        if self.now < self.slow_until:
            await asyncio.sleep(SLOW_SLICE_SECONDS)
        await wait(lane)

    @property
    def now(self) -> float:
        """The simulated time in seconds."""
        return self.world.loop.now

    @property
    def committed(self) -> int:
        """The highest index that any member has committed."""
        return len(self.world.observer.ledger.committed)

    def begin(
        self, request: Any, metadata: Metadata, client: int, member: Member, operation: int = 0
    ) -> ApiCall:
        """Record a request that is about to be sent, and that has one response."""
        self.calls.append(self.world.new_call(member, request, metadata, client, operation))
        return self.calls[-1]

    def end(self, call: ApiCall, result: Any) -> None:
        """Record a call's response or error. If the outcome is unknown, its ``result`` stays None."""
        # ``ceiling`` is the highest log index that the result can reflect.
        call.ended, call.ceiling = self.now, self.committed
        expired_on_arrival = isinstance(result, DeadlineExceeded) and call.metadata.timeout_seconds == 0
        if not isinstance(result, RaftKvError):
            call.result = result
            if header := getattr(result, "header", None):
                self.revision = max(self.revision, header.revision)
        elif is_definite(result) or expired_on_arrival:
            call.result = result
        if isinstance(result, AuthenticateResponse):
            self.tokens[call.request.name] = result.token
        elif isinstance(result, InvalidAuthToken) and self.tokens.get(call.user) == call.metadata.token:
            del self.tokens[call.user]

    async def call(
        self, request: Any, metadata: Metadata, client: int, member: Member, operation: int = 0
    ) -> ApiCall:
        """Send a unary request and wait for its end."""
        call = self.begin(request, metadata, client, member, operation)
        try:
            self.end(call, await self.world.ask(call))
        except RaftKvError as error:
            self.end(call, error)
        return call

    def sample(self) -> None:
        """Sample the cluster, now and again every ``SAMPLE_SECONDS``.

        While faults may last or the leader lags, ``healthy_since`` moves up to now. Otherwise this looks for
        leaked *pins*, the holds with which readers keep old versions from being compacted.
        """
        if self.now <= self.world.scenario.safety_end or not self._leader_keeps_up():
            self.healthy_since = self.now
        else:
            self._sample_leaks()
        self.world.loop.call_later(SAMPLE_SECONDS, self.sample)

    def _sample_leaks(self) -> None:
        """Record for each voter since when it has had the same leaked pins.

        A *pin* is a reader's hold on old versions of the store. ``leak`` describes a wrong count, or is "".
        """
        for number in self.world.voters():
            member = self.world.members[number]
            leak = "" if member.gone else _leaked_pins(member)
            last_leak, _since = self._leaks.get(number, ("", 0.0))
            if leak != last_leak:
                self._leaks[number] = leak, self.now

    def check_leaks(self) -> None:
        """Raise CheckFailed if a healed voter has held a pin without need for ``SETTLE_SECONDS``.

        A *pin* is a reader's hold on old versions of the store, which compaction then cannot free.
        """
        for number, (leak, since) in self._leaks.items():
            seconds = self.now - max(since, self.healthy_since, self.slow_until)
            if leak and seconds >= SETTLE_SECONDS and number in self.world.voters():
                raise CheckFailed("bounds", f"for {seconds:.1f} s, n{number} {leak}", members=(number,))

    def _leader_keeps_up(self) -> bool:
        """Return whether the last sample's leader still leads, and has applied the log that it had then."""
        statuses = [member.node.status() for member in self.world.members.values() if member.node is not None]
        leaders = [status for status in statuses if status.role is Role.LEADER]
        if not leaders:
            return False
        leader = max(leaders, key=lambda status: status.term)
        is_same_leader = self._leadership == (leader.node_id, leader.term)
        keeps_up = is_same_leader and leader.applied_index >= self._last_index
        self._leadership, self._last_index = (leader.node_id, leader.term), leader.log.last_index
        return keeps_up

    def settled_index(self, member: int, busy_until: float) -> int | None:
        """Return an index whose effects a client of a healed member must have seen by now, or None.

        That is the member's applied index at a final probe that ended at least ``SETTLE_SECONDS`` ago.
        ``busy_until`` is the time of the client's last request or the end of its last stall.

        *Probes* are the requests with which the simulator tests the healed members at the end of a run.
        """
        settled = self.now - SETTLE_SECONDS
        probes = [call for call in self.calls if call.client >= FIRST_PROBE and call.member == member]
        applied_indexes = [call.after for call in probes if call.ended is not None and call.ended <= settled]
        is_quiet = max(busy_until, self.healthy_since) <= settled and member in self.world.voters()
        return max(applied_indexes, default=None) if is_quiet else None
