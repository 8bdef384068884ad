"""Forwarding of proposals and ReadIndex requests from a follower to the leader (thesis §6.2, §6.4)."""

from collections.abc import Iterator, Sequence

from raftkv.raft.messages import ForwardProposals, Message, ReadIndex
from raftkv.raft.progress import MAX_APPEND_BYTES, MAX_APPEND_ENTRIES
from raftkv.raft.types import NO_NODE


class ForwardQueue:
    """Commands and read contexts that wait for the next Ready, so that they can be sent in batches."""

    def __init__(self) -> None:
        self.commands: list[bytes] = []
        self.reads: list[int] = []

    def take(self, source: int, leader: int, term: int) -> list[Message]:
        """Empty the queue and return its contents as messages from ``source`` to ``leader``.

        If no other member is the leader, the contents are dropped like a lost message, and the host retries.
        """
        commands, self.commands = self.commands, []
        reads, self.reads = self.reads, []
        if leader in (NO_NODE, source):
            return []
        messages: list[Message] = [
            ForwardProposals(source, leader, term, batch) for batch in in_batches(commands)
        ]
        if reads:
            messages.append(ReadIndex(source, leader, term, tuple(reads)))
        return messages


def in_batches(commands: Sequence[bytes]) -> Iterator[tuple[bytes, ...]]:
    """Split ``commands`` into batches that each fit one message and hold at least one command."""
    batch: list[bytes] = []
    bytes_left = MAX_APPEND_BYTES
    for command in commands:
        if batch and (len(command) > bytes_left or len(batch) == MAX_APPEND_ENTRIES):
            yield tuple(batch)
            batch, bytes_left = [], MAX_APPEND_BYTES
        batch.append(command)
        bytes_left -= len(command)
    if batch:
        yield tuple(batch)
