"""Whether a read was interrupted, so that another store may have answered its later requests."""

import math
from contextvars import ContextVar

STALL_SECONDS = 0.5
"""A response has stalled if it begins this much later than twice the time that the read's fastest one took.

A proxy may then have held it, or its request, through a restore.
"""


class Continuity:
    """The facts about the requests of one read. What the client's other tasks do is no interruption."""

    def __init__(self) -> None:
        self._newest_connection: int | None = None  # when the first request got its own
        self._has_used_newer = False
        self._fastest_seconds, self._slowest_seconds = math.inf, 0.0

    @property
    def is_interrupted(self) -> bool:
        """Whether a request has used a connection that is newer than the read, or has stalled."""
        return self._has_used_newer or self._slowest_seconds > 2 * self._fastest_seconds + STALL_SECONDS

    def note_connection(self, number: int, newest: int) -> None:
        """Record the ``number`` of a request's connection. Connections are numbered as they begin to open."""
        if self._newest_connection is None:
            self._newest_connection = newest
        self._has_used_newer |= number > self._newest_connection

    def note_delay(self, seconds: float) -> None:
        """Record how long a response took to begin."""
        self._fastest_seconds = min(self._fastest_seconds, seconds)
        self._slowest_seconds = max(self._slowest_seconds, seconds)


current_read: ContextVar[Continuity | None] = ContextVar("current_read", default=None)
"""The read to which the requests of this task, and of those that it starts, belong."""
