"""The step invariants of raftkv's own core: each catches a one-line bug, and none applies to other cores."""

from random import Random

import pytest

from raftkv.lab.invariants.own_core import OWN_CORE_RULES, audit
from raftkv.lab.invariants.rules import RuleViolated
from raftkv.raft import Configuration, Entry, EntryKind, HardState, bootstrap_entry
from raftkv.raft.core import Raft
from raftkv.raft.figure2 import Figure2
from raftkv.raft.membership import encode_configuration
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Heartbeat,
    HeartbeatReply,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from raftkv.raft.progress import Progress
from raftkv.raft.reads import LeaderLease, ReadQueue
from tests.lab.mutation import mutate

MEMBERS = Configuration(voters=(1, 2, 3), learners=(4,), removed=(5,))
LOG = (Entry(1, 1, EntryKind.CONFIGURATION, encode_configuration(MEMBERS, b"")),)


def drain(core):
    while (ready := core.ready()) is not None:
        if ready.write is not None:
            core.persisted(ready.write.number)


def feed(core, *inputs):
    """Deliver each message; a number stands for that many ticks."""
    for one in inputs:
        if isinstance(one, int):
            for _ in range(one):
                core.tick()
                drain(core)
        else:
            core.step(one)
            drain(core)
    return core


def follower(node=1, make=Raft, **options):
    core = make(node, LOG, HardState(2, 0, 1), rng=Random(0), **options)
    audit(core)
    return core


def candidate(**options):
    return feed(follower(**options), 19, PreVoteReply(2, 1, 3, granted=True))


def ack(peer, index, term=3, *, success=True):
    return AppendEntriesReply(peer, 1, term, success, index, 0, 0)


def leader(**options):
    return feed(candidate(**options), RequestVoteReply(2, 1, 3, granted=True), ack(2, 2))


def read(core):
    core.read_index(7)
    drain(core)
    return core


def replaced_in_one_step(core):
    for leader_and_term in (2, 3):
        entry = Entry(leader_and_term, 2, EntryKind.NOOP, b"")
        core.step(AppendEntries(leader_and_term, 1, leader_and_term, 1, 1, (entry,), 1))
    drain(core)


def propose(core, count):
    for _ in range(count):
        core.propose(b"x")
        drain(core)
    return core


def transfer(core, target):
    core.transfer_leadership(target)
    drain(core)
    return core


def beat(term=2):
    return Heartbeat(2, 1, term, 0, 1)


def append(*indexes):
    entries = tuple(Entry(2, index, EntryKind.NOOP, b"") for index in indexes)
    return AppendEntries(2, 1, 2, 1, 1, entries, 1)


