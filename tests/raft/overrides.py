"""Model-written faulty variants of the core, which show that every test in ``test_paper*.py`` can fail.

Each variant breaks one method of ``Raft`` in a small way: it does nothing, always returns true or false,
omits one effect, or is off by one. ``python -m tests.tools.matrix --claims`` prints which variants fail which
test. A test that none of them fails proves nothing.

Bugs known from real implementations are in the mutant catalogue, and are not repeated here.
"""

from collections.abc import Sequence
from typing import Any

from raftkv.errors import ChangeRefused, NotLeader
from raftkv.raft.core import Raft
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ForwardProposals,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    PreVoteReply,
    ReadIndex,
    ReadIndexReply,
    RemovedNotice,
    RequestPreVote,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from raftkv.raft.progress import Progress, ProgressState
from raftkv.raft.quorum import acknowledged_by_majority, is_majority
from raftkv.raft.reads import LeaderLease
from raftkv.raft.ready import Write
from raftkv.raft.types import (
    NO_NODE,
    Change,
    ChangeKind,
    Configuration,
    Entry,
    EntryKind,
    PeerEvent,
    Role,
    Snapshot,
)

# ---------------------------------------------------------------- terms and roles (§3.3, §3.4)


class StartsAsPreCandidate(Raft):
    """A server does not start as a follower."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.role = Role.PRE_CANDIDATE


class ForgetsVoteAtStart(Raft):
    """Ignores votedFor on disk at startup."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.voted_for = NO_NODE


class AppliesFromTheCommitIndex(Raft):
    """Does not reapply committed entries after a restart."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._committed_out = self.commit_index


class CommitsItsLogAtStart(Raft):
    """Treats the whole log as committed at startup."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.commit_index = self.log.last_index


class AnswersBringNoTerm(Raft):
    """Ignores a higher term in a reply."""

    def on_higher_term(self, message: Message) -> bool:
        answers = AppendEntriesReply | HeartbeatReply | RequestVoteReply
        return not isinstance(message, answers) and super().on_higher_term(message)


class KeepsVoteInNewTerm(Raft):
    """Keeps votedFor when the term changes."""

    def become_follower(self, term: int, leader: int) -> None:
        vote = self.voted_for
        super().become_follower(term, leader)
        self.voted_for = vote


class AnyTermPutsOff(Raft):
    """Resets the election timer on any higher term."""

    def become_follower(self, term: int, leader: int) -> None:
        super().become_follower(term, leader)
        self.reset_election_timer()


class DeposedStandsAtOnce(Raft):
    """Does not reset the election timer when it steps down."""

    def become_follower(self, term: int, leader: int) -> None:
        elapsed = self._election_elapsed
        super().become_follower(term, leader)
        self._election_elapsed = elapsed


class SilentToOldTerms(Raft):
    """Does not reply to requests with a stale term."""

    def on_lower_term(self, message: Message) -> bool:
        return isinstance(message, ForwardProposals | ReadIndex | RemovedNotice)


class TakesOldRequests(Raft):
    """Accepts requests with a stale term."""

    def on_lower_term(self, message: Message) -> bool:
        leads = isinstance(message, AppendEntries | Heartbeat | InstallSnapshot | RequestVote)
        return leads or super().on_lower_term(message)


class ObeysOldLeaders(Raft):
    """Obeys a TimeoutNow with a stale term."""

    def on_lower_term(self, message: Message) -> bool:
        return isinstance(message, TimeoutNow) or super().on_lower_term(message)


class DropsWhatIsTrueInAnyTerm(Raft):
    """Forwarded commands and reads of an older term are dropped."""

    def on_lower_term(self, message: Message) -> bool:
        return super().on_lower_term(message) and isinstance(message, RemovedNotice)


class StrangersUnheard(Raft):
    """Ignores members outside its own configuration."""

    def step(self, message: Message) -> None:
        if message.source in self.configuration.members:
            super().step(message)


class HearingDoesNotPutOff(Raft):
    """Does not reset the election timer on a message from the leader."""

    def follow(self, leader: int) -> None:
        elapsed = self._election_elapsed
        super().follow(leader)
        self._election_elapsed = elapsed


class ShortTimeout(Raft):
    """Uses a quarter of the election timeout."""

    def reset_election_timer(self) -> None:
        super().reset_election_timer()
        self._election_timeout //= 4


class DrawsOnce(Raft):
    """Chooses the random election timeout only once."""

    def reset_election_timer(self) -> None:
        drawn = self.__dict__.get("_election_timeout", 0)
        super().reset_election_timer()
        self._election_timeout = drawn or self._election_timeout


class TransferIsNoException(Raft):
    """Applies leader stickiness even during a leadership transfer."""

    def on_higher_term(self, message: Message) -> bool:
        if isinstance(message, RequestVote):
            message = message._replace(transfer=False)
        return super().on_higher_term(message)


