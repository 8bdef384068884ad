"""The register workload: read, write and compare-and-set on independent keys (model ``cas-register``).

Apart from those of ``draw_edge``, values are unique, so a value identifies its writer. Registers are replaced
regularly, because each indeterminate operation makes the rest of its register's history more expensive to
search.
"""

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from random import Random
from typing import Any, NamedTuple

from raftkv.lab.checkers.formats.history_jsonl import write_history
from raftkv.lab.checkers.history import NEVER, Operation, Outcome
from raftkv.lab.checkers.linearizability.check import check
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict, WrongAnswerAnomaly
from raftkv.lab.workloads.kv_checks import text
from raftkv.lab.workloads.messages import absent, clear, get, has_value, put, txn
from raftkv.lab.workloads.port import CAS, READ, ChangeHistory, Finding, OperationWords, Port, WrongAnswer
from raftkv.lab.workloads.record import BaseWorkload, Recorder, Request, unknown_operation, weighted
from raftkv.schema.kv import PutResponse, RangeResponse, TxnResponse
from raftkv.text.values import plain

PREFIX = "r"

WEIGHTS = {"read": 40, "write": 20, "cas": 40}

ROUND = 120
"""Operations generated per register before the registers are replaced by new ones."""

EDGE_VALUES, EDGE_ROUND = ("", "0", "null"), 12
"""The values of ``draw_edge``, and its operations per register."""

UNUSED_VALUE = "unused"

NOWHERE = -1
"""Position of an operation that does not reveal where it belongs among the writes."""

Seen = dict[str, str | None]


