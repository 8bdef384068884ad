"""The set workload: elements are added, and the whole set is read (model ``set``).

==============  ================================================================
``add E``       add an element as a key of its own
``insert E``    add an element to one shared key, by compare-and-swap
``read``        read all elements at one revision
==============  ================================================================

Elements are numbers, and each is added once.
"""

from collections.abc import Sequence
from random import Random

from raftkv.errors import ConfigError, RaftKvError
from raftkv.lab.checkers.formats.records import SET, write_records
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.sets import check_set
from raftkv.lab.workloads.messages import (
    answers_of,
    clear,
    expect_type,
    found_in,
    get,
    get_all,
    number_in,
    put,
    txn,
    unchanged,
)
from raftkv.lab.workloads.port import Finding, Port, Truth, Words
from raftkv.lab.workloads.record import Group, Recorder
from raftkv.schema.kv import KeyValue, PutResponse, RangeResponse

PREFIX = "s/"
SHARED = "s"

MAX_SHARED_ELEMENTS = 200
"""Limit on the elements generated for the shared key, whose value is rewritten on each insert."""


class SetClient(Recorder):
    """One client of the set."""

    async def run(self, words: Words, port: Port) -> Outcome:
        """Implement the ``Client`` protocol."""
        match words:
            case ("add", element) if element.isdecimal():
                return await self._add(element, port)
            case ("insert", element) if element.isdecimal():
                return await self._insert(element, port)
            case ("read",):
                return await self._read(port)
        raise ConfigError(f"unknown operation {' '.join(words)!r}")

    async def _add(self, element: str, port: Port) -> Outcome:
        request, begun = ("add", int(element)), port.now()
        response = await self.attempt(port, put(PREFIX + element, element), request, begun)
        if isinstance(response, Outcome):
            return response
        expect_type(PutResponse, response)
        return self.record(request, begun, port.now(), None, Outcome.OK)

    async def _insert(self, element: str, port: Port) -> Outcome:
        """Add an element to the shared key. It definitely fails if another client wrote first."""
        request, begun = ("add", int(element)), port.now()
        try:
            kv = found_in(await port.call(get(SHARED)), SHARED)
        except RaftKvError:
            return Outcome.FAIL  # no write was sent
        elements = f"{kv.value.decode()} {element}" if kv is not None else element
        compare = unchanged(SHARED, kv.mod_revision if kv is not None else 0)
        message = txn([compare], [put(SHARED, elements)])
        response = await self.attempt(port, message, request, begun)
        if isinstance(response, Outcome):
            return response
        succeeded, _ = answers_of(message, response)
        return self.record(request, begun, port.now(), None, Outcome.OK if succeeded else Outcome.FAIL)

    async def _read(self, port: Port) -> Outcome:
        request, begun = ("read",), port.now()
        message = txn([], [get_all(PREFIX), get(SHARED)])
        response = await self.attempt(port, message, request, begun)
        if isinstance(response, Outcome):
            return response
        _, (own, shared) = answers_of(message, response)
        elements = [number_in(kv.value) for kv in expect_type(RangeResponse, own).kvs]
        elements += _shared(found_in(shared, SHARED))
        return self.record(request, begun, port.now(), tuple(elements), Outcome.OK)


def _shared(kv: KeyValue | None) -> list[int]:
    return [] if kv is None else [number_in(one) for one in kv.value.split()]


class SetWorkload(Group[SetClient]):
    """Clients of one set. Its keys begin with ``s``."""

    name = "set"

    def __init__(self, clients: int, *, shared: bool = False) -> None:
        super().__init__(clients, SetClient)
        self._shared = shared
        self._generated = 0

    @staticmethod
    def generate(clients: int, random: Random) -> "SetWorkload":
        """Create the workload with random parameters."""
        return SetWorkload(clients, shared=random.random() < 0.5)

    def draw(self, random: Random, number: int) -> Words:
        """Generate an operation. Reads are rare, because each returns the whole set."""
        if random.random() < 0.04:
            return ("read",)
        self._generated += 1
        shared = self._shared and self._generated <= MAX_SHARED_ELEMENTS and random.random() < 0.5
        return ("insert" if shared else "add", str(self._generated))

    async def prepare(self, port: Port) -> None:
        """Delete all elements."""
        await clear(port, "s")

    def last_words(self, number: int) -> Sequence[Words]:
        """Implement the ``Workload`` protocol."""
        return [("read",)]

    def check(self, truth: Truth | None) -> list[Finding]:
        """Implement the ``Workload`` protocol."""
        history = self.operations()
        return [Finding(SET, check_set(history), len(history))]

    def histories(self, truth: Truth | None = None) -> dict[str, Sequence[str]]:
        """Implement the ``Workload`` protocol."""
        return {SET: list(write_records(self.operations(), SET))}
