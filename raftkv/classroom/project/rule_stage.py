"""Runs a stage's situations against a program, and describes the first failure."""

import asyncio
import json
from collections.abc import Sequence
from functools import partial
from itertools import count
from pathlib import Path
from typing import NamedTuple

from raftkv.classroom.project.causes import with_cause
from raftkv.classroom.project.errors import NoVerdict
from raftkv.classroom.project.lateness import MAX_STALLED_SHARE
from raftkv.classroom.project.peers import Interrupted, Peers, Program, Suspected, playing
from raftkv.classroom.project.situations import Situation
from raftkv.classroom.project.slots import Slots
from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import ChaosViolation
from raftkv.lab.chaos.systems.maelstrom.node import Log
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import Reply, Sent
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken

REPORT = "report.txt"

MAX_INTERRUPTIONS, STRIKES = 12, 3
"""A node fails after its timer has spoiled this many attempts, or after this many suspicions.

Only attempts count in which the grader was on time.
"""

MAX_LATE_ATTEMPTS, MAX_LATE_ATTEMPTS_AT_ONCE = 15, 2
"""Attempts that the grader's own lateness may spoil: alone, and before that beside other situations."""

SHOWN_LINES, SAVED_LINES = 12, 300
"""A failure shows this many messages on the terminal, and this many in the report."""


class Late(NoVerdict):
    """The grader was late in every attempt at a situation."""


class Outcome(NamedTuple):
    """The end of a situation. ``error`` is None if it passed. The last round began at ``round_start``.

    ``seconds`` covers all attempts, and ``repeats`` has the reason why each but the last was repeated.
    ``with_cause`` is the error with the cause that it has if every move of the situation is needed.
    """

    situation: Situation
    error: RaftKvError | None
    transcript: Sequence[Sent | str]
    round_start: int
    remarks: Sequence[str]
    stderr: Path
    was_tested: bool
    seconds: float
    repeats: Sequence[str]
    with_cause: RaftKvError | None


async def play(
    situation: Situation, program: Program, path: Path, max_late: int = MAX_LATE_ATTEMPTS
) -> Outcome:
    """Play a situation, on a new node for each attempt. ``path`` gets the last node's stderr.

    A failure that depends on time counts only if the grader was on time in that attempt.

    An attempt is repeated, up to a limit each, if it fails while the grader is late, if unlucky timing could
    explain the violation (``Suspected``), or if the node's timer fires too soon (``Interrupted``).
    """
    late_attempts = suspicions = interruptions = 0
    clock = asyncio.get_running_loop().time
    first_begun = clock()
    endings: list[str] = []
    error: RaftKvError | None
    while True:
        is_last = interruptions >= MAX_INTERRUPTIONS - STRIKES  # leaves room for STRIKES suspicions
        begun = clock()
        peers, error = await _attempt(situation, program, path, is_last=is_last)
        endings.append(str(error))
        if error and _was_late(error, peers, begun):
            late_attempts += 1
            if late_attempts < max_late:
                continue
            error = Late(f"the machine is too busy: the grader was late in {late_attempts} attempts")
        elif isinstance(error, Suspected):
            suspicions += 1
            if suspicions < STRIKES:
                continue
        elif isinstance(error, Interrupted):
            interruptions += 1
            if interruptions < MAX_INTERRUPTIONS:
                continue
            text = f"{error} too soon in {interruptions} attempts, in which the grader was on time"
            error = ChaosViolation("progress", f"{text}; is its election timeout too short?")
        break
    if error and situation.only_round:
        situation = situation.only_round(peers.round)
    return Outcome(
        situation,
        error,
        peers.transcript,
        peers.round_start,
        peers.remarks,
        path,
        peers.was_tested,
        seconds=clock() - first_begun,
        repeats=endings[:-1],
        with_cause=with_cause(error, peers) if isinstance(error, Broken) else error,
    )


