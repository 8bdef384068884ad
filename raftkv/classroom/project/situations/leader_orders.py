"""A leader's situations: a follower accepts, refuses, repeats and delays in every short order.

The follower is n2. Just so many others answer at once that n2 decides whether an entry has a majority. The
leader's commitIndex therefore shows its matchIndex for n2. All writes of a round go to one key.

After the moves, a last write and a read show what the leader believes. Then n2's unanswered requests are
lost, a bare majority answers again, and the leader must repair, commit and answer everything.
"""

from collections.abc import Awaitable, Callable, Sequence
from enum import Enum
from functools import partial
from itertools import pairwise, permutations
from math import inf
from typing import NamedTuple

from raftkv.classroom.project.clients import Call, index_of
from raftkv.classroom.project.peers import PATIENCE_SECONDS, SILENT, Interrupted, Peers, Suspected
from raftkv.classroom.project.situations import Situation
from raftkv.classroom.project.situations.orders import as_sentence, every_order, shorter_orders
from raftkv.classroom.project.situations.steps import lead, repair, replicated
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import VOTE, Append, Sent
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Rule

PROPOSAL_SECONDS = 0.25
"""How long to wait for a leader to send a new entry. It may hold the entry back, so no failure follows."""

ROUNDS_PER_NODE = 12


class Move(Enum):
    """An event while the node leads."""

    WRITE = "a client writes"
    READ = "a client reads"
    OLDEST = "n2 answers its oldest request"
    NEWEST = "n2 answers its newest request"
    ALL = "n2 answers all its requests"
    OLD_ENTRIES = "n2 answers whatever has no entry of n1's term"
    REPEAT = "n2's replies arrive again"
    LATE = "n2's reply from n1's earlier term arrives"
    VOTES = "the remaining votes for n1 arrive"


Order = tuple[Move, ...]

ANSWERS = Move.OLDEST, Move.NEWEST, Move.ALL, Move.OLD_ENTRIES

MINORITY = Move.WRITE, Move.NEWEST, Move.REPEAT, Move.ALL
"""The order in which one follower's replies could pass for those of several."""


class Start(NamedTuple):
    """A state of the leader from which orders are played.

    ``prepare`` brings a new node there, and returns the replies that are still in flight. ``helpers`` is the
    number of followers besides n2 that answer at once.
    """

    text: str
    prepare: Callable[[Peers], Awaitable[Sequence[Sent]]]
    size: int
    helpers: int
    rules: tuple[Rule, ...]


async def _elected(peers: Peers) -> Sequence[Sent]:
    await peers.elect(reach=SILENT)
    return ()


async def _established(peers: Peers) -> Sequence[Sent]:
    await peers.elect()
    await peers.serve(peers.new_write())
    await replicated(peers, peers.others)
    return ()


async def _inheriting(peers: Peers, follower: Sequence[int] | None) -> Sequence[Sent]:
    """Elect the node with two writes that n4 has committed. n2 has them too, or else these terms."""
    term = peers.new_term()
    log = await peers.make_log(term, term)
    log_of_n2 = log if follower is None else await peers.make_log(*follower)
    await peers.append("n4", term, log)
    peers.note("n3 has these entries too; n4 commits them, answers their clients, and crashes")
    peers.clients.acknowledged = len(log)
    await peers.elect(reach=SILENT, logs=[log_of_n2, log, log, ()])
    return ()


async def _elected_again(peers: Peers) -> Sequence[Sent]:
    """Let n2 alone acknowledge entries that a later leader replaces, and then elect the node again.

    Return n2's reply to the last of those entries, which is still in flight.
    """
    await lead(peers)
    kept = peers.log
    # Only n2 acknowledges the next four writes.
    peers.let(inf, "n2")
    for _ in range(4):
        await peers.propose()
    await replicated(peers, ["n2"])
    # n2 stores a fifth too, but its reply is kept back.
    peers.let(len(peers.log), "n2")
    index = await peers.propose()
    delayed = peers.handle(await peers.held_for("n2", index))
    await peers.catch_up(briefly=True)
    await repair(peers, "n5", kept)  # n5 leads a new term, and replaces all five
    await peers.elect(reach=SILENT)
    return [delayed]