BUGS = [
    (
        "stale_message_ignored",
        (Raft, "on_lower_term", "case ForwardProposals()", "case HeartbeatReply() | ForwardProposals()"),
        lambda: feed(leader(), HeartbeatReply(3, 1, 2, 9)),
    ),
    (
        "stale_message_ignored",
        (Raft, "on_pre_vote_reply", "== self.current_term + 1", ">= self.current_term"),
        lambda: feed(follower(), 19, PreVoteReply(2, 1, 2, granted=True)),
    ),
    (
        "stale_message_ignored",
        (Progress, "refused", "prev_index <= self.match_index or ", ""),
        lambda: feed(leader(), ack(2, 1, success=False)),
    ),
    (
        "stale_sender_refused",
        (Raft, "on_lower_term", "Heartbeat() | InstallSnapshot()", "InstallSnapshot()"),
        lambda: feed(follower(), beat(term=1)),
    ),
    (
        "foreign_message_ignored",
        (Raft, "is_removed", "return member in", "return member not in"),
        lambda: feed(follower(), RequestVote(5, 1, 9, 9, 9)),
    ),
    (
        "pre_vote_is_passive",
        (Raft, "on_request_pre_vote", "self.campaign_as_learner(message)", "self.reset_election_timer()"),
        lambda: feed(follower(), 3, RequestPreVote(2, 1, 3, 1, 1)),
    ),
    (
        "higher_term_adopted",
        (Raft, "on_higher_term", "PreVoteReply) and message.granted", "PreVoteReply)"),
        lambda: feed(follower(), PreVoteReply(2, 1, 5, granted=False)),
    ),
    (
        "live_leader_protected",
        (Raft, "on_higher_term", "and not message.transfer", "and message.transfer"),
        lambda: feed(follower(), beat(), RequestVote(3, 1, 3, 1, 1)),
    ),
    (
        "vote_is_decided",
        (Raft, "__init__", "self._promised = lease_reads", "self._promised = False"),
        lambda: feed(follower(lease_reads=True), RequestPreVote(3, 1, 3, 1, 1)),
    ),
    (
        "votes_are_counted",
        (Raft, "campaign", "self._votes = {}", "pass"),
        candidate,
    ),
    (
        "timer_resets",
        (Raft, "become_follower", "leader != NO_NODE or self.role is Role.LEADER", "True"),
        lambda: feed(follower(), 3, RequestVote(3, 1, 3, 0, 0)),
    ),
    (
        "campaign_has_cause",
        (Raft, "may_campaign", "self.configuration.voters", "self.configuration.members"),
        lambda: feed(follower(4), 20),
    ),
    (
        "campaign_has_cause",
        (Raft, "on_timeout_now", " and self.may_campaign()", ""),
        lambda: feed(follower(4), TimeoutNow(2, 4, 2)),
    ),
    (
        "leader_appends_no_op",
        (Raft, "become_leader", 'self._append(EntryKind.NOOP, b"")', "pass"),
        leader,
    ),
    (
        "leader_sends_heartbeats",
        (Raft, "send_heartbeats", "self.reads.round += 1", "self.reads.round = 1"),
        lambda: feed(leader(), 1),
    ),
    (
        "leader_checks_quorum",
        (Raft, "check_quorum", "progress.recently_active = False", "pass"),
        lambda: feed(leader(), 21),
    ),
    (
        "leader_checks_quorum",
        (Raft, "on_heartbeat_reply", "progress.recently_active = True", "pass"),
        lambda: feed(leader(), 11, HeartbeatReply(2, 1, 3, 11), 10),
    ),
    (
        "reply_updates_progress",
        (Progress, "acknowledged", "index > self.match_index", "index != self.match_index"),
        lambda: feed(leader(), ack(2, 1)),
    ),
    (
        "follower_obeys_leader",
        (Raft, "on_append_entries", "message.source, last_new,", "message.source, self.log.last_index,"),
        lambda: feed(follower(), append(2, 3), append(2)),
    ),
    (
        "follower_obeys_leader",
        (Raft, "truncate_from", "message.index >= index", "message.index > index"),
        lambda: replaced_in_one_step(follower()),
    ),
    (
        "flow_control",
        (Raft, "replicate", " and progress.may_send", ""),
        lambda: propose(leader(), 1),
    ),
    (
        "transfer_is_orderly",
        (Raft, "finish_transfer", "== self.log.last_index", "<= self.log.last_index"),
        lambda: transfer(leader(), 3),
    ),
    (
        "read_is_confirmed",
        (ReadQueue, "start", "self.round + 1", "self.round"),
        lambda: feed(read(leader()), HeartbeatReply(2, 1, 3, 1)),
    ),
    (
        "read_is_confirmed",
        (Raft, "release_reads", "self.configuration.voters", "(1, 2, 4)"),
        lambda: feed(read(leader()), HeartbeatReply(4, 1, 3, 2)),
    ),
    (
        "read_is_confirmed",
        (LeaderLease, "confirmed", "self._sent.popleft()[1]", "max(self._sent.popleft()[1], self._now)"),
        lambda: read(feed(leader(lease_reads=True), 7, HeartbeatReply(2, 1, 3, 1))),
    ),
    (
        "read_is_confirmed",
        (Raft, "transfer_leadership", "self._lease_void = True", "pass"),
        lambda: read(transfer(feed(leader(lease_reads=True), HeartbeatReply(2, 1, 3, 1)), 2)),
    ),
]


@pytest.mark.parametrize(("rule", "bug", "script"), BUGS, ids=[f"{rule}-{bug[1]}" for rule, bug, _ in BUGS])
def test_bug_fails_at_its_first_step(monkeypatch, rule, bug, script):
    script()
    mutate(monkeypatch, *bug)
    with pytest.raises(RuleViolated) as caught:
        script()
    assert caught.value.violation.rule.name == rule, caught.value


def test_every_invariant_has_a_bug():
    assert {rule for rule, _, _ in BUGS} == set(OWN_CORE_RULES)


def test_subclass_is_audited_only_if_it_overrides_nothing(monkeypatch):
    class Renamed(Raft):
        """Inherits everything."""

    class Different(Raft):
        def check_quorum(self):
            """Never step down, which is safe."""

    feed(leader(make=Different), 30)
    monkeypatch.setattr(Raft, "check_quorum", Different.check_quorum)
    with pytest.raises(RuleViolated):
        feed(leader(make=Renamed), 30)


def test_other_core_is_left_alone():
    core = Figure2(1, [bootstrap_entry([1], b"")], HardState(1, 0, 1), rng=Random(0))
    audit(core)
    assert "step" not in vars(core)
