"""The safety invariants of Raft, checked from outside after every step of a member.

An invariant (a ``Rule``) is a function of a step and the ledger that describes a violation or returns None.
Its docstring states it in one sentence, which is shown to students. The five properties of the paper's Figure
3 (thesis Figure 3.2) are:

- Election Safety: ``one_leader_a_term``
- Leader Append-Only: ``leader_appends_only``
- Log Matching: ``log_matching``
- Leader Completeness: ``leader_completeness``
- State Machine Safety: ``committed_is_the_same``

The other invariants check the mechanisms behind these five, and so catch a bug closer to its cause. All use
only the ``Consensus`` interface, so they apply to any core. Those marked ``whole_cluster`` need an observer
that sees every member, and are skipped on a single live member.
"""

# ruff: noqa: D401 (the docstring of an invariant states the invariant)

from collections.abc import Callable, Sequence
from typing import NamedTuple

from raftkv.lab.invariants.ledger import Ledger, Received, Started, Step, vote_in
from raftkv.lab.invariants.triggers import (
    ALL,
    APPLY,
    BASE,
    COMMIT,
    CONFIGURATION,
    DISK,
    ELECTED,
    INSTALL,
    LOG,
    NEW_COMMIT,
    PEERS,
    READS,
    SENT,
    SENT_ACK,
    SENT_NOTICE,
    SENT_SNAPSHOT,
    SENT_VOTE,
    START,
    VOTE,
    WRITE,
    triggers_of,
)
from raftkv.raft.messages import (
    AppendEntriesReply,
    InstallSnapshot,
    PreVoteReply,
    RemovedNotice,
    RequestPreVote,
    RequestVote,
)
from raftkv.raft.quorum import majority
from raftkv.raft.types import NO_NODE, Configuration, Entry, Role
from raftkv.text.values import plain

Check = Callable[[Step, Ledger], str | None]

THESIS_SECTIONS = {
    "5": "3",
    "5.1": "3.3",
    "5.2": "3.4",
    "5.3": "3.5",
    "5.4": "3.6",
    "5.4.1": "3.6.1",
    "5.4.2": "3.6.2",
    "5.4.3": "3.6.3",
    "5.5": "3.7",
    "5.6": "3.9",
    "6": "4",
    "7": "5",
    "8": "6",
}
"""For each section of the Raft paper (extended version), the corresponding one in the thesis."""


PAPER_SECTIONS = {f"§{thesis}": f"§{paper}" for paper, thesis in THESIS_SECTIONS.items()} | {
    "§3.8": "Figure 2",
    "§4.2.1": "§6",
    "§4.2.2": "§6",
    "§4.2.3": "§6",
    "§5.1": "§7",
    "§6.3": "§8",
    "§6.4": "§8",
    "figure 3.1": "Figure 2",
    "figure 3.6": "Figure 7",
}
"""The place in the paper for a section or figure of the thesis. Some topics are only in the thesis."""


class Rule(NamedTuple):
    """An invariant: its name, its section of the thesis, its statement and its check.

    ``concerns`` is the mask of triggers (see ``triggers``) after which it must be checked.
    """

    name: str
    section: str
    text: str
    whole_cluster: bool
    check: Check
    concerns: int

    @property
    def citation(self) -> str:
        """Where to read about the invariant, e.g. ``paper §5.2, thesis §3.4``."""
        _, twist_of, section = self.section.rpartition("twist of ")
        paper = PAPER_SECTIONS.get(section)
        return twist_of + (f"paper {paper}, thesis {section}" if paper else f"thesis {section}")


class AboutEntry(str):
    """The description of a violation that concerns one position of a log, which reports then mark.

    ``log_of`` is the member whose log that is, or ``NO_NODE`` for the member that took the step.
    """

    __slots__ = ("log_index", "log_of")
    log_index: int
    log_of: int


def at_index(index: int, description: str, *, log_of: int = NO_NODE) -> AboutEntry:
    """Return the description of a violation together with its position in a log."""
    detail = AboutEntry(description)
    detail.log_index, detail.log_of = index, log_of
    return detail


