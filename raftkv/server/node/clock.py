"""A node's clock, which turns the passing of time into ticks of the core."""

import asyncio

from raftkv.raft import Role
from raftkv.server.node.context import NodeContext
from raftkv.server.node.known_leader import KnownLeader


class Clock:
    """Ticks the core and the node's timers once per heartbeat interval."""

    def __init__(self, context: NodeContext, leader: KnownLeader) -> None:
        self._config = context.config
        self._core = context.core
        self._leader = leader
        self._wake = context.wake.set
        self._observer = context.observer
        self._steps = context.steps
        self._latency = context.latency
        self._metrics = context.metrics
        self._now = asyncio.get_running_loop().time
        self._interval_seconds = context.config.heartbeat_interval / 1000
        self._ticked_at = self._now()

    async def run(self) -> None:
        """Tick until cancelled. Ticks that are missed during a stall are not replayed."""
        interval, status = self._interval_seconds, self._core.status()
        is_only_voter = status.configuration.voters == (status.node_id,)  # its first tick elects it
        due = self._now() + (0.0 if is_only_voter else interval)
        while True:
            await asyncio.sleep(max(0.0, due - self._now()))
            late = self._now() - due
            self._latency.took("loop", late)
            if late > interval and self._leader.is_this_member:
                self._metrics.late_heartbeats += 1
            due = self._now() + interval - min(late, interval)
            self._steps.ticking()
            self._tick()
            self._observer.on_tick()
            self._steps.ticked()
            self._observer.on_tick_end()
            self._wake()

    def catch_up(self) -> None:
        """With lease reads (thesis §6.4.1), give the leader an overdue tick. Call this before each Ready.

        The Ready's reads started before this check of the clock, so a later pause cannot make them stale.
        """
        if self._config.lease_reads:
            overdue = (self._now() - self._ticked_at) * 1000 >= self._config.heartbeat_interval
            if overdue and self._core.status().role is Role.LEADER:
                self._tick()

    def _tick(self) -> None:
        """Tick once, with the number of intervals that really passed: a lease must not outlive a stall."""
        passed = int((self._now() - self._ticked_at) / self._interval_seconds)
        self._ticked_at += passed * self._interval_seconds
        self._core.tick(passed)
