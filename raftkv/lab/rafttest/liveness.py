"""The commands of a script that wait for an outcome: ``campaign``, ``sync`` and ``settle``.

A core chooses its batch size, when it sends, and how it backs up after a refusal. These commands depend on
none of that: they tick and deliver until the outcome shows in the members' status, or raise ``NotLive``.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random

from raftkv.errors import ProposalDropped
from raftkv.lab.rafttest.cluster import ELECTION_TICKS, CoreCluster, LongestTimeouts, NotLive
from raftkv.lab.rafttest.describe import name
from raftkv.raft import Part, Role
from raftkv.raft.messages import AppendEntries, PreVoteReply, RequestPreVote
from raftkv.raft.quorum import is_majority

MAX_TICKS = 300
"""Ticks after which a cluster that has not reached an outcome counts as stuck."""

STABLE_TICKS = ELECTION_TICKS // 2
"""Ticks for which all members must agree before ``settle`` proposes anything."""

MAX_SYNC_TICKS = 1000
"""Ticks after which ``sync`` ends although the members still change."""

ROUNDS_PER_TICK = 4
"""Rounds of delivery after each tick of ``sync``."""


def campaign(cluster: CoreCluster, node: int) -> None:
    """Start an election at a member of any core. Give up if it starts none, as a witness does."""
    member = cluster.members[node]
    term = member.status.term
    if Part.TRANSFER in cluster.parts:
        cluster.stand(node)  # a TimeoutNow starts it at once
    # Otherwise, tick the member until its election timer fires, and grant the pre-votes that it asks for.
    for _ in range(4 * ELECTION_TICKS):
        if member.status.role is Role.LEADER or member.status.term > term:
            return
        cluster.tick(node)
        for peer in cluster.voters:  # a pre-vote changes no state, so it can be granted for the peer
            queue = cluster.links.get((node, peer))
            if queue and isinstance(asked := queue[-1], RequestPreVote):
                cluster.drop(node, peer, len(queue) - 1)
                cluster.inject(PreVoteReply(peer, node, asked.term, granted=True))


def sync(cluster: CoreCluster, leader: int, last_index: int | None, output: list[str]) -> None:
    """Tick a leader and deliver until no new state appears for an election timeout.

    No entry after ``last_index`` arrives. What idle ticks add to ``output`` is removed.
    """
    seen: set[tuple[object, ...]] = set()
    idle_ticks = 0
    for _ in range(MAX_SYNC_TICKS):
        lines_before = len(output)
        cluster.tick(leader)
        for _ in range(ROUNDS_PER_TICK):
            if last_index is not None:
                _withhold_entries_after(cluster, last_index)
            for node in cluster.running():
                while cluster.members[node].writes:
                    cluster.persist(node)
            cluster.deliver_round()
        state = tuple(_state_of(cluster, node) for node in cluster.running())
        idle_ticks = idle_ticks + 1 if state in seen else 0
        seen.add(state)
        if idle_ticks:
            del output[lines_before:]
        if idle_ticks == ELECTION_TICKS:
            return


def _state_of(cluster: CoreCluster, node: int) -> tuple[object, ...]:
    """Return what replication can change at a member, to be compared with earlier states."""
    status = cluster.members[node].status
    last = status.log.last_index
    peers = tuple((peer.match_index, peer.next_index) for peer in status.peers.values())
    return status.role, status.term, status.commit_index, last, status.log.term(last), peers


def _withhold_entries_after(cluster: CoreCluster, last_index: int) -> None:
    """Remove the entries after ``last_index`` from every AppendEntries in flight."""
    for queue in cluster.links.values():
        for position, message in enumerate(list(queue)):
            if isinstance(message, AppendEntries):
                count = max(0, last_index - message.prev_index)
                if count < len(message.entries):
                    cluster.shorten(position, message, count)


def settle(cluster: CoreCluster, *, hints: bool = True) -> None:
    """End all faults. The members must agree on a leader and its log, commit proposals and serve reads.

    With ``hints``, leaders receive a hint for each snapshot that was lost.
    """
    _end_faults(cluster)
    _require_service(cluster, hints=hints)


def settle_among(cluster: CoreCluster, detail: int) -> None:
    """Like ``settle``, but first a bare majority must carry on alone. ``detail`` selects its members.

    The return of every member can hide that one of them has lost something, or can no longer catch up.
    """
    cluster.bare_majority = []
    _end_faults(cluster)
    _start_added_members(cluster)
    for link in cluster.busy_links():  # a message may hold a configuration that no log has any longer
        while cluster.links[link]:
            cluster.drop(*link)
    voter_sets, left = _voter_sets(cluster), cluster.running()
    for node in Random(detail).sample(left, len(left)):
        others = [one for one in left if one != node]
        if others and all(is_majority(voters, others) for voters in voter_sets):
            cluster.crash(node)
            left = others
    if absent := cluster.down():
        cluster.bare_majority = left
        try:
            _require_service(cluster, hints=True)
        except NotLive as error:
            raise NotLive(f"with only {' and '.join(map(name, absent))} down: {error}") from None
    settle(cluster)


def _require_service(cluster: CoreCluster, *, hints: bool) -> None:
    """Require the members that are not down to agree on a leader and its log, to commit, and to read."""
    wait = partial(_wait, cluster, hints=hints)  # lets time pass until a function reports no problem
    wait(partial(_disagreement, cluster), STABLE_TICKS)
    (leader,) = cluster.leaders()
    members = _members(cluster, leader)
    _read(cluster, leader, wait)  # before anything is proposed, because new entries can hide a stall
    proposers = members if Part.FORWARDING in cluster.parts else (leader,)
    for node in proposers:
        data = b"last%d" % node  # a command that only this member proposes
        start = len(cluster.members[node].applied)
        with suppress(ProposalDropped):  # the wait reports it
            cluster.propose(node, data)
        wait(partial(_unapplied, cluster, members, node, data, start))
        _read(cluster, node, wait)
    for node in members:
        if cluster.members[node].applied != cluster.members[leader].applied:
            raise NotLive(f"{name(node)} and {name(leader)} applied different entries")


def settle_around(cluster: CoreCluster, detail: int) -> None:
    """End all faults but the cut links of one dispensable member. The others must keep a stable leader.

    ``detail`` selects the member, and which of its links stay cut in which direction.
    """
    _end_faults(cluster)
    _start_added_members(cluster)
    spare = [node for node in cluster.running() if _can_do_without(cluster, node)]
    if not spare:
        return
    isolated = spare[detail % len(spare)]
    for node in cluster.members:
        if node == isolated:
            continue
        cut_to, cut_from = _cut_directions(detail, node)
        if cut_to:
            cluster.cut_link(node, isolated)
        if cut_from:
            cluster.cut_link(isolated, node)
    term, commit = _term_and_commit_after(cluster, intervals=200)
    for node in cluster.leaders():
        with suppress(ProposalDropped):
            cluster.propose(node, b"last")
    later_term, later_commit = _term_and_commit_after(cluster, intervals=60)
    if later_term != term:
        raise NotLive(f"the term went from {term} to {later_term} while only {name(isolated)} was cut off")
    if later_commit <= commit:
        raise NotLive(f"nothing was committed while only {name(isolated)} was cut off")


def _cut_directions(detail: int, node: int) -> tuple[bool, bool]:
    """Return whether to cut the link from ``node`` to the isolated member, and the link back.

    ``detail`` is an arbitrary number that selects one of three patterns.
    """
    match detail % 3:
        case 0:  # the isolated member can only send
            return True, False
        case 1:  # it can only receive
            return False, True
        case _:  # the two low bits decide, so consecutive peers get different combinations
            bits = detail + node
            return bool(bits & 1), bool(bits & 2)


def _end_faults(cluster: CoreCluster) -> None:
    cluster.heal()
    for node in sorted(cluster.paused):
        cluster.resume(node)
    for node in cluster.down():
        cluster.restart(node)


def _wait(cluster: CoreCluster, problem: Callable[[], str], ticks: int = 0, *, hints: bool) -> None:
    """Let time pass until ``problem`` has returned "" for ``ticks`` ticks in a row."""
    quiet_ticks, last_problem = 0, ""
    for _ in range(MAX_TICKS):
        cluster.stabilize()
        if found := problem():
            last_problem = found
            quiet_ticks = 0
        else:
            quiet_ticks += 1
        if quiet_ticks > ticks:
            return
        _start_added_members(cluster)
        if hints:
            cluster.report_lost_snapshots()
        # Equal timeouts that expire at the same moment would split every vote.
        cluster.pass_interval(in_turn=isinstance(cluster.rng, LongestTimeouts))
    raise NotLive(f"{MAX_TICKS} ticks after the last fault {last_problem}")


def _members(cluster: CoreCluster, node: int) -> tuple[int, ...]:
    """Return the members of the cluster as ``node`` sees them, except those that are down."""
    members = cluster.voters
    if Part.MEMBERSHIP in cluster.parts:
        members = tuple(cluster.members[node].status.configuration.members)
    down = cluster.down()
    return tuple(one for one in members if one not in down)


def _start_added_members(cluster: CoreCluster) -> None:
    named = {one for node in cluster.running() for one in _members(cluster, node)}
    for node in sorted(named - cluster.members.keys()):
        cluster.start(node)


def _disagreement(cluster: CoreCluster) -> str:
    """Say why the members have not all applied the log of one stable leader, or return ""."""
    leaders = cluster.leaders()
    if len(leaders) != 1:
        return f"{' and '.join(map(name, leaders))} all lead" if leaders else "there is no leader"
    (leader_id,) = leaders
    leader, who = cluster.members[leader_id].status, f"leader {name(leader_id)}"
    if Part.TRANSFER in cluster.parts and leader.transferee:
        return f"{who} is still transferring its leadership"
    if Part.MEMBERSHIP in cluster.parts and leader_id not in leader.configuration.voters:
        return f"{who} is not a voter"
    running = cluster.running()
    last = leader.log.last_index
    for node in _members(cluster, leader_id):
        if node not in running:
            return f"{name(node)} is a member, but does not run"
        status = cluster.members[node].status
        applied = len(cluster.members[node].applied)
        if (status.term, status.leader) != (leader.term, leader_id):
            return f"{name(node)} does not follow {who}"
        if applied != last:
            return f"{name(node)} has applied {applied} of the {last} entries of {who}"
    peers = {node: peer for node, peer in leader.peers.items() if node not in cluster.down()}
    if waiting := [node for node, peer in peers.items() if peer.state == "snapshot"]:
        return f"{who} still waits for {name(waiting[0])} to install a snapshot"
    return ""


def _unapplied(cluster: CoreCluster, members: tuple[int, ...], proposer: int, data: bytes, start: int) -> str:
    """Say which member has not applied the command ``data`` after its first ``start`` entries, or ""."""
    for node in members:
        if all(entry.data != data for entry in cluster.members[node].applied[start:]):
            return f"{name(node)} has not applied a command that was proposed at {name(proposer)}"
    return ""


def _read(cluster: CoreCluster, node: int, wait: Callable[[Callable[[], str]], None]) -> None:
    """Require a member to serve a read that sees everything it has applied."""
    if Part.READ_INDEX not in cluster.parts:
        return
    member = cluster.members[node]
    applied = len(member.applied)
    try:
        context = cluster.read(node)
    except ProposalDropped as error:
        raise NotLive(f"{name(node)} refuses a read after the last fault: {error}") from None

    def problem() -> str:
        indexes = [read.index for read in member.reads if read.context == context]
        if indexes and indexes[0] < applied:
            raise NotLive(f"a read at {name(node)} got index {indexes[0]} after it had applied {applied}")
        return "" if indexes else f"a read at {name(node)} is not answered"

    wait(problem)


def _can_do_without(cluster: CoreCluster, isolated: int) -> bool:
    """Return whether the other members form a majority in every configuration that is in use."""
    return all(
        is_majority(voters, [one for one in voters if one != isolated]) for voters in _voter_sets(cluster)
    )


def _voter_sets(cluster: CoreCluster) -> list[tuple[int, ...]]:
    """Return the voters of every configuration that is in use."""
    in_use = (cluster.members[node].status.configuration.voters for node in cluster.running())
    return [voters for voters in in_use if voters]


def _term_and_commit_after(cluster: CoreCluster, intervals: int) -> tuple[int, int]:
    """Let time pass, delivering all messages, and return the highest term and commit index."""
    for _ in range(intervals):
        cluster.pass_interval()
        cluster.stabilize()
        _start_added_members(cluster)
    statuses = [cluster.members[node].status for node in cluster.running()]
    return max(one.term for one in statuses), max(one.commit_index for one in statuses)
