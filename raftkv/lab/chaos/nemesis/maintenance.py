"""Maintenance operations as faults: leadership transfer, forced snapshots and compaction.

Each repeats for as long as the fault lasts.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from random import Random

import aiohttp

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import NotApplicable
from raftkv.lab.chaos.interface import Begun, Effect, cancel_and_wait
from raftkv.lab.chaos.systems.etcd.cluster import Cluster


class _Periodic(ABC):
    """Base class for an operation that repeats periodically. Failed attempts do not count as effects."""

    what = ""
    detail = ""
    interval_seconds = 0.5

    async def begin(self, system: Cluster, random: Random) -> Begun:
        self._system = system
        self._random = Random(random.random())  # noqa: S311  seeded on purpose
        self._amount = 0.0
        self._task = system.spawn(self._repeat())
        return tuple(system.nodes), self.detail

    async def end(self) -> Sequence[Effect]:
        await cancel_and_wait(self._task)
        return [Effect(self.what, self._amount)] if self._amount else []

    @abstractmethod
    async def once(self) -> float:
        """Run the operation and return the size of its effect. It may raise raftkv's errors."""

    async def _repeat(self) -> None:
        while True:
            # Other faults may have left no leader, or taken the node down.
            with suppress(RaftKvError, aiohttp.ClientError, TimeoutError):
                self._amount += await self.once()
            await asyncio.sleep(self._random.uniform(0.5, 1.5) * self.interval_seconds)


class Transfer(_Periodic):
    """Transfers leadership to a follower."""

    what = "leadership transfers"
    detail = "leadership is transferred repeatedly"
    interval_seconds = 1.0

    async def once(self) -> float:
        """Transfer leadership once."""
        leader = await self._system.leader()
        others = [state for state in await self._system.poll() if state.role == "follower"]
        if not others:
            raise NotApplicable("there is no follower")
        target = self._system.by_name[self._random.choice(others).name]
        await self._system.api.transfer(self._system.direct_url(leader), target.member)
        return 1


class Snapshot(_Periodic):
    """Makes a node rewrite its storage: raftkv takes a snapshot, and etcd defragments its database."""

    what = "stores rewritten"
    detail = "nodes take snapshots"

    async def once(self) -> float:
        """Rewrite the storage of one random node."""
        name = self._random.choice(self._system.nodes)
        if self._system.has_fault_endpoint:
            await self._system.fault_client(name).snapshot()
        else:
            await self._system.api.defragment(self._system.direct_url(name))
        return 1


class Compact(_Periodic):
    """Compacts the history up to the revision that the run's watchers have recorded."""

    what = "revisions compacted"
    detail = "history is compacted"

    async def once(self) -> float:
        """Compact up to the safe revision, and return the number of revisions discarded."""
        safe, last = self._system.safe_revision(), self._system.compacted
        if safe <= max(last, 1):
            return 0
        url = self._system.direct_url(self._random.choice(self._system.nodes))
        await self._system.api.compact(url, safe)
        self._system.compacted = safe
        return safe - last
