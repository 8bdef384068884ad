"""Base class for the second part of exercise 7: which state must be fsynced before a message is sent."""

from raftkv.classroom.exercise import NotWritten
from raftkv.raft import HardState, Message
from raftkv.raft.core import Raft


class RaftWithoutPromises(Raft):
    """raftkv's core without the method that holds messages back until an fsync."""

    def is_durable(self, message: Message) -> bool:
        """Return whether all state that an outgoing message depends on is on disk."""
        raise NotWritten("is_durable")

    @property
    def on_disk(self) -> HardState:
        """The term and vote that have been fsynced. Provided for the student to read."""
        return self._durable
