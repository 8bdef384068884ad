"""Chooses the few requests that a history's first wrong answer contradicts, and says how it does.

A remark states only what those requests show. It names no anomaly, which the whole history might lack.
"""

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from itertools import pairwise, takewhile
from typing import NamedTuple

from raftkv.lab.chaos.report.requests import key_name
from raftkv.lab.checkers.bank import WrongRead
from raftkv.lab.checkers.elle.explanations import CycleAnomaly
from raftkv.lab.checkers.elle.transactions import Cited, TransactionAnomaly, requested_steps
from raftkv.lab.checkers.formats.records import BANK, COUNTER, SET, Records
from raftkv.lab.checkers.history import Operation, Outcome, returned
from raftkv.lab.checkers.linearizability.models import Mutex
from raftkv.lab.checkers.prefixes import Prefix
from raftkv.lab.checkers.values import show
from raftkv.lab.checkers.verdict import Anomaly, output_of, smallest_first
from raftkv.text.values import counted

MAX_WRITES = 3
"""The additions or transfers in a story, of those since the last right read."""

MAX_TRANSACTIONS = 4
"""The transactions in a story, beside the wrong one. The evidence below the story has whole cycles."""


class Contradiction(NamedTuple):
    """The ``others`` that a wrong answer contradicts. ``remark`` continues the sentence on that answer.

    Lists show their ``cited`` elements. Those of a set are under the key None.
    """

    others: Sequence[Operation]
    remark: str = ""
    cited: Cited = {}


def contradiction(records: Records, model: str, prefix: Prefix) -> Contradiction:
    """Return what the last reply of an invalid prefix contradicts."""
    wrong = prefix.last
    on_key = next(part for part in records.by_key().values() if wrong in part)
    history = [one for one in on_key if one.call <= returned(wrong) and one is not wrong]
    if model == Mutex.name:
        return _of_lock(wrong, history)
    if model == BANK:
        return _of_bank(wrong, history, prefix.verdict.anomalies)
    anomaly = smallest_first(prefix.verdict.anomalies)[0]
    named = [one for one in anomaly.operations if one.call <= returned(wrong) and one != wrong]
    if model == SET:
        return _of_set(wrong, history, named)
    if model == COUNTER:
        return _of_counter(wrong, history, named)
    return _of_transactions(wrong, history, named, anomaly)


def _duration(operation: Operation) -> float:
    """Return the seconds until a reply. A slow request is the likeliest to be repeated, or wrongly failed."""
    return 0.0 if operation.returned is None else operation.returned - operation.call


def _is_ok(operation: Operation) -> bool:
    return operation.outcome is Outcome.OK


def _succeeded_before(time: float, history: Sequence[Operation]) -> list[Operation]:
    """Return the operations that had succeeded before a time, in the order of their replies."""
    return sorted((one for one in history if _is_ok(one) and returned(one) < time), key=returned)


def _since_last_read(
    wrong: Operation, history: Sequence[Operation]
) -> tuple[list[Operation], list[Operation]]:
    """Return the last read before the wrong one, if there is one, and the writes that it may not include."""
    last_read = [one for one in _succeeded_before(wrong.call, history) if one.name == "read"][-1:]
    writes = [one for one in history if one.name != "read"]
    return last_read, [one for one in writes if not last_read or returned(one) > last_read[0].call]


def _of_lock(wrong: Operation, history: Sequence[Operation]) -> Contradiction:
    """Tell the last two acquires or releases in a row, and their clients' attempts at the missing step."""
    changes = [*_succeeded_before(returned(wrong), history), wrong]
    repeats = [pair for pair in pairwise(changes) if pair[0].name == pair[1].name]
    pair = repeats[-1] if repeats else changes[:1]
    told = [*pair, *changes[-2:]]
    for change in pair:
        # A client releases after its acquire, and acquires before its release.
        own = [one for one in history if str(one.process) == str(change.process)]
        if change.name == "acquire":
            outwards = [one for one in own if one.call > change.call]
        else:
            outwards = [one for one in reversed(own) if one.call < change.call]
        attempts = [
            one for one in takewhile(lambda one: not _is_ok(one), outwards) if one.name != change.name
        ]
        told += sorted(attempts, key=_duration)[-1:]
    remark = f", but by the other answers it was {'held' if wrong.name == 'acquire' else 'free'}"
    return Contradiction([one for one in told if one is not wrong], remark)


