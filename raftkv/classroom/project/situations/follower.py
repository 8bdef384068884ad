"""Stage 8: a node answers AppendEntries."""

# ruff: noqa: D401, D205 (the docstring of a situation describes the situation)

from collections.abc import Sequence
from itertools import product
from math import inf

from raftkv.classroom.project.peers import Peers, Suspected
from raftkv.classroom.project.situations import Situation, situation
from raftkv.classroom.project.situations.steps import FIGURE_7_FOLLOWERS, FIGURE_7_LEADER, check_state, repair
from raftkv.classroom.spec.replication import append_requests
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import (
    Append,
    end_of,
)
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Rule

GENUINE_CASES = 12
"""Small cases that are played if each of their terms costs an election of a second node."""

SITUATIONS: list[Situation] = []


@situation(SITUATIONS, Rule.REPLY_TERM)
async def _heartbeats(peers: Peers) -> None:
    """The leaders of two terms send heartbeats."""
    for leader in ("n2", "n3"):
        term = await peers.load(log=(), src=leader)
        await peers.append(leader, term, log=())


@situation(SITUATIONS, Rule.LAST_ENTRY)
async def _append(peers: Peers) -> None:
    """A leader sends new entries in several batches."""
    term = peers.new_term()
    log = await peers.make_log(1, 1, 2, term, term, term)
    previous = 0
    for batch_size in (0, 1, 3, 0, 2, 0):
        await peers.append("n2", term, log[: previous + batch_size], previous)
        previous += batch_size
    await peers.check_log(Rule.LAST_ENTRY)


@situation(SITUATIONS, Rule.STALE_TERM)
async def _stale_leader(peers: Peers) -> None:
    """Deposed leaders send a heartbeat and entries."""
    log = await peers.make_log(1, 1)
    term = await peers.load(log)
    await peers.append("n3", term - 1, log, previous=2)
    await peers.append("n3", term - 1, await peers.make_log(1, 1, term - 1), previous=2)
    await peers.append("n4", term - 2, await peers.make_log(term - 2))
    await peers.check_log(Rule.STALE_TERM)


@situation(SITUATIONS, Rule.PREVIOUS_ENTRY)
async def _gap(peers: Peers) -> None:
    """A leader sends heartbeats and entries that begin beyond the end of n1's log."""
    log = await peers.make_log(1, 1, 1, 1, 1, 1)
    # First n1's log is empty, and then it has two entries. It must refuse every request but the ``load``.
    await peers.append("n2", peers.new_term(), log[:2], previous=1)
    term = await peers.load(log[:2])
    for previous, end in ((3, 3), (3, 4), (5, 5), (4, 6)):
        await peers.append("n2", term, log[:end], previous)
    await peers.check_log(Rule.PREVIOUS_ENTRY)


@situation(SITUATIONS, Rule.PREVIOUS_ENTRY, *product((2, 4), (False, True)))
async def _other_term(peers: Peers, variant: tuple[int, bool]) -> None:
    """A new leader's previous entry has an index that n1 has, but another term."""
    other_term, has_entries = variant
    await peers.load(await peers.make_log(1, 3, 3))
    term = peers.new_term()
    if has_entries:
        await peers.append(
            "n3", term, await peers.make_log(1, other_term, other_term, other_term), previous=2
        )
    else:
        await peers.append("n3", term, await peers.make_log(1, other_term, other_term), previous=3)


@situation(SITUATIONS, Rule.CONFLICT, ((1, 2, 2, 2, 2), (1, 3), 1), ((1, 1, 3, 3), (1, 1, 2), 0))
async def _conflict(peers: Peers, variant: tuple[Sequence[int], Sequence[int], int]) -> None:
    """A new leader's entries conflict with the middle of n1's log."""
    own_terms, leader_terms, previous = variant
    await peers.load(await peers.make_log(*own_terms))
    await peers.append("n3", peers.new_term(), await peers.make_log(*leader_terms), previous)
    await peers.check_log(Rule.CONFLICT)


@situation(SITUATIONS, Rule.KEEP_ENTRIES, (2, 2), (1, 2), (2, 4))
async def _late_request(peers: Peers, variant: tuple[int, int]) -> None:
    """n1 acknowledges four entries. Then an earlier request of the same leader arrives late."""
    previous, end = variant  # the late request has the entries after ``previous``, up to ``end``
    term = peers.new_term()
    log = await peers.make_log(term, term, term, term)
    await peers.append("n2", term, log)
    peers.post("n2", Append(term, end_of(log[:previous]), log[previous:end]))
    await peers.check_log(Rule.KEEP_ENTRIES)


