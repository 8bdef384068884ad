"""Exercise 7: crash recovery. Run ``raftkv learn check 7`` to test it, ``raftkv learn hint 7`` for help."""

from zlib import crc32  # noqa: F401 (you will need this)

from raftkv.classroom.exercises.ex07_crash import (
    Damaged,  # noqa: F401 (you will need this)
    LogWithoutRecovery,
    RaftWithoutPromises,
)
from raftkv.raft import Message
from raftkv.raft.messages import AppendEntriesReply, RequestVote, RequestVoteReply  # noqa: F401


class MyLog(LogWithoutRecovery):
    """A single-file log that is recovered after a crash (thesis §3.8)."""

    def recover(self, data: bytes) -> int:
        """Return how many bytes at the start of the file are valid records.

        The rest is discarded as a torn tail. Raise ``Damaged`` if a byte other than zero follows the end of
        an invalid record.

        A record consists of the payload's length (4 bytes, ``int.from_bytes(..., "little")``), a checksum (4
        bytes, same encoding) and the payload. The checksum is ``crc32`` of the length bytes followed by
        the payload.
        """
        raise NotImplementedError


class MyRaft(RaftWithoutPromises):
    """A Raft core that fsyncs before it responds (paper Figure 2, thesis §3.8)."""

    def is_durable(self, message: Message) -> bool:
        """Return whether all state that an outgoing message depends on is on disk.

        If so, the message is sent immediately. Otherwise it is held until the pending write is fsynced.

        ``self.on_disk.term``, ``self.on_disk.vote`` and the log up to ``self.log.durable_index`` have been
        fsynced. ``self.current_term`` and ``self.voted_for`` are in memory and may be newer. Every message
        has a ``term``. An ``AppendEntriesReply`` with ``success`` acknowledges the log up to its ``index``.
        """
        raise NotImplementedError
