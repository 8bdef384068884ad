"""The append workload: transactions that read and append to lists (model ``list-append``).

``txn ITEM...`` is one transaction. An item is ``r:KEY`` to read a list, or ``a:KEY:NUMBER`` to append a
unique number. A transaction that appends first reads its keys, then writes the longer lists in a txn that
compares their mod revisions. If the comparison fails, the transaction has definitely failed; a retry is
another transaction.

A list is stored as one value, so a long list is replaced by a new key.
"""

from collections.abc import Hashable, Sequence
from random import Random
from typing import Any

from raftkv.errors import ConfigError
from raftkv.lab.checkers.elle.check import check_list_append, check_rw_register
from raftkv.lab.checkers.elle.levels import STRICT
from raftkv.lab.checkers.elle.transactions import requested_steps
from raftkv.lab.checkers.formats.records import LIST_APPEND, RW_REGISTER, write_records
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads.messages import (
    answers_of,
    clear,
    commit,
    found_in,
    get,
    number_in,
    put,
    txn,
    unchanged,
)
from raftkv.lab.workloads.port import ChangeHistory, Finding, OperationWords, Port
from raftkv.lab.workloads.record import BaseWorkload, Recorder, read_first, unknown_operation

PREFIX = "a"

MAX_APPENDS_PER_LIST = 40
"""Appends generated for a list before it is replaced by a new one."""

LISTS_PER_FINAL_READ = 8

Items = tuple[tuple[Any, ...], ...]
"""Micro-operations: ("r", key, list or None) and ("append", key, number)."""

READ_ONLY_SHARE = 0.3
READ_SHARE = 0.4
"""The share of transactions that only read, and the share of reads in the others."""


class Lists:
    """A client's snapshot of some lists, each with its mod_revision."""

    def __init__(self, keys: Sequence[str], answers: Sequence[Any]) -> None:
        """``answers`` has the response to a get of each key. A value is numbers with spaces between them."""
        self.revisions: dict[str, int] = {}
        self._lists: dict[str, tuple[int, ...]] = {}
        for key, answer in zip(keys, answers, strict=True):
            kv = found_in(answer, key)
            self.revisions[key] = 0 if kv is None else kv.mod_revision
            self._lists[key] = () if kv is None else tuple(map(number_in, kv.value.split()))

    def play(self, items: Items) -> tuple[Items, dict[str, str]]:
        """Run a transaction's items on this snapshot. An item is ("r", key, None) or ("append", key, number).

        Return the items with the lists that they read filled in, and the new value of each changed key.
        """
        lists = dict(self._lists)
        done, new_values = [], {}
        for name, key, number in items:
            if name == "r":
                done.append((name, key, lists[key]))
                continue
            lists[key] = (*lists[key], number)
            new_values[key] = " ".join(map(str, lists[key]))
            done.append((name, key, number))
        return tuple(done), new_values


class Registers(Lists):
    """A snapshot of registers, which are stored as lists of one number."""

    def play(self, items: Items) -> tuple[Items, dict[str, str]]:
        """Run a transaction's items on this snapshot. An item is ("r", key, None) or ("w", key, number).

        Return the items with the numbers that they read filled in, and the new value of each written key.
        """
        values = {key: numbers[0] if numbers else None for key, numbers in self._lists.items()}
        done, new_values = [], {}
        for name, key, number in items:
            if name != "r":
                values[key] = number
            if name == "w":
                new_values[key] = str(number)
            done.append((name, key, values[key]))
        return tuple(done), new_values


class AppendClient(Recorder):
    """One client of the append or the rw-register workload."""

    def __init__(self, number: int, snapshot: type[Lists] = Lists) -> None:
        super().__init__(number)
        self._snapshot = snapshot

    async def perform(self, words: OperationWords, port: Port) -> Hashable:
        """Run a transaction: read all its keys at once, play it on that snapshot, and commit any writes."""
        items = _items(words)
        keys = list(dict.fromkeys(key for _name, key, _number in items))
        read_all = txn([], [get(key) for key in keys])
        is_read_only = all(name == "r" for name, _key, _number in items)
        # Only an invoked transaction is recorded, so invoke it just before the request that decides it.
        if is_read_only:
            self.invoke(("txn", items))
            response = await port.call(read_all)
        else:
            response = await read_first(port, read_all)
        _succeeded, answers = answers_of(read_all, response)
        snapshot = self._snapshot(keys, answers)
        done, new_values = snapshot.play(items)
        if is_read_only:
            return done
        compares = [unchanged(key, snapshot.revisions[key]) for key in keys]
        self.invoke(("txn", items))
        outcome = await commit(port, compares, [put(key, value) for key, value in new_values.items()])
        return done if outcome is Outcome.OK else outcome


