"""Bank checker: every read of all accounts must show the same total, because transfers only move money."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any

from raftkv.lab.checkers.history import Operation, Outcome, returned
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict, one_of_each


class WrongRead(Anomaly):
    """An anomaly of one read. ``problem`` is what it saw, such as "saw a total of 7 instead of 10"."""

    problem = ""

    def converted(self, convert: Callable[[Operation], Operation]) -> Anomaly:
        """See ``Anomaly``."""
        found = super().converted(convert)
        vars(found).update(vars(self))
        return found


def check_bank(
    history: Sequence[Operation],
    *,
    total: int | None = None,
    accounts: Sequence[str] | None = None,
    negative_balances: bool = False,
) -> Verdict:
    """Check each successful read against the total, and each balance against zero.

    ``total`` and ``accounts`` default to those of the first reply with an account. The verdict is
    ``UNKNOWN`` if no read succeeded. Its steps count balances. ``formats.records`` describes the operations.
    """
    reads = sorted((one for one in history if one.name == "read" and one.outcome is Outcome.OK), key=returned)
    if not reads:
        return Verdict(Validity.UNKNOWN, 0, "no read was answered")
    first_seen = next((balances for balances in map(_balances, reads) if balances), {})
    if total is None:
        total = _sum_of(first_seen)
    names = set(first_seen if accounts is None else accounts)
    if not names:  # every read is empty, yet an acknowledged transfer shows that its accounts exist
        names = _transferred_between(history)
    if not names and not total:
        return Verdict(Validity.UNKNOWN, 0, "no read saw an account")
    anomalies: list[Anomaly] = []
    for read in reads:
        balances = _balances(read)
        anomalies += _other_accounts(read, balances, names)
        if not negative_balances:
            anomalies += _below_zero(read, balances)
        found = _sum_of(balances)
        if found != total:
            anomalies.append(_wrong("wrong-total", read, f"saw a total of {found} instead of {total}"))
    return one_of_each(anomalies, steps=sum(len(_balances(read)) for read in reads))


def _transferred_between(history: Sequence[Operation]) -> set[str]:
    """Return the accounts that acknowledged transfers name."""
    accounts: set[str] = set()
    for operation in history:
        if operation.name == "transfer" and operation.outcome is Outcome.OK:
            _name, source, target, _amount = operation.input
            accounts.update((source, target))
    return accounts


def _sum_of(balances: dict[str, int | None]) -> int:
    return sum(balance or 0 for balance in balances.values())


def _balances(read: Operation) -> dict[str, int | None]:
    output: Any = read.output
    return dict(output or ())


def _wrong(name: str, read: Operation, problem: str) -> WrongRead:
    times = f"called at {round(read.call, 6)} and answered at {round(returned(read), 6)}"
    found = WrongRead(name, f"the read of process {read.process}, {times}, {problem}", (read,))
    found.problem = problem
    return found


def _other_accounts(read: Operation, balances: dict[str, int | None], names: set[str]) -> Iterator[Anomaly]:
    """Yield the accounts that a read saw although they do not exist, and those that it missed."""
    for account in balances:
        if account not in names:
            yield _wrong("unexpected-key", read, f"saw account {account}, which does not exist")
    for account in sorted(names):
        if balances.get(account) is None:
            yield _wrong("nil-balance", read, f"saw no balance of account {account}")


def _below_zero(read: Operation, balances: dict[str, int | None]) -> Iterator[Anomaly]:
    for account, balance in balances.items():
        if balance is not None and balance < 0:
            yield _wrong("negative-value", read, f"saw {balance} in account {account}")
