"""The workloads ``api`` and ``sessions``. Both have the same operations, and differ in what they generate.

An operation is a request of the API (see ``text``), or a session, which continues in the background. The
checks need the committed log, so only the simulator has these workloads.
"""

from collections.abc import Sequence
from random import Random
from typing import Any

from raftkv.errors import RaftKvError, RequestError
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.verdict import Anomaly, one_of_each
from raftkv.lab.sim.api import check_sessions
from raftkv.lab.sim.api.check_calls import CallCheck
from raftkv.lab.sim.api.check_tokens import TokenCheck
from raftkv.lab.sim.api.check_watches import StreamCheck
from raftkv.lab.sim.api.generate import RequestGenerator
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.api.record import ApiRecord, LeaseAnswers
from raftkv.lab.sim.api.sessions import Sessions
from raftkv.lab.sim.api.text import is_metadata, parse_metadata, parse_request
from raftkv.lab.sim.failure import CheckFailed
from raftkv.lab.sim.scenario import parse_seconds
from raftkv.lab.sim.world.calls import NO_METADATA, ApiCall, Metadata
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.wire import DeadlineExceeded
from raftkv.lab.sim.world.world import World
from raftkv.lab.workloads.port import ChangeHistory, Finding, OperationWords, Port
from raftkv.text.values import plain

STREAM_VERBS = ("watch", "cancel", "progress")


class ApiClient:
    """One client. An error that the model can predict counts as a response."""

    def __init__(self, record: ApiRecord, number: int) -> None:
        self._record = record
        self._number = number
        self._sessions = Sessions(record, number)
        self._answer: object = None

    async def run(self, words: OperationWords, port: Any) -> Outcome:
        """Run one operation: a session, a request on the watch stream, or a unary request.

        This implements the ``Client`` protocol; ``port`` is a ``SimPort``.
        """
        self._answer = None
        metadata = parse_metadata(words, self._record.tokens)
        words = tuple(word for word in words if not is_metadata(word))
        verb = words[0]
        if remark := self._remark_on_stream(verb, metadata, port.member):
            port.remarks.append(remark)
        if self._run_session(words, metadata, port.member, port.remarks):
            port.requests += 1
            return Outcome.OK
        request = parse_request(words, self._record.revision, history_of(self._record.world).states[-1].store)
        port.requests += 1
        if verb in STREAM_VERBS:
            self._sessions.send(request, metadata, port.member, port.remarks)
            return Outcome.OK
        call = await self._record.call(request, metadata, self._number, port.member, port.operation)
        return self._note_result(call, port)

    def _note_result(self, call: ApiCall, port: Any) -> Outcome:
        """Record a unary call's answer or error for the report, and return its outcome."""
        result = self._answer = call.result
        if isinstance(call.answer, DeadlineExceeded):
            port.error = str(call.answer)
            return Outcome.FAIL  # as the client asked; the model still treats the outcome as unknown
        if result is None:
            return Outcome.UNKNOWN
        if isinstance(result, RaftKvError):
            port.error, port.is_refused = str(result), True
            port.remarks.append(f"refused ({result})")
            # An error that the model can predict, such as a missing lease, counts as a response.
            return Outcome.OK if isinstance(result, RequestError) else Outcome.FAIL
        return Outcome.OK

    def _remark_on_stream(self, verb: str, metadata: Metadata, member: Member) -> str:
        """Say why an operation on the client's watch stream will do less than it says, or return ""."""
        if verb not in (*STREAM_VERBS, "stall", "close"):
            return ""
        stream = self._sessions.stream_via(member)
        if stream is None:
            return "" if verb == "watch" else f"not sent, since the client has no watch at {member.name}"
        if metadata not in (NO_METADATA, stream.wire.call.metadata):
            return "sent with the user and the options of the watch that opened its stream"
        return ""

    def _run_session(
        self, words: OperationWords, metadata: Metadata, member: Member, remarks: list[str]
    ) -> bool:
        """Run an operation that is not a single request; return False for any other."""
        sessions = self._sessions
        match words:
            case ("stall", seconds):
                if (stream := sessions.stream_via(member)) is not None:
                    stream.stalled_until = max(
                        stream.stalled_until, self._record.now + parse_seconds(seconds)
                    )
            case ("slow", seconds):
                self._record.slow_until = self._record.now + parse_seconds(seconds)
            case ("close",):
                sessions.close(member)
            case ("observe",):
                sessions.start(sessions.observe(member, metadata))
            case ("renew", *leases):
                sessions.start(sessions.renew(member, metadata, [int(lease) for lease in leases]), remarks)
            case ("hold", ttl, seconds):
                sessions.start(sessions.hold(member, metadata, int(ttl), parse_seconds(seconds)), remarks)
            case ("lock" | "campaign" as verb, ttl, seconds, "release" | "abandon" | "lapse" as end):
                sessions.start(
                    sessions.contend(
                        member, metadata, verb, int(ttl), seconds=parse_seconds(seconds), end=end
                    ),
                    remarks,
                )
            case _:
                return False
        return True

    def give_up(self, words: OperationWords, begun: float) -> None:
        """Do nothing: a call is recorded when it is sent, with an unknown outcome."""

    def answer(self) -> str:
        """Return the last response or error as text."""
        return "" if self._answer is None else plain(self._answer)


class ApiWorkload:
    """Clients of the whole API in a simulated world. It also supplies the final probes."""

    def __init__(self, name: str, world: World) -> None:
        self.name = name
        self._record = ApiRecord(world)
        world.loop.call_world_at(0.0, self._record.sample)

    def client(self, number: int) -> ApiClient:
        return ApiClient(self._record, number)

    def draw(self, random: Random, number: int) -> OperationWords:
        """Draw one request. ``generate_operations`` draws a whole run."""
        return RequestGenerator(random, auth=False, alarms=False).request()

    async def prepare(self, port: Port) -> None:
        """Do nothing: the initial requests are part of the scenario."""

    def last_words(self, number: int) -> Sequence[OperationWords]:
        """Return a write and a read that go through the log and the read barrier, whatever the alarms."""
        return [
            ("put", "key=probe", f"value={number}", "as=root"),
            ("range", "key=%00", "range_end=%00", "as=root"),
        ]

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        """Return ``first_failure`` as a finding."""
        failure, calls = self.first_failure(), len(self._record.calls)
        anomalies = [Anomaly(failure.check, failure.detail, ())] if failure else []
        return [Finding(self.name, one_of_each(anomalies, calls), calls)]

    def first_failure(self) -> CheckFailed | None:
        """Compare everything that the clients saw with the model."""
        try:
            self._compare()
        except CheckFailed as failure:
            return failure
        return None

    def _compare(self) -> None:
        """Run the checks of tokens, calls, watches, locks and elections. Raises CheckFailed."""
        record, history = self._record, history_of(self._record.world)
        TokenCheck(history, record).run()
        CallCheck(history, record.calls, record.world.get(LeaseAnswers)).run()
        for stream in record.watch_streams:
            busy_until = max(stream.stalled_until, stream.sent[-1].begun, record.slow_until)
            StreamCheck(history, stream).run(record.settled_index(stream.member, busy_until))
        record.check_leaks()
        check_sessions.check_contenders(history, record)
        for stream in record.observers:
            check_sessions.check_observer(history, record, stream)

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        """Return no history: it cannot be checked without the log."""
        return {}
