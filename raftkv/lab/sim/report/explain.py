"""Failure reports: one plain sentence, what the check saw, and the events that bear on it.

A step is called the first wrong one only if a check rejected that very step. Other checks see a symptom.
"""

import traceback
from collections.abc import Iterable, Sequence
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

import raftkv
from raftkv.errors import RaftKvError
from raftkv.lab.invariants.ledger import Received, Started, Step
from raftkv.lab.invariants.rules import RuleViolated
from raftkv.lab.rafttest.playback import Playback
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.report.failure_trace import (
    MAX_VALUE_CHARS,
    FailureTrace,
    Note,
    ServedRequest,
    StepTrace,
    TimedStep,
    TracedOperation,
    describe_entry,
    describe_role,
    short,
)
from raftkv.lab.sim.report.timeline import event_text
from raftkv.lab.sim.run import Result, run_scenario
from raftkv.lab.sim.scenario import Scenario, member_name
from raftkv.lab.sim.search.core_tier import run_schedule
from raftkv.lab.sim.world import limits
from raftkv.lab.sim.world.members import CoreFactory
from raftkv.lab.user_classes import LIBRARIES
from raftkv.lab.workloads.port import is_definite
from raftkv.raft import make_core

MAX_FRAMES = 4
MAX_NOTES = 12

RECENT_SECONDS = 3.0
"""A fault is reported if it was active this recently."""

NOTES_PER_TOPIC = {"election": 2, "configuration": 2, "heal": 1}
"""How many of the latest notes are reported whichever member they concern. Otherwise: one per member."""

_PACKAGE = Path(raftkv.__file__).parent


WRONG_STEP = "first wrong step"
SYMPTOM = "the members when the check failed"
WRONG_ANSWER = "first wrong answer"
EXCEPTION = "where it stopped"


class Cause(NamedTuple):
    """The evidence for a failure: a heading, its time, its lines, and the members and index involved."""

    heading: str
    at: float
    lines: list[str]
    members: list[str]
    entry: int = 0


def explain(scenario: Scenario, result: Result, make: CoreFactory = make_core) -> list[str]:
    """Repeat a failed run, and return the lines that lead from its failure to the cause.

    They follow ``headline`` and the failure's detail. There are none if the run does not fail the same way
    again, as with a core that is not deterministic.
    """
    trace = FailureTrace(range(0) if result.at_end else None)
    if run_scenario(scenario, make, trace.follow).check != result.check:
        return []
    if result.at_end:
        with limits.applied(scenario.options):  # some limits are part of the state machine
            causes = [_diverged(trace, scenario, make), _failed_but_applied(trace)]
        earlier = [one for one in causes if one is not None and one.at <= result.failed_at]
        cause = min(earlier, key=attrgetter("at")) if earlier else _wrong_answer(trace, result)
    elif result.check.startswith("liveness") or result.check == "progress":
        cause = _stuck(trace, result)
    else:
        cause = _failed_step(trace, result)
    return _lines(cause, trace, "{:.3f} s")


def explain_schedule(commands: Sequence[str], result: Result, make: CoreFactory = make_core) -> list[str]:
    """Like ``explain``, for the commands of a failed core-only schedule. Times are command numbers."""
    now, errors = 1, []
    history = StepTrace(lambda: now)

    def play(playback: Playback) -> None:
        nonlocal now
        playback.group.tracer = history
        for number, member in playback.group.members.items():
            history.stepped(Step(number, None, Started(member.disk.hard_state, ()), member.status, (), ()))
        for command in commands[1:]:
            now += 1
            try:
                playback.do(command)
            except Exception as error:
                errors.append(error)
                raise

    if run_schedule(commands[0], play, make)[0].check != result.check or not errors:
        return []
    steps, members = history.steps, _members_of(result)
    if isinstance(errors[0], RuleViolated):
        heading, lines = WRONG_STEP, _describe_step(_last_call(steps))
        members += _senders(steps[-1])
    else:
        latest = {one.step.node_id: one for one in steps}
        heading, lines = (EXCEPTION, _frames(errors[0])) if result.facts.is_exception else (SYMPTOM, [])
        lines += [
            f"n{number} is {describe_role(step.after)}, with last index {last}"
            for number, (_, step, _, last) in latest.items()
        ]
    cause = Cause(heading, now, [f"the command: {commands[-1]}", *lines], members, result.facts.log_index)
    return _lines(cause, history, "step {:g}")


