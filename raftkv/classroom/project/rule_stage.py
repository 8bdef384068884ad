"""Runs a stage's situations against a program, and describes the first failure."""

import asyncio
import json
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from raftkv.classroom.project.dialect import Reply, Sent
from raftkv.classroom.project.peers import Interrupted, Program, Suspected, playing
from raftkv.classroom.project.rules import Broken
from raftkv.classroom.project.situations import Situation
from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import ChaosViolation
from raftkv.lab.chaos.systems.maelstrom.node import Log

REPORT = "report.txt"

NODES_AT_ONCE = 6
"""Situations that run at the same time. Most of them only wait for an election timeout."""

MAX_ATTEMPTS, STRIKES = 12, 3
"""A situation gets this many attempts. A suspicion counts after this many, unless an attempt passes."""

SHOWN_LINES, SAVED_LINES = 12, 300
"""A failure shows this many messages on the terminal, and this many in the report."""


class Outcome(NamedTuple):
    """The end of a situation. ``error`` is None if it passed, and ``Interrupted`` if there is no verdict."""

    situation: Situation
    error: RaftKvError | None
    transcript: Sequence[Sent | str]
    remarks: Sequence[str]
    stderr: Path
    was_tested: bool


async def play(situation: Situation, program: Program, path: Path) -> Outcome:
    """Play a situation, on a new node for each attempt. ``path`` gets the last node's stderr."""
    strikes = 0
    for attempt in range(1, MAX_ATTEMPTS + 1):
        stderr, error = Log(path), None
        try:
            async with playing(program, stderr, situation.size) as peers:
                peers.is_last_attempt = attempt >= MAX_ATTEMPTS - STRIKES
                await peers.start()
                await situation.script(peers)
        except (Broken, ChaosViolation, Interrupted) as raised:
            error = raised
        finally:
            stderr.close()
        strikes += isinstance(error, Suspected)
        if strikes == STRIKES or not isinstance(error, Suspected | Interrupted):
            break
    else:
        error = Interrupted(f"the node's timer spoiled {MAX_ATTEMPTS} attempts; is the machine overloaded?")
    return Outcome(situation, error, peers.transcript, peers.remarks, path, peers.was_tested)


async def play_all(situations: Sequence[Situation], program: Program, out: Path) -> list[Outcome]:
    """Return the outcomes up to the first failure, and write the report. Later ones could be its effects."""
    slots = asyncio.Semaphore(NODES_AT_ONCE)

    async def in_turn(number: int, situation: Situation) -> Outcome:
        async with slots:
            return await play(situation, program, out / "logs" / f"situation-{number}.log")

    tasks = [asyncio.create_task(in_turn(*one)) for one in enumerate(situations, 1)]
    outcomes = []
    try:
        for task in tasks:
            outcomes.append(await task)
            if outcomes[-1].error:
                break
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    (out / REPORT).write_text(_report(outcomes), encoding="utf-8")
    return outcomes


def describe(outcome: Outcome) -> str:
    """Return what went wrong, in which situation, and the few messages that show it."""
    error, situation = outcome.error, outcome.situation
    lines = [str(error), f"situation, in a cluster of {situation.size}: {situation.text}"]
    evidence = error.evidence if isinstance(error, Broken) else ()
    return "\n".join(lines + listed(in_order(evidence, outcome.transcript) or outcome.transcript, "n1"))


def in_order(evidence: Sequence[Sent | str], transcript: Sequence[Sent | str]) -> list[Sent | str]:
    """Return the evidence in the order of the transcript, with the transcript's notes and requests."""
    wanted = {id(one) for one in evidence}
    return [one for one in transcript if id(one) in wanted or isinstance(one, str)] if evidence else []


def listed(messages: Sequence[Sent | str], tested: str = "") -> list[str]:
    """Return the last messages as indented lines.

    The requests of the node ``tested`` go to many peers and are repeated. Equal ones share a line, and so do
    equal replies to them.
    """
    lines: dict[object, list[Sent | str]] = {}
    for number, one in enumerate(messages):
        is_routine = isinstance(one, Sent) and one.rpc and (one.src == tested) != isinstance(one.rpc, Reply)
        lines.setdefault(one.words if tested and is_routine else number, []).append(one)  # type: ignore[union-attr]
    texts = [_line(group) for group in lines.values()]
    return [
        f"  {text}" for text in (["...", *texts[-SHOWN_LINES:]] if len(texts) > SHOWN_LINES + 1 else texts)
    ]


def _line(group: Sequence[Sent | str]) -> str:
    sent = [one for one in group if isinstance(one, Sent)]
    if not sent:
        return f"({group[0]})"
    sources, dests = (", ".join(sorted({one[end] for one in sent})) for end in (0, 1))  # type: ignore[misc]
    copies = sum(one[:3] == sent[0][:3] for one in sent)
    return f"{sources} -> {dests}: {sent[0].words}" + (f", delivered {copies} times" if copies > 1 else "")


def _report(outcomes: Sequence[Outcome]) -> str:
    lines = [
        f"{number}. {one.situation.rule.title}, {'NOT ' * bool(one.error)}passed: {one.situation.text}"
        for number, one in enumerate(outcomes, 1)
    ]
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