# ---------------------------------------------------------------- elections (§3.4, §9.6)


class EverybodyStands(Raft):
    """Campaigns even as a non-voter."""

    def may_campaign(self) -> bool:
        return True


class NobodyIsEnough(Raft):
    """Becomes leader whenever it knows no other voter."""

    def on_election_timeout(self) -> None:
        super().on_election_timeout()
        if not self._other_voters():
            self.become_leader()


class StandsOnce(Raft):
    """Never retries an election after a split vote."""

    def on_election_timeout(self) -> None:
        self.reset_election_timer()
        if self.role is Role.FOLLOWER:
            super().on_election_timeout()


class LearnerHoldsOn(Raft):
    """Keeps its leader after a timeout if it may not campaign."""

    def on_election_timeout(self) -> None:
        if self.may_campaign():
            super().on_election_timeout()


class LearnerNeverCampaigns(Raft):
    """Never campaigns as a learner, even if no voter can win."""

    def campaign_as_learner(self, message: RequestPreVote) -> None:
        pass


class StandsUnasked(Raft):
    """Starts a real election when its PreVote gets no replies."""

    def on_election_timeout(self) -> None:
        if self.role is Role.PRE_CANDIDATE:
            self.reset_election_timer()
            self.campaign()
        else:
            super().on_election_timeout()


class KeepsOldVotes(Raft):
    """Counts the votes of the previous election in the next one."""

    def pre_vote(self) -> None:
        votes = self._votes
        super().pre_vote()
        self._votes.update(votes)


class VotesForNobody(Raft):
    """A candidate does not store its own vote."""

    def campaign(self, *, transfer: bool = False) -> None:
        super().campaign(transfer=transfer)
        self.voted_for = NO_NODE


class WantsNoTransfer(Raft):
    """Does not set the transfer flag in its RequestVote."""

    def campaign(self, *, transfer: bool = False) -> None:
        super().campaign()


class OneVoteIsEnough(Raft):
    """Wins with a single vote from another member."""

    def _count_vote(self, voter: int, *, granted: bool) -> None:
        if granted and voter != self.node_id:
            self._votes = dict.fromkeys(self.configuration.voters, True)
        super()._count_vote(voter, granted=granted)


class UnanimousVotes(Raft):
    """A candidate needs every vote."""

    def _count_vote(self, voter: int, *, granted: bool) -> None:
        self._votes.setdefault(voter, granted)
        if set(self.configuration.voters) <= self._votes.keys():
            super()._count_vote(voter, granted=granted)


class NeverLoses(Raft):
    """Does not count rejected votes."""

    def _count_vote(self, voter: int, *, granted: bool) -> None:
        if granted:
            super()._count_vote(voter, granted=True)


class OwnVoteDoesNotCount(Raft):
    """Does not count its own vote."""

    def _count_vote(self, voter: int, *, granted: bool) -> None:
        if voter != self.node_id:
            super()._count_vote(voter, granted=granted)


class CountsAnswersNotVoters(Raft):
    """Counts a duplicated vote twice."""

    def on_vote_reply(self, message: RequestVoteReply) -> None:
        missing = [voter for voter in self.configuration.voters if voter not in self._votes]
        super().on_vote_reply(message._replace(source=missing[0] if missing else message.source))


class CountsStalePreVotes(Raft):
    """Counts a pre-vote that was granted for another term."""

    def on_pre_vote_reply(self, message: PreVoteReply) -> None:
        super().on_pre_vote_reply(message._replace(term=self.current_term + 1))


class AnyPreVote(Raft):
    """Grants a pre-vote without checking the log or the term."""

    def on_request_pre_vote(self, message: RequestPreVote) -> None:
        granted = not self.hears_leader()
        term = message.term if granted else self.current_term
        self._send(PreVoteReply(self.node_id, message.source, term, granted))


class PreVoteBinds(Raft):
    """Sets votedFor on a pre-vote."""

    def on_request_pre_vote(self, message: RequestPreVote) -> None:
        super().on_request_pre_vote(message)
        self.voted_for = message.source


class NoPreVotes(Raft):
    """No pre-vote is ever granted."""

    def on_request_pre_vote(self, message: RequestPreVote) -> None:
        self._send(PreVoteReply(self.node_id, message.source, self.current_term, granted=False))


class NoSecondAnswer(Raft):
    """Rejects a repeated RequestVote from the candidate that it voted for."""

    def grant_vote(self, message: RequestVote) -> bool:
        return self.voted_for == NO_NODE and super().grant_vote(message)


class TransfereeAlwaysWins(Raft):
    """Votes for the target of a transfer regardless of its log."""

    def grant_vote(self, message: RequestVote) -> bool:
        return message.transfer or super().grant_vote(message)


