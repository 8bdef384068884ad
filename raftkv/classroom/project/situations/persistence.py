"""Stage 11: a node is killed right after a reply, and must remember what the reply promised."""

# ruff: noqa: D401 (the docstring of a situation describes the situation)

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import takewhile
from math import inf

from raftkv.classroom.project.clients import index_of
from raftkv.classroom.project.peers import SILENT, Interrupted, Peers
from raftkv.classroom.project.situations import Situation, situation
from raftkv.classroom.project.situations.steps import check_state
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import EMPTY, Place, RequestVote, end_of
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule

GROWTH, GENUINE_GROWTH = 150, 16
"""Entries by which a log grows at once: copies, or those that a second node has to make one by one."""

SITUATIONS: list[Situation] = []


def _rounds(peers: Peers) -> Iterator[int]:
    """Number the kills of a situation: at least 8, and up to 16 while five seconds last.

    It takes many, because a node that saves just after it replies often beats the kill.
    """
    deadline = peers.clock() + 5
    return takewhile(lambda number: number < 8 or peers.clock() < deadline, range(16))


async def _grow(peers: Peers, *, kill: bool = False) -> None:
    """Send many entries. Saving them takes a while, so a kill gets between an early reply and the save."""
    term = peers.new_term()
    number = min(GENUINE_GROWTH if peers.program.make_entries else GROWTH, peers.batch)
    new_terms = [term] * number
    log = await peers.make_log(*new_terms, after=peers.log)
    await peers.append("n2", term, log, previous=len(peers.log), kill=kill)


async def _check_term_after_restart(peers: Peers) -> None:
    """Start the node again, and require that it campaigns for a later term than any that it replied in."""
    await peers.restart()
    await peers.campaign()
    promised, term = peers.wire.promised(peers.name), min(peers.campaigns)
    if term <= promised:
        text = f"{peers.name} replied in term {promised} before the restart"
        raise Broken(Rule.PERSIST_TERM, f"{text}, but campaigns for term {term} after it")


@situation(SITUATIONS, Rule.PERSIST_TERM)
async def _saved_term(peers: Peers) -> None:
    """n1 is killed right after its first reply in a new term, be that a success or a refusal."""
    log = await peers.make_log(1)
    await peers.load(log)
    longer = await peers.make_log(1, 1, 1)

    await peers.append("n2", peers.new_term(), log, len(log), kill=True)  # a heartbeat that it accepts
    await _check_term_after_restart(peers)

    await peers.load(log)
    await peers.append("n2", peers.new_term(), longer, len(longer), kill=True)  # one that it refuses
    await _check_term_after_restart(peers)

    await peers.load(log)
    await peers.campaign()
    await peers.vote("n3", EMPTY, kill=True)  # a vote that it refuses
    await _check_term_after_restart(peers)


@situation(SITUATIONS, Rule.PERSIST_LOG)
async def _saved_log(peers: Peers) -> None:
    """n1 is killed right after it has acknowledged entries."""
    await peers.load(await peers.make_log(1))
    await peers.check_log(Rule.LAST_ENTRY)
    for number in _rounds(peers):
        peers.begin_round(number)
        await _grow(peers, kill=True)
        await peers.restart()
        with peers.blaming(Rule.PERSIST_LOG, Rule.PREVIOUS_ENTRY):
            await peers.append("n3", peers.new_term(), peers.log, previous=len(peers.log))
    await peers.check_log(Rule.PERSIST_LOG)


@situation(SITUATIONS, Rule.PERSIST_LOG, 1, 3)
async def _saved_conflict(peers: Peers, variant: int) -> None:
    """A leader replaces some of n1's entries, and n1 is killed right after its reply."""
    for kill in (False, True):
        kept = peers.log
        old_term, n2_term = peers.new_term(), peers.new_term()
        log = await peers.make_log(old_term, old_term, old_term, old_term, after=kept)
        await peers.append("n2", n2_term, log, previous=len(kept))

        # The next leader shares the first of those four entries, and has ``variant`` others after it.
        conflicting_terms = [n2_term + 1] * variant
        log = await peers.make_log(old_term, *conflicting_terms, after=kept)
        shared = len(kept) + 1
        n3_term = peers.new_term()
        await peers.append("n3", n3_term, log[:shared], previous=shared)  # a heartbeat
        await peers.append("n3", n3_term, log, previous=shared, kill=kill)
        if kill:
            await peers.restart()
        await peers.check_log(Rule.PERSIST_LOG if kill else Rule.CONFLICT)


