"""The specification of a whole core: Figure 2, as what one server does with each short sequence of inputs.

The server is n1 unless a state says otherwise, and a message's first three fields are its source, its target
and its term. Requests for a vote carry ``transfer``, so that a core with leader stickiness must answer them
too.
"""

# ruff: noqa: FBT003 (allowed results are positional)

from collections.abc import Callable, Iterator
from functools import partial
from itertools import combinations_with_replacement, product
from types import FunctionType
from typing import Any

from raftkv.classroom.spec import Mismatch, Seen, Spec, State
from raftkv.classroom.spec.elections import DOUBLE_WEIGHT, elections, judge_election, judge_vote, voter_states
from raftkv.classroom.spec.host import (
    ELECTED,
    LOSS,
    PEER_LOGS,
    PROPOSAL,
    RESTART,
    TIMEOUT,
    duplicate,
    replicate,
    run_inputs,
    ticks,
)
from raftkv.classroom.spec.methods import ELECTION_TICKS, MATCH_INDEX
from raftkv.classroom.spec.replication import (
    append_requests,
    judge_commit,
    judge_merge,
    judge_previous,
    judge_rejection,
)
from raftkv.classroom.spec.states import (
    CURRENT,
    EARLIER,
    LATER,
    Log,
    cluster,
    common_prefix,
    entries_of,
    log_pairs,
    logs,
    show,
    term_at,
)
from raftkv.raft import NO_NODE, Role
from raftkv.raft.messages import AppendEntries, AppendEntriesReply, RequestVote, RequestVoteReply

STAGES = {"elections": 10, "replication": 14, "commit": 10, "restart": 4, "faults": 10}
"""The stages in order, with their points."""

METHODS = {
    "elections": ("campaign", "grant_vote", "on_vote_reply", "become_leader", "become_follower"),
    "replication": ("send_append", "on_append_entries", "on_append_reply"),
    "commit": ("advance_commit",),
}
"""The stub's methods, by the first stage that needs them."""

_PROPERTIES_OF = {
    "campaign": ("only_voter_wins", "time_outs_differ"),
    "become_leader": ("takes_the_lead", "leader_appends_no_op", "match_begins_at_zero", "next_begins_in_log"),
    "send_append": ("replicates", "sends_its_log", "sends_its_commit", "idle_leader_stays", "sends_again"),
    "on_append_reply": ("commits_on_reply",),
    # The base class does the rest, so these fail only in a core from an empty file.
    "ready": (
        *("sent_term_is_durable", "sent_vote_is_durable", "acknowledged_is_durable"),
        *("writes_fit", "writes_its_log", "applied_in_order", "applied_is_durable"),
    ),
    "persisted": ("durable_index_grows",),
}

BLAMES = {name: method for method, names in _PROPERTIES_OF.items() for name in names}
"""The method that a property is about, whichever specification or case finds it violated."""

OWN_TERMS = "terms are taken in turn"

CONFLICT_HINTS = "rejections name the conflicting term"

WAYS_INTO_ROLES = (), (TIMEOUT,), (ELECTED,)
"""The inputs after which a follower is a follower, a candidate and a leader."""

SMALL_SERVER = State(log=(1, 2), term=3)
"""The follower n1 from which most sequences of inputs start."""

BEFORE_CHANGE = State(log=(1, 2), term=4, configurations=cluster(5))
"""A server whose log is about to change, which shows whether a core remembers too much of it."""


def _vote_request(candidate: int, term: int, *, last_index: int, last_term: int) -> RequestVote:
    """Return a candidate's request to n1."""
    return RequestVote(candidate, 1, term, last_index, last_term, transfer=True)


def _append_request(leader: int, term: int, log: Log, *, prev_index: int) -> AppendEntries:
    """Return the request in which a leader sends n1 the entries of its log after ``prev_index``."""
    return AppendEntries(
        leader, 1, term, prev_index, log[prev_index - 1], entries_of(log)[prev_index:], commit=1
    )


def _heartbeat(leader: int, term: int, *, prev_index: int, prev_term: int, commit: int = 1) -> AppendEntries:
    """Return a leader's AppendEntries to n1 without entries."""
    return AppendEntries(leader, 1, term, prev_index, prev_term, entries=(), commit=commit)


def changes_of_the_log(term: int) -> Iterator[AppendEntries]:
    """Yield requests from n3 that extend the log of ``BEFORE_CHANGE``, or replace its last entry."""
    yield _append_request(3, term, log=(1, 2, 3), prev_index=2)
    yield _append_request(3, term, log=(1, 3), prev_index=1)


def is_unwritten(method: object) -> bool:
    """Return whether a method does nothing but raise NotImplementedError or NotWritten, as in the stub.

    Such a method refers to no other global name or attribute.
    """
    return isinstance(method, FunctionType) and method.__code__.co_names in (
        ("NotImplementedError",),
        ("NotWritten",),
    )


