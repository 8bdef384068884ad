"""The counter workload: additions and reads of one key (model ``counter``)."""

from collections.abc import Hashable, Sequence
from random import Random

from raftkv.lab.checkers.counter import check_counter
from raftkv.lab.checkers.formats.records import COUNTER, write_records
from raftkv.lab.workloads.messages import (
    clear,
    commit,
    found_in,
    get,
    number_in,
    put,
    unchanged,
)
from raftkv.lab.workloads.port import ChangeHistory, Finding, OperationWords, Port
from raftkv.lab.workloads.record import BaseWorkload, Recorder, read_first, unknown_operation
from raftkv.schema.kv import KeyValue

KEY = "n"


class CounterClient(Recorder):
    """One client of the counter."""

    async def perform(self, words: OperationWords, port: Port) -> Hashable:
        match words:
            case ("add", number) if number.isdecimal():
                kv = found_in(await read_first(port, get(KEY)), KEY)
                compare = unchanged(KEY, 0 if kv is None else kv.mod_revision)
                self.invoke(("add", int(number)))
                return await commit(port, [compare], [put(KEY, str(_value(kv) + int(number)))])
            case ("read",):
                self.invoke(words)
                return _value(found_in(await port.call(get(KEY)), KEY))
        raise unknown_operation(words)


def _value(kv: KeyValue | None) -> int:
    return 0 if kv is None else number_in(kv.value)


class CounterWorkload(BaseWorkload[CounterClient]):
    """Clients of one counter, the key ``n``."""

    name = "counter"

    def __init__(self, clients: int, *, reads: float = 0.5) -> None:
        super().__init__(clients, CounterClient)
        self._reads = reads

    @staticmethod
    def generate(clients: int, random: Random) -> CounterWorkload:
        """Create the workload with a random share of reads."""
        return CounterWorkload(clients, reads=random.choice((0.2, 0.5, 0.8)))

    def draw(self, random: Random, number: int) -> OperationWords:
        if random.random() < self._reads:
            return ("read",)
        return ("add", str(random.randint(1, 9)))

    def draw_read(self, random: Random, number: int) -> OperationWords | None:
        return ("read",)

    async def prepare(self, port: Port) -> None:
        """Reset the counter to 0."""
        await clear(port, KEY)

    def last_words(self, number: int) -> Sequence[OperationWords]:
        return [("read",)]

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        history = self.operations()
        return [Finding.of(COUNTER, check_counter(history), history)]

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        return {COUNTER: list(write_records(self.operations(), COUNTER))}