def _items(words: OperationWords) -> Items:
    """Parse the words of a transaction, such as ``txn r:a1 a:a2:7``. Raises ConfigError."""
    verb, *texts = words
    if verb != "txn" or not texts:
        raise unknown_operation(words)
    found: list[tuple[Any, ...]] = []
    for one in texts:
        match one.split(":"):
            case ["r", key]:
                found.append(("r", key, None))
            case ["a", key, number] if number.isdecimal():
                found.append(("append", key, int(number)))
            case ["w", key, number] if number.isdecimal():
                found.append(("w", key, int(number)))
            case _:
                raise ConfigError(f"{one!r}: use r:KEY or a:KEY:NUMBER")
    return tuple(found)


class AppendWorkload(BaseWorkload[AppendClient]):
    """Clients that share a few lists at a time. The keys start with ``a``."""

    name = "append"
    consistency = STRICT
    _model, _write, _snapshot = LIST_APPEND, "a", Lists

    def __init__(self, clients: int, *, lists: int = 4, max_txn_items: int = 4) -> None:
        super().__init__(clients, lambda number: AppendClient(number, self._snapshot))
        self._max_txn_items = max_txn_items
        self._generated = 0
        self._names = [f"{PREFIX}{number}" for number in range(1, lists + 1)]
        """The keys of the lists that are in use."""
        self._next = lists + 1
        """The number in the next new key."""
        self._appends = dict.fromkeys(self._names, 0)

    @classmethod
    def generate(cls, clients: int, random: Random) -> AppendWorkload:
        """Create the workload with random parameters."""
        return cls(clients, lists=random.choice((2, 4, 8)), max_txn_items=random.choice((2, 4)))

    def draw(self, random: Random, number: int) -> OperationWords:
        """Generate a transaction, such as ``txn r:a1 a:a2:7``: read the list a1, and append 7 to a2."""
        reads_only = random.random() < READ_ONLY_SHARE
        items = []
        for _ in range(random.randint(1, self._max_txn_items)):
            place = random.randrange(len(self._names))  # one of the keys in use
            if reads_only or random.random() < READ_SHARE:
                items.append(f"r:{self._names[place]}")
            else:
                # ``_write`` is "a" for lists and "w" for registers. The counter makes each number unique.
                items.append(f"{self._write}:{self._name_to_append(place)}:{self._generated}")
                self._generated += 1
        return ("txn", *items)

    def _name_to_append(self, place: int) -> str:
        """Return the key of the list in a slot, replacing the list first if it is full."""
        name = self._names[place]
        if self._appends[name] >= MAX_APPENDS_PER_LIST:
            name = self._names[place] = f"{PREFIX}{self._next}"
            self._next += 1
        self._appends[name] = self._appends.get(name, 0) + 1
        return name

    def draw_read(self, random: Random, number: int) -> OperationWords | None:
        return ("txn", *(f"r:{name}" for name in random.choices(self._names, k=self._max_txn_items)))

    async def prepare(self, port: Port) -> None:
        """Delete all lists."""
        await clear(port, PREFIX)

    def last_words(self, number: int) -> Sequence[OperationWords]:
        """Read every list that was used, several per transaction."""
        steps = (step for transaction in self.operations() for step in requested_steps(transaction))
        keys = list(dict.fromkeys(key for _name, key, _value in steps))
        share = keys[number % self.clients :: self.clients]  # the clients divide the keys among them
        reads = [f"r:{key}" for key in share]
        starts = range(0, len(reads), LISTS_PER_FINAL_READ)
        return [("txn", *reads[start : start + LISTS_PER_FINAL_READ]) for start in starts]

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        history = self.operations()
        check = check_list_append if self._model == LIST_APPEND else check_rw_register
        verdict = check(history, self.consistency)
        return [Finding.of(self._model, verdict, history, consistency=self.consistency)]

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        return {
            self._model: list(write_records(self.operations(), self._model, consistency=self.consistency))
        }


class RwRegisterWorkload(AppendWorkload):
    """The same transactions on registers, with ``w:KEY:NUMBER`` for a write (model ``rw-register``)."""

    name = "rw-register"
    _model, _write, _snapshot = RW_REGISTER, "w", Registers