async def _attempt(
    situation: Situation, program: Program, path: Path, *, is_last: bool
) -> tuple[Peers, RaftKvError | None]:
    """Play a situation once, on a new node. Return its peers, and the error that ended it or None."""
    stderr = Log(path)
    try:
        async with playing(program, stderr, situation.size) as peers:
            peers.is_last_attempt = is_last
            await peers.start()
            await situation.script(peers)
            await peers.wait(lambda: True, 0)  # raises a failure that came after the script's last wait
    except (Broken, ChaosViolation, Interrupted, NoVerdict) as error:
        return peers, error
    finally:
        stderr.close()
    return peers, None


def _was_late(error: RaftKvError, peers: Peers, begun: float) -> bool:
    """Return whether the grader's own lateness can explain the error of an attempt."""
    lateness = peers.program.lateness
    if peers.was_flooded:  # then the node has made the grader late
        return False
    if isinstance(error, Suspected | Interrupted):
        return lateness.stalled_seconds(begun) > 0
    if isinstance(error, Broken) and error.check == "progress":
        return lateness.stalled_share(min(peers.program.timeout, peers.clock() - begun)) > MAX_STALLED_SHARE
    return False


async def play_all(situations: Sequence[Situation], program: Program, out: Path) -> list[Outcome]:
    """Return the outcomes up to the first failure, and write the report. Later ones could be its effects."""
    outcomes = await _play_together(situations, program, out)
    for position, outcome in enumerate(outcomes):
        if isinstance(outcome.error, Late):  # the other situations may have kept the grader busy
            outcomes[position] = await play(situations[position], program, outcome.stderr)
        if outcomes[position].error:
            failure = await _smallest(outcomes[position], situations[position], program, out)
            outcomes = [*outcomes[:position], failure]
            break
    (out / REPORT).write_text(_report(outcomes), encoding="utf-8", errors="backslashreplace")
    return outcomes


async def _play_together(situations: Sequence[Situation], program: Program, out: Path) -> list[Outcome]:
    """Play the situations concurrently. Return their outcomes in order, up to the first real failure."""
    slots = Slots(program.lateness)

    async def in_turn(number: int, situation: Situation) -> Outcome:
        stderr = out / "logs" / f"situation-{number}.log"
        return await slots.run(partial(play, situation, program, stderr, MAX_LATE_ATTEMPTS_AT_ONCE))

    tasks = [
        asyncio.create_task(in_turn(number, situation)) for number, situation in enumerate(situations, 1)
    ]
    outcomes = []
    try:
        for task in tasks:
            outcome = await task
            outcomes.append(outcome)
            if outcome.error and not isinstance(outcome.error, Late):
                break
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    return outcomes


async def _smallest(outcome: Outcome, played: Situation, program: Program, out: Path) -> Outcome:
    """Shrink a failure: return the outcome with the fewest moves that still fails.

    ``played`` is the situation that failed. Only a single order of moves gets the error that names a cause
    (``with_cause``). A lack of progress is not shrunk, because it takes too long to repeat.
    """
    if not _is_unsafe(outcome) or not (played.shorter or played.only_round):
        return outcome
    # A situation with several rounds first tries the failing round alone. Whenever a candidate fails too,
    # the search goes on with the orders that lack one of its moves.
    is_single_order = played.shorter is not None
    candidates = list(played.shorter()) if played.shorter else [outcome.situation]
    numbers = count(1)
    while candidates:
        again = await play(candidates.pop(0), program, out / "logs" / f"shorter-{next(numbers)}.log")
        if _is_unsafe(again):
            assert again.situation.shorter is not None, "it is one order of moves"
            outcome = again
            candidates = list(again.situation.shorter())
            is_single_order = True
    return outcome._replace(error=outcome.with_cause) if is_single_order else outcome


def _is_unsafe(outcome: Outcome) -> bool:
    return isinstance(outcome.error, Broken) and outcome.error.check == "safety"


