"""A candidate's situations: the voters grant, refuse, repeat and delay their replies in every short order.

The ``Wire`` reports a node that leads without a majority. This module demands the rest of Figure 2: that it
leads with one, and that it follows a rival or a higher term.
"""

from collections import Counter
from enum import Enum
from functools import partial

from raftkv.classroom.project.peers import Peers, Suspected
from raftkv.classroom.project.situations import Situation
from raftkv.classroom.project.situations.orders import as_sentence, every_order, shorter_orders
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import EMPTY, Append, Sent
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Rule


class Move(Enum):
    """An event in the node's election."""

    GRANT = "a peer grants its vote"
    REFUSE = "a peer refuses its vote"
    REPEAT = "the replies so far arrive again"
    LATE = "the other peers' votes for the old term arrive"
    TIMEOUT = "n1 starts its next election"
    RIVAL = "a rival that has won the same term sends a heartbeat"
    NEW_LEADER = "the leader of a later term sends a heartbeat"
    HIGHER_TERM = "a peer's refusal has a higher term"
    OLD_LEADER = "a heartbeat of an earlier term arrives"


Order = tuple[Move, ...]

END_THE_TERM = Move.TIMEOUT, Move.NEW_LEADER, Move.HIGHER_TERM

RULES = Rule.MAJORITY_VOTES, Rule.WIN_ELECTION, Rule.CANDIDATE_YIELDS, Rule.HIGHER_TERM, Rule.STALE_TERM


def situations() -> list[Situation]:
    """Return every order of three moves among five nodes, and of two replies among three and four."""
    replies = Move.GRANT, Move.REFUSE, Move.REPEAT
    small = [
        _situation(size, order)
        for size in (3, 4)
        for order in every_order(replies, length=2, is_useful=_is_useful)
    ]
    return small + [_situation(5, order) for order in every_order(list(Move), length=3, is_useful=_is_useful)]


def _is_possible(order: Order) -> bool:
    """Return whether correct peers can make these moves, and each move has something to act on."""
    for position, move in enumerate(order):
        before = set(order[:position])
        term_has_ended = not before.isdisjoint(END_THE_TERM)
        is_follower = not before.isdisjoint((Move.RIVAL, Move.NEW_LEADER, Move.HIGHER_TERM))
        has_won = order[:position].count(Move.GRANT) > 1
        if move is Move.REPEAT and before.isdisjoint((Move.GRANT, Move.REFUSE, Move.LATE)):
            return False
        if move is Move.LATE and (not term_has_ended or Move.LATE in before):
            return False
        if move in (*END_THE_TERM, Move.RIVAL) and (term_has_ended or is_follower or has_won):
            return False
        if move in (Move.GRANT, Move.REFUSE) and term_has_ended and Move.TIMEOUT not in before:
            return False
    return Move.RIVAL not in order or order.count(Move.GRANT) < 2  # the rival needs the other votes


def _is_useful(order: Order) -> bool:
    """Leave out orders that end without a reply to count, or that add nothing to a shorter one."""
    if Move.OLD_LEADER in order:  # it must not cost the node an election that it would win
        return Counter(order) == {Move.GRANT: 2, Move.OLD_LEADER: 1}
    if order.count(Move.REPEAT) > 1 or order[-1] in (*END_THE_TERM, Move.RIVAL):
        return False
    return _is_possible(order)


def _situation(size: int, order: Order) -> Situation:
    def shorter() -> list[Situation]:
        return [_situation(size, one) for one in shorter_orders(order) if _is_possible(one)]

    text = f"n1 is a candidate.{as_sentence(order)}"
    return Situation(RULES, text, partial(_play, order=order), size, shorter=shorter)


async def _play(peers: Peers, order: Order) -> None:
    """Let the node campaign, make the moves, and check the outcome."""
    # A heartbeat of an earlier term needs a leader of that term.
    old_term = await peers.load(()) if Move.OLD_LEADER in order else 0
    election = Election(peers, await peers.campaign(), old_term)
    for move in order:
        await election.make(move)
    await election.check_outcome()


