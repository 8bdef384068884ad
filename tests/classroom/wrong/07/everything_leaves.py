# breaks sent_vote_is_durable
"""Nothing waits for the disk."""

from zlib import crc32

from raftkv.classroom.exercises.ex07_crash import Damaged, LogWithoutRecovery, RaftWithoutPromises
from raftkv.raft import Message


class MyRaft(RaftWithoutPromises):
    def is_durable(self, message: Message) -> bool:
        return True


class MyLog(LogWithoutRecovery):
    def recover(self, data: bytes) -> int:
        at = 0
        while at < len(data):
            end = at + 8 + int.from_bytes(data[at : at + 4], "little")
            checksum = int.from_bytes(data[at + 4 : at + 8], "little")
            if end > len(data) or crc32(data[at : at + 4] + data[at + 8 : end]) != checksum:
                if end < len(data):
                    raise Damaged
                return at
            at = end
        return at