class Violation(NamedTuple):
    """A violation of an invariant by one member."""

    rule: Rule
    node_id: int
    detail: str

    @property
    def log_index(self) -> int:
        """The index of the offending entry, or 0 if the violation is not about one."""
        return self.detail.log_index if isinstance(self.detail, AboutEntry) else 0

    @property
    def log_of(self) -> int:
        """The member whose log shows the violation."""
        if isinstance(self.detail, AboutEntry) and self.detail.log_of != NO_NODE:
            return self.detail.log_of
        return self.node_id

    def __str__(self) -> str:
        return f"{self.rule.citation}: {self.rule.text} Member {self.node_id}: {self.detail}"


class RuleViolated(AssertionError):
    """Raised by ``Observer`` when an invariant is violated."""

    def __init__(self, violation: Violation) -> None:
        super().__init__(str(violation))
        self.violation = violation


def rule(section: str, concerns: int, *, whole_cluster: bool = False) -> Callable[[Check], Rule]:
    """Return a decorator that turns a check into a ``Rule``. The check's docstring is its statement."""

    def make(check: Check) -> Rule:
        assert check.__doc__ is not None, f"{check} has no docstring"
        return Rule(check.__name__, section, check.__doc__, whole_cluster, check, concerns)

    return make


def _named(entry: Entry) -> str:
    return f"entry {entry.index} of term {entry.term}"


def _committed_at(ledger: Ledger, index: int) -> str:
    """Describe what is committed at ``index``, for a message about a conflict with it."""
    known = ledger.committed[index - 1 : index]
    return f"a different {_named(known[0])} is committed" if known else f"entry {index} is not committed"


@rule("§3.3", VOTE)
def term_grows(step: Step, ledger: Ledger) -> str | None:
    """A member's currentTerm never decreases."""
    if step.before is not None and step.after.term < step.before.term:
        return f"currentTerm went from {step.before.term} back to {step.after.term}"
    return None


@rule("§3.4", VOTE)
def vote_stays(step: Step, ledger: Ledger) -> str | None:
    """Once set, votedFor does not change within a term."""
    before, after = step.before, step.after
    if before is None or before.term != after.term or before.vote in (NO_NODE, after.vote):
        return None
    return f"votedFor changed from {before.vote} to {after.vote} in term {after.term}"


@rule("§3.4", SENT_VOTE)
def one_vote_a_term(step: Step, ledger: Ledger) -> str | None:
    """A member votes for at most one candidate per term, even across restarts."""
    for message in step.sent:
        candidate = vote_in(message)  # NO_NODE if the message shows no vote
        # The first vote that was seen from this member in this term.
        known = ledger.votes.get((message.source, message.term), candidate)
        if candidate not in (NO_NODE, known):
            return f"voted for {known} and for {candidate} in term {message.term}"
    return None


@rule("§3.6.1", VOTE)
def vote_for_up_to_date_log(step: Step, ledger: Ledger) -> str | None:
    """Election restriction: a vote goes only to a candidate whose log is at least as up-to-date."""
    if not isinstance(step.event, Received) or not isinstance(step.event.message, RequestVote):
        return None
    request, before, after = step.event.message, step.before, step.after
    is_new_vote = before is None or (before.term, before.vote) != (after.term, after.vote)
    log = ledger.members[step.node_id].log
    own_end = (log.term_at(len(log)), len(log))
    candidate_end = (request.last_log_term, request.last_log_index)
    if is_new_vote and after.vote == request.source and candidate_end < own_end:
        return at_index(
            len(log),
            f"voted for a candidate whose last (term, index) is {candidate_end}, "
            f"although its own is {own_end}",
        )
    return None


