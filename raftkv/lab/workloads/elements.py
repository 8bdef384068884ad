"""The set workload: elements are added, and the whole set is read (model ``set``).

Elements are numbers, and each is added once.
"""

from collections.abc import Hashable, Sequence
from random import Random

from raftkv.lab.checkers.formats.records import SET, write_records
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.sets import check_set
from raftkv.lab.workloads.messages import (
    answers_of,
    clear,
    commit,
    expect_type,
    found_in,
    get,
    get_all,
    number_in,
    put,
    txn,
    unchanged,
)
from raftkv.lab.workloads.port import ChangeHistory, Finding, OperationWords, Port
from raftkv.lab.workloads.record import BaseWorkload, Recorder, read_first, unknown_operation, weighted
from raftkv.schema.kv import KeyValue, PutResponse, RangeResponse

PREFIX = "s/"
SHARED = "s"

MAX_SHARED_ELEMENTS = 200
"""Limit on the elements generated for the shared key, whose value is rewritten on each insert."""

READ_SHARE = 0.04
"""The share of operations that read the set."""

SHARED_RUN_SHARE = 0.5
"""The share of runs that have the operation ``insert``."""


class SetClient(Recorder):
    """One client of the set."""

    async def perform(self, words: OperationWords, port: Port) -> Hashable:
        """``add`` gives an element its own key, and ``insert`` puts it into a shared key. Reads see both."""
        match words:
            case ("add", element) if element.isdecimal():
                self.invoke(("add", int(element)))
                expect_type(PutResponse, await port.call(put(PREFIX + element, element)))
                return Outcome.OK
            case ("insert", element) if element.isdecimal():
                kv = found_in(await read_first(port, get(SHARED)), SHARED)
                elements = f"{kv.value.decode()} {element}" if kv is not None else element
                compare = unchanged(SHARED, kv.mod_revision if kv is not None else 0)
                self.invoke(("add", int(element)))
                return await commit(port, [compare], [put(SHARED, elements)])
            case ("read",):
                self.invoke(words)
                message = txn([], [get_all(PREFIX), get(SHARED)])
                _succeeded, (own_keys, shared_key) = answers_of(message, await port.call(message))
                added = [number_in(kv.value) for kv in expect_type(RangeResponse, own_keys).kvs]
                return tuple(sorted([*added, *_shared(found_in(shared_key, SHARED))]))
        raise unknown_operation(words)


def _shared(kv: KeyValue | None) -> list[int]:
    return [] if kv is None else [number_in(one) for one in kv.value.split()]


class SetWorkload(BaseWorkload[SetClient]):
    """Clients of one set. Its keys begin with ``s``."""

    name = "set"

    def __init__(self, clients: int, *, shared: bool = False) -> None:
        super().__init__(clients, SetClient)
        self._shared = shared
        self._generated = 0

    @staticmethod
    def generate(clients: int, random: Random) -> SetWorkload:
        """Create the workload with random parameters."""
        return SetWorkload(clients, shared=random.random() < SHARED_RUN_SHARE)

    def draw(self, random: Random, number: int) -> OperationWords:
        """Generate an operation. Reads are rare, because each returns the whole set."""
        if random.random() < READ_SHARE:
            return ("read",)
        self._generated += 1
        may_insert = self._shared and self._generated <= MAX_SHARED_ELEMENTS
        verb = weighted(random, {"insert": 50, "add": 50}) if may_insert else "add"
        return (verb, str(self._generated))

    async def prepare(self, port: Port) -> None:
        """Delete all elements."""
        await clear(port, "s")

    def last_words(self, number: int) -> Sequence[OperationWords]:
        return [("read",)]

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        history = self.operations()
        return [Finding.of(SET, check_set(history), history)]

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        return {SET: list(write_records(self.operations(), SET))}
