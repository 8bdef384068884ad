"""The workloads for a user's system or node: their operations, and the results that these allow.

An operation has the shape of a request in Maelstrom's protocol, such as ``{"type": "read", "key": 3}``.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from itertools import count
from random import Random
from typing import Any, NamedTuple

Request = dict[str, Any]
Key = int | str

SMALL_VALUES = (0, 1, 2, 3, 4)
"""The values of Maelstrom's clients. They include 0, and they repeat."""

LARGE_VALUE = 2**31 - 1

WRITE_SHARE, GUESS_SHARE = 0.5, 0.1
"""The shares of a register's changes that are a plain write, and a cas that guesses the old value.

The rest are a cas from the value that was last seen.
"""

APPEND_READ_SHARE = 0.45
"""The share of reads among the steps of a transaction on lists."""

SAME_KEY_SHARE = 0.5
"""The share of a busy spell's choices that repeat the last key, so that requests race despite many keys.

Few keys would cause races too, but the check of a key takes exponentially long in its concurrent requests.
"""

FIRST_READ_SHARE, FURTHER_READ_SHARE = 0.85, 0.3
"""The same for registers: while the transaction has no key that it has only read, and once it has one."""


class Mix(NamedTuple):
    """The parameters of a generator.

    ``keys`` are in use at a time, and each is replaced after ``max_writes_per_key``, which keeps the check
    fast. One register gets the ``repeated`` values, which programs get wrong. The others get new values,
    which reveal more of the order of writes. With a ``prefix``, keys are strings such as k7, and otherwise
    numbers. A busy spell has ``extra_keys`` more.
    """

    keys: int = 3
    max_txn_length: int = 4
    max_writes_per_key: int = 50
    repeated: tuple[int, ...] = ()
    prefix: str = ""
    extra_keys: int = 0


class Source:
    """Supplies keys and values. ``seen`` has each register's last known value, and each client's locks."""

    def __init__(self, random: Random, mix: Mix, is_busy: Callable[[], bool] = lambda: False) -> None:
        self.random = random
        self.mix = mix
        self.seen: dict[Any, Any] = {}  # each register's last known value, and each client's locks
        self.has_read_null = False  # in a transaction
        self._is_busy = is_busy
        self._last_place = 0  # in ``_keys``, of the last key that a busy spell chose
        self._has_zero: set[Key] = set()
        self._keys = [self._name(number) for number in range(mix.keys)]  # the keys in use
        self._names = map(self._name, count(mix.keys))  # fresh keys, to replace those
        self._writes = Counter[Key]()
        self._numbers = count(len(SMALL_VALUES))  # values that were never written

    def key(self) -> Key:
        """Choose one of the current keys."""
        mix = self.mix
        if not (mix.extra_keys and self._is_busy()):
            return self.random.choice(self._keys[: mix.keys])
        while len(self._keys) < mix.keys + mix.extra_keys:
            self._keys.append(self.fresh_key())
        if self.random.random() >= SAME_KEY_SHARE:
            self._last_place = self.random.randrange(len(self._keys))
        return self._keys[self._last_place]

    def fresh_key(self) -> Key:
        """Return a key that ``key`` never chooses."""
        return next(self._names)

    def unique(self) -> int:
        """Return a positive number that has never been used."""
        return next(self._numbers)

    def count_write(self, key: Key) -> int:
        """Count a write of a key, and return a value that is new for it: the number of its earlier writes.

        After ``max_writes_per_key``, a fresh key takes its place, which keeps the check fast.
        """
        self._writes[key] += 1
        if self._writes[key] >= self.mix.max_writes_per_key and key in self._keys:
            self._keys[self._keys.index(key)] = next(self._names)
        return self._writes[key] - 1

    def version(self, key: Key) -> int:
        """Count a transaction's write of a register, and return a value that is new for it.

        Each key gets 0 once, which some nodes take for no value. That waits until a read has returned null:
        other nodes read a missing key as 0, and would seem to have observed that write too early.
        """
        number = self.count_write(key) + 1
        if not self.has_read_null or key in self._has_zero:
            return number
        self._has_zero.add(key)
        return 0

    def value(self, key: Key) -> int:
        """Count a write of a register, and return its value."""
        is_repeated = self.mix.repeated and key == self._keys[0]
        self.count_write(key)
        return self.random.choice(self.mix.repeated) if is_repeated else self.unique()

    def _name(self, number: int) -> Key:
        return f"{self.mix.prefix}{number}" if self.mix.prefix else number


class Expected(NamedTuple):
    """The results that an operation allows, in words and as a predicate."""

    words: str
    accepts: Callable[[Any], bool]


class Generator(NamedTuple):
    """A workload. ``write`` generates an operation for a client, and ``read``, if there is one, reads a key.

    ``results`` has each operation whose result is recorded; that of the others is ignored. ``put`` writes a
    value to a key, in the workloads where a later write would hide the loss of that one.
    """

    model: str
    write: Callable[[Source, int], Request]
    read: Callable[[Key], Request] | None = None
    results: Mapping[str, Expected] = {}
    put: Callable[[Key, int], Request] | None = None

    def draw_read(self, source: Source) -> Request | None:
        """Generate an operation that changes nothing, or return None if the workload has none."""
        if self.read is _read_txn:
            length = source.random.randint(1, source.mix.max_txn_length)
            return {"type": "txn", "txn": [["r", source.key(), None] for _ in range(length)]}
        return None if self.read is None else self.read(source.key())


