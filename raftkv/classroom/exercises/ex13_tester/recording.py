"""All that an observer of a cluster gets to hear, as plain values: noted on one side, heard on the other."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from raftkv.classroom.grading.news import News, StatusListener, StatusTeller
from raftkv.lab.invariants.ledger import Event, Ledger, Step
from raftkv.lab.invariants.rules import Observer, Rule
from raftkv.lab.rafttest.group import Impossible
from raftkv.raft import Entry, HardState, Message, Ready, Snapshot

MOST_NOTES = 10_000
"""Of one run; twelve good ones together have five hundred."""


class Began(NamedTuple):
    """A new cluster."""


class Adopted(NamedTuple):
    """A member's disk was made by hand."""

    node_id: int
    hard_state: HardState
    entries: tuple[Entry, ...]


class Crashed(NamedTuple):
    """A member ended; ``kept`` of its writes under way had reached the disk."""

    node_id: int
    kept: int


class Called(NamedTuple):
    """A step; ``starts``: the member's first one."""

    node_id: int
    starts: bool
    event: Event
    news: News
    effects: tuple[Ready, ...]
    sent: tuple[Message, ...]


Note = Began | Adopted | Crashed | Called


class Recorder(Observer):
    """Notes what it hears, and has nothing to say. After ``MOST_NOTES`` nothing is possible any more."""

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
    """Notes what it is told besides steps."""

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
    """Lets rules look at what was noted, as if they had been there."""

    def __init__(self, rules: Sequence[Rule]) -> None:
        self._rules = rules
        self._begin()

    def _begin(self) -> None:
        self._observer = Observer(self._rules)
        self._listeners = defaultdict[int, StatusListener](StatusListener)

    def hear(self, notes: Iterable[Note]) -> None:
        """Take in what happened next. Raises RuleViolated, and whatever a rule raises."""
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
        earlier = None if note.starts else before._replace(log=after.log)  # it is a live view, see Step
        return Step(note.node_id, earlier, note.event, after, note.effects, note.sent)
