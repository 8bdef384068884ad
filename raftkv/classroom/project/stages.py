"""The six stages: what each does to the cluster, and the usual causes of a failure."""

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from raftkv.classroom.project.trial import Trial
from raftkv.lab import partitions
from raftkv.lab.chaos.errors import Violation
from raftkv.lab.chaos.nemesis import targets
from raftkv.lab.chaos.nemesis.links import Degraded, all_links
from raftkv.lab.chaos.nemesis.partitions import Cut, Partition
from raftkv.lab.chaos.nemesis.processes import Kill, Pause
from raftkv.lab.chaos.systems.maelstrom.network import Conditions
from raftkv.lab.chaos.systems.maelstrom.protocol import KEY_DOES_NOT_EXIST, PRECONDITION_FAILED
from raftkv.lab.checkers.history import Outcome

SAFETY = "safety"
"""Name of the check for wrong answers that linearizability alone does not reveal."""

UNRELIABLE = Conditions(delay=0.005, loss=0.05, duplication=0.3, reordering=0.1)


class Stage(NamedTuple):
    """A stage. ``unsafe`` and ``stuck`` are the usual causes of a wrong answer and of a lack of progress."""

    title: str
    nodes: int
    script: Callable[[Trial], Awaitable[None]]
    unsafe: str
    stuck: str


def _split(*sides: Sequence[str]) -> Partition:
    """Return a partition into the given groups of nodes."""
    ways = [
        way for n, side in enumerate(sides) for other in sides[:n] for way in partitions.between(side, other)
    ]
    cut = Cut(tuple(ways), tuple(sides[0]), " | ".join(", ".join(side) for side in sides))
    return Partition(lambda *_: cut)


def _pause(name: str) -> Pause:
    return Pause(targets.named(name))


async def _one_node(trial: Trial) -> None:
    key, nodes = trial.new_key(), trial.nodes
    read, write = {"type": "read", "key": key}, trial.write(key)
    mismatch = {"type": "cas", "key": key, "from": 0, "to": trial.clients.new_number()}
    match = {**mismatch, "from": write["value"], "to": trial.clients.new_number()}
    missing = {**mismatch, "key": trial.new_key()}
    script = [(read, KEY_DOES_NOT_EXIST), (missing, KEY_DOES_NOT_EXIST), (write, None)]
    script += [(mismatch, PRECONDITION_FAILED), (read, None), (match, None), (read, None)]
    for request, code in script:
        call = await trial.insist(request, nodes)
        trial.check()
        if code is not None and call.code != code:
            raise Violation(SAFETY, f"expected error {code}: {call}")
    await trial.serve(nodes, 15)


async def _replication(trial: Trial) -> None:
    key, nodes = trial.new_key(), trial.nodes
    orders = [[node, *trial.without(node)] for node in nodes]
    for order in orders:
        await trial.insist(trial.write(key), order)
        for other in orders:
            await trial.insist({"type": "read", "key": key}, other)
        trial.check()
    await trial.serve(nodes, 20)
    async with trial.under(_split(*([node] for node in nodes))):
        for call in await trial.probe([(node, trial.write(key)) for node in nodes]):
            if call.outcome is Outcome.OK:
                raise Violation(
                    SAFETY, f"{call.node} acknowledged a write that no other node can have: {call}"
                )


async def _leader_failure(trial: Trial) -> None:
    """Twice: a follower misses some writes, and returns and campaigns just as the leader fails."""
    for _ in range(2):
        await trial.serve(trial.nodes)
        behind = trial.without(trial.network.likely_leader())[0]
        async with trial.under(_split([behind], trial.without(behind))):
            await trial.insist(trial.write(trial.new_key()), trial.without(behind))
            await trial.serve(trial.without(behind), 5)
            await trial.await_message_from(behind)
        leader = trial.network.likely_leader()
        leader, voter = sorted(trial.without(behind), key=lambda node: node != leader)
        async with trial.under(_split([leader], [behind, voter])), trial.under(_pause(leader)):
            async with trial.under(_pause(voter)):  # so that the node with the short log asks for votes first
                await trial.await_message_from(behind)
            trial.situation = f"after the leader, {leader}, had failed"
            await trial.insist(trial.write(trial.new_key()), [behind, voter])
            await trial.read_back([behind, voter])
    await trial.serve(trial.nodes)
    await trial.read_back(trial.nodes)


async def _partitions(trial: Trial) -> None:
    key = trial.new_key()
    await trial.insist(trial.write(key), trial.nodes)
    for size in (1, 2, 1):
        await trial.serve(trial.nodes)
        leader = trial.network.likely_leader()
        minority = [leader, *trial.without(leader)][:size]
        majority = trial.without(*minority)
        async with trial.under(_split(minority, majority)):
            await trial.insist(trial.write(key), majority)
            reads = [(node, {"type": "read", "key": key}) for node in minority]
            await trial.probe([*reads, *((node, trial.write(trial.new_key())) for node in minority)])
            await trial.read_back(majority)
        await trial.read_back(trial.nodes)
    await trial.serve(trial.nodes)


