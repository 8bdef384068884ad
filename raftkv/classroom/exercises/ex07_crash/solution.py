"""Exercise 7: reference solution."""

from zlib import crc32

from raftkv.classroom.exercises.ex07_crash import Damaged, LogWithoutRecovery, RaftWithoutPromises
from raftkv.raft import Message
from raftkv.raft.messages import AppendEntriesReply, RequestVote, RequestVoteReply


class MyLog(LogWithoutRecovery):
    """Reads records until it finds an invalid one."""

    def recover(self, data: bytes) -> int:
        """Tolerate only a torn last record, because all earlier ones were fsynced."""
        at = 0
        while at < len(data):
            length, checksum = data[at : at + 4], data[at + 4 : at + 8]
            end = at + 8 + int.from_bytes(length, "little")
            if end > len(data) or crc32(length + data[at + 8 : end]) != int.from_bytes(checksum, "little"):
                if any(data[end:]):  # a crash can leave zeros, but no other data
                    raise Damaged(f"the record at {at}")
                return at
            at = end
        return at


class MyRaft(RaftWithoutPromises):
    """Sends a message as soon as the state that it depends on is fsynced."""

    def is_durable(self, message: Message) -> bool:
        """Require the term always, the vote for vote messages, and the entries for a successful reply."""
        if message.term > self.on_disk.term:
            return False
        if isinstance(message, RequestVote | RequestVoteReply):
            return self.on_disk.vote == self.voted_for
        if isinstance(message, AppendEntriesReply) and message.success:
            return self.log.durable_index >= message.index
        return True
