"""Step checks of what any call may rely on: its deadline, "require leader", and a status that it knows."""

from dataclasses import dataclass

from raftkv.lab.sim.checks.steps.base import StepCheck, step_check
from raftkv.lab.sim.world.calls import ClientStream
from raftkv.lab.sim.world.events import on
from raftkv.lab.sim.world.wire import UNARY_METHODS, DeadlineExceeded, InternalError
from raftkv.raft import NO_NODE
from raftkv.schema.maintenance import SnapshotRequest
from raftkv.schema.methods import BLOCKING_REQUESTS

OPTIONS = "call options"
STATUS = "call status"

SLACK_TICKS = 3
"""Ticks by which a call may end late, since a large request or response waits for time slices."""

LEADERLESS_TIMEOUTS = 3
"""Election timeouts for which a stream that requires a leader may stay open without one."""

ROUNDING_SECONDS = 2e-5

SLOW_TO_CANCEL = (*BLOCKING_REQUESTS, SnapshotRequest)
"""Calls that first remove their key from a queue, or their file from a disk that may hang."""


@dataclass(slots=True)
class _Age:
    """The age of an open call in ticks, which a pause or a jump of the clock does not advance."""

    has_seen_leader: bool
    ticks: int = 0
    leaderless_ticks: int = 0


@step_check
class CallOptionsCheck(StepCheck):
    """Follows the open calls of one incarnation."""

    def start(self) -> None:
        self._ages: dict[ClientStream, _Age] = {}
        on(self.probe.connection, "opened", self._opened)
        on(self.probe.connection, "closed", self._closed)

    def _opened(self, stream: ClientStream) -> None:
        metadata = stream.call.metadata
        has_options = metadata.needs_leader or metadata.timeout_seconds is not None
        if has_options and not isinstance(stream.call.request, SLOW_TO_CANCEL):
            self._ages[stream] = _Age(self.node.has_leader)

    def leader_changed(self, leader: int, term: int) -> None:
        if leader != NO_NODE:
            for age in self._ages.values():
                age.has_seen_leader, age.leaderless_ticks = True, 0

    def ticked(self) -> None:
        for stream, age in self._ages.items():
            age.ticks += 1
            age.leaderless_ticks = 0 if self.node.has_leader else age.leaderless_ticks + 1
            if problem := self._reason_to_end(stream, age):
                self.fail(OPTIONS, f"keeps a call open {problem}", **stream.call.facts())

    def _reason_to_end(self, stream: ClientStream, age: _Age) -> str:
        request, timeout = stream.call.request, stream.call.metadata.timeout_seconds
        if timeout is not None and (age.ticks - SLACK_TICKS) * self.interval > timeout:
            return f"after its timeout of {timeout:g} s"
        if not stream.call.metadata.needs_leader:
            return ""
        if type(request) in UNARY_METHODS and stream.is_unary:
            is_late = not age.has_seen_leader and age.ticks > SLACK_TICKS
        else:
            is_late = (
                age.leaderless_ticks > LEADERLESS_TIMEOUTS * self.node.config.election_ticks + SLACK_TICKS
            )
        return "without the leader that the call requires" if is_late else ""

    def _closed(self, stream: ClientStream) -> None:
        call, timeout = stream.call, stream.call.metadata.timeout_seconds
        self._ages.pop(stream, None)
        seconds = self.probe.local_time() - call.clock_before
        is_early = timeout is None or seconds < timeout - ROUNDING_SECONDS
        if isinstance(call.answer, DeadlineExceeded) and is_early:
            wanted = "no timeout" if timeout is None else f"a timeout of {timeout:g} s"
            self.fail(
                OPTIONS, f"reported a deadline after {seconds:.3f} s to a call with {wanted}", **call.facts()
            )
        elif isinstance(call.answer, InternalError) and not isinstance(call.request, SnapshotRequest):
            self.fail(STATUS, f"answered with the internal error '{call.answer}'", **call.facts())
