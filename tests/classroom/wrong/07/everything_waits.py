# breaks durable_leaves_at_once
"""Every message waits for the next write."""

from zlib import crc32

from raftkv.classroom.exercises.ex07_crash import Damaged, LogWithoutRecovery, RaftWithoutPromises
from raftkv.raft import Message


class MyRaft(RaftWithoutPromises):
    def is_durable(self, message: Message) -> bool:
        return False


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
