"""``raftkv learn``: the course's exercises, solved in files in the current directory."""

import argparse
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
lazy import subprocess
lazy import webbrowser

from raftkv.classroom.exercise import Effort, Lesson, lessons
from raftkv.classroom.outlines import outline_of
from raftkv.classroom.workspace import Workspace
from raftkv.cli.course.arguments import exercise_numbers
from raftkv.cli.exits import Exit
from raftkv.cli.output import print_stderr, print_table, print_verdict
from raftkv.errors import ConfigError
from raftkv.lab.cluster.errors import command_hint
from raftkv.platform.console import has_display, quote
lazy from raftkv.classroom.answer import load
lazy from raftkv.classroom.card import Card, parts_of, summary, text
lazy from raftkv.classroom.claims import CLAIMS, NO_BREAKPOINT, REASONS, WRITTEN, Claim, cite, claims_in
lazy from raftkv.classroom.core_rules import CoreRules
lazy from raftkv.classroom.drawing import drawings
lazy from raftkv.classroom.isolate import verdict, verdict_and_warnings
lazy from raftkv.classroom.lecture import LECTURES, record_lecture
lazy from raftkv.classroom.page import page
lazy from raftkv.classroom.report import report
lazy from raftkv.classroom.script_check import all_passed, checks_of
lazy from raftkv.cli.progress import StatusLine
lazy from raftkv.lab.invariants.rules import THESIS_SECTIONS
lazy from raftkv.lab.outputs import write_page
lazy from raftkv.platform import python
lazy from raftkv.viewer import render

POLL_SECONDS = 0.1
"""Interval at which ``--watch`` checks whether the file has changed."""

REPORT_SECONDS = 5.0
"""Seconds between two progress lines of ``--long`` when stderr is not a terminal."""


def run(action: str, arguments: argparse.Namespace) -> int:
    """Run the ``learn`` subcommand ``action`` and return its exit code."""
    desk = Workspace(Path())
    if action == "list":
        return _list(desk)
    if action == "report":
        return _report(desk)
    if action == "start":
        return _start(desk, arguments)
    if action == "why":
        return _why(arguments.rule)
    if action == "show" and (arguments.number is None) == (arguments.scenario is None):
        raise ConfigError("give either an exercise number or --scenario NAME")
    if action == "show" and arguments.scenario is not None:
        return _show_scenario(arguments.scenario)
    lesson = desk.lesson_named(arguments.number)
    if (twist := getattr(arguments, "twist", None)) is not None:
        _set_twist(desk, lesson, twist)
    lesson = desk.with_twist(lesson)
    actions = {"check": _check, "hint": _hint, "reset": _reset, "solution": _solution}
    actions |= {"show": _show, "step": _step, "pdb": _pdb}
    return actions[action](desk, lesson, arguments)


def _set_twist(desk: Workspace, lesson: Lesson, twist: str) -> None:
    """Record the student's twist and clear the pass, because the answer may fail with the new twist."""
    if twist and twist not in lesson.exercise.twists:
        known = " ".join(lesson.exercise.twists) or "none"
        raise ConfigError(f"there is no twist {twist} of exercise {lesson.number}; available: {known}")
    desk.note(lesson, twist=twist, passed=False)


def _list(desk: Workspace) -> int:
    rows = []
    for number, lesson in lessons().items():
        title, seam, minutes = outline_of(lesson)
        rows.append((number, title, seam, f"{minutes} min", desk.state(lesson)))
    print_table(("N", "EXERCISE", "YOU WRITE", "TAKES", "STATE"), rows)
    return Exit.OK


def _report(desk: Workspace) -> int:
    file = Path("learn-report.md")
    write_page(file, report(desk, list(map(desk.with_twist, lessons().values()))))
    print(f"wrote {file}")
    return Exit.OK


def _start(desk: Workspace, arguments: argparse.Namespace) -> int:
    """Start exercises. Of several, those with a file keep it, and those with twists take ``--twist``."""
    chosen = list(
        dict.fromkeys(desk.lesson_named(one) for word in arguments.number for one in _expanded(word))
    )
    if arguments.twist is not None:
        for lesson in [one for one in chosen if one.exercise.twists] or chosen:
            _set_twist(desk, lesson, arguments.twist)
    next_steps = []
    for lesson in map(desk.with_twist, chosen):
        file = desk.file(lesson)
        is_begun = len(chosen) > 1 and file.exists()
        if not is_begun:
            desk.start(lesson)
        print(lesson.text)
        action = "Go on with your" if is_begun else "Fill in"
        next_steps.append(f"{action} {file}, then: {command_hint(f'learn check {lesson.number}')}")
    print("\n".join(next_steps))
    return Exit.OK


