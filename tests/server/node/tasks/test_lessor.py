"""The lessor, on a manual clock."""

import asyncio
from collections.abc import Coroutine
from dataclasses import replace
from math import inf
from typing import Any

import pytest

from raftkv.errors import NodeStopped, NotLeader, RaftKvError, RequestTimedOut, TooManyRequests
from raftkv.schema.kv import PutRequest
from raftkv.schema.lease import LeaseCheckpoint, LeaseGrantRequest, LeaseRevokeRequest
from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.config import Config
from raftkv.server.node.tasks import lessor as lessor_module
from raftkv.server.node.tasks import timer_wheel
from raftkv.server.node.tasks.lessor import MAX_REVOKES_PER_CHECK, REVOKE_RETRY_SECONDS, LeaseClock, Lessor
from raftkv.server.runtime.metrics import LoopLatency
from raftkv.server.state.commands import CheckpointLeases, ExpireLease, RequestId, encode_command
from raftkv.server.state.machine import Machine
from raftkv.trace import discard

pytestmark = pytest.mark.quick


class Clock:
    """A fake event loop whose time is ``now``."""

    def __init__(self) -> None:
        self.now = 1000.0

    def time(self) -> float:
        return self.now

    def create_future(self) -> asyncio.Future[None]:
        return asyncio.get_running_loop().create_future()


class Leader:
    """The leader of term 3, with a grace period of one second. Its log is applied by ``apply``."""

    def __init__(self, *, checkpoints: bool = False) -> None:
        self.term = 3
        self.clock = Clock()
        self.machine = Machine()
        self.log: list[Any] = []
        self.fails: RaftKvError | None = None
        self.barrier_open = asyncio.Event()
        self.barrier_open.set()
        self.lessor = Lessor(
            Config(experimental_enable_lease_checkpoint=checkpoints),
            self.clock,  # type: ignore[arg-type]
            self.machine,
            LoopLatency(self.clock.time, discard),
            leader_term=self.leader_term,
            read_barrier=self.read_barrier,
            propose=self.propose,
            propose_and_wait=self.propose_and_wait,
        )
        self.lessor._clock = LeaseClock(self.clock.time, inf)  # this leader can always renew

    def leader_term(self) -> int:
        if not self.term:
            raise NotLeader(9)
        return self.term

    async def read_barrier(self) -> None:
        await self.barrier_open.wait()

    def propose(self, command: Any) -> None:
        if self.fails is not None:
            raise self.fails
        self.log.append(command)

    async def propose_and_wait(self, command: Any) -> Any:
        self.propose(command)
        return self.apply()[-1]

    def apply(self, *commands: Any) -> list[Any]:
        """Apply the proposed commands and then ``commands``; return the responses."""
        responses = []
        for command in (*self.log, *commands):
            index = self.machine.applied_index + 1
            data = encode_command(RequestId(1, 1, index), command)
            responses.append(self.machine.apply_command(index, data, self.term).response)
        self.log.clear()
        self.lessor.applied(self.term)
        return responses

    def grant(self, lease: int, seconds: int) -> None:
        self.apply(LeaseGrantRequest(seconds, lease))

    async def check(self, seconds: float = 0.0) -> list[Any]:
        """Advance the clock and run one expiry check; return the proposed commands with ``seen`` zeroed."""
        self.clock.now += seconds
        if self.term:
            await self.lessor._expire_due(self.term)
        return [replace(command, seen=0) for command in self.log]

    def lead(self, term: int, *, applied: bool = True) -> None:
        """Become the leader of ``term``, or a follower for 0.

        ``applied``: an entry of the term is applied.
        """
        self.term = term
        self.lessor.promote(term) if term else self.lessor.demote()
        if applied:
            self.lessor.applied(term)


@pytest.fixture
async def leader() -> Leader:
    made = Leader()
    made.lead(3)
    return made