def _require_implemented(stage: str) -> Iterator[Spec]:
    """Yield a specification for each method of a stage, which fails if the method is still the stub's."""

    def judge(state: State, seen: Seen) -> None:
        if seen["unwritten"]:
            raise Mismatch(
                "written", field="", expected="", got=f"{seen['unwritten']} is not implemented yet"
            )

    def observe(method: str, code: Any, state: State) -> dict[str, Any]:
        return {"unwritten": method if method in code.unwritten else ""}

    for method in METHODS[stage]:
        yield Spec(method, lambda: [State()], judge, partial(observe, method), stage=stage)


def _reply(seen: Seen, kind: Any, claim: str, request: Any) -> Any:
    """Return the reply to the last input, which must have the server's term."""
    replies = [
        message for message in seen["sent"] if isinstance(message, kind) and message.target == request.source
    ]
    expected = f"it sends n{request.source} a {kind.__name__} with term {seen['currentTerm']}"
    if not replies or (replies[0].term, replies[0].source) != (seen["currentTerm"], request.target):
        raise Mismatch(
            claim, "sent", expected, f"it sends {show(seen['sent']) if seen['sent'] else 'nothing'}"
        )
    return replies[0]


def _unchanged(seen: Seen, claim: str, *fields: str) -> None:
    for field in fields:
        seen.expect(claim, field, seen["before"][field])


# ---------------------------------------------------------------- elections


def campaigns() -> Iterator[State]:
    """Yield followers and candidates whose timeout elapses."""
    one_or_two_elections = (TIMEOUT,), (TIMEOUT, TIMEOUT)
    for inputs, size, log, vote in product(one_or_two_elections, (3, 2, 5), logs(3, (2, 3)), (NO_NODE, 2)):
        node = 2 if size == 5 else 1  # the candidate is not always the first voter
        yield State(log, term=3, vote=vote, configurations=cluster(size), node=node, inputs=inputs)


def later_campaigns() -> Iterator[State]:
    """Yield candidates whose log has changed since their last election."""
    for change in changes_of_the_log(LATER):
        yield BEFORE_CHANGE._replace(inputs=(TIMEOUT, change, TIMEOUT))


def judge_campaign(state: State, seen: Seen) -> None:
    """Require the next term, a vote for itself, and a RequestVote to every other server.

    ``seen.expect`` takes the property to report, the name of an observed value, and the allowed values.
    """
    claim = "tries_again" if len(state.inputs) > 1 else "somebody_stands"
    seen.expect(claim, "role", Role.CANDIDATE)
    if OWN_TERMS not in state.facts:  # in that variant of Raft, a candidate skips the others' terms
        seen.expect(claim, "currentTerm", seen["before"]["currentTerm"] + 1)
    seen.expect("votes_for_itself", "votedFor", state.node)
    log = seen["before"]["the log"]
    peers = [voter for voter in state.voters if voter != state.node]
    wanted = [
        RequestVote(state.node, peer, seen["currentTerm"], last_log_index=len(log), last_log_term=log[-1])
        for peer in peers
    ]
    # Either value of the flag ``transfer`` is accepted.
    sent = {message._replace(transfer=False) for message in seen["sent"] if isinstance(message, RequestVote)}
    for request in wanted:
        if request not in sent:
            got = [message for message in sent if message.target == request.target]
            expected = f"it sends {show(request)}"
            if got:
                raise Mismatch("asks_everybody", "sent", expected, f"it sends {show(got[0])}")
            raise Mismatch("asks_everybody", "", expected, f"it sends no RequestVote to n{request.target}")


def judge_winner(state: State, seen: Seen) -> None:
    """Require the outcome of an election, and what a new leader sets up besides its matchIndex."""
    if len(seen["the log"]) > len(state.log) and seen["role"] is Role.CANDIDATE:  # it has appended its no-op
        raise Mismatch("takes_the_lead", field="", expected="role is leader", got="role is candidate")
    judge_election(state, seen)
    if seen["role"] is Role.LEADER:
        seen.expect("takes_the_lead", "leader", state.node)
        end = len(seen["the log"]) + 1
        for peer, index in seen["nextIndex"].items():
            if not 1 <= index <= end:
                expected = f"nextIndex of n{peer} is between 1 and {end}"
                raise Mismatch("next_begins_in_log", "nextIndex", expected, f"it is {index}")


def vote_requests() -> Iterator[State]:
    """Yield every small voter with every request of its own term, a later one and an earlier one."""
    for state, request in voter_states(3):
        terms = (state.term, state.term + 1, state.term - 1) if state.node == 1 else (state.term,)
        for term in terms:
            # A candidate has no entry of the term in which it campaigns.
            if request.last_log_term < term:
                yield state._replace(role=Role.FOLLOWER, inputs=(request._replace(term=term, transfer=True),))
    # Voters that have already voted in this term: for n2, or for themselves.
    for first in (_vote_request(2, term=3, last_index=1, last_term=1), TIMEOUT, ELECTED):
        for candidate in (2, 3):
            yield State(inputs=(first, _vote_request(candidate, CURRENT, last_index=3, last_term=2)))


