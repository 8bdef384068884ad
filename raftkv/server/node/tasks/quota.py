"""The storage quota, ``--quota-backend-bytes``.

Services check the quota before they propose. A request that does not fit is rejected, and the member raises
the NOSPACE alarm through the log. From then on every member rejects requests that add data. A member that
gets no client writes raises the alarm too, once the applied data exceeds its limit. As in etcd, a compaction
does not reduce the counted size; only a defragmentation does.

The exception is growth while a compaction is pending, as on a member that applies its log faster than it
frees the compacted history. The size may then fall again by itself, so that growth raises no alarm. A request
that does not fit because of it is still rejected, since the store may really be full. It does not wait for
the compaction, which a snapshot can hold up for longer than a request's timeout.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import Any

from raftkv.errors import CompactionPending, NodeStopped, QuotaExceeded, RaftKvError
from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.state.alarms import growth_of
from raftkv.server.state.machine import Machine
from raftkv.trace import Emit, WriteOverQuota, discard

CHECK_SECONDS = 0.5
"""Seconds between two checks of the applied data against the limit."""

REFUSAL_LOG_SECONDS = 60.0
"""Minimum time between two log lines about writes that a pending compaction keeps out."""


class Quota:
    """One member's quota. ``limit`` is in bytes; a negative value disables it."""

    def __init__(
        self,
        limit: int,
        member_id: int,
        machine: Machine,
        propose: Callable[[Any], Awaitable[Any]],
        emit: Emit = discard,
    ) -> None:
        self.limit = limit
        self._member_id = member_id
        self._machine = machine
        self._propose = propose
        self._emit = emit
        self._refusal_logged_at = -math.inf
        self._idle = asyncio.Event()  # cleared while the alarm is being proposed
        self._idle.set()

    def admits(self, request: Any) -> bool:
        """Return whether a request fits into the quota. One that cannot add data always does."""
        growth = growth_of(request)
        return growth == 0 or self.limit < 0 or self._machine.size_bytes + growth < self.limit

    async def refuse(self, request: Any) -> None:
        """Reject a request that was not admitted: raise the alarm for this member, then raise QuotaExceeded.

        If the request may fit after a pending compaction, raise CompactionPending and no alarm.
        """
        if self._machine.settled_size_bytes + growth_of(request) < self.limit:
            if self._machine.alarms.raised(AlarmType.NOSPACE):
                raise QuotaExceeded  # trying again would not help
            self._log_refusal()
            raise CompactionPending
        await self._raise_alarm()
        raise QuotaExceeded

    async def watch(self) -> None:
        """Raise the alarm when the applied data exceeds the limit; runs until cancelled.

        It checks only after new puts or txns, so that a manually cleared alarm stays clear until the next
        write.
        """
        seen = self._machine.store.writes
        while self.limit >= 0:
            await asyncio.sleep(CHECK_SECONDS)
            store = self._machine.store
            if store.writes != seen and self._machine.size_bytes >= self.limit:
                if self._machine.settled_size_bytes < self.limit:
                    continue  # check these writes again, until the pending compaction has finished
                await self._raise_alarm()
            seen = store.writes

    def _log_refusal(self) -> None:
        """Say why a write got CompactionPending, whose text is shared with other limits."""
        now = asyncio.get_running_loop().time()
        if now - self._refusal_logged_at >= REFUSAL_LOG_SECONDS:
            self._refusal_logged_at = now
            self._emit(WriteOverQuota(self.limit))

    async def _raise_alarm(self) -> None:
        """Raise the alarm. Without a leader this fails, but so do writes.

        Concurrent callers share one attempt, so that none of them waits longer than one request timeout.
        """
        if not self._idle.is_set():
            await self._idle.wait()
        elif not self._machine.alarms.is_raised(AlarmType.NOSPACE, self._member_id):
            self._idle.clear()
            try:
                await self._propose(AlarmRequest(AlarmAction.ACTIVATE, self._member_id, AlarmType.NOSPACE))
            except NodeStopped:
                raise
            except RaftKvError:
                return
            finally:
                self._idle.set()