async def started(work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
    task = asyncio.create_task(work)
    for _ in range(5):
        await asyncio.sleep(0)
    return task


async def test_lease_is_revoked_after_its_ttl_and_not_before(leader: Leader) -> None:
    leader.grant(7, 5)
    leader.grant(8, 9)
    assert await leader.check(4.99) == []
    assert await leader.check(0.51) == [ExpireLease(3, 7, 0)]
    leader.apply()
    assert leader.machine.leases.ids() == [8]
    assert await leader.check(3.0) == []


async def test_keepalive_renews_a_lease(leader: Leader) -> None:
    leader.grant(7, 5)
    for _ in range(4):
        assert await leader.check(4.0) == []
        assert await leader.lessor.time_to_live(7) == (0, 5)
        assert await leader.lessor.keep_alive(7) == 5
        assert await leader.lessor.time_to_live(7) == (4, 5)
    assert await leader.check(5.5) == [ExpireLease(3, 7, 0)]


async def test_unknown_lease_has_no_ttl(leader: Leader) -> None:
    assert await leader.lessor.keep_alive(7) == 0
    assert await leader.lessor.time_to_live(7) == (-1, 0)


async def test_revoked_lease_loses_its_timer(leader: Leader) -> None:
    leader.grant(7, 5)
    leader.apply(LeaseRevokeRequest(7))
    assert await leader.check(99.0) == []
    leader.grant(7, 50)
    assert await leader.lessor.time_to_live(7) == (49, 50)


async def test_lease_regranted_in_the_same_batch_gets_its_full_ttl(leader: Leader) -> None:
    leader.grant(7, 5)
    leader.clock.now += 3
    leader.apply(LeaseRevokeRequest(7), LeaseGrantRequest(60, 7))
    assert await leader.check(10.0) == []
    assert await leader.lessor.time_to_live(7) == (49, 60)


async def test_keepalive_does_not_renew_an_expired_lease(leader: Leader) -> None:
    """The keepalive waits for the revocation, whether or not that has been proposed yet."""
    leader.grant(7, 5)
    leader.clock.now += 5.0
    early = await started(leader.lessor.keep_alive(7))
    await leader.check(0.5)
    late = await started(leader.lessor.keep_alive(7))
    assert not early.done() and not late.done()
    assert await leader.lessor.time_to_live(7) == (0, 5)
    leader.apply()
    assert (await early, await late) == (0, 0)


async def test_keepalive_times_out_waiting_for_a_revocation(leader: Leader) -> None:
    leader.grant(7, 5)
    leader.lessor._timeout = 0.01
    leader.clock.now += 5.0
    with pytest.raises(RequestTimedOut):
        await leader.lessor.keep_alive(7)
    assert leader.lessor._revocations == {}


async def test_timers_of_an_earlier_term_are_freed_in_slices(
    leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Freeing a million timers in one step would block the event loop for 0.1 s."""
    monkeypatch.setattr(timer_wheel, "_TIMERS_PER_SLICE", 3)
    for lease in range(1, 8):
        leader.grant(lease, 5)
    old = leader.lessor._timers
    leader.lead(0)
    leader.lead(5)
    assert len(old) == 7
    freeing = asyncio.create_task(leader.lessor._free_retired())
    await asyncio.sleep(0)
    assert len(old) == 4
    await freeing
    assert len(old) == 0 and leader.lessor._retired == []


@pytest.mark.parametrize("term", [0, 4])
async def test_keepalive_fails_if_the_leader_is_deposed_meanwhile(leader: Leader, term: int) -> None:
    leader.grant(7, 5)
    leader.barrier_open.clear()
    tasks = [await started(work) for work in (leader.lessor.keep_alive(7), leader.lessor.time_to_live(7))]
    leader.lead(term)
    leader.barrier_open.set()
    for task in tasks:
        with pytest.raises(NotLeader):
            await task


async def test_waiting_keepalive_gets_not_leader_on_step_down(leader: Leader) -> None:
    leader.grant(7, 5)
    await leader.check(6.0)
    waiting = await started(leader.lessor.keep_alive(7))
    leader.lead(0)
    with pytest.raises(NotLeader):
        await waiting


async def test_waiting_keepalive_fails_when_the_node_stops(leader: Leader) -> None:
    leader.grant(7, 5)
    await leader.check(6.0)
    waiting = await started(leader.lessor.keep_alive(7))
    leader.lessor.stop()
    with pytest.raises(NodeStopped):
        await waiting


async def test_follower_tracks_no_deadlines(leader: Leader) -> None:
    leader.grant(7, 5)
    leader.lead(0)
    leader.grant(8, 5)
    leader.clock.now += 99.0
    with pytest.raises(NotLeader):
        await leader.lessor.keep_alive(7)
    leader.lead(5)
    assert await leader.check() == []


async def test_new_leader_grants_the_full_ttl_plus_an_election_timeout(leader: Leader) -> None:
    leader.grant(7, 5)
    await leader.check(4.0)
    leader.lead(5)
    assert await leader.lessor.time_to_live(7) == (5, 5)  # even before its first expiry check
    await leader.check()
    assert await leader.check(5.5) == []
    assert await leader.check(1.0) == [ExpireLease(5, 7, 0)]


async def test_a_new_leader_takes_over_in_slices(leader: Leader, monkeypatch: pytest.MonkeyPatch) -> None:
    """Grants and revocations between two slices are not undone."""
    monkeypatch.setattr(lessor_module, "LEASES_PER_SLICE", 2)
    for lease in range(1, 8):
        leader.grant(lease, 5)
    leader.lead(5)
    takeover = await started(leader.lessor._take_over(5))
    leader.apply(
        LeaseRevokeRequest(1), LeaseRevokeRequest(2), LeaseGrantRequest(60, 2), LeaseGrantRequest(60, 9)
    )
    await takeover
    assert [await leader.lessor.time_to_live(lease) for lease in (1, 2, 3, 9)] == [
        (-1, 0),
        (59, 60),
        (5, 5),
        (59, 60),
    ]
    proposed = await leader.check(7.0)
    assert sorted(one.id for one in proposed) == [3, 4, 5, 6, 7]


async def test_a_thousand_leases_a_second_are_revoked(leader: Leader) -> None:
    for lease in range(1, MAX_REVOKES_PER_CHECK + 101):
        leader.grant(lease, 5)
    assert len(await leader.check(6.0)) == MAX_REVOKES_PER_CHECK
    leader.apply()
    assert len(await leader.check(0.5)) == 100
    leader.apply()
    assert len(leader.machine.leases) == 0


async def test_rejected_revocation_is_retried_at_the_next_check(leader: Leader) -> None:
    leader.grant(7, 5)
    leader.fails = TooManyRequests("full")
    assert await leader.check(6.0) == []
    leader.fails = None
    assert await leader.check(0.5) == [ExpireLease(3, 7, 0)]


async def test_a_revocation_without_effect_is_proposed_again(leader: Leader) -> None:
    leader.grant(7, 5)
    assert len(await leader.check(6.0)) == 1
    assert len(await leader.check(REVOKE_RETRY_SECONDS - 0.5)) == 1
    assert len(await leader.check(1.0)) == 2
    leader.apply()
    assert await leader.check(REVOKE_RETRY_SECONDS + 1) == []


@pytest.mark.parametrize("in_log", [False, True])
async def test_stale_expiry_does_not_revoke_a_regranted_lease(leader: Leader, in_log: bool) -> None:
    """The expiry may have been proposed twice, or after entries that were not applied yet."""
    leader.grant(7, 5)
    await leader.check(6.0)
    regrant = [LeaseGrantRequest(60, 7), PutRequest(b"a", b"", 7)]
    if in_log:
        leader.log[:0] = [LeaseRevokeRequest(7), *regrant]
    else:
        leader.log += regrant
        leader.clock.now += REVOKE_RETRY_SECONDS
        await leader.lessor._expire_due(3)
        assert len(leader.log) == 4
    leader.apply()
    assert leader.machine.leases.ids() == [7]
    assert leader.machine.store.live_keys == 1
    assert await leader.lessor.time_to_live(7) == (59, 60)


async def test_corrupt_alarm_suspends_expiry(leader: Leader) -> None:
    leader.grant(7, 5)
    leader.apply(AlarmRequest(AlarmAction.ACTIVATE, 1, AlarmType.CORRUPT))
    assert await leader.check(60.0) == []
    leader.apply(AlarmRequest(AlarmAction.DEACTIVATE, 1, AlarmType.CORRUPT))
    assert await leader.check(0.5) == [ExpireLease(3, 7, 0)]


async def test_leases_are_listed_by_deadline(leader: Leader, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lessor_module, "LEASES_PER_SLICE", 2)
    for lease, seconds in ((1, 30), (2, 10), (3, 20), (4, 40), (5, 5)):
        leader.grant(lease, seconds)
    await leader.lessor.keep_alive(2)
    leader.clock.now += 4.0
    await leader.lessor.keep_alive(5)
    assert await leader.lessor.by_deadline() == [5, 2, 3, 1, 4]
    leader.lead(0)
    assert await leader.lessor.by_deadline() == [1, 2, 3, 4, 5]


@pytest.fixture
async def checkpointing() -> Leader:
    made = Leader(checkpoints=True)
    made.lead(3)
    return made


async def test_remaining_ttl_is_checkpointed_every_five_minutes(checkpointing: Leader) -> None:
    checkpointing.grant(7, 700)
    checkpointing.grant(8, 300)
    assert await checkpointing.check(299.0) == []
    assert await checkpointing.check(2.0) == [
        ExpireLease(3, 8, 0),
        CheckpointLeases(3, [LeaseCheckpoint(7, 399)], 0),
    ]
    checkpointing.apply()
    assert checkpointing.machine.leases.remaining(7) == 399
    assert await checkpointing.check(301.0) == [CheckpointLeases(3, [LeaseCheckpoint(7, 98)], 0)]
    checkpointing.apply()
    assert await checkpointing.check(97.0) == []
    assert await checkpointing.check(1.5) == [ExpireLease(3, 7, 0)]


async def test_checkpoints_are_off_by_default(leader: Leader) -> None:
    leader.grant(7, 900)
    assert await leader.check(600.0) == []


async def test_new_leader_starts_from_the_checkpoint(checkpointing: Leader) -> None:
    checkpointing.grant(7, 700)
    await checkpointing.check(301.0)
    checkpointing.apply()
    checkpointing.lead(5)
    await checkpointing.check()
    assert await checkpointing.lessor.time_to_live(7) == (399, 700)


async def test_new_leader_ignores_a_checkpoint_that_its_backlog_clears(checkpointing: Leader) -> None:
    """It applies the grant and the checkpoint in one slice, and the renewal's entry in the next."""
    checkpointing.lead(5, applied=False)
    checkpointing.term = 4
    checkpointing.apply(LeaseGrantRequest(700, 7), CheckpointLeases(4, [LeaseCheckpoint(7, 100)], 1))
    assert checkpointing.machine.leases.remaining(7) == 100
    checkpointing.apply(CheckpointLeases(4, [LeaseCheckpoint(7, 0)], 2))
    assert checkpointing.lessor.seconds_left(7) == 700


async def test_new_leader_expires_nothing_until_earlier_terms_are_applied(checkpointing: Leader) -> None:
    """An earlier leader may have cleared a checkpoint and then promised the full TTL."""
    checkpointing.grant(7, 700)
    await checkpointing.check(301.0)
    await checkpointing.check(301.0)
    checkpointing.apply()
    assert checkpointing.machine.leases.remaining(7) == 98
    checkpointing.lead(5, applied=False)
    assert await checkpointing.check(100.0) == []
    checkpointing.term = 4
    checkpointing.apply(CheckpointLeases(4, [LeaseCheckpoint(7, 0)], checkpointing.machine.applied_index))
    assert await checkpointing.check() == []
    checkpointing.term = 5
    checkpointing.lessor.applied(5)
    assert await checkpointing.check() == []
    assert await checkpointing.lessor.time_to_live(7) == (600, 700)


@pytest.mark.parametrize("applied", [True, False])
async def test_keepalive_clears_the_checkpoint_before_it_returns(
    checkpointing: Leader, applied: bool
) -> None:
    """This includes a checkpoint in flight: a new leader must not grant less than was promised."""
    checkpointing.grant(7, 700)
    await checkpointing.check(301.0)
    if applied:
        checkpointing.apply()
    assert await checkpointing.lessor.keep_alive(7) == 700
    assert checkpointing.machine.leases.remaining(7) == 700
    index = checkpointing.machine.applied_index
    assert await checkpointing.lessor.keep_alive(7) == 700
    assert checkpointing.machine.applied_index == index
    assert await checkpointing.check(301.0) == [CheckpointLeases(3, [LeaseCheckpoint(7, 399)], 0)]


@pytest.mark.parametrize("applied", [True, False])
async def test_batch_leaves_out_the_leases_that_would_have_to_wait(
    checkpointing: Leader, applied: bool
) -> None:
    checkpointing.grant(1, 700)
    await checkpointing.check(301.0)
    if applied:
        checkpointing.apply()
    proposed, checkpointing.log = checkpointing.log, []
    checkpointing.grant(2, 5)
    checkpointing.grant(3, 60)
    checkpointing.log = proposed
    checkpointing.clock.now += 10.0
    assert await checkpointing.lessor.keep_alive_batch([1, 2, 3, 4, 3]) == [None, None, 60, 0, 60]
    assert await checkpointing.lessor.time_to_live(2) == (0, 5)
    assert await checkpointing.lessor.time_to_live(3) == (59, 60)


async def test_batch_is_renewed_on_arrival_and_again_after_the_confirmation(leader: Leader) -> None:
    leader.grant(7, 5)
    leader.clock.now += 4.0
    leader.barrier_open.clear()
    batch = await started(leader.lessor.keep_alive_batch([7]))
    assert await leader.check(4.0) == []
    assert not batch.done()
    leader.barrier_open.set()
    assert await batch == [5]
    assert await leader.check(4.9) == []


async def test_batch_fails_if_the_leader_is_deposed_before_the_confirmation(leader: Leader) -> None:
    leader.grant(7, 5)
    leader.barrier_open.clear()
    batch = await started(leader.lessor.keep_alive_batch([7]))
    leader.lead(0)
    with pytest.raises(NotLeader):
        await batch


async def test_regranted_lease_does_not_inherit_a_checkpoint(checkpointing: Leader) -> None:
    checkpointing.grant(7, 700)
    await checkpointing.check(301.0)
    checkpointing.log[:0] = [LeaseRevokeRequest(7), LeaseGrantRequest(700, 7)]
    checkpointing.apply()
    assert checkpointing.machine.leases.remaining(7) == 700


async def test_keepalive_fails_if_clearing_the_checkpoint_is_void(checkpointing: Leader) -> None:
    checkpointing.grant(7, 700)
    await checkpointing.check(301.0)
    checkpointing.apply()

    async def overwritten(command: Any) -> Any:
        return None

    checkpointing.lessor._propose_and_wait = overwritten
    with pytest.raises(NotLeader):
        await checkpointing.lessor.keep_alive(7)


def test_the_lease_clock_stops_until_it_is_extended():
    wall = Clock()
    clock = LeaseClock(wall.time, 0.5)
    wall.now += 0.25
    assert clock.now() == 1000.25
    wall.now += 10
    assert clock.now() == 1000.5
    clock.extend()
    wall.now += 0.25
    assert clock.now() == 1000.75
