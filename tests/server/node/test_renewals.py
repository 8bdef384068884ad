"""Batching of the renewals that a follower forwards, against a leader that the test answers for."""

import asyncio

import pytest

from raftkv.errors import (
    NodeStopped,
    NotLeader,
    PeerProtocolError,
    PeerUnavailable,
    RequestTimedOut,
)
from raftkv.server.node.leader_rpc import (
    MAX_IN_FLIGHT_QUERIES,
    MAX_OVERDUE_RPCS,
    KeepAlive,
    KeepAliveBatch,
    LeaderRpc,
    TimeToLive,
    decode_rpc_request,
    encode_rpc_error,
    encode_rpc_response,
)
from raftkv.server.node.renewals import MAX_BATCH_LEASES, MAX_DELAY_SECONDS
from tests.server.node.simulated import on_virtual_time

pytestmark = pytest.mark.quick

PAUSE = 0.1


class Follower:
    """Member 1 and its transport. ``sent`` has the (peer, request) of each RPC so far."""

    def __init__(self):
        self.leader = 2
        self.sent = []
        self.responses = []
        self.rpc = LeaderRpc(1, self, lambda: self.leader, None, timeout=7.0, pause=PAUSE, resend=2.0)

    async def call(self, peer, request, seconds):
        self.sent.append((peer, decode_rpc_request(request)))
        self.responses.append(asyncio.get_running_loop().create_future())
        try:
            async with asyncio.timeout(seconds):
                return await self.responses[-1]
        except TimeoutError:
            raise PeerUnavailable("no answer") from None

    async def renew(self, *leases):
        """Renew the first lease, and the others once it has left. Return their tasks."""
        first = await self.renew_together(*leases[:1])
        return [*first, *await self.renew_together(*leases[1:])] if leases[1:] else first

    async def renew_together(self, *leases):
        tasks = [asyncio.create_task(self.rpc.call_with_retry(KeepAlive(lease))) for lease in leases]
        await settle()
        return tasks

    async def respond(self, number, value):
        encode = encode_rpc_error if isinstance(value, Exception) else encode_rpc_response
        self.responses[number].set_result(encode(value))
        await settle()

    async def batch_in_flight(self, *leases):
        """Make RPC 1 a batch of ``leases``, and return their tasks."""
        _, *tasks = await self.renew(99, *leases)
        await self.respond(0, 60)
        assert self.sent[1:] == [(2, KeepAliveBatch(list(leases)))]
        return tasks


async def settle():
    await asyncio.sleep(MAX_DELAY_SECONDS / 100)


@on_virtual_time
async def test_single_renewal_leaves_immediately_in_the_form_that_every_version_knows():
    follower = Follower()
    (task,) = await follower.renew(7)
    assert follower.sent == [(2, KeepAlive(7))]
    await follower.respond(0, 60)
    assert await task == 60


@on_virtual_time
async def test_renewals_that_arrive_together_leave_together():
    follower = Follower()
    tasks = await follower.renew_together(7, 8)
    assert follower.sent == [(2, KeepAliveBatch([7, 8]))]
    await follower.respond(0, [70, 80])
    assert [task.result() for task in tasks] == [70, 80]


@on_virtual_time
async def test_renewal_does_not_join_a_batch_that_has_left():
    follower = Follower()
    early = await follower.batch_in_flight(7, 8)
    (late,) = await follower.renew(7)
    await follower.respond(1, [70, 0])
    assert [task.result() for task in early] == [70, 0]
    assert not late.done()
    assert follower.sent[2:] == [(2, KeepAlive(7))]
    await follower.respond(2, 0)
    assert await late == 0


@on_virtual_time
async def test_stuck_rpc_does_not_hold_up_later_renewals():
    follower = Follower()
    stuck, *later = await follower.renew(6, 7, 8)
    await asyncio.sleep(MAX_DELAY_SECONDS)
    await follower.respond(1, [70, 80])
    assert [task.result() for task in later] == [70, 80]
    await follower.respond(0, 60)
    assert await stuck == 60


