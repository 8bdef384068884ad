"""Base classes for the clients and workloads, which record the history."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Mapping, Sequence
from math import inf, nextafter
from random import Random
from typing import Any

from raftkv.errors import ConfigError, RaftKvError
from raftkv.lab.checkers.elle.transactions import is_transaction, transaction_words
from raftkv.lab.checkers.formats.reader import is_null_read
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.verdict import Validity, Verdict
from raftkv.lab.checkers.words import answer_words, request_words
from raftkv.lab.workloads.messages import expect_type
from raftkv.lab.workloads.port import READ, NotSent, OperationWords, Port, is_definite, no_lease, outcome_of
from raftkv.schema.kv import CompactionRequest
from raftkv.schema.lease import LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest
from raftkv.text.durations import parse_wait
from raftkv.text.values import plain

MAX_CLIENTS = 1000
"""Limit on the clients of a run, and so the stride between the process numbers of one client."""

NO_CHANGE_LOG = Verdict(Validity.UNKNOWN, 0, "the system's change log is not known")
"""The verdict on a history that cannot be checked without the change log."""

Request = tuple[Any, ...]
"""An operation's input, in its model's shape."""


def client_name(process: int) -> str:
    """Return the name in reports of the client that had this process number."""
    return f"c{process % MAX_CLIENTS}"


class ClientProcess(int):
    """A process number that the checkers' texts show as its client's name."""

    __str__ = client_name


def unpadded(value: Any) -> Any:
    """Return a request or a response without the dots that pad its long values."""
    if isinstance(value, tuple):
        return tuple.__new__(type(value), map(unpadded, value))
    return value.rstrip(".") if isinstance(value, str) and value.endswith("....") else value


def operation_text(operation: Operation) -> str:
    """Return an operation for a report: its client, request, response and outcome."""
    if is_transaction(operation):
        words = transaction_words(operation, {})
        return f"{client_name(operation.process)}: {words} ({operation.outcome.value})"
    request = " ".join(plain(one) for one in unpadded(operation.input) if one is not None)
    response = f" -> {answer}" if (answer := answer_text(operation)) else ""
    outcome = "" if answer.partition(",")[0] == operation.outcome.value else f" ({operation.outcome.value})"
    return f"{client_name(operation.process)}: {request_words(operation) or request}{response}{outcome}"


def answer_text(operation: Operation) -> str:
    """Return an operation's response for a report, or "" if it has none."""
    if operation.output is None:
        return "null" if is_null_read(operation) else ""
    short = operation._replace(input=unpadded(operation.input), output=unpadded(operation.output))
    return answer_words(short) or plain(short.output)


class Recorder(ABC):
    """Base class of a client. It records the history, so a subclass only has to ``perform`` operations.

    As in Jepsen, the process number changes after an indeterminate operation.
    """

    def __init__(self, number: int) -> None:
        self.number = number
        self.history: list[Operation] = []
        self._process = number
        self._free_since = -inf
        """The end of the last recorded operation, or its call if it is indeterminate."""
        self._begun = 0.0
        self._sent: Request | None = None
        """The current operation's request, from ``invoke`` until it is recorded."""
        self._is_definite: Callable[[RaftKvError], bool] = is_definite
        self._recorded: Operation | None = None

    @abstractmethod
    async def perform(self, words: OperationWords, port: Port) -> Hashable:
        """Run an operation, and return its output or else its ``Outcome``. It may raise the port's errors.

        The operation enters the history only if this calls ``invoke``, before the request that decides it.
        """

    def invoke(
        self,
        request: Request,
        begun: float | None = None,
        definite: Callable[[RaftKvError], bool] = is_definite,
    ) -> None:
        """Set the current operation's request. ``complete`` adds it to the history once its result is known.

        ``begun`` is its start time, if that is later than the call of ``perform``. ``definite`` says which
        errors mean that it had no effect.
        """
        self._sent, self._is_definite = request, definite
        if begun is not None:
            self._begun = begun

    async def run(self, words: OperationWords, port: Port) -> Outcome:
        """Perform an operation and record it. A ``perform`` may use this for an operation within another."""
        self._begun = port.now()
        self._sent = self._recorded = None
        self._is_definite = is_definite
        try:
            result = await self.perform(words, port)
        except ConfigError:
            raise
        except RaftKvError as error:
            result = Outcome.FAIL if self._is_definite(error) else Outcome.UNKNOWN
        return self.complete(result, port)

    def complete(self, result: Hashable, port: Port) -> Outcome:
        """Record the current operation, if it was invoked. ``result`` is its output, or else its outcome.

        A ``perform`` calls this itself only if it sends more afterwards.
        """
        if isinstance(result, Outcome):
            outcome, output = result, None
        else:
            outcome, output = Outcome.OK, result
        if self._sent is not None:
            self.record(self._sent, self._begun, port.now(), output, outcome)
        return outcome

    def give_up(self, words: OperationWords, begun: float) -> None:
        """Record a cancelled operation as indeterminate, unless its deciding request was never sent."""
        if self._sent is not None:
            self.record(self._sent, begun, ended=None, output=None, outcome=Outcome.UNKNOWN)

    def answer(self) -> str:
        return "" if self._recorded is None else answer_text(self._recorded)

    def record(
        self, request: Request, begun: float, ended: float | None, output: Hashable, outcome: Outcome
    ) -> Outcome:
        """Add an operation to the history, and return its outcome.

        As in Jepsen, an indeterminate operation has no end, and the client goes on under a new process
        number.
        """
        known = outcome is not Outcome.UNKNOWN
        # Begin strictly after the client's previous operation: equal times would make the two concurrent.
        begun = max(begun, nextafter(self._free_since, inf))
        ended = None if ended is None or not known else max(begun, ended)
        self.history.append(Operation(ClientProcess(self._process), begun, ended, request, output, outcome))
        self._sent, self._recorded = None, self.history[-1]
        self._free_since = begun if ended is None else ended
        if not known:
            self._process += MAX_CLIENTS
        return outcome


