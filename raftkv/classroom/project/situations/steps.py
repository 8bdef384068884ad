"""The steps that the situations of several stages share."""

from collections.abc import Sequence

from raftkv.classroom.project.peers import Peers, Suspected
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import (
    Append,
    Log,
    Reply,
    end_of,
    terms,
)
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule

FIGURE_7_LEADER = (1, 1, 1, 4, 4, 5, 5, 6, 6, 6)
FIGURE_7_FOLLOWERS = (
    (1, 1, 1, 4, 4, 5, 5, 6, 6),
    (1, 1, 1, 4),
    (1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6),
    (1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7),
    (1, 1, 1, 4, 4, 4, 4),
    (1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3),
)


async def repair(peers: Peers, leader: str, log: Log, step: int = 1) -> None:
    """As a new leader, back up until the logs match, and then send the rest of ``log``."""
    term = peers.new_term()
    log = await peers.make_log(term, after=log)
    previous = len(log) - 1
    while not await peers.append(leader, term, log, previous):
        previous = max(0, previous - step)


async def check_state(peers: Peers, rule: Rule) -> None:
    """Make the node leader, and read every key that an entry from the grader writes."""
    await peers.elect()
    await peers.serve(peers.new_write())
    try:
        for key in peers.used_keys():
            await peers.serve({"type": "read", "key": key})
    except Broken as error:
        if error.rule is not Rule.APPLY:
            raise
        raise Broken(rule, str(error), peers.played_requests() + peers.transcript[-1:]) from None


async def check_term(peers: Peers, term: int) -> None:
    """Check that the node has moved to a term that it has received, and that its election timer runs."""
    await peers.settle()
    await peers.catch_up()
    if peers.term < term:
        raise Suspected(Rule.HIGHER_TERM, f"{peers.name} received term {term}, but is in term {peers.term}")
    await peers.campaign()


async def measure_timeout(peers: Peers) -> float:
    """Return the shortest of a few election timeouts. A slow machine makes it too long, never too short."""
    seconds: list[float] = []
    exact = 0  # measurements that are off by less than a fifth
    while exact < 2 and len(seconds) < 5:
        begun = peers.clock()
        term = await peers.load(peers.log)
        uncertainty = peers.clock() - begun  # the timer was reset at some time during the request
        steps = await peers.watch(lambda: peers.term > term, peers.program.timeout)  # noqa: B023
        uncertainty += steps[-1]  # the election began at some time during the last step
        if peers.term == term:
            raise Broken(
                Rule.ELECTION_TIMEOUT, f"{peers.name} started no election after term {term}", check="progress"
            )
        seconds.append(peers.clock() - begun)
        if uncertainty < seconds[-1] / 5:
            exact += 1
    return min(seconds)


async def lead(peers: Peers) -> int:
    """Elect the node and commit a write. After that, the peers acknowledge no new entry. Return the term."""
    term = await peers.elect()
    await peers.serve(peers.new_write())
    known = None
    while known != peers.log:  # the write may have been sent more than once
        known = peers.log
        await peers.settle()
    await replicated(peers, peers.others)
    peers.let(len(peers.log), *peers.others)
    return term


async def replicated(peers: Peers, followers: Sequence[str]) -> None:
    """Wait until some followers have the leader's log."""

    def behind() -> list[str]:
        return [peer for peer in followers if end_of(peers.logs[peer]) != end_of(peers.log)]

    try:
        await peers.expect(lambda: not behind(), Rule.REPLICATE, "replicate its log")
    except Broken as error:
        if error.check != "progress":
            raise
        peer = behind()[0]
        messages = peers.exchanged_with(peer)
        has_refused = any(isinstance(one.rpc, Reply) and not one.rpc.ok for one in messages)
        text = f"{error}: it has [{terms(peers.log)}], and {peer} still has [{terms(peers.logs[peer])}]"
        if any(isinstance(one.rpc, Append) and one.rpc.previous.index < 0 for one in messages):
            text += f". Its nextIndex for {peer} fell below the first index, perhaps after a repeated refusal"
        raise Broken(
            Rule.BACK_UP if has_refused else Rule.REPLICATE, text, messages, check="progress"
        ) from None
