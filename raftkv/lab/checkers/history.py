"""Histories: what clients asked for, when, and what they were told.

An ``Operation`` is one request of one client, from its call to its answer. Its outcome is one of three:

- ``OK``: it was answered, and the answer is an observation. "Compared unequal" is such an answer.
- ``FAIL``: it certainly did not take effect, and tells nothing.
- ``UNKNOWN``: no answer came, or one that leaves the effect open (time-out, lost connection). It may take
  effect at any moment after its call, even long after the client gave up, or never.

Jepsen retires the process of an operation without an answer. Other recorders keep using it, and its later
operations are then concurrent with that one.
"""

from collections.abc import Hashable, Iterable
from enum import Enum
from typing import Any, NamedTuple, Self

from raftkv.errors import RaftKvError


class HistoryError(RaftKvError):
    """A history can't be read: ``place`` (file and line) and what is wrong there."""

    def __init__(self, place: str, reason: str) -> None:
        super().__init__(f"{place}: {reason}")
        self.place = place
        self.reason = reason


class Outcome(Enum):
    """What a client knows about its operation."""

    OK = "ok"
    FAIL = "fail"
    UNKNOWN = "unknown"


class NamedProcess(int):
    """A process that the file calls by a name: an integer above those in real files, printed as the name."""

    name: str

    def __new__(cls, number: int, name: str) -> Self:
        """Make the process with the ``number``-th name in a file."""
        process = super().__new__(cls, (1 << 64) + number)
        process.name = name
        return process

    def __getnewargs__(self) -> tuple[int, str]:  # type: ignore[override]
        return self - (1 << 64), self.name

    def __str__(self) -> str:
        return self.name


class Operation(NamedTuple):
    """One request of one client.

    ``call`` and ``returned`` are on one clock of any unit; operations that touch at one instant count as
    concurrent. ``returned`` of an unknown outcome is not used. ``input`` is a tuple that starts with the
    operation's name, ``output`` the answer; their shapes are the model's, and both are hashable.
    """

    process: int
    call: float
    returned: float | None
    input: tuple[Any, ...]
    output: Hashable = None
    outcome: Outcome = Outcome.OK


class Event(NamedTuple):
    """One line of a recorded history; ``place`` is for messages.

    ``type`` is invoke, ok (answered), fail (no effect, and nothing observed) or info (nobody knows).
    ``input`` is the request of an invocation, ``output`` the answer in an ok. ``position`` is the time of the
    event, by default its index in the sequence of events.
    """

    place: str
    process: int
    type: str
    input: tuple[Any, ...]
    output: Hashable = None
    position: int | None = None


def pair_events(events: Iterable[Event]) -> list[Operation]:
    """Make operations, in the order of their calls, out of events in real-time order.

    An invocation without a completion has an unknown outcome. Raises ``HistoryError`` for a completion
    without an invocation, and for a process that starts an operation while its last one is open.
    """
    operations: list[Operation] = []
    pending: dict[int, int] = {}
    for index, (place, process, kind, request, output, position) in enumerate(events):
        time = index if position is None else position
        if kind == "invoke":
            if process in pending:
                raise HistoryError(
                    place, f"process {process} starts an operation while its last one is still open"
                )
            pending[process] = len(operations)
            # Until a completion says otherwise, and it may never come.
            operations.append(Operation(process, time, None, request, None, Outcome.UNKNOWN))
            continue
        number = pending.pop(process, None)
        if number is None:
            raise HistoryError(place, f"process {process} completes an operation, but has none")
        if kind != "info":
            invoked = operations[number]
            operations[number] = Operation(process, invoked.call, time, invoked.input, output, Outcome(kind))
    return operations
