"""The clients' requests and replies, and the checks of ``echo`` and ``lin-kv``."""

import json
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf
from typing import Any

from raftkv.lab.chaos.record import ClientOperation
from raftkv.lab.chaos.systems.maelstrom.protocol import (
    DEFINITE_ERRORS,
    KEY_DOES_NOT_EXIST,
    PRECONDITION_FAILED,
    Body,
    excerpt,
)
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.linearizability.check import check
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict
from raftkv.lab.workloads.port import Finding

ECHO, LIN_KV = "echo", "lin-kv"

CONTEXT_CALLS = 5
"""Number of earlier requests on the same key that are listed with a wrong answer."""


@dataclass(slots=True)
class Call:
    """One request of the client ``c<process>``. Its outcome is unknown until a reply arrives, however late.

    ``output`` has the shape that ``CasRegister`` expects. ``code`` and ``error`` describe an error reply.
    """

    process: int
    node: str
    request: Body
    sent: float
    returned: float | None = None
    outcome: Outcome = Outcome.UNKNOWN
    output: Any = None
    code: int | None = None
    error: str = "no reply"

    def complete(self, reply: Body, now: float) -> None:
        """Record a well-formed reply. A missing key and a failed comparison count as observations."""
        kind, self.returned, self.error = self.request["type"], now, ""
        if reply["type"] != "error":
            self.outcome = Outcome.OK
            outputs = {"read": reply.get("value"), "echo": reply.get("echo")}
            self.output = _scalar(outputs[kind]) if kind in outputs else True if kind == "cas" else None
            return
        self.code = reply["code"]
        self.error = f"error {_json(self.code)}" + (f" {_json(reply['text'])}" if "text" in reply else "")
        if (kind, self.code) == ("read", KEY_DOES_NOT_EXIST):
            self.outcome = Outcome.OK
        elif kind == "cas" and self.code in (KEY_DOES_NOT_EXIST, PRECONDITION_FAILED):
            self.outcome, self.output = Outcome.OK, False
        elif self.code in DEFINITE_ERRORS:
            self.outcome = Outcome.FAIL

    @property
    def written(self) -> int | None:
        """The value that a write or cas stores if it succeeds."""
        return self.request.get("value", self.request.get("to"))

    @property
    def words(self) -> str:
        """The request as text, such as ``cas key 3 from 7 to 8``."""
        fields = [f"{name} {value}" for name, value in self.request.items() if name not in ("type", "echo")]
        return " ".join([self.request["type"], *(fields or [_json(self.request["echo"])])])

    @property
    def answer(self) -> str:
        """The reply as text."""
        return self.error or (_json(self.output) if self.request["type"] in ("read", "echo") else "ok")

    def __str__(self) -> str:
        span = f"{self.sent:.3f} s to " + ("the end" if self.returned is None else f"{self.returned:.3f} s")
        return f"{span}, c{self.process} asks {self.node}: {self.words} -> {self.answer}"

    def operation(self, until: float = inf) -> Operation:
        """Return the request for the checker, as it was known at the time ``until``."""
        request = tuple(self.request.values())
        if self.returned is None or self.returned > until or self.outcome is Outcome.UNKNOWN:
            return Operation(self.process, self.sent, None, request, None, Outcome.UNKNOWN)
        return Operation(self.process, self.sent, self.returned, request, self.output, self.outcome)

    def for_report(self, workload: str) -> ClientOperation:
        """Return the request as a line of operations.jsonl."""
        error, answer = ("", self.answer) if self.outcome is Outcome.OK else (self.error, "")
        outcome = self.outcome.value
        return ClientOperation(
            self.sent, self.returned, self.process, self.node, workload, self.words, outcome, error, answer
        )


def _json(value: Any) -> str:
    try:
        return excerpt(json.dumps(value).encode())
    except RecursionError:
        return "a deeply nested value"


def _scalar(value: Any) -> Any:
    """Return a value in a short, hashable form. Clients send only small integers and short strings."""
    if type(value) is float and value.is_integer():
        value = int(value)
    is_plain = value is None or (type(value) in (int, str) and len(str(value)) < 100)
    return value if is_plain else _json(value)


def check_echo(calls: Sequence[Call]) -> Finding:
    """Check that every reply has the payload of its request."""
    for call in calls:
        if call.outcome is Outcome.OK and call.output != call.request["echo"]:
            anomaly = Anomaly("wrong answer", str(call), (call.operation(),))
            reason = f"{call.node} echoed a different payload"
            return Finding(ECHO, Verdict(Validity.INVALID, 0, reason, anomalies=(anomaly,)), len(calls))
    return Finding(ECHO, Verdict(Validity.VALID, 0), len(calls))


def check_lin_kv(calls: Sequence[Call]) -> Finding:
    """Check linearizability key by key. A violation names the earliest reply that no order explains."""
    by_key: dict[int, list[Call]] = {}
    for call in calls:
        by_key.setdefault(call.request["key"], []).append(call)
    verdicts = [(_check(ours), ours) for ours in by_key.values()]
    wrong = [(_first_wrong(ours), one, ours) for one, ours in verdicts if one.validity is Validity.INVALID]
    if wrong:
        call, verdict, ours = min(wrong, key=lambda found: _returned(found[0]))
        anomaly = Anomaly("first wrong answer", _explain(call, ours), (call.operation(),))
        reason = f"the replies for key {call.request['key']} are not linearizable"
        verdict = verdict._replace(reason=reason, anomalies=(anomaly,))
    else:
        valid = Verdict(Validity.VALID, sum(one.steps for one, _ in verdicts))
        verdict = next((one for one, _ in verdicts if one.validity is Validity.UNKNOWN), valid)
    return Finding(CasRegister.name, verdict, len(calls))


def _check(calls: Sequence[Call], until: float = inf) -> Verdict:
    return check([call.operation(until) for call in calls if call.sent <= until], CasRegister())


def _returned(call: Call) -> float:
    return inf if call.returned is None else call.returned


def _first_wrong(calls: Sequence[Call]) -> Call:
    """Return the reply that ends the shortest invalid prefix of an invalid history."""
    replies = sorted((call for call in calls if call.outcome is not Outcome.UNKNOWN), key=_returned)

    def is_invalid(call: Call) -> bool:
        return _check(calls, _returned(call)).validity is Validity.INVALID

    return replies[bisect_left(replies, True, hi=len(replies) - 1, key=is_invalid)]  # noqa: FBT003


def _explain(wrong: Call, calls: Sequence[Call]) -> str:
    """Describe a wrong answer, with the write of the value that it saw and the last replies before it."""
    earlier = [one for one in calls if one.outcome is Outcome.OK and _returned(one) < _returned(wrong)]
    earlier.sort(key=_returned)
    changes = [one for one in earlier if one.request["type"] != "read" and one.output is not False]
    value = wrong.request.get("from", wrong.output)
    sources = [one for one in calls if one.written is not None and one.written == value]
    shown = [*sources[-1:], *changes[-2:], *earlier[-CONTEXT_CALLS:]]
    lines = [f"  {one}" for one in calls if one in shown and one is not wrong]
    return "\n".join([str(wrong), *(["other requests on that key:", *lines] if lines else [])])
