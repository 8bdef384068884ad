"""Operator mistakes that take acknowledged data from a member: a wiped disk, and a rolled-back one.

Each happens only where a correct cluster must survive it, and does nothing otherwise:

- A disk is wiped only when every member has the record of its storage id on disk, and at most one in a run.
  None is wiped in a cluster that began with one member: that member would elect itself before it is stopped.
- A follower is rolled back only when its term and vote are unchanged since the copy, and a majority without
  it holds the entries that it loses.
"""

from collections.abc import Iterable
from functools import partial

from raftkv.lab.invariants.ledger import DiskState
from raftkv.lab.sim.faults.driver import MEMBER, Driver, Effect, fault_kind, per_run
from raftkv.lab.sim.scenario import Fault
from raftkv.lab.sim.world.disk import PowerLoss, SimDisk
from raftkv.lab.sim.world.events import on
from raftkv.lab.sim.world.members import Member
from raftkv.raft import EntryKind, Message, Part
from raftkv.raft.quorum import is_majority
from raftkv.server.state.commands import RecordStorage, cluster_record_in

CHECK = "wiped member accepted"


@per_run
class LostData:
    """Wipes and rolls back the disks of one run, and checks that a wiped member stays shut out."""

    def __init__(self, driver: Driver) -> None:
        self._world = driver.world
        self._ledger = driver.world.observer.ledger
        self._copies: dict[int, tuple[SimDisk, DiskState]] = {}
        self._wiped: Member | None = None
        self._with_record: list[int] = []  # the members at the time of the wipe

    def wipe(self, member: Member) -> bool:
        """Replace the disk of a member that is down by an empty one. Return False if it may not be."""
        if member.running is not None or self._wiped is not None:
            return False
        if self._world.scenario.nodes == 1 or not self._is_recorded(member):
            return False
        self._world.replace_disk(member)
        member.wiped, self._wiped = True, member
        self._with_record = list(self._world.members)
        on(self._world.events, "arrived", self._check_shut_out)
        return True

    def _is_recorded(self, member: Member) -> bool:
        """Whether every member has the committed record of this member's storage id on its disk."""
        for entry in self._ledger.committed[:]:
            record = cluster_record_in(entry.data) if entry.kind == EntryKind.COMMAND else None
            if isinstance(record, RecordStorage) and record.member == member.number:
                records = [self._ledger.members.get(number) for number in self._world.members]
                return all(one is not None and one.holds(entry) for one in records)
        return False

    def _check_shut_out(self, message: Message) -> None:
        """Fail the run if a member that existed at the wipe accepts a message from the wiped one.

        Once its removal is applied, the wiped member is in no quorum, and may connect to learn of that.
        """
        wiped = self._wiped
        if wiped is None or message.source != wiped.number:
            return
        receiver = self._world.members[message.target].node
        if receiver is not None and wiped.number in receiver.ready_loop.applied.configuration.removed:
            return
        if self._is_of_this_start(wiped, message) and message.target in self._with_record:
            self._world.fail(
                CHECK, f"n{message.target} accepted {message} from {wiped.name}, whose disk was wiped"
            )

    def copy(self, member: Member) -> None:
        """Keep a copy of a member's disk, as a snapshot of its volume would."""
        record = self._ledger.members.get(member.number)
        if record is not None and not (member.corrupted or member.wiped):
            self._copies[member.number] = member.disk.power_loss(PowerLoss.ALL), record.disk_state()

    def roll_back(self, member: Member, further: Iterable[tuple[int, ...]]) -> bool:
        """Restore a stopped follower's disk from its last copy. ``further`` lists in-flight voter sets."""
        if member.running is not None or member.corrupted or self._wiped or member.number not in self._copies:
            return False
        disk, earlier = self._copies.pop(member.number)
        now = self._ledger.members[member.number].disk_state()
        ballots = _ballots(earlier) | _ballots(now)
        last = now.entries[-1:]
        holders = [
            number
            for number, record in self._ledger.members.items()
            if number != member.number and all(map(record.holds, last))
        ]
        voter_sets = [*self._world.voter_sets(self._world.members), *further]
        is_follower = len(ballots) == 1 and now.hard_state.vote != member.number
        if not (is_follower and all(is_majority(voters, holders) for voters in voter_sets)):
            return False
        disk.capacity = None
        self._world.replace_disk(member, disk)
        self._ledger.rolled_back(member.number, earlier)
        member.rolled_back = True
        on(self._world.events, "arrived", partial(self._note_restart, member, member.starts))
        return True

    def _note_restart(self, member: Member, starts: int, message: Message) -> None:
        """Inform the invariant observer when a message sent after the rollback arrives."""
        if (
            message.source == member.number
            and member.starts > starts
            and self._is_of_this_start(member, message)
        ):
            self._ledger.members[message.target].restarts_delivered.add(member.number)

    def _is_of_this_start(self, member: Member, message: Message) -> bool:
        sender = self._world.network.sender_on((message.source, message.target))
        return member.node is not None and sender == member.node.handshake.introduction


def _ballots(disk: DiskState) -> set[tuple[int, int]]:
    """Return each (term, vote) that may be on a disk."""
    states = [disk.hard_state, *(write.hard_state for write in disk.pending if write.hard_state is not None)]
    return {(state.term, state.vote) for state in states}


@fault_kind("wipe", MEMBER)
def _wipe(driver: Driver, fault: Fault) -> Effect:
    member = driver.member_of(fault)
    return driver.may_lose(member) and driver.get(LostData).wipe(member)


@fault_kind("copy-disk", MEMBER, part=Part.PEER_RESTARTS, is_counted=False)
def _copy_disk(driver: Driver, fault: Fault) -> Effect:
    driver.get(LostData).copy(driver.member_of(fault))
    return True


@fault_kind("rollback", MEMBER, part=Part.PEER_RESTARTS)
def _rollback(driver: Driver, fault: Fault) -> Effect:
    return driver.get(LostData).roll_back(driver.member_of(fault), driver.pending_voter_sets())
