"""Checks that a member claims no more than it has on disk (thesis §3.8).

The invariants compare a core's messages with the writes reported to it as durable. The checks here compare
both with the WAL, and with what a restart would read after a power loss at that instant. So they need no
crash to catch a write that was skipped, altered or reported early. They also report to the invariant observer
any vote that was saved ahead of writes waiting for disk space, because the core learns of that only later.
"""

from collections import Counter
from contextlib import suppress

from raftkv.errors import StorageCorrupt, StorageError
from raftkv.lab.invariants.ledger import Persisted, Step, vote_in
from raftkv.lab.sim.checks.damaged_copies import read_wal
from raftkv.lab.sim.world.disk import WRITE_CALLS, Inode, PowerLoss, SimDisk
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.limits import default_sizes
from raftkv.lab.sim.world.members import LOG, Member
from raftkv.lab.sim.world.world import World
from raftkv.raft import NO_NODE, Message
from raftkv.raft.messages import AppendEntriesReply, PreVoteReply, RequestPreVote
from raftkv.server.storage.recovery import RecoveredLog
from raftkv.server.storage.replay import Replay
from raftkv.text.values import plain

CHECK = "sent before durable"
WRITTEN = "reported before durable"

APPENDS_PER_READ = 64
"""Of the batches that only append entries, every so many are read back. All other batches are."""

PRE_VOTE_MESSAGES = (RequestPreVote, PreVoteReply)
"""Pre-vote messages carry a term that nobody has entered yet, so they promise nothing (thesis §9.6)."""


class DurabilityCheck(Listener):
    """Compares the outgoing messages and the completed Writes of a run with their member's disk."""

    def __init__(self, world: World) -> None:
        self._world, self._ledger = world, world.observer.ledger
        self._batches: Counter[int] = Counter()  # by member
        self._power_losses = 0

    def sent(self, message: Message) -> None:
        """Fail the run if the message's term, vote or acknowledged index is not in the sender's WAL."""
        member = self._world.members[message.source]
        if member.node is None or member.is_shut_out or type(message) in PRE_VOTE_MESSAGES:
            return
        wal, candidate = member.node.wal, vote_in(message)
        is_vote = candidate != NO_NODE
        # A vote is compared with the disk itself, and any other message with the WAL's own record.
        term, vote, _commit = _after_power_loss(member).hard_state if is_vote else wal.hard_state
        if is_vote and (term > message.term or (term, vote) == (message.term, candidate)):
            # The vote, or a later term, may have been saved ahead of Writes that wait for space. The ledger
            # has not seen such a vote yet, but its candidate may count it.
            self._ledger.votes.setdefault((message.source, message.term), candidate)
            return
        if term > message.term:
            return  # a later term has replaced what the message promises
        found = ""  # what the disk holds instead
        if term < message.term:
            found = f"term {term}"
        elif is_vote:
            found = f"a vote for n{vote}" if vote else "no vote"
        elif type(message) is AppendEntriesReply and message.success and wal.last_index < message.index:
            found = f"entries up to {wal.last_index}"
        if found:
            self._world.fail(
                CHECK,
                f"{member.name} sent {plain(message)} while its disk held {found}",
                members=(member.number,),
                is_wrong_step=True,
            )

    def stepped(self, step: Step) -> None:
        """Fail the run if a restart would not read the Writes that are reported to a core as durable.

        A *Write* is a batch that the core asks to have saved. The ``Persisted`` event reports those up to its
        number as done. ``record`` is the observer's account of what the member's disk should hold.
        """
        if type(step.event) is not Persisted:
            return
        member, record = self._world.members[step.node_id], self._ledger.members[step.node_id]
        done = [write for write in record.pending if write.number <= step.event.number]
        hard_states = [record.hard_state, *(write.hard_state for write in done)]
        votes = [state.term_and_vote for state in hard_states if state]  # before these Writes, and in them
        keeps_vote = len(set(votes)) == 1
        only_appends = keeps_vote and not any(write.truncate_from or write.snapshot for write in done)
        self._batches[member.number] += 1
        is_sampled = self._batches[member.number] % APPENDS_PER_READ == 0
        # Reading the WAL back is costly, so of the plain appends only a sample is checked.
        if only_appends and not is_sampled:
            return
        recovered, expected = _after_power_loss(member), record.disk_after(len(done), self._ledger.committed)
        recovered_vote = recovered.hard_state.term_and_vote
        # The vote of a Write that is still in flight may have been saved ahead of its entries.
        in_flight = [write for write in record.pending if write not in done]
        later_votes = [write.hard_state.term_and_vote for write in in_flight if write.hard_state]
        if recovered_vote != votes[-1] and recovered_vote not in later_votes:
            problem = f"(term, vote) {votes[-1]} is durable, but a restart would read {recovered_vote}"
        elif recovered.last_index != len(expected) or not all(map(expected.holds, recovered.entries)):
            problem = f"entries up to {len(expected)} are durable, but a restart would read another log"
        else:
            return
        self._world.fail(WRITTEN, f"{member.name} told its core that {problem}", members=(member.number,))

    def disk_called(self, member: Member, action: str, path: str) -> None:
        """Fail the run if recovery depends on the order in which unsynced deletions reach the disk."""
        # The unsynced changes of the WAL's directory. A deletion has no inode.
        inodes = [inode for name, _old_name, inode in member.disk.name_changes if name.startswith(LOG)]
        may_reorder_deletion = len(inodes) > 1 and None in inodes
        if action in WRITE_CALLS and may_reorder_deletion and not member.corrupted:
            # Try recovery on a copy of the disk after a power loss, with a new seed each time.
            self._power_losses += 1
            try:
                with default_sizes():
                    read_wal(member.disk.power_loss(PowerLoss.SECTORS, seed=self._power_losses))
            except StorageCorrupt as error:
                self._world.fail(
                    WRITTEN,
                    f"{member.name} could not start after a power loss now: {error}",
                    members=(member.number,),
                )
            except StorageError:
                return  # there is no log yet


def _after_power_loss(member: Member) -> Replay:
    """Return what recovery would read from a member's WAL after a power loss now.

    Only the synced bytes of the newest used segment are read, since its checkpoint sums up the older ones.
    """
    files = member.disk.durable_names
    segments = sorted(path for path in files if path.startswith(LOG) and path.endswith(".wal"))
    disk, log = SimDisk(), RecoveredLog()
    for path in reversed(segments):
        is_used = any(files[path].durable[:8])  # a segment that is only preallocated begins with zeros
        if is_used:
            disk.names[path] = Inode(live=files[path].durable)
            break
    with suppress(StorageCorrupt), default_sizes():  # recovery complains of the missing older segments
        read_wal(disk, into=log)
    return log.replay
