"""Stage 9: a node campaigns, and runs its election timer."""

from collections.abc import Callable, Sequence
from functools import partial
from math import ceil, inf, isnan, nan

from raftkv.classroom.project.peers import PATIENCE_SECONDS, Interrupted, Peers, Suspected
from raftkv.classroom.project.situations import Situation, candidate_orders, situation
from raftkv.classroom.project.situations.steps import measure_timeout
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import (
    EMPTY,
    Append,
    Place,
    Reply,
    RequestVote,
    Sent,
)
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule

MAX_EXACT_STEP_SECONDS = 0.012
"""The time of an election counts as exact if the step of waiting in which it began was shorter than this."""

MIN_TIMEOUT_SAMPLES = 30
"""A node's election timeouts count as fixed if so many measurements show no spread."""

SITUATIONS: list[Situation] = []


@situation(SITUATIONS, Rule.ELECTION_TIMEOUT)
async def _split_vote(peers: Peers) -> None:
    """n1's leader falls silent, and nobody answers n1's requests for votes."""
    await peers.load(await peers.make_log(1, 2, 2))
    for _ in range(2):
        await peers.check_log(Rule.LAST_ENTRY)


SITUATIONS += candidate_orders.situations()


@situation(SITUATIONS, Rule.ONE_VOTE)
async def _rival_after_victory(peers: Peers) -> None:
    """n1 wins an election. Then a rival asks for its vote in the same term."""
    term = await peers.elect()
    await peers.vote(peers.others[-1], term=term)


async def _repeat(
    peers: Peers, send: Callable[[], Sent], interval: float, seconds: float, *, must_grant: bool = False
) -> float | None:
    """Send a request every ``interval`` for ``seconds``, and stop if the node starts an election.

    Return None if it starts none. Otherwise return an upper bound on the time from the last request that it
    answered to the election, or inf if it answered none. With ``must_grant``, a refusal is not an answer.
    """
    elections = len(peers.campaigns)
    last_answered_at = -inf

    def has_reacted(request: Sent | None = None) -> bool:
        return len(peers.campaigns) > elections or bool(request and peers.reply_to(request))

    for _ in range(ceil(seconds / interval)):
        sent_at = peers.clock()
        request = send()
        await peers.wait(has_reacted, interval)  # only an election ends this wait early
        await peers.wait(partial(has_reacted, request), PATIENCE_SECONDS)  # the reply may be late
        reply = peers.reply_to(request)
        is_granted = reply and isinstance(reply.rpc, Reply) and reply.rpc.ok
        if must_grant and not is_granted:
            reply = None
        if len(peers.campaigns) > elections:
            replied_before_election = reply and reply.rpc and reply.rpc.term < max(peers.campaigns)
            return peers.clock() - (sent_at if replied_before_election else last_answered_at)
        if reply:
            last_answered_at = sent_at
    return None


@situation(SITUATIONS, Rule.GRANT_VOTE)
async def _vote_after_stepping_down(peers: Peers) -> None:
    """n1 is a candidate, and learns of a higher term from a refusal. Then a candidate of that term asks."""
    own_term = await peers.campaign()
    term = peers.new_term()
    peers.send(peers.ballot(own_term, "n2", ok=False, reply_term=term))
    await peers.catch_up()
    await peers.vote("n2", term=term)


RIVAL, MISMATCH = "heartbeats of a rival that won its election", "heartbeats that do not match its log"


