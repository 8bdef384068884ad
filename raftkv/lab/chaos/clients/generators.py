"""The operations of the workloads for a user's system, and the results that they allow."""

import json
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any, NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.checkers.linearizability.custom import CUSTOM, CustomModel
from raftkv.lab.core_loader import in_words

Request = tuple[str, str | None, Any]
"""An operation as ``perform`` receives it: f, key and value."""


class Turn(NamedTuple):
    """The input for one operation. ``unique`` is new each time; ``seen`` is what the client knows, by key."""

    random: Random
    client: int
    unique: int
    keys: Sequence[str]
    seen: Mapping[str | None, Any]

    def reads(self) -> bool:
        """Choose whether to read. Every second client always does, so reads go on while writes hang."""
        return self.client % 2 == 1 or self.random.random() < 0.25


class Expected(NamedTuple):
    """The results that an operation allows, in words and as a predicate."""

    words: str
    accepts: Callable[[Any], bool]


class Generator(NamedTuple):
    """A workload: its model, its operations, and its final read of a key.

    ``results`` has each operation whose result is recorded; that of the others is ignored.
    """

    model: str
    draw: Callable[[Turn], Request]
    results: Mapping[str, Expected]
    final: Callable[[str], Request] | None = None


def _register(turn: Turn) -> Request:
    key = turn.random.choice(turn.keys)
    if turn.reads():
        return _read(key)
    if turn.random.random() < 0.5 or turn.seen.get(key) is None:
        return "write", key, turn.unique
    return "cas", key, [turn.seen[key], turn.unique]


def _read_write(turn: Turn) -> Request:
    return _register(turn._replace(seen={}))


def _set(turn: Turn) -> Request:
    key = turn.random.choice(turn.keys)
    return _read(key) if turn.reads() else ("add", key, turn.unique)


def _counter(turn: Turn) -> Request:
    key = turn.random.choice(turn.keys)
    return _read(key) if turn.reads() else ("add", key, turn.random.randint(1, 5))


def _append(turn: Turn) -> Request:
    keys = turn.random.choices(turn.keys, k=turn.random.randint(1, 4))
    steps = [
        turn.random.choice([["r", key, None], ["append", key, turn.unique * 10 + number]])
        for number, key in enumerate(keys)
    ]
    return "txn", None, steps


def _mutex(turn: Turn) -> Request:
    key = turn.random.choice(turn.keys)
    return "release" if turn.seen.get(key) else "acquire", key, turn.client


def _read(key: str) -> Request:
    return "read", key, None


def _is_integers(value: Any) -> bool:
    return value is None or (isinstance(value, list) and all(type(one) is int for one in value))


def _is_steps(value: Any) -> bool:
    return isinstance(value, list) and all(
        isinstance(step, list) and len(step) == 3 and (step[0] == "append" or _is_integers(step[2]))
        for step in value
    )


_INTEGER = Expected("an integer or None", lambda value: value is None or type(value) is int)
_BOOLEAN = Expected("True or False", lambda value: type(value) is bool)
_STEPS = Expected("its steps, with a list of integers in each read", _is_steps)

GENERATORS = {
    "register": Generator("cas-register", _register, {"read": _INTEGER, "cas": _BOOLEAN}, _read),
    "read-write": Generator("cas-register", _read_write, {"read": _INTEGER}, _read),
    "set": Generator("set", _set, {"read": Expected("a list of integers", _is_integers)}, _read),
    "counter": Generator("counter", _counter, {"read": _INTEGER}, _read),
    "append": Generator(
        "list-append", _append, {"txn": _STEPS}, lambda key: ("txn", None, [["r", key, None]])
    ),
    "mutex": Generator("mutex", _mutex, {"acquire": _BOOLEAN, "release": _BOOLEAN}),
}


def generator_for(workload: str, model: CustomModel | None) -> Generator:
    """Return a workload by name, or ``custom`` for the model's own operations. Raises ``ConfigError``."""
    if model is not None and workload == CUSTOM:
        if not callable(getattr(model.user, "generate", None)):
            raise ConfigError("--model needs a method generate(self, random, unique), or give --workload")
        return Generator(CUSTOM, lambda turn: _generated(model, turn), {})
    if workload not in GENERATORS:
        raise ConfigError(
            f"there is no workload {workload!r} for your own system; use {', '.join(GENERATORS)}"
        )
    return GENERATORS[workload] if model is None else GENERATORS[workload]._replace(model=CUSTOM)


def _generated(model: CustomModel, turn: Turn) -> Request:
    try:
        f, value = model.user.generate(turn.random, turn.unique)
        json.dumps(value, allow_nan=False)
    except Exception as error:
        raise ChaosError(f"the model's generate must return (f, a JSON value): {in_words(error)}") from error
    return str(f), turn.random.choice(turn.keys), value