def _lines(cause: Cause, history: StepTrace, time_format: str) -> list[str]:
    lines = [f"{cause.heading}, at {time_format.format(cause.at)}:", *(f"  {line}" for line in cause.lines)]
    notes = sorted(
        [*_related(history.notes, cause), *_history_of_entry(history, cause)], key=attrgetter("at")
    )
    if notes:
        lines.append("what led to it:")
    return lines + [
        f"  {time_format.format(one.at):>9}  {f'{one.member} {one.text}'.strip()}" for one in notes
    ]


def _senders(timed: TimedStep) -> list[str]:
    event = timed.step.event
    return [member_name(event.message.source)] if isinstance(event, Received) else []


def _members_of(result: Result) -> list[str]:
    return [member_name(number) for number in result.facts.members]


# ---------------------------------------------------------------- failures during the run


def _failed_step(trace: FailureTrace, result: Result) -> Cause:
    """Describe the last step of the member that failed, and where its exception came from."""
    members, facts = _members_of(result), result.facts
    steps = [one for one in trace.steps if not members or member_name(one.step.node_id) == members[0]]
    if result.check == "disruption":
        steps = [one for one in steps if one.step.before and one.step.before.leader != one.step.after.leader]
    is_core_step = result.check.startswith("rule ") or result.check in ("disruption", "sent before durable")
    if steps and is_core_step:
        heading = WRONG_STEP if facts.is_wrong_step else "the step in which it lost its leadership"
        lines = _describe_step(_last_call(steps))
        return Cause(heading, steps[-1].at, lines, members + _senders(steps[-1]), facts.log_index)
    lines = []
    if trace.errors and (facts.is_exception or result.check in ("loose end", "callback")):
        lines += _frames(trace.errors[0])
    if wrong := [one for one in trace.operations if one.outcome == "wrong"]:
        lines += _describe_operation(trace, wrong[0])
    lines += [f"{name} {trace.states[name]}" for name in members if name in trace.states]
    lines += _describe_facts(trace, result)
    heading = SYMPTOM
    if facts.is_wrong_step:
        heading = WRONG_STEP
    elif facts.is_exception:
        heading = EXCEPTION
    return Cause(heading, result.failed_at, lines or [result.detail], members, facts.log_index)


def _describe_facts(trace: FailureTrace, result: Result) -> list[str]:
    """Describe the call, the committed entry and the revision that a failure is about."""
    facts, lines = result.facts, []
    with limits.applied(trace.world.scenario.options):  # some limits are part of the state machine
        history = history_of(trace.world)
    if facts.call in trace.calls:
        lines += _describe_call(trace.calls[facts.call])
    if 0 < facts.log_index <= len(history.entries):
        lines.append(describe_entry(history.entries[facts.log_index - 1]))
    if index := history.index_of.get(facts.revision):
        lines.append(f"revision {facts.revision} was made by {describe_entry(history.entries[index - 1])}")
    return lines


def _frames(error: BaseException) -> list[str]:
    """Return the innermost frames of an exception that are in raftkv or in a custom core."""
    lines = []
    for frame in traceback.extract_tb(error.__traceback__):
        path = Path(frame.filename)
        if path.is_relative_to(_PACKAGE):
            path = path.relative_to(_PACKAGE.parent)
            if path.parts[1:3] in (("lab", "sim"), ("lab", "invariants"), ("lab", "rafttest")):
                continue
        elif frame.filename.startswith(LIBRARIES) or "site-packages" in path.parts:
            continue
        lines.append(f"  {path}:{frame.lineno} in {frame.name}: {frame.line}")
    return [f"{type(error).__name__} was raised here, innermost call first:", *lines[::-1][:MAX_FRAMES]]


def _last_call(steps: Sequence[TimedStep]) -> TimedStep:
    """Return the last step, with the state from before its call: a call's Ready is a step of its own."""
    last = first = steps[-1]
    for one in reversed(steps):
        if one.step.event is not last.step.event:
            break
        first = one
    return last._replace(step=last.step._replace(before=first.step.before), last_before=first.last_before)


