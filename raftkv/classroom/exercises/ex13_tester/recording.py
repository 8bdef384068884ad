"""Records a cluster observer's input as plain values in the grader, and replays it in the sandbox."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from raftkv.classroom.grading.news import News, StatusListener, StatusTeller
from raftkv.lab.invariants.ledger import Event, Ledger, Step
from raftkv.lab.invariants.rules import Observer, Rule
from raftkv.lab.rafttest.group import Impossible
from raftkv.raft import Entry, HardState, Message, Ready, Snapshot

MOST_NOTES = 10_000
"""Limit on observations per run; later commands are skipped. The solution's scenarios total about 500."""


class Began(NamedTuple):
    """A new cluster was created."""


class Adopted(NamedTuple):
    """A script set the contents of a server's disk."""

    node_id: int
    hard_state: HardState
    entries: tuple[Entry, ...]


class Crashed(NamedTuple):
    """A server crashed after ``kept`` of its pending writes had reached the disk."""

    node_id: int
    kept: int


class Called(NamedTuple):
    """A server took a step. ``starts`` is true for its first step."""

    node_id: int
    starts: bool
    event: Event
    news: News
    effects: tuple[Ready, ...]
    sent: tuple[Message, ...]


Note = Began | Adopted | Crashed | Called


class Recorder(Observer):
    """Observer that records steps and checks nothing. Raises Impossible beyond ``MAX_OBSERVATIONS``."""

    def __init__(self, notes: list[Note]) -> None:
        super().__init__(())
        self.ledger = _NotingLedger(notes)
        self._notes = notes
        self._tellers = defaultdict[int, StatusTeller](StatusTeller)
        notes.append(Began())

    def observe(self, step: Step) -> None:
        """See ``Observer``."""
        if len(self._notes) >= MOST_NOTES:
            raise Impossible("the run is too long")
        news = self._tellers[step.node_id].news(step.after)
        starts = step.before is None
        self._notes.append(Called(step.node_id, starts, step.event, news, step.effects, step.sent))
        self.ledger.record(step)


class _NotingLedger(Ledger):
    """Ledger that also records the events that are not steps."""

    def __init__(self, notes: list[Note]) -> None:
        super().__init__()
        self._notes = notes

    def adopt(
        self,
        node_id: int,
        hard_state: HardState,
        entries: Sequence[Entry],
        snapshot: Snapshot | None = None,
    ) -> None:
        self._notes.append(Adopted(node_id, hard_state, tuple(entries)))
        super().adopt(node_id, hard_state, entries, snapshot)

    def crashed(self, node_id: int, *, kept: int = 0) -> None:
        self._notes.append(Crashed(node_id, kept))
        super().crashed(node_id, kept=kept)


class Replay:
    """Evaluates invariants on recorded observations."""

    def __init__(self, rules: Sequence[Rule]) -> None:
        self._rules = rules
        self._begin()

    def _begin(self) -> None:
        self._observer = Observer(self._rules)
        self._listeners = defaultdict[int, StatusListener](StatusListener)

    def hear(self, notes: Iterable[Note]) -> None:
        """Replay the next observations. Raises RuleViolated, or any exception that an invariant raises."""
        for note in notes:
            match note:
                case Began():
                    self._begin()
                case Adopted():
                    self._observer.ledger.adopt(*note)
                case Crashed():
                    self._observer.ledger.crashed(note.node_id, kept=note.kept)
                case Called():
                    self._observer.observe(self._step(note))

    def _step(self, note: Called) -> Step:
        listener = self._listeners[note.node_id]
        before = listener.status
        listener.hear(note.news)
        after = listener.status
        earlier = None if note.starts else before._replace(log=after.log)  # the log is a live view; see Step
        return Step(note.node_id, earlier, note.event, after, note.effects, note.sent)
