"""Step checks of the read path above the core: the read barrier, and the requests that must pass it.

A member also passes the barrier for itself, and to answer for a lease. A client's stale read explains the
same bug better, so those failures are postponed, and a client's read that fails meanwhile replaces them.
"""

from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.invariants.ledger import Step
from raftkv.lab.sim.api.check_calls import AUTH_READS
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.checks.steps.base import StepCheck
from raftkv.lab.sim.failure import FactFields
from raftkv.lab.sim.world.calls import ApiCall, ClientStream
from raftkv.lab.sim.world.handlers import on
from raftkv.lab.sim.world.world import World
from raftkv.raft import ReadState
from raftkv.schema.cluster import MemberListRequest
from raftkv.schema.kv import RangeRequest, TxnRequest
from raftkv.schema.lease import LeaseTimeToLiveRequest

STALE = "read state"
ROUND = "read round"


class Arrival(NamedTuple):
    """The moment a read arrived: the highest index committed anywhere, and the rounds started until then."""

    committed: int
    rounds: int


class _Objection(NamedTuple):
    """Why a read must not be served, and the index that it would miss, if there is one."""

    check: str
    problem: str
    log_index: int = 0


class _Contexts(set[tuple[int, int]]):
    """Each member and ReadIndex context that it has used, across all its incarnations."""

    def __init__(self, _world: World) -> None:
        super().__init__()


class Readers:
    """The check of each member's latest incarnation."""

    def __init__(self, _world: World) -> None:
        self.by_member: dict[int, ReadCheck] = {}


class ReadCheck(StepCheck):
    """Checks that each linearizable read of one incarnation is confirmed after it arrived.

    ``waiting`` has the member's clock at the start of each barrier that has not been passed yet.
    """

    def start(self) -> None:
        self._arrivals: dict[ClientStream, Arrival] = {}
        self._contexts = self.world.get(_Contexts)
        self.world.get(Readers).by_member[self.member.number] = self
        self._rounds: dict[int, int] = {}  # by context: the round's number, from 0
        self._indexes: dict[int, int] = {}  # by round: its read index
        self.waiting: list[float] = []
        self.probe.around_read_index(self._request_index)
        intercept(self.probe.barrier, "set_read_index", self._set_read_index)
        intercept(self.probe.barrier, "wait", self._wait)
        on(self.probe.connection, "opened", self._opened)
        on(self.probe.connection, "responded", self._responded)

    def arrival(self) -> Arrival:
        """Return the record of a read that arrives now."""
        return Arrival(self.committed.end, len(self._rounds))

    def call_misled_by(self, step: Step) -> ApiCall | None:
        """Return the oldest waiting read to which a step of the core has given too low a read index."""
        for context, index in (read for ready in step.effects for read in ready.reads):
            for stream, arrival in self._arrivals.items():
                is_in_round = arrival.rounds <= self._rounds.get(context, -1)
                if is_in_round and index < arrival.committed and stream.call.clock_after is None:
                    return stream.call
        return None

    def check(self, arrival: Arrival, what: str, find_call: Callable[[], ApiCall | None]) -> None:
        """Check that a request about a lease, which came at ``arrival``, may be answered now.

        ``find_call`` returns the client's call, if that is known.
        """
        if objection := self._objection(arrival, f"served {what}"):
            facts = call.facts() if (call := find_call()) else FactFields()
            facts["log_index"] = objection.log_index
            self.postpone(objection.check, objection.problem, **facts)

    def _objection(self, arrival: Arrival, action: str) -> _Objection | None:
        """Say why a read that came at ``arrival`` must not be served now, or return None.

        The member must have applied all that was committed before the read arrived, and also the read index
        of some ReadIndex round that began after it. ``probe.index`` is its applied index.
        """
        if self.probe.index < arrival.committed:
            problem = f"{action} although index {arrival.committed} was committed before it arrived"
            return _Objection(STALE, problem, arrival.committed)
        later_rounds = range(arrival.rounds, len(self._rounds))
        needed = min((self._indexes[one] for one in later_rounds if one in self._indexes), default=None)
        if needed is None:
            return _Objection(ROUND, f"{action} without a read index that was requested after it arrived")
        if self.probe.index < needed:
            return _Objection(ROUND, f"{action} before applying its read index {needed}", needed)
        return None

    def _request_index(self, request_index: Callable[[int], None], context: int) -> None:
        """Give a new ReadIndex round its number, and check that its context has never been used before."""
        if (self.member.number, context) in self._contexts:
            self.fail(ROUND, f"used ReadIndex context {context} again, so an old reply would match it")
        self._contexts.add((self.member.number, context))
        self._rounds.setdefault(context, len(self._rounds))
        request_index(context)

    def _set_read_index(
        self, set_index: Callable[[ReadState, int], None], state: ReadState, applied: int
    ) -> None:
        """Record the lowest read index that a round has been given."""
        if (number := self._rounds.get(state.context)) is not None:
            self._indexes[number] = min(state.index, self._indexes.get(number, state.index))
        set_index(state, applied)

    async def _wait(self, wait: Callable[[], Awaitable[None]]) -> None:
        """Let a read wait at the barrier, and check that it may be served when it passes."""
        arrival, since = self.arrival(), self.probe.local_time()
        self.waiting.append(since)
        try:
            await wait()
        finally:
            self.waiting.remove(since)
        if objection := self._objection(arrival, "let a read pass its read barrier"):
            self.postpone(objection.check, objection.problem, log_index=objection.log_index)

    def _opened(self, stream: ClientStream) -> None:
        if _is_linearizable_read(stream.call.request):
            self._arrivals[stream] = self.arrival()

    def _responded(self, stream: ClientStream, response: Any) -> None:
        """Check the response to a linearizable read: it was confirmed, and its revision is not stale."""
        call, arrival = stream.call, self._arrivals.pop(stream, None)
        if arrival is None:
            return
        if isinstance(call.request, LeaseTimeToLiveRequest) and not response.grantedTTL:
            return  # no keys were read here; ``LeaseCheck`` checks the leader's part
        name = type(call.request).__name__
        if objection := self._objection(arrival, f"served a {name} of c{call.client}"):
            facts = call.facts(log_index=objection.log_index, answer=response)
            if not self.world.failures:
                self.world.postponed = None
            self.fail(objection.check, objection.problem, **facts)
        if isinstance(call.request, RangeRequest | TxnRequest) and response.header is not None:
            revision = response.header.revision
            least = history_of(self.world).states[arrival.committed].store.revision
            if revision < least:
                problem = (
                    f"served a {name} at revision {revision}, but {least} was committed before it arrived"
                )
                self.fail(STALE, problem, **call.facts(revision=least, answer=response))


def _is_linearizable_read(request: Any) -> bool:
    """Return whether a request reads the local state, without a log entry, and must not be stale."""
    match request:
        case RangeRequest():
            return not request.serializable
        case TxnRequest():
            ranges = [operation.request_range for operation in (*request.success, *request.failure)]
            is_read_only = None not in ranges
            return is_read_only and any(not read.serializable for read in ranges if read is not None)
        case MemberListRequest():
            return request.linearizable
        case LeaseTimeToLiveRequest():
            return request.keys
    return isinstance(request, AUTH_READS)
