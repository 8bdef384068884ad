"""Base classes for the clients and workloads, which record the history."""

from collections.abc import Callable, Hashable
from math import inf, nextafter
from typing import Any, Generic, TypeVar

from raftkv.errors import RaftKvError
from raftkv.lab.checkers.formats.reader import is_null_read
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.verdict import Validity, Verdict
from raftkv.lab.workloads.outcomes import is_definite
from raftkv.lab.workloads.port import Port, Words
from raftkv.text.values import plain

MAX_CLIENTS = 1000
"""Limit on the clients of a run, and so the stride between the process numbers of one client."""

NO_CHANGE_LOG = Verdict(Validity.UNKNOWN, 0, "the system's change log is not known")
"""The verdict on a history that cannot be checked without the change log."""

Request = tuple[Any, ...]
"""An operation's input, in its model's shape."""


def operation_text(operation: Operation) -> str:
    """Return an operation for a report: its process, request, response and outcome."""
    request = " ".join(plain(one) for one in operation.input if one is not None)
    response = "" if operation.output is None else f" -> {plain(operation.output)}"
    if is_null_read(operation):
        response = " -> null"
    return f"process {operation.process}: {request}{response} ({operation.outcome.value})"


class Recorder:
    """One client's history. As in Jepsen, the process number changes after an indeterminate operation.

    The request that decides an operation goes through ``attempt``, so that the operation is still recorded if
    the harness cancels it.
    """

    def __init__(self, number: int) -> None:
        self.number = number
        self.history: list[Operation] = []
        self._process = number
        self._free = -inf
        self._sent: Request | None = None
        self._output_of_last: object = None

    def give_up(self, words: Words, begun: float) -> None:
        """Record a cancelled operation as indeterminate, unless its deciding request was never sent."""
        sent, self._sent = self._sent, None
        if sent is not None:
            self.record(sent, begun, None, None, Outcome.UNKNOWN)

    def answer(self) -> object:
        """Implement the ``Client`` protocol."""
        return self._output_of_last

    def record(
        self, request: Request, begun: float, ended: float | None, output: Hashable, outcome: Outcome
    ) -> Outcome:
        """Add an operation to the history; return its outcome."""
        known = outcome is not Outcome.UNKNOWN
        begun = max(
            begun, nextafter(self._free, inf)
        )  # a client's own operations must not touch, which would make them concurrent
        ended = None if ended is None or not known else max(begun, ended)
        self.history.append(Operation(self._process, begun, ended, request, output, outcome))
        self._sent, self._output_of_last = None, output
        self._free = begun if ended is None else ended
        if not known:
            self._process += MAX_CLIENTS
        return outcome

    async def attempt(self, port: Port, message: Any, request: Request, begun: float) -> Any:
        """Send the request that decides an operation, and return the response.

        After an error the operation is recorded, and its ``Outcome`` is returned. After a response the caller
        must record it; if the response turns out to be invalid, ``give_up`` does.
        """
        self._sent, self._output_of_last = request, None
        try:
            return await port.call(message)
        except RaftKvError as error:
            outcome = Outcome.FAIL if is_definite(error) else Outcome.UNKNOWN
            return self.record(request, begun, port.now(), None, outcome)


R = TypeVar("R", bound=Recorder)


class Group(Generic[R]):
    """Base class of a workload. ``begin`` creates a client from its number."""

    def __init__(self, clients: int, begin: Callable[[int], R]) -> None:
        self.clients = clients
        self.sessions: list[R] = []
        self._begin = begin

    def client(self, number: int) -> R:
        """Implement the ``Workload`` protocol."""
        session = self._begin(number)
        self.sessions.append(session)
        return session

    def is_first(self, number: int) -> bool:
        """Return whether this is the client that runs the operations which are needed only once."""
        return not self.sessions or number == self.sessions[0].number

    def operations(self) -> list[Operation]:
        """Return the operations of all clients."""
        return [one for session in self.sessions for one in session.history]
