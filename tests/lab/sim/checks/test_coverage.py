"""Coverage marks: the situations that hit each mark, and similar ones that do not."""

from collections.abc import Callable, Iterator
from types import SimpleNamespace

import pytest

from raftkv.lab.invariants.ledger import MemberRecord
from raftkv.lab.sim.checks.coverage import MARKS, Coverage
from raftkv.lab.sim.scenario import Scenario
from raftkv.lab.sim.world.loop import Incarnation, SimLoop
from raftkv.lab.sim.world.members import NOT_HEALED, Process
from raftkv.lab.sim.world.world import World
from raftkv.raft import Configuration, HardState, Snapshot
from raftkv.raft.messages import (
    AppendEntriesReply,
    ForwardProposals,
    InstallSnapshot,
    ReadIndex,
    RemovedNotice,
    RequestVoteReply,
    TimeoutNow,
)
from raftkv.trace import (
    Event,
    LeaderChanged,
    LogTruncated,
    RoleChanged,
    SnapshotDamaged,
    SnapshotFailed,
    SnapshotInstalled,
    SnapshotOffered,
    TornTailCut,
    VoteCast,
)

SNAPSHOT = Snapshot(5, 1, Configuration((1, 2, 3)))


class Scene:
    """A world in which nothing runs. Tests feed events and messages to its listeners."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.coverage = Coverage(world)
        world.subscribe(self.coverage)
        for number, member in world.members.items():
            member.running = Process(Incarnation(member.name))
            world.observer.ledger.members[number] = MemberRecord()

    def emit(self, name: str, event: Event) -> None:
        self.world.events.happened(int(name[1:]), event)

    def leads(self, number: int, term: int) -> None:
        self.world.observer.ledger.members[number].leads = term

    def send(self, message: object) -> None:
        self.world.events.sent(message)  # type: ignore[arg-type]

    def go_down(self, number: int) -> None:
        self.world.events.going_down(self.world.members[number])

    @property
    def hit(self) -> list[str]:
        return sorted(self.world.coverage)


@pytest.fixture
def scene() -> Iterator[Scene]:
    loop = SimLoop()
    yield Scene(World(Scenario(), loop))
    loop.close()


def rivals(scene: Scene) -> None:
    scene.emit("n1", RoleChanged("candidate", 4))
    scene.emit("n2", RoleChanged("candidate", 4))


def another_leader(scene: Scene) -> None:
    scene.leads(1, 3)
    scene.emit("n2", RoleChanged("leader", 4))


def led_again(scene: Scene) -> None:
    scene.emit("n1", RoleChanged("leader", 2))
    scene.emit("n1", LogTruncated(7, 3))
    scene.emit("n1", RoleChanged("leader", 4))


def change_truncated(scene: Scene) -> None:
    record = scene.world.observer.ledger.members[1]
    record.configurations = [(1, Configuration((1, 2, 3))), (7, Configuration((1, 2)))]
    scene.emit("n1", LogTruncated(7, 3))


def installed_under_another_leader(scene: Scene) -> None:
    scene.emit("n1", SnapshotOffered(2, 10))
    scene.emit("n1", LeaderChanged(3, 5))
    scene.emit("n1", SnapshotInstalled(2, 10, 100))


def handed_over_in_a_partition(scene: Scene) -> None:
    scene.world.network.cut([(1, 3)])
    scene.send(TimeoutNow(1, 2, 4))


def crashed_while_fetching(scene: Scene) -> None:
    scene.emit("n1", SnapshotOffered(2, 10))
    scene.go_down(1)


def segment_removed(scene: Scene) -> None:
    scene.world.events.disk_called(scene.world.members[1], "remove", "data/wal/0000000000000001.wal")


def asked_twice(scene: Scene) -> None:
    scene.send(ReadIndex(1, 2, 3, (17,)))
    scene.send(ReadIndex(1, 2, 3, (17, 18)))


def forwarded_twice(scene: Scene) -> None:
    scene.send(ForwardProposals(1, 2, 3, (b"a",)))
    scene.send(ForwardProposals(1, 3, 4, (b"b", b"a")))


def event(name: str, one: Event) -> Callable[[Scene], None]:
    return lambda scene: scene.emit(name, one)


@pytest.mark.parametrize(
    ("happens", "marks"),
    [
        (rivals, ["rivals in one term"]),
        (another_leader, ["two leaders at once"]),
        (led_again, ["entries replaced", "former leader leads again", "leader elected again"]),
        (event("n1", VoteCast(2, 3, granted=False, pre_vote=False)), ["vote refused"]),
        (event("n1", LogTruncated(7, 3)), ["entries replaced"]),
        (change_truncated, ["configuration rolled back", "entries replaced"]),
        (
            installed_under_another_leader,
            ["snapshot installed", "snapshot installed while the leader changed"],
        ),
        (event("n1", SnapshotFailed(5, "no room")), ["snapshot given up"]),
        (event("n1", SnapshotDamaged("x", "checksum", 5)), ["fallback to an older snapshot"]),
        (event("n1", SnapshotDamaged("x", "checksum", -1)), ["damaged snapshot made anew"]),
        (event("n1", TornTailCut("x", 1, 2)), ["torn tail cut"]),
        (handed_over_in_a_partition, ["leader transfer during partition"]),
        (crashed_while_fetching, ["crash during an install"]),
        (segment_removed, ["segment released"]),
        (asked_twice, ["read index asked again"]),
        (forwarded_twice, ["proposal forwarded and repeated"]),
        (lambda scene: scene.send(RemovedNotice(1, 4, 3)), ["removed member told"]),
        (
            lambda scene: scene.send(AppendEntriesReply(1, 2, 3, False, 5, 4, 2)),
            ["follower told to back up"],
        ),
    ],
)
def test_a_mark_is_hit(scene: Scene, happens: Callable[[Scene], None], marks: list[str]) -> None:
    happens(scene)
    assert scene.hit == marks


def led_again_after_a_restart(scene: Scene) -> None:
    scene.emit("n1", RoleChanged("leader", 2))
    scene.go_down(1)
    scene.emit("n1", LogTruncated(7, 3))
    scene.emit("n1", RoleChanged("leader", 4))


def led_again_with_its_own_log(scene: Scene) -> None:
    scene.emit("n1", LogTruncated(7, 1))
    scene.emit("n1", RoleChanged("leader", 2))
    scene.emit("n1", RoleChanged("leader", 4))


def installed_as_offered(scene: Scene) -> None:
    scene.emit("n1", LeaderChanged(2, 5))
    scene.emit("n1", SnapshotOffered(2, 10))
    scene.emit("n1", SnapshotInstalled(2, 10, 100))


def fetched_before_the_crash(scene: Scene) -> None:
    installed_as_offered(scene)
    scene.go_down(1)


@pytest.mark.parametrize(
    ("happens", "marks"),
    [
        (event("n1", RoleChanged("leader", 4)), []),
        (event("n1", VoteCast(2, 3, granted=False, pre_vote=True)), []),
        (event("n1", SnapshotDamaged("x", "checksum", 0)), []),
        (led_again_after_a_restart, ["entries replaced", "leader elected again"]),
        (led_again_with_its_own_log, ["entries replaced", "leader elected again"]),
        (installed_as_offered, ["snapshot installed"]),
        (fetched_before_the_crash, ["snapshot installed"]),
        (lambda scene: scene.send(TimeoutNow(1, 2, 4)), []),
        (lambda scene: scene.send(AppendEntriesReply(1, 2, 3, True, 5, 0, 0)), []),
        (lambda scene: scene.send(InstallSnapshot(1, 2, 3, SNAPSHOT)), []),
        (lambda scene: scene.send(ReadIndex(1, 2, 3, (17,))), []),
        (lambda scene: scene.send(ForwardProposals(1, 2, 3, (b"a",))), []),
    ],
)
def test_ordinary_situations_hit_no_rare_mark(
    scene: Scene, happens: Callable[[Scene], None], marks: list[str]
) -> None:
    happens(scene)
    assert scene.hit == marks


def test_replacing_a_paused_leader_has_its_own_mark(scene: Scene) -> None:
    running = scene.world.members[1].running
    assert running is not None
    running.incarnation.paused = True
    another_leader(scene)
    assert scene.hit == ["paused leader replaced", "two leaders at once"]


async def test_crash_with_unsynced_bytes_hits_a_mark(scene: Scene) -> None:
    file = await scene.world.members[1].disk.create("data/wal/x")
    await file.write(0, b"one", sync=True)
    scene.go_down(1)
    assert scene.hit == []
    await file.write(3, b"two", sync=False)
    scene.go_down(1)
    assert scene.hit == ["unsynced bytes at stake"]


@pytest.mark.parametrize(
    ("capacity", "saved_term", "marks"),
    [
        (0, 3, ["vote went ahead of entries on a full disk"]),
        (0, 2, []),
        (None, 3, []),
    ],
)
def test_vote_saved_ahead_on_a_full_disk_hits_a_mark(
    scene: Scene, capacity: int | None, saved_term: int, marks: list[str]
) -> None:
    """The WAL holds a term that the core does not know to be durable, because its writes await space."""
    member = scene.world.members[1]
    member.disk.capacity = capacity
    assert member.running is not None
    wal = SimpleNamespace(hard_state=HardState(saved_term, 2), has_space=capacity is None)
    member.running.node = SimpleNamespace(wal=wal)  # type: ignore[assignment]
    scene.world.observer.ledger.members[1].hard_state = HardState(2, 0)
    scene.world.events.arrived(RequestVoteReply(1, 2, 3, True))
    assert scene.hit == marks


@pytest.mark.parametrize(
    ("corrupted", "gone", "marks"),
    [
        (True, "damaged at offset 3", ["damaged disk refused"]),
        (True, NOT_HEALED, []),
        (True, "", []),
        (False, "removed", []),
    ],
)
def test_final_state_of_a_corrupted_member_selects_the_mark(
    scene: Scene, corrupted: bool, gone: str, marks: list[str]
) -> None:
    member = scene.world.members[1]
    member.running, member.corrupted, member.gone = None, corrupted, gone
    scene.coverage.check_final_state(member)
    assert scene.hit == marks


def test_every_mark_has_a_description() -> None:
    assert all(text and text[0].islower() and not text.endswith(".") for text in MARKS.values())
