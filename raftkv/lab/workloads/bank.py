"""The bank workload: transfers between accounts whose total must stay constant (model ``bank``)."""

from collections.abc import Hashable, Sequence
from random import Random

from raftkv.lab.checkers.bank import check_bank
from raftkv.lab.checkers.formats.records import BANK, write_records
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads.messages import (
    absent,
    answers_of,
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
from raftkv.schema.kv import RangeResponse

PREFIX = "b"

ACCOUNTS = 6
BALANCE = 10
"""The initial balance of each account."""

TOTAL = ACCOUNTS * BALANCE

NAMES = tuple(f"{PREFIX}{number}" for number in range(1, ACCOUNTS + 1))

READ_SHARE = 0.4
"""The share of operations that read all accounts. The others are transfers."""


class BankClient(Recorder):
    """One client of the bank."""

    async def perform(self, words: OperationWords, port: Port) -> Hashable:
        match words:
            case ("transfer", source, target, amount) if source != target and amount.isdecimal():
                return await self._transfer(source, target, int(amount), port)
            case ("read",):
                self.invoke(words)
                kvs = expect_type(RangeResponse, await port.call(get_all(PREFIX))).kvs
                return tuple((kv.key.decode(), number_in(kv.value)) for kv in kvs)
            case ("audit",):  # the same read, as a txn of single gets
                self.invoke(("read",))
                message = txn([], [get(name) for name in NAMES])
                _succeeded, answers = answers_of(message, await port.call(message))
                balances = []
                for name, answer in zip(NAMES, answers, strict=True):
                    kv = found_in(answer, name)
                    balances.append((name, None if kv is None else number_in(kv.value)))
                return tuple(balances)
        raise unknown_operation(words)

    async def _transfer(self, source: str, target: str, amount: int, port: Port) -> Outcome:
        """Read both accounts, then write both unless either has changed."""
        read = txn([], [get(source), get(target)])
        _succeeded, (source_answer, target_answer) = answers_of(read, await read_first(port, read))
        source_kv, target_kv = found_in(source_answer, source), found_in(target_answer, target)
        source_balance = 0 if source_kv is None else number_in(source_kv.value)
        target_balance = 0 if target_kv is None else number_in(target_kv.value)
        self.invoke(("transfer", source, target, amount))
        if source_balance < amount:
            return Outcome.FAIL
        compares = [
            unchanged(source, 0 if source_kv is None else source_kv.mod_revision),
            unchanged(target, 0 if target_kv is None else target_kv.mod_revision),
        ]
        puts = [put(source, str(source_balance - amount)), put(target, str(target_balance + amount))]
        return await commit(port, compares, puts)


class BankWorkload(BaseWorkload[BankClient]):
    """Clients of one bank. Its keys begin with ``b``."""

    name = "bank"

    def __init__(self, clients: int, *, accounts: int = ACCOUNTS) -> None:
        super().__init__(clients, BankClient)
        self._names = NAMES[:accounts]

    @staticmethod
    def generate(clients: int, random: Random) -> BankWorkload:
        """Create the workload with a random number of accounts; fewer accounts mean more contention."""
        return BankWorkload(clients, accounts=random.choice((2, 3, ACCOUNTS)))

    def draw(self, random: Random, number: int) -> OperationWords:
        if random.random() < READ_SHARE:
            return self.draw_read(random, number)
        source, target = random.sample(self._names, 2)
        return ("transfer", source, target, str(random.randint(1, BALANCE // 2)))

    def draw_read(self, random: Random, number: int) -> OperationWords:
        return (weighted(random, {"read": 50, "audit": 50}),)

    async def prepare(self, port: Port) -> None:
        """Create all accounts in one txn, unless an earlier attempt did."""
        compares = [absent(name) for name in NAMES]
        await port.call(txn(compares, [put(name, str(BALANCE)) for name in NAMES]))

    def last_words(self, number: int) -> Sequence[OperationWords]:
        return [("read",)]

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        history = self.operations()
        verdict = check_bank(history, total=TOTAL, accounts=NAMES)
        return [Finding.of(BANK, verdict, history, total=TOTAL, accounts=NAMES)]

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        lines = write_records(self.operations(), BANK, total=TOTAL, accounts=list(NAMES))
        return {BANK: list(lines)}
