"""From whom a member takes what, when its own list of the members may be the one that is old."""

import asyncio
from pathlib import Path
from random import Random

import pytest

from raftkv.raft import ChangeKind, HardState, bootstrap_entry, make_core
from raftkv.raft.messages import ForwardProposals, Heartbeat
from raftkv.schema.kv import PutRequest
from raftkv.server.node.peers import STALE_AFTER_TIMEOUTS, PeerAdmission
from raftkv.server.node.transport import PeerAccess
from raftkv.server.state.auth.store import MEMBER
from raftkv.server.state.commands import RequestId, encode_command
from raftkv.trace import PeerRefused
from tests.server.node.loopback import LoopbackCluster, info
from tests.server.node.test_members import add_learner, promote, ready_leader, told

NOBODY = 4711


def standings_in(*voters: int) -> PeerAdmission:
    """What member 1 makes of others before it hears of a leader; without ``voters`` its log is empty."""
    entries = [bootstrap_entry(voters, b"")] if voters else []
    core = make_core(1, entries, HardState(1, 0, 1) if voters else HardState(), rng=Random(1))
    return PeerAdmission(core, election_ticks=10)


@pytest.mark.parametrize(
    ("voters", "at_first", "later"),
    [
        (
            (),
            PeerAccess.REMOTE,
            PeerAccess.REMOTE,
        ),  # it joins: who talks to it first tells it who the members are
        ((1,), PeerAccess.REJECTED, PeerAccess.REJECTED),  # nobody can have been added without its vote
        ((1, 2, 3), PeerAccess.REJECTED, PeerAccess.REMOTE),
    ],
)
def test_whom_a_member_without_a_leader_lets_in(
    voters: tuple[int, ...], at_first: PeerAccess, later: PeerAccess
) -> None:
    standings = standings_in(*voters)
    for _ in range(STALE_AFTER_TIMEOUTS * 10):
        assert standings.access(NOBODY) is at_first
        standings.tick()
    assert standings.access(NOBODY) is later
    assert all(standings.access(voter) is PeerAccess.MEMBER for voter in voters)


async def test_a_command_of_a_guest_is_not_appended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It would say by itself who asks for it, also that a member does."""
    monkeypatch.setattr(PeerAdmission, "_may_need", lambda *_: True)
    async with LoopbackCluster(tmp_path) as cluster:
        leader = await ready_leader(cluster)
        command = encode_command(RequestId(NOBODY, 1, 1), PutRequest(key=b"k", value=b"stranger"), MEMBER)
        for _ in range(3):
            leader.receive(ForwardProposals(NOBODY, leader.member_id, leader.term, (command,)))
        await leader.propose(PutRequest(key=b"k", value=b"v"))
        assert leader.machine.store.revision == 2
        events = cluster.running[leader.member_id].events
        assert [event.peer for event in events if isinstance(event, PeerRefused)] == [NOBODY]


async def test_who_hears_a_leader_listens_to_no_stranger(tmp_path: Path) -> None:
    async with LoopbackCluster(tmp_path) as cluster:
        leader = await ready_leader(cluster)
        await cluster.converged()
        follower = next(cluster.node(member) for member in cluster.ids if member != leader.member_id)
        assert follower.peer_access(leader.member_id) is PeerAccess.MEMBER
        assert follower.peer_access(NOBODY) is PeerAccess.REJECTED
        follower.receive(Heartbeat(NOBODY, follower.member_id, 1000, 0, 1))
        await follower.read_barrier()
        assert follower.term == leader.term


async def test_a_member_follows_a_leader_that_was_added_while_it_was_down(tmp_path: Path) -> None:
    """All others were replaced meanwhile, so nobody whom it knows could tell it."""
    async with LoopbackCluster(tmp_path) as cluster:
        await cluster.stop(3)
        for new, old in ((4, 1), (5, 2)):
            await add_learner(cluster, new)
            await promote(cluster, new)
            leader = await ready_leader(cluster)
            await leader.change_members(ChangeKind.REMOVE, info(old))
            while not cluster.running[old].ended:
                await asyncio.sleep(0.01)
            await cluster.stop(old)
        behind = await cluster.start(3)
        assert behind.peer_access(4) is PeerAccess.REJECTED
        while told(cluster, 3) != [(3, False), (4, False), (5, False)]:
            await asyncio.sleep(0.01)
        assert behind.peer_access(4) is behind.peer_access(5) is PeerAccess.MEMBER
        assert behind.peer_access(1) is PeerAccess.REMOTE  # it was removed, and is told so
