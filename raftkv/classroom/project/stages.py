"""The stages, and what each cluster stage does to its nodes."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from itertools import product
from typing import NamedTuple

from raftkv.classroom.project.situations import Situation
from raftkv.classroom.project.situations.candidate import SITUATIONS as CANDIDATE_SITUATIONS
from raftkv.classroom.project.situations.follower import SITUATIONS as FOLLOWER_SITUATIONS
from raftkv.classroom.project.situations.leader import SITUATIONS as LEADER_SITUATIONS
from raftkv.classroom.project.situations.persistence import SITUATIONS as PERSISTENCE_SITUATIONS
from raftkv.classroom.project.situations.voter import SITUATIONS as VOTER_SITUATIONS
from raftkv.classroom.project.trial import Trial
from raftkv.lab.chaos.errors import ChaosViolation
from raftkv.lab.chaos.systems.maelstrom.network import Copies
from raftkv.lab.chaos.systems.maelstrom.protocol import KEY_DOES_NOT_EXIST, PRECONDITION_FAILED, Body
from raftkv.lab.chaos.systems.maelstrom.raft.observer import Moment
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.proxy.link import Impairment

SAFETY = "safety"
"""Name of the check for wrong answers that linearizability alone does not reveal."""

UNRELIABLE = Impairment(delay=0.005, loss=0.05, duplication=0.3, reordering=0.1)


class ClusterStage(NamedTuple):
    """A stage that runs a script on a cluster of real nodes."""

    title: str
    nodes: int
    script: Callable[[Trial], Awaitable[None]]


class RuleStage(NamedTuple):
    """A stage that puts one node into situations. It needs the documented messages."""

    title: str
    situations: Sequence[Situation]


async def _one_node(trial: Trial) -> None:
    """Send a single node each kind of request, and check its results and error codes."""
    trial.situation = "by a node that is alone, and so is its own majority"
    key, nodes = trial.new_key(), trial.nodes
    read, write = {"type": "read", "key": key}, trial.write(key)
    mismatch = {"type": "cas", "key": key, "from": 0, "to": trial.clients.new_number()}
    match = {**mismatch, "from": write["value"], "to": trial.clients.new_number()}
    missing = {**mismatch, "key": trial.new_key()}
    requests_and_errors = [
        (read, None),
        (missing, KEY_DOES_NOT_EXIST),
        (write, None),
        (mismatch, PRECONDITION_FAILED),
        (read, None),
        (match, None),
        (read, None),
    ]
    for request, code in requests_and_errors:
        call = await trial.insist(request, nodes)
        trial.check()
        if code is not None and call.code != code:
            raise ChaosViolation(SAFETY, f"expected error {code}: {call}")
    await trial.serve(nodes, needed=15)


async def _replication(trial: Trial) -> None:
    """Write through each node and read through all. Then isolate every node: none may acknowledge a write."""
    key, nodes = trial.new_key(), trial.nodes
    orders = [[node, *trial.without(node)] for node in nodes]
    for order in orders:
        await trial.insist(trial.write(key), order)
        for other in orders:
            await trial.insist({"type": "read", "key": key}, other)
        trial.check()
    await trial.serve(nodes, needed=20)
    with trial.split(*([node] for node in nodes)):
        for call in await trial.probe([(node, trial.write(key)) for node in nodes]):
            if call.outcome is Outcome.OK:
                raise ChaosViolation(
                    SAFETY, f"{call.node} acknowledged a write that no other node can have: {call}"
                )


async def _leader_failure(trial: Trial) -> None:
    """Twice: a follower misses some writes, and returns and campaigns just as the leader fails."""
    for _ in range(2):
        await trial.serve(trial.nodes)
        behind, other = trial.without(trial.leader())
        with trial.split([behind]):
            await trial.insist(trial.write(), trial.without(behind))
            await trial.serve(trial.without(behind), needed=5)
            await trial.await_message(behind, other)
        leader = trial.leader(among=trial.without(behind))
        (voter,) = trial.without(behind, leader)
        with trial.split([leader]), trial.paused(leader):
            with trial.paused(voter):  # so that the node with the short log asks for votes first
                await trial.await_message(behind, voter)
            trial.situation = f"after the leader, {leader}, had failed"
            await trial.insist(trial.write(), [behind, voter])
            await trial.read_back([behind, voter])
    await trial.serve(trial.nodes)
    await trial.read_back(trial.nodes)


async def _partitions(trial: Trial) -> None:
    """Cut off the leader in a minority, write to the majority, and ask the minority for the stale values.

    The four turns start at different requests, so that each is once the first that the cut-off leader gets.
    """
    for turn, minority_size in enumerate((1, 2, 1, 1)):
        await trial.serve(trial.nodes)
        key = trial.new_key()  # on a used one, an old write without a reply could explain any answer
        await trial.insist(trial.write(key), trial.nodes)
        leader = await trial.settled_leader()
        minority = [leader, *trial.without(leader)][:minority_size]
        majority = trial.without(*minority)
        with trial.split(minority):
            requests: list[Body] = []
            for write in (trial.write(key), trial.write()):  # the minority has an old value, or no key
                await trial.insist(write, majority)
                # This cas changes nothing, so that one without a reply cannot explain another's refusal.
                cas = {"type": "cas", "key": write["key"], "from": write["value"], "to": write["value"]}
                requests += [{"type": "read", "key": write["key"]}, cas]
            probes = [(node, request) for request in requests[turn:] + requests[:turn] for node in minority]
            await trial.probe([*probes, *((node, trial.write()) for node in minority)])
            await trial.read_back(majority)
        await trial.read_back(trial.nodes)
    await trial.serve(trial.nodes)


async def _unreliable_network(trial: Trial) -> None:
    """Deliver old messages again, and then serve clients while messages are lost, delayed and repeated."""
    await trial.serve(trial.nodes, needed=5)
    for node in trial.nodes:  # the messages of a write arrive again after the next write
        key, order = trial.new_key(), [node, *trial.without(node)]  # the order in which the nodes are asked
        with trial.network.copying() as copies:
            await trial.insist(trial.write(key), order)
        await trial.insist(trial.write(key), order)
        trial.deliver(copies)
        trial.situation = "after old messages were delivered again"
        await trial.insist({"type": "read", "key": key}, order)
        trial.check()
    with trial.unreliable(UNRELIABLE):
        await trial.serve(trial.nodes, needed=40)
        leader = trial.leader()
        with trial.paused(leader):
            await trial.serve(trial.without(leader))
        await trial.serve(trial.nodes)
    await trial.read_back(trial.nodes)


async def _crash_and_restart(trial: Trial) -> None:
    """Under load, kill all nodes or only the leader just as an entry is replicated. No write may be lost."""
    for kills_all in (True, False, False, True):
        await trial.insist(trial.write(), trial.nodes)
        async with trial.clients.working(6, trial.nodes):  # so that the crash interrupts requests
            await trial.clients.progress(5, ("read", "write"), trial.situation)
            leader = await trial.aim(Moment.REPLICATED, trial.nodes)
            victims = trial.nodes if kills_all else [leader]
            async with trial.killed(*victims):
                if not kills_all:
                    await trial.insist(trial.write(), trial.without(leader))
        await trial.read_back(trial.nodes)


async def _stale_logs(trial: Trial) -> None:
    await _long_stale_log(trial)
    await _old_messages(trial)
    await _figure_8(trial)


async def _long_stale_log(trial: Trial) -> None:
    """Let an isolated leader collect a long log and campaign first. Once its log is repaired, let it lead."""
    old = await trial.settled_leader()
    # The old leader is cut off, and collects writes that it cannot commit. The others commit two.
    with trial.split([old]):
        await trial.probe([(old, trial.write()) for _ in range(12)], seconds=0.1)
        for _ in range(2):
            await trial.insist(trial.write(), trial.without(old))
        new = trial.leader(among=trial.without(old))
        (voter,) = trial.without(old, new)
    # The new leader is cut off instead. The old one campaigns first, but must not win with its stale log.
    with trial.split([new]):
        await trial.favour(old, voter)
        await trial.insist(trial.write(), [old, voter])
        await trial.read_back([old, voter])
    leader = await trial.settled_leader()  # all are connected again
    if leader != old:
        with trial.split([leader]):
            await trial.favour(old, *trial.without(old, leader))
            await trial.read_back([old, *trial.without(old, leader)])


async def _old_messages(trial: Trial) -> None:
    """Cut off the leader and give it a write. Then deliver its old requests, and their replies, again."""
    leader = await trial.settled_leader()
    followers = trial.without(leader)
    with trial.network.copying() as copies:
        for _ in range(3):
            await trial.insist(trial.write(), [leader, *followers])
        # The followers still get the leader's requests, but their replies are lost.
        with trial.split([leader], keeping=product([leader], followers)):
            await trial.probe([(leader, trial.write())], seconds=0.15)
    # No follower gets this last write, so the old replies must not commit it.
    with trial.split([leader]):
        await trial.probe([(leader, trial.write())], seconds=0.05)
        trial.deliver(reversed(copies))
        await trial.insist(trial.write(), followers)
        await trial.read_back(followers)


async def _figure_8(trial: Trial) -> None:
    """Give two leaders in turn a write while they are cut off. Let the first lead again, then the second."""
    first = await trial.settled_leader()
    with trial.split([first]):
        (call,) = await trial.probe([(first, trial.write())], seconds=0.1)  # stays in its log alone
        others = trial.without(first)
        for _ in range(4):  # an election and heartbeats, without any request that would make an entry
            await trial.await_message(others[0], others[1])
        second = trial.leader(among=others)
        (voter,) = trial.without(first, second)
    # The second leader is cut off with a write of its own. The first returns, and may spread its old write.
    with trial.split([second]):
        await trial.probe([(second, trial.write())], seconds=0.05)
        await trial.favour(first, voter)
        await trial.until(lambda: call.outcome is Outcome.OK, seconds=0.5)
    with trial.split([first]):
        # The second returns, and campaigns first. If the first write got an OK, it must survive that.
        await trial.favour(second, voter)
        await trial.insist(trial.write(), [second, voter])
        await trial.read_back([second, voter])
    await trial.read_back(trial.nodes)


async def _rival_candidates(trial: Trial) -> None:
    """Two followers campaign in the same term. Their requests wait until both have.

    Both are cut off, so their requests are lost, and ``_poll`` delivers copies of them. Either both ask all
    voters, or they split the voters between them.
    """
    for shares_voters in (True, False, True):
        leader = await trial.settled_leader()
        first, second, *voters = trial.without(leader)
        with trial.network.copying() as copies, trial.split([first], [second]):
            await asyncio.gather(*(trial.await_message(rival, voters[-1]) for rival in (first, second)))
            with trial.split(*([node] for node in trial.nodes)):
                await _poll(trial, copies, first, voters if shares_voters else voters[:1])
                await _poll(trial, copies, second, voters if shares_voters else voters[1:])
        await _use_both(trial, (first, second), voters)
    await _late_votes(trial)


async def _late_votes(trial: Trial) -> None:
    """Deliver a candidate's votes only after it has missed a write and has started further elections."""
    candidate, *voters = trial.without(await trial.settled_leader())
    with trial.split([candidate]):
        # The cut-off candidate campaigns. The voters get copies of its requests, but their votes are lost.
        with trial.network.copying() as copies:
            await trial.await_message(candidate, voters[-1])
            replies = asyncio.gather(
                *(trial.await_message(voter, candidate, seconds=0.3) for voter in voters)
            )
            trial.deliver([(src, message) for src, message in copies if src == candidate])
            await replies
        write = trial.write()
        await trial.insist(write, trial.without(candidate))
        for _ in range(2):  # it campaigns again
            await trial.await_message(candidate, voters[-1])
        trial.deliver(
            [(src, message) for src, message in copies if src in voters and message.dest == candidate]
        )
        # If it has counted these old votes, it now leads, and answers the read without that write.
        await trial.await_message(candidate, voters[-1], seconds=0.1)
    await trial.insist({"type": "read", "key": write["key"]}, [candidate, *trial.without(candidate)])
    trial.check()


