"""The situations of Figure 2 into which the grader puts one node, by stage.

``Peers`` and its ``Wire`` judge every message, so most scripts only steer. A script's docstring is shown to
the student. Within a stage, a situation relies only on rules that come before it, so the first failure names
the right one.
"""

# ruff: noqa: D401, D205 (the docstring of a situation describes the situation)

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from inspect import getdoc
from itertools import pairwise, product, takewhile
from math import ceil, inf, isnan, nan
from typing import Any, NamedTuple

from raftkv.classroom.project.dialect import (
    EMPTY,
    Append,
    Log,
    Place,
    Reply,
    RequestVote,
    Sent,
    end_of,
    terms,
)
from raftkv.classroom.project.peers import PATIENCE_SECONDS, SILENT, Interrupted, Peers, Suspected
from raftkv.classroom.project.rules import Broken, Rule
from raftkv.classroom.spec.replication import append_requests

Script = Callable[..., Awaitable[None]]

FIGURE_7_LEADER = (1, 1, 1, 4, 4, 5, 5, 6, 6, 6)
FIGURE_7_FOLLOWERS = (
    (1, 1, 1, 4, 4, 5, 5, 6, 6),
    (1, 1, 1, 4),
    (1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6),
    (1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7),
    (1, 1, 1, 4, 4, 4, 4),
    (1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3),
)

LONG_LOG = 110
"""Entries in a log that is longer than the usual limits on a batch."""

MAX_BATCH_BYTES = 40_000
"""Limit on the entries of one message. Go's line scanner stops at 64 KiB."""


class Situation(NamedTuple):
    """A script for one new node in a cluster of ``size``, and the rule that it tests."""

    rule: Rule
    text: str
    script: Callable[[Peers], Awaitable[None]]
    size: int


VOTES: list[Situation] = []
LOG: list[Situation] = []
ELECTIONS: list[Situation] = []
LEADERS: list[Situation] = []
PERSISTENCE: list[Situation] = []


def situation(
    stage: list[Situation], rule: Rule, *variants: Any, sizes: Sequence[int] = (5,)
) -> Callable[[Script], Script]:
    """Return a decorator that adds a script to a stage, once for each variant and size."""

    def add(script: Script) -> Script:
        text = " ".join((getdoc(script) or "").split())
        scripts: list[Script] = [partial(script, variant=one) for one in variants] or [script]
        stage.extend(Situation(rule, text, one, size) for size in sizes for one in scripts)
        return script

    return add


# -------------------------------------------------------------------- RequestVote


@situation(VOTES, Rule.GRANT_VOTE)
async def _new_terms(peers: Peers) -> None:
    """Candidates with equal logs ask for n1's vote, each in a new term."""
    await peers.vote("n2")
    await peers.campaign()
    for candidate in ("n3", "n4", "n4"):
        await peers.vote(candidate)


@situation(VOTES, Rule.ONE_VOTE)
async def _second_candidate(peers: Peers) -> None:
    """n1 votes for n2. Others ask in the same term, before and after n2's first heartbeat."""
    term = await peers.vote("n2")
    for candidate in ("n3", "n2", "n4"):
        await peers.vote(candidate, term=term)
    await peers.append("n2", term, ())
    await peers.vote("n5", term=term)


@situation(VOTES, Rule.ONE_VOTE)
async def _rival_candidate(peers: Peers) -> None:
    """n1 is a candidate. Rivals ask for its vote in that term, before and after one of them wins."""
    term = await peers.campaign()
    await peers.vote("n2", term=term)
    await peers.append("n2", term, ())
    await peers.vote("n3", term=term)


@situation(VOTES, Rule.STALE_TERM)
async def _stale_candidate(peers: Peers) -> None:
    """A request for a vote arrives from an earlier term."""
    term = await peers.vote("n2")
    await peers.vote("n2", term=term - 1)
    await peers.vote("n3", term=term)
    term = await peers.load(())
    await peers.vote("n3", term=term - 1)


@situation(VOTES, Rule.UP_TO_DATE, (2, 2, 4, 4), (3,))
async def _every_last_entry(peers: Peers, variant: Sequence[int]) -> None:
    """Candidates with shorter and longer logs, and older and newer last terms, ask in new terms."""
    await peers.load(peers.make_log(*variant))
    await peers.campaign()
    last = end_of(peers.log)
    for term, index in product(range(last.term - 1, last.term + 2), range(1, last.index + 3)):
        await peers.vote(peers.random.choice(peers.others), Place(term, index))
    await peers.vote("n3", EMPTY)


@situation(VOTES, Rule.GRANT_VOTE)
async def _refusal_is_no_vote(peers: Peers) -> None:
    """n1 must refuse a candidate with an empty log. Then a better one asks in the same term."""
    await peers.load(peers.make_log(1, 1))
    await peers.vote("n4")
    await peers.campaign()
    await peers.vote("n4")
    await peers.vote("n3", term=await peers.vote("n2", EMPTY))


# -------------------------------------------------------------------- AppendEntries


