"""Coverage marks: rare states that a campaign should reach.

A campaign proves nothing about a state that it never reaches, so its summary lists the marks that were never
hit. Marks are derived from members' events, their messages and the world's state. They use no randomness and
do not affect the run.
"""

from collections import Counter
from collections.abc import Callable

from raftkv.lab.sim.scenario import member_number
from raftkv.lab.sim.world.members import NOT_HEALED, Member
from raftkv.lab.sim.world.world import World
from raftkv.raft import Message
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ForwardProposals,
    HeartbeatReply,
    ReadIndex,
    RemovedNotice,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from raftkv.server.node.transport import Introduction
from raftkv.trace import (
    DiskStalled,
    Event,
    LeaderChanged,
    LogTruncated,
    PeerLostEntries,
    RoleChanged,
    SnapshotDamaged,
    SnapshotFailed,
    SnapshotInstalled,
    SnapshotOffered,
    TornTailCut,
    VoteCast,
)

MARKS: dict[str, str] = {
    "two leaders at once": "a member became leader while the leader of an older term had not stepped down",
    "paused leader replaced": "a member became leader while the previous leader was paused",
    "former leader leads again": "a former leader whose log had been truncated became leader again without "
    "a restart",
    "leader elected again": "a member became leader for the second time or more",
    "rivals in one term": "two members were candidates in the same term",
    "vote refused": "a member denied its vote to a candidate",
    "entries replaced": "a member's entries were overwritten by those of a later leader",
    "configuration rolled back": "the overwritten entries included a membership change",
    "follower told to back up": "a follower rejected an AppendEntries and returned a hint for nextIndex",
    "leader transfer during partition": "a leader transferred leadership while links were cut",
    "healthy quorum during a fault": "a quorum was healthy for long enough to be checked for availability, "
    "while another member was stopped, paused or partitioned",
    "operator request refused": "a membership change, leadership transfer or compaction was refused",
    "removed member told": "a member was notified of its removal",
    "snapshot installed": "a member replaced its state and log with the leader's snapshot",
    "snapshot installed while the leader changed": "the leader changed between the offer of a snapshot and "
    "its installation",
    "snapshot replaced a conflicting log": "the replaced log ended in an entry that was never committed",
    "snapshot replaced a longer log": "the replaced log reached beyond the snapshot",
    "two snapshots in a row": "a member installed a snapshot and appended nothing before the next one",
    "snapshot given up": "writing or fetching a snapshot failed and was retried",
    "crash during an install": "a member stopped while it was fetching a snapshot",
    "fallback to an older snapshot": "the newest snapshot was corrupt, and the member used an older one",
    "damaged disk refused": "a member detected corruption on its disk and refused to start",
    "damaged disk survived": "a member whose disk had been corrupted was running at the end",
    "damaged snapshot made anew": "a member found that a snapshot it had sent was corrupt, and wrote a new "
    "one",
    "too few sound disks": "corruption left too few members to serve, and none returned a wrong result",
    "wiped member refused": "a member restarted with an empty disk, and a peer rejected it",
    "lost entries replicated again": "a restarted follower lacked entries that it had acknowledged",
    "stalled leader handed over": "a leader whose disk had stalled transferred its leadership",
    "torn tail cut": "a member truncated an incomplete batch from its WAL at startup",
    "unsynced bytes at stake": "a member stopped with data written but not synced",
    "segment released": "a member deleted a WAL segment that no snapshot needs",
    "vote went ahead of entries on a full disk": "a vote was saved in the reserved space and sent while "
    "entries waited for disk space",
    "read index asked again": "a follower repeated a ReadIndex request to the leader",
    "proposal forwarded and repeated": "a follower forwarded the same proposal more than once",
    "old message of an earlier term": "a held message arrived after its receiver had entered a later term",
    "old message after a restart": "a held message arrived after its receiver had restarted",
    "old reply to a new leadership": "a leader received a held reply from one of its earlier terms as leader",
    "old entries behind a snapshot": "a held AppendEntries arrived after its entries had been compacted",
    "old message from a removed member": "a held message arrived after its sender's removal was committed",
}
"""The description of each coverage mark, by name. The names are keys in the ``--json`` output."""