@rule("§9.6", VOTE)
def pre_vote_changes_nothing(step: Step, ledger: Ledger) -> str | None:
    """A PreVote request changes neither currentTerm nor votedFor."""
    if step.before is None or not isinstance(step.event, Received):
        return None
    before, after = (step.before.term, step.before.vote), (step.after.term, step.after.vote)
    if isinstance(step.event.message, RequestPreVote) and before != after:
        return f"(currentTerm, votedFor) changed from {before} to {after}"
    return None


@rule("§3.4", ELECTED)
def one_leader_a_term(step: Step, ledger: Ledger) -> str | None:
    """Election Safety: at most one leader is elected in a term."""
    if step.after.role is Role.LEADER and ledger.leaders[step.after.term] != step.node_id:
        return f"member {ledger.leaders[step.after.term]} was already elected in term {step.after.term}"
    return None


@rule("§3.4", ELECTED, whole_cluster=True)
def leader_has_majority(step: Step, ledger: Ledger) -> str | None:
    """A candidate becomes leader only with votes from a majority."""
    if not step.begins_to_lead:
        return None
    voters, term = step.after.configuration.voters, step.after.term
    leader = step.node_id
    votes = [voter for voter in voters if voter == leader or ledger.votes.get((voter, term)) == leader]
    wiped_after_voting = [voter for voter in voters if (voter, term, leader) in ledger.forgotten_votes]
    votes += [voter for voter in wiped_after_voting if voter not in votes]
    if len(votes) < majority(voters):
        return f"became leader of term {term} with votes from only {votes}"
    return None


@rule("§3.5", LOG)
def leader_appends_only(step: Step, ledger: Ledger) -> str | None:
    """Leader Append-Only: a leader never overwrites or deletes entries in its log."""
    member = ledger.members[step.node_id]
    if step.goes_on_leading and member.truncated:
        return at_index(member.changed_from, f"the leader overwrote or deleted entry {member.changed_from}")
    return None


@rule("§3.5", LOG)
def leader_uses_own_term(step: Step, ledger: Ledger) -> str | None:
    """A leader gives its currentTerm to every entry that it appends."""
    if not step.goes_on_leading:
        return None
    member = ledger.members[step.node_id]
    appended = member.log[member.changed_from - 1 :]
    wrong = [entry.index for entry in appended if entry.term != step.after.term]
    if wrong:
        return at_index(wrong[0], f"the new entries {wrong} do not have the leader's term {step.after.term}")
    return None


@rule("§3.5", LOG)
def log_matching(step: Step, ledger: Ledger) -> str | None:
    """Log Matching: two logs with an entry of the same index and term are identical up to that entry."""
    member = ledger.members[step.node_id]
    for position in range(member.changed_from - 1, len(member.log)):
        # By induction, it is enough to compare each entry and the term of the one before it.
        entry, previous_term = member.log[position], member.log.term_before(position)
        first_seen = ledger.entries[entry.index][entry.term]
        if first_seen != (entry, previous_term):
            return at_index(
                entry.index,
                f"entry {entry.index} of term {entry.term}, or the one before it, differs in another log",
            )
    return None


@rule("§3.5", LOG)
def log_is_ordered(step: Step, ledger: Ledger) -> str | None:
    """In a log, indexes are consecutive, and terms never decrease or exceed currentTerm."""
    member = ledger.members[step.node_id]
    for position in range(member.changed_from - 1, len(member.log)):
        entry, previous = member.log[position], member.log.term_before(position)
        if entry.index != position + 1 or not previous <= entry.term <= step.after.term:
            return at_index(
                position + 1,
                f"position {position + 1} holds {_named(entry)} after an entry of term {previous}, "
                f"and currentTerm is {step.after.term}",
            )
    return None


@rule("§3.6.3", ELECTED | NEW_COMMIT)
def leader_completeness(step: Step, ledger: Ledger) -> str | None:
    """Leader Completeness: a leader has every entry that was committed in an earlier term."""
    if step.begins_to_lead:
        return _lacks_committed(ledger, step.node_id)
    if ledger.newly_committed:  # an old leader may commit after a later one has been elected
        for member, record in ledger.members.items():
            leads_later_term = record.leads > step.after.term
            if leads_later_term and (violation := _lacks_committed(ledger, member)):
                return violation
    return None