@situation(LOG, Rule.LAST_ENTRY)
async def _append(peers: Peers) -> None:
    """A leader sends new entries in several batches."""
    term = peers.new_term()
    log = peers.make_log(1, 1, 2, term, term, term)
    for previous, end in pairwise((0, 0, 1, 4, 4, 6, 6)):
        await peers.append("n2", term, log[:end], previous)
    await peers.check_log(Rule.LAST_ENTRY)


@situation(LOG, Rule.STALE_TERM)
async def _stale_leader(peers: Peers) -> None:
    """A deposed leader sends a heartbeat and entries."""
    term = await peers.load(log := peers.make_log(1, 1))
    await peers.append("n3", term - 1, log, 2)
    await peers.append("n3", term - 1, peers.make_log(1, 1, term - 1), 2)
    await peers.append("n3", term - 1, peers.make_log(term - 1))
    await peers.check_log(Rule.STALE_TERM)


@situation(LOG, Rule.PREVIOUS_ENTRY)
async def _gap(peers: Peers) -> None:
    """A leader sends heartbeats and entries that begin beyond the end of n1's log."""
    log = peers.make_log(1, 1, 1, 1, 1, 1)
    await peers.append("n2", peers.new_term(), log[:2], 1)
    term = await peers.load(log[:2])
    for previous, end in ((3, 3), (3, 4), (5, 5), (4, 6)):
        await peers.append("n2", term, log[:end], previous)
    await peers.check_log(Rule.PREVIOUS_ENTRY)


@situation(LOG, Rule.PREVIOUS_ENTRY, *product((2, 4), (0, 1)))
async def _other_term(peers: Peers, variant: tuple[int, int]) -> None:
    """A new leader's previous entry has an index that n1 has, but another term."""
    other, new = variant
    await peers.load(peers.make_log(1, 3, 3))
    await peers.append("n3", peers.new_term(), peers.make_log(1, *[other] * (2 + new)), 3 - new)


@situation(LOG, Rule.CONFLICT, ((1, 2, 2, 2, 2), (1, 3), 1), ((1, 1, 3, 3), (1, 1, 2), 0))
async def _conflict(peers: Peers, variant: tuple[Sequence[int], Sequence[int], int]) -> None:
    """A new leader's entries conflict with the middle of n1's log."""
    old, new, previous = variant
    await peers.load(peers.make_log(*old))
    await peers.append("n3", peers.new_term(), peers.make_log(*new), previous)
    await peers.check_log(Rule.CONFLICT)


@situation(LOG, Rule.KEEP_ENTRIES, (2, 2), (1, 2), (2, 4))
async def _late_request(peers: Peers, variant: tuple[int, int]) -> None:
    """n1 acknowledges four entries. Then an earlier request of the same leader arrives late."""
    term, (previous, end) = peers.new_term(), variant
    log = peers.make_log(term, term, term, term)
    await peers.append("n2", term, log)
    peers.post("n2", Append(term, end_of(log[:previous]), log[previous:end]))
    await peers.check_log(Rule.KEEP_ENTRIES)


async def _repair(peers: Peers, leader: str, log: Log, commit: int = 0, step: int = 1) -> None:
    """As a new leader, back up until the logs match, and then send the rest of ``log``."""
    term = peers.new_term()
    log = peers.make_log(term, after=log)
    previous = len(log) - 1
    while not await peers.append(leader, term, log, previous, commit):
        previous = max(0, previous - step)


@situation(LOG, Rule.CONFLICT, *FIGURE_7_FOLLOWERS[2:])
async def _figure_7_follower(peers: Peers, variant: Sequence[int]) -> None:
    """n1 is one of the followers of Figure 7, and the leader backs up until their logs match."""
    await peers.load(peers.make_log(*variant))
    await _repair(peers, "n3", peers.make_log(*FIGURE_7_LEADER))
    await peers.check_log(Rule.CONFLICT)


@situation(LOG, Rule.CONFLICT)
async def _every_small_case(peers: Peers) -> None:
    """For every two short logs, n1 gets one of them, and then each request from a leader with the other."""
    for theirs, own, request in append_requests(3, (2, 3)):
        peers.transcript.clear()
        base = peers.new_term()  # so that these logs conflict with the last ones from their first entry on
        await peers.load(old := peers.make_log(*(base + term for term in own)))
        log = peers.make_log(*(base + term for term in theirs))[: request.prev_index + len(request.entries)]
        if await peers.append("n3", peers.new_term(), log, request.prev_index):
            with peers.blaming(Rule.KEEP_ENTRIES if peers.log == old else Rule.CONFLICT, Rule.PREVIOUS_ENTRY):
                for known in (peers.log, old):
                    await peers.append("n4", peers.new_term(), known, len(known))