def _of_set(wrong: Operation, history: Sequence[Operation], named: Sequence[Operation]) -> Contradiction:
    """Tell the last add that a read has missed, or else the anomaly's operations and their adds."""
    if wrong.name == "add":
        return Contradiction(named, "" if _is_ok(wrong) else ", but a read saw it", {None: wrong.input[1:]})
    adds = {one.input[1]: one for one in history if one.name == "add"}
    elements = output_of(wrong) or ()
    seen = set(elements)
    missed: dict[Hashable, Operation] = {}  # each with the first operation that showed it
    for one in _succeeded_before(wrong.call, history):
        for element in one.input[1:] if one.name == "add" else output_of(one) or ():
            if element not in seen:
                missed.setdefault(element, one)
    if missed:
        element, witness = missed.popitem()
        remark = f", which lacks {show(element)}" + (
            f" and {counted(len(missed), 'other element')}" if missed else ""
        )
        return Contradiction([adds.get(element, witness), witness], remark, {None: [element]})
    for element, count in Counter(elements).items():
        add = adds.get(element)
        if add is None:
            return Contradiction([], f", but no request had added {show(element)}", {None: [element]})
        if count > 1 or (add.outcome is Outcome.FAIL and returned(add) < returned(wrong)):
            problem = "more than once" if count > 1 else "although its add failed"
            return Contradiction([add], f", which has {show(element)} {problem}", {None: [element]})
    # The order of the adds is wrong. The anomaly names two adds, or a read with other elements.
    cited = [one.input[1] for one in named if one.name == "add"]
    for other in (set(output_of(one) or ()) for one in named if one.name == "read"):
        cited += [*sorted(seen - other, key=show)[:1], *sorted(other - seen, key=show)[:1]]
    return Contradiction([*named, *(adds[one] for one in cited if one in adds)], cited={None: cited})


def _of_counter(wrong: Operation, history: Sequence[Operation], named: Sequence[Operation]) -> Contradiction:
    """Tell the last right read, and the adds since then that may be missing, or be counted too often."""
    history = [one for one in history if one.name == "read" or _sum_of([one])]  # an add of 0 shows nothing
    last_read, recent = _since_last_read(wrong, history)
    adds = [one for one in history if one.name == "add"]
    certain = _succeeded_before(wrong.call, adds)
    unknown = [one for one in adds if one.outcome is Outcome.UNKNOWN]
    value, low = output_of(wrong) or 0, _sum_of(certain)
    acknowledged = _sum_of([one for one in adds if _is_ok(one)])
    if value > acknowledged + _sum_of(unknown):
        fitting = [one for one in recent if one not in unknown and _sum_of([one]) <= value - low]
        remark = f", but the acknowledged adds sum to {acknowledged}"
        remark += f", and the indeterminate ones to {_sum_of(unknown)}" if unknown else ""
        return Contradiction(
            [*last_read, *sorted(fitting, key=_duration)[-MAX_WRITES:], *unknown[-2:]], remark
        )
    told = [one for one in certain if one in recent][-MAX_WRITES:] or certain[-1:]
    if value < low:
        return Contradiction([*last_read, *told], f", but the adds acknowledged before sum to {low}")
    # The indeterminate adds that an earlier read has counted must go on counting.
    return Contradiction([*named, *told, *unknown[-1:]], ", which is too low after the earlier requests")


def _sum_of(adds: Sequence[Operation]) -> int:
    return sum(one.input[1] for one in adds)


def _of_bank(wrong: Operation, history: Sequence[Operation], anomalies: Sequence[Anomaly]) -> Contradiction:
    """Tell the last right read, and the last transfers since then."""
    last_read, transfers = _since_last_read(wrong, history)
    # An indeterminate transfer may take effect at any time, but a recent one is far likelier to.
    recent = [one for one in transfers if _is_ok(one) or not last_read or one.call > last_read[0].call]
    possible = [one for one in recent if one.outcome is not Outcome.FAIL] or recent
    problems = " and ".join(one.problem for one in anomalies if isinstance(one, WrongRead))
    return Contradiction([*last_read, *possible[-MAX_WRITES:]], f"; it {problems}")