def _lacks_committed(ledger: Ledger, leader: int) -> str | None:
    """Describe the last entry committed before a leader's term if its log lacks it, or return None."""
    record = ledger.members[leader]
    index = ledger.committed_before(record.leads)
    known = ledger.committed[index - 1 : index] if index else []  # empty if it was discarded
    if known and not record.log.holds(known[0]):
        return at_index(
            index, f"the log of leader {leader} lacks the committed {_named(known[0])}", log_of=leader
        )
    return None


@rule("figure 3.1", COMMIT | LOG)
def commit_grows(step: Step, ledger: Ledger) -> str | None:
    """A member's commitIndex never decreases and never exceeds its last log index."""
    after = step.after
    earlier = step.before.commit_index if step.before is not None else 0
    if not earlier <= after.commit_index <= after.log.last_index:
        return at_index(
            after.commit_index,
            f"commitIndex went from {earlier} to {after.commit_index}; "
            f"the log ends at {after.log.last_index}",
        )
    return None


@rule("§3.6.2", COMMIT)
def commit_own_term(step: Step, ledger: Ledger) -> str | None:
    """A leader commits by counting replicas only for entries of its current term (Figure 8)."""
    if not step.goes_on_leading or step.before is None:
        return None
    index, log = step.after.commit_index, ledger.members[step.node_id].log
    if index > step.before.commit_index and log.term_at(index) != step.after.term:
        return at_index(
            index,
            f"entry {index} is from an older term, and was committed directly in term {step.after.term}",
        )
    return None


@rule("§3.5", NEW_COMMIT, whole_cluster=True)
def committed_is_on_majority(step: Step, ledger: Ledger) -> str | None:
    """A committed entry is on the disks of a majority."""
    if not ledger.newly_committed or isinstance(step.event, Started):
        return None
    entry, voters = ledger.committed[-1], step.after.configuration.voters
    holders = [voter for voter in voters if voter in ledger.members and ledger.members[voter].holds(entry)]
    # A disk that was rolled back still counts, as long as the leader cannot know of that.
    for peer, old_disk in ledger.members[step.node_id].peer_disks_before_rollback.items():
        if peer in voters and peer not in holders and old_disk.holds(entry):
            holders.append(peer)
    if len(holders) < majority(voters):
        return at_index(
            entry.index, f"{_named(entry)} was committed while only members {holders} had it on disk"
        )
    return None


@rule("§3.6.3", COMMIT | APPLY)
def committed_is_the_same(step: Step, ledger: Ledger) -> str | None:
    """State Machine Safety: no two members commit or apply different entries at the same index."""
    log = ledger.members[step.node_id].log
    earlier = step.before.commit_index if step.before is not None else 0
    newly_committed, applied = log[earlier : step.after.commit_index], step.committed
    for entries in (newly_committed, applied):
        if not entries or entries == ledger.committed[entries[0].index - 1 : entries[-1].index]:
            continue  # one comparison settles the usual case
        for entry in entries:
            known = ledger.committed[entry.index - 1 : entry.index]
            if known != [entry]:
                return at_index(
                    entry.index, f"it has {_named(entry)}, but {_committed_at(ledger, entry.index)}"
                )
    return None


@rule("§3.6.3", LOG)
def committed_stays(step: Step, ledger: Ledger) -> str | None:
    """A member never overwrites or deletes an entry at or below its commitIndex."""
    member, before = ledger.members[step.node_id], step.before
    if before is not None and member.truncated and member.changed_from <= before.commit_index:
        return at_index(
            member.changed_from,
            f"entry {member.changed_from} was replaced although commitIndex was {before.commit_index}",
        )
    return None


@rule("figure 3.1", APPLY)
def applied_in_order(step: Step, ledger: Ledger) -> str | None:
    """Committed entries are applied exactly once, in log order, without gaps."""
    member = ledger.members[step.node_id]
    for expected, entry in enumerate(step.committed, member.applied_before + 1):
        if entry.index != expected:
            return at_index(entry.index, f"entry {entry.index} was applied when entry {expected} was next")
    return None