async def _check_state(peers: Peers, rule: Rule) -> None:
    """Make the node leader, and read every key that an entry from the grader writes."""
    log = peers.log
    await peers.elect()
    await peers.serve(peers.new_write())
    for value in peers.used_values():
        expected = value if any(one.holds(value) for one in log) else None
        reply = await peers.serve({"type": "read", "key": value})
        if (found := reply.get("value") if reply["type"] == "read_ok" else None) != expected:
            fate = "is committed" if expected else "was never committed"
            text = f"{peers.name} read key {value} as {found or 'missing'}, but the write to that key {fate}"
            raise Broken(rule, text, peers.played_requests() + peers.transcript[-1:])


@situation(LOG, Rule.APPLY)
async def _apply(peers: Peers) -> None:
    """n1 gets three writes as a follower, and learns that two are committed. Later it leads."""
    term = peers.new_term()
    await peers.append("n2", term, peers.make_log(term, term, term), 0, 2)
    await _check_state(peers, Rule.APPLY)


@situation(LOG, Rule.APPLY)
async def _apply_only_committed(peers: Peers) -> None:
    """n1 gets writes that are never committed, and the next leader replaces them. Later n1 leads."""
    await peers.load(peers.make_log(1, 1, 1))
    await _repair(peers, "n3", peers.log[:1])
    await _check_state(peers, Rule.APPLY)


@situation(LOG, Rule.FOLLOWER_COMMIT)
async def _learn_commit(peers: Peers) -> None:
    """A heartbeat tells n1 that its log is committed. Then n1 leads, but cannot commit anything itself."""
    term = peers.new_term()
    await peers.append("n2", term, log := peers.make_log(term, term))
    await peers.append("n2", term, log, 2, 2)
    await peers.elect(len(log))
    peers.let(inf, "n2")
    for _ in range(3):
        await peers.settle()
        if any(one.commit >= 2 for one in peers.own_appends()):
            return
    index = peers.dialect.number(2)
    text = f"{peers.name} received a leader_commit of {index}, but now sends a lower one"
    raise Suspected(Rule.FOLLOWER_COMMIT, text)


@situation(LOG, Rule.FOLLOWER_COMMIT, (1, 1), (1, 2), (4, 4))
async def _commit_beyond_match(peers: Peers, variant: tuple[int, int]) -> None:
    """n1 has stale entries, and a request that does not replace them has a high leader_commit. The next
    request replaces them. Later n1 leads.
    """
    previous, end = variant
    await peers.load(peers.make_log(1, 1, 1, 1))
    term = peers.new_term()
    log = peers.make_log(1, 1, term, term, term)
    await peers.append("n3", term, log[:end], previous, 5)
    await peers.append("n3", term, log, 2, 5)
    await _check_state(peers, Rule.FOLLOWER_COMMIT)


@situation(LOG, Rule.CONFLICT)
async def _random_leaders(peers: Peers) -> None:
    """Leaders with random logs follow each other, and candidates ask for votes in between."""
    random, logs = peers.random, [peers.log]
    for _ in range(12):
        log = random.choice(logs)
        await _repair(peers, random.choice(peers.others), log, step=random.randint(1, 3))
        term, log = peers.term, peers.log
        longer = peers.make_log(*[term] * random.randrange(3), after=log)
        await peers.append(peers.wire.leaders[term].first.src, term, longer, random.randint(0, len(log)))
        logs += [longer, longer[: random.randint(0, len(longer))]]
        await peers.vote(random.choice(peers.others), end_of(random.choice(logs)), peers.new_term())
    await peers.check_log(Rule.CONFLICT)


# -------------------------------------------------------------------- candidates


@situation(ELECTIONS, Rule.ELECTION_TIMEOUT)
async def _split_vote(peers: Peers) -> None:
    """n1's leader falls silent, and nobody answers n1's requests for votes."""
    await peers.load(peers.make_log(1, 2, 2))
    for _ in range(2):
        await peers.check_log(Rule.LAST_ENTRY)


@situation(ELECTIONS, Rule.WIN_ELECTION, sizes=(3, 4, 5))
async def _win(peers: Peers) -> None:
    """Just enough peers vote for n1, and the others are silent. Then a rival asks in the same term."""
    term = await peers.elect()
    await peers.vote(peers.others[-1], term=term)


@situation(ELECTIONS, Rule.MAJORITY_VOTES, sizes=(4, 5))
async def _too_few_votes(peers: Peers) -> None:
    """One peer votes for n1, and the others refuse."""
    term = await peers.campaign()
    peers.grant(term, "n2")
    peers.grant(term, *peers.others[1:], ok=False)
    await peers.settle()


@situation(ELECTIONS, Rule.MAJORITY_VOTES)
async def _duplicated_vote(peers: Peers) -> None:
    """One peer votes for n1, and the network delivers its reply three times."""
    peers.grant(await peers.campaign(), "n2", "n2", "n2")
    await peers.settle()


@situation(ELECTIONS, Rule.MAJORITY_VOTES)
async def _votes_of_two_terms(peers: Peers) -> None:
    """One peer votes for n1 in one election, and another in the next."""
    for voter in ("n2", "n3"):
        peers.grant(await peers.campaign(), voter)
        await peers.catch_up()
    await peers.settle()


