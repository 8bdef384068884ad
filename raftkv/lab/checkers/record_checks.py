"""Runs the checker of a model on a history that has been read, or was never written."""

from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from raftkv.lab.checkers.bank import check_bank
from raftkv.lab.checkers.counter import check_counter
from raftkv.lab.checkers.elle.check import Isolation, at_level, find_anomalies
from raftkv.lab.checkers.elle.levels import LEVELS, SERIALIZABLE, STRICT, Level, level_named, ruled_out
from raftkv.lab.checkers.elle.transactions import APPEND, WRITE
from raftkv.lab.checkers.formats.reader import make_model
from raftkv.lab.checkers.formats.records import BANK, COUNTER, LIST_APPEND, SET, TRANSACTIONAL, Records
from raftkv.lab.checkers.history import HistoryError, Operation, returned
from raftkv.lab.checkers.linearizability.check import MAX_STEPS, STEPS_PER_OPERATION, check
from raftkv.lab.checkers.report import CheckOptions
from raftkv.lab.checkers.sets import check_set, count_set
from raftkv.lab.checkers.values import frozen, show, show_name
from raftkv.lab.checkers.verdict import Validity, Verdict, one_of_each


def check_records(
    records: Records, model: str, given: CheckOptions, place: str
) -> tuple[Verdict, Mapping[str, Any]]:
    """Return the verdict and the model's own facts. ``place`` is that of the header."""
    operations, header = records.operations, records.header
    if model in TRANSACTIONAL:
        return _check_transactions(records, model, given.max_steps, place)
    if model == BANK:
        check_one = partial(
            check_bank,
            total=_field(header, "total", int, place),
            accounts=_accounts(header, place),
            negative_balances=bool(_field(header, "negative_balances", bool, place)),
        )
        return _check_each(records, check_one), {}
    if model == SET:
        counts: Counter[str] = Counter()
        for part in records.by_key().values():
            counts.update(count_set(part))
        return _check_each(records, check_set), counts
    if model == COUNTER:
        initial = _field(header, "initial", int, place) or 0
        return _check_each(records, partial(check_counter, initial=initial)), {}
    max_steps = given.max_steps or MAX_STEPS + STEPS_PER_OPERATION * len(operations)
    specification = given.custom or make_model(model, header, operations, place)
    return check(operations, specification, max_steps=max_steps), {}


def claimed_level(records: Records, place: str) -> Level:
    """Return the isolation level that a history's header claims. Raises ``HistoryError``."""
    try:
        return level_named(records.header.get("consistency", STRICT))
    except ValueError as error:
        raise HistoryError(place, str(error)) from None


def write_verb(model: str) -> str:
    """Return the name of the step with which a model's transactions write."""
    return APPEND if model == LIST_APPEND else WRITE


def isolation_of(
    records: Records, model: str, max_steps: int | None, place: str, only: Level | None = None
) -> Isolation:
    """Return the anomalies of a history of transactions, at all levels or at ``only`` one."""
    return find_anomalies(
        records.operations,
        write_verb(model),
        frozen(records.header.get("initial")),
        writes_follow_reads=bool(_field(records.header, "writes_follow_reads", bool, place)),
        max_steps=max_steps,
        only=only,
    )


def _check_transactions(
    records: Records, model: str, max_steps: int | None, place: str
) -> tuple[Verdict, Mapping[str, Any]]:
    """Return the verdict at the header's isolation level, and facts on which levels the history satisfies."""
    level, isolation = claimed_level(records, place), isolation_of(records, model, max_steps, place)
    names = [anomaly.name for anomaly in isolation.anomalies]
    broken, undecided = ruled_out(names), isolation.undecided
    return at_level(level, isolation), {
        "serializable": None if SERIALIZABLE in undecided else SERIALIZABLE not in broken,
        "strict_serializable": None if STRICT in undecided else STRICT not in broken,
        "satisfies": [name for name in LEVELS if name not in broken and name not in undecided],
        "undecided": undecided,
        "rules_out": broken,
        "anomaly_types": names,
    }


def _field(header: Mapping[str, Any], name: str, kind: type, place: str) -> Any:
    """Return an optional field of the header, whose ``kind`` is int or bool. Raises ``HistoryError``."""
    value = header.get(name)
    if value is not None and type(value) is not kind:
        expected = "an integer" if kind is int else "true or false"
        raise HistoryError(place, f"{name} must be {expected}, not {show(value)}")
    return value


def _accounts(header: Mapping[str, Any], place: str) -> list[str] | None:
    value = header.get("accounts")
    if value is None:
        return None
    if not isinstance(value, list | tuple) or not all(type(one) in (str, int) for one in value):
        raise HistoryError(place, f"accounts must be a list of names, not {show(value)}")
    return [str(one) for one in value]


def _check_each(records: Records, check_one: Callable[[list[Operation]], Verdict]) -> Verdict:
    """Check the history of each key, and return what holds for all, with the earliest of each anomaly."""
    verdicts = {key: check_one(operations) for key, operations in records.by_key().items()}
    if len(verdicts) == 1:
        return next(iter(verdicts.values()))
    steps = sum(one.steps for one in verdicts.values())
    anomalies = [
        one._replace(text=f"key {show_name(key)}: {one.text}")
        for key, verdict in verdicts.items()
        for one in verdict.anomalies
    ]
    for key, verdict in verdicts.items():
        if verdict.validity is Validity.UNKNOWN and not anomalies:
            return verdict._replace(reason=f"key {show_name(key)}: {verdict.reason}")
    # The first operation of each of these anomalies is the one that is contradicted, mostly a read.
    return one_of_each(sorted(anomalies, key=lambda one: returned(one.operations[0])), steps)
