"""What a student's rules were asked in a random run, and what came of it.

Played in the box with a submission, and outside of it with the solution. All is told as text.
"""

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from functools import wraps
from typing import Any, NamedTuple, get_args

from raftkv.classroom.answer import Answer, Watch
from raftkv.classroom.grading.far import ADDRESS
from raftkv.classroom.grading.scripts import play_seed
from raftkv.classroom.script import Stage
from raftkv.classroom.script_check import ScriptCheck
from raftkv.lab.rafttest.describe import (
    describe_configuration,
    describe_entries,
    describe_message,
    describe_snapshot,
    name,
)
from raftkv.raft import Configuration, Entry, Message, Snapshot

MOST_CALLS = 300
"""Of a run; they go through the pipe in one message."""

MOST_LETTERS = 100
"""Of a value; of a longer list its end is shown, as histories grow there."""

State = tuple[tuple[str, str], ...]
"""Names and values."""


class Call(NamedTuple):
    """A rule was asked in a step of a run. ``state``: what it could look at; ``place``: where it answered."""

    step: int
    command: str
    member: str
    rule: str
    arguments: str
    state: State
    outcome: str
    place: str


class Wanted(NamedTuple):
    """Which ``rules`` to listen to, in the run of which ``seed``; ``fields`` are the state that they go by.

    ``turned``: the number of a call that is to answer yes for no, or no for yes.
    """

    rules: tuple[str, ...]
    fields: tuple[str, ...]
    seed: int
    turned: int | None = None


def recall(check: ScriptCheck, answer: Answer, wanted: Wanted) -> tuple[str, tuple[Call, ...]]:
    """Play a random run with a right answer; return what broke, or "", and what its rules were asked."""
    recorder = _Recorder(check, answer, wanted)
    failure = play_seed(check, recorder.stage, wanted.seed, answer.path, told=recorder.end_step)
    broken = f"{failure.claim.name} ({failure.claim.section}): {failure.detail}" if failure else ""
    return broken, tuple(recorder.calls)


class _Recorder:
    """Listens to rules. What they ask each other is left out."""

    def __init__(self, check: ScriptCheck, answer: Answer, wanted: Wanted) -> None:
        self.calls: list[Call] = []
        self._check, self._answer, self._wanted = check, answer, wanted
        self._watch = Watch(answer.path)
        self._lines: list[str] = []
        self._steps = self._told = 0
        self._is_inside = False

    def stage(self, begin: str) -> Stage:
        """Set the stage for the same class, whose rules are listened to."""
        code = self._check.code_of(self._answer)
        assert isinstance(code, type), "it was right"
        rules = {
            rule: self._listen(getattr(code, rule)) for rule in self._wanted.rules if hasattr(code, rule)
        }
        stage = self._check.stage(type(code.__name__, (code,), rules), begin)
        self._lines = stage.lines
        return stage

    def end_step(self, command: str, lines: Sequence[str]) -> None:
        """Note with which command the latest calls came."""
        self._steps += 1
        latest = self.calls[self._told :]
        self.calls[self._told :] = [one._replace(step=self._steps, command=command) for one in latest]
        self._told = len(self.calls)

    def _listen(self, rule: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(rule)
        def call(this: Any, *arguments: Any) -> Any:
            if self._is_inside or len(self.calls) == MOST_CALLS:
                return rule(this, *arguments)
            asked = ", ".join(shown(one) or type(one).__name__ for one in arguments)
            before, told, outcome = self._state(this), len(self._lines), list[str]()
            self._is_inside = True
            try:
                with self._watch:
                    result = rule(this, *arguments)
                if len(self.calls) == self._wanted.turned:
                    result = not result
                outcome += [f"it returned {shown(result)}"] if result is not None else []
            except Exception as error:
                outcome.append(f"it raised {type(error).__name__}")
                raise
            finally:
                self._is_inside = False
                outcome += _changes(before, self._state(this))
                text = "; ".join([*outcome, *self._lines[told:]]) or "nothing changed"
                member = name(this.node_id) if hasattr(this, "node_id") else ""
                self.calls.append(Call(0, "", member, rule.__name__, asked, before, text, self._watch.place))
            return result

        return call

    def _state(self, this: Any) -> State:
        fields = (
            (field, shown(getattr(this, field))) for field in self._wanted.fields if hasattr(this, field)
        )
        return tuple((field, value) for field, value in fields if value)


def _changes(before: State, after: State) -> Iterator[str]:
    return (f"{field} became {value}" for field, value in after if (field, value) not in before)


def shown(value: Any) -> str:
    """Return a value as a reader wants it, or "" if there is nothing to see."""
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
    if len(text) > MOST_LETTERS and isinstance(value, list):
        return f"[..., {', '.join(map(repr, value[-3:]))}]"
    return text if len(text) <= MOST_LETTERS else f"{text[:MOST_LETTERS]}..."