class Coverage:
    """Counts the coverage marks that one run hits."""

    def __init__(self, world: World) -> None:
        self.counts: Counter[str] = Counter()
        self._world = world
        self._candidates: dict[int, str] = {}
        self._has_led: dict[str, bool] = {}  # leaders since their start: was the log truncated since?
        self._offered: dict[str, int] = {}
        self._ever_led: set[str] = set()
        self._installed: dict[str, int] = {}  # the index of each member's last installed snapshot
        self._log_ends: dict[str, tuple[int, int]] = {}  # last index and term at the latest offer
        self._led_by: dict[str, int] = {}
        self._asked: dict[int, None] = {}
        self._forwarded: dict[bytes, None] = {}
        self._on_event: dict[type, Callable[[str, Event], None]] = {
            RoleChanged: self._role_changed,
            LeaderChanged: self._leader_changed,
            VoteCast: self._vote_cast,
            LogTruncated: self._truncated,
            SnapshotOffered: self._snapshot_offered,
            SnapshotInstalled: self._snapshot_installed,
            SnapshotFailed: lambda name, event: self._hit("snapshot given up"),
            SnapshotDamaged: self._damaged,
            PeerLostEntries: lambda name, event: self._hit("lost entries replicated again"),
            DiskStalled: lambda name, event: self._hit("stalled leader handed over"),
            TornTailCut: lambda name, event: self._hit("torn tail cut"),
        }
        self._on_send: dict[type, Callable[[Message], None]] = {
            AppendEntriesReply: self._append_answered,
            ForwardProposals: self._proposals_forwarded,
            ReadIndex: self._index_asked,
            RemovedNotice: lambda message: self._hit("removed member told"),
            TimeoutNow: self._handed_over,
        }
        world.listeners.append(self._handle_event)
        world.on_down.append(self.went_down)
        world.network.on_send.append(self._sent)
        world.network.on_arrival.append(self._arrived)
        world.network.on_late_arrival.append(self._arrived_late)

    def went_down(self, member: Member) -> None:
        """Count the marks that apply when a member stops."""
        self._has_led.pop(member.name, None)
        if any(inode.pending for inode in member.disk.names.values()):
            self._hit("unsynced bytes at stake")
        if self._offered.pop(member.name, 0):
            self._hit("crash during an install")
        self.check_disk(member)

    def check_disk(self, member: Member) -> None:
        """Count the marks that show in a member's disk operations."""
        if any(step.startswith("remove ") and step.endswith(".wal") for step in member.disk.steps):
            self._hit("segment released")

    def check_final_state(self, member: Member) -> None:
        """Count the marks for the final state of a member whose disk was corrupted or wiped."""
        if member.wiped and self._world.network.counts["refused"]:
            self._hit("wiped member refused")
        if member.corrupted and member.node is not None:
            self._hit("damaged disk survived")
        elif member.corrupted and member.gone not in ("", NOT_HEALED):
            self._hit("damaged disk refused")

    def healthy_quorum(self) -> None:
        """Count that a leader became established although a member was faulty."""
        self._hit("healthy quorum during a fault")

    def operator_refused(self) -> None:
        """Count that an operator's request was refused."""
        self._hit("operator request refused")

    def no_majority(self) -> None:
        """Count that the members able to start are not a majority."""
        self._hit("too few sound disks")

    def _hit(self, mark: str) -> None:
        assert mark in MARKS, f"unknown coverage mark {mark!r}"
        self.counts[mark] += 1

    def _handle_event(self, now: float, name: str, event: Event) -> None:
        if (handler := self._on_event.get(type(event))) is not None:
            handler(name, event)

    def _sent(self, message: Message) -> None:
        if (handler := self._on_send.get(type(message))) is not None:
            handler(message)

    # ---------------------------------------------------------------- leaders and logs

    def _role_changed(self, name: str, event: Event) -> None:
        assert isinstance(event, RoleChanged), f"wrong handler for {event}"
        if event.role == "candidate" and self._candidates.setdefault(event.term, name) != name:
            self._hit("rivals in one term")
        if event.role != "leader":
            return
        if self._has_led.get(name):
            self._hit("former leader leads again")
        self._has_led[name] = False
        if name in self._ever_led:
            self._hit("leader elected again")
        self._ever_led.add(name)
        for member in self._world.members.values():
            record = self._world.observer.ledger.members.get(member.number)
            if member.name == name or member.running is None or record is None or not record.leads:
                continue
            self._hit("two leaders at once")
            if member.running.incarnation.paused:
                self._hit("paused leader replaced")

    def _leader_changed(self, name: str, event: Event) -> None:
        assert isinstance(event, LeaderChanged), f"wrong handler for {event}"
        if event.leader:
            self._led_by[name] = event.leader

    def _vote_cast(self, name: str, event: Event) -> None:
        assert isinstance(event, VoteCast), f"wrong handler for {event}"
        if not event.granted and not event.pre_vote:
            self._hit("vote refused")

    def _truncated(self, name: str, event: Event) -> None:
        assert isinstance(event, LogTruncated), f"wrong handler for {event}"
        self._hit("entries replaced")
        if name in self._has_led:
            self._has_led[name] = True
        record = self._world.observer.ledger.members[member_number(name)]
        if any(since >= event.index for since, _ in record.configurations):
            self._hit("configuration rolled back")

    def _append_answered(self, message: Message) -> None:
        assert isinstance(message, AppendEntriesReply), f"wrong handler for {message}"
        if not message.success:
            self._hit("follower told to back up")

    def _handed_over(self, message: Message) -> None:
        if self._world.network.is_partitioned:
            self._hit("leader transfer during partition")

    # ---------------------------------------------------------------- snapshots and disks

    def _snapshot_offered(self, name: str, event: Event) -> None:
        assert isinstance(event, SnapshotOffered), f"wrong handler for {event}"
        self._offered[name] = event.source
        if (node := self._world.members[member_number(name)].node) is not None:
            log = node.status().log
            self._log_ends[name] = log.last_index, log.term(log.last_index) or 0

    def _snapshot_installed(self, name: str, event: Event) -> None:
        assert isinstance(event, SnapshotInstalled), f"wrong handler for {event}"
        self._hit("snapshot installed")
        self._replaced_log(name, event.snapshot_index)
        source = self._offered.pop(name, 0)
        if source and self._led_by.get(name, source) != source:
            self._hit("snapshot installed while the leader changed")

    def _replaced_log(self, name: str, snapshot_index: int) -> None:
        index, term = self._log_ends.pop(name, (0, 0))
        committed = self._world.observer.ledger.committed
        if index > snapshot_index:
            self._hit("snapshot replaced a longer log")
        if index > snapshot_index or any(
            entry.term != term for entry in committed[max(0, index - 1) : index]
        ):
            self._hit("snapshot replaced a conflicting log")
        if self._installed.get(name) == index:
            self._hit("two snapshots in a row")
        self._installed[name] = snapshot_index

    def _damaged(self, name: str, event: Event) -> None:
        assert isinstance(event, SnapshotDamaged), f"wrong handler for {event}"
        if event.fallback_index > 0:
            self._hit("fallback to an older snapshot")
        elif event.fallback_index < 0:
            self._hit("damaged snapshot made anew")

    def _arrived(self, message: Message) -> None:
        """Detect a vote from a member whose earlier writes are still waiting for disk space."""
        if not isinstance(message, RequestVote | RequestVoteReply):
            return
        member = self._world.members[message.source]
        if member.node is None or member.disk.capacity is None:
            return
        known = self._world.observer.ledger.members[member.number].hard_state
        if member.node.wal.hard_state.term > known.term:
            self._hit("vote went ahead of entries on a full disk")

    # ---------------------------------------------------------------- old messages

    def _arrived_late(self, message: Message, addressee: Introduction) -> None:
        if (node := self._world.members[message.target].node) is None:
            return
        status, leaders = node.status(), self._world.observer.ledger.leaders
        if addressee != node.handshake.introduction:
            self._hit("old message after a restart")
        if message.source in self._world.removed():
            self._hit("old message from a removed member")
        if isinstance(message, AppendEntries) and message.prev_index < status.log.first_index - 1:
            self._hit("old entries behind a snapshot")
        if message.term < status.term:
            self._hit("old message of an earlier term")
            is_reply = isinstance(message, AppendEntriesReply | HeartbeatReply)
            if is_reply and status.leader == message.target == leaders.get(message.term):
                self._hit("old reply to a new leadership")

    # ---------------------------------------------------------------- requests

    def _index_asked(self, message: Message) -> None:
        assert isinstance(message, ReadIndex), f"wrong handler for {message}"
        if any(context in self._asked for context in message.contexts):
            self._hit("read index asked again")
        self._asked.update(dict.fromkeys(message.contexts))

    def _proposals_forwarded(self, message: Message) -> None:
        assert isinstance(message, ForwardProposals), f"wrong handler for {message}"
        if any(command in self._forwarded for command in message.commands):
            self._hit("proposal forwarded and repeated")
        self._forwarded.update(dict.fromkeys(message.commands))
