"""Mutants of the peer transport."""

from collections.abc import Sequence

from raftkv.lab.mutants.families import LIVENESS
from raftkv.lab.mutants.mutant import Mutant, Patch
from raftkv.lab.sim.world.network import SimTransport
from raftkv.raft.messages import Message


def n2_one_holds_up_all(patch: Patch) -> None:
    """Send to peers sequentially, so that one blocked link holds up the messages to all of them."""
    send = SimTransport.send

    def in_turn(self: SimTransport, messages: Sequence[Message]) -> None:
        waiting: list[Message] = self.__dict__.setdefault("waiting", [])
        waiting += messages
        peers = self._network._peers.get(self._member, ())
        if not any(self._network.is_cut((self._member, peer)) for peer in peers):
            send(self, waiting)
            waiting.clear()

    patch.set(SimTransport, "send", in_turn)


MUTANTS = (
    Mutant(
        "N2",
        "one blocked peer blocks messages to all",
        n2_one_holds_up_all,
        LIVENESS,
        remark="This mutates the simulated transport. `tests/server/peer/test_transport.py` puts the same "
        "bug "
        "into the real one and catches it",
    ),
)