class RegisterClient(Recorder):
    """One client, with the last value that it saw of each register (None if it did not exist)."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.seen: Seen = {}

    async def perform(self, words: OperationWords, port: Port) -> Hashable:
        verb, *arguments = words
        if verb == "refused-cas":
            return await self._read_by_refusal(arguments[0], port)
        request = self._request(words)
        self.invoke(request)
        output: Hashable = self._read(request, await port.call(_message(request)))
        return output

    async def _read_by_refusal(self, register: str, port: Port) -> Hashable:
        """Read a register by way of a compare-and-set that must fail, because nobody writes its old value.

        The failed cas returns the current value. The history records that as a plain read.
        """
        self.invoke(("read", register))
        request = ("cas", register, UNUSED_VALUE, UNUSED_VALUE)
        if self._read(request, await port.call(_message(request))):
            raise WrongAnswer(f"{plain(request)} succeeded, but no client wrote that value")
        return self.seen[register]

    def _request(self, words: OperationWords) -> Request:
        match words:
            case ("read", _) | ("write", _, _):
                return words
            case ("cas", register, value):
                return ("cas", register, self.seen.get(register), value)
        raise unknown_operation(words)

    def _read(self, request: Request, response: Any) -> Any:
        """Return the operation's output, and remember the register's value. Raises WrongAnswer."""
        match request, response:
            case ("read", register), RangeResponse():
                self.seen[register] = _value(response)
                return self.seen[register]
            case ("write", register, value), PutResponse():
                self.seen[register] = value
                return None
            case ("cas", register, _, new), TxnResponse(succeeded=True):
                self.seen[register] = new
                return True
            case ("cas", register, _, _), TxnResponse(responses=[found]) if found.response_range is not None:
                self.seen[register] = _value(found.response_range)
                return False
        raise WrongAnswer(f"{plain(request)} was answered with {plain(response)}")


def _value(found: RangeResponse) -> str | None:
    return found.kvs[0].value.decode() if found.kvs else None


def _message(request: Request) -> Any:
    match request:
        case ("read", register):
            return get(register)
        case ("write", register, value):
            return put(register, value)
    _, register, old, new = request
    compare = absent(register) if old is None else has_value(register, old)
    return txn([compare], [put(register, new)], [get(register)])


class RegisterWorkload(BaseWorkload[RegisterClient]):
    """Clients that share a few registers at a time. The keys start with ``r``."""

    name = "register"
    probes: Sequence[str] = (READ, CAS)

    def __init__(self, clients: int, *, registers: int = 3) -> None:
        super().__init__(clients, RegisterClient)
        self._registers = registers
        self._generated = self._edges = 0

    @staticmethod
    def generate(clients: int, random: Random) -> RegisterWorkload:
        """Create the workload with a random number of registers."""
        return RegisterWorkload(clients, registers=random.choice((1, 3, 5)))

    def draw(self, random: Random, number: int) -> OperationWords:
        register = self._register(random)
        value = f"c{number}.{self._generated}"
        self._generated += 1
        verb = weighted(random, WEIGHTS)
        return (verb, register) if verb == "read" else (verb, register, value)

    def draw_read(self, random: Random, number: int) -> OperationWords | None:
        return ("read", self._register(random))

    def draw_probe(self, random: Random, number: int, probe: str) -> OperationWords | None:
        return ("refused-cas" if probe == CAS else "read", self._register(random))

    def draw_edge(self, random: Random, number: int) -> OperationWords | None:
        """Generate an operation with a value that programs often mishandle: "", "0" or "null".

        These values repeat, which makes the linearizability search longer. They therefore go to separate
        registers, each of which gets only ``EDGE_ROUND`` operations.
        """
        self._edges += 1
        register = f"{PREFIX}-{self._edges // EDGE_ROUND}"
        verb = random.choice(("read", "write", "cas"))
        return (verb, register) if verb == "read" else (verb, register, random.choice(EDGE_VALUES))

    def _register(self, random: Random) -> str:
        """Choose one of the registers of the current round."""
        finished_rounds = self._generated // (ROUND * self._registers)
        retired = finished_rounds * self._registers
        return f"{PREFIX}{retired + random.randint(1, self._registers)}"

    async def prepare(self, port: Port) -> None:
        """Delete all registers."""
        await clear(port, PREFIX)

    def last_words(self, number: int) -> Sequence[OperationWords]:
        """Read the most recently used registers."""
        seen = dict.fromkeys(register for session in self.sessions for register in session.seen)
        return [("read", register) for register in list(seen)[-self._registers :]]

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        history = self._history(truth)
        verdict = _verdict(history, truth)
        if verdict.validity is Validity.VALID and truth is not None and (found := misplaced(history, truth)):
            verdict = Verdict(Validity.INVALID, verdict.steps, found.text, anomalies=(found,))
        return [Finding.of(CasRegister.name, verdict, history)]

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        return {CasRegister.name: list(write_history(self._history(truth), CasRegister()))}

    def _history(self, truth: ChangeHistory | None) -> list[Operation]:
        history = self.operations()
        return history if truth is None else settled(history, truth)


def _verdict(history: Sequence[Operation], truth: ChangeHistory | None) -> Verdict:
    """Check a history, first trying the change log's order, which needs no search."""
    if truth is not None:
        verdict = check(narrowed(history, truth), CasRegister())
        if verdict.validity is Validity.VALID:
            return verdict
    return check(history, CasRegister())


class _Placed(NamedTuple):
    """An operation with the revision of the value that it wrote or read: 0 for no value, or ``NOWHERE``."""

    revision: int
    operation: Operation


def narrowed(history: Sequence[Operation], truth: ChangeHistory) -> list[Operation]:
    """Shrink each operation's interval to what the change log's order allows, and sort the operations.

    A linearization of the result is also one of the original. If the order contradicts the times, the history
    is returned unchanged.
    """
    revisions: dict[tuple[str, str], int] = {}
    for change in truth.changes:
        written = text(change.key), text(change.value or b"")
        is_ambiguous = written in revisions
        revisions[written] = NOWHERE if is_ambiguous else change.revision
    by_register: dict[str, list[_Placed]] = {}
    for operation in history:
        by_register.setdefault(operation.key, []).append(_Placed(_place(operation, revisions), operation))
    found = [placed for operations in by_register.values() for placed in _in_places(operations)]
    if any(operation.returned is not None and operation.returned < operation.call for _, operation in found):
        return list(history)
    found.sort(key=lambda placed: (placed.operation.call, _rank(placed)))
    return [placed.operation for placed in found]