class LearnersRefuse(Raft):
    """Never votes as a learner."""

    def grant_vote(self, message: RequestVote) -> bool:
        return self.node_id in self.configuration.voters and super().grant_vote(message)


class NeverVotes(Raft):
    """Never grants a vote."""

    def grant_vote(self, message: RequestVote) -> bool:
        return False


class VotingDoesNotPutOff(Raft):
    """Does not reset the election timer when it grants a vote."""

    def on_request_vote(self, message: RequestVote) -> None:
        elapsed = self._election_elapsed
        super().on_request_vote(message)
        self._election_elapsed = elapsed


class AnyLogWins(Raft):
    """Omits the election restriction."""

    def log_is_up_to_date(self, last_log_index: int, last_log_term: int) -> bool:
        return True


class EmptyLogIsOldest(Raft):
    """Treats a fully compacted log as empty when it compares logs."""

    def log_is_up_to_date(self, last_log_index: int, last_log_term: int) -> bool:
        empty = self.log.first_index > self.log.last_index
        return empty or super().log_is_up_to_date(last_log_index, last_log_term)


# ---------------------------------------------------------------- becoming leader and stepping down


class TracksVotersOnly(Raft):
    """Does not replicate to a new learner."""

    def update_progress(self, before: Configuration, after: Configuration) -> None:
        super().update_progress(before, after._replace(learners=before.learners))


class BeginsAtTheStart(Raft):
    """Initializes nextIndex to the start of the log."""

    def become_leader(self) -> None:
        super().become_leader()
        for progress in self.progress.values():
            progress.next_index = self.log.first_index


class SendsAheadAtOnce(Raft):
    """Pipelines to followers without probing them first."""

    def become_leader(self) -> None:
        super().become_leader()
        for progress in self.progress.values():
            progress.state = ProgressState.REPLICATE


class EmptyEntryIsACommand(Raft):
    """Appends its no-op entry as a command."""

    def _append(self, kind: EntryKind, data: bytes) -> None:
        super()._append(EntryKind.COMMAND if kind is EntryKind.NOOP else kind, data)


class ElectionTimeCounts(Raft):
    """Does not restart the CheckQuorum timer when it is elected."""

    def become_leader(self) -> None:
        elapsed = self._election_elapsed
        super().become_leader()
        self._election_elapsed = elapsed


class OldBytesCount(Raft):
    """Carries uncommitted bytes over from an earlier term."""

    def become_leader(self) -> None:
        waiting = self._uncommitted_bytes
        super().become_leader()
        self._uncommitted_bytes += waiting


class DoesNotHearItself(Raft):
    """Does not count itself in CheckQuorum."""

    def check_quorum(self) -> None:
        active = [peer for peer, progress in self.progress.items() if progress.recently_active]
        if is_majority(self.configuration.voters, active):
            super().check_quorum()
        else:
            self.become_follower(self.current_term, NO_NODE)


class RequestsCountAsReplies(Raft):
    """Counts any message from a peer in CheckQuorum, not only replies."""

    def step(self, message: Message) -> None:
        super().step(message)
        if message.source in self.progress:
            self.progress[message.source].recently_active = True


class LearnersKeepTheLeader(Raft):
    """Counts learners in CheckQuorum."""

    def check_quorum(self) -> None:
        for member in self.configuration.learners:
            if self.progress[member].recently_active:
                return
        super().check_quorum()


# ---------------------------------------------------------------- proposals (§3.5, §6.2)


class SilentWithoutALeader(Raft):
    """Silently drops proposals and reads when there is no leader."""

    def propose(self, data: bytes) -> None:
        if self.leader != NO_NODE:
            super().propose(data)

    def read_index(self, context: int) -> None:
        if self.leader != NO_NODE:
            super().read_index(context)


class AppendsWithoutLeading(Raft):
    """A follower appends commands to its own log."""

    def propose(self, data: bytes) -> None:
        self._append(EntryKind.COMMAND, data)


class NoBound(Raft):
    """Does not limit uncommitted bytes."""

    def propose(self, data: bytes) -> None:
        waiting, self._uncommitted_bytes = self._uncommitted_bytes, 0
        super().propose(data)
        self._uncommitted_bytes += waiting


class BoundForEver(Raft):
    """Keeps counting committed entries as uncommitted bytes."""

    def advance_commit(self) -> None:
        waiting = self._uncommitted_bytes
        super().advance_commit()
        self._uncommitted_bytes = waiting


class EarlierEntriesMakeRoom(Raft):
    """Lets the count of uncommitted bytes go negative when inherited entries commit."""

    def advance_commit(self) -> None:
        waiting, before = self._uncommitted_bytes, self.commit_index
        super().advance_commit()
        if self.role is Role.LEADER and self.commit_index > before:
            done = self.log.slice(before + 1, self.commit_index)
            self._uncommitted_bytes = waiting - sum(len(entry.data) for entry in done)


