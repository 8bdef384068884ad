"""The playground: a test cluster that runs a script one move at a time, and goes on after a violation.

A *move* is one or more commands of ``raftkv.lab.rafttest.script``, separated by "; ". The script is the whole
state of a run, so the page rewinds by shortening it and shares a run by putting it into a link. After each
move the page gets a *frame*: the position in the run's ``raftkv.viewer`` document, and what the viewer's
format lacks, such as the commands that address each message in flight.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from random import Random
from typing import Any

from raftkv.classroom.answer import no_endless_call
from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.exercise import Lesson
from raftkv.classroom.lecture import CORES
from raftkv.classroom.script import failure_from, no_breakpoint
from raftkv.classroom.script_check import checks_of
from raftkv.errors import ConfigError
from raftkv.lab.invariants.ledger import Ledger, Step
from raftkv.lab.invariants.rules import RULES, Observer, Rule
from raftkv.lab.rafttest.cluster import CoreMaker, Impossible, parts_of
from raftkv.lab.rafttest.describe import name
from raftkv.lab.rafttest.script import Interpreter
from raftkv.lab.sim.report.script_timeline import ScriptTimeline
from raftkv.raft import Entry, EntryKind, Message
from raftkv.server.node.display import message_text

MAX_MOVES = 3000
"""A longer script is refused. At normal speed, that many moves take about twenty minutes."""

MAX_COMMANDS = 100
"""A move with more commands is refused."""

FIRST_COMMAND = re.compile(r"cluster [1-9]( chance [0-9]{1,6})?")

_MEMBER = "n[1-9]"
_LINK = f"{_MEMBER}->{_MEMBER}"
COMMAND = re.compile(
    rf"""heal | stabilize | deliver(\ [1-9])? | limit\ append-entries\ 1
    | (start|timeout|campaign|sync|read|crash|restart|snapshot|drop)\ {_MEMBER}
    | tick(\ all|(\ {_MEMBER}){{1,9}})\ [0-9]{{1,2}}
    | propose\ {_MEMBER}\ [!-)+-:<-~]{{1,12}}  # printable ASCII without * and ;
    | (deliver|drop|hold\ m[0-9]{{1,4}})\ {_LINK}(\ [1-9][0-9]?|\ all)? | release\ m[0-9]{{1,4}}
    | (cut|shorten)\ {_LINK} | partition(\ {_MEMBER}|\ \|){{3,17}}
    | change\ {_MEMBER}\ (add-learner|promote|remove)\ {_MEMBER}
    | set\ {_MEMBER}\ 1(\ [1-9]){{0,20}}\ term\ [1-9]""",
    re.VERBOSE,
)
"""The commands that a script may have. A script can come from a stranger's link, so each is small."""

NEWS = re.compile(r"n\d (becomes|drops its|was removed)|refused:")
"""The lines of a command's output that the page shows."""

ACTIONS = {
    "crash": "{0} crashes",
    "restart": "{0} restarts",
    "propose": "a client asks {0} to write {1}",
    "read": "a client asks {0} to read",
    "snapshot": "{0} takes a snapshot",
    "change": "{0} is asked for a membership change: {1} {2}",
}
"""Captions for the commands that have no output of their own."""

DELIVERIES_PER_TICK = 6
"""Rounds of messages after which a tick follows, even if more are in flight."""

NO_FILE = Path("no answer")

Frame = dict[str, Any]


def core_check(lesson: Lesson) -> CoreRules | None:
    """Return the check of an exercise whose answer is a core, or None."""
    return next((check for check in checks_of(lesson).values() if isinstance(check, CoreRules)), None)