def _place(operation: Operation, revisions: Mapping[tuple[str, str], int]) -> int:
    """Return the revision of the value that an operation wrote or read, or ``NOWHERE``."""
    is_failed_comparison = operation.output is False  # a cas that wrote nothing
    if operation.outcome is not Outcome.OK or is_failed_comparison:
        return NOWHERE
    register, value = (operation.key, operation.output) if operation.name == "read" else _write_of(operation)
    if value is None:
        return 0  # before all writes
    return revisions.get((str(register), str(value)), NOWHERE)


def _write_of(operation: Operation) -> tuple[str, str]:
    """Return the register and the new value of a write or a cas."""
    _name, register, *_old, new = operation.input
    return register, new


def _rank(placed: _Placed) -> tuple[int, bool]:
    """Return a sort key that puts a write before its reads, and those before the next write."""
    return placed.revision, placed.operation.name == "read"


def _in_places(operations: Sequence[_Placed]) -> Iterator[_Placed]:
    """Yield one register's operations with their intervals shrunk to fit the order of the change log.

    Each operation comes with the revision of the value that it wrote or read, or ``NOWHERE`` if that is
    unknown. Sorted by revision, each write is followed by its reads, which may be in any order among
    themselves.
    """
    yield from (placed for placed in operations if placed.revision == NOWHERE)
    ordered = sorted((placed for placed in operations if placed.revision != NOWHERE), key=_rank)
    # Forwards: a write cannot begin before any earlier operation has begun, nor a read before its write.
    calls: list[float] = []
    write_call = latest_call = 0.0
    for _revision, operation in ordered:
        if operation.name == "read":
            call = max(operation.call, write_call)
        else:
            call = write_call = max(operation.call, latest_call)
        latest_call = max(latest_call, call)
        calls.append(call)
    # Backwards: a write must return no later than any later operation, and a read no later than the next
    # write.
    next_write_return = earliest_return = NEVER
    for (revision, operation), call in zip(reversed(ordered), reversed(calls), strict=True):
        returned = NEVER if operation.returned is None else operation.returned
        if operation.name == "read":
            returned = min(returned, next_write_return)
        else:
            returned = next_write_return = min(returned, earliest_return)
        earliest_return = min(earliest_return, returned)
        yield _Placed(revision, operation._replace(call=call, returned=returned))


def settled(history: Sequence[Operation], truth: ChangeHistory) -> list[Operation]:
    """Resolve indeterminate writes: one took effect if and only if its value is in the change log.

    An operation that had no effect is dropped. One whose value another one also writes stays indeterminate.
    """
    written, writers = _written(truth), _writers(history)
    found = []
    for operation in history:
        is_indeterminate_write = operation.outcome is Outcome.UNKNOWN and operation.name != "read"
        if not is_indeterminate_write or writers[_write_of(operation)] > 1:
            found.append(operation)
        elif _write_of(operation) in written:
            output = True if operation.name == "cas" else None
            found.append(operation._replace(returned=NEVER, output=output, outcome=Outcome.OK))
    return found


def misplaced(history: Sequence[Operation], truth: ChangeHistory) -> Anomaly | None:
    """Return the first write that was acknowledged but never made, or failed but was made, or None."""
    written, writers = _written(truth), _writers(history)
    for operation in history:
        if operation.name == "read":
            continue
        write = _write_of(operation)
        acknowledged = operation.outcome is Outcome.OK and operation.output is not False
        if acknowledged and write not in written:
            return WrongAnswerAnomaly(
                "durability", f"{plain(operation.input)} was acknowledged, and never written", (operation,)
            )
        if operation.outcome is Outcome.FAIL and write in written and writers[write] == 1:
            message = f"{plain(operation.input)} had failed, and was written"
            return WrongAnswerAnomaly("exactly once", message, (operation,))
    return None


def _writers(history: Sequence[Operation]) -> Counter[tuple[Any, Any]]:
    return Counter(_write_of(one) for one in history if one.name != "read")


def _written(truth: ChangeHistory) -> set[tuple[str, str]]:
    return {(text(one.key), text(one.value)) for one in truth.changes if one.value is not None}
