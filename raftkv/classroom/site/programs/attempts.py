"""The functions that the page calls for a screen with programs. Arguments and results are JSON.

The result of a run has the form of part one's: its ``moves``, a ``film`` of frames, and in ``ends`` the
frame that is shown before the first move and after each one.
"""

import ast
import math
import re
import warnings
from collections.abc import Callable, Sequence
from contextlib import closing
from difflib import SequenceMatcher
from typing import Any

from raftkv.classroom.site.programs.frames import frame_of
from raftkv.classroom.site.programs.process import failure_of
from raftkv.classroom.site.programs.search import (
    MAX_FAULTS,
    MAX_MOVES,
    MAX_SLEEPS,
    Outcome,
    is_out_of_reach,
    search,
)
from raftkv.classroom.site.programs.source import PROGRAM_FILE, compiled
from raftkv.classroom.site.programs.world import IDLE_SECONDS, MAX_ROUND_STEPS, Setup, World, function_of
from raftkv.errors import ConfigError

MAX_ATTEMPT_MOVES = 60
"""A longer attempt is refused."""

MAX_RUN_FRAMES = 24
"""Frames of one move. Of a longer one, only the last frame follows these."""

MAX_SOURCE_CHARACTERS = 20_000
"""A longer program is refused."""

DEAD_END = "No moves from here do any harm."
AT_REST = "The programs have nothing left to do, and nothing is wrong."

NO_STALE_READS = " A `serializable` read can return old data in a cluster. The search has not tried that."

LABELS = {
    "step": "Step {name}",
    "late": "Hold up {name}'s event",
    "lose": "Lose {name}'s answer",
    "delay": "Delay {name}'s request",
    "arrive": "Deliver {name}'s request",
    "cut": "Cut off {name}",
    "reconnect": "Reconnect {name}",
    "pause": "Pause {name}",
    "resume": "Resume {name}",
    "crash": "Crash {name}",
    "restart": "Restart {name}",
    "compact": "Compact",
    "wait": "Let {seconds:.6g} s pass",
    "run": "Let all run",
}
"""The button of each kind of move."""


