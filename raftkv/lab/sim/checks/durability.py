"""Check that no message claims more than its sender has on disk (thesis §3.8).

The invariants compare a core's messages with what the core believes to be durable. This check compares them
with the WAL at the moment they are sent, so it also catches a node that releases a message too early. It also
reports to the invariant observer any vote that was saved ahead of writes waiting for disk space, because the
core only learns later that the vote is durable.
"""

from collections.abc import Callable

from raftkv.lab.invariants.ledger import vote_in
from raftkv.lab.sim.world.events import Listener
from raftkv.lab.sim.world.world import World
from raftkv.raft import Message
from raftkv.raft.messages import (
    AppendEntriesReply,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    RequestVoteReply,
)
from raftkv.raft.types import NO_NODE
from raftkv.server.storage.wal import Wal
from raftkv.text.values import plain

CHECK = "sent before durable"

PRE_VOTE_MESSAGES = (RequestPreVote, PreVoteReply)
"""Pre-vote messages carry a term that nobody has entered yet, so they promise nothing (thesis §9.6)."""


class DurabilityCheck(Listener):
    """Compares every outgoing message of a run with its sender's WAL."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._checks: dict[type, Callable[[Message, Wal], str | None]] = {
            RequestVote: self._vote,
            RequestVoteReply: self._vote,
            AppendEntriesReply: _acknowledgement,
        }
        world.subscribe(self)

    def sent(self, message: Message) -> None:
        """Fail the run if the message's term, vote or acknowledged index is not in the sender's WAL."""
        node, kind = self._world.members[message.source].node, type(message)
        if node is None or kind in PRE_VOTE_MESSAGES:
            return
        term, found = node.wal.hard_state.term, None
        if term < message.term:
            found = f"term {term}"
        elif term == message.term and (check := self._checks.get(kind)) is not None:
            found = check(message, node.wal)
        if found is not None:
            self._world.fail(CHECK, f"n{message.source} sent {plain(message)} while its disk held {found}")

    def _vote(self, message: Message, wal: Wal) -> str | None:
        if (candidate := vote_in(message)) == NO_NODE:
            return None
        if wal.hard_state.vote != candidate:
            return f"a vote for n{wal.hard_state.vote}"
        self._world.observer.ledger.votes.setdefault((message.source, message.term), candidate)
        return None


def _acknowledgement(message: Message, wal: Wal) -> str | None:
    assert isinstance(message, AppendEntriesReply), f"wrong handler for {plain(message)}"
    return f"entries up to {wal.last_index}" if message.success and wal.last_index < message.index else None
