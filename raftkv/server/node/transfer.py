"""Leadership transfer (thesis §3.10): on request, before a stop, and away from a full or stalled disk.

A transfer needs no disk: the leader's term is durable already, and ``TimeoutNow`` asserts nothing else. A
member that cannot write ignores it (``Peers.admits``), so leadership never circulates among bad disks.
"""

import asyncio
from collections.abc import Callable
from math import inf
from typing import Final

from raftkv.errors import BadTransferee, NotLeader
from raftkv.raft import Role, Status
from raftkv.raft.quorum import acknowledged_by_majority
from raftkv.server.node.context import NodeContext
from raftkv.trace import DiskStalled

STALL_RATIO: Final = 3
"""A leader's write has stalled once it has taken this many times as long as its followers need."""

RETRY_TIMEOUTS: Final = 3
"""Election timeouts between two transfers away from a full or stalled disk. Each blocks proposals for one."""

TRANSFEREE_CHECK_SECONDS: Final = 0.5
"""Seconds between two checks by a stopping leader that its successor is still connected."""


class FollowerLatency:
    """Measures how long a majority that excludes the leader takes to make an entry durable.

    Times one entry at a time, to the nearest tick.
    """

    def __init__(self) -> None:
        self.acknowledged = 0
        """The last index held by followers that form a majority without the leader."""
        self._last_index = 0
        self._timed: tuple[int, float] | None = None  # index, and when it was appended
        self._seconds = 0.0

    def measure(self, status: Status, now: float) -> float:
        """Sample the leader's status at a tick; return the latest latency in seconds."""
        self.acknowledged = acknowledged_by_majority(
            status.configuration.voters,
            lambda voter: status.peers[voter].match_index if voter in status.peers else 0,
        )
        if self._timed is not None:
            index, appended = self._timed
            if self.acknowledged >= index:
                self._seconds, self._timed = now - appended, None
            else:
                self._seconds = max(self._seconds, now - appended)
        if self._timed is None and status.log.last_index > self._last_index:
            self._timed = status.log.last_index, now
        self._last_index = status.log.last_index
        return self._seconds


class LeadershipTransfer:
    """Transfers this member's leadership.

    ``connected_for(peer)`` returns the seconds for which a peer has been connected, or None. A leader's
    disk may be full or stalled for one election timeout.
    """

    def __init__(self, context: NodeContext, *, connected_for: Callable[[int], float | None]) -> None:
        self._core = context.core
        self._clock = asyncio.get_running_loop().time
        self._emit = context.emit
        self._connected_for = connected_for
        self._wake = context.wake.set
        self._timeout = context.config.election_timeout / 1000
        self._leader_changed = asyncio.Event()
        self._full_since: float | None = None
        self._tried_at = -inf
        self._followers = FollowerLatency()
        self._tried: dict[int, float] = {}  # when each voter was last offered leadership in this term

    def leader_changed(self) -> None:
        """Report a change of leader or term."""
        self._leader_changed.set()
        self._followers = FollowerLatency()
        self._tried = {}

    def transfer_to(self, target: int) -> None:
        """Start a transfer to ``target``. Raises NotLeader, BadTransferee."""
        self._core.transfer_leadership(target)
        self._wake()

    def transfer_to_best_voter(self) -> bool:
        """Start a transfer to the most up-to-date voter; return whether one was started.

        Connected voters are preferred, because one that has just stopped may have as long a log as any. One
        that did not take over waits until the others have had their turn.
        """
        status = self._core.status()
        voters = [
            (
                self._connected_for(member) is not None,
                -self._tried.get(member, -inf),
                peer.match_index,
                member,
            )
            for member, peer in status.peers.items()
            if member in status.configuration.voters
        ]
        if status.role is not Role.LEADER or not voters:
            return False
        target = max(voters)[-1]
        try:
            self.transfer_to(target)
        except NotLeader, BadTransferee:
            return False
        self._tried[target] = self._clock()
        return True

    async def transfer_and_wait(self, seconds: float) -> None:
        """Transfer to the best voter. Returns when this member has stepped down, or after ``seconds``.

        Returns immediately if no transfer can be started, and early if that voter is gone, as when all
        members stop together.
        """
        if not self.transfer_to_best_voter():
            return
        while not await self._steps_down_within(min(TRANSFEREE_CHECK_SECONDS, seconds)):
            seconds -= TRANSFEREE_CHECK_SECONDS
            if seconds <= 0 or self._connected_for(self._core.status().transferee) is None:
                return

    async def _steps_down_within(self, seconds: float) -> bool:
        try:
            async with asyncio.timeout(seconds):
                while self._core.status().role is Role.LEADER:
                    self._leader_changed.clear()
                    await self._leader_changed.wait()
        except TimeoutError:
            return False
        return True

    def tick(self, *, has_room: bool, writing_for: float) -> None:
        """Transfer leadership if this member's disk is full or has stalled.

        ``writing_for``: seconds for which the current write to the log has been in flight.
        """
        now = self._clock()
        if has_room:
            self._full_since = None
        elif self._full_since is None:
            self._full_since = now
        elif now >= self._full_since + self._timeout:
            self._try_transfer(now)
        if self._has_stalled(now, writing_for) and self._try_transfer(now):
            self._emit(DiskStalled(round(writing_for, 1)))

    def _has_stalled(self, now: float, writing_for: float) -> bool:
        """Return whether this member is the leader and its disk is much slower than those of a majority.

        The followers must be able to elect a leader without this disk, and fast enough to do so. So
        leadership does not move when all disks are slow.
        """
        status = self._core.status()
        if status.role is not Role.LEADER:
            return False
        latency = self._followers.measure(status, now)
        are_ahead = self._followers.acknowledged > status.durable_index
        return (
            are_ahead and latency <= self._timeout and writing_for > max(self._timeout, STALL_RATIO * latency)
        )

    def _try_transfer(self, now: float) -> bool:
        if now < self._tried_at + RETRY_TIMEOUTS * self._timeout or not self.transfer_to_best_voter():
            return False
        self._tried_at = now
        return True