def later_vote_requests() -> Iterator[State]:
    """Yield voters that refuse n2, get new entries from n3, and are then asked by n4.

    n4 has the log that the voter had at first, which shows if the voter compares with an outdated last entry.
    """
    for change, term in product(changes_of_the_log(CURRENT), (CURRENT, LATER)):
        refused = _vote_request(2, CURRENT, last_index=1, last_term=1)
        with_former_log = _vote_request(4, term, last_index=2, last_term=2)
        yield BEFORE_CHANGE._replace(inputs=(refused, change, with_former_log))


def judge_vote_request(state: State, seen: Seen) -> None:
    """Require the RequestVote receiver of Figure 2.

    ``voter`` is the server's state once it has adopted the request's term. ``allowed`` has the right values
    of voteGranted, and ``claim`` names the property to report otherwise.
    """
    request, before = state.inputs[-1], seen["before"]
    is_new_term = request.term == LATER or request.term > before["currentTerm"]
    voter = state._replace(log=before["the log"], vote=NO_NODE if is_new_term else before["votedFor"])
    claim, *allowed = judge_vote(voter, request)
    if 0 < request.term < before["currentTerm"]:  # a relative term, such as CURRENT, is negative
        claim, allowed = "old_candidate_refused", [False]
    elif is_new_term and before["votedFor"] != NO_NODE and allowed == [True]:
        claim = "new_term_new_vote"
    seen["voteGranted"] = granted = _reply(seen, RequestVoteReply, claim, request).granted
    seen.expect(claim, "voteGranted", *allowed)
    seen.expect("one_vote_a_term", "votedFor", request.source if granted else voter.vote)


def other_terms() -> Iterator[State]:
    """Yield a server in each role with each kind of message of a later term, and with outdated replies."""
    later = (
        _vote_request(2, LATER, last_index=1, last_term=1),
        RequestVoteReply(2, 1, LATER, granted=False),
        AppendEntriesReply(2, 1, LATER, success=False, index=1),
    )
    earlier = (
        RequestVoteReply(2, 1, EARLIER, granted=True),
        AppendEntriesReply(2, 1, EARLIER, success=True, index=2),
    )
    for message, way_into_role in product((*later, *earlier), WAYS_INTO_ROLES):
        yield SMALL_SERVER._replace(vote=3, inputs=(*way_into_role, message))


def judge_other_term(state: State, seen: Seen) -> None:
    """Require a follower without a vote after a later term, and no change after an outdated reply.

    ``seen.expect`` takes the property to report, the name of an observed value, and the allowed values.
    """
    before = seen["before"]
    if state.inputs[-1].term == EARLIER:
        _unchanged(seen, "old_replies_ignored", "role", "currentTerm", "votedFor", MATCH_INDEX, "commitIndex")
        return
    claim = "candidate_steps_down" if before["role"] is Role.CANDIDATE else "steps_down"
    seen.expect("steps_down", "currentTerm", before["currentTerm"] + 1)
    seen.expect(claim, "role", Role.FOLLOWER)
    seen.expect("new_term_new_vote", "votedFor", NO_NODE)
    seen.expect("new_term_no_leader", "leader", NO_NODE)
    _unchanged(seen, "committed_stays", "the log", "commitIndex")


REPEATS = 6
"""Waits of almost the minimum timeout that add up to more than any timeout."""

RESETS: dict[str, dict[str, Any]] = {
    "grant_vote": {
        "vote_restarts_timer": [_vote_request(2, LATER, last_index=2, last_term=2)],
        "timer_keeps_running": [_vote_request(2, CURRENT, last_index=1, last_term=1)],
    },
    "become_follower": {
        "timer_keeps_running": [
            RequestVoteReply(2, 1, LATER, granted=False),
            _vote_request(2, LATER, last_index=1, last_term=1),
        ],
    },
    "on_append_entries": {
        "heartbeats_count": [_heartbeat(2, CURRENT, prev_index=index, prev_term=2) for index in (2, 3)],
        "timer_keeps_running": [_heartbeat(2, EARLIER, prev_index=2, prev_term=2)],
    },
}
"""By method, the messages that reset a follower's timer and those that do not, under their property."""


def timers(method: str) -> Iterator[State]:
    """Yield followers that get the same message again and again, each time just before they may time out.

    ``RESETS`` has the messages for each method. ``campaign`` has states without a message instead: a follower
    and a candidate that wait one tick less than the shortest timeout.
    """
    for timeout in (10, 5, 20):
        start = SMALL_SERVER._replace(facts={ELECTION_TICKS: timeout})
        wait = ticks(timeout - 1)
        if method == "campaign":
            yield start._replace(inputs=(wait,))
            yield start._replace(inputs=(TIMEOUT, wait))
        for messages in RESETS.get(method, {}).values():
            for message in messages:
                repeated = (message, wait) * REPEATS
                yield start._replace(inputs=(wait, *repeated))


