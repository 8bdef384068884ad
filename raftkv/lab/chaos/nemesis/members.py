"""Membership faults: replacing a member with an empty one, directly or through a learner.

A member is removed from the cluster before its data is wiped, so no data that Raft promised to keep is lost,
whatever happens to the other nodes meanwhile. A request with an unknown outcome is checked and retried until
its outcome is known.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from random import Random

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import ChaosError, NotApplicable
from raftkv.lab.chaos.interface import Begun, Effect
from raftkv.lab.chaos.nemesis.targets import claim, release
from raftkv.lab.chaos.systems.etcd.cluster import Cluster, EtcdNode

STEP_SECONDS = 60.0
JOIN_SECONDS = 10.0
RETRY_SECONDS = 0.2


class _Change(ABC):
    """A membership change, which runs to completion in its own task."""

    async def begin(self, system: Cluster, random: Random) -> Begun:
        """Start only if all nodes are up and follow a leader."""
        self._system = system
        self._old = random.choice(system.nodes)
        self._claimed = [self._old]
        self._done = 0
        states = await system.poll()
        if system.claims or not all(state.role in ("leader", "follower") for state in states):
            raise NotApplicable("a membership change needs all nodes to be up")
        claim(system, self._claimed)
        self.struck_at = system.clock()
        self._task = system.spawn(self._change())
        return (self._old,), self._plan()

    async def end(self) -> Sequence[Effect]:
        try:
            await self._task
        finally:
            release(self._system, self._claimed)
        return [Effect("members changed", self._done)]

    @abstractmethod
    def _plan(self) -> str:
        """Describe the change for the report."""

    @abstractmethod
    async def _change(self) -> None:
        """Perform the change."""

    async def _remove(self, node: EtcdNode) -> None:
        """Remove a member and, once that is confirmed, kill its process and wipe its data."""
        node.down = True  # it exits when it learns of its removal

        async def gone() -> bool:
            url = await self._url(without=node)
            members = await self._system.api.members(url)
            if any(node.member == member.ID for member in members):  # an earlier attempt may have worked
                await self._system.api.remove(url, node.member)
            return True

        await self._until(gone, f"{node.name} is removed")
        await self._system.forget(node.name)
        self._done += 1

    async def _add(self, *, learner: bool) -> EtcdNode:
        """Add an empty member, start it, and wait until it responds."""
        cluster = self._system
        node = cluster.create_node(joining=True)
        claim(cluster, [node.name])
        self._claimed.append(node.name)
        peer_url = node.config.advertise_peer_url

        async def added() -> bool:
            url = await self._url(without=node)
            found = [member for member in await cluster.api.members(url) if peer_url in member.peerURLs]
            if found:  # an earlier attempt has worked
                node.member = found[0].ID
            else:
                node.member = await cluster.api.add(url, peer_url, learner=learner)
            return True

        await self._until(added, f"{node.name} is added")
        cluster.network.name(node.member, node.name)

        async def answering() -> bool:
            await cluster.launch(node.name)  # restart it if it could not reach the cluster and exited
            return await cluster.responds(node.name, JOIN_SECONDS)

        await self._until(answering, f"{node.name} has joined")
        node.joining = False
        self._done += 1
        return node

    async def _promote(self, node: EtcdNode) -> None:
        async def promoted() -> bool:
            url = await self._url(without=node)
            members = await self._system.api.members(url)
            is_voter = any(node.member == member.ID and not member.isLearner for member in members)
            if not is_voter:  # an earlier attempt may have worked
                await self._system.api.promote(url, node.member)
            return True

        await self._until(promoted, f"{node.name} votes")
        self._done += 1

    async def _url(self, without: EtcdNode) -> str:
        """Return the leader's URL, or another member's if the leader is the node being changed."""
        leader = await self._system.leader()
        others = [name for name in self._system.nodes if name != without.name]
        return self._system.direct_url(leader if leader in others else others[0])

    async def _until(self, step: Callable[[], Awaitable[bool]], what: str) -> None:
        """Retry a step until it succeeds. Raises ``ChaosError`` on timeout."""
        clock = asyncio.get_running_loop().time
        deadline, reason = clock() + STEP_SECONDS, ""
        while clock() < deadline:
            try:
                if await step():
                    return
            except RaftKvError as error:
                reason = str(error)
            await asyncio.sleep(RETRY_SECONDS)
        raise ChaosError(f"timed out after {STEP_SECONDS:g} s waiting until {what}; {reason}")


class Replace(_Change):
    """Removes a member and wipes its data, then adds an empty member with a new name."""

    def _plan(self) -> str:
        return f"{self._old} is removed and wiped, an empty member joins"

    async def _change(self) -> None:
        await self._remove(self._system.by_name[self._old])
        await self._add(learner=False)


class Learner(_Change):
    """Adds an empty learner and promotes it, then removes an old member."""

    def _plan(self) -> str:
        return f"a learner joins and is promoted, {self._old} is removed"

    async def _change(self) -> None:
        node = await self._add(learner=True)
        await self._promote(node)
        await self._remove(self._system.by_name[self._old])
