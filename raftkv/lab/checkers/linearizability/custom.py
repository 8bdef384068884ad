"""Adapter for a user's model, which needs only an ``initial`` state and a ``step`` method."""

from collections.abc import Callable, Hashable
from typing import Any, Final

from raftkv.errors import ConfigError
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.values import show
lazy from raftkv.lab.user_classes import in_words, load_instance

CUSTOM = "custom"
"""The name of any user's model in files and reports."""


ONLY_EQUALITY = (
    "an operation is indeterminate, so its result is UNKNOWN: compare it only with ==, "
    "or first test `result is UNKNOWN` (from raftkv.lab.checkers)"
)
"""The advice for an error that names the type of ``UNKNOWN``."""


class _Unknown:
    """The result of an indeterminate operation, which equals every value."""

    def __eq__(self, other: object) -> bool:
        return True

    def __hash__(self) -> int:
        return 0

    def __bool__(self) -> bool:
        raise TypeError("'_Unknown' object is neither true nor false")

    def __repr__(self) -> str:
        return "UNKNOWN"


UNKNOWN: Final = _Unknown()


class CustomModel:
    """A ``Model`` around an object with ``initial`` and ``step(state, f, value, result)``.

    Operations are ``(f, key, value)``, and keys are independent. ``label`` names the object in errors, and
    ``explain`` formats its exceptions. Raises ``ConfigError`` if the object is incomplete or raises.
    """

    name = CUSTOM

    def __init__(self, user: Any, label: str, explain: Callable[[Exception], str] = repr) -> None:
        if not hasattr(user, "initial") or not callable(getattr(user, "step", None)):
            raise ConfigError(f"{label}: a model needs `initial` and `step(self, state, f, value, result)`")
        self.user = user
        self._label = label
        self._explain = explain
        self.initial = self._hashable(user.initial, "initial is")

    def step(self, state: Hashable, operation: Operation) -> Hashable:
        f, _key, value = operation.input
        result = _thawed(operation.output) if operation.outcome is Outcome.OK else UNKNOWN
        try:
            after = self.user.step(state, f, _thawed(value), result)
        except Exception as error:
            problem = f"{self._label}: step failed on {show(f)}: {self._explain(error)}"
            misuses_unknown = _Unknown.__name__ in str(error)
            raise ConfigError(f"{problem}; {ONLY_EQUALITY}" if misuses_unknown else problem) from error
        if after is UNKNOWN:
            raise ConfigError(f"{self._label}: step returned UNKNOWN as the state after {show(f)}")
        return self._hashable(after, "step returned")

    def _hashable(self, state: Hashable, source: str) -> Hashable:
        """Return a state if it is hashable. ``source`` says where it came from, in the error otherwise."""
        try:
            hash(state)
        except TypeError:
            advice = "a state must be immutable, such as a tuple or a frozenset"
            raise ConfigError(f"{self._label}: {source} {show(state)}; {advice}") from None
        return state

    def observes(self, operation: Operation) -> bool:
        """Return whether the model lists the operation as ``read_only``."""
        return operation.name in getattr(self.user, "read_only", ())

    def part(self, operation: Operation) -> Hashable:
        """Return the key."""
        key: Hashable = operation.key
        return key

    def leads_to(self, state: Hashable, observation: Operation) -> bool:
        """Rule nothing out, because only ``step`` is known."""
        return True

    def sets(self, operation: Operation, observation: Operation) -> bool:
        """Rule nothing out."""
        return True


def model_named(name: str) -> CustomModel:
    """Load the model that ``--model`` names. Raises ConfigError."""
    return CustomModel(load_instance("--model", name), f"--model {name}", in_words)


def _thawed(value: Any) -> Any:
    """Restore the booleans that ``frozen`` has replaced."""
    if isinstance(value, tuple):
        return tuple(map(_thawed, value))
    return {"#true": True, "#false": False}.get(value, value)