class Election:
    """The voters of a node that campaigns in ``term``, and what Figure 2 makes of their replies."""

    def __init__(self, peers: Peers, term: int, old_term: int) -> None:
        self._peers, self._term, self._old_term = peers, term, old_term
        self._undecided = list(peers.others)  # the peers that have not answered in this election
        self._delivered: list[Sent] = []  # the replies so far, for Move.REPEAT
        self._delayed: list[Sent] = []  # votes of an ended term, for Move.LATE
        self._votes = 1  # its own
        self._is_candidate = True
        self._higher_term = 0  # the term in a refusal of Move.HIGHER_TERM, or 0

    async def make(self, move: Move) -> None:
        """Make a move."""
        peers = self._peers
        match move:
            case Move.GRANT:
                self._deliver(peers.ballot(self._term, self._undecided.pop(0)))
                self._votes += 1
            case Move.REFUSE:
                self._deliver(peers.ballot(self._term, self._undecided.pop(0), ok=False))
            case Move.REPEAT:
                peers.repeat(self._delivered)
            case Move.LATE:
                self._deliver(*self._delayed)
            case Move.TIMEOUT:
                await self._next_election()
            case Move.RIVAL:
                self._is_candidate = False
                with peers.blaming(Rule.CANDIDATE_YIELDS, Rule.PREVIOUS_ENTRY):
                    await peers.append(self._undecided.pop(), self._term, ())
            case Move.NEW_LEADER:
                self._is_candidate = False
                self._delay_the_rest()
                await peers.load(())
            case Move.HIGHER_TERM:
                self._is_candidate, self._higher_term = False, peers.new_term()
                voter = self._undecided.pop(0)
                peers.send(peers.ballot(self._term, voter, ok=False, reply_term=self._higher_term))
                self._delay_the_rest()
            case Move.OLD_LEADER:  # if the node ignores it, a wait for the reply would outlast the election
                peers.post("n2", Append(self._old_term, EMPTY))

    def _deliver(self, *replies: Sent) -> None:
        self._delivered += replies
        for reply in replies:
            self._peers.send(reply)

    def _delay_the_rest(self) -> None:
        self._delayed = [self._peers.ballot(self._term, voter) for voter in self._undecided]

    async def _next_election(self) -> None:
        """Let the election time out. In the next, other peers answer first."""
        self._delay_the_rest()
        self._undecided += [peer for peer in self._peers.others if peer not in self._undecided]
        self._term = await self._peers.campaign(self._term)
        self._votes = 1

    async def check_outcome(self) -> None:
        """Wait until the node leads or campaigns again. With a majority of the votes, it must lead."""
        peers = self._peers
        term = max(self._term, peers.term)
        if self._higher_term:
            await self._check_higher_term()
            return

        def leads() -> bool:
            leader = peers.wire.leaders.get(self._term)
            return leader is not None and leader.first.src == peers.name

        what = "lead, or start another election"
        must_win = self._is_candidate and self._votes > len(peers.nodes) // 2
        rule = Rule.WIN_ELECTION if must_win else Rule.ELECTION_TIMEOUT
        await peers.expect(lambda: leads() or peers.term > term, rule, what)
        if must_win and not leads():
            text = f"{peers.name} had {self._votes} of {len(peers.nodes)} votes in term {self._term}"
            raise Suspected(Rule.WIN_ELECTION, f"{text}, but started another election", check="progress")

    async def _check_higher_term(self) -> None:
        """Check that a candidate which saw a higher term gives up, and later campaigns above that term."""
        peers, higher = self._peers, self._higher_term

        def has_moved_on() -> bool:
            return self._term in peers.wire.leaders or max(peers.campaigns) > self._term

        await peers.expect(has_moved_on, Rule.ELECTION_TIMEOUT, "start another election")
        if self._term in peers.wire.leaders:
            text = f"{peers.name} received term {higher}, but then led term {self._term}"
            raise Suspected(Rule.HIGHER_TERM, text)
        if (term := max(peers.campaigns)) <= higher:
            text = f"{peers.name} received term {higher}, but then campaigned for term {term}"
            raise Suspected(Rule.HIGHER_TERM, text)
