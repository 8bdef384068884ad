"""The Raft consensus algorithm as a pure state machine: no I/O, no clock, no threads.

Read ``types``, ``messages``, ``log``, ``quorum``, ``ready`` and ``contract`` first, then ``figure2``, which
is the paper's Figure 2 in one class. ``core`` is the full implementation that the server runs. The server
depends only on the ``Consensus`` interface and creates cores with ``make_core``.

"Paper" is Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm (Extended Version)*.
"Thesis" is Ongaro, *Consensus: Bridging Theory and Practice*. The paper's "server" is called a member here,
as in etcd. A *core* is one member's Raft state machine, and its *host* is the code that runs it.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftkv.raft.contract import Consensus
from raftkv.raft.core import Raft
from raftkv.raft.membership import bootstrap_entry, decode_configuration
from raftkv.raft.messages import Message
from raftkv.raft.ready import ReadState, Ready, Write
from raftkv.raft.types import (
    NO_NODE,
    Change,
    ChangeKind,
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Part,
    PeerEvent,
    Role,
    Snapshot,
    Status,
)
from raftkv.trace import Emit, discard

if TYPE_CHECKING:
    from random import Random

__all__ = [
    "NO_NODE",
    "Change",
    "ChangeKind",
    "Configuration",
    "Consensus",
    "Entry",
    "EntryKind",
    "HardState",
    "Message",
    "Part",
    "PeerEvent",
    "ReadState",
    "Ready",
    "Role",
    "Snapshot",
    "Status",
    "Write",
    "bootstrap_entry",
    "decode_configuration",
    "make_core",
]


def make_core(
    node_id: int,
    entries: Sequence[Entry],
    hard_state: HardState,
    *,
    rng: "Random",
    snapshot: Snapshot | None = None,
    election_ticks: int = 10,
    lease_reads: bool = False,
    emit: Emit = discard,
) -> Consensus:
    """Create raftkv's own core for one member, from the state recovered from its disk."""
    return Raft(
        node_id,
        entries,
        hard_state,
        rng=rng,
        snapshot=snapshot,
        election_ticks=election_ticks,
        lease_reads=lease_reads,
        emit=emit,
    )