@situation(ELECTIONS, Rule.MAJORITY_VOTES, "candidate", "follower")
async def _late_votes(peers: Peers, variant: str) -> None:
    """The votes of n1's election arrive when n1 is already in a later term."""
    term = await peers.campaign()
    await (peers.campaign() if variant == "candidate" else peers.load(()))
    peers.grant(term, *peers.others)
    await peers.settle()


@situation(ELECTIONS, Rule.CANDIDATE_YIELDS)
async def _rival_wins(peers: Peers) -> None:
    """n1 is a candidate, and hears from a leader of the same term. Later votes must not count."""
    term = await peers.campaign()
    with peers.blaming(Rule.CANDIDATE_YIELDS, Rule.ELECTION_SAFETY):
        await peers.append("n2", term, ())
        peers.grant(term, "n3", "n4")
        await peers.settle()


@situation(ELECTIONS, Rule.STALE_TERM)
async def _stale_leader_and_candidate(peers: Peers) -> None:
    """n1 is a candidate, hears from the leader of an earlier term, and then gets a majority of the votes."""
    old = await peers.load(())
    term = await peers.campaign()
    peers.post("n2", Append(old, EMPTY))  # if the node ignores it, a wait would outlast the election
    peers.grant(term, "n3", "n4")
    await peers.settle()
    if term not in peers.wire.leaders:
        raise Suspected(Rule.STALE_TERM, f"{peers.name} gave up its election in term {term}")


async def _check_term(peers: Peers, term: int) -> None:
    """Check that the node has moved to a term that it has received, and that its election timer runs."""
    await peers.settle()
    await peers.catch_up()
    if peers.term < term:
        raise Suspected(Rule.HIGHER_TERM, f"{peers.name} received term {term}, but is in term {peers.term}")
    await peers.campaign()


@situation(ELECTIONS, Rule.HIGHER_TERM)
async def _refused_with_higher_term(peers: Peers) -> None:
    """n1 is a candidate, and a peer's refusal has a higher term."""
    term = await peers.campaign()
    peers.grant(term, "n2", ok=False, reply_term=(higher := peers.new_term()))
    with suppress(Interrupted):
        await _check_term(peers, higher)


async def _measure_timeout(peers: Peers) -> float:
    """Return the shortest of a few election timeouts. A slow machine makes it too long, never too short."""
    seconds: list[float] = []
    exact = 0
    while exact < 2 and len(seconds) < 5:
        begun, term = peers.clock(), await peers.load(peers.log)
        delay = peers.clock() - begun
        delay += (await peers.watch(lambda: peers.term > term, peers.program.timeout))[-1]  # noqa: B023
        if peers.term == term:
            raise Broken(
                Rule.ELECTION_TIMEOUT, f"{peers.name} started no election after term {term}", (), "progress"
            )
        seconds.append(peers.clock() - begun)
        exact += delay < seconds[-1] / 5
    return min(seconds)


async def _repeat(
    peers: Peers, send: Callable[[], Sent], interval: float, seconds: float, *, must_grant: bool = False
) -> float | None:
    """Repeat a request for some time, and return None unless the node starts an election.

    Otherwise return the time since the last request that it answered before that. This is never too short.
    """
    elections, answered = len(peers.campaigns), -inf

    def has_reacted(request: Sent | None = None) -> bool:
        return len(peers.campaigns) > elections or bool(request and peers.reply_to(request))

    for _ in range(ceil(seconds / interval)):
        begun, request = peers.clock(), send()
        await peers.wait(has_reacted, interval)
        await peers.wait(partial(has_reacted, request), PATIENCE_SECONDS)
        reply = peers.reply_to(request)
        if must_grant and not (reply and isinstance(reply.rpc, Reply) and reply.rpc.ok):
            reply = None
        if len(peers.campaigns) > elections:
            is_earlier = reply and reply.rpc and reply.rpc.term < max(peers.campaigns)
            return peers.clock() - (begun if is_earlier else answered)
        answered = begun if reply else answered
    return None


@situation(ELECTIONS, Rule.GRANT_VOTE)
async def _vote_after_stepping_down(peers: Peers) -> None:
    """n1 is a candidate, and learns of a higher term from a refusal. Then a candidate of that term asks."""
    peers.grant(await peers.campaign(), "n2", ok=False, reply_term=(term := peers.new_term()))
    await peers.catch_up()
    await peers.vote("n2", term=term)


