"""The steps of the cores in a failing run, and notes on the events that may bear on the failure."""

from collections.abc import Callable
from typing import NamedTuple

from raftkv.lab.invariants.ledger import Step
from raftkv.lab.sim.scenario import member_name
from raftkv.lab.sim.world.events import Listener
from raftkv.raft import Configuration, Role, Status
from raftkv.trace import (
    DiskStalled,
    Event,
    LogTruncated,
    PeerLostEntries,
    SnapshotDamaged,
    SnapshotFailed,
    SnapshotInstalled,
    SnapshotOffered,
    SnapshotTaken,
    TornTailCut,
    describe,
)

EVENT_TOPICS: dict[type, str] = {
    LogTruncated: "truncation",
    SnapshotTaken: "snapshot",
    SnapshotOffered: "offer",
    SnapshotInstalled: "install",
    **dict.fromkeys((SnapshotFailed, SnapshotDamaged, TornTailCut, PeerLostEntries, DiskStalled), "disk"),
}
"""The members' events that can bear on a failure, with the topic of their notes."""


class Note(NamedTuple):
    """Something that happened to ``member``, or to the cluster if that is "". A fault lasts ``until``."""

    at: float
    topic: str
    member: str
    text: str
    until: float = 0.0


class TimedStep(NamedTuple):
    """A step of a core, and the last index of its log before and after it."""

    at: float
    step: Step
    last_before: int
    last_after: int


class History(Listener):
    """Records steps and events until ``stopped`` is set. Times are seconds, or the numbers of commands."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self.notes: list[Note] = []
        self.steps: list[TimedStep] = []
        self.stopped = False
        self._last_indexes: dict[int, int] = {}

    def note(self, topic: str, member: str, text: str, seconds: float = 0.0) -> None:
        """Add a note."""
        if not self.stopped:
            self.notes.append(Note(self._clock(), topic, member, text, self._clock() + seconds))

    def happened(self, node: int, event: Event) -> None:
        """Note an event of a member, if it can bear on a failure."""
        if (topic := EVENT_TOPICS.get(type(event))) is not None:
            text = describe(event, member_name)
            self.note(topic, member_name(node), f"found that {text}" if text.startswith("the ") else text)

    def crashed(self, node: int, outcome: str = "") -> None:
        self.note("stop", member_name(node), "crashed")

    def stepped(self, step: Step) -> None:
        """Record a step, and note a restart, an election, a transfer or a new configuration."""
        if self.stopped:
            return
        before, after, name = step.before, step.after, member_name(step.node_id)
        last, previous = after.log.last_index, self._last_indexes.get(step.node_id)
        self.steps.append(TimedStep(self._clock(), step, last if previous is None else previous, last))
        self._last_indexes[step.node_id] = last
        log = f"last index {last} and commit index {after.commit_index}"
        if before is None:
            if previous is not None:
                base = f"the snapshot at index {after.snapshot.index}" if after.snapshot else "no snapshot"
                vote = f"a vote for n{after.vote}" if after.vote else "no vote"
                self.note("start", name, f"restarted in term {after.term} with {vote}, {base}, {log}")
        elif after.role is Role.LEADER and before.role is not Role.LEADER:
            self.note("election", name, f"became leader of term {after.term}, with {log}")
        elif before.role is Role.LEADER and after.role is not Role.LEADER:
            self.note("step-down", name, f"stepped down as leader of term {before.term}")
        elif after.configuration != before.configuration:
            topic = "configuration" if after.role is Role.LEADER else "adoption"
            where = f"switched to the configuration at index {after.configuration_index}"
            self.note(topic, name, f"{where}: {describe_configuration(after.configuration)}")
        elif after.transferee and after.transferee != before.transferee:
            self.note("transfer", name, f"began to transfer its leadership to n{after.transferee}")


def describe_configuration(configuration: Configuration) -> str:
    """List the voters and the learners."""
    voters, learners = (" ".join(map(member_name, one)) for one in configuration[:2])
    return f"voters {voters or 'none'}" + (f", learners {learners}" if learners else "")


def describe_role(state: Status) -> str:
    """Describe a member's role and term, and its leader if it is a follower."""
    if state.role is not Role.FOLLOWER:
        return f"{state.role.value} in term {state.term}"
    leader = f"of {member_name(state.leader)}" if state.leader else "without a leader"
    return f"follower {leader} in term {state.term}"
