"""The clients of a user's system: they call ``perform``, record the history, and have it checked."""

import json
import reprlib
from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Self

from raftkv.lab.chaos.checks.recheck import with_times
from raftkv.lab.chaos.clients.generators import Generator, Request, Turn
from raftkv.lab.chaos.custom import Failed, Node
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.systems.custom.adapter import Adapter
from raftkv.lab.checkers.formats.history_jsonl import event_type, write_events
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.linearizability.custom import CUSTOM
from raftkv.lab.checkers.linearizability.models import Model
from raftkv.lab.checkers.registry import report_text
from raftkv.lab.checkers.report import CheckOptions, Report
from raftkv.lab.checkers.verdict import Validity, Verdict
from raftkv.lab.core_loader import in_words
from raftkv.lab.workloads.port import Finding, Truth, Words
from raftkv.lab.workloads.record import Group, Recorder

PERFORM_SECONDS = 5.0
"""Timeout in seconds of ``perform``. After it the operation is indeterminate."""

KEYS, ROUND = 3, 150
"""The keys in use at a time, and the writes after which new ones replace them, to keep the check fast."""

OPERATIONS = "operations"
"""Name of the check that each kind of operation succeeded at least once."""

_BUGS = (NameError, ImportError, AttributeError, TypeError, NotImplementedError)
"""Exceptions that abort the run if their operation has never worked: ``perform`` probably has a bug."""


class NodePort:
    """One client's way to one node. It has the parts of a ``CountingPort`` that the workers use."""

    def __init__(self, node: Node, clock: Callable[[], float]) -> None:
        self.node = node
        self.now = clock
        self.failure = ""
        self.requests = 0

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close nothing: connections belong to the user's class."""


class CustomClient(Recorder):
    """One client. ``seen`` has the last value that it saw of each key, or whether it may hold each lock."""

    def __init__(self, number: int, workload: "CustomWorkload") -> None:
        super().__init__(number)
        self.seen: dict[str | None, Any] = {}
        self._workload = workload

    async def run(self, words: Words, port: Any) -> Outcome:
        """Implement the ``Client`` protocol. Raises ``ChaosError`` for a bug in the user's class."""
        workload, begun = self._workload, port.now()
        f, key, value = self._sent = request = _request(words)
        port.requests += 1
        if f == "acquire":
            self.seen[key] = True
        try:
            method = workload.adapter.user.perform
            result = await workload.adapter.call(method, port.node, *_request(words), seconds=PERFORM_SECONDS)
        except Exception as error:
            port.failure = workload.errors[f] = in_words(error)
            if isinstance(error, _BUGS) and f not in workload.worked:
                raise ChaosError(f"{workload.adapter.name}.perform failed on {f}: {port.failure}") from error
            is_read = f == "read" and workload.generator.model != CUSTOM
            outcome = Outcome.FAIL if is_read or isinstance(error, Failed) else Outcome.UNKNOWN
            return self.record(request, begun, port.now(), None, outcome)
        result = workload.validated(f, result)
        if f in ("acquire", "release") and result is False:
            workload.errors[f] = "it always returned False"
        else:
            workload.worked.add(f)
        if f in ("acquire", "release"):
            self.seen[key] = f == "acquire" and result
        elif f in ("read", "write") or (f == "cas" and result is True and isinstance(value, list)):
            self.seen[key] = result if f == "read" else value if f == "write" else value[-1]
        return self.record(request, begun, port.now(), result, Outcome.OK)


def _words(request: Request) -> Words:
    f, key, value = request
    return f, key or "", "" if value is None else json.dumps(value)


def _request(words: Words) -> Request:
    f, key, value = words
    return f, key or None, json.loads(value or "null")


class CustomWorkload(Group[CustomClient]):
    """A ``Workload`` for a user's system. ``report`` is the result of ``check``.

    ``worked`` has the kinds of operation that have succeeded, and ``errors`` the last error of each kind.
    """

    def __init__(
        self, name: str, clients: int, adapter: Adapter, generator: Generator, model: Model | None
    ) -> None:
        super().__init__(clients, lambda number: CustomClient(number, self))
        self.name = name
        self.adapter = adapter
        self.generator = generator
        self.worked: set[str] = set()
        self.errors: dict[str, str] = {}
        self.report: Report | None = None
        self._model = model
        self._generated = 0
        self._writes = 0

    def draw(self, random: Random, number: int) -> Words:
        """Implement the ``Workload`` protocol."""
        first = self._writes // ROUND * KEYS
        self._generated += 1
        keys = [f"k{first + one}" for one in range(KEYS)]
        turn = Turn(random, number, self._generated, keys, self.sessions[number].seen)
        request = self.generator.draw(turn)
        self._writes += request[0] != "read"
        return _words(request)

    async def prepare(self, port: Any) -> None:
        """Do nothing: the nodes start empty."""

    def last_words(self, number: int) -> Sequence[Words]:
        """Read this client's share of all keys, so that a lost write shows."""
        final, keys = self.generator.final, range(number, (self._writes // ROUND + 1) * KEYS, self.clients)
        return [] if final is None else [_words(final(f"k{key}")) for key in keys]

    def validated(self, f: str, result: Any) -> Any:
        """Return a result as a JSON value, or None if it is ignored. Raises ``ChaosError`` if it is wrong."""
        expected = self.generator.results.get(f)
        if expected is None and self.generator.results:
            return None
        try:
            plain = list(result) if isinstance(result, set | frozenset) else result
            plain = json.loads(json.dumps(plain, allow_nan=False))
            if expected is None or expected.accepts(plain):
                return plain
        except (TypeError, ValueError):
            pass
        wanted = "a JSON value" if expected is None else expected.words
        raise ChaosError(
            f"{self.adapter.name}.perform returned {reprlib.repr(result)} for {f}; return {wanted}"
        )

    def histories(self, truth: Truth | None = None) -> dict[str, Sequence[str]]:
        """Implement the ``Workload`` protocol."""
        model, operations = self.generator.model, self.operations()
        header = {"model": model}
        if hasattr(self.adapter.user, "consistency"):
            header["consistency"] = self.adapter.user.consistency
        return {model: list(write_events(operations, header, self._event))} if operations else {}

    def _event(self, operation: Operation, *, completed: bool) -> dict[str, Any]:
        f, key, value = operation.input
        event = {"type": event_type(operation, completed=completed), "f": f, "key": key, "value": value}
        if event["type"] == "fail":
            return event | {"error": "failed"}  # without an error, a failed cas has compared unequal
        if event["type"] != "ok":
            return event
        if self.generator.model == CUSTOM or f in ("read", "txn"):
            return event | {"value": operation.output}
        return event | {"type": "fail"} if operation.output is False else event

    def check(self, truth: Truth | None) -> list[Finding]:
        """Check the history as ``history check`` does, and that each kind of operation has worked."""
        findings = []
        for model, lines in self.histories().items():
            text = "\n".join(lines)
            self.report = report_text(text, f"history-{model}.jsonl", CheckOptions(custom=self._model), model)
            verdict, count, _ = self.report.examined
            times = [json.loads(line)["time"] for line in lines[1:]]
            findings.append(Finding(model, with_times(verdict, times), count))
        broken = [f"no {f} succeeded: {error}" for f, error in self.errors.items() if f not in self.worked]
        validity = Validity.UNKNOWN if broken else Validity.VALID
        return [
            *findings,
            Finding(OPERATIONS, Verdict(validity, 0, "; ".join(broken)), len(self.operations())),
        ]
