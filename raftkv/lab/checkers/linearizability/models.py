"""Sequential models of a register, a map of strings and a mutex.

A model defines how an operation changes a state, or that the state cannot produce the operation's response.
States are immutable and hashable. ``mvcc_kv`` has the model of etcd's multi-version store.
"""

from collections.abc import Hashable
from typing import Any, Final, Protocol

from raftkv.lab.checkers.history import Operation, Outcome


class Refused:
    """The type of ``REFUSED``."""

    def __repr__(self) -> str:
        return "REFUSED"


REFUSED: Final = Refused()
"""Result of ``Model.step`` when the state cannot produce the operation's response."""


class Model(Protocol):
    """The sequential specification against which a history is checked."""

    @property
    def name(self) -> str:
        """Name on the command line and in files."""

    @property
    def initial(self) -> Hashable:
        """The state before the first operation (of each part)."""

    def step(self, state: Any, operation: Operation) -> Hashable:
        """Return the state after the operation, or ``REFUSED`` if the state cannot produce its response.

        An indeterminate operation has no response to compare, so it is never refused.
        """

    def observes(self, operation: Operation) -> bool:
        """Return whether the operation, given its response, leaves every state unchanged."""

    def part(self, operation: Operation) -> Hashable:
        """Return the independent part of the history that the operation belongs to, such as its key."""

    def leads_to(self, state: Any, observation: Operation) -> bool:
        """Return whether the observation is possible from this state unless an operation ``sets`` it."""

    def sets(self, operation: Operation, observation: Operation) -> bool:
        """Return whether the operation can make an otherwise impossible observation possible."""


class CasRegister:
    """Independent registers, one per key, with read, write and compare-and-set and the same initial value.

    Operations: ``("read", key)`` -> the value; ``("write", key, value)``; ``("cas", key, old, new)`` ->
    whether the comparison succeeded.
    """

    name = "cas-register"
    operations = ("read", "write", "cas")

    def __init__(self, initial: Hashable = None) -> None:
        self.initial = initial

    def step(self, state: Hashable, operation: Operation) -> Hashable:
        """Apply one operation to the value of one register."""
        request = operation.input
        known = operation.outcome is Outcome.OK
        if request[0] == "write":
            written: Hashable = request[2]
            return written
        if request[0] == "read":
            return REFUSED if known and operation.output != state else state
        _, _, old, new = request
        equal = bool(state == old)
        if known and operation.output != equal:
            return REFUSED
        return new if equal else state

    def observes(self, operation: Operation) -> bool:
        """Return whether this is a read, or a cas whose comparison failed."""
        return operation.input[0] == "read" or (
            operation.input[0] == "cas" and operation.outcome is Outcome.OK and operation.output is False
        )

    def part(self, operation: Operation) -> Hashable:
        """Return the key: registers are independent."""
        key: Hashable = operation.input[1]
        return key

    def leads_to(self, state: Hashable, observation: Operation) -> bool:
        """Return whether the state is the value that was read. Many states can explain a failed cas."""
        return observation.input[0] == "cas" or bool(state == observation.output)

    def sets(self, operation: Operation, observation: Operation) -> bool:
        """Return whether the operation may write the value that was read."""
        return operation.input[0] != "read" and bool(operation.input[-1] == observation.output)


class KvAppend:
    """A map of strings, each empty at first, with get, put and append (MIT 6.5840's key-value service).

    Operations: ``("get", key)`` -> the string; ``("put", key, value)``; ``("append", key, value)``.
    With ``initial=None`` a key starts without a value, and a get of it may return None or the empty string.
    """

    name = "kv-append"
    operations = ("get", "put", "append")

    def __init__(self, initial: str | None = "") -> None:
        self.initial = initial

    def step(self, state: str | None, operation: Operation) -> Hashable:
        """Apply one operation to the string of one key."""
        request = operation.input
        if request[0] == "put":
            value: str = request[2]
            return value
        if request[0] == "append":
            return f"{state or ''}{request[2]}"
        matches = operation.output in (state, state or "")
        return REFUSED if operation.outcome is Outcome.OK and not matches else state

    def observes(self, operation: Operation) -> bool:
        """Return whether this is a get."""
        return bool(operation.input[0] == "get")

    def part(self, operation: Operation) -> Hashable:
        """Return the key: keys are independent."""
        key: Hashable = operation.input[1]
        return key

    def leads_to(self, state: str | None, observation: Operation) -> bool:
        """Return whether appends could turn this state into the string that was read."""
        return str(observation.output).startswith(state or "")

    def sets(self, operation: Operation, observation: Operation) -> bool:
        """Return whether this is a put of a prefix of the string that was read."""
        return operation.input[0] == "put" and str(observation.output).startswith(operation.input[2])


class Mutex:
    """Independent locks, one per key, each free at first. As in Knossos, any process may release one.

    Operations: ``("acquire", key)`` and ``("release", key)``. An attempt that was denied is a failure.
    """

    name = "mutex"
    operations = ("acquire", "release")
    initial = "free"

    def step(self, state: str, operation: Operation) -> Hashable:
        """Apply one operation to one lock."""
        after = "held" if operation.input[0] == "acquire" else "free"
        return REFUSED if after == state and operation.outcome is Outcome.OK else after

    def observes(self, operation: Operation) -> bool:
        """Return False: both operations change the state."""
        return False

    def part(self, operation: Operation) -> Hashable:
        """Return the key: locks are independent."""
        key: Hashable = operation.input[1]
        return key

    def leads_to(self, state: str, observation: Operation) -> bool:
        """Return True: there are no observations to rule out."""
        return True

    def sets(self, operation: Operation, observation: Operation) -> bool:
        """Return True: there are no observations to rule out."""
        return True