@rule("§3.8", APPLY)
def applied_is_durable(step: Step, ledger: Ledger) -> str | None:
    """A member applies an entry only after storing it on its own disk."""
    member = ledger.members[step.node_id]
    missing = [entry.index for entry in step.committed if not member.holds(entry)]
    if missing:
        return at_index(missing[0], f"entry {missing[0]} was applied but is not on its disk")
    return None


@rule("§3.8", SENT)
def sent_term_is_durable(step: Step, ledger: Ledger) -> str | None:
    """A member fsyncs its currentTerm before it sends a message with that term."""
    term = ledger.members[step.node_id].hard_state.term
    for message in step.sent:
        if message.term <= term:
            continue
        # A pre-vote and its grant carry a term that nobody has entered yet.
        is_granted_pre_vote = isinstance(message, PreVoteReply) and message.granted
        if not (isinstance(message, RequestPreVote) or is_granted_pre_vote):
            return f"sent {plain(message)} while the term on disk was {term}"
    return None


@rule("§3.8", SENT_VOTE)
def sent_vote_is_durable(step: Step, ledger: Ledger) -> str | None:
    """A member fsyncs votedFor before it grants a vote or asks for votes."""
    term, vote, _commit = ledger.members[step.node_id].hard_state
    for message in step.sent:
        # ``vote_in`` is the candidate for whom a message shows a vote, or NO_NODE if it shows none.
        if message.term == term and vote_in(message) not in (NO_NODE, vote):
            return f"sent {plain(message)} while votedFor on disk was {vote}"
    return None


@rule("§3.8", SENT_ACK)
def acknowledged_is_durable(step: Step, ledger: Ledger) -> str | None:
    """A follower fsyncs entries before it acknowledges them."""
    member = ledger.members[step.node_id]
    for message in step.sent:
        if not isinstance(message, AppendEntriesReply) or not message.success:
            continue
        index, term = message.index, member.hard_state.term
        # A reply from an older term was true in that term. A later leader may have replaced the entry.
        # So check the disk's length if the reply has the term on disk, and its entry if it has currentTerm.
        if message.term == term and index > len(member.disk):
            return at_index(
                index, f"acknowledged up to index {index}, but its disk ends at {len(member.disk)}"
            )
        if message.term == step.after.term and index and not member.holds_log_up_to(index):
            return at_index(
                index, f"acknowledged up to index {index}, but its disk has a different entry there"
            )
    return None


@rule("§3.8", DISK | LOG)
def durable_claims_hold(step: Step, ledger: Ledger) -> str | None:
    """The term, vote and entries that a member reports as durable are on its disk."""
    member, after = ledger.members[step.node_id], step.after
    if (after.durable_term, after.durable_vote) != member.hard_state.term_and_vote:
        return (
            f"reports (term, vote) {after.durable_term, after.durable_vote} as durable, "
            f"but its disk has {member.hard_state.term_and_vote}"
        )
    index = after.durable_index
    if index and not member.holds_log_up_to(index):
        claim = f"reports entries up to {index} as durable"
        if index > member.disk.end:
            return f"{claim}, but its disk ends at {member.disk.end}"
        return f"{claim}, but its log and its disk differ at that index"
    return None


@rule("§3.8", WRITE | DISK)
def writes_fit(step: Step, ledger: Ledger) -> str | None:
    """Writes are numbered consecutively and leave no gap in the log."""
    member = ledger.members[step.node_id]
    length = len(member.disk)  # of the log on disk after each Write in flight
    number = 0  # of the latest Write so far
    for write in member.pending:
        if number and write.number != number + 1:
            return f"write {write.number} follows write {number}"
        number = write.number
        if write.snapshot is not None:
            length = write.snapshot.index
        if write.truncate_from:
            length = write.truncate_from - 1
        if write.entries and write.entries[0].index != length + 1:
            first = write.entries[0].index
            cut = f" has truncate_from {write.truncate_from} and" if write.truncate_from else ""
            return at_index(first, f"write {number}{cut} appends entry {first} when {length + 1} is next")
        length += len(write.entries)
    return None


