"""Exercise 13: reference solution."""

# ruff: noqa: D401 (the docstring of an invariant states the invariant)

from raftkv.classroom.exercises.ex13_tester import Ledger, Step, rule
from raftkv.raft.messages import AppendEntriesReply, RequestVoteReply


@rule
def one_vote_a_term(step: Step, ledger: Ledger) -> str | None:
    """A server votes once per term, and fsyncs the vote before it replies."""
    disk = ledger.members[step.node_id].hard_state
    for message in step.sent:
        if isinstance(message, RequestVoteReply) and message.granted:
            if ledger.votes[message.source, message.term] != message.target:
                return f"it voted twice in term {message.term}"
            if disk.term == message.term and disk.vote != message.target:
                return f"its vote in term {message.term} is not on disk"
            if disk.term < message.term:
                return f"term {message.term} is not on its disk"
    return None


@rule
def leader_has_majority(step: Step, ledger: Ledger) -> str | None:
    """A leader was elected by a majority of the voters."""
    voters, term = step.after.configuration.voters, step.after.term
    if not step.begins_to_lead:
        return None
    others = [voter for voter in voters if voter != step.node_id]
    votes = 1 + sum(ledger.votes.get((voter, term)) == step.node_id for voter in others)
    return None if 2 * votes > len(voters) else f"{votes} votes of {len(voters)}"


@rule
def committed_is_kept(step: Step, ledger: Ledger) -> str | None:
    """A committed entry is on the disks of a majority, and is the same on every server."""
    log, commit = step.after.log, step.after.commit_index
    if commit >= log.first_index and log.slice(commit, commit) != ledger.committed[commit - 1 : commit]:
        return f"another server committed a different entry {commit}"
    if step.before is not None and commit < step.before.commit_index:
        return f"commitIndex decreased from {step.before.commit_index} to {commit}"
    if not ledger.newly_committed or step.before is None:
        return None
    last, voters = ledger.committed[-1], step.after.configuration.voters
    holders = [voter for voter in voters if voter in ledger.members and ledger.members[voter].holds(last)]
    return None if 2 * len(holders) > len(voters) else f"entry {last.index} is only on {holders}"


@rule
def promised_is_on_disk(step: Step, ledger: Ledger) -> str | None:
    """A follower acknowledges only entries that it has fsynced."""
    member = ledger.members[step.node_id]
    for message in step.sent:
        told = isinstance(message, AppendEntriesReply) and message.success and message.index
        if told and message.term == step.after.term and not member.holds_log_up_to(told):
            return f"it acknowledged entry {told}"
    return None


@rule
def applied_in_order(step: Step, ledger: Ledger) -> str | None:
    """Entries are applied in index order, without gaps."""
    first = ledger.members[step.node_id].applied_before + 1
    indexes = [entry.index for entry in step.committed]
    return None if indexes == list(range(first, first + len(indexes))) else f"{indexes} follow {first - 1}"


@rule
def reads_are_fresh(step: Step, ledger: Ledger) -> str | None:
    """A read sees every entry that was committed when the read was requested."""
    for ready in step.effects:
        for context, index in ready.reads:
            if index < ledger.read_floors[step.node_id, context]:
                return f"read {context} at {index}"
    return None


@rule
def match_grows(step: Step, ledger: Ledger) -> str | None:
    """A leader never decreases a follower's matchIndex."""
    if step.before is None or not step.goes_on_leading:
        return None
    for peer, progress in step.after.peers.items():
        if peer in step.before.peers and progress.match_index < step.before.peers[peer].match_index:
            return f"the matchIndex of n{peer} decreased to {progress.match_index}"
    return None


SCENARIOS = """
# a vote survives a restart
cluster 3
stand n1
deliver n1->n2
crash n2
restart n2
stand n3
deliver n3->n2

# a later last term beats a longer log
cluster 3
set n1 1 2 2 2 2
set n2 1 3
stand n1
stand n1
deliver n1->n2 2
expect n2 does not vote for n1 in term 4

# two of four votes are not a majority
cluster 4
stand n1
deliver n1->n2
deliver n2->n1

# Figure 7 of the paper: divergent logs are repaired
cluster 3
set n1 1 1 1 4 4 5 5 6 6 6
set n2 1 1 1 2 2 2 3 3 3 3 3
set n3 1 1 1 4
stand n1
stabilize
expect n2 follower in term 7 of n1: log 1 1 1 4 4 5 5 6 6 6 7,

# a heartbeat to a follower whose log differs
cluster 3
set n1 1 2
set n2 1 2
set n3 1 3 3
stand n1
stand n1
stand n1
deliver n1->n2 all
deliver n2->n1 all
deliver n1->n2 all
deliver n2->n1 all
tick n1 1
deliver n1->n3 all

# lost entries are resent
cluster 2
stand n1
stabilize
propose n1 a
drop n1->n2
tick n1 2
stabilize
expect n2 follower in term 2 of n1: log 1 2 2,

# the leader's disk is slow
cluster 3 slow disks
set n1 1 2
set n2 1 2
stand n1
persist n1
deliver n1->n2
persist n2
deliver n2->n1
deliver n1->n2 all
persist n2
deliver n2->n1 all
expect n1 leader in term 3: log 1 2 3, durable 2, commit 1

# a delayed AppendEntries deletes nothing
cluster 2
stand n1
stabilize
propose n1 a
propose n1 b
duplicate n1->n2
deliver n1->n2 all
deliver n2->n1 all
expect n2 follower in term 2 of n1: log 1 2 2 2,

# a deposed leader's entries arrive late
cluster 3
stand n1
stabilize
propose n1 a
stand n2
deliver n2->n3
deliver n3->n2
deliver n1->n2
expect n2 leader in term 3

# a new leader reads before its first commit
cluster 3
stand n1
stabilize
propose n1 a
deliver n1->n2
deliver n2->n1
drop n1
stand n2
deliver n2->n3
deliver n3->n2
read n2
drop n2->n3 all
tick n2 1
deliver n2->n3
deliver n3->n2

# a leader in the minority gets a read
cluster 5
stand n1
stabilize
partition n1 n2 | n3 n4 n5
stand n3
stabilize
read n1
stabilize

# the first server to time out wins
cluster 3 chance 2
tick all 10
deliver 8
expect n1 leader in term 2
"""