@on_virtual_time
async def test_lease_that_the_leader_left_out_is_sent_alone():
    follower = Follower()
    expired, live = await follower.batch_in_flight(7, 8)
    await follower.respond(1, [None, 80])
    assert (live.result(), follower.sent[2:]) == (80, [(2, KeepAlive(7))])
    await follower.respond(2, 0)
    assert await expired == 0


@on_virtual_time
async def test_batch_of_one_stream_is_forwarded_as_it_is():
    follower = Follower()
    task = asyncio.create_task(follower.rpc.call_with_retry(KeepAliveBatch([7, 8])))
    await settle()
    assert follower.sent == [(2, KeepAliveBatch([7, 8]))]
    await follower.respond(0, [70, None])
    assert await task == [70, None]


@pytest.mark.parametrize("error", [NotLeader(3), PeerUnavailable("reset")])
@on_virtual_time
async def test_failed_batch_is_retried_at_the_new_leader_without_cancelled_callers(error):
    follower = Follower()
    gone, task = await follower.batch_in_flight(7, 8)
    gone.cancel()
    follower.leader = 3
    follower.responses[1].set_exception(error)
    await asyncio.sleep(1.5 * PAUSE)
    assert follower.sent[2:] == [(3, KeepAlive(8))]
    await follower.respond(2, 80)
    assert await task == 80


@on_virtual_time
async def test_cancelled_caller_does_not_affect_its_batch():
    follower = Follower()
    gone, task = await follower.batch_in_flight(7, 8)
    gone.cancel()
    await follower.respond(1, [70, 80])
    assert await task == 80


@on_virtual_time
async def test_batches_are_limited_in_size_and_have_one_leader():
    follower = Follower()
    tasks = await follower.renew(*range(MAX_BATCH_LEASES + 2))
    follower.leader = 3
    tasks += await follower.renew(7, 8)
    await asyncio.sleep(MAX_DELAY_SECONDS)
    assert follower.sent == [
        (2, KeepAlive(0)),
        (2, KeepAliveBatch(list(range(1, MAX_BATCH_LEASES + 1)))),
        (2, KeepAlive(MAX_BATCH_LEASES + 1)),
        (3, KeepAliveBatch([7, 8])),
    ]
    follower.rpc.stop()
    await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.parametrize("response", [70, [70], [70, 80, 90]])
@on_virtual_time
async def test_malformed_response_fails_the_whole_batch(response):
    follower = Follower()
    tasks = await follower.batch_in_flight(7, 8)
    await follower.respond(1, response)
    assert [type(task.exception()) for task in tasks] == [PeerProtocolError] * 2


@on_virtual_time
async def test_stop_fails_sent_and_unsent_renewals():
    follower = Follower()
    tasks = await follower.renew(6, 7, 8)
    follower.rpc.stop()
    await asyncio.sleep(2 * MAX_DELAY_SECONDS)
    assert [type(task.exception()) for task in tasks] == [NodeStopped] * 3
    assert follower.sent == [(2, KeepAlive(6))]
    assert follower.responses[0].cancelled()


@on_virtual_time
async def test_stop_starts_no_task():
    """The simulator stops a crashed member after its loop has ended, where a new task could never run."""
    follower = Follower()
    tasks = await follower.renew(6, 7)
    before = asyncio.all_tasks()
    follower.rpc.stop()
    assert asyncio.all_tasks() == before
    await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.parametrize("answered", [0, 1])
@on_virtual_time
async def test_a_silent_leader_gets_a_copy_and_either_response_counts(answered):
    follower = Follower()
    (task,) = await follower.renew(7)
    await asyncio.sleep(2.5)
    assert follower.sent == [(2, KeepAlive(7))] * 2
    await follower.respond(answered, 60)
    assert await task == 60
    assert follower.responses[1 - answered].cancelled()