def describe(outcome: Outcome) -> str:
    """Return what went wrong, in which situation, and the few messages that show it."""
    error, situation = outcome.error, outcome.situation
    lines = [str(error), f"situation, in a cluster of {situation.size}: {situation.text}"]
    if isinstance(error, NoVerdict):
        return "\n".join(lines)
    messages = outcome.transcript[outcome.round_start :]
    if isinstance(error, Broken) and error.evidence:
        messages = in_order(error.evidence, outcome.transcript)
    return "\n".join(lines + listed(messages, tested="n1"))


def in_order(evidence: Sequence[Sent | str], transcript: Sequence[Sent | str]) -> list[Sent | str]:
    """Return the evidence in the order of the transcript, with the transcript's notes."""
    wanted = {id(one) for one in evidence}
    return [one for one in transcript if id(one) in wanted or isinstance(one, str)]


def listed(messages: Sequence[Sent | str], tested: str = "") -> list[str]:
    """Return the last messages as indented lines.

    The requests of the node ``tested`` go to many peers and are repeated. Equal ones share a line, and so do
    equal replies to them, until a client or a peer sends it a request. A reply that is delivered again never
    shares the line of its first delivery.
    """
    groups: dict[object, list[Sent | str]] = {}  # the messages that share each line
    last_input = -1  # the position of the last note or request to the node; no line spans it
    for position, message in enumerate(messages):
        if isinstance(message, Sent) and _is_routine(message, tested):
            groups.setdefault((last_input, message.words), []).append(message)
            continue
        groups[position] = [message]
        if isinstance(message, str) or message.dest == tested:
            last_input = position
    texts = [_line(group) for group in groups.values()]
    if len(texts) > SHOWN_LINES + 1:
        # Repeated replies are a likely cause, so the last two are shown even if they came earlier.
        repeats = [_line(group) for group in groups.values() if _is_repeat(group[0])]
        last = texts[-SHOWN_LINES:]
        texts = ["...", *[text for text in repeats[-2:] if text not in last], *last]
    return [f"  {text}" for text in texts]


def _is_routine(sent: Sent, tested: str) -> bool:
    """Return whether a message is a request of the tested node, or a reply to one."""
    if isinstance(sent.rpc, Reply):
        return sent.dest == tested
    return sent.rpc is not None and sent.src == tested


def _is_repeat(message: Sent | str) -> bool:
    return isinstance(message, Sent) and message.is_repeat


def _line(group: Sequence[Sent | str]) -> str:
    """Format a note, or equal messages as one line, such as ``n1 -> n2, n3: request_vote term=2``."""
    sent = [one for one in group if isinstance(one, Sent)]
    if not sent:
        return f"({group[0]})"
    sources, dests = sorted({one.src for one in sent}), sorted({one.dest for one in sent})
    text = f"{', '.join(sources)} -> {', '.join(dests)}: {sent[0].words}"
    if isinstance(sent[0].rpc, Reply) and len(sources) == 1 and len(sent) > 1:
        text += f" ({len(sent)} times)"
    return text


def _report(outcomes: Sequence[Outcome]) -> str:
    """Return the text of the report file: a line for each situation, and the details of a failure."""
    lines = []
    for number, outcome in enumerate(outcomes, 1):
        status = "NOT passed" if outcome.error else "passed"
        lines.append(f"{number}. {status}: {outcome.situation.text} ({outcome.seconds:.1f} s)")
        lines += [f"   repeated, because {reason}" for reason in outcome.repeats]
    if (last := outcomes[-1]).error:
        lines += [
            "",
            describe(last),
            "",
            f"The node's stderr: {last.stderr}",
            "",
            "The last messages in full:",
        ]
        lines += [
            one if isinstance(one, str) else f"{one.src} -> {one.dest}: {json.dumps(one.body)[:2000]}"
            for one in last.transcript[-SAVED_LINES:]
        ]
    return "\n".join(lines) + "\n"