async def _poll(trial: Trial, copies: Copies, candidate: str, voters: Sequence[str]) -> None:
    """Deliver a cut-off candidate's requests to voters, and their replies twice."""
    replies = asyncio.gather(*(trial.await_message(voter, candidate, seconds=0.3) for voter in voters))
    trial.deliver([(src, message) for src, message in copies if src == candidate and message.dest in voters])
    await replies
    votes = [(src, message) for src, message in copies if src in voters and message.dest == candidate]
    trial.deliver(votes + votes)


async def _use_both(trial: Trial, rivals: Sequence[str], voters: Sequence[str]) -> None:
    """Let two nodes that may both have been elected serve clients, so that a double election shows.

    Only the links between a rival and a voter work. Each rival gets a write, and then reads of both keys.
    """
    links = [*product(rivals, voters), *product(voters, rivals)]
    with trial.split(*([node] for node in trial.nodes), keeping=links):
        await asyncio.sleep(0.02)  # for the votes to be counted
        calls = await trial.probe([(rival, trial.write()) for rival in rivals])
        await trial.probe(
            [(rival, {"type": "read", "key": call.request["key"]}) for rival in rivals for call in calls]
        )
    await trial.read_back(trial.nodes)


async def _partial_restarts(trial: Trial) -> None:
    """Let a bare majority store writes, and kill all of it but one node, which is restarted.

    That node, the keeper, must bring the writes to the nodes that are behind. Then let voters crash too.
    """
    for keeps_leader in (False, True):
        leader = await trial.settled_leader()
        *behind, first, second = trial.without(leader)
        with trial.split(behind):  # so that a bare majority has the next writes
            with trial.network.copying() as copies:
                for _ in range(2):
                    await trial.insist(trial.write(), [leader, first, second])
            leader = trial.leader([leader, first, second])
            keeper = leader if keeps_leader else trial.without(leader, *behind)[0]
            # Only the keeper and the nodes that are behind stay up. If the keeper is a follower, it gets the
            # leader's old requests again, newest first.
            async with trial.killed(*trial.without(keeper, *behind)):
                late = [(src, message) for src, message in copies if src == leader and message.dest == keeper]
                if late:
                    trial.deliver(reversed(late))  # if these delete entries, only a restart shows it
                    await asyncio.sleep(0.1)
                await trial.restart(keeper)
                with trial.split(trial.nodes):  # one side with all nodes: no link is cut
                    await trial.insist(trial.write(), [*behind, keeper])
                    await trial.read_back([*behind, keeper])
    for starts_quickly in (True, False, True):
        await _voters_crash(trial, starts_quickly=starts_quickly)