@on_virtual_time
async def test_slow_responses_take_few_connections_and_do_not_delay_a_new_leader():
    follower, tasks = Follower(), []
    for lease in range(190):
        tasks += await follower.renew(lease)
        await asyncio.sleep(MAX_DELAY_SECONDS)
    assert len(follower.sent) < 25
    follower.leader = 3
    tasks += await follower.renew(7)
    await asyncio.sleep(MAX_DELAY_SECONDS)
    assert follower.sent[-1] == (3, KeepAlive(7))
    follower.rpc.stop()
    await asyncio.gather(*tasks, return_exceptions=True)


@on_virtual_time
async def test_a_copy_that_fails_does_not_discard_the_response_on_its_way():
    follower = Follower()
    (task,) = await follower.renew(7)
    await asyncio.sleep(2.5)
    follower.responses[1].set_exception(PeerUnavailable("too many connections"))
    await settle()
    await follower.respond(0, 60)
    assert await task == 60


@on_virtual_time
async def test_renewals_of_different_ages_share_a_batch_and_keep_their_deadlines():
    follower, tasks = Follower(), []
    follower.leader = 0
    for lease in range(4):
        tasks += await follower.renew(lease)
        await asyncio.sleep(1)
    follower.leader = 2
    follower.rpc.leader_changed()
    await asyncio.sleep(1)
    assert follower.sent == [(2, KeepAliveBatch([0, 1, 2, 3]))]
    await asyncio.sleep(3.5)
    await follower.respond(0, [60, 60, 60, 60])
    results = await asyncio.gather(*tasks, return_exceptions=True)
    assert list(map(type, results)) == [RequestTimedOut, RequestTimedOut, int, int]
    follower.rpc.stop()
    await settle()


@on_virtual_time
async def test_copies_take_a_limited_number_of_connections_and_every_request_is_sent_again():
    follower, requests = Follower(), MAX_IN_FLIGHT_QUERIES
    for _ in range(2):  # the second round shows that the first has released its share
        follower.responses.clear()
        tasks = [asyncio.create_task(follower.rpc.call_with_retry(TimeToLive(7))) for _ in range(requests)]
        await asyncio.sleep(6.5)
        assert len(follower.responses) == 4 * requests
        assert sum(not response.done() for response in follower.responses) == requests + MAX_OVERDUE_RPCS
        await follower.respond(0, [59, 60])
        assert tasks[0].result() == [59, 60]
        await asyncio.gather(*tasks, return_exceptions=True)


@on_virtual_time
async def test_a_batch_is_sent_again_only_while_a_caller_waits():
    follower = Follower()
    for task in await follower.batch_in_flight(7, 8):
        task.cancel()
        await asyncio.sleep(2.1)
    assert follower.sent[1:] == [(2, KeepAliveBatch([7, 8]))] * 2
    assert all(response.done() for response in follower.responses)


@on_virtual_time
async def test_a_lease_that_is_sent_alone_after_its_batch_keeps_its_deadline():
    follower = Follower()
    alone, _ = await follower.batch_in_flight(7, 8)
    await asyncio.sleep(5)
    await follower.respond(1, [None, 80])
    await asyncio.sleep(2.1)
    assert isinstance(alone.exception(), RequestTimedOut)


@on_virtual_time
async def test_after_a_refused_copy_a_silent_one_does_not_delay_the_new_leader():
    follower = Follower()
    (task,) = await follower.renew(7)
    await asyncio.sleep(2.1)
    follower.responses[1].set_exception(PeerUnavailable("refused"))
    follower.leader = 3
    await asyncio.sleep(2.5 * PAUSE)
    assert follower.sent[2:] == [(3, KeepAlive(7))]
    await follower.respond(2, 60)
    assert await task == 60


@on_virtual_time
async def test_a_stopping_member_sends_no_copy():
    follower = Follower()
    task = asyncio.create_task(follower.rpc.call_with_retry(TimeToLive(7)))
    await settle()
    follower.rpc.stop()
    with pytest.raises(NodeStopped):
        await task
    assert follower.sent == [(2, TimeToLive(7))]