def situations() -> list[Situation]:
    """Return the orders from each start, the simplest starts first."""
    found: list[Situation] = []

    for size in (4, 5):
        text = "n1 is elected, and no follower but n2 answers it."
        start = Start(text, _elected, size, helpers=0, rules=(Rule.COMMIT_MAJORITY,))
        found.append(_situation(start, [MINORITY]))

    rules: tuple[Rule, ...] = Rule.MATCH_INDEX, Rule.COMMIT, Rule.REPLICATE, Rule.CLIENT_REPLY, Rule.APPLY
    moves = [Move.WRITE, Move.OLDEST, Move.NEWEST, Move.ALL, Move.REPEAT]
    for size, length in ((5, 4), (4, 2), (3, 3)):
        text = "n1 leads, and needs n2 for a majority."
        start = Start(text, _established, size, helpers=size // 2 - 1, rules=rules)
        orders = every_order(moves, length, partial(_is_useful, first=[Move.WRITE]))
        for offset in range(0, len(orders), ROUNDS_PER_NODE):
            found.append(_situation(start, orders[offset : offset + ROUNDS_PER_NODE]))
        found.append(_situation(start, [(Move.WRITE, Move.VOTES)]))  # on a new node: they arrive only once

    rules = Rule.COMMIT_OWN_TERM, Rule.FRESH_READ, Rule.BACK_UP
    moves = [Move.WRITE, Move.READ, Move.OLDEST, Move.NEWEST, Move.OLD_ENTRIES, Move.REPEAT]
    for has, follower in (("has them", None), ("has an empty log", ()), ("has other entries", (1, 1, 1))):
        text = (
            f"n1 is elected with two writes that it does not know to be committed. It needs n2, which {has}."
        )
        start = Start(text, partial(_inheriting, follower=follower), size=5, helpers=1, rules=rules)
        first = [move for move in moves if move is not Move.NEWEST]  # n2 has only one request at first
        orders = every_order(moves, length=2, is_useful=partial(_is_useful, first=first))
        found += [_situation(start, [order]) for order in orders]

    text = "n2 acknowledges entries of n1, which a later leader replaces. n1 leads again, and needs n2."
    start = Start(text, _elected_again, size=5, helpers=1, rules=(Rule.MATCH_INDEX,))
    found += [_situation(start, [order]) for order in permutations((Move.WRITE, Move.LATE))]
    return found


def _is_possible(order: Order) -> bool:
    """Return whether there is a reply to repeat whenever one is to be repeated."""
    if Move.REPEAT not in order:
        return True
    return any(move in ANSWERS for move in order[: order.index(Move.REPEAT)])


def _is_useful(order: Order, first: Sequence[Move]) -> bool:
    """Return False for an order that adds nothing to a shorter one, or is not possible.

    ``first`` has the moves with which an order may begin. A write or a read at the end adds nothing,
    because both follow every order anyway.
    """
    if order[0] not in first or order[-1] in (Move.WRITE, Move.READ):
        return False
    for move, following in pairwise(order):
        if move is Move.REPEAT and following is Move.REPEAT:
            return False
        if move is Move.OLD_ENTRIES and following in ANSWERS:
            return False
    return _is_possible(order)


def _situation(start: Start, orders: Sequence[Order]) -> Situation:
    """Return the situation that plays the orders on one node, each as a round."""
    script = partial(_play, start=start, orders=orders)
    if len(orders) > 1:
        text = f"{start.text} Its replies come in {len(orders)} orders."
        return Situation(
            start.rules,
            text,
            script,
            start.size,
            only_round=lambda number: _situation(start, [orders[number]]),
        )

    def shorter() -> list[Situation]:
        return [_situation(start, [one]) for one in shorter_orders(orders[0]) if _is_possible(one)]

    text = (
        f"{start.text}{as_sentence(orders[0])} At the end a client writes and reads, and the network heals."
    )
    return Situation(start.rules, text, script, start.size, shorter=shorter)


async def _play(peers: Peers, start: Start, orders: Sequence[Order]) -> None:
    """Bring the node to the start, and play each order as a round."""
    delayed = await start.prepare(peers)
    for number, order in enumerate(orders):
        peers.begin_round(number)
        round_ = Round(peers, delayed)
        try:
            await round_.begin(start.helpers)
            for move in (*order, Move.WRITE, Move.READ):
                await round_.make(move)
            await peers.settle()
            await round_.heal()
        except Interrupted:  # a leader that hears from no majority may step down
            await peers.elect(logs=list(peers.logs.values()))
            await peers.serve(peers.new_write())
            await replicated(peers, peers.others)
    peers.clients.check_refusals()


class Round:
    """One order of moves on a leader."""

    def __init__(self, peers: Peers, delayed: Sequence[Sent]) -> None:
        self._peers, self._delayed, self._term = peers, delayed, peers.term
        self._key = min(peers.used_keys(), default=0) or peers.program.writes.new_key()
        self._writes: list[Call] = []

    async def begin(self, helpers: int) -> None:
        """Let only ``helpers`` followers answer, and wait for a request that n2 can answer late."""
        peers = self._peers
        peers.let(SILENT, *peers.others)
        peers.let(inf, *peers.others[1 : 1 + helpers])  # others[0] is n2, which the moves control
        await peers.held_for("n2")

    async def make(self, move: Move) -> None:
        """Make a move, and let the node react to it."""
        peers = self._peers
        match move:
            case Move.WRITE:
                call = peers.call(peers.new_write(self._key))
                self._writes.append(call)
                await peers.wait(lambda: call.reply or index_of(call.request, peers.log), PROPOSAL_SECONDS)
            case Move.READ:
                peers.call({"type": "read", "key": self._key})
            case Move.OLDEST | Move.NEWEST | Move.ALL:
                await self._answer(move)
            case Move.OLD_ENTRIES:  # n2 acknowledges the entries of earlier terms, and no more
                old_entries = [entry for entry in peers.log if entry.term < self._term]
                peers.let(len(old_entries), "n2")
                await peers.settle()
                peers.let(SILENT, "n2")
            case Move.REPEAT:  # n2's replies of this round arrive again
                peers.repeat([one for one in peers.exchanged_with("n2") if one.request and not one.is_repeat])
            case Move.LATE:  # n2's reply from the node's earlier term arrives
                for reply in self._delayed:
                    peers.send(reply)
            case Move.VOTES:
                peers.send_late_ballots(self._term, ok=True)
        await peers.catch_up(briefly=True)

    async def _answer(self, move: Move) -> None:
        """Let n2 answer its oldest request, its newest, or all."""
        peers = self._peers
        newest = await peers.held_for("n2")
        waiting = [request for request in peers.held if request.dest == "n2"]
        chosen = {Move.OLDEST: waiting[:1], Move.NEWEST: [newest], Move.ALL: waiting}[move]
        # Equal requests are lost, so that the next move does not depend on how many heartbeats have passed.
        answered = [request.rpc for request in chosen]
        peers.held = [one for one in peers.held if one.dest != "n2" or one.rpc not in answered]
        for request in chosen:
            peers.answer(request)

    async def heal(self) -> None:
        """Lose the unanswered requests, and let first a bare majority and then all followers answer."""
        peers = self._peers
        majority = peers.others[: len(peers.nodes) // 2]
        peers.held.clear()
        peers.let(inf, *majority)
        await replicated(peers, majority)
        await self._check_commit()
        await peers.serve({"type": "read", "key": self._key})
        peers.let(inf, *peers.others)
        await replicated(peers, peers.others)

    async def _check_commit(self) -> None:
        """Demand that the leader announces what a majority now has, and answers those writes."""
        peers, safe = self._peers, self._peers.wire.safe
        if safe.term != self._term:  # it has refused the writes, and has no entry of its own
            return
        what = f"send a leader_commit that covers {peers.dialect.name(safe)}, which a majority has,"
        await peers.expect(lambda: peers.announced >= safe.index, Rule.COMMIT, what)
        committed = [call for call in self._writes if index_of(call.request, peers.log[: safe.index])]
        if not await peers.wait(lambda: all(call.reply for call in committed), PATIENCE_SECONDS):
            value = next(call.request["value"] for call in committed if not call.reply)
            text = f"{peers.name} committed the write of {value}, but did not answer its client"
            raise Suspected(Rule.COMMIT, text, self._evidence_of_commit(safe.index), check="progress")

    def _evidence_of_commit(self, index: int) -> list[Sent]:
        """Return this round's writes, the votes, and the first leader_commit that covers an index."""
        peers = self._peers
        messages = [sent for sent in peers.transcript[peers.round_start :] if isinstance(sent, Sent)]
        votes = [sent for sent in messages if sent.body["type"] == VOTE]
        commits = [sent for sent in messages if isinstance(sent.rpc, Append) and sent.rpc.commit >= index]
        return [*(sent for call in self._writes for sent in call.messages), *votes, *commits[:1]]