def judge_timer(state: State, seen: Seen) -> None:
    """Require that only the leader, a granted vote and an election reset the timer.

    The states come from ``timers``: a timeout and a wait, a wait alone, or waits with a repeated message
    between them. For a message, ``RESETS`` names the property under test, which says whether an election must
    start.
    """
    if state.inputs[0] == TIMEOUT:
        _unchanged(seen, "one_try_a_timeout", "currentTerm", "role")
        return
    claim = "leader_gets_time"
    if len(state.inputs) > 1:
        repeated_message = state.inputs[1]
        claim = next(
            name
            for by_claim in RESETS.values()
            for name, messages in by_claim.items()
            if repeated_message in messages
        )
    must_campaign = claim == "timer_keeps_running"
    if must_campaign and not seen["asked for votes"]:
        raise Mismatch(claim, field="", expected="it starts an election", got="it starts no election")
    if not must_campaign and seen["asked for votes"]:
        raise Mismatch(claim, field="", expected="it starts no election", got="it starts an election")


# ---------------------------------------------------------------- replication


def appends() -> Iterator[State]:
    """Yield every small follower with every AppendEntries, and each role with one of each term.

    ``CURRENT``, ``LATER`` and ``EARLIER`` are terms relative to the server's. ``way_into_role`` has the
    inputs that first make it a candidate or a leader. A log is the tuple of its entries' terms.
    """
    for leader, log, request in append_requests(4, (2, 3)):
        is_new_term = len(leader) % 2 == 1  # in about half of the states
        yield State(log, request.term - 1 if is_new_term else request.term, inputs=(request,))
    for term, prev_index, way_into_role in product((CURRENT, LATER, EARLIER), (2, 3), WAYS_INTO_ROLES):
        if term == CURRENT and ELECTED in way_into_role:
            continue  # a term has only one leader
        heartbeat = _heartbeat(2, term, prev_index=prev_index, prev_term=2)
        yield SMALL_SERVER._replace(vote=3, inputs=(*way_into_role, heartbeat))
    # The log changes between two consistency checks at the same index.
    heartbeat = _heartbeat(2, CURRENT, prev_index=2, prev_term=2)
    for change, prev_term in product(changes_of_the_log(LATER), (2, 3)):
        next_leader = _heartbeat(4, LATER, prev_index=2, prev_term=prev_term)
        yield BEFORE_CHANGE._replace(inputs=(heartbeat, change, next_leader))


def judge_append(state: State, seen: Seen) -> None:
    """Require rules 1 to 4 of the AppendEntries receiver, and a reply.

    ``seen.expect`` takes the property to report, the name of an observed value, and the allowed values. The
    reply's fields are added to ``seen``, so that they can be checked in the same way.
    """
    request, before = state.inputs[-1], seen["before"]
    if request.term == EARLIER:
        seen["success"] = _reply(seen, AppendEntriesReply, "old_leader_refused", request).success
        seen.expect("old_leader_refused", "success", False)
        _unchanged(seen, "old_leader_refused", "role", "currentTerm", "leader", "the log")
        return
    seen.expect("candidate_steps_down" if request.term == CURRENT else "steps_down", "role", Role.FOLLOWER)
    if seen["currentTerm"] == before["currentTerm"]:
        _unchanged(seen, "one_vote_a_term", "votedFor")
    _, matches = judge_previous(before["the log"], request.prev_index, request.prev_term)
    claim = "takes_new_entries" if matches else "previous_entry_checked"
    if matches:
        judge_merge(before["the log"], request.entries, seen)
    only_commits = not request.entries and seen["commitIndex"] != before["commitIndex"]
    if seen["sent"] or not only_commits:  # a request that only commits may go unanswered
        reply = _reply(seen, AppendEntriesReply, claim, request)
        seen["success"], seen["the reply's index"] = reply.success, reply.index
        seen.expect(claim, "success", matches)
        accepted = len(request.entries) if matches else 0
        seen.expect(claim, "the reply's index", request.prev_index + accepted)
    seen.expect("follows_the_leader", "leader", request.source)
    if not matches:
        if common_prefix(seen["the log"], before["the log"]) < len(seen["the log"]):  # it has taken entries
            _unchanged(seen, "refusal_changes_nothing", "the log")
        judge_rejection(before["the log"], request.prev_index, request.prev_term, seen)
        if CONFLICT_HINTS in state.facts:
            judge_hint(before["the log"], _reply(seen, AppendEntriesReply, claim, request))


def judge_hint(log: Log, rejection: AppendEntriesReply) -> None:
    """Require the hint of the twist ``backup_fields``. ``log`` is the follower's, before any deletion."""
    term = term_at(log, rejection.index) or 0
    index = log.index(term) + 1 if term else len(log) + 1
    if (rejection.hint_index, rejection.hint_term) != (index, term):
        got = f"they are {rejection.hint_index} and {rejection.hint_term}"
        raise Mismatch("backup_fields", "sent", f"hint_index is {index} and hint_term is {term}", got)


def new_leaders() -> Iterator[State]:
    """Yield new leaders that send entries and heartbeats, and get no reply."""
    for log, inputs in product(logs(3, (2, 3)), ((), (PROPOSAL,), (ticks(1),), (PROPOSAL, ticks(1)))):
        yield State(log, term=3, inputs=(ELECTED, *inputs))