class DropsForwarded(Raft):
    """Drops forwarded proposals."""

    def on_forward_proposals(self, message: ForwardProposals) -> None:
        pass


class ForwardsOn(Raft):
    """Forwards proposals again when it is not the leader."""

    def on_forward_proposals(self, message: ForwardProposals) -> None:
        for data in message.commands:
            self.propose(data)


class KeepsForTheNextLeader(Raft):
    """Keeps queued proposals for the next leader."""

    def _gather(self) -> None:
        if self.leader != NO_NODE or self.role is Role.LEADER:
            super()._gather()


# ---------------------------------------------------------------- replication (§3.5, §10.2)


class NoEntries(Raft):
    """Never replicates entries."""

    def replicate(self, peer: int, progress: Progress) -> None:
        pass


class KeepsTheCommitToItself(Raft):
    """Does not announce a new commit index."""

    def replicate(self, peer: int, progress: Progress) -> None:
        progress.commit_sent = self.commit_index
        super().replicate(peer, progress)


class OneAtATime(Raft):
    """Does not pipeline."""

    def replicate(self, peer: int, progress: Progress) -> None:
        if not progress.in_flight:
            super().replicate(peer, progress)


class NoWindow(Raft):
    """Does not limit the AppendEntries in flight."""

    def replicate(self, peer: int, progress: Progress) -> None:
        progress.in_flight.clear()
        super().replicate(peer, progress)


class SnapshotForAll(Raft):
    """Sends the snapshot to peers that the log could serve."""

    def replicate(self, peer: int, progress: Progress) -> None:
        behind = self.snapshot is not None and progress.match_index < self.snapshot.index
        if behind and progress.state is ProgressState.PROBE:
            self.send_snapshot(peer, progress)
        super().replicate(peer, progress)


class OneEntryAMessage(Raft):
    """A message holds one entry."""

    def send_append(self, peer: int, progress: Progress, *, with_entries: bool = True) -> None:
        before = len(self._messages)
        super().send_append(peer, progress, with_entries=with_entries)
        for position, message in enumerate(self._messages[before:], before):
            if isinstance(message, AppendEntries):
                self._messages[position] = message._replace(entries=message.entries[:1])


class ForgetsWhatFollows(Raft):
    """Appends only the first entry of an AppendEntries."""

    def on_append_entries(self, message: AppendEntries) -> None:
        super().on_append_entries(message._replace(entries=message.entries[:1]))


class AnswersOnlyNews(Raft):
    """Does not reply to a duplicate AppendEntries."""

    def on_append_entries(self, message: AppendEntries) -> None:
        last = message.prev_index + len(message.entries)
        if not message.entries or self.log.term(last) != message.entries[-1].term:
            super().on_append_entries(message)


class RefusesBehindSnapshot(Raft):
    """Rejects an AppendEntries that starts inside its snapshot."""

    def on_append_entries(self, message: AppendEntries) -> None:
        if message.prev_index < self.log.first_index - 1:
            self._send_append_reply(message.source, message.prev_index, success=False)
        else:
            super().on_append_entries(message)


class TakesAnyPredecessor(Raft):
    """Omits the consistency check."""

    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        return True


class LosesTheBase(Raft):
    """Fails the consistency check at the snapshot's last index."""

    def check_previous(self, prev_index: int, prev_term: int) -> bool:
        return prev_index >= min(self.log.first_index, 2) and super().check_previous(prev_index, prev_term)


class NeverTruncates(Raft):
    """Keeps a conflicting suffix and drops the new entries."""

    def merge_entries(self, entries: Any) -> None:
        if not entries or self.log.term(entries[0].index) is None:
            super().merge_entries(entries)


class RewritesWhatItHas(Raft):
    """Truncates and rewrites entries that it already has."""

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        new = [entry for entry in entries if entry.index > self.commit_index]
        if new and new[0].index <= self.log.last_index:
            self.truncate_from(new[0].index)
        super().merge_entries(new)


class ConfigurationsUnread(Raft):
    """Ignores configuration entries as a follower."""

    def merge_entries(self, entries: Any) -> None:
        history = self.configurations._history[:]
        super().merge_entries(entries)
        self.configurations._history = history


class KeepsAcknowledgements(Raft):
    """Sends a queued acknowledgement of entries that were truncated."""

    def truncate_from(self, index: int) -> None:
        waiting = self._after
        super().truncate_from(index)
        self._after = waiting


class CommitGoesBack(Raft):
    """Lets a delayed message lower commitIndex."""

    def follow_commit(self, leader_commit: int, last_new: int) -> None:
        self.commit_index = min(leader_commit, last_new)


class NeverCommits(Raft):
    """Ignores leaderCommit."""

    def follow_commit(self, leader_commit: int, last_new: int) -> None:
        pass


