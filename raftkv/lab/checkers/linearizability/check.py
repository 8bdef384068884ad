"""Linearizability checker (Herlihy and Wing 1990).

A history is linearizable if its operations could have happened one at a time, in an order that respects real
time. ``check`` splits a history into independent parts, such as keys. It uses the revisions in the responses
if the model has them (``revisions``), and searches otherwise (``search``). It is pure: a history gives the
same verdict in the same number of steps on every machine.
"""

from collections.abc import Callable, Hashable, Sequence

from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.linearizability.analysis import Analysis, Refutation
from raftkv.lab.checkers.linearizability.append_analysis import AppendAnalysis
from raftkv.lab.checkers.linearizability.failed_operations import failed_writers_clause
from raftkv.lab.checkers.linearizability.models import CasRegister, KvAppend, Model
from raftkv.lab.checkers.linearizability.mvcc_kv import MvccKv, possible_requests, puts_in
from raftkv.lab.checkers.linearizability.register_analysis import RegisterAnalysis
from raftkv.lab.checkers.linearizability.revisions import check_by_revision
from raftkv.lab.checkers.linearizability.search import Search
from raftkv.lab.checkers.linearizability.timeline import done_with_results
from raftkv.lab.checkers.values import show
from raftkv.lab.checkers.verdict import Validity, Verdict

MAX_STEPS = 2_000_000
"""Default budget of steps for one history, a second or two of CPU time. Beyond it the verdict is unknown."""

STEPS_PER_OPERATION = 50
"""Search steps that each operation adds to a default budget, so that length alone never spends it."""

NO_ORDER = "no order of all operations gives these answers"

FIRST_PORTION = 5_000
"""Steps that each part gets in the first round; each round gives ``GROWTH`` times more."""

GROWTH = 4

Deadline = Callable[[], bool]

_ANALYSES: dict[type, type[Analysis]] = {CasRegister: RegisterAnalysis, KvAppend: AppendAnalysis}
"""By exact type: a subclass of a model may behave differently."""


def check(
    history: Sequence[Operation],
    model: Model,
    *,
    max_steps: int = MAX_STEPS,
    deadline: Deadline | None = None,
    by_revision: bool = True,
) -> Verdict:
    """Check whether each operation could have taken effect at one instant between its call and its return.

    The verdict is ``UNKNOWN`` if ``max_steps`` are spent, or if ``deadline``, which is polled between
    portions of the search, returns true. ``by_revision=False`` uses only the search, which reaches the same
    verdict more slowly. Operations need not be sorted. A read of a value that no operation could have written
    is found before the search, and takes no steps. If only an operation that is recorded as failed can have
    written it, the reason names that operation.
    """
    verdict = decide(history, model, max_steps, deadline, by_revision=by_revision)
    if verdict.validity is not Validity.INVALID or not verdict.refused:
        return verdict
    return verdict._replace(reason=verdict.reason + failed_writers_clause(history, model, verdict))


def decide(
    history: Sequence[Operation],
    model: Model,
    max_steps: int,
    deadline: Deadline | None = None,
    *,
    by_revision: bool = True,
    limits_gaps: bool = False,
) -> Verdict:
    """Try the cheap methods first: look for reads of unwritten values, then use revisions, then search.

    With ``limits_gaps``, ``max_steps`` also bound the work on revisions that no answer explains.
    """
    operations = relevant(history, model)
    if type(model) is MvccKv and (refutation := _unwritten_value(operations)):
        return _refuted(refutation, steps=0)
    if by_revision and isinstance(model, MvccKv):
        verdict = check_by_revision(operations, model, max_steps, limits_gaps=limits_gaps)
        if verdict is not None:
            return verdict
    parts: dict[Hashable, list[Operation]] = {}
    for operation in operations:
        parts.setdefault(model.part(operation), []).append(operation)
    analysis_type = _ANALYSES.get(type(model), Analysis)
    analyses = [analysis_type(part, model) for part in parts.values()]
    for analysis in analyses:
        if refutation := analysis.unwritten_read():
            return _refuted(refutation, steps=0)
    return _search_in_turns(analyses, max_steps, deadline)


def relevant(history: Sequence[Operation], model: Model) -> list[Operation]:
    """Drop the operations that cannot matter: definite failures and indeterminate reads."""
    return [
        operation
        for operation in history
        if operation.outcome is Outcome.OK
        or (operation.outcome is Outcome.UNKNOWN and not model.observes(operation))
    ]


def _unwritten_value(operations: Sequence[Operation]) -> Refutation | None:
    """Find a get of a multi-version store that returned a value which no put has for that key."""
    written: set[tuple[Hashable, Hashable]] = set()
    for operation in operations:
        written.update(puts_in(possible_requests(operation.input)))
    for operation in operations:
        if operation.outcome is not Outcome.OK:
            continue
        for request, result in done_with_results(operation):
            match request, result:
                case ("get", key), (value, _, _, _) if (key, value) not in written:
                    reason = f"no operation could have written {show(value)} to {show(key)}"
                    return Refutation(reason, placed=(), refused=operation)
    return None


def _refuted(refutation: Refutation, steps: int) -> Verdict:
    return Verdict(Validity.INVALID, steps, refutation.reason, refutation.placed, (refutation.refused,))


def _search_in_turns(analyses: list[Analysis], max_steps: int, deadline: Deadline | None) -> Verdict:
    """Search the independent parts of a history, such as keys, in turns, with more steps in each round.

    One invalid part decides the verdict, so a hard part must not use up the budget first. A part that is
    undecided after the first round is also scanned for a stale read, which the search could prove only by
    trying every order of the operations before it.
    """
    open_searches = [(one, Search(one)) for one in analyses]
    portion = FIRST_PORTION
    left = max_steps
    while open_searches and left > 0:
        waiting = []
        for analysis, search in open_searches:
            if deadline is not None and deadline():
                return Verdict(Validity.UNKNOWN, max_steps - left, "the time is up")
            before = search.steps
            has_order = search.run(min(portion, left))
            left -= search.steps - before
            if has_order is False:
                return _contradiction(search, max_steps - left)
            if has_order is None:  # not decided yet
                if portion == FIRST_PORTION and (refutation := analysis.stale_read()):
                    return _refuted(refutation, max_steps - left)
                waiting.append((analysis, search))
        open_searches, portion = waiting, portion * GROWTH
    if open_searches:
        return Verdict(Validity.UNKNOWN, max_steps - left, f"no order was found in {max_steps:,} steps")
    return Verdict(Validity.VALID, max_steps - left)


def _contradiction(search: Search, steps: int) -> Verdict:
    placed, refused = search.dead_end()
    return Verdict(Validity.INVALID, steps, NO_ORDER, placed, refused)