def judge_requests(state: State, seen: Seen) -> None:
    """Require that each AppendEntries that the leader has sent is true of its own log and commitIndex."""
    log = (0, *seen["the log"])  # the term at each index
    for request in (message for message in seen["sent"] if isinstance(message, AppendEntries)):
        got, previous = f"it sends {show(request)}", request.prev_index
        if not 0 <= previous < len(log):
            raise Mismatch("sends_its_log", "", f"prevLogIndex is between 0 and {len(log) - 1}", got)
        if request.prev_term != log[previous]:
            raise Mismatch("sends_its_log", "", f"prevLogTerm is {log[previous]}", got)
        if request.entries and request.entries[0].index != previous + 1:
            raise Mismatch("sends_its_log", "", f"the entries begin at index {previous + 1}", got)
        if request.commit > max(1, seen["commitIndex"]):
            raise Mismatch("sends_its_commit", "", f"leaderCommit is {seen['commitIndex']}", got)


def repairs() -> Iterator[State]:
    """Yield a new leader with every small log, which replicates it to n2 with every other small log.

    A log is the tuple of its entries' terms. In the last state, the server leads, has an entry replaced by
    another leader, and is elected again.
    """
    for (log, follower_log), proposals in product(log_pairs(4, (2, 3)), (0, 1)):
        if proposals and len(log) + len(follower_log) >= 5:
            continue  # this limits the number of states
        last_index = len(log) + 1 + proposals  # with the no-op
        inputs = (ELECTED,) + (PROPOSAL,) * proposals + (replicate({2: last_index}),)
        yield State(log, term=3, facts={PEER_LOGS: {2: follower_log}}, inputs=inputs)
    _, replacement = changes_of_the_log(LATER)
    leads_again = ELECTED, replacement, ELECTED, replicate({2: 3})
    yield BEFORE_CHANGE._replace(facts={PEER_LOGS: {2: BEFORE_CHANGE.log}}, inputs=leads_again)


def judge_repair(state: State, seen: Seen) -> None:
    """Require that the follower ends with the leader's log, and that the leader knows it.

    The follower is n2, and the leader's matchIndex of every other peer stays 0. ``seen.expect`` takes the
    property to report, the name of an observed value, and the allowed values.
    """
    log, follower_log = seen["before"]["the log"], state.facts[PEER_LOGS][2]
    _unchanged(seen, "leader_appends_only", "the log")
    judge_requests(state, seen)
    # ``peers`` has each peer's log and commitIndex. It lacks n2 if n2 got no message.
    seen["the log of n2"], _commit = seen["peers"].get(2, (follower_log, 0))
    seen.expect("replicates" if follower_log == state.log else "repairs_logs", "the log of n2", log)
    claim = "answers_count" if seen[MATCH_INDEX][2] < len(log) else "match_is_durable"
    seen.expect(claim, MATCH_INDEX, dict.fromkeys(state.voters[1:], 0) | {2: len(log)})
    if seen["nextIndex"][2] != len(log) + 1:
        raise Mismatch(
            "next_follows_match",
            "nextIndex",
            f"nextIndex of n2 is {len(log) + 1}",
            f"it is {seen['nextIndex'][2]}",
        )
    if CONFLICT_HINTS in state.facts and seen["rejections"]:
        judge_retries(log, seen)


def judge_retries(log: Log, seen: Seen) -> None:
    """Require that the leader backs up to where a hint of ``backup_fields`` leads, whenever it retries."""
    targets = []  # each rejected prevLogIndex, and the one to try after it
    for reply in seen["rejections"]:
        of_that_term = [index for index, term in enumerate(log, 1) if term == reply.hint_term]
        targets.append((reply.index, max(of_that_term, default=reply.hint_index - 1)))
    lowest, _ = targets[0]  # the lowest prevLogIndex so far
    for request in seen["sent"]:
        if not isinstance(request, AppendEntries) or request.target != 2 or request.prev_index >= lowest:
            continue
        if not request.entries and request.prev_index <= 1:
            continue  # a heartbeat may name an index at which all logs match
        allowed = [target for rejected, target in targets if rejected >= lowest > target]
        if allowed and request.prev_index not in allowed:
            expected = f"one rejection takes prevLogIndex from {lowest} back to {allowed[0]}"
            got = f"it retries with prevLogIndex {request.prev_index}"
            if any(rejected == request.prev_index for rejected, _ in targets):
                got += f", which n2 rejects too, so the repair takes {len(dict(targets))} rejections"
            raise Mismatch("backup_fields", "nextIndex", expected, got)
        lowest = request.prev_index


def losses() -> Iterator[State]:
    """Yield a leader whose log n2 has matched, and whose next entries are then lost, or arrive only in part.

    A leader that raises nextIndex when it sends learns of that from a rejection.
    """
    matched = ELECTED, replicate({2: 3})
    for lost, later in product((1, 3), (0, 1)):
        for fault in (LOSS, replicate({2: 2 + lost})):
            inputs = (*matched, *[PROPOSAL] * lost, fault, *[PROPOSAL] * later)
            yield SMALL_SERVER._replace(inputs=(*inputs, replicate({2: 3 + lost + later})))