class Run:
    """A world, and the frames of its moves after ``start``. Close it at the end."""

    def __init__(self, setup: Setup, start: Sequence[str] = ()) -> None:
        """Start the programs, and make the moves ``start``, which set the scene for the reader's."""
        self.frames: list[dict[str, Any]] = []
        self.moves: list[str] = []
        self.world_moves: list[str] = []  # with those of the start, and `run NAME` as its steps
        self.ends = [0]  # the position of the last frame of the start, and of each move
        self._is_cut_short = False  # whether the last move had too many frames to draw
        self.world = World(setup, self._add_frame)
        self.world.judge_start()
        for move in start:
            self.play(move)
        # Of the start, only its captions and its last frame remain.
        self._prelude = [frame["caption"] for frame in self.frames[1:]]
        self.frames = [self.frames[-1] | {"caption": "", "actor": ""}]
        self.moves, self.ends = [], [0]

    def close(self) -> None:
        """End the programs."""
        self.world.__exit__()

    def _add_frame(self, world: World, move: str) -> None:
        """Draw the world, unless the present move already has ``MAX_RUN_FRAMES``."""
        self._is_cut_short = len(self.frames) > self.ends[-1] + MAX_RUN_FRAMES
        if not self._is_cut_short:
            self.frames.append(frame_of(world, move, self.frames[-1] if self.frames else None))

    def is_possible(self, move: str) -> bool:
        """Return whether a move can be made now. A chapter may also use ``run NAME``."""
        return self.world.moves().get(re.sub("^run ", "step ", move), False)

    def play(self, move: str) -> None:
        """Make a move. Raises ConfigError if it is not possible."""
        world = self.world
        if not self.is_possible(move):
            possible = "; ".join(one for one, is_possible in world.moves().items() if is_possible)
            raise ConfigError(f"`{move}` is not possible; the possible moves are: {possible or 'none'}")
        if move.startswith("run "):  # one program goes on until it has to wait
            process = world.processes[move.removeprefix("run ")]
            for _ in range(MAX_ROUND_STEPS):
                if process.is_ready:
                    self.world_moves.append(f"step {process.name}")
                    world.play(self.world_moves[-1])
        else:
            self.world_moves.append(move)
            world.play(move)
        if self._is_cut_short:
            self.frames.append(frame_of(world, "", self.frames[-1]) | {"caption": "And so on."})
        self.frames[-1]["harm"] = world.harm
        self._end(move)

    def skip(self, move: str) -> None:
        """Show that a move cannot be made."""
        caption = f"\u201c{self.label(move)}\u201d has no effect at this point."
        self.frames.append(self.frames[-1] | {"caption": caption, "actor": ""})
        self._end(move)

    def _end(self, move: str) -> None:
        self.moves.append(move)
        self.ends.append(len(self.frames) - 1)

    def label(self, move: str) -> str:
        """Return the text of a move's button."""
        kind, _, name = move.partition(" ")
        deadline = self.world.next_deadline()
        seconds = IDLE_SECONDS if deadline == math.inf else deadline - self.world.etcd.now
        return LABELS[kind].format(name=name, seconds=seconds)

    def offers(self) -> list[dict[str, Any]]:
        """Return the buttons. All are in the toolbar, so none has a ``target`` in the picture."""
        return [
            {"move": move, "target": "", "label": self.label(move), "is_possible": is_possible}
            for move, is_possible in self.world.moves().items()
        ]

    def film(self) -> dict[str, Any]:
        """Return the frames, the code to which their lines refer, and the captions of the start's moves."""
        setup = self.world.setup
        listings = {"program": setup.source, "others": setup.others}
        return {"frames": self.frames, "listings": listings, "prelude": self._prelude}

    def result(self) -> dict[str, Any]:
        """Return the run for the page."""
        return {
            "moves": self.moves,
            "ends": self.ends,
            "film": self.film(),
            "offers": self.offers(),
            "harm": self.world.harm or None,
            "isOver": self.world.is_at_rest or self.world.failed is not None,
        }


def attempt(challenge: dict[str, Any], moves: Sequence[str]) -> dict[str, Any]:
    """Make a reader's moves in a challenge, which has a ``setup``, a ``start`` and the ``repaired`` code."""
    if len(moves) > MAX_ATTEMPT_MOVES:
        raise ConfigError(f"an attempt has at most {MAX_ATTEMPT_MOVES} moves; undo some, or start over")
    with closing(Run(Setup(**challenge["setup"]), challenge["start"])) as run:
        for move in moves:
            run.play(move)
        result = run.result()
    is_open = bool(moves) and not result["harm"]
    is_dead_end = is_open and is_out_of_reach(run.world.setup, run.world_moves)
    return result | {
        "deadEnd": DEAD_END if is_dead_end else "",
        "nearMiss": AT_REST if is_open and result["isOver"] else "",
    }


def repeat(challenge: dict[str, Any], moves: Sequence[str]) -> dict[str, Any]:
    """Make the same moves on the repaired program, as far as they are possible, and let it run to its end."""
    wrong = Setup(**challenge["setup"])
    with closing(Run(wrong._replace(source=challenge["repaired"]), challenge["start"])) as run:
        for move in moves:
            if run.is_possible(move):
                run.play(move)
            else:
                run.skip(move)
        if run.is_possible("run"):
            run.play("run")
        result = run.result()
    result["film"]["difference"] = difference(wrong.source, challenge["repaired"])
    return result | {"turningPoint": {"position": 0}}


def difference(old: str, new: str) -> list[tuple[str, str]]:
    """Return the lines of two texts, each with a sign: ``-``, ``+`` or a space. Indentation is ignored."""
    before, after = old.split("\n"), new.split("\n")
    matcher = SequenceMatcher(None, [one.strip() for one in before], [one.strip() for one in after])
    lines = []
    for tag, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        if tag == "equal":
            lines += [(" ", line) for line in after[new_start:new_end]]
        else:
            lines += [("-", line) for line in before[old_start:old_end]]
            lines += [("+", line) for line in after[new_start:new_end]]
    return lines