@situation(SITUATIONS, Rule.CONFLICT, *FIGURE_7_FOLLOWERS[2:])
async def _figure_7_follower(peers: Peers, variant: Sequence[int]) -> None:
    """n1 is one of the followers of Figure 7, and the leader backs up until their logs match."""
    await peers.load(await peers.make_log(*variant))
    await repair(peers, "n3", await peers.make_log(*FIGURE_7_LEADER))
    await peers.check_log(Rule.CONFLICT)


@situation(SITUATIONS, Rule.CONFLICT)
async def _every_small_case(peers: Peers) -> None:
    """For every two short logs, n1 gets one of them, and then each request from a leader with the other."""
    cases = list(append_requests(length=3, terms=(2, 3)))
    if peers.program.make_entries:  # a second node has to make each entry, which is too slow for all cases
        cases = peers.random.sample(cases, GENUINE_CASES)
    for number, (leader_terms, own_terms, request) in enumerate(cases):
        peers.begin_round(number)
        base = peers.new_term()  # so that these logs conflict with the last ones from their first entry on
        old_log = await peers.make_log(*(base + term for term in own_terms))
        await peers.load(old_log)
        end = request.prev_index + len(request.entries)
        log = await peers.make_log(*(base + term for term in leader_terms[:end]))
        is_accepted = await peers.append("n3", peers.new_term(), log, request.prev_index)
        if not is_accepted:
            continue
        # Heartbeats at the end of the new log and of the old one show which entries n1 has now.
        rule = Rule.KEEP_ENTRIES if peers.log == old_log else Rule.CONFLICT
        with peers.blaming(rule, Rule.PREVIOUS_ENTRY):
            for probed in (peers.log, old_log):
                await peers.append("n4", peers.new_term(), probed, previous=len(probed))


@situation(SITUATIONS, Rule.APPLY)
async def _apply(peers: Peers) -> None:
    """n1 gets three writes as a follower, and learns that two, to one key, are committed. Later it leads."""
    term = peers.new_term()
    await peers.append("n2", term, await peers.make_log(term, term, term), commit=2)
    await check_state(peers, Rule.APPLY)


@situation(SITUATIONS, Rule.APPLY)
async def _apply_only_committed(peers: Peers) -> None:
    """n1 gets writes that are never committed, and the next leader replaces them. Later n1 leads."""
    await peers.load(await peers.make_log(1, 1, 1))
    await repair(peers, "n3", peers.log[:1])
    await check_state(peers, Rule.APPLY)


@situation(SITUATIONS, Rule.FOLLOWER_COMMIT)
async def _learn_commit(peers: Peers) -> None:
    """A heartbeat tells n1 that its log is committed. Then n1 leads, but cannot commit anything itself."""
    term = peers.new_term()
    log = await peers.make_log(term, term)
    await peers.append("n2", term, log)
    await peers.append("n2", term, log, previous=2, commit=2)
    await peers.elect(reach=len(log))
    peers.let(inf, "n2")  # one follower of four is no majority
    for _ in range(3):
        await peers.settle()
        if peers.announced >= 2:
            return
    index = peers.dialect.number(2)
    text = f"{peers.name} received a leader_commit of {index}, but now sends a lower one"
    raise Suspected(Rule.FOLLOWER_COMMIT, text)


@situation(SITUATIONS, Rule.FOLLOWER_COMMIT, (1, 1), (1, 2), (4, 4))
async def _commit_beyond_match(peers: Peers, variant: tuple[int, int]) -> None:
    """n1 has stale entries, and a request that does not replace them has a high leader_commit. The next
    request replaces them. Later n1 leads.
    """
    previous, end = variant
    await peers.load(await peers.make_log(1, 1, 1, 1))
    term = peers.new_term()
    log = await peers.make_log(1, 1, term, term, term)
    await peers.append("n3", term, log[:end], previous, commit=5)
    await peers.append("n3", term, log, previous=2, commit=5)
    await check_state(peers, Rule.FOLLOWER_COMMIT)


@situation(SITUATIONS, Rule.CONFLICT)
async def _random_leaders(peers: Peers) -> None:
    """Leaders with random logs follow each other, and candidates ask for votes in between."""
    random = peers.random
    logs = [peers.log]  # those that some peer may have
    for _ in range(12):
        # A new leader brings n1's log in line with its own, and then appends up to two entries.
        chosen_log = random.choice(logs)
        leader = random.choice(peers.others)
        await repair(peers, leader, chosen_log, step=random.randint(1, 3))
        term, log = peers.term, peers.log
        new_terms = [term] * random.randrange(3)
        longer = await peers.make_log(*new_terms, after=log)
        await peers.append(
            peers.wire.leaders[term].first.src, term, longer, previous=random.randint(0, len(log))
        )
        logs += [longer, longer[: random.randint(0, len(longer))]]
        candidate = random.choice(peers.others)
        await peers.vote(candidate, last=end_of(random.choice(logs)), term=peers.new_term())
    await peers.check_log(Rule.CONFLICT)