async def _voters_crash(trial: Trial, *, starts_quickly: bool) -> None:
    """Two followers campaign in the same term, and the voters are restarted between their requests.

    The voters must be up before the second candidate times out again, but not time out before it asks.
    """
    leader = await trial.settled_leader()
    first, second, *voters = trial.without(leader)
    with trial.network.copying() as copies, trial.split([first]):
        # The first rival is cut off and campaigns. Then the voters get its request.
        await trial.await_message(first, voters[-1])
        with trial.split([first], voters):  # the old leader keeps the second rival quiet
            await _poll(trial, copies, first, voters)
        # Now every node is alone. The second rival campaigns, and asks the restarted voters.
        with trial.split(*([node] for node in trial.nodes)):
            campaign = asyncio.ensure_future(trial.await_message(second, voters[-1]))
            async with trial.killed(*voters):
                if starts_quickly:  # such voters stay down until the second rival has campaigned
                    await campaign
            await campaign
            await _poll(trial, copies, second, voters)
    await _use_both(trial, (first, second), voters)


async def _leader_churn(trial: Trial) -> None:
    """Under load and on a bad network, leaders are cut off and voters are killed at the worst moments.

    Each round cuts off the leader just as it has replicated an entry. In the election that follows, either a
    node is restarted right after its vote, or the winner is cut off right after its first message.
    """

    async def progress() -> None:
        await trial.clients.progress(2, ("read", "write"), trial.situation)

    with trial.unreliable(UNRELIABLE):
        async with trial.clients.working(9, trial.nodes):
            for moment in (Moment.ELECTED, Moment.VOTED, Moment.ELECTED, Moment.VOTED):
                await progress()
                old_leader = await trial.aim(Moment.REPLICATED, trial.nodes)
                with trial.split([old_leader]):
                    if trial.observer is None:  # only progress shows that there is a new leader
                        await progress()
                    target = await trial.aim(moment, trial.without(old_leader))
                    if moment is Moment.VOTED:
                        await trial.restart(target)
                if moment is Moment.ELECTED:
                    with trial.split([target]):
                        await progress()
                trial.check()
    await trial.read_back(trial.nodes)


STAGES: dict[int, ClusterStage | RuleStage] = {
    1: ClusterStage("one node", 1, _one_node),
    2: ClusterStage("replication", 3, _replication),
    3: ClusterStage("leader failure", 3, _leader_failure),
    4: ClusterStage("partitions", 5, _partitions),
    5: ClusterStage("unreliable network", 5, _unreliable_network),
    6: ClusterStage("crash and restart", 3, _crash_and_restart),
    7: RuleStage("voter rules", VOTER_SITUATIONS),
    8: RuleStage("follower rules", FOLLOWER_SITUATIONS),
    9: RuleStage("candidate rules", CANDIDATE_SITUATIONS),
    10: RuleStage("leader rules", LEADER_SITUATIONS),
    11: RuleStage("persistent state", PERSISTENCE_SITUATIONS),
    12: ClusterStage("stale logs", 3, _stale_logs),
    13: ClusterStage("rival candidates", 5, _rival_candidates),
    14: ClusterStage("partial restarts", 5, _partial_restarts),
    15: ClusterStage("leader churn", 3, _leader_churn),
}