def _describe_step(timed: TimedStep) -> list[str]:
    """Describe a step of a core: its input, the changes of state, and the messages sent."""
    step = timed.step
    before, after = step.before or step.after, step.after
    what = f"receives {short(step.event.message)}" if isinstance(step.event, Received) else event_text(step)
    lines = [f"{member_name(step.node_id)}, {describe_role(before)}: {what}"]
    pairs = {
        "role": (before.role.value, after.role.value),
        "term": (before.term, after.term),
        "vote": (member_name(before.vote) or "none", member_name(after.vote) or "none"),
        "last index": (timed.last_before, timed.last_after),
        "synced index": (before.durable_index, after.durable_index),
        "commit index": (before.commit_index, after.commit_index),
    }
    state = [f"{name} {old}" + (f" -> {new}" if new != old else "") for name, (old, new) in pairs.items()]
    lines.append(f"{', '.join(state)}; synced term {after.durable_term}")
    if after.peers:
        matches = ", ".join(f"n{number} {peer.match_index}" for number, peer in after.peers.items())
        lines.append(f"matchIndex {matches}; voters {' '.join(map(member_name, after.configuration.voters))}")
    tail = range(max(after.log.first_index - 1, after.log.last_index - 3, 1), after.log.last_index + 1)
    if after.log.last_index == timed.last_after:  # the log is a live view
        lines.append(f"its log ends with {', '.join(f'{one} (term {after.log.term(one)})' for one in tail)}")
    if applied := [entry.index for ready in step.effects for entry in ready.committed]:
        lines.append(f"passes on entries to be applied: {short(applied)}")
    reads = [read.index for ready in step.effects for read in ready.reads]
    lines += [f"releases a read at index {index}" for index in reads[:1]]
    return lines + [f"sends {short(message)}" for message in step.sent[:2]]


def _stuck(trace: FailureTrace, result: Result) -> Cause:
    """Describe what each member is waiting for, and since when the first one named has not moved."""
    members = _members_of(result) or list(trace.states)
    lines = [f"{name} {state}" for name, state in trace.states.items()]
    moves = [
        one
        for one in trace.steps
        if member_name(one.step.node_id) == members[0]
        and (before := one.step.before) is not None
        and (before.role, before.term, before.commit_index)
        != (one.step.after.role, one.step.after.term, one.step.after.commit_index)
    ]
    if moves:
        lines.append(f"the role, term and commit index of {members[0]} last changed at {moves[-1].at:.3f} s")
    return Cause(SYMPTOM, result.failed_at, lines + _unserved(trace, result), members)


def _unserved(trace: FailureTrace, result: Result) -> list[str]:
    """Describe the request that was refused or not answered, if that is what the check found."""
    if not result.check.endswith(("requests", "clients", "last words")):
        return []
    failed = [
        one for one in trace.calls.values() if one.error or one.ended is None or one.ended > result.failed_at
    ]
    if named := trace.calls.get(result.facts.call):
        failed = [named]
    else:
        failed = [one for one in failed if one.begun >= (trace.world.healed_at or 0.0)]
    if not failed:
        return []
    call = next((one for one in reversed(failed) if one.error), failed[-1])
    is_refused = call.error is not None and (call.ended or 0.0) <= result.failed_at
    outcome = f"failed with {type(call.error).__name__}: {call.error}" if is_refused else "got no answer"
    outcome = outcome.removesuffix(": ")
    others = "" if named else f"; {len(failed)} requests have failed since the faults ended"
    return [f"the request {short(call.message)} to {call.member} at {call.begun:.3f} s {outcome}{others}"]


# ---------------------------------------------------------------- failures of the final checks


def _diverged(trace: FailureTrace, scenario: Scenario, make: CoreFactory) -> Cause | None:
    """Describe the first state of a member that the committed log does not explain."""
    if (found := trace.divergence) is None:
        return None
    closer = FailureTrace(range(found.previous + 1, found.applied + 1))
    run_scenario(scenario, make, closer.follow)
    at, member, index, previous, difference = closer.divergence or found
    lines = [f"the state of {member} first differs from the model at index {index}: {difference}"]
    if previous == index - 1:
        lines.append(f"it had just applied {describe_entry(trace.world.observer.ledger.committed[previous])}")
    return Cause(WRONG_STEP if previous == index - 1 else "first wrong state", at, lines, [member])