def _read(key: Key) -> Request:
    return {"type": "read", "key": key}


def _read_txn(key: Key) -> Request:
    return {"type": "txn", "txn": [["r", key, None]]}


def _put(key: Key, value: int) -> Request:
    return {"type": "write", "key": key, "value": value}


def _put_txn(key: Key, value: int) -> Request:
    return {"type": "txn", "txn": [["w", key, value]]}


def _write(source: Source, client: int) -> Request:
    key = source.key()
    return _put(key, source.value(key))


def _write_or_cas(source: Source, client: int) -> Request:
    """Generate a write, or a cas from a guessed value or from the one that was last seen."""
    write = _write(source, client)
    key, choice = write["key"], source.random.random()
    if choice < WRITE_SHARE:
        return write
    is_guess = choice < WRITE_SHARE + GUESS_SHARE or type(source.seen.get(key)) is not int
    old = source.random.choice(SMALL_VALUES) if is_guess else source.seen[key]
    return {"type": "cas", "key": key, "from": old, "to": write["value"]}


def _add_element(source: Source, client: int) -> Request:
    key = source.key()
    return {"type": "add", "key": key, "value": source.count_write(key)}


def _add_amount(source: Source, client: int) -> Request:
    return _add_element(source, client) | {"value": source.random.choice(SMALL_VALUES)}


def _append(source: Source, client: int) -> Request:
    steps: list[list[Any]] = []
    for _ in range(source.random.randint(1, source.mix.max_txn_length)):
        key = source.key()
        if source.random.random() < APPEND_READ_SHARE:
            steps.append(["r", key, None])
        else:
            steps.append(["append", key, source.count_write(key)])
    return {"type": "txn", "txn": steps}


def _read_and_write(source: Source, client: int) -> Request:
    """Generate a transaction on registers. A read before a write reveals the order of writes."""
    steps: list[list[Any]] = []
    for _ in range(source.random.randint(1, source.mix.max_txn_length)):
        written = {key for f, key, _ in steps if f == "w"}
        only_read = [key for _f, key, _value in steps if key not in written]
        # Mostly read first, and then write a key that was read.
        read_share = FURTHER_READ_SHARE if only_read else FIRST_READ_SHARE
        if source.random.random() < read_share and source.mix.max_txn_length > 1:
            steps.append(["r", source.key(), None])
        else:
            key = source.random.choice(only_read) if only_read else source.key()
            steps.append(["w", key, source.version(key)])
    return {"type": "txn", "txn": steps}


def _lock_or_unlock(source: Source, client: int) -> Request:
    key = source.key()
    source.count_write(key)  # counted, so that the key is replaced in time
    may_have_lock = source.seen.get((client, key))
    return {"type": "release" if may_have_lock else "acquire", "key": key, "value": client}


def _echo(source: Source, client: int) -> Request:
    return {"type": "echo", "echo": f"Please echo {source.unique()}"}


def _is_integer(value: Any) -> bool:
    return value is None or type(value) is int


def _is_integers(value: Any) -> bool:
    return value is None or (isinstance(value, list) and all(type(one) is int for one in value))


def _steps(words: str, is_read: Callable[[Any], bool]) -> Expected:
    """Return the results that a transaction allows: ``[verb, key, value]`` steps, with valid reads.

    ``is_read`` tests the value of a read, and ``words`` describes such a value.
    """

    def is_step(step: Any) -> bool:
        if not isinstance(step, list) or len(step) != 3:
            return False
        verb, _key, value = step
        return verb != "r" or is_read(value)

    def accepts(value: Any) -> bool:
        return isinstance(value, list) and all(map(is_step, value))

    return Expected(f"its steps, with {words} in each read", accepts)


_INTEGER = Expected("an integer or None", _is_integer)
_BOOLEAN = Expected("True or False", lambda value: type(value) is bool)

GENERATORS = {
    "register": Generator("cas-register", _write_or_cas, _read, {"read": _INTEGER, "cas": _BOOLEAN}, _put),
    "read-write": Generator("cas-register", _write, _read, {"read": _INTEGER}, _put),
    "set": Generator("set", _add_element, _read, {"read": Expected("a list of integers", _is_integers)}),
    "counter": Generator("counter", _add_amount, _read, {"read": _INTEGER}),
    "append": Generator(
        "list-append", _append, _read_txn, {"txn": _steps("a list of integers", _is_integers)}
    ),
    "rw-register": Generator(
        "rw-register", _read_and_write, _read_txn, {"txn": _steps("an integer", _is_integer)}, _put_txn
    ),
    "mutex": Generator("mutex", _lock_or_unlock, None, {"acquire": _BOOLEAN, "release": _BOOLEAN}),
}
"""The workloads of ``--system FILE.py:CLASS``."""

MAELSTROM_GENERATORS = {
    "lin-kv": GENERATORS["register"],
    "txn-list-append": GENERATORS["append"],
    "txn-rw-register": GENERATORS["rw-register"],
    "echo": Generator("echo", _echo),
}
"""The workloads of ``--node``, under Maelstrom's names."""
