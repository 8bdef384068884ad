"""Bookkeeping of the compactions that a run's clients request."""

from raftkv.errors import RaftKvError
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads.outcomes import is_definite
from raftkv.lab.workloads.port import Port
from raftkv.schema.kv import CompactionRequest


class Compactions:
    """The highest revision for which a compaction was requested, and the highest that was acknowledged."""

    def __init__(self) -> None:
        self.asked = 0
        self.done = 0

    async def compact(self, port: Port, revision: int) -> Outcome:
        """Compact the history below a revision."""
        self.asked = max(self.asked, revision)
        try:
            await port.call(CompactionRequest(revision=revision))
        except RaftKvError as error:
            return Outcome.FAIL if is_definite(error) else Outcome.UNKNOWN
        self.done = max(self.done, revision)
        return Outcome.OK