@situation(SITUATIONS, Rule.CANDIDATE_YIELDS, RIVAL)
@situation(SITUATIONS, Rule.ELECTION_TIMER, "heartbeats", MISMATCH, "votes")
async def _timer_is_reset(peers: Peers, variant: str) -> None:
    """n1 keeps hearing from its leader, or keeps granting votes."""
    timeout = await measure_timeout(peers)
    if variant == RIVAL:
        rule = Rule.CANDIDATE_YIELDS
        term = await peers.campaign()
    else:
        rule = Rule.ELECTION_TIMER
        term = await peers.vote("n2")
    # n1's log is empty, so index 3 is a mismatch for a heartbeat, and a better log for a candidate.
    previous = EMPTY if variant in ("heartbeats", RIVAL) else Place(term, index=3)

    def send() -> Sent:
        rpc = RequestVote(peers.new_term(), previous) if variant == "votes" else Append(term, previous)
        return peers.post("n2", rpc)

    # Send several requests per timeout, for long enough that a timer which is not reset must expire.
    interval = min(timeout / 5, 0.04)
    seconds = await _repeat(peers, send, interval, 2.5 * timeout, must_grant=variant == "votes")
    if seconds is None:  # no election began; otherwise it is the time since the last answered request
        return
    if seconds < 2 * interval:  # otherwise the grader's own delay may have let the timer expire
        text = f"{peers.name} answered {variant}, but started an election {seconds:.2f} s after the last"
        raise Suspected(rule, f"{text}; its election timeout is about {timeout:.2f} s")
    if not peers.is_last_attempt:
        raise Interrupted("a request was late")


@situation(SITUATIONS, Rule.ELECTION_TIMER, "a deposed leader", "a candidate that it refuses")
async def _timer_is_not_reset(peers: Peers, variant: str) -> None:
    """n1 has no leader, but keeps getting requests that it must refuse."""
    await peers.load(await peers.make_log(1))
    timeout = await measure_timeout(peers)
    term = await peers.vote("n3", EMPTY)  # a candidate with an empty log, which n1 must refuse
    rpc = Append(term - 1, EMPTY) if variant == "a deposed leader" else RequestVote(term, EMPTY)
    # ``seconds`` is the time from the last answered request to an election, or None if none began.
    seconds = await _repeat(peers, partial(peers.post, "n3", rpc), interval=timeout / 5, seconds=8 * timeout)
    if seconds is None:
        text = f"{peers.name} starts no election while it hears from {variant}"
        raise Suspected(
            Rule.ELECTION_TIMER, f"{text}; it usually does after {timeout:.2f} s", check="progress"
        )
    # After a gap of two intervals, even a timer that every request resets may have expired.
    was_late = 0.4 * timeout < seconds < inf
    if was_late and not peers.is_last_attempt:
        raise Interrupted("a request was late")


async def _time_of_election(peers: Peers) -> float:
    """Wait for an election and return its time, or NaN if the grader was too busy to know that exactly."""
    term = peers.term
    steps = await peers.watch(lambda: peers.term > term, peers.program.timeout)
    if peers.term == term:
        raise Broken(
            Rule.ELECTION_TIMEOUT, f"{peers.name} started no election after term {term}", check="progress"
        )
    return peers.clock() if steps[-1] < MAX_EXACT_STEP_SECONDS else nan


def _most_common(seconds: Sequence[float]) -> list[float]:
    """Return the largest group of nearly equal times: those within 5 % and 5 ms above the group's lowest."""
    groups = ([one for one in seconds if low <= one <= low * 1.05 + 0.005] for low in seconds)
    return max(groups, key=len, default=[])


@situation(SITUATIONS, Rule.RANDOM_TIMEOUT)
async def _random_timeouts(peers: Peers) -> None:
    """Each of five nodes is alone, and starts one election after another."""
    # The timeouts count as random once enough of them differ from the most common value.
    timeouts: list[float] = []
    for name in peers.nodes * 4:  # again and again, because a busy machine spoils some measurements
        await peers.start(name)
        now = await _time_of_election(peers)
        for _ in range(6):
            before = now
            now = await _time_of_election(peers)
            if not isnan(now - before):  # NaN is an inexact measurement
                timeouts.append(now - before)
            usual = _most_common(timeouts)
            others = [seconds for seconds in timeouts if seconds not in usual]
            is_spread = len(others) > 5
            has_second_value = len(_most_common(others)) > 2  # a coarse tick leaves only a few values
            if is_spread or has_second_value:
                return
        if len(timeouts) >= MIN_TIMEOUT_SAMPLES:
            usual_range = f"{min(usual):.3f} to {max(usual):.3f} s"
            text = f"{len(usual)} of {len(timeouts)} election timeouts took {usual_range}"
            raise Broken(
                Rule.RANDOM_TIMEOUT, text, ["only the times of the messages matter"], check="progress"
            )
    peers.was_tested = False
    peers.remarks.append("The machine was too busy to measure whether the election timeouts are random.")
