"""Names the operations that are recorded as failed, although nothing else can have written a value.

Either the system carried out a request that it had refused, or the client recorded a timeout as a failure.
"""

from collections.abc import Hashable, Iterable, Sequence

from raftkv.lab.checkers.history import Operation, Outcome, returned, unanswered
from raftkv.lab.checkers.linearizability.append_analysis import AppendAnalysis
from raftkv.lab.checkers.linearizability.models import CasRegister, KvAppend, Model, Mutex
from raftkv.lab.checkers.linearizability.mvcc_kv import MvccKv, possible_requests, puts_in
from raftkv.lab.checkers.linearizability.timeline import done_with_results
from raftkv.lab.checkers.values import show_name
from raftkv.lab.checkers.verdict import UNLESS_FAILED, Verdict

MAX_NAMED = 3
"""The failed operations that are named. Any further ones are counted."""


def failed_writers_clause(history: Sequence[Operation], model: Model, verdict: Verdict) -> str:
    """Return a clause with the failed operations that alone can explain the refused answer, or ""."""
    wrong = verdict.refused[0]
    earlier = (one for one in history if one.call <= returned(wrong) and one != wrong)
    writes = [one for one in earlier if model.part(one) == model.part(wrong) and not model.observes(one)]
    suspects = []
    # By exact type: a subclass of a model may behave differently.
    if type(model) is CasRegister:
        suspects = _of_register(wrong, writes, model.initial)
    elif type(model) is KvAppend:
        suspects = _of_string(wrong, writes, model)
    elif type(model) is MvccKv:
        suspects = _of_store(wrong, writes)
    elif type(model) is Mutex and _of_lock(wrong, writes, verdict.placed):
        return f", {UNLESS_FAILED}"  # none is named: a lock has no values, so almost any failure would do
    names = [_describe(one) for one in suspects[:MAX_NAMED]]
    if len(suspects) > MAX_NAMED:
        names.append(f"and {len(suspects) - MAX_NAMED:,} more")
    return f", {UNLESS_FAILED} ({'; '.join(names)})" if names else ""


def _failed(operations: Iterable[Operation]) -> list[Operation]:
    return [one for one in operations if one.outcome is Outcome.FAIL]


def _of_register(wrong: Operation, writes: Sequence[Operation], initial: Hashable) -> list[Operation]:
    """Return the failed writers of the value that an answer saw, unless the value has another origin."""
    if wrong.name == "write" or (wrong.name == "cas" and not wrong.output):
        return []
    writers: dict[Hashable, list[Operation]] = {}
    for one in writes:
        writers.setdefault(one.input[-1], []).append(one)
    written = {initial, *writers}
    suspects, needed = [], [wrong.output if wrong.name == "read" else wrong.input[2]]
    while needed:
        value = needed.pop()
        if value == initial:
            return []
        for one in writers.pop(value, ()):
            if one.name == "cas" and one.outcome is not Outcome.OK and one.input[2] not in written:
                continue  # its comparison cannot have held
            if one.outcome is Outcome.FAIL:
                suspects.append(one)
            elif one.name == "cas" and one.outcome is Outcome.UNKNOWN:
                _name, _key, expected, _new = one.input
                needed.append(expected)  # it is an origin only if that value has one
            else:
                return []
    return suspects


def _of_string(wrong: Operation, writes: Sequence[Operation], model: Model) -> list[Operation]:
    """Return the failed writes that are pieces of a string, if the others cannot make it up."""
    others = [one for one in writes if one.outcome is not Outcome.FAIL]
    if wrong.name != "get" or not AppendAnalysis([*others, wrong], model).unwritten_read():
        return []
    written = {one.input for one in others}
    failed = {unanswered(one): one for one in _failed(writes) if one.input not in written}
    analysis = AppendAnalysis([*others, *failed, wrong], model)
    return [] if analysis.unwritten_read() else [failed[one] for one in analysis.operations if one in failed]


def _of_store(wrong: Operation, writes: Sequence[Operation]) -> list[Operation]:
    """Return the failed requests that put a value which an answer saw, and which no other request puts."""
    if wrong.outcome is not Outcome.OK:
        return []
    seen = {(request[1], kv[0]) for request, kv in done_with_results(wrong) if request[0] == "get" and kv}
    for one in (*writes, wrong):
        if one.outcome is not Outcome.FAIL:
            seen.difference_update(puts_in(possible_requests(one.input)))
    return [one for one in _failed(writes) if seen.intersection(puts_in(possible_requests(one.input)))]


def _of_lock(wrong: Operation, writes: Sequence[Operation], placed: Sequence[Operation]) -> list[Operation]:
    """Return the failed attempts at the step that is missing between the last ``placed`` one and ``wrong``.

    Acquires are denied all the time, so one is suspected only if its process went on to release the lock.
    """
    since = [one for one in _failed(writes) if not placed or one.call > placed[-1].call]
    if wrong.name == "acquire":
        return [one for one in since if one.name == "release"]
    return [one for one in since if one.name == "acquire" and one.process == wrong.process]


def _describe(operation: Operation) -> str:
    request = " ".join(show_name(word) for word in operation.input if word is not None)
    return f"process {operation.process}: {request}, called at {round(operation.call, 6)}"