@rule("§3.8", START)
def restart_recovers(step: Step, ledger: Ledger) -> str | None:
    """A restarted member recovers currentTerm, votedFor and the log from its disk."""
    survived = ledger.members[step.node_id].surviving
    if not isinstance(step.event, Started) or survived is None:
        return None
    hard_state, entries = survived
    if hard_state.term_and_vote != (step.after.term, step.after.vote):
        return (
            f"restarted with (term, vote) {step.after.term, step.after.vote}; "
            f"its disk had {hard_state.term_and_vote}"
        )
    if entries != ledger.members[step.node_id].log:
        return f"restarted with a log that differs from the {len(entries)} entries on its disk"
    return None


@rule("§3.5", PEERS, whole_cluster=True)
def match_is_durable(step: Step, ledger: Ledger) -> str | None:
    """A follower's disk holds the leader's log up to that follower's matchIndex."""
    member = ledger.members[step.node_id]
    log = member.log
    for peer, progress in step.after.peers.items():
        follower = ledger.members.get(peer)
        index = progress.match_index
        # A peer in a later term may have replaced the entries. This leader is then already deposed.
        if follower is None or index == 0 or follower.hard_state.term > step.after.term:
            continue
        # A disk that was rolled back still counts, as long as the leader cannot know of that.
        disks = (follower.disk, member.peer_disks_before_rollback.get(peer, follower.disk))
        if index > log.end or not any(disk.holds(log[index - 1]) for disk in disks):
            return at_index(
                index,
                f"matchIndex of member {peer} is {index}, "
                f"but its disk differs or ends at {len(follower.disk)}",
                log_of=peer,
            )
    return None


@rule("§3.5", ELECTED)
def match_begins_at_zero(step: Step, ledger: Ledger) -> str | None:
    """A new leader resets every matchIndex to 0, because followers' logs may have changed."""
    if not step.begins_to_lead:
        return None
    for peer, progress in step.after.peers.items():
        if progress.match_index:
            return at_index(
                progress.match_index,
                f"matchIndex of member {peer} is {progress.match_index} before any reply",
                log_of=peer,
            )
    return None


@rule("§3.5", PEERS)
def match_grows(step: Step, ledger: Ledger) -> str | None:
    """Within a term, matchIndex never decreases and stays below nextIndex."""
    before = step.before.peers if step.before is not None and step.goes_on_leading else {}
    for peer, progress in step.after.peers.items():
        if progress.match_index >= progress.next_index:
            return f"member {peer} has matchIndex {progress.match_index} and nextIndex {progress.next_index}"
        if peer not in before or peer == step.restarted_peer:
            continue  # a new or restarted peer begins at 0
        earlier = before[peer].match_index
        if progress.match_index < earlier:
            return at_index(
                0,  # the report shows the peer's log, and marks no entry
                f"matchIndex of member {peer} went from {earlier} back to {progress.match_index}",
                log_of=peer,
            )
    return None


@rule("§4.1", CONFIGURATION | LOG, whole_cluster=True)
def configuration_follows_log(step: Step, ledger: Ledger) -> str | None:
    """A member uses the latest configuration in its log, whether or not it is committed."""
    latest = ledger.members[step.node_id].configuration
    if step.after.configuration != latest:
        return f"it uses {plain(step.after.configuration)}, but the latest in its log is {plain(latest)}"
    return None


@rule("§4.1", LOG)
def one_change_at_a_time(step: Step, ledger: Ledger) -> str | None:
    """A log holds at most one uncommitted membership change."""
    configurations = ledger.members[step.node_id].configurations
    uncommitted = [index for index, _ in configurations if index > ledger.committed.end]
    if len(uncommitted) > 1:
        return at_index(uncommitted[0], f"the changes at indexes {uncommitted} are all uncommitted")
    return None