class BacksUpTooFar(Raft):
    """Moves nextIndex back one entry too far after a rejection."""

    def backup_next_index(self, message: AppendEntriesReply) -> int:
        return max(1, super().backup_next_index(message) - 1)


class BelievesAnyRefusal(Raft):
    """Acts on stale rejections."""

    def on_append_reply(self, message: AppendEntriesReply) -> None:
        progress = self.progress.get(message.source)
        if progress is not None and not message.success:
            progress.probe_from(self.backup_next_index(message))
        else:
            super().on_append_reply(message)


class CountsAcknowledgementsNotVoters(Raft):
    """Counts a duplicated acknowledgement twice."""

    def on_append_reply(self, message: AppendEntriesReply) -> None:
        counted: list[int] = self.__dict__.setdefault("counted", [])
        counted += [message.index] * message.success
        super().on_append_reply(message)
        if counted.count(message.index) >= len(self.configuration.voters) // 2 and message.success:
            self.commit_index = max(self.commit_index, min(message.index, self.log.last_index))


class IgnoresHints(Raft):
    """Ignores transport hints."""

    def report(self, peer: int, event: PeerEvent) -> None:
        pass


class EveryHintProbes(Raft):
    """Sends a probe on every transport hint."""

    def report(self, peer: int, event: PeerEvent) -> None:
        super().report(peer, event)
        if peer in self.progress:
            self.progress[peer].probe_sent = False


class FailedSnapshotsAtOnce(Raft):
    """Retries a failed snapshot immediately."""

    def report(self, peer: int, event: PeerEvent) -> None:
        super().report(peer, event)
        if event is PeerEvent.SNAPSHOT_FAILED and peer in self.progress:
            self.progress[peer].probe_from(self.progress[peer].match_index + 1)


class FailuresPostpone(Raft):
    """Postpones the retry of a snapshot on every failure report."""

    def report(self, peer: int, event: PeerEvent) -> None:
        super().report(peer, event)
        if event is PeerEvent.SNAPSHOT_FAILED and peer in self.progress:
            self.progress[peer].snapshot_ticks_left = self.election_ticks


class BrokenLinksLoseSnapshots(Raft):
    """Treats UNREACHABLE as a lost snapshot."""

    def report(self, peer: int, event: PeerEvent) -> None:
        super().report(peer, event)
        if event is PeerEvent.UNREACHABLE and peer in self.progress:
            self.progress[peer].probe_from(self.progress[peer].match_index + 1)


class NewLinksLoseSnapshots(Raft):
    """Treats CONNECTED as a lost snapshot."""

    def report(self, peer: int, event: PeerEvent) -> None:
        super().report(peer, event)
        if event is PeerEvent.CONNECTED and peer in self.progress:
            self.progress[peer].probe_from(self.progress[peer].match_index + 1)


class WaitsForTheLatestSnapshot(Raft):
    """Keeps waiting for the latest snapshot although an older one was enough."""

    def on_append_reply(self, message: AppendEntriesReply) -> None:
        waiting = [p for p in self.progress.values() if p.state is ProgressState.SNAPSHOT]
        super().on_append_reply(message)
        for progress in waiting:
            if progress.state is ProgressState.PROBE:
                progress.state = ProgressState.SNAPSHOT


class LaterSnapshotNeeded(Raft):
    """Stops waiting for a snapshot on any acknowledgement, even one before the start of the log."""

    def on_append_reply(self, message: AppendEntriesReply) -> None:
        super().on_append_reply(message)
        progress = self.progress.get(message.source)
        if progress is not None and progress.state is ProgressState.SNAPSHOT:
            progress.probe_from(self.log.last_index)


class AnswersToSnapshotsAreNeverLost(Raft):
    """Never probes for a snapshot whose reply was lost."""

    def probe_after_snapshot(self, peer: int, progress: Progress) -> None:
        pass


class AsksForTheLatestSnapshot(Raft):
    """Probes at the latest snapshot instead of at the start of the log."""

    def probe_after_snapshot(self, peer: int, progress: Progress) -> None:
        self.send_append(peer, progress, with_entries=False)


class AsksWithEveryAnswer(Raft):
    """Probes on every heartbeat reply, so that reads cause extra probes."""

    def probe_after_snapshot(self, peer: int, progress: Progress) -> None:
        progress.probe_sent = False
        super().probe_after_snapshot(peer, progress)


class AsksWithTheSnapshot(Raft):
    """Probes by sending the snapshot again."""

    def probe_after_snapshot(self, peer: int, progress: Progress) -> None:
        self.send_snapshot(peer, progress)


class AsksWithEntries(Raft):
    """Sends entries before the snapshot that they follow has arrived."""

    def probe_after_snapshot(self, peer: int, progress: Progress) -> None:
        self.send_append(peer, progress)


