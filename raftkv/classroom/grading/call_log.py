"""Records the calls of a student's methods during a random run, with their outcomes, as text.

It runs in the sandbox for a submission, and in the grader for the reference solution.
"""

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from functools import partial, wraps
from random import Random
from typing import Any, NamedTuple, get_args

from raftkv.classroom.answer import Answer, CallTracer
from raftkv.classroom.claims import cite
from raftkv.classroom.grading.remote import ADDRESS
from raftkv.classroom.script import Stage, play
from raftkv.classroom.script_check import ScriptCheck
from raftkv.lab.rafttest.describe import (
    describe_configuration,
    describe_entries,
    describe_message,
    describe_snapshot,
    name,
)
from raftkv.raft import Configuration, Entry, Message, Snapshot

MAX_CALLS = 300
"""Calls recorded per run; later ones are ignored. They must fit in one message."""

MAX_VALUE_CHARACTERS = 100
"""Characters shown of a value. A longer list shows its last items, because histories grow at the end."""

State = tuple[tuple[str, str], ...]
"""Attribute names with their formatted values."""


class Call(NamedTuple):
    """One call of a student's method. ``state`` is what it could read, and ``place`` where it returned."""

    step: int
    command: str
    member: str
    rule: str
    arguments: str
    state: State
    outcome: str
    place: str


class CallQuery(NamedTuple):
    """A request to record the methods ``rules`` and the attributes ``fields`` in the run of ``seed``.

    ``inverted`` is the number of a call whose boolean result is negated.
    """

    rules: tuple[str, ...]
    fields: tuple[str, ...]
    seed: int
    inverted: int | None = None


def record_calls(check: ScriptCheck, answer: Answer, query: CallQuery) -> tuple[str, tuple[Call, ...]]:
    """Run a random script on a correct answer. Return the violated property or "", and the calls."""
    recorder = _Recorder(check, answer, query)
    script, draw = (check.begin(query.seed),), partial(check.draw, Random(query.seed))
    failure = play(recorder.stage, script, answer.path, on_command=recorder.end_step, draw=draw)
    broken = f"{failure.claim.name} ({cite(failure.claim.section)}): {failure.detail}" if failure else ""
    return broken, tuple(recorder.calls)


class _Recorder:
    """Records calls to the student's methods, except those that the methods make to each other."""

    def __init__(self, check: ScriptCheck, answer: Answer, query: CallQuery) -> None:
        self.calls: list[Call] = []
        self._check, self._answer, self._query = check, answer, query
        self._watch = CallTracer(answer.path)
        self._lines: list[str] = []  # the harness's output
        self._steps = self._labelled = 0  # the steps so far, and the calls that have their step's number
        self._is_inside = False  # whether a recorded call is running

    def stage(self, begin: str) -> Stage:
        """Build the harness on a subclass whose methods record their calls."""
        code = self._check.code_of(self._answer)
        assert isinstance(code, type), "the answer has passed its check"
        rules = {
            rule: self._recorded(getattr(code, rule)) for rule in self._query.rules if hasattr(code, rule)
        }
        stage = self._check.stage(type(code.__name__, (code,), rules), begin)
        self._lines = stage.lines
        return stage

    def end_step(self, command: str, lines: Sequence[str]) -> None:
        """Label the calls since the previous step with this step's number and command."""
        self._steps += 1
        latest = self.calls[self._labelled :]
        self.calls[self._labelled :] = [one._replace(step=self._steps, command=command) for one in latest]
        self._labelled = len(self.calls)

    def _recorded(self, rule: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap a student's method so that it records its arguments, the state before it, and its outcome."""

        @wraps(rule)
        def call(this: Any, *arguments: Any) -> Any:
            """Call the student's method ``rule`` and record the call, unless it is nested in another."""
            if self._is_inside or len(self.calls) == MAX_CALLS:
                return rule(this, *arguments)
            shown_arguments = ", ".join(format_value(value) or type(value).__name__ for value in arguments)
            before = self._state(this)
            first_line = len(self._lines)
            outcome: list[str] = []
            self._is_inside = True
            try:
                with self._watch:
                    result = rule(this, *arguments)
                # The query may ask to negate one call's result, to find out what that breaks.
                if len(self.calls) == self._query.inverted:
                    result = not result
                if result is not None:
                    outcome.append(f"it returned {format_value(result)}")
            except Exception as error:
                outcome.append(f"it raised {type(error).__name__}")
                raise
            finally:
                self._is_inside = False
                outcome += _changes(before, self._state(this))
                text = "; ".join([*outcome, *self._lines[first_line:]]) or "nothing changed"
                member = name(this.node_id) if hasattr(this, "node_id") else ""
                record = Call(
                    step=0,  # ``end_step`` fills in the step and the command
                    command="",
                    member=member,
                    rule=rule.__name__,
                    arguments=shown_arguments,
                    state=before,
                    outcome=text,
                    place=self._watch.place,
                )
                self.calls.append(record)
            return result

        return call

    def _state(self, this: Any) -> State:
        """Return the queried attributes of a student's object, except those without a useful text."""
        fields = (
            (field, format_value(getattr(this, field)))
            for field in self._query.fields
            if hasattr(this, field)
        )
        return tuple((field, value) for field, value in fields if value)


def _changes(before: State, after: State) -> Iterator[str]:
    return (f"{field} became {value}" for field, value in after if (field, value) not in before)


def format_value(value: Any) -> str:
    """Format a value for a question. Return "" if it has only a default ``repr``."""
    match value:
        case Configuration():
            text = describe_configuration(value)
        case Snapshot():
            text = describe_snapshot(value)
        case Enum():
            text = str(value.value)
        case [Entry(), *_]:
            text = describe_entries(value)
        case _:
            text = describe_message(value) if isinstance(value, get_args(Message)) else repr(value)
    if ADDRESS.search(text):
        return ""
    if len(text) > MAX_VALUE_CHARACTERS and isinstance(value, list):
        return f"[..., {', '.join(map(repr, value[-3:]))}]"
    return text if len(text) <= MAX_VALUE_CHARACTERS else f"{text[:MAX_VALUE_CHARACTERS]}..."
