"""The bounded table in which a member keeps its peers' storage ids."""

from random import Random
from types import SimpleNamespace

import pytest

from raftkv.raft import HardState, make_core
from raftkv.raft.messages import HeartbeatReply
from raftkv.server.node.peer_gate import MAX_INTRODUCTIONS, PeerGate
from raftkv.server.node.transport import Introduction
from raftkv.trace import discard

pytestmark = pytest.mark.quick


def test_a_joining_member_keeps_the_storage_id_of_a_connected_peer_among_many_strangers():
    core = make_core(1, [], HardState(), rng=Random(0))
    rule = SimpleNamespace(admits=lambda _, storage_id: storage_id == 2)
    gate = PeerGate(Introduction(1, 1, 0), core, rule, discard, began_alone=False)
    for peer in range(2, 2 * MAX_INTRODUCTIONS):
        gate.introduce(peer, Introduction(peer, 1, 0), has_stream_from=lambda peer: peer == 2)
    assert gate.admits(HeartbeatReply(source=2, target=1, term=1, round=1))
    assert len(gate._peers) <= MAX_INTRODUCTIONS