class HintsAreForLeaders(Raft):
    """Assumes that a hint's peer is always tracked."""

    def report(self, peer: int, event: PeerEvent) -> None:
        self.progress[peer].snapshot_ticks_left += 0
        super().report(peer, event)


class NoHeartbeats(Raft):
    """Sends no heartbeats."""

    def send_heartbeats(self) -> None:
        self.reads.round += 1
        self.lease.sent(self.reads.round)


# ---------------------------------------------------------------- commitment (§3.6) and disks (§3.8)


class NeverAdvances(Raft):
    """A leader commits nothing."""

    def advance_commit(self) -> None:
        pass


class OneAcknowledgementIsEnough(Raft):
    """Commits an entry as soon as any member has it."""

    def _durable_at(self, voter: int) -> int:
        others = [progress.match_index for progress in self.progress.values()]
        return max([super()._durable_at(voter), *others])


class WaitsForAll(Raft):
    """Commits an entry only when all voters have it."""

    def _durable_at(self, voter: int) -> int:
        return min([super()._durable_at(voter), *map(super()._durable_at, self.configuration.voters)])


class NeedsItsOwnDisk(Raft):
    """Waits for its own fsync even if the followers form a majority."""

    def _durable_at(self, voter: int) -> int:
        return min(super()._durable_at(voter), self.log.durable_index)


class CountsItselfWhenRemoved(Raft):
    """Substitutes its own log for the voters' after removing itself."""

    def _durable_at(self, voter: int) -> int:
        if self.node_id not in self.configuration.voters:
            return self.log.durable_index
        return super()._durable_at(voter)


class OffByOneMajority(Raft):
    """Keeps commitIndex one entry behind."""

    def advance_commit(self) -> None:
        index = acknowledged_by_majority(self.configuration.voters, self._durable_at) - 1
        if index > self.commit_index and self.log.term(index) == self.current_term:
            self.commit_index = index


class AppliesTheLastOnly(Raft):
    """Applies only the last entry of a committed batch."""

    def _next_committed(self) -> list[Entry]:
        return super()._next_committed()[-1:]


class AppliesBeforeItsDisk(Raft):
    """Applies committed entries before they are on its own disk."""

    def _next_committed(self) -> list[Entry]:
        begin, self._committed_out = self._committed_out, max(self._committed_out, self.commit_index)
        return self.log.slice(begin + 1, self.commit_index) if begin < self.commit_index else []


class NeverStoresTheCommit(Raft):
    """Never stores the commit index on its own."""

    def _next_write(self) -> Write | None:
        self._hint_due = False
        return super()._next_write()


class AnswersAtOnce(Raft):
    """Sends every message without waiting for the fsync."""

    def is_durable(self, message: Message) -> bool:
        return True


class AsksBeforeItsVoteIsStored(Raft):
    """A candidate asks for votes before its own is on disk."""

    def is_durable(self, message: Message) -> bool:
        return isinstance(message, RequestVote) or super().is_durable(message)


class TermsMayBeLost(Raft):
    """Sends rejections and heartbeat replies before their term is on disk."""

    def is_durable(self, message: Message) -> bool:
        refusal = isinstance(message, AppendEntriesReply) and not message.success
        return refusal or isinstance(message, HeartbeatReply) or super().is_durable(message)


class WritesFirst(Raft):
    """A leader sends entries only when its own disk has them."""

    def is_durable(self, message: Message) -> bool:
        if isinstance(message, AppendEntries) and message.entries:
            return self.log.durable_index >= message.entries[-1].index
        return super().is_durable(message)


class EveryWriteIsTheLast(Raft):
    """Marks the whole log as durable when any Write completes."""

    def persisted(self, number: int) -> None:
        super().persisted(number)
        self.log.durable_index = self.log.last_index


# ---------------------------------------------------------------- snapshots (§5)


class KeepsTheWholeLog(Raft):
    """Never compacts the log."""

    def compacted(self, snapshot: Snapshot, first_index: int) -> None:
        super().compacted(snapshot, self.log.first_index)


class KeepsNothingBehind(Raft):
    """Keeps no entries that the snapshot covers."""

    def compacted(self, snapshot: Snapshot, first_index: int) -> None:
        super().compacted(snapshot, snapshot.index + 1)


class NoSnapshots(Raft):
    """Never sends a snapshot."""

    def send_snapshot(self, peer: int, progress: Progress) -> None:
        pass


class GoesOnBehindSnapshot(Raft):
    """Sends entries while a snapshot is in flight."""

    def send_snapshot(self, peer: int, progress: Progress) -> None:
        super().send_snapshot(peer, progress)
        progress.state = ProgressState.PROBE


class StaleSnapshotUnanswered(Raft):
    """Does not reply to a stale snapshot."""

    def on_install_snapshot(self, message: InstallSnapshot) -> None:
        if message.snapshot.index > self.commit_index:
            super().on_install_snapshot(message)