@situation(ELECTIONS, Rule.ELECTION_TIMER, "heartbeats", "heartbeats that do not match its log", "votes")
async def _timer_is_reset(peers: Peers, variant: str) -> None:
    """n1 keeps hearing from its leader, or keeps granting votes."""
    timeout = await _measure_timeout(peers)
    term = await peers.vote("n2")
    previous = EMPTY if variant == "heartbeats" else Place(term, 3)

    def send() -> Sent:
        rpc = RequestVote(peers.new_term(), previous) if variant == "votes" else Append(term, previous)
        return peers.post("n2", rpc)

    interval = min(timeout / 5, 0.04)
    if (
        seconds := await _repeat(peers, send, interval, 2.5 * timeout, must_grant=variant == "votes")
    ) is None:
        return
    if seconds < 2 * interval:
        text = f"{peers.name} answered {variant}, but started an election {seconds:.2f} s after the last"
        raise Suspected(Rule.ELECTION_TIMER, f"{text}; its election timeout is about {timeout:.2f} s")
    if not peers.is_last_attempt:
        raise Interrupted("a request was late")


@situation(ELECTIONS, Rule.ELECTION_TIMER, "a deposed leader", "a candidate that it refuses")
async def _timer_is_not_reset(peers: Peers, variant: str) -> None:
    """n1 has no leader, but keeps getting requests that it must refuse."""
    await peers.load(peers.make_log(1))
    timeout = await _measure_timeout(peers)
    term = await peers.vote("n3", EMPTY)
    rpc = Append(term - 1, EMPTY) if variant == "a deposed leader" else RequestVote(term, EMPTY)
    seconds = await _repeat(peers, partial(peers.post, "n3", rpc), timeout / 5, 8 * timeout)
    if seconds is None:
        text = f"{peers.name} starts no election while it hears from {variant}"
        raise Suspected(
            Rule.ELECTION_TIMER, f"{text}; it usually does after {timeout:.2f} s", check="progress"
        )
    if 0.4 * timeout < seconds < inf and not peers.is_last_attempt:
        raise Interrupted("a request was late")


async def _time_of_election(peers: Peers) -> float:
    """Wait for an election and return its time, or NaN if the grader was too busy to know that exactly."""
    term = peers.term
    steps = await peers.watch(lambda: peers.term > term, peers.program.timeout)
    if peers.term == term:
        raise Broken(
            Rule.ELECTION_TIMEOUT, f"{peers.name} started no election after term {term}", check="progress"
        )
    return peers.clock() if steps[-1] < 0.012 else nan


def _most_common(seconds: Sequence[float]) -> list[float]:
    """Return the largest group of nearly equal times."""
    groups = ([one for one in seconds if low <= one <= low * 1.05 + 0.005] for low in seconds)
    return max(groups, key=len, default=[])


@situation(ELECTIONS, Rule.RANDOM_TIMEOUT)
async def _random_timeouts(peers: Peers) -> None:
    """Each of five nodes is alone, and starts one election after another."""
    gaps: list[float] = []
    for name in peers.nodes * 4:
        await peers.start(name)
        now = await _time_of_election(peers)
        for _ in range(6):
            before, now = now, await _time_of_election(peers)
            gaps += [] if isnan(now - before) else [now - before]
            usual = _most_common(gaps)
            others = [one for one in gaps if one not in usual]
            if len(others) > 5 or len(_most_common(others)) > 2:  # a coarse tick leaves only a few values
                return
        if len(gaps) >= 30:
            text = (
                f"{len(usual)} of {len(gaps)} election timeouts took {min(usual):.3f} to {max(usual):.3f} s"
            )
            raise Broken(Rule.RANDOM_TIMEOUT, text, ["only the times of the messages matter"], "progress")
    peers.was_tested = False
    peers.remarks.append("The machine was too busy to measure whether the election timeouts are random.")


# -------------------------------------------------------------------- leaders


async def _lead(peers: Peers) -> int:
    """Elect the node and commit a write. After that, the peers acknowledge no new entry. Return the term."""
    term = await peers.elect()
    await peers.serve(peers.new_write())
    known = None
    while known != peers.log:  # the write may have been sent more than once
        known = peers.log
        await peers.settle()
    await _replicated(peers, Rule.REPLICATE)
    peers.let(len(peers.log), *peers.others)
    return term


async def _replicated(peers: Peers, rule: Rule) -> None:
    """Wait until every peer has the leader's log."""

    def behind() -> list[str]:
        return [peer for peer, log in peers.logs.items() if end_of(log) != end_of(peers.log)]

    try:
        await peers.expect(lambda: not behind(), rule, "replicate its log")
    except Broken as error:
        if error.check != "progress":
            raise
        peer = behind()[0]
        text = f"{error}: it has [{terms(peers.log)}], and {peer} still has [{terms(peers.logs[peer])}]"
        raise Broken(rule, text, peers.exchanged_with(peer), "progress") from None


@situation(LEADERS, Rule.HEARTBEATS)
async def _heartbeats(peers: Peers) -> None:
    """n1 is elected. It gets no requests, and its followers answer at once."""
    timeout = await _measure_timeout(peers)
    term = await peers.elect()
    stall = max(await peers.watch(lambda: peers.term > term, 2.5 * timeout))
    if (fewest := min(peers.appends[one] for one in peers.others)) > 2 and peers.term == term:
        return
    if stall >= timeout / 2:
        raise Interrupted("the grader was late")
    if peers.term > term:
        raise Suspected(Rule.HEARTBEATS, f"{peers.name} left term {term} while it led", check="progress")
    text = f"{peers.name} sent a follower {fewest} append_entries in {2.5 * timeout:.2f} s"
    raise Suspected(
        Rule.HEARTBEATS, f"{text}; its election timeout is about {timeout:.2f} s", check="progress"
    )


