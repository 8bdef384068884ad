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
from raftkv.classroom.claims import NO_VERDICT
from raftkv.classroom.core_rules import CoreRules
from raftkv.classroom.core_stage import describe_violation
from raftkv.classroom.exercise import Lesson
from raftkv.classroom.script import failure_from, no_breakpoint
from raftkv.classroom.script_check import checks_of
from raftkv.classroom.site.cores import Core, state_text
from raftkv.errors import ConfigError
from raftkv.lab.invariants.ledger import Ledger, Step
from raftkv.lab.invariants.rules import RULES, Observer, Rule, Violation
from raftkv.lab.rafttest.cluster import ELECTION_TICKS, CoreCluster, Impossible, NotLive, parts_of
from raftkv.lab.rafttest.describe import describe_entries, describe_snapshot, name
from raftkv.lab.rafttest.script import Interpreter
from raftkv.lab.sim.report.script_timeline import ScriptTimeline
from raftkv.raft import Entry, EntryKind, Message, Part, Snapshot
from raftkv.server.node.display import message_text

MAX_MOVES = 3000
"""A longer script is refused. At normal speed, that many moves take about twenty minutes."""

MAX_COMMANDS = 100
"""A move with more commands is refused."""

MAX_TICKS = 6000
"""A script in which more time passes is refused, because it would occupy the browser for minutes."""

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

NEEDED_PARTS = {
    "snapshot": (Part.SNAPSHOTS, "this core has no snapshots"),
    "start": (Part.MEMBERSHIP, "this core cannot change its members"),
}
"""The commands that need a feature, and that a core without it does not refuse by itself."""

DELIVERIES_PER_TICK = 6
"""Rounds of messages after which a tick follows, even if more are in flight."""

NO_FILE = Path("no answer")

STEP_KEYS = ("lane", "set", "add", "message")
MESSAGE_KEYS = ("kind", "text", "from")
"""The keys of a viewer document's steps and messages that the cluster view needs."""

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
    first_unchecked = max(checked, 1)
    for number, move in enumerate(script[first_unchecked:], first_unchecked):
        commands = move.split("; ")
        if len(commands) > MAX_COMMANDS or not all(map(COMMAND.fullmatch, commands)):
            raise ConfigError(f"step {number} is not a command of the playground: {move:.60}")
    if sum(_ticks_of(command) for move in script for command in move.split("; ")) > MAX_TICKS:
        raise ConfigError(f"a run lasts at most {MAX_TICKS} ticks; rewind, or start a new one")


def _ticks_of(command: str) -> int:
    """Return the cost of a command, measured in ticks of the whole cluster."""
    verb, *words = command.split()
    if verb == "tick":
        return int(words[-1])
    return {"sync": 2 * ELECTION_TICKS, "timeout": 2, "campaign": 2, "propose": 1, "read": 1}.get(verb, 0)