def _expanded(word: str) -> list[str]:
    """Return the numbers in a list such as ``0-2,14``, or else the word, which may name a file."""
    try:
        return [str(number) for number in exercise_numbers(word.strip(","))]
    except argparse.ArgumentTypeError:
        return [word]


def _check(desk: Workspace, lesson: Lesson, arguments: argparse.Namespace) -> int:
    file = desk.begun(lesson)
    if arguments.watch:
        return _watch(file, lesson, arguments)
    effort = Effort(arguments.seed, arguments.long)
    check = _long_verdict if effort.long else verdict_and_warnings
    card, warnings = check(file, lesson, effort)
    desk.note(lesson, checks=desk.noted(lesson, "checks") + 1)
    if card is None:
        desk.note(lesson, passed=True, outdated=False)
        print_verdict("\n  ".join(_success_lines(lesson, file, effort)))
        for warning in warnings:
            print_stderr(f"warning: {warning}")
        if warnings:
            print_stderr(f"  see what grading allows: {command_hint('learn why pure')}")
        return Exit.OK
    desk.outdate_pass(lesson)
    why, hint = command_hint(f"learn why {card.claim.name}"), command_hint(f"learn hint {lesson.number}")
    has_place_to_stop = bool(card.state) or len(card.steps) > 1
    if card.claim == NO_BREAKPOINT and has_place_to_stop and lesson.exercise.debug is not None:
        pdb = f"learn pdb {lesson.number}"
        hint = command_hint(f"{pdb} {len(card.steps)}" if card.steps else pdb)
    commands = [why, hint]
    if (card.steps or card.progress) and card.claim != NO_BREAKPOINT:
        seed = card.seed or arguments.seed
        step = f"learn step {lesson.number}"
        commands.append(command_hint(f"{step} --seed {seed}" if seed else step))
    print_verdict(f"{text(card)}  {' | '.join(commands)}")
    return Exit.FAILED


class _ProgressLines:
    """Progress for a file or a pipe: a line on stderr every ``REPORT_SECONDS``."""

    def __init__(self) -> None:
        self._due = 0.0

    def __call__(self, text: str) -> None:
        if text and time.monotonic() >= self._due:
            self._due = time.monotonic() + REPORT_SECONDS
            print_stderr(text)


def _long_verdict(file: Path, lesson: Lesson, effort: Effort) -> tuple[Card | None, list[str]]:
    """Check an answer, and show the progress on stderr."""
    show = StatusLine() if sys.stderr.isatty() else _ProgressLines()
    show("checking the fixed cases, and then many random runs")
    try:
        return verdict_and_warnings(file, lesson, effort._replace(show_progress=show))
    finally:
        show("")


def _success_lines(lesson: Lesson, file: Path, effort: Effort) -> Iterator[str]:
    """Yield the message for a correct answer, with suggestions for what to try next."""
    yield f"RIGHT  exercise {lesson.number}, {lesson.exercise.title}"
    if progress := all_passed(lesson, effort):
        yield summary(progress)
    yield f"compare with the reference solution: {command_hint(f'learn solution {lesson.number}')}"
    if any(isinstance(check, CoreRules) for check in checks_of(lesson).values()):
        core = f"--core {quote(f'{file}:MyRaft')}"
        if not lesson.twist:  # the simulator refuses some twists
            yield f"run it in the simulator: {command_hint(f'sim run --seeds 0..3 {core}')}"
        yield f"run it in a real cluster: {command_hint(f'up {core}')}"
    if lesson.number + 1 in lessons():
        yield f"next exercise: {command_hint(f'learn start {lesson.number + 1}')}"


def _failure(desk: Workspace, lesson: Lesson, arguments: argparse.Namespace) -> Card:
    card = verdict(desk.begun(lesson), lesson, Effort(arguments.seed))
    if card is None:
        raise ConfigError("your answer is correct, so there is no failure to show")
    return card


def _show(desk: Workspace, lesson: Lesson, arguments: argparse.Namespace) -> int:
    card = _failure(desk, lesson, arguments)
    answer = load(desk.file(lesson).resolve()) if card.steps else card
    drawn = () if isinstance(answer, Card) else drawings(lesson, answer, card)
    file = desk.file(lesson).with_suffix(".html")
    source = desk.file(lesson).read_text(encoding="utf-8", errors="replace")
    return _open_page(file, page(card, f"Exercise {lesson.number}, {lesson.exercise.title}", drawn, source))


def _show_scenario(name: str) -> int:
    if name not in LECTURES:
        raise ConfigError(f"there is no scenario {name}; available: {', '.join(LECTURES)}")
    return _open_page(Path(f"scenario-{name}.html"), render(record_lecture(LECTURES[name])))