def _of_transactions(
    wrong: Operation, history: Sequence[Operation], named: Sequence[Operation], anomaly: Anomaly
) -> Contradiction:
    """Tell the anomaly's transactions, those that wrote the elements that it is about, and its evidence."""
    assert isinstance(anomaly, TransactionAnomaly)
    cited = anomaly.cited
    # A stale read of a register may only fix the order of two writes. The cycle then lacks the missed one.
    is_in_cycle = any(one.identity == wrong.identity for one in anomaly.operations)
    told_verbs = ("append",) if is_in_cycle else ("append", "w")
    writers, told_writers = {}, []
    for one in [*history, wrong]:
        for verb, key, element in requested_steps(one):
            if verb != "r" and element in cited.get(key, ()):
                writers[key, element] = one
                told_writers += [one] if verb in told_verbs and one is not wrong else []
    if len(named) > MAX_TRANSACTIONS:  # keep the part of the cycle around the wrong transaction
        at = next((at for at, one in enumerate(anomaly.operations) if one.identity == wrong.identity), 0)
        named = [named[(at + step) % len(named)] for step in range(-1, MAX_TRANSACTIONS - 1)]
    told = list(dict.fromkeys([*named, *told_writers]))[:MAX_TRANSACTIONS]
    if not _is_ok(wrong):
        return Contradiction(told, ", but a read saw its write", cited)
    remarks = list(_impossible_values(wrong, cited, writers))
    # In a longer cycle, a missed write is only one step, and a level that ignores real time allows it.
    if len(anomaly.operations) <= 2 or anomaly.name.endswith(("-realtime", "-process")):
        remarks += _missed_writes(wrong, writers, told)
    if anomaly.name == "lost-update":
        remarks = [f"two transactions read the same value of {key_name(key)} and changed it" for key in cited]
    elif anomaly.name in ("internal", "future-read"):  # these are about the wrong transaction alone
        remarks = [anomaly.text.splitlines()[-1].replace("T1", "it", 1)]
    evidence = {one.identity for one in anomaly.evidence} if isinstance(anomaly, CycleAnomaly) else ()
    told += [one for one in history if one.identity in evidence and one not in told]
    return Contradiction(told[:MAX_TRANSACTIONS], f"; {remarks[0]}" if remarks else "", cited)


_Writers = Mapping[tuple[Hashable, Hashable], Operation]
"""The transaction that writes each cited key and element."""


def _reads(transaction: Operation) -> Iterator[tuple[Hashable, tuple[Hashable, ...]]]:
    """Yield each key that a transaction has read, with a list's elements or a register's only one."""
    for verb, key, value in output_of(transaction):
        if verb == "r":
            yield key, value if isinstance(value, tuple) else (value,)


def _impossible_values(wrong: Operation, cited: Cited, writers: _Writers) -> Iterator[str]:
    for key, elements in _reads(wrong):
        for element in filter(elements.__contains__, cited.get(key, ())):
            writer, words = writers.get((key, element)), f"{show(element)} to {key_name(key)}"
            if writer is None:
                yield f"no request had written {words}"
            elif writer.outcome is Outcome.FAIL:
                yield f"the request to write {words} failed"
            elif elements.count(element) > 1:
                yield f"{key_name(key)} has {show(element)} more than once"


def _missed_writes(wrong: Operation, writers: _Writers, told: Sequence[Operation]) -> Iterator[str]:
    """Yield the writes of the ``told`` transactions that no read of the wrong one shows."""
    reads = list(_reads(wrong))
    for (key, element), writer in reversed(list(writers.items())):
        results = [elements for read_key, elements in reads if read_key == key]
        if writer in told and results and not any(element in elements for elements in results):
            yield f"it did not see the write of {show(element)} to {key_name(key)}"