class Playground:
    """A cluster that runs ``core``. ``answer`` is the student's file, if any.

    ``twist_rules`` are all the invariants of that answer's twist, if it has one.
    """

    def __init__(
        self, core: Core, first: str, answer: Path = NO_FILE, twist_rules: Sequence[Rule] = ()
    ) -> None:
        self.script = [first]
        self.stopped = False
        """Whether a core has raised an exception. No move can follow that."""
        self.halts_at = ""
        """An invariant whose violation ends a move at once, so that its frame shows the violation."""
        self.output: list[str] = []
        """The output of the last move's commands."""
        self.has_skipped = False
        """Whether a command of the last move was not possible."""
        self.frame: Frame = {}
        """The frame after the last move."""
        self._core = core
        self._answer = answer
        self._violations: dict[str, dict[str, Any]] = {}
        self._news: list[str] = []
        self._interpreter = Interpreter(
            core.make, observer=lambda: Observer([self._noting(rule) for rule in twist_rules or RULES])
        )
        self._timeline = ScriptTimeline(self.group)
        self._reported = {"steps": 0, "messages": 0, "entries": 0}
        self._reads_served: set[int] = set()
        self._committed: dict[int, Entry] = {}
        self._frames: list[Frame] = []
        self._play(first)

    @property
    def group(self) -> CoreCluster:
        """The members and their links."""
        return self._interpreter.group

    def play(self, move: str) -> None:
        """Add a move to the script and run it, unless the run has stopped."""
        if not self.stopped:
            self.script.append(move)
            self._play(move)

    def next_move(self) -> str:
        """Return the move that lets virtual time pass: a round of deliveries, or a tick."""
        group = self.group
        is_tick_due = self.script[-DELIVERIES_PER_TICK:] == ["deliver"] * DELIVERIES_PER_TICK
        if group.busy_links() and not is_tick_due:
            return "deliver"
        running = group.running()
        has_random_timeouts = "chance" in self.script[0]
        if has_random_timeouts or len(running) < 2 or group.leaders():
            return "tick all 1"
        # A scenario's election timeouts are all equal. A clock that lags at random ends their split votes.
        running.remove(Random(len(self.script)).choice(running))
        return f"tick {' '.join(map(name, running))} 1"

    def update(self) -> dict[str, Any]:
        """Return the frames since the previous call, and what the viewer's document has gained."""
        document = self._timeline.document("", [], None)
        added = {key: document[key][count:] for key, count in self._reported.items()}
        self._reported = {key: len(document[key]) for key in self._reported}
        frames, self._frames = self._frames, []
        return {
            "lanes": document["lanes"],
            "entries": added["entries"],
            "steps": [_only(STEP_KEYS, step) for step in added["steps"]],
            "messages": [_only(MESSAGE_KEYS, message) for message in added["messages"]],
            "frames": frames,
            "parts": sorted(part.name.lower() for part in parts_of(self._core.make)),
        }

    def _play(self, move: str) -> None:
        """Run a move's commands, and add its frame. An exception from a core stops the run."""
        self._news = []
        self.output = []
        self.has_skipped = False
        try:
            with no_endless_call(self._answer), no_breakpoint(), redirect_stdout(StringIO()):
                for command in move.split("; "):
                    self._run(command)
                    if self.halts_at in self._violations:
                        break
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # noqa: BLE001 (student code can raise anything, even SystemExit)
            self._stop(error)
        self._news += [*self._served_reads(), *self._new_commits()]
        self.frame = self._frame(move)
        self._frames.append(self.frame)

    def _stop(self, error: BaseException) -> None:
        """End the run after an exception. A core asserts what an earlier violation has made false."""
        self.stopped = True
        failure = failure_from(error, (), self._answer)
        detail, _, _ = failure.detail.partition("\n")
        if failure.claim == NO_VERDICT and self._violations and isinstance(error, AssertionError):
            step = min(violation["move"] for violation in self._violations.values())
            detail = f"After the violation at step {step}, a server has stopped itself: {error}."
        self._note("stopped", rule="The run cannot continue.", source=failure.place, detail=detail)

    def _run(self, command: str) -> None:
        verb, *words = command.split()
        # A member may be right not to stand for election: it may be no voter, or a twist's witness.
        refusals = (Impossible, NotLive) if verb in ("timeout", "campaign") else (Impossible,)
        try:
            self._check_part(verb)
            with self._timeline.command():
                output = self._interpreter.run_or_refuse(command)
            if verb in ACTIONS:
                self._news.append(ACTIONS[verb].format(*words))
            self.output += output
            self._news += filter(NEWS.match, output)
        except refusals as error:
            self.has_skipped = True
            self._news.append(f"{command} is not possible: {error}")
        if FIRST_COMMAND.fullmatch(command):  # it has made a new cluster
            self._timeline = ScriptTimeline(self.group)

    def _check_part(self, verb: str) -> None:
        """Raise Impossible if the core lacks the feature that a command needs."""
        if verb in NEEDED_PARTS:
            part, reason = NEEDED_PARTS[verb]
            if part not in self.group.parts:
                raise Impossible(reason)

    def _noting(self, rule: Rule) -> Rule:
        """Return an invariant that records its first violation instead of ending the run."""

        def check(step: Step, ledger: Ledger) -> None:
            if rule.name not in self._violations and (detail := rule.check(step, ledger)):
                violation = Violation(rule, step.node_id, detail)
                place = self._timeline.locate(violation)
                self._note(rule.name, rule.text, rule.citation, f"{describe_violation(violation)}.", **place)

        return rule._replace(check=check)

    def _note(self, key: str, rule: str, source: str, detail: str, **place: int) -> None:
        """Record a violation for the page, unless one with this key is known. ``place`` is marked there."""
        found = {"name": key, "rule": rule, "source": source, "detail": detail, "move": len(self.script) - 1}
        self._violations.setdefault(key, found | place)

    def _served_reads(self) -> Iterator[str]:
        """Announce each read once, when its member has applied the log up to the read index."""
        for node, member in self.group.members.items():
            for context, index in member.reads:
                if context not in self._reads_served and index <= len(member.applied):
                    self._reads_served.add(context)
                    state = state_text(self._core.state_after(member.applied))
                    yield f"{name(node)} answers a read: {state or 'no keys'}"

    def _new_commits(self) -> Iterator[str]:
        """Announce the writes that are applied for the first time, and notice one that is replaced."""
        for node, member in self.group.members.items():
            for entry in member.applied:
                if entry.index not in self._committed and entry.kind == EntryKind.COMMAND:
                    yield f"{entry.data.decode()} is committed at index {entry.index}"
                known = self._committed.setdefault(entry.index, entry)
                if known != entry:
                    self._note_loss(node, known, entry)

    def _note_loss(self, node: int, lost: Entry, replacement: Entry) -> None:
        write = f" ({lost.data.decode()})" if lost.kind == EntryKind.COMMAND else ""
        detail = (
            f"Entry {lost.index} of term {lost.term}{write} was committed and applied, "
            f"but {name(node)} has now applied one of term {replacement.term} in its place."
        )
        lane = list(self.group.members).index(node)
        self._note(
            "lost", "A committed entry is lost.", "paper Figure 3", detail, lane=lane, index=lost.index
        )

    def _frame(self, move: str) -> Frame:
        """Return the frame after a move. A message's ``weight`` is its importance in the viewer."""
        group = self.group
        document = self._timeline.document("", [], None)
        recent_messages = document["messages"][-MAX_COMMANDS:]
        weights = {(one["kind"], one["text"]): one.get("weight", 1) for one in recent_messages}

        def flight(message: Message, address: str) -> dict[str, Any]:
            """Describe a message in flight for the page. Commands refer to it by its ``address``."""
            kind = type(message).__name__
            text = message_text(message)
            return {
                "from": name(message.source),
                "to": name(message.target),
                "kind": kind,
                "text": text,
                "fields": _fields_of(message),
                "weight": weights.get((kind, text), 1),
                "address": address,
            }

        return {
            "move": move,
            "step": len(document["steps"]) - 1,
            "flights": [flight(message, address) for address, message in messages_in_flight(group)],
            "held": [flight(message, label) for label, message in group.held.items()],
            "cut": [[name(source), name(target)] for source, target in sorted(group.cut)],
            "removed": self._removed(),
            "data": {
                name(node): state_text(self._core.state_after(group.members[node].applied))
                for node in group.running()
            },
            "news": self._news,
            "violations": list(self._violations.values()),
            "stopped": self.stopped,
        }

    def _removed(self) -> dict[str, bool]:
        """Return whether each removed member has stopped, by its name."""
        group = self.group
        listed = {node for one in group.leaders() for node in group.members[one].status.configuration.removed}
        return {
            name(node): one.removed for node, one in group.members.items() if one.removed or node in listed
        }


def messages_in_flight(group: CoreCluster) -> Iterator[tuple[str, Message]]:
    """Yield the address and the message for each message on a link. An address is like ``n1->n2 1``."""
    for (source, target), queue in group.links.items():
        for position, message in enumerate(queue, 1):
            yield f"{name(source)}->{name(target)} {position}", message


def _fields_of(message: Message) -> dict[str, str]:
    """Return the fields of a message as text, except for its two ends."""
    fields = {}
    for field, value in message._asdict().items():
        if field == "entries":
            fields[field] = describe_entries(value)
        elif isinstance(value, Snapshot):
            fields[field] = describe_snapshot(value)
        elif field not in ("source", "target"):
            fields[field] = str(value)
    return fields


def _only(keys: Sequence[str], values: dict[str, Any]) -> dict[str, Any]:
    return {key: values[key] for key in keys if key in values}
