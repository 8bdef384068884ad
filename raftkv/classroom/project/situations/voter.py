"""Stage 7: a node answers RequestVote."""

# ruff: noqa: D401 (the docstring of a situation describes the situation)

from collections.abc import Sequence
from itertools import product

from raftkv.classroom.project.peers import Peers
from raftkv.classroom.project.situations import Situation, situation
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import (
    EMPTY,
    Place,
    end_of,
)
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Rule

SITUATIONS: list[Situation] = []


@situation(SITUATIONS, Rule.GRANT_VOTE)
async def _new_terms(peers: Peers) -> None:
    """Candidates with equal logs ask for n1's vote, each in a new term."""
    await peers.vote("n2")
    await peers.campaign()
    for candidate in ("n3", "n4", "n4"):
        await peers.vote(candidate)


@situation(SITUATIONS, Rule.ONE_VOTE)
async def _second_candidate(peers: Peers) -> None:
    """n1 votes for n2. Others ask in the same term, before and after n2's first heartbeat."""
    term = await peers.vote("n2")
    for candidate in ("n3", "n2"):
        await peers.vote(candidate, term=term)
    await peers.append("n2", term, ())
    await peers.vote("n5", term=term)


@situation(SITUATIONS, Rule.ONE_VOTE)
async def _rival_candidate(peers: Peers) -> None:
    """n1 is a candidate. Rivals ask for its vote in that term, before and after one of them wins."""
    term = await peers.campaign()
    await peers.vote("n2", term=term)
    await peers.append("n2", term, ())
    await peers.vote("n3", term=term)


@situation(SITUATIONS, Rule.STALE_TERM)
async def _stale_candidate(peers: Peers) -> None:
    """A request for a vote arrives from an earlier term."""
    term = await peers.vote("n2")
    await peers.vote("n2", term=term - 1)
    await peers.vote("n3", term=term)  # the stale request must not have erased the vote for n2
    term = await peers.load(())  # a heartbeat takes n1 to a new term, in which it has not voted
    await peers.vote("n3", term=term - 1)


@situation(SITUATIONS, Rule.UP_TO_DATE, (2, 2, 4, 4), (3,))
async def _every_last_entry(peers: Peers, variant: Sequence[int]) -> None:
    """Candidates with shorter and longer logs, and older and newer last terms, ask in new terms."""
    await peers.load(await peers.make_log(*variant))
    await peers.campaign()
    last = end_of(peers.log)
    for term, index in product(range(last.term - 1, last.term + 2), range(1, last.index + 3)):
        await peers.vote(peers.random.choice(peers.others), Place(term, index))
    await peers.vote("n3", EMPTY)


@situation(SITUATIONS, Rule.GRANT_VOTE)
async def _refusal_is_no_vote(peers: Peers) -> None:
    """n1 must refuse a candidate with an empty log. Then a better one asks in the same term."""
    # n1 gets a log. Its own election then ends the time in which it may ignore candidates (§6).
    await peers.load(await peers.make_log(1, 1))
    await peers.vote("n4")
    await peers.campaign()
    await peers.vote("n4")
    term = await peers.vote("n2", EMPTY)  # refused, so n1 still has its vote in this term
    await peers.vote("n3", term=term)  # a log as good as n1's
