"""Leads from an invalid verdict to the first wrong answer and its evidence. It decides no verdict."""

from collections.abc import Sequence
from typing import NamedTuple

from raftkv.lab.checkers.certificate import CERTIFIED_MODELS, Certificate, find_certificate
from raftkv.lab.checkers.elle.check import at_level
from raftkv.lab.checkers.elle.explanations import CycleAnomaly
from raftkv.lab.checkers.elle.levels import ruled_out
from raftkv.lab.checkers.formats.records import COUNTER, LIST_APPEND, TRANSACTIONAL, Records
from raftkv.lab.checkers.history import NEVER, HistoryError, Operation, Outcome, returned, unanswered
from raftkv.lab.checkers.linearizability.models import Mutex
from raftkv.lab.checkers.prefixes import PREFIX_MODELS, Prefix, refusing, search_prefixes, suspects_of
from raftkv.lab.checkers.record_checks import check_records, claimed_level, isolation_of, write_verb
from raftkv.lab.checkers.report import CheckOptions
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict
from raftkv.lab.checkers.wrong_transaction import first_wrong_transaction

MAX_SEARCHED_EVENTS = 300_000
"""Events that ``shortest_invalid_prefix`` checks in all. Beyond them, the first wrong answer is unknown."""

STEPS_PER_EVENT = 40
"""A checker's steps that take as long as one more event. Long reads and searches of orders take many."""

WRITE_ORDER_STEPS = 100_000
"""Steps for the order of the writes, in a check for the first wrong answer. Beyond them, it finds none."""


class FirstWrongAnswer(NamedTuple):
    """The ``operation`` whose reply makes a history invalid, and the history's ``verdict``, which refuses it.

    The evidence is the invalid ``prefix`` for one of the ``PREFIX_MODELS``, and a ``certificate`` for one of
    the ``CERTIFIED_MODELS``. A lock has both.
    """

    operation: Operation
    verdict: Verdict
    prefix: Prefix | None = None
    certificate: Certificate | None = None


def first_wrong_answer(
    records: Records, model: str, verdict: Verdict, max_events: int = MAX_SEARCHED_EVENTS
) -> FirstWrongAnswer | None:
    """Search a history for the first wrong answer, given the ``verdict`` on these very records.

    Return None if the model has no such search, or if it finds no answer that it can prove wrong.
    """
    if verdict.validity is not Validity.INVALID:
        return None
    if model in CERTIFIED_MODELS:
        # These models have anomalies only if the answers agree with each other, but not with a change log.
        certificate = None if verdict.anomalies else find_certificate(records, model, verdict.refused)
        if certificate is None:
            return None
        return FirstWrongAnswer(certificate.wrong, certificate.blaming(verdict), certificate=certificate)
    if model not in PREFIX_MODELS:
        return None
    prefix = shortest_invalid_prefix(records, model, suspects_of(verdict), max_events, verdict.anomalies)
    if prefix is None:
        return None
    if model not in TRANSACTIONAL:
        certificate = _of_lock(prefix, records) if model == Mutex.name else None
        return FirstWrongAnswer(prefix.last, refusing(verdict, prefix.last), prefix, certificate)
    blaming = prefix.blaming(verdict)
    kind = blaming.anomalies[0].name
    is_known_kind = any(one.name == kind for one in verdict.anomalies)
    if not is_known_kind and _contradicts_whole_history(kind, records, model):
        return None
    return FirstWrongAnswer(prefix.last, blaming, prefix)


def _contradicts_whole_history(kind: str, records: Records, model: str) -> bool:
    """Return whether a prefix's kind of anomaly rules out a level that the whole history satisfies.

    That happens if a later reply gives the writes another order.
    """
    _verdict, facts = check_records(records, model, CheckOptions(), "")
    return not set(ruled_out([kind])).isdisjoint(facts["satisfies"])


def _of_lock(prefix: Prefix, records: Records) -> Certificate:
    """Return a lock's first wrong answer with the last two answers before it, in place of the dead end."""
    wrong = prefix.last
    answered = (one for one in records.operations if one.outcome is Outcome.OK and one.key == wrong.key)
    earlier = sorted((one for one in answered if returned(one) < returned(wrong)), key=returned)
    return Certificate(
        wrong,
        (),
        tuple(earlier[-2:]),
        "no order of the requests sent by then, except failed ones, gives this answer",
    )


def shortest_invalid_prefix(
    records: Records,
    model: str,
    suspects: Sequence[Operation],
    max_events: int = MAX_SEARCHED_EVENTS,
    known: Sequence[Anomaly] = (),
) -> Prefix | None:
    """Search a history of one of the ``PREFIX_MODELS`` for its first wrong answer, beginning at ``suspects``.

    Return None if no prefix is invalid at the header's level, or if ``max_events`` are spent, which do not
    limit transactions. The anomalies show their operations as the whole history has them. The ``known``
    anomalies, those of these very records, only save time.
    """
    if model in TRANSACTIONAL:
        return _wrong_transaction(records, model, suspects, known)
    # In a counter or a lock, almost any open operation excuses a wrong answer. Its failure would then end the
    # prefix, although it is innocent. So failed operations are left out, even while they are open.
    left_out = Outcome.FAIL if model in (COUNTER, Mutex.name) else None
    kept = [at for at, one in enumerate(records.operations) if one.outcome is not left_out]
    operations, keys = [records.operations[at] for at in kept], [records.keys[at] for at in kept]

    def check(prefix: list[Operation]) -> Verdict | None:
        nonlocal max_events
        max_events -= len(prefix) + sum(returned(one) < NEVER for one in prefix)
        if max_events <= 0:
            return None
        known = Records(prefix, records.header, keys[: len(prefix)])
        try:
            verdict, _facts = check_records(known, model, CheckOptions(max_events * STEPS_PER_EVENT), "")
        except HistoryError:  # two requests add one element, and neither has failed yet
            return None
        max_events -= verdict.steps // STEPS_PER_EVENT
        return verdict if max_events > 0 else None

    if (found := search_prefixes(operations, check, suspects=suspects)) is None:
        return None
    whole = {unanswered(one): one for one in operations if returned(one) > returned(found.last)}
    anomalies = [one.converted(lambda cut: whole.get(cut, cut)) for one in found.verdict.anomalies]
    return found._replace(verdict=found.verdict._replace(anomalies=tuple(anomalies)))


def _wrong_transaction(
    records: Records, model: str, suspects: Sequence[Operation], known: Sequence[Anomaly]
) -> Prefix | None:
    level, since = claimed_level(records, ""), -NEVER
    # Serial lists need no search of orders. If they have only cycles, no prefix has any other anomaly.
    if model == LIST_APPEND and level.is_serial:
        since = min((one.since if isinstance(one, CycleAnomaly) else -NEVER for one in known), default=-NEVER)

    def check(part: list[Operation]) -> Verdict | None:
        try:
            isolation = isolation_of(records._replace(operations=part), model, WRITE_ORDER_STEPS, "", level)
        except HistoryError:  # two transactions write one value, and neither has failed yet
            return None
        return at_level(level, isolation)

    def explain(part: list[Operation]) -> Verdict:
        """Check the weaker levels too, which show the gravest anomaly."""
        return at_level(level, isolation_of(records._replace(operations=part), model, WRITE_ORDER_STEPS, ""))

    return first_wrong_transaction(
        records.operations, write_verb(model), suspects, check, explain, since=since
    )