def judge_loss(state: State, seen: Seen) -> None:
    """Require that n2 ends with the leader's log. If not, tell an ignored rejection from a missing retry."""
    follower_log, _commit = seen["peers"].get(2, (state.log, 0))
    first_missing, next_index = len(follower_log) + 1, seen["nextIndex"].get(2, 0)
    if seen["the last reply is a rejection"] and next_index > first_missing:
        expected = f"after n2's rejections, its nextIndex goes back to {first_missing}"
        raise Mismatch(
            "repairs_logs", "", expected, f"it is {next_index}, and n2 lacks entry {first_missing}"
        )
    seen["the log of n2"] = follower_log
    seen.expect("sends_again", "the log of n2", seen["the log"])


def late_replies() -> Iterator[State]:
    """Yield a leader whose entries arrive in part, and which then gets each earlier reply again.

    ``replicate({2: 3})`` lets n2 receive the entries up to index 3, and ``duplicate(1)`` delivers its first
    reply again. A log is the tuple of its entries' terms.
    """
    for follower_log, limit in product(((1, 2), (1,), (1, 3, 3)), (2, 3, 4)):
        inputs = ELECTED, PROPOSAL, replicate({2: 2}), replicate({2: limit})
        start = SMALL_SERVER._replace(facts={PEER_LOGS: {2: follower_log}})
        yield start._replace(inputs=inputs)
        for number in range(1, 5):
            yield start._replace(inputs=(*inputs, duplicate(number)))


def judge_late_reply(state: State, seen: Seen) -> None:
    """Require that matchIndex is the highest index that was acknowledged, and that nextIndex is above it.

    It may lag among the entries of earlier terms, which commit nothing.
    """
    highest = max((index for _, index in seen["acknowledged"]), default=0)
    match_before, match = seen["before"][MATCH_INDEX].get(2, 0), seen[MATCH_INDEX].get(2, 0)  # those of n2
    may_lag = highest <= len(state.log)
    if not (may_lag and match_before <= match <= highest):
        claim = "match_is_durable" if match > highest else "match_grows"
        seen.expect(claim, MATCH_INDEX, {2: highest, 3: 0})
    if seen["nextIndex"].get(2, 0) <= match:
        expected = f"nextIndex of n2 is above its matchIndex, {match}"
        raise Mismatch("match_grows", "nextIndex", expected, f"it is {seen['nextIndex'].get(2)}")


def second_terms() -> Iterator[State]:
    """Yield a leader that replicates, is deposed, may lose or gain entries, and is elected again.

    A log is the tuple of its entries' terms. ``replicate({2: 3})`` lets n2 receive the entries up to index 3.
    """
    # The log of n3, which leads term 4 in between, and where its request begins.
    for log, prev_index in (((1, 2), 2), ((1, 2, 4), 2), ((1, 4), 1), ((1, 2, 4, 4, 4), 2)):
        append = _append_request(3, term=4, log=log, prev_index=prev_index)
        start = State(term=1, configurations=cluster(5))
        yield start._replace(inputs=(ELECTED, PROPOSAL, replicate({2: 3}), append, ELECTED))


def judge_second_term(state: State, seen: Seen) -> None:
    """Require that nothing is left of the first term's matchIndex and nextIndex."""
    seen.expect("majority_is_enough", "role", Role.LEADER)
    seen.expect("match_begins_at_zero", MATCH_INDEX, dict.fromkeys(state.voters[1:], 0))
    seen.expect("leader_appends_no_op", "the log", (*seen["before"]["the log"], seen["currentTerm"]))


# ---------------------------------------------------------------- commit


def leader_commits() -> Iterator[State]:
    """Yield followers with each commitIndex, which get every AppendEntries with every leaderCommit."""
    for leader_log, log, request in append_requests(4, (2, 3)):
        if len(leader_log) + len(log) >= 7 or leader_log[1:2] == (3,):
            continue  # fewer states: no long logs, and no leader's log whose second entry has term 3
        commits = range(1, common_prefix(leader_log, log) + 1)
        for commit, leader_commit in product(commits, range(1, len(leader_log) + 1)):
            committing = request._replace(commit=leader_commit)
            if commit > 1:  # an earlier heartbeat gives the follower its commitIndex
                earlier = _heartbeat(
                    2, request.term, prev_index=commit, prev_term=leader_log[commit - 1], commit=commit
                )
                yield State(log, request.term, inputs=(earlier, committing))
            elif leader_commit > 1:
                yield State(log, request.term, inputs=(committing,))


def judge_leader_commit(state: State, seen: Seen) -> None:
    """Require rule 5 of the AppendEntries receiver, except that commitIndex never decreases."""
    request, before, got = state.inputs[-1], seen["before"]["commitIndex"], seen["commitIndex"]
    _, matches = judge_previous(state.log, request.prev_index, request.prev_term)
    if not matches:
        seen.expect("refusal_changes_nothing", "commitIndex", before)
        return
    right = max(before, min(request.commit, request.prev_index + len(request.entries)))
    if got < before:
        claim = "commit_grows"
    elif got > right:
        claim = "commits_what_matches"
    else:
        claim = "follows_leader_commit"
    seen.expect(claim, "commitIndex", right)