def _open_page(file: Path, html: str) -> int:
    """Write a page, and open it in the browser if there is a display."""
    write_page(file, html)
    url = file.resolve().as_uri()
    print(f"wrote {url}", flush=True)
    if sys.stdout.isatty() and has_display():
        webbrowser.open(url)
    return Exit.OK


def _step(desk: Workspace, lesson: Lesson, arguments: argparse.Namespace) -> int:
    card = _failure(desk, lesson, arguments)
    head, *parts = parts_of(card)
    print(head)
    for part in parts:
        try:
            input("-- press Enter for the next step")
        except EOFError:  # Ctrl-D, or the end of piped input
            print()
            break
        print(part)
    return Exit.OK


def _pdb(desk: Workspace, lesson: Lesson, arguments: argparse.Namespace) -> int:
    card = _failure(desk, lesson, arguments)
    default_step = 0 if card.state else len(card.steps)  # step 0 stands for the failing state
    step = arguments.step or default_step
    exists = 1 < step <= len(card.steps) or (step == 0 and card.state)
    answer = load(desk.file(lesson).resolve()) if exists else card
    if lesson.exercise.debug is None or isinstance(answer, Card):
        raise ConfigError(f"there is no step {step} that can be debugged: see {command_hint('learn check')}")
    print(lesson.exercise.debug(answer, card, step))
    return Exit.OK


def _watch(file: Path, lesson: Lesson, arguments: argparse.Namespace) -> int:
    """Check the file after each save, in a new process so that no module stays cached."""
    again = python.command("-m", "raftkv", "learn", "check", str(lesson.number))
    again.append(f"--seed={arguments.seed}")
    if arguments.long:
        again.append("--long")
    seen = 0
    while True:
        # An editor may briefly remove the file while saving.
        saved = file.stat().st_mtime_ns if file.exists() else seen
        if saved != seen:
            seen = saved
            subprocess.run(again, env=python.environment(os.environ), check=False)
            print(f"-- waiting for {file} to be saved; Ctrl-C to quit", flush=True)
        time.sleep(POLL_SECONDS)


def _hint(desk: Workspace, lesson: Lesson, arguments: argparse.Namespace) -> int:
    """Print the next hint about the method that fails now. Each method has its own count."""
    file = desk.file(lesson)
    card = verdict(file, lesson, Effort(explain=False)) if file.is_file() else None
    hints = lesson.hints_on(card.method) if card and card.claim != WRITTEN else lesson.hints
    counter = f"hints on {card.method}" if card and hints != lesson.hints else "hints"
    given = min(desk.noted(lesson, counter) + 1, len(hints))
    desk.note(lesson, **{"hints": max(given, desk.noted(lesson, "hints")), counter: given})
    print(f"Hint {given} of {len(hints)}:\n{hints[given - 1]}")
    return Exit.OK


def _reset(desk: Workspace, lesson: Lesson, arguments: argparse.Namespace) -> int:
    print(f"{desk.file(lesson)} was reset to the stub; its previous content is in {desk.reset(lesson)}")
    if older := desk.older_backups(lesson):
        print(f"earlier copies, oldest first: {', '.join(str(older[number]) for number in sorted(older))}")
    return Exit.OK


def _solution(desk: Workspace, lesson: Lesson, arguments: argparse.Namespace) -> int:
    if not arguments.give_up and not desk.noted(lesson, "passed"):
        raise ConfigError("pass the exercise first, or use --give-up")
    desk.note(lesson, solution=True)
    print(lesson.answer, end="")
    return Exit.OK


def _why(name: str) -> int:
    claims = CLAIMS | {claim.name: claim for lesson in lessons().values() for claim in lesson.exercise.claims}
    section = name.removeprefix("§")
    if found := claims_in(section, claims.values()):
        return _rules_in(section, found)
    if name not in claims:
        raise ConfigError(f"there is no rule {name}; use the name in the first line of a failure report")
    print(f"{cite(claims[name].section)}: {claims[name].text}")
    reasons = [REASONS.get(name), *(one.why(name) for one in lessons().values())]
    for reason in dict.fromkeys(reasons):  # several exercises may give the same one
        if reason:
            print(f"\n{reason}")
    return Exit.OK


def _rules_in(section: str, claims: list[Claim]) -> int:
    """Print the rules that belong to a section of the paper or the thesis."""
    if section in THESIS_SECTIONS:
        print(f"Section {section} of the paper is §{THESIS_SECTIONS[section]} of the thesis.\n")
    for claim in claims:
        print(f"{claim.section} {claim.name}: {claim.text}")
    return Exit.OK
