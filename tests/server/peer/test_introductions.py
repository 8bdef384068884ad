"""The handshake of a stream: storage ids, restarts, and permanent refusals."""

import pytest

from raftkv.server.node.transport import Introduction
from raftkv.server.peer.handshake import Hello, read_hello
from raftkv.trace import PeerRefused
from tests.server.peer.members import CLUSTER, Member, running
from tests.server.peer.raw_client import HELLO, attacked, exchange, request


@pytest.mark.parametrize("introduction", [None, Introduction(2**64 - 1, 10**15, 0), Introduction(1, 2, 3)])
def test_an_introduction_survives_the_headers(introduction):
    hello = Hello(CLUSTER, 1, 2, introduction=introduction)
    assert read_hello(hello.headers()) == hello


async def test_a_stream_is_announced_with_its_introduction():
    one, two = Member(1), Member(2)
    two.handshake.introduction = Introduction(7, 8, 9)
    one.handshake.recorded[2] = 7
    async with running(one, two):
        await one.until(lambda: one.opened)
        assert set(one.opened) == {(2, Introduction(7, 8, 9))}


async def test_a_stream_without_an_introduction_is_refused():
    """The member could not tell that this peer has restarted."""
    async with attacked() as (one, _):
        answer = await exchange(one, request(HELLO._replace(introduction=None)))
        assert answer.startswith(b"HTTP/1.1 400 ")
        assert b"has not sent the header Raftkv-Storage-Id" in answer


async def test_no_stream_is_opened_to_or_from_the_wrong_storage():
    one, wiped = Member(1), Member(2)
    wiped.handshake.introduction = Introduction(8, 1, 1)
    one.handshake.recorded[2] = 7
    async with running(one, wiped):
        await wiped.until(lambda: "409: wrong storage" in wiped.handshake.refusals.get(1, ""))
        assert wiped.handshake.is_wrong_storage
        await one.until(lambda: one.traced(PeerRefused) and 2 in one.handshake.refusals)
        assert wiped.handshake.expected == 7
        assert one.opened == one.transport.connected_peers() == wiped.transport.connected_peers() == []
        assert one.handshake.refusals[2] == "", "the member that refuses is not refused"


async def test_members_of_different_clusters_refuse_each_other_until_one_is_gone():
    one, two = Member(1), Member(2, CLUSTER + 1)
    async with running(one, two):
        await one.until(lambda: "different origins" in one.handshake.refusals.get(2, ""))
        assert not one.handshake.is_wrong_storage
        await two.transport.close()
        await one.until(lambda: one.handshake.refusals[2] == "")


async def test_reaching_another_member_of_the_cluster_is_not_a_final_refusal():
    one, two = Member(1), Member(2)
    async with running(one, two):
        one.transport.set_peers({3: two.urls})
        await one.until(lambda: any(event.peer == 3 for event in one.traced(PeerRefused)))
        assert one.handshake.refusals[3] == ""
