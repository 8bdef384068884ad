# breaks durable_leaves_at_once
"""Nothing leaves while an entry is being written."""

from zlib import crc32

from raftkv.classroom.exercises.ex07_crash import Damaged, LogWithoutRecovery, RaftWithoutPromises
from raftkv.raft import Message


class MyRaft(RaftWithoutPromises):
    def is_durable(self, message: Message) -> bool:
        if (self.on_disk.term, self.on_disk.vote) != (self.current_term, self.voted_for):
            return False
        return self.log.durable_index == self.log.last_index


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