def _failed_but_applied(trace: FailureTrace) -> Cause | None:
    """Describe the first write that returned a definite error but still changed the store."""
    failed = [
        one for one in trace.calls.values() if isinstance(one.error, RaftKvError) and is_definite(one.error)
    ]
    history = history_of(trace.world)
    for index, write in history.writes.items():
        if isinstance(write.result, type):
            continue
        entry, request = history.entries[index - 1], write.command.request
        for call in failed:
            if call.message == request and sum(one.message == request for one in trace.calls.values()) == 1:
                lines = [f"{call.member} reported that a write had failed, but it took effect"]
                lines += [*_describe_call(call), f"it is committed as {describe_entry(entry)}"]
                return Cause(WRONG_ANSWER, call.ended or 0.0, lines, [call.member], entry.index)
    return None


def _wrong_answer(trace: FailureTrace, result: Result) -> Cause:
    """Describe the request at which the checker found the anomaly."""
    lines, members = [], _members_of(result)
    seen = [one for one in trace.operations if result.failed_at in (one.ended, one.begun)]
    if result.facts.client:
        seen = [one for one in seen if one.client == f"c{result.facts.client}"]
    if len(seen) == 1:  # clients often act at the same instant, and a guess would accuse an innocent one
        lines += _describe_operation(trace, seen[0])
        members.insert(0, seen[0].via)
    lines += [line for line in _describe_facts(trace, result) if line not in lines]
    lines.append("no sampled state of a member differed from the model")
    return Cause("where the check noticed it (the cause may be earlier)", result.failed_at, lines, members)


def _describe_operation(trace: FailureTrace, operation: TracedOperation) -> list[str]:
    words = " ".join(operation.words)[:MAX_VALUE_CHARS]
    last = [line for call in trace.calls_of(operation)[-1:] for line in _describe_call(call)]
    return [f"{operation.client} ran '{words}' at {operation.via} from {operation.begun:.3f} s", *last]


def _describe_call(call: ServedRequest) -> list[str]:
    sender = f" from c{call.client}" if call.client else ""
    arrival = f"{call.member} received {short(call.message)}{sender} at {call.begun:.3f} s"
    if call.state is None:
        return [f"{arrival}, and has not answered"]
    error = call.error
    answer = f"{type(error).__name__}: {error}" if isinstance(error, RaftKvError) else short(call.response)
    return [
        f"{arrival}, when the cluster had committed index {call.committed}",
        f"it answered at {call.ended:.3f} s as {describe_role(call.state)}, with commit index "
        f"{call.state.commit_index} and applied index {call.state.applied_index}",
        f"the answer: {answer}",
    ]


# ---------------------------------------------------------------- the events that bear on a failure


def _related(notes: Iterable[Note], cause: Cause) -> list[Note]:
    """Return the latest notes about the members involved, the latest elections, and the recent faults."""
    found: dict[tuple[str, str], list[Note]] = {}
    for note in notes:
        if note.at > cause.at or (note.topic == "exit" and note.at == cause.at):
            continue
        if note.topic == "fault":
            named = note.targets
            if note.until >= cause.at - RECENT_SECONDS and (not named or {*named} & {*cause.members}):
                found.setdefault(("fault", ""), []).append(note)
        elif note.topic in NOTES_PER_TOPIC:
            found.setdefault((note.topic, ""), []).append(note)
        elif note.member in cause.members[:2]:
            found.setdefault((note.topic, note.member), []).append(note)
    counts = {**NOTES_PER_TOPIC, "fault": 3}
    latest = [note for (topic, _), some in found.items() for note in some[-counts.get(topic, 1) :]]
    return sorted(latest, key=lambda note: (note.member in cause.members[:1], note.at))[-MAX_NOTES:]


def _history_of_entry(history: StepTrace, cause: Cause) -> list[Note]:
    """Return notes on which leaders appended an entry at the index involved, and which committed it."""
    notes, index, is_committed = [], cause.entry, False
    if not index:
        return []
    for at, step, last_before, last_after in history.steps:
        before, after, name = step.before, step.after, member_name(step.node_id)
        if before is None or at > cause.at:
            continue
        if after.leader == step.node_id and last_before < index <= last_after:
            notes.append(Note(at, "entry", name, f"appended entry {index} as leader of term {after.term}"))
        if not is_committed and before.commit_index < index <= after.commit_index:
            is_committed = True
            notes.append(
                Note(at, "entry", name, f"was first to commit entry {index}, as {describe_role(after)}")
            )
    return notes[-3:]