@situation(SITUATIONS, Rule.PERSIST_VOTE, "in a new term", "in a known term", "for itself")
async def _saved_vote(peers: Peers, variant: str) -> None:
    """n1 votes, and is killed right after its reply. Then another candidate asks in that term."""
    # A long log makes saving slow, so that the kill can get between an early reply and the save.
    if variant == "in a new term":
        for _ in _rounds(peers):
            await _grow(peers)
        rounds: Iterable[int] = _rounds(peers)
    else:
        await _grow(peers)
        rounds = range(3)
    term = await peers.vote("n4", term=peers.new_term())
    is_sticky = peers.wire.vote_of(peers.name, term) is None  # it votes only after a timeout (§6)
    for number in rounds:
        kill = number > 0  # the first round shows that the node keeps its vote without a restart
        # Choose the term in which n2 asks. In the variant "for itself", it is that of n1's own election.
        if variant != "in a new term" or is_sticky:
            term = await peers.campaign()
        if variant == "in a known term":
            term = await peers.vote("n4", EMPTY)  # n1 refuses, but learns the term
        elif variant == "in a new term":
            term = peers.new_term()
        await peers.vote("n2", term=term, kill=kill)
        if not kill:
            await peers.vote("n3", term=term)
            continue
        # After the restart, n3 asks in the same term with a better log. n1 must remember its vote.
        await peers.restart()
        # It may campaign at once.
        with peers.blaming(Rule.PERSIST_VOTE, Rule.ONE_VOTE), suppress(Interrupted):
            await peers.vote("n3", Place(term - 1, len(peers.log) + 1), term)


@situation(SITUATIONS, Rule.PERSIST_TERM)
async def _saved_candidacy(peers: Peers) -> None:
    """n1 wins an election, and is killed after its first append_entries. Then delayed requests arrive."""
    earlier = await peers.load(())
    term = await peers.elect(reach=SILENT)
    await peers.restart()
    # It may campaign at once.
    with peers.blaming(Rule.PERSIST_VOTE, Rule.ONE_VOTE), suppress(Interrupted):
        await peers.append("n2", earlier, ())  # the reply shows its term
        await peers.vote("n5", EMPTY, term)


@situation(SITUATIONS, Rule.PERSIST_LOG)
async def _saved_as_leader(peers: Peers) -> None:
    """n1 commits a write as the leader, with a bare majority, and is killed and started twice."""
    await peers.load(await peers.make_log(1, 1))
    await peers.elect(reach=SILENT)
    peers.let(inf, "n2", "n3")
    write = peers.new_write()
    await peers.serve(write)
    await peers.restart()
    await peers.restart()
    term = await peers.campaign()
    request = peers.campaigns[term]["n2"].rpc
    assert isinstance(request, RequestVote)
    index = index_of(write, peers.log)
    if request.last < end_of(peers.log[:index]):
        entry = peers.dialect.name(end_of(peers.log[:index]))
        raise Broken(
            Rule.PERSIST_LOG, f"{peers.name} committed {entry}, but its log ends before it after a restart"
        )


@situation(SITUATIONS, Rule.APPLY)
async def _state_after_restart(peers: Peers) -> None:
    """n1 learns that its writes are committed, and is killed. After the restart it leads."""
    term = peers.new_term()
    await peers.append("n2", term, await peers.make_log(term, term, term), commit=3)
    await peers.append("n2", term, await peers.make_log(term, term, term, term), previous=3, commit=3)
    await peers.restart()
    await check_state(peers, Rule.APPLY)
