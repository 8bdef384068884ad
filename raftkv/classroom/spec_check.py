"""Runs an answer in every state of a specification, and builds the report for the smallest that fails."""

from collections.abc import Callable, Mapping
from contextlib import nullcontext, redirect_stdout
from functools import cache
from io import StringIO
from pathlib import Path
from typing import Any, NamedTuple

from raftkv.classroom.answer import CallTracer, no_endless_call
from raftkv.classroom.blame import Blame
from raftkv.classroom.card import Card
from raftkv.classroom.claims import CONTRACT, PURE, RETURNS, WRITTEN, Claim
from raftkv.classroom.core_stage import as_claims
from raftkv.classroom.script import Failure, failure_from, no_breakpoint
from raftkv.classroom.spec import Spec, State
from raftkv.classroom.spec.states import describe

TRACED_STATES = 20
"""States of each specification that are checked for impure calls. Tracing them all would be too slow."""

MAX_PRINTED_LINES = 6
"""Lines of the student's output that a report shows. Earlier ones are left out."""


class Outcome(NamedTuple):
    """How many states of a specification passed, and the first that did not."""

    spec: Spec
    passed: int
    state: State | None = None
    failure: Failure | None = None


def states_of(spec: Spec) -> tuple[State, ...]:
    """Return the states of a specification."""
    return _enumerated(spec.states)


@cache
def _enumerated(states: Callable[[], Any]) -> tuple[State, ...]:
    return tuple(states())


def observe(spec: Spec, code: Any, state: State) -> dict[str, Any]:
    """Run the student's class in a state. Raises Broken if an assertion of the core fails."""
    with as_claims():
        return spec.run(code, state)


def judge(spec: Spec, state: State, seen: Mapping[str, Any], claims: Mapping[str, Claim]) -> Failure | None:
    """Return the failure that the observed values show, or None."""
    if (mismatch := spec.mismatch(state, seen)) is None:
        return None
    if mismatch.claim == WRITTEN.name:
        return Failure(WRITTEN, f"{mismatch}.", "", ())
    return Failure(
        claims[mismatch.claim],
        f"{mismatch}.",
        place="",
        script=(),
        expected=f"{mismatch.expected}.",
        state=describe(state, spec.method),
        field=mismatch.field,
    )


def failure_in(spec: Spec, state: State, error: BaseException, path: Path) -> Failure:
    """Return the failure for an exception from ``observe``."""
    failure = failure_from(error, (), path)
    return failure if failure.claim == WRITTEN else failure._replace(state=describe(state, spec.method))


def run_spec(
    spec: Spec, code: type, path: Path, claims: Mapping[str, Claim], *, counts: bool = True
) -> Outcome:
    """Run the student's class in each state, and return the first failure and the number that passed.

    Without ``counts``, stop at the first failure. A breach of the contract always ends the run, since it may
    be an endless loop. A sample of the states runs under a tracer, which detects impure calls.
    """
    states = states_of(spec)
    passed = 0
    first_failing = Outcome(spec, passed=0)
    tracer = CallTracer(path, strict=True)
    trace_every = max(1, len(states) // TRACED_STATES)
    with no_endless_call(path), no_breakpoint():
        for number, state in enumerate(states):
            try:
                with tracer if number % trace_every == 0 else nullcontext():
                    seen = observe(spec, code, state)
            except KeyboardInterrupt:
                raise
            except BaseException as error:  # noqa: BLE001 (student code can raise anything, even SystemExit)
                failure: Failure | None = failure_in(spec, state, error, path)
            else:
                failure = judge(spec, state, seen, claims)  # an exception here is a bug of ours
            if tracer.impure:
                lines = describe(state, spec.method)
                failure = Failure(PURE, f"{tracer.impure}.", tracer.impure_place, (), state=lines)
            if failure is None:
                passed += 1
                continue
            if first_failing.failure is None:
                first_failing = Outcome(spec, passed=0, state=state, failure=failure)
            if failure.claim.section == CONTRACT or not counts:
                break
    return first_failing._replace(passed=passed)


def card_for(outcome: Outcome, code: type, path: Path) -> Card:
    """Build the report for a failing state, with the line to blame and what the student printed."""
    spec, state, failure = outcome.spec, outcome.state, outcome.failure
    assert state is not None and failure is not None, "the outcome is a failure"
    method = spec.blames.get(failure.claim.name, spec.method)
    blame = Blame(path, failure.field, method, state.node)
    printed = StringIO()
    if failure.claim not in (RETURNS, PURE):  # repeat the call to trace it, unless it could block
        with redirect_stdout(printed), no_endless_call(path), no_breakpoint():
            try:
                with blame:
                    observe(spec, code, state)
            except KeyboardInterrupt:
                raise
            except BaseException:  # noqa: BLE001, S110 (the failure already describes it)
                pass
    prints = [f"printed: {line}" for line in printed.getvalue().splitlines()[-MAX_PRINTED_LINES:]]
    without_line = f"{path.name} {method}" if hasattr(code, method) else path.name
    place = failure.place or blame.place or without_line
    return Card(
        failure.claim, failure.detail, place, expected=failure.expected, state=(*failure.state, *prints)
    )