class LeaseHolder(Recorder):
    """Base class of a client that queues for a lock or an election, with a new lease for each attempt."""

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self._leases: list[int] = []

    async def grant(self, ttl: int, port: Port) -> int:
        """Return a new lease. Without one, the client has definitely not joined the queue."""
        lease = expect_type(LeaseGrantResponse, await read_first(port, LeaseGrantRequest(TTL=ttl))).ID
        self._leases.append(lease)
        return lease

    async def revoke(self, port: Port) -> Outcome:
        """Revoke this client's leases. If a request fails, so has this, and the next call revokes the rest.

        A failed request may have left a key in the queue. Waiting for its expiry is not enough: each new
        leader renews all leases, so under frequent faults the key would block every client.
        """
        while self._leases:
            try:
                await port.call(LeaseRevokeRequest(ID=self._leases[-1]))
            except RaftKvError as error:
                if not no_lease(error):
                    return Outcome.FAIL
            self._leases.pop()
        return Outcome.OK


async def read_first(port: Port, message: Any) -> Any:
    """Send the request that prepares an operation's write. If it fails, the operation definitely has too."""
    try:
        return await port.call(message)
    except RaftKvError as error:
        raise NotSent(f"the write was not sent: {error}") from error


def seconds_in(word: str) -> float:
    """Return the duration that a word of an operation gives, or 0 for a negative one. Raises ConfigError."""
    if (seconds := parse_wait(word)) is None:
        raise ConfigError(f"{word!r} is not a duration such as 1.5 or 500ms")
    return max(0.0, seconds)


def weighted(random: Random, weights: Mapping[str, int]) -> str:
    """Choose a name, with a probability in proportion to its weight."""
    return random.choices(list(weights), list(weights.values()))[0]


def unknown_operation(words: OperationWords) -> ConfigError:
    """Return the error for words that a client does not understand."""
    return ConfigError(f"unknown operation {' '.join(words)!r}")


class BaseWorkload[R: Recorder]:
    """Base class of a workload. ``begin`` creates a client from its number."""

    probes: Sequence[str] = (READ,)

    def __init__(self, clients: int, begin: Callable[[int], R]) -> None:
        self.clients = clients
        self.sessions: list[R] = []
        self._begin = begin

    def client(self, number: int) -> R:
        session = self._begin(number)
        self.sessions.append(session)
        return session

    def draw_read(self, random: Random, number: int) -> OperationWords | None:
        return None

    def draw_probe(self, random: Random, number: int, probe: str) -> OperationWords | None:
        return self.draw_read(random, number)

    def draw_edge(self, random: Random, number: int) -> OperationWords | None:
        return None

    def is_first(self, number: int) -> bool:
        """Return whether this is the client that runs the operations which are needed only once."""
        return not self.sessions or number == self.sessions[0].number

    def operations(self) -> list[Operation]:
        """Return the operations of all clients."""
        return [one for session in self.sessions for one in session.history]


class Compactions:
    """The highest revision for which a compaction was requested, and the highest that was acknowledged."""

    def __init__(self) -> None:
        self.asked = 0
        self.done = 0

    async def compact(self, port: Port, revision: int) -> Outcome:
        """Compact the history below a revision."""
        self.asked = max(self.asked, revision)
        try:
            await port.call(CompactionRequest(revision=revision))
        except RaftKvError as error:
            return outcome_of(error)
        self.done = max(self.done, revision)
        return Outcome.OK
