"""The transport's metrics per peer: bytes, dropped messages and round-trip times."""

import asyncio

import aiohttp
import pytest
from aiohttp import web

from raftkv.server.peer.rpc import PING_PATH
from tests.server.peer.members import CLUSTER, PATIENT, Member, append, heartbeat, running
from tests.waiting import until

PROBING = PATIENT._replace(probe=0.01)


def trips(member: Member, peer: int) -> int:
    return sum(member.transport.traffic.of(peer).round_trips.buckets)


async def test_round_trips_are_measured_both_ways_and_take_time() -> None:
    one, two = Member(1, timing=PROBING), Member(2, timing=PROBING)
    async with running(one, two):
        await until(lambda: trips(one, 2) >= 3 and trips(two, 1) >= 3)
        assert 0 < one.transport.traffic.of(2).round_trips.sum < 20


async def test_bytes_are_counted_on_both_sides() -> None:
    one, two = Member(1, timing=PATIENT), Member(2, timing=PATIENT)
    async with running(one, two):
        await one.connected(2)
        one.transport.send([append(1, 2, 10_000), heartbeat(1, 2)])
        await two.until(lambda: len(two.messages) == 2)
        sent = one.transport.traffic.of(2).sent_bytes
        assert 10_000 < sent < 11_000
        await until(lambda: two.transport.traffic.of(1).received_bytes == sent)
        assert one.transport.traffic.of(2).connected
        assert one.transport.traffic.of(2).dropped == 0


async def test_messages_to_a_disconnected_peer_are_counted_as_dropped() -> None:
    one, two = Member(1, timing=PATIENT), Member(2, timing=PATIENT)
    async with running(one, two):
        await one.connected(2)
        await two.transport.close()
        traffic = one.transport.traffic.of(2)
        await until(lambda: not traffic.connected)
        assert traffic.disconnects == 1
        one.transport.send([heartbeat(1, 2), heartbeat(1, 2)])
        assert traffic.dropped == 2


async def test_removed_peer_is_marked_as_disconnected() -> None:
    one, two = Member(1, timing=PATIENT), Member(2, timing=PATIENT)
    async with running(one, two):
        await one.connected(2)
        one.transport.set_peers({})
        assert not one.transport.traffic.of(2).connected


async def test_a_ping_of_another_cluster_is_refused() -> None:
    one = Member(1)
    async with running(one), aiohttp.ClientSession() as session:
        headers = Member(2, CLUSTER + 1).transport._context.hello(1).headers()
        async with session.get(one.urls[0] + PING_PATH, headers=headers) as reply:
            assert reply.status == 412
        async with session.get(one.urls[0] + PING_PATH) as reply:
            assert reply.status == 400
        async with session.post(one.urls[0] + PING_PATH, data=b"") as reply:
            assert (reply.status, reply.headers["Allow"]) == (405, "GET")


async def test_peer_without_ping_support_stays_connected(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = asyncio.Event()

    def older(request: web.BaseRequest, local: object) -> web.Response:
        asked.set()
        return web.Response(status=404)

    monkeypatch.setattr("raftkv.server.peer.receiver.serve_ping", older)
    one, two = Member(1, timing=PROBING), Member(2, timing=PROBING)
    async with running(one, two):
        await asked.wait()
        asked.clear()
        await asked.wait()
        assert trips(one, 2) == trips(two, 1) == 0
        assert set(one.transport.connected_peers()) == {2}