class TakesAnySnapshot(Raft):
    """A stale snapshot replaces the log."""

    def on_install_snapshot(self, message: InstallSnapshot) -> None:
        self.follow(message.source)
        self.install_snapshot(message.snapshot)
        self._send_append_reply(message.source, message.snapshot.index, success=True)


class AppliesBehindSnapshot(Raft):
    """Does not skip an installed snapshot's entries when it applies."""

    def install_snapshot(self, snapshot: Snapshot) -> None:
        applied = self._committed_out
        super().install_snapshot(snapshot)
        self._committed_out = applied


class NoPeerTimeouts(Raft):
    """Never times out a snapshot or a removed peer."""

    def expire_peer_timers(self) -> None:
        pass


# ---------------------------------------------------------------- membership (§4)


class TakesAnybodysChange(Raft):
    """Does not name the leader in NotLeader."""

    def propose_change(self, change: Change, context: bytes) -> None:
        if self.role is not Role.LEADER:
            raise NotLeader(NO_NODE)
        super().propose_change(change, context)


class RefusesInSilence(Raft):
    """Does not report that a change was refused."""

    def propose_change(self, change: Change, context: bytes) -> None:
        try:
            super().propose_change(change, context)
        except ChangeRefused:
            return


class UpdatesNothing(Raft):
    """Appends no entry for an UPDATE."""

    def propose_change(self, change: Change, context: bytes) -> None:
        if change.kind is not ChangeKind.UPDATE:
            super().propose_change(change, context)


class RefusesEveryChange(Raft):
    """No change is possible."""

    def check_change(self, change: Change) -> None:
        raise ChangeRefused("no")


class ForgetsTheRemoved(Raft):
    """Forgets the ids of removed members."""

    @property
    def configuration(self) -> Configuration:
        return self.configurations.latest._replace(removed=())


class LetsGoAtOnce(Raft):
    """Stops replicating to a removed member immediately."""

    def update_progress(self, before: Configuration, after: Configuration) -> None:
        super().update_progress(before, after)
        for peer, progress in list(self.progress.items()):
            if progress.removal_index:
                del self.progress[peer]


class SnapshotsLengthenTheStay(Raft):
    """Extends a removed peer's timeout with every snapshot."""

    def send_snapshot(self, peer: int, progress: Progress) -> None:
        super().send_snapshot(peer, progress)
        progress.removal_ticks_left = progress.snapshot_ticks_left


class HandsOverToTheFirst(Raft):
    """After removing itself, transfers leadership without regard to matchIndex."""

    def leave_when_removed(self) -> None:
        known = [(progress, progress.match_index) for progress in self.progress.values()]
        for progress, _ in known:
            progress.match_index = 0
        super().leave_when_removed()
        for progress, match_index in known:
            progress.match_index = match_index


class HandsOverToTheSlowest(Raft):
    """After removing itself, transfers leadership to the voter with the lowest matchIndex."""

    def leave_when_removed(self) -> None:
        known = list(self.progress.values())
        for progress in known:
            progress.match_index = -progress.match_index
        super().leave_when_removed()
        for progress in known:
            progress.match_index = -progress.match_index


class NeverLetsGo(Raft):
    """Keeps replicating to a removed member that has acknowledged its removal."""

    def drop_removed_peer(self, peer: int) -> None:
        pass


class IgnoresItsRemoval(Raft):
    """Ignores a RemovedNotice."""

    def on_removed_notice(self, message: RemovedNotice) -> None:
        pass


# ---------------------------------------------------------------- transfer (§3.10)


class NeverFinishesTransfer(Raft):
    """Never sends TimeoutNow."""

    def finish_transfer(self, peer: int) -> None:
        pass


class AskingAgainTakesLonger(Raft):
    """Restarts the transfer's timeout on a repeated request."""

    def transfer_leadership(self, target: int) -> None:
        super().transfer_leadership(target)
        self._transfer_elapsed = 0


class OneTimeForAllTargets(Raft):
    """Does not restart the transfer's timeout for a new target."""

    def transfer_leadership(self, target: int) -> None:
        elapsed = self._transfer_elapsed if self.transferee != NO_NODE else 0
        super().transfer_leadership(target)
        self._transfer_elapsed = elapsed


class TransferKeepsInOffice(Raft):
    """Postpones CheckQuorum on every transfer request."""

    def transfer_leadership(self, target: int) -> None:
        super().transfer_leadership(target)
        self._election_elapsed = 0


class KeepsLeaderInTransfer(Raft):
    """Keeps its old leader while campaigning in a transfer."""

    def campaign(self, *, transfer: bool = False) -> None:
        leader = self.leader
        super().campaign(transfer=transfer)
        if self.role is Role.CANDIDATE:
            self.leader = leader