def judge(challenge: dict[str, Any], source: str) -> dict[str, Any]:
    """Search for a schedule that breaks a reader's program.

    The result's ``verdict`` is "invalid", "error", "broken" or "holds". It has a ``text``, the ``line`` to
    blame or 0, and the failing ``run`` or None.
    """
    setup = Setup(**challenge["setup"])._replace(source=source, needs_awaits=True)
    if problem := _problem_in(setup):
        text, line = problem
        return _verdict("invalid", text, line)
    outcome = search(setup)
    if outcome.moves is None:
        text = extent_of(outcome, setup) + (NO_STALE_READS if _allows_stale_reads(source) else "")
        return _verdict("holds", text)
    with closing(Run(setup)) as run:
        for move in outcome.moves:
            if run.is_possible(move):  # always, unless the program depends on such things as id()
                run.play(move)
        result, failed = run.result(), run.world.failed
    if failed is not None and failed.failure is not None:
        line = failed.failure.line if failed.name in run.world.editable else 0
        where = f" in line {line}" if line else ""
        text = f"{failed.name} stops{where}: {failed.failure.text.rstrip('.')}."
        if failed.failure.is_fatal:
            return _verdict("invalid", text, line)
        return _verdict("error", text, line, run=result)
    if not result["harm"]:
        return _verdict("invalid", "It behaves differently on the same answers, so it cannot be judged.")
    return _verdict("broken", result["harm"], run=result)


def _verdict(verdict: str, text: str, line: int = 0, run: dict[str, Any] | None = None) -> dict[str, Any]:
    return {"verdict": verdict, "text": text, "line": line, "run": run}


def _problem_in(setup: Setup) -> tuple[str, int] | None:
    """Return why a program cannot be started, and the line."""
    if len(setup.source) > MAX_SOURCE_CHARACTERS:
        return f"A program has at most {MAX_SOURCE_CHARACTERS} characters; shorten it.", 0
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            compiled(setup.source, PROGRAM_FILE, needs_awaits=True)
            body = ast.parse(setup.source).body
    except (SyntaxError, ValueError, RecursionError, MemoryError) as error:
        failure = failure_of(error)
        where = f"line {failure.line}" if failure.line else "it"
        return f"Python cannot read {where}: {failure.text}.", failure.line
    defined = {node.name for node in body if isinstance(node, ast.AsyncFunctionDef)}
    for name in setup.editable():
        if (function := function_of(setup.programs[name])) not in defined:
            return f"The program needs `async def {function}`, since {name} runs `{setup.programs[name]}`.", 0
    return None


def _allows_stale_reads(source: str) -> bool:
    return any(
        isinstance(node, ast.keyword) and node.arg == "serializable" and ast.unparse(node.value) != "False"
        for node in ast.walk(ast.parse(source))
    )


def extent_of(outcome: Outcome, setup: Setup) -> str:
    """Say how far a search has come that found nothing."""
    faults = f", with up to {MAX_FAULTS} faults in each" if setup.has_faults else ""
    schedules = "1 schedule" if outcome.schedules == 1 else f"{outcome.schedules:,} schedules"
    tried = f"The search tried {schedules}{faults}"
    limits = f" within the first {MAX_MOVES} moves and {MAX_SLEEPS} sleeps" if outcome.is_cut_short else ""
    if outcome.is_complete:
        return f"{tried}. They cover every order of the programs' calls{limits}."
    surprises = "1 surprise" if outcome.departures == 1 else f"{outcome.departures} surprises"
    return (
        f"{tried}, and then stopped. They cover all with up to {surprises}{limits}, such as a fault or a "
        "switch to another program. One with more might still break it."
    )


CALLS: dict[str, Callable[..., Any]] = {
    "prepare": lambda: None,
    "attempt": attempt,
    "repeat": repeat,
    "judge": judge,
}