def replicas() -> Iterator[State]:
    """Yield leaders whose entries, of an earlier term and of their own, reach each follower only in part.

    ``limits`` has the last index that each follower receives. A log is the tuple of its entries' terms. In
    the last state, the leader is deposed and elected again.
    """
    yield State(term=3, configurations=cluster(2), inputs=(ELECTED,))  # its own copy is only half
    for size, log in (*product((3, 1, 2), ((1,), (1, 2), (1, 3))), (4, (1, 3)), (5, (1,))):
        for proposals in (0, 1):
            followers = range(2, size + 1)
            short_logs = dict.fromkeys(followers, (1,))
            facts = {PEER_LOGS: short_logs} if followers and len(log) > 1 else {}
            start = State(log, term=3, configurations=cluster(size), facts=facts)
            leading = (ELECTED,) + (PROPOSAL,) * proposals
            last_index = len(log) + 1 + proposals  # with the no-op
            reachable = range(max(1, len(log) - 1), last_index + 1)
            for limits in combinations_with_replacement(reachable, len(followers)):
                last_input = replicate(dict(zip(followers, limits, strict=True))) if followers else ticks(1)
                yield start._replace(inputs=(*leading, last_input))
    deposed = _vote_request(3, LATER, last_index=1, last_term=1)
    yield State(inputs=(ELECTED, replicate({2: 2}), deposed, ELECTED, replicate({2: 3})))


def judge_replicas(state: State, seen: Seen) -> None:
    """Require the last rule for leaders, and that the followers learn the result.

    That rule sets commitIndex to the highest entry of the leader's term that a majority stores. A commitIndex
    of 0 counts as 1 throughout.
    """
    log, got = seen["the log"], seen["commitIndex"]
    stored = {state.node: len(log)} | dict(sorted(seen["acknowledged"]))  # each peer's highest index
    claim, right = judge_commit(state._replace(log=log, term=seen["currentTerm"]), stored, max(1, got))
    if max(1, got) < right:  # a core from an empty file may be waiting for its own disk
        seen.expect("writes_its_log", "the last index on disk", len(log))
        seen.expect("durable_index_grows", "durable_index", len(log))
    if right == 1:  # every server starts with entry 1, so a core need not count it as committed
        seen.expect(claim, "commitIndex", 1, 0)
    else:
        seen.expect(claim, "commitIndex", right)
    for peer, (_, commit) in seen["peers"].items():
        # A follower commits no further than the entries that it has received.
        wanted = min(right, stored.get(peer, 1))
        if max(1, commit) != wanted:
            raise Mismatch("sends_its_commit", "", f"commitIndex of n{peer} is {wanted}", f"it is {commit}")