class TransferHasNoEnd(Raft):
    """Never aborts a transfer."""

    def tick(self, intervals: int = 1) -> None:
        target = self.transferee
        super().tick(intervals)
        self.transferee = target


class TargetAsksFirst(Raft):
    """The target of a transfer begins with a pre-vote."""

    def on_timeout_now(self, message: TimeoutNow) -> None:
        self.pre_vote()


class AnyTransferee(Raft):
    """Transfers leadership to any id, even a non-voter."""

    def transfer_leadership(self, target: int) -> None:
        if self.role is not Role.LEADER:
            raise NotLeader(self.leader)
        self.transferee = target
        if target in self.progress:
            self.finish_transfer(target)


class SilentTransfer(Raft):
    """Silently ignores a transfer request when it is not the leader."""

    def transfer_leadership(self, target: int) -> None:
        if self.role is Role.LEADER:
            super().transfer_leadership(target)


class LeaseWhileMoving(Raft):
    """Keeps its lease during a leadership transfer."""

    def transfer_leadership(self, target: int) -> None:
        super().transfer_leadership(target)
        self._lease_void = False


# ---------------------------------------------------------------- reads and leases (§6.4)


class ReadsAtTheLatest(Raft):
    """Uses the commit index at confirmation as the read index."""

    def release_reads(self) -> None:
        self.reads.index = self.commit_index
        super().release_reads()


class EarlierRoundsConfirm(Raft):
    """A round that began before the read confirms it."""

    def start_read_round(self) -> None:
        starts = self.reads.may_start
        super().start_read_round()
        if starts:
            self.reads._needed = self.reads.round - 1


class SingleMemberReadWaits(Raft):
    """Never releases a read in a single-member cluster."""

    def release_reads(self) -> None:
        if self.progress:
            super().release_reads()


class SingleVoterLeaseWaits(Raft):
    """As the only voter, renews its lease only when a learner replies."""

    def send_heartbeats(self) -> None:
        lease, self.lease = self.lease, LeaderLease(self.election_ticks)
        super().send_heartbeats()
        self.lease = lease
        self.lease.sent(self.reads.round)


class ConfirmedByOne(Raft):
    """Confirms a read after one reply instead of a majority."""

    def _confirmed_by(self, voter: int) -> int:
        answered = [self.progress[peer].confirmed_round for peer in self._other_voters()]
        return max(answered, default=super()._confirmed_by(voter))


class NeverConfirmed(Raft):
    """Never confirms a read."""

    def release_reads(self) -> None:
        pass


class AnswersFollowersAtOnce(Raft):
    """A follower's read is answered without a round."""

    def on_read_index(self, message: ReadIndex) -> None:
        if self.role is Role.LEADER:
            contexts, index = message.contexts, self.commit_index
            self._send(ReadIndexReply(self.node_id, message.source, self.current_term, contexts, index))


class AnybodyAnswersReads(Raft):
    """Answers ReadIndex requests when it is not the leader."""

    def on_read_index(self, message: ReadIndex) -> None:
        if self.role is Role.LEADER:
            super().on_read_index(message)
        else:
            contexts, index = message.contexts, self.commit_index
            self._send(ReadIndexReply(self.node_id, message.source, self.current_term, contexts, index))


class LosesReadAnswers(Raft):
    """Ignores ReadIndexReply."""

    def on_read_index_reply(self, message: ReadIndexReply) -> None:
        pass


class DeposedAnswersReads(Raft):
    """Releases pending reads when it steps down."""

    def become_follower(self, term: int, leader: int) -> None:
        for request in self.reads._in_flight:
            self._release(request, self.commit_index)
        super().become_follower(term, leader)


class NoLease(Raft):
    """Never uses the lease."""

    def may_read_under_lease(self) -> bool:
        return False


class LeaseAlways(Raft):
    """Uses the lease although the option is off."""

    def may_read_under_lease(self) -> bool:
        return self.lease.holds


class LeaseTooLong(Raft):
    """Makes the lease last a whole election timeout, with no margin."""

    def become_leader(self) -> None:
        super().become_leader()
        self.lease._duration_ticks = self.election_ticks


class LeaseFromTheAnswer(Raft):
    """Counts the lease from the reply instead of from the heartbeat."""

    def release_reads(self) -> None:
        super().release_reads()
        if acknowledged_by_majority(self.configuration.voters, self._confirmed_by):
            self.lease._until = self.lease._now + self.lease._duration_ticks


class NoPromiseAtStart(Raft):
    """Votes immediately after a restart, although a lease may rely on it."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._promised = False


OVERRIDES: dict[str, type[Raft]] = {
    name: value
    for name, value in list(globals().items())
    if isinstance(value, type) and issubclass(value, Raft) and value.__module__ == __name__
}
"""Every override of this file, by name."""