async def _unreliable_network(trial: Trial) -> None:
    await trial.serve(trial.nodes, 5)
    for node in trial.nodes:  # the messages of a write arrive again after the next write
        key, order = trial.new_key(), [node, *trial.without(node)]
        with trial.network.copying() as copies:
            await trial.insist(trial.write(key), order)
        await trial.insist(trial.write(key), order)
        trial.network.duplicate(copies)
        trial.situation = "after old messages were delivered again"
        await trial.insist({"type": "read", "key": key}, order)
        trial.check()
    async with trial.under(Degraded(all_links, UNRELIABLE), "unreliable-network"):
        await trial.serve(trial.nodes, 40)
        async with trial.under(_pause(leader := trial.network.likely_leader())):
            await trial.serve(trial.without(leader))
        await trial.serve(trial.nodes)
    await trial.read_back(trial.nodes)


async def _crash_and_restart(trial: Trial) -> None:
    for choose in (targets.everyone, targets.the_leader, targets.the_leader, targets.everyone):
        await trial.insist(trial.write(trial.new_key()), trial.nodes)
        async with trial.clients.working(6, trial.nodes):  # so that the crash interrupts requests
            await trial.clients.progress(5, ("read", "write"), trial.situation)
            async with trial.under(Kill(choose), "crash"):
                if survivors := list(trial.network.running):
                    await trial.insist(trial.write(trial.new_key()), survivors)
        await trial.read_back(trial.nodes)


STAGES = {
    1: Stage(
        "one node",
        1,
        _one_node,
        "The state machine is wrong (paper §2). A read or cas of a missing key must return error 20. A cas "
        'whose "from" differs from the stored value must return error 22 and change nothing.',
        "A single node is its own majority. It must win the election with its own vote, and commit each "
        "entry without waiting for a reply (paper §5.2, §5.3).",
    ),
    2: Stage(
        "replication",
        3,
        _replication,
        "A node answered from its own copy, or before the entry was committed. Only the leader may answer, "
        "and only after a majority has stored the entry and the leader has applied it (paper §5.3, §8).",
        "No leader is elected, or the leader never commits. Randomize the election timeouts, and send "
        "heartbeats at a much shorter interval (paper §5.2). The leader must advance commitIndex when a "
        "majority of the matchIndex values have reached an entry (paper §5.3).",
    ),
    3: Stage(
        "leader failure",
        3,
        _leader_failure,
        "A new leader lacked a committed entry. A node must not vote for a candidate whose log is less up "
        "to date than its own (paper §5.4.1). Followers must apply committed entries too (paper §5.3). A new "
        "leader must commit an entry of its own term before it serves reads (paper §8).",
        "Followers must start an election when heartbeats stop, and any node must step down on seeing a "
        "higher term (paper §5.1, §5.2). The leader must lower nextIndex until a returning follower's log "
        "matches (paper §5.3).",
    ),
    4: Stage(
        "partitions",
        5,
        _partitions,
        "A deposed leader in the minority kept answering. Put reads through the log, or confirm leadership "
        "with a majority before each read (paper §8). Commit only with a majority of all nodes, and replace "
        "conflicting entries after the partition heals (paper §5.3).",
        "The majority must elect a leader without waiting for the minority (paper §5.2). After the "
        "partition heals, the old leader must step down (paper §5.1) and replace its conflicting entries "
        "(paper §5.3).",
    ),
    5: Stage(
        "unreliable network",
        5,
        _unreliable_network,
        "A late or repeated message was treated as new. Apply a forwarded request only once: recognize a "
        "repeat by its client and msg_id (paper §8). Truncate the log only where an entry has the same index "
        "as the leader's but a different term. Count each node's vote or reply only once, and "
        "ignore replies from earlier terms (paper figure 2).",
        "A lost message was never sent again. The leader must retry AppendEntries until it succeeds (paper "
        "§5.3, §5.5), and a candidate must start a new election after a timeout (paper §5.2).",
    ),
    6: Stage(
        "crash and restart",
        3,
        _crash_and_restart,
        "A node forgot something that it had promised. Write currentTerm, votedFor and the log to "
        "$NODE_DATA_DIR before sending any message that depends on them, and load them on 'init' (paper "
        "figure 2, persistent state).",
        "A restarted node must load its state, start as a follower, and apply its log again as commitIndex "
        "advances (paper figure 2). A new leader must commit an entry of its own term, because entries of "
        "earlier terms are committed only together with one (paper §5.4.2).",
    ),
}