def deciding_replies() -> Iterator[State]:
    """Yield leaders that get a bare majority for all their entries, or for some.

    After ``LOSS``, the entries travel together, so that one reply may commit several.
    """
    for size, last_followers in product((3, 5), (False, True)):
        first = size // 2 + 2 if last_followers else 2
        followers = range(first, first + size // 2)
        no_op, some, everything = (replicate(dict.fromkeys(followers, limit)) for limit in (2, 3, 4))
        for inputs in ((no_op,), (PROPOSAL, PROPOSAL, some), (no_op, PROPOSAL, PROPOSAL, LOSS, everything)):
            yield State(term=3, configurations=cluster(size), inputs=(ELECTED, *inputs))


def judge_deciding_replies(state: State, seen: Seen) -> None:
    """Require that the reply which completes a majority commits, and not a later reply or tick.

    ``judge_replicas`` has passed, so the leader counts correctly, and can only be late.
    """
    leader = state._replace(log=seen["the log"], term=seen["currentTerm"])
    stored = {state.node: len(leader.log)}
    commits = seen["commitIndex around each acknowledgement"]
    for (peer, index), (before, after) in zip(seen["acknowledged"], commits, strict=True):
        stored[peer] = max(index, stored.get(peer, 0))
        _, right = judge_commit(leader, stored, max(1, after))
        if max(1, after) < right:
            claim = "commits_on_reply" if after == before else "as_far_as_possible"
            expected = f"commitIndex is {right} as soon as n{peer} has acknowledged index {index}"
            raise Mismatch(claim, "", expected, f"it is {after} after that reply")


# ---------------------------------------------------------------- restart


def restarts() -> Iterator[State]:
    """Yield a server that restarts after each pair of inputs, and may then be asked for its vote."""
    inputs = (
        _vote_request(2, LATER, last_index=9, last_term=3),  # it is granted
        _vote_request(2, LATER, last_index=1, last_term=1),  # it is refused
        _append_request(2, LATER, log=(1, 3, 3), prev_index=1),
        TIMEOUT,
        ELECTED,
    )
    rival = _vote_request(3, CURRENT, last_index=9, last_term=3)
    for count, after_restart in product((1, 2), [(), (rival,)]):
        for before_restart in product(inputs, repeat=count):
            # An election is won only as the last input before the restart.
            if ELECTED not in before_restart[:-1]:
                yield SMALL_SERVER._replace(inputs=(*before_restart, RESTART, *after_restart))


def judge_restart(state: State, seen: Seen) -> None:
    """Require that a restarted server is a follower with the persistent state of Figure 2.

    If a RequestVote follows the restart, judge the reply to that instead: a vote from before still counts.
    """
    if state.inputs[-1] != RESTART:
        judge_vote_request(state, seen)
        return
    _unchanged(seen, "restart_recovers", "currentTerm", "votedFor", "the log")
    seen.expect("restart_recovers", "role", Role.FOLLOWER)


def replies_after_restart() -> Iterator[State]:
    """Yield a restarted candidate or leader, which gets the replies to what it had sent."""
    vote = RequestVoteReply(2, 1, CURRENT, granted=True)
    success = AppendEntriesReply(2, 1, CURRENT, success=True, index=3)
    refusal = AppendEntriesReply(2, 1, CURRENT, success=False, index=2)
    for first, reply in ((TIMEOUT, vote), (ELECTED, vote), (ELECTED, success), (ELECTED, refusal)):
        yield SMALL_SERVER._replace(inputs=(first, RESTART, reply))


def judge_reply_after_restart(state: State, seen: Seen) -> None:
    """Require that a follower ignores replies."""
    _unchanged(seen, "deposed_leader_is_silent", "role", "currentTerm", "the log", "commitIndex")
    seen.expect("deposed_leader_is_silent", "sent", ())


def _twisted(states: Callable[[], Iterator[State]], twist: str) -> Iterator[State]:
    """Yield the states that apply to a twist (a variant of Raft), with the facts that describe it."""
    by_twist: dict[str, dict[str, Any]] = {
        "weighted_votes": {DOUBLE_WEIGHT: (1,)},  # n1 counts twice
        "terms_in_turn": {OWN_TERMS: True},
        "backup_fields": {CONFLICT_HINTS: True},
    }
    for state in states():
        # The last voter is a witness, which never campaigns.
        is_witness = twist == "witness" and state.node == state.voters[-1]
        # With its double vote, one of two voters is a majority, but an answer may still wait for a reply.
        is_majority_alone = twist == "weighted_votes" and len(state.voters) == 2
        if is_witness or is_majority_alone:
            continue
        twisted = state._replace(facts={**state.facts, **by_twist.get(twist, {})})
        requests = (one for one in state.inputs if isinstance(one, RequestVote | AppendEntries))
        if twist == "witness" and state.voters[-1] in (state.vote, *(one.source for one in requests)):
            # The last voter campaigns or leads here, so a further voter is the witness.
            twisted = twisted._replace(configurations=cluster(len(state.voters) + 1))
        yield twisted


def specs(twist: str = "") -> tuple[Spec, ...]:
    """Return the specifications of all stages, for standard Raft or for a twist."""

    def spec(stage: str, method: str, states: Callable[[], Iterator[State]], judge: Any) -> Spec:
        return Spec(method, partial(_twisted, states, twist), judge, run_inputs, stage=stage, blames=BLAMES)

    return (
        *_require_implemented("elections"),
        spec("elections", "campaign", campaigns, judge_campaign),
        spec("elections", "on_vote_reply", partial(elections, rival=False), judge_winner),
        spec("elections", "become_follower", other_terms, judge_other_term),
        spec("elections", "grant_vote", vote_requests, judge_vote_request),
        spec("elections", "campaign", partial(timers, "campaign"), judge_timer),
        spec("elections", "grant_vote", partial(timers, "grant_vote"), judge_timer),
        spec("elections", "become_follower", partial(timers, "become_follower"), judge_timer),
        *_require_implemented("replication"),
        spec("replication", "on_append_entries", appends, judge_append),
        spec("replication", "on_append_entries", partial(timers, "on_append_entries"), judge_timer),
        spec("replication", "on_vote_reply", partial(elections, rival=True), judge_election),
        spec("replication", "campaign", later_campaigns, judge_campaign),
        spec("replication", "grant_vote", later_vote_requests, judge_vote_request),
        spec("replication", "send_append", new_leaders, judge_requests),
        spec("replication", "on_append_reply", repairs, judge_repair),
        spec("replication", "on_append_reply", late_replies, judge_late_reply),
        spec("replication", "on_append_reply", losses, judge_loss),
        spec("replication", "become_leader", second_terms, judge_second_term),
        *_require_implemented("commit"),
        spec("commit", "on_append_entries", leader_commits, judge_leader_commit),
        spec("commit", "advance_commit", replicas, judge_replicas),
        spec("commit", "advance_commit", deciding_replies, judge_deciding_replies),
        spec("restart", "grant_vote", restarts, judge_restart),
        spec("restart", "on_append_reply", replies_after_restart, judge_reply_after_restart),
    )