@rule("§4.1", LOG)
def changes_one_member(step: Step, ledger: Ledger) -> str | None:
    """Consecutive configurations differ by at most one member, and a removed id is never reused."""
    history = ledger.members[step.node_id].configurations
    changed_from = ledger.members[step.node_id].changed_from
    for position in reversed(range(1, len(history))):
        index, new = history[position]
        if index < changed_from:
            break  # an earlier step has checked the older ones
        _old_index, old = history[position - 1]
        if detail := _wrong_change(old, new):
            return at_index(index, f"the change at index {index} {detail}")
    return None


def _wrong_change(old: Configuration, new: Configuration) -> str | None:
    """Say why ``new`` may not directly follow the configuration ``old``, or return None."""
    # The ids that entered or left any of the three lists.
    moved = set(old.voters) ^ set(new.voters)
    moved |= set(old.learners) ^ set(new.learners)
    moved |= set(old.removed) ^ set(new.removed)
    if not set(old.removed) <= set(new.removed):
        return "drops an id from the list of removed members"
    if back := set(new.removed) & set(new.members):
        return f"brings {sorted(back)} back"
    return f"changes members {sorted(moved)} in one step" if len(moved) > 1 else None


@rule("§4.1 (2015)", LOG)
def change_waits_for_own_term(step: Step, ledger: Ledger) -> str | None:
    """A leader appends a membership change only after committing an entry of its own term."""
    if not step.goes_on_leading or step.before is None:
        return None
    member, commit = ledger.members[step.node_id], step.before.commit_index
    # The indexes of the membership changes that this step has appended.
    changes = [index for index, _ in member.configurations if index >= member.changed_from]
    if changes and (not commit or member.log.term_at(commit) != step.after.term):
        return at_index(
            changes[0], f"appended a change at {changes} before committing an entry of term {step.after.term}"
        )
    return None


@rule("§4.2.3", SENT_NOTICE, whole_cluster=True)
def notice_is_true(step: Step, ledger: Ledger) -> str | None:
    """A RemovedNotice is sent only to a member whose removal is committed."""
    removed = ledger.configuration_at(len(ledger.committed)).removed
    for message in step.sent:
        if isinstance(message, RemovedNotice) and message.target not in removed:
            return f"sent {plain(message)}, but the removed members are {removed}"
    return None


@rule("§4.2.2", COMMIT | CONFIGURATION | ELECTED)
def removed_leader_leaves(step: Step, ledger: Ledger) -> str | None:
    """A leader steps down once it knows that its own removal is committed."""
    after = step.after
    if after.node_id in after.configuration.voters or after.role is not Role.LEADER:
        return None
    if after.configuration_index > after.commit_index:
        return None
    if after.node_id in after.configuration.learners and after.log.term(after.commit_index) != after.term:
        return None  # a learner that campaigned leads until an entry of its term is committed
    return f"still leads term {after.term} although its removal at {after.configuration_index} is committed"


@rule("§3.10", LOG)
def moving_leader_appends_nothing(step: Step, ledger: Ledger) -> str | None:
    """A leader appends no entries during a leadership transfer."""
    member, before = ledger.members[step.node_id], step.before
    is_transferring = before is not None and NO_NODE not in (before.transferee, step.after.transferee)
    has_appended = member.changed_from <= member.log.end
    if is_transferring and step.goes_on_leading and has_appended:
        return at_index(member.changed_from, f"entry {member.changed_from} was appended")
    return None