def check_script(script: Sequence[str], checked: int = 0) -> None:
    """Raise ConfigError unless the playground can run this script. The first ``checked`` moves are valid."""
    if not script or not FIRST_COMMAND.fullmatch(script[0]):
        raise ConfigError("a script must begin with a command such as `cluster 5`")
    if len(script) > MAX_MOVES:
        raise ConfigError(f"a run has at most {MAX_MOVES} steps; rewind, or start a new one")
    for number, move in enumerate(script[checked or 1 :], checked or 1):
        commands = move.split("; ")
        if len(commands) > MAX_COMMANDS or not all(map(COMMAND.fullmatch, commands)):
            raise ConfigError(f"step {number} is not a command of the playground: {move:.60}")


class Playground:
    """A cluster of the cores that ``make`` builds. ``answer`` is the student's file, if any."""

    def __init__(self, make: CoreMaker, first: str, answer: Path = NO_FILE) -> None:
        self.script = [first]
        self.stopped = False
        """Whether a core has raised an exception. No move can follow that."""
        self._answer, self._parts = answer, sorted(part.name.lower() for part in parts_of(make))
        self._violations: dict[str, dict[str, Any]] = {}
        self._news: list[str] = []
        self._interpreter = Interpreter(
            make, observer=lambda: Observer([self._noting(rule) for rule in RULES])
        )
        self._timeline = ScriptTimeline(self._interpreter.group)
        self._reported = {"steps": 0, "messages": 0, "entries": 0}
        self._reads_served: set[int] = set()
        self._committed: dict[int, Entry] = {}
        self._frames: list[Frame] = []
        self._play(first)

    def play(self, move: str) -> None:
        """Add a move to the script and run it, unless the run has stopped."""
        if not self.stopped:
            self.script.append(move)
            self._play(move)

    def next_move(self) -> str:
        """Return the move that lets virtual time pass: a round of deliveries, or a tick."""
        group = self._interpreter.group
        if group.busy_links() and self.script[-DELIVERIES_PER_TICK:] != ["deliver"] * DELIVERIES_PER_TICK:
            return "deliver"
        running = group.running()
        if "chance" in self.script[0] or len(running) < 2 or group.leaders():
            return "tick all 1"
        # A scenario's election timeouts are all equal. A clock that lags at random ends their split votes.
        running.remove(Random(len(self.script)).choice(running))
        return f"tick {' '.join(map(name, running))} 1"

    def leader(self) -> str:
        """Return the name of a member that believes that it leads. There must be one."""
        return name(self._interpreter.group.leaders()[0])

    def update(self) -> dict[str, Any]:
        """Return the frames since the previous call, and what the viewer's document has gained."""
        document = self._timeline.document("", [], None)
        found = {key: document[key][count:] for key, count in self._reported.items()}
        self._reported = {key: len(document[key]) for key in self._reported}
        frames, self._frames = self._frames, []
        return found | {
            "lanes": document["lanes"],
            "frames": frames,
            "parts": self._parts,
            "rules": len(RULES),
        }

    def _play(self, move: str) -> None:
        self._news = []
        try:
            with no_endless_call(self._answer), no_breakpoint(), redirect_stdout(StringIO()):
                for command in move.split("; "):
                    self._run(command)
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # noqa: BLE001 (student code can raise anything, even SystemExit)
            failure = failure_from(error, (), self._answer)
            self.stopped = True
            self._note(
                "stopped", "The run cannot continue.", failure.place, failure.detail.partition("\n")[0]
            )
        self._news += [*self._served_reads(), *self._new_commits()]
        self._frames.append(self._frame(move))

    def _run(self, command: str) -> None:
        try:
            with self._timeline.command():
                output = self._interpreter.run_or_refuse(command)
            verb, *words = command.split()
            self._news += [ACTIONS[verb].format(*words)] if verb in ACTIONS else []
            self._news += filter(NEWS.match, output)
        except Impossible as error:
            self._news.append(f"{command} is not possible: {error}")
        if FIRST_COMMAND.fullmatch(command):
            self._timeline = ScriptTimeline(self._interpreter.group)

    def _noting(self, rule: Rule) -> Rule:
        """Return an invariant that records its first violation instead of ending the run."""

        def check(step: Step, ledger: Ledger) -> None:
            if rule.name not in self._violations and (detail := rule.check(step, ledger)):
                member = name(step.node_id)
                place = self._timeline.locate(member, detail)
                self._note(rule.name, rule.text, rule.citation, f"{member}: {detail}.", **place)

        return rule._replace(check=check)

    def _note(self, key: str, rule: str, source: str, detail: str, **place: int) -> None:
        found = {"name": key, "rule": rule, "source": source, "detail": detail, "move": len(self.script) - 1}
        self._violations.setdefault(key, found | place)

    def _served_reads(self) -> Iterator[str]:
        for node, member in self._interpreter.group.members.items():
            for context, index in member.reads:
                if context not in self._reads_served and index <= len(member.applied):
                    self._reads_served.add(context)
                    yield f"{name(node)} answers a read: {_values(member.applied)}"

    def _new_commits(self) -> Iterator[str]:
        """Announce the writes that are applied for the first time, and notice one that is replaced."""
        for node, member in self._interpreter.group.members.items():
            for entry in member.applied:
                known = self._committed.get(entry.index)
                if known is None and entry.kind == EntryKind.COMMAND:
                    yield f"{entry.data.decode()} is committed at index {entry.index}"
                if (known := self._committed.setdefault(entry.index, entry)) != entry:
                    write = f" ({known.data.decode()})" if known.kind == EntryKind.COMMAND else ""
                    lost = f"Entry {entry.index} of term {known.term}{write} was committed and applied"
                    detail = (
                        f"{lost}, but {name(node)} has now applied one of term {entry.term} in its place."
                    )
                    place = {"lane": list(self._interpreter.group.members).index(node), "index": entry.index}
                    self._note("lost", "A committed entry is lost.", "paper Figure 3", detail, **place)

    def _frame(self, move: str) -> Frame:
        group, document = self._interpreter.group, self._timeline.document("", [], None)
        weights = {
            (one["kind"], one["text"]): one.get("weight", 1) for one in document["messages"][-MAX_COMMANDS:]
        }

        def flight(message: Message, address: str) -> dict[str, Any]:
            kind, text = type(message).__name__, message_text(message)
            ends = {"from": name(message.source), "to": name(message.target)}
            return {
                **ends,
                "kind": kind,
                "text": text,
                "weight": weights.get((kind, text), 1),
                "address": address,
            }

        return {
            "move": move,
            "step": len(document["steps"]) - 1,
            "flights": [
                flight(message, f"{name(source)}->{name(target)} {position}")
                for (source, target), queue in group.links.items()
                for position, message in enumerate(queue, 1)
            ],
            "held": [flight(message, label) for label, message in group.held.items()],
            "cut": [[name(source), name(target)] for source, target in sorted(group.cut)],
            "news": self._news,
            "violations": list(self._violations.values()),
            "stopped": self.stopped,
        }


def _values(applied: Sequence[Entry]) -> str:
    """Return the state machine's contents. A command is ``key=value``."""
    writes = (entry.data.decode() for entry in applied if entry.kind == EntryKind.COMMAND)
    return ", ".join({write.partition("=")[0]: write for write in writes}.values()) or "no keys"


def demonstration() -> dict[str, Any]:
    """Record the front page's run: an election, writes, a leader's crash, and its return."""
    playground = Playground(CORES["paper"], "cluster 5 chance 2")

    def run(moves: int) -> str:
        for _ in range(moves):
            playground.play(playground.next_move())
        return playground.leader()

    playground.play("tick all 8")
    first = run(9)
    playground.play(f"propose {first} x=1")
    run(5)
    playground.play(f"crash {first}")
    second = run(20)
    playground.play(f"propose {second} x=2")
    run(5)
    playground.play(f"restart {first}")
    run(9)
    return playground.update()
