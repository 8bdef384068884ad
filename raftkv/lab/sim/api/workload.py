"""The workloads ``api`` and ``sessions``. Both have the same operations, and differ in what they generate.

An operation is a request of the API (see ``text``), or a session, which continues in the background. The
checks need the committed log, so only the simulator has these workloads.
"""

from collections.abc import Sequence
from math import inf
from random import Random
from typing import Any

from raftkv.errors import RaftKvError, RequestError
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.verdict import Anomaly, one_of_each
from raftkv.lab.sim.api import check_sessions
from raftkv.lab.sim.api.check_calls import CallCheck
from raftkv.lab.sim.api.check_watches import StreamCheck
from raftkv.lab.sim.api.content import content_of, problem_in
from raftkv.lab.sim.api.generate import RequestGenerator
from raftkv.lab.sim.api.model import History
from raftkv.lab.sim.api.record import ApiRecord, Mismatch
from raftkv.lab.sim.api.sessions import Sessions
from raftkv.lab.sim.api.text import parse_request
from raftkv.lab.sim.scenario import parse_seconds
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import World
from raftkv.lab.workloads.port import ChangeHistory, Finding, OperationWords, Port

STREAM_VERBS = ("watch", "cancel", "progress")


class ApiClient:
    """One client. An error that the model can predict counts as a response."""

    def __init__(self, record: ApiRecord, number: int) -> None:
        self._record = record
        self._number = number
        self._sessions = Sessions(record, number)
        self._answer: object = None

    async def run(self, words: OperationWords, port: Any) -> Outcome:
        """Implement the ``Client`` protocol; ``port`` is a ``SimPort``."""
        self._answer = None
        if self._run_session(words, port.member):
            port.requests += 1
            return Outcome.OK
        user = next((word[3:] for word in words if word.startswith("as=")), "")
        request = parse_request(words, self._record.revision)
        port.requests += 1
        if words[0] in STREAM_VERBS:
            self._sessions.send(request, user, port.member)
            return Outcome.OK
        result = (await self._record.call(request, user, self._number, port.member)).result
        if result is None:
            return Outcome.UNKNOWN
        if isinstance(result, RaftKvError):
            self._answer = type(result).__name__
            return Outcome.OK if isinstance(result, RequestError) else Outcome.FAIL
        self._answer = result.header and result.header.revision
        return Outcome.OK

    def _run_session(self, words: OperationWords, member: Member) -> bool:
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
                sessions.start(sessions.observe(member))
            case ("hold", ttl, seconds):
                sessions.start(sessions.hold(member, int(ttl), parse_seconds(seconds)))
            case ("lock" | "campaign" as verb, ttl, seconds, "release" | "abandon" | "lapse" as end):
                sessions.start(sessions.contend(member, verb, int(ttl), parse_seconds(seconds), end))
            case _:
                return False
        return True

    def give_up(self, words: OperationWords, begun: float) -> None:
        """Do nothing: a call is recorded when it is sent, with an unknown outcome."""

    def answer(self) -> object:
        """Return the revision of the last response, or the name of its error."""
        return self._answer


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
        """Run the committed log through the model, and compare everything that was recorded with it."""
        anomalies = []
        try:
            self._compare(truth or ChangeHistory((), slack=inf))
        except Mismatch as found:
            seen = () if found.at is None else (Operation(0, found.at, found.at, (), None),)
            anomalies.append(Anomaly(found.check, str(found), seen))
        calls = len(self._record.calls)
        return [Finding(self.name, one_of_each(anomalies, calls), calls)]

    def _compare(self, truth: ChangeHistory) -> None:
        record = self._record
        history = History(record.world.observer.ledger.committed[:])
        CallCheck(history, record.calls).run()
        members = record.world.members.values()
        final = [
            content_of(one.name, one.node.machine, record.now) for one in members if one.node is not None
        ]
        for content in (*record.restored, *final):
            if text := problem_in(content, history):
                raise Mismatch("model content", text, content.at)
        for stream in record.watch_streams:
            busy_until = max(stream.stalled_until, stream.sent[-1].begun, record.slow_until)
            StreamCheck(history, stream).run(record.settled_index(stream.member, busy_until))
        record.check_leaks()
        check_sessions.check_early_expiry(history, record, truth.slack_for)
        check_sessions.check_late_expiry(history, record)
        check_sessions.check_contenders(history, record)
        for stream in record.observers:
            check_sessions.check_observer(history, record, stream)

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        """Return no history: it cannot be checked without the log."""
        return {}