@rule("§5.1", BASE | SENT_SNAPSHOT | INSTALL, whole_cluster=True)
def snapshot_is_committed_prefix(step: Step, ledger: Ledger) -> str | None:
    """A snapshot covers only committed entries, and holds the configuration at its last index."""
    sent = [message.snapshot for message in step.sent if isinstance(message, InstallSnapshot)]
    old = step.before.snapshot if step.before is not None else None
    new = step.after.snapshot if step.after.snapshot != old else None
    # Check each snapshot that the member adopted, installed or sent in this step.
    for snapshot in filter(None, (new, step.installed, *sent)):
        last_covered = ledger.committed[snapshot.index - 1 : snapshot.index]  # empty if it is not committed
        if not last_covered or last_covered[0].term != snapshot.term:
            return at_index(
                snapshot.index, f"it has {plain(snapshot)}, but {_committed_at(ledger, snapshot.index)}"
            )
        if snapshot.configuration != ledger.configuration_at(snapshot.index):
            return at_index(
                snapshot.index,
                f"it has {plain(snapshot)}; expected {plain(ledger.configuration_at(snapshot.index))}",
            )
    return _wrong_compacted_term(step, ledger)


def _wrong_compacted_term(step: Step, ledger: Ledger) -> str | None:
    """Describe a log whose last compacted entry has another term than the committed one, or return None."""
    base = step.after.log.first_index - 1
    known = ledger.committed[base - 1 : base] if base else []
    if not known:
        return None
    term = step.after.log.term(base)
    if term is not None and term != known[0].term:
        return at_index(
            base, f"its log begins after entry {base} of term {term}, but {_committed_at(ledger, base)}"
        )
    return None


@rule("§5.1", BASE)
def snapshot_covers_the_gap(step: Step, ledger: Ledger) -> str | None:
    """Every compacted entry is covered by the snapshot, and the snapshot's index never decreases."""
    snapshot = step.after.snapshot
    index = snapshot.index if snapshot is not None else 0
    if step.after.log.first_index > index + 1:
        return f"the log begins at {step.after.log.first_index}, but the snapshot ends at {index}"
    if step.before is not None and step.before.snapshot is not None and step.before.snapshot.index > index:
        return f"the snapshot index went from {step.before.snapshot.index} back to {index}"
    return None


@rule("§6.4", READS)
def read_is_fresh(step: Step, ledger: Ledger) -> str | None:
    """A read index covers every entry that was committed before the read was requested."""
    for ready in step.effects:
        for context, index in ready.reads:
            floor = ledger.read_floors.get((step.node_id, context))  # the commit index at the request
            if floor is None and ledger.reads_forgotten:
                continue
            if floor is None:
                return f"read {context} was released but never requested"
            if index < floor:
                return at_index(
                    index, f"read {context} got index {index}, but {floor} was committed before the request"
                )
    return None


RULES: tuple[Rule, ...] = tuple(one for one in globals().values() if isinstance(one, Rule))
"""All invariants above. If a step violates several, the first in this order is reported."""


class Observer:
    """Records each step in a ``Ledger`` and checks the invariants.

    ``window`` bounds the ledger's memory. ``every_rule`` ignores the triggers and checks every invariant
    after every step, to test the triggers.
    """

    def __init__(
        self, rules: Sequence[Rule] = RULES, window: int | None = None, *, every_rule: bool = False
    ) -> None:
        self.rules = rules
        self.ledger = Ledger(window)
        self._every_rule = every_rule
        self._triggered: dict[int, tuple[Rule, ...]] = {}  # by triggers: the invariants to check

    def observe(self, step: Step) -> None:
        """Record a step, and raise RuleViolated for the first invariant that it violates."""
        ledger = self.ledger
        ledger.record(step)
        triggers = ALL if self._every_rule else triggers_of(step, ledger.members[step.node_id], ledger)
        if (triggered := self._triggered.get(triggers)) is None:
            triggered = self._triggered_by(triggers)
        for candidate in triggered:
            if detail := candidate.check(step, ledger):
                raise RuleViolated(Violation(candidate, step.node_id, detail))
        if ledger.window is not None:
            ledger.forget()

    def _triggered_by(self, triggers: int) -> tuple[Rule, ...]:
        """Return the invariants that have one of these triggers, in order, and cache the result."""
        triggered = tuple(one for one in self.rules if one.concerns & triggers)
        self._triggered[triggers] = triggered
        return triggered
