"""The errors with which a member stops when its peers refuse it."""

from random import Random

import pytest

from raftkv.errors import MemberRefused, MemberReplaced
from raftkv.raft import HardState, bootstrap_entry, make_core
from raftkv.server.node.peer_gate import PeerGate
from raftkv.server.node.transport import Introduction, Refusal
from raftkv.server.node.voting import VotingRule
from raftkv.server.state.machine import Machine

pytestmark = pytest.mark.quick


@pytest.mark.parametrize(("is_wrong_storage", "error"), [(True, MemberReplaced), (False, MemberRefused)])
def test_an_empty_member_counts_as_wiped_only_if_its_storage_id_is_refused(is_wrong_storage, error):
    core = make_core(1, [bootstrap_entry([1, 2, 3], b"")], HardState(term=1, commit=1), rng=Random(1))
    rule = VotingRule(7, core, Machine())
    gate = PeerGate(Introduction(7, 1, 1), core, rule, lambda event: None, began_alone=False)
    gate.refused_by(2, Refusal("in any words", is_wrong_storage))
    gate.tick()  # one of three voters is no majority
    gate.refused_by(3, Refusal("in any words", is_wrong_storage))
    with pytest.raises(MemberRefused) as raised:
        gate.tick()
    assert raised.type is error