@situation(LEADERS, Rule.COMMIT, sizes=(3, 4, 5))
async def _commit(peers: Peers) -> None:
    """n1 leads and gets a write. Just enough followers answer, and the others are silent."""
    await peers.elect(SILENT)
    peers.let(inf, *peers.others[-(len(peers.nodes) // 2) :])
    await peers.serve(peers.new_write())
    await peers.expect(
        lambda: len(peers.wire.committed) >= len(peers.log), Rule.COMMIT, "send the new leader_commit"
    )


@situation(LEADERS, Rule.REPLICATE)
async def _lost_requests(peers: Peers) -> None:
    """n1 leads, and its first requests with a new entry are lost."""
    await _lead(peers)
    index = await peers.propose()
    for peer in peers.others:
        await peers.held_for(peer, index)
    peers.held.clear()
    peers.let(inf, *peers.others)
    await _replicated(peers, Rule.REPLICATE)


@situation(LEADERS, Rule.COMMIT_MAJORITY, 1, 3, sizes=(4, 5))
async def _minority(peers: Peers, variant: int) -> None:
    """n1 leads and gets a write. Only n2 acknowledges it, and that reply may arrive several times."""
    await _lead(peers)
    request = await peers.held_for("n2", await peers.propose())
    for _ in range(variant):
        peers.answer(request)
    peers.let(inf, "n2")
    await peers.settle()


@situation(LEADERS, Rule.COMMIT_MAJORITY)
async def _late_successes(peers: Peers) -> None:
    """n1 leads. The replies for one write arrive, twice, after n1 has sent a second write."""
    await _lead(peers)
    peers.let(inf, "n5")
    first = await peers.propose()
    requests = [await peers.held_for(peer, first) for peer in ("n2", "n3")]
    await peers.propose()
    peers.let(first, "n2", "n3")
    for request in requests * 2:
        peers.answer(request)
    await peers.settle()
    peers.let(inf, *peers.others)
    await _replicated(peers, Rule.REPLICATE)


@situation(LEADERS, Rule.BACK_UP, sizes=(7,))
async def _figure_7(peers: Peers) -> None:
    """n1 is the leader of Figure 7, and its followers have the logs (a) to (f)."""
    await peers.load(peers.make_log(*FIGURE_7_LEADER))
    await peers.elect(logs=[peers.make_log(*one) for one in FIGURE_7_FOLLOWERS])
    await peers.serve(peers.new_write(), Rule.BACK_UP)
    await _replicated(peers, Rule.BACK_UP)


@situation(LEADERS, Rule.BACK_UP)
async def _repeated_refusals(peers: Peers) -> None:
    """n1 leads, and n2 has an empty log. Its refusal arrives many times, also after its later replies."""
    await peers.load(log := peers.make_log(1, 1))
    await peers.elect(SILENT, [(), log, log, log])
    peers.let(inf, "n3", "n4", "n5")
    request = await peers.held_for("n2")
    assert isinstance(request.rpc, Append)
    refusals = [peers.dialect.reply(request, Reply(request.rpc.term, ok=False))] * 6
    for _ in range(2):
        for refusal in refusals if request.rpc.previous.index else ():
            peers.send(refusal)
        peers.let(inf, "n2")
        await peers.serve(peers.new_write())
        await _replicated(peers, Rule.BACK_UP)


@situation(LEADERS, Rule.COMMIT_OWN_TERM, *product((2, LONG_LOG), (False, True)))
async def _figure_8(peers: Peers, variant: tuple[int, bool]) -> None:
    """Figure 8: n1 leads, and a majority acknowledges entries of an earlier term, but none of n1's term."""
    length, has_write = variant
    await peers.load(log := peers.make_log(*[2] * min(length, _batch(peers))))
    await peers.elect(SILENT, [()] * len(peers.others))
    deadline = peers.clock() + peers.program.timeout / 3
    requests: dict[str, Sent] = {}
    with suppress(Interrupted):  # a leader may step down if nobody accepts its entries
        while len(requests) < 2 and peers.clock() < deadline:
            for peer in [one for one in ("n2", "n3") if one not in requests]:
                request = await peers.held_for(peer)
                rpc = request.rpc
                assert isinstance(rpc, Append)
                if rpc.entries and rpc.end <= len(log):
                    requests[peer], peers.logs[peer] = request, log[: rpc.previous.index]
                elif not rpc.previous.index and rpc.entries:
                    return  # it always sends an entry of its own term too, which is just as safe
                else:
                    peers.answer(request)
        if has_write:
            peers.call(peers.new_write())
            await peers.catch_up()
        for request in requests.values():
            peers.answer(request)
        peers.let(len(log), "n2", "n3")
        await peers.settle()


@situation(LEADERS, Rule.FRESH_READ)
async def _read_after_election(peers: Peers) -> None:
    """n1 has a write that the last leader may have committed. n1 is elected and gets a read at once."""
    await peers.load(log := peers.make_log(1))
    value = next(one for one in peers.dialect.writes if log[0].holds(one))
    await peers.elect(len(log))
    call = peers.call({"type": "read", "key": value})
    await peers.settle()
    reply = call.reply or {"type": "error", "code": 0}
    if reply.get("value") != value if reply["type"] == "read_ok" else reply.get("code") == 20:
        raise Broken(
            Rule.FRESH_READ, f"{peers.name} read key {value} as missing, but its log has a write to it"
        )


@situation(LEADERS, Rule.FRESH_READ)
async def _read_when_cut_off(peers: Peers) -> None:
    """n1 leads, and hears nothing for longer than an election takes. It gets a read, and then old replies."""
    timeout = await _measure_timeout(peers)
    await _lead(peers)
    peers.let(SILENT, *peers.others)
    await peers.wait(lambda: len(peers.held) >= len(peers.others), timeout)
    old, term = list(peers.held), peers.term
    if await peers.wait(lambda: peers.term > term, 2 * timeout):
        return
    call = peers.call({"type": "read", "key": peers.new_write()["key"]})
    with suppress(Interrupted):
        await peers.catch_up()
        for request in old:
            peers.answer(request)
        await peers.settle()
    if call.reply and (call.reply["type"] == "read_ok" or call.reply.get("code") == 20):
        text = (
            f"{peers.name} answered a read, but no peer had answered any request of the last {timeout:.1f} s"
        )
        raise Broken(Rule.FRESH_READ, text)


@situation(LEADERS, Rule.HIGHER_TERM, "reply", "append_entries", "request_vote")
async def _deposed(peers: Peers, variant: str) -> None:
    """n1 leads, and gets a message with a higher term."""
    await _lead(peers)
    peers.let(SILENT, "n2")
    request = await peers.held_for("n2")
    term = peers.new_term()
    with peers.blaming(Rule.HIGHER_TERM, Rule.MAJORITY_VOTES, Rule.ELECTION_SAFETY), suppress(Interrupted):
        if variant == "reply":
            peers.send(peers.dialect.reply(request, Reply(term, ok=False)))
        elif variant == "append_entries":
            await peers.append("n2", term, peers.log, len(peers.log))
        else:
            await peers.vote("n2", Place(term - 1, len(peers.log) + 1), term)
            if peers.term < term:  # a leader may disregard it (§6)
                return
        await _check_term(peers, term)


@situation(LEADERS, Rule.CLIENT_REPLY, "replaces", "commits")
async def _pending_write(peers: Peers, variant: str) -> None:
    """n1 is deposed while a write is pending. The next leader replaces or commits it. Later n1 leads."""
    await _lead(peers)
    index = await peers.propose()
    term = peers.new_term()
    log = peers.make_log(term, after=peers.log[: index - (variant == "replaces")])
    await peers.append("n2", term, log, index - 1, len(log))
    await peers.elect()
    await peers.serve(peers.new_write())
    peers.check_refusals()


@situation(LEADERS, Rule.COMMIT_MAJORITY, "in time", "late")
async def _earlier_leadership(peers: Peers, variant: str) -> None:
    """n2 acknowledges entries that a later leader replaces. When n1 leads again, only n3 answers it, but
    n2's old reply may arrive only now.
    """
    await _lead(peers)
    kept = peers.log
    peers.let(inf, "n2")
    for _ in range(4):
        last = await peers.propose()
    peers.let(last, "n2")
    request = await peers.held_for("n2", await peers.propose())
    if variant == "in time":
        peers.answer(request)
    await peers.catch_up()
    await _repair(peers, "n5", kept)
    await peers.elect(len(peers.log))
    peers.let(SILENT, "n2")
    peers.let(inf, "n3")
    peers.call(peers.new_write())
    await peers.catch_up()
    if variant == "late" and request.rpc:
        peers.send(
            peers.dialect.reply(request, Reply(request.rpc.term, ok=True), Place(request.rpc.term, last + 1))
        )
    await peers.settle()


# -------------------------------------------------------------------- persistent state


def _batch(peers: Peers) -> int:
    """Return how many entries fit into one message."""
    return MAX_BATCH_BYTES // max(len(str(one.fields)) for one in peers.dialect.writes.values())


def _rounds(peers: Peers) -> Iterator[int]:
    """Count the kills of a situation. A node that saves just after it replies often beats the kill."""
    deadline = peers.clock() + 5
    return takewhile(lambda number: number < 8 or peers.clock() < deadline, range(16))


async def _grow(peers: Peers, *, kill: bool = False) -> None:
    """Send many entries. Saving them takes a while, so a kill gets between an early reply and the save."""
    term = peers.new_term()
    log = peers.make_log(*[term] * min(150, _batch(peers)), after=peers.log)
    await peers.append("n2", term, log, len(peers.log), kill=kill)


@situation(PERSISTENCE, Rule.PERSIST_TERM)
async def _saved_term(peers: Peers) -> None:
    """n1 is killed right after its first reply in a new term, be that a success or a refusal."""
    await peers.load(log := peers.make_log(1))
    for sent in (log, peers.make_log(1, 1, 1), None):
        if sent:
            await peers.append("n2", peers.new_term(), sent, len(sent), kill=True)
        else:
            await peers.campaign()
            await peers.vote("n3", EMPTY, kill=True)
        await peers.restart()
        await peers.campaign()
        if min(peers.campaigns) <= peers.wire.promised(peers.name):
            text = f"{peers.name} replied in term {peers.wire.promised(peers.name)} before the restart"
            raise Broken(Rule.PERSIST_TERM, f"{text}, but campaigns for term {min(peers.campaigns)} after it")
        if not sent:
            return
        await peers.load(log)


@situation(PERSISTENCE, Rule.PERSIST_LOG)
async def _saved_log(peers: Peers) -> None:
    """n1 is killed right after it has acknowledged entries."""
    await peers.load(peers.make_log(1))
    await peers.check_log(Rule.LAST_ENTRY)
    for _ in _rounds(peers):
        await _grow(peers, kill=True)
        await peers.restart()
        with peers.blaming(Rule.PERSIST_LOG, Rule.PREVIOUS_ENTRY):
            await peers.append("n3", peers.new_term(), peers.log, len(peers.log))
        peers.transcript.clear()
    await peers.check_log(Rule.PERSIST_LOG)


@situation(PERSISTENCE, Rule.PERSIST_LOG, 1, 3)
async def _saved_conflict(peers: Peers, variant: int) -> None:
    """A leader replaces some of n1's entries, and n1 is killed right after its reply."""
    for kill in (False, True):
        kept = peers.log
        old, new = peers.new_term(), peers.new_term()
        await peers.append("n2", new, peers.make_log(old, old, old, old, after=kept), len(kept))
        log = peers.make_log(old, *[new + 1] * variant, after=kept)
        await peers.append("n3", term := peers.new_term(), log[: len(kept) + 1], len(kept) + 1)
        await peers.append("n3", term, log, len(kept) + 1, kill=kill)
        if kill:
            await peers.restart()
        await peers.check_log(Rule.PERSIST_LOG if kill else Rule.CONFLICT)


@situation(PERSISTENCE, Rule.PERSIST_VOTE, "in a new term", "in a known term", "for itself")
async def _saved_vote(peers: Peers, variant: str) -> None:
    """n1 votes, and is killed right after its reply. Then another candidate asks in that term."""
    for _ in _rounds(peers) if variant == "in a new term" else range(1):
        await _grow(peers)
    term = await peers.vote("n4", term=peers.new_term())
    is_sticky = peers.wire.vote_of(peers.name, term) is None  # it votes only after a timeout (§6)
    for kill in map(bool, _rounds(peers) if variant == "in a new term" else range(3)):
        term = await peers.campaign() if variant != "in a new term" or is_sticky else 0
        if variant != "for itself":
            term = await peers.vote("n4", EMPTY) if variant == "in a known term" else peers.new_term()
        await peers.vote("n2", term=term, kill=kill)
        if not kill:
            await peers.vote("n3", term=term)
            continue
        await peers.restart()
        with (
            peers.blaming(Rule.PERSIST_VOTE, Rule.ONE_VOTE),
            suppress(Interrupted),
        ):  # it may campaign at once
            await peers.vote("n3", Place(term - 1, len(peers.log) + 1), term)


@situation(PERSISTENCE, Rule.PERSIST_LOG)
async def _saved_as_leader(peers: Peers) -> None:
    """n1 commits a write as the leader, with a bare majority, and is killed and started twice."""
    await peers.load(peers.make_log(1, 1))
    await peers.elect(SILENT)
    peers.let(inf, "n2", "n3")
    await peers.serve(write := peers.new_write())
    await peers.restart()
    await peers.restart()
    request = peers.campaigns[await peers.campaign()]["n2"].rpc
    assert isinstance(request, RequestVote)
    index = next(index for index, one in enumerate(peers.log, 1) if one.holds(write["value"]))
    if request.last < end_of(peers.log[:index]):
        entry = peers.dialect.name(end_of(peers.log[:index]))
        raise Broken(
            Rule.PERSIST_LOG, f"{peers.name} committed {entry}, but its log ends before it after a restart"
        )


@situation(PERSISTENCE, Rule.APPLY)
async def _state_after_restart(peers: Peers) -> None:
    """n1 learns that its writes are committed, and is killed. After the restart it leads."""
    term = peers.new_term()
    await peers.append("n2", term, peers.make_log(term, term, term), 0, 3)
    await peers.append("n2", term, peers.make_log(term, term, term, term), 3, 3)
    await peers.restart()
    await _check_state(peers, Rule.APPLY)
