"""Tracks since when each member and each link has been free of faults, and finds healthy quorums.

Health is derived from the world's state, never from a member's opinion, and errs on the side of "unhealthy":
a fault kind that is not listed here disturbs the whole cluster for as long as it lasts.
"""

from collections.abc import Iterable, Iterator
from itertools import combinations
from math import inf

from raftkv.lab.sim.scenario import Fault
from raftkv.lab.sim.world.members import Member, Process
from raftkv.lab.sim.world.tracer import Link
from raftkv.lab.sim.world.world import World
from raftkv.raft.quorum import is_majority
from raftkv.server.config import Config

VISIBLE_FAULTS = frozenset(
    {
        *("crash", "kill", "start", "leader-crash", "pause", "leader-freeze"),
        *("when", "restart", "shutdown", "backup", "isolate", "duplicate", "io-error", "crash-at"),
        *("cut", "leader-cut", "coups", "weather"),
        *("slow-disk", "full-disk", "hung-disk", "disk-error", "rot", "damage"),
        *("wipe", "copy-disk", "rollback", "drift", "jump"),
        *("transfer", "snapshot", "add", "promote", "remove", "member", "move-leader", "compact-future"),
    }
)
"""The fault kinds whose whole effect shows in the state that ``Health.update`` examines."""

INSTANT_FAULTS = frozenset({"release"})
"""Of the other kinds, those that are over immediately. The rest last for ever unless they have a duration."""

MAX_DELAY_TIMEOUTS = 0.1
"""The longest message delay and fsync, in election timeouts, that count as healthy."""

MAX_DRIFT = 0.11
"""The largest deviation of a healthy clock's rate from 1."""

MAX_CLIQUE_MEMBERS = 9
"""With more healthy members than this, only all of them together are considered as a quorum."""


class Health:
    """The health of one world. Call ``update`` regularly; it is also called after every fault.

    ``timeout`` is the election timeout in seconds. Each time kept here is the latest at which something may
    have been faulty, so "healthy since t" means that the time is before t.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        milliseconds = world.scenario.options.get("election-timeout", Config().election_timeout)
        self.timeout = int(milliseconds) / 1000
        self._members: dict[int, float] = {}
        self._links: dict[Link, float] = {}
        self._network = 0.0
        self._unknown_fault = 0.0
        self._processes: dict[int, tuple[Process | None, float]] = {}  # with the clock's offset
        self._ongoing: set[object] = set()  # the members and links that were faulty at the last update
        self._lost = 0
        self._failed_calls = 0
        self._voter_sets: set[tuple[int, ...]] = set()
        self.reconfigured_at = 0.0
        """The time of the latest change of any member's voter set."""
        world.on_fault.append(self._on_fault)
        world.network.on_cut.append(self._on_cut)

    def _on_fault(self, fault: Fault) -> None:
        if fault.kind not in VISIBLE_FAULTS:
            seconds = 0.0 if fault.kind in INSTANT_FAULTS else fault.seconds or inf
            self._unknown_fault = max(self._unknown_fault, self._world.loop.now + seconds)
        self.update()

    def _on_cut(self, link: Link) -> None:
        self._links[link] = self._world.loop.now
        self._ongoing.add(link)

    def update(self) -> None:
        """Examine the world now. A fault that has ended since the last call counts as lasting until now."""
        world, now = self._world, self._world.loop.now
        before, self._ongoing = self._ongoing, set()
        network = world.network
        self._network = max(self._network, network.stalled_until)
        if network.conditions.longest > MAX_DELAY_TIMEOUTS * self.timeout:
            self._ongoing.add(network)
            self._network = max(self._network, now + network.conditions.longest)
        if network in before or network.counts["lost"] != self._lost:
            self._lost, self._network = network.counts["lost"], max(self._network, now)
        if world.marks["DiskCallStruck"] != self._failed_calls:
            self._failed_calls, self._unknown_fault = (
                world.marks["DiskCallStruck"],
                max(self._unknown_fault, now),
            )
        for link in self._links:
            if link in before:
                self._links[link] = now
                if network.is_cut(link):
                    self._ongoing.add(link)
        self._update_members(before)

    def _update_members(self, before: set[object]) -> None:
        world, now = self._world, self._world.loop.now
        voter_sets = {world.voters()}
        for number, member in world.members.items():
            process = member.running, member.offset
            known = self._processes.get(number, (None, 0.0))
            self._processes[number] = process
            if (lasting := self._fault_lasts(member)) is not None:
                self._ongoing.add(number)
            elif number in before or known[0] is not process[0] or known[1] != process[1]:
                lasting = 0.0
            if lasting is not None:
                self._members[number] = max(self._members.get(number, 0.0), now + lasting)
            if member.node is not None and (voters := member.node.status().configuration.voters):
                voter_sets.add(voters)
        if voter_sets != self._voter_sets:
            self._voter_sets, self.reconfigured_at = voter_sets, now

    def _fault_lasts(self, member: Member) -> float | None:
        """Return the seconds that a member's fault has an effect even if it ends now; None if healthy."""
        fsync = self._world.scenario.disk.longest * member.slowness
        hung = member.hung_until - self._world.loop.now
        if hung > 0 or fsync > MAX_DELAY_TIMEOUTS * self.timeout:
            return max(hung, 0.0) + fsync
        if member.running is None or member.node is None or member.running.incarnation.paused:
            return 0.0
        if member.running.is_stopping:
            return 0.0
        if member.wiped or member.corrupted or member.disk.is_faulty or abs(member.drift - 1) > MAX_DRIFT:
            return 0.0
        return None

    def member_since(self, number: int) -> float:
        """Return the time since which a member has been running with a good disk and clock."""
        return max(self._members.get(number, inf), self._unknown_fault)

    def pair_since(self, one: int, other: int) -> float:
        """Return the time since which two members, and the links between them, have been healthy."""
        links = self._links.get((one, other), 0.0), self._links.get((other, one), 0.0)
        return max(self.member_since(one), self.member_since(other), self._network, *links)

    def is_quorum(self, members: Iterable[int]) -> bool:
        """Return whether the members are a majority of the committed voters and of every member's voters."""
        numbers = list(members)
        return all(is_majority(voters, numbers) for voters in self._voter_sets)

    def quorums(self, since: float) -> Iterator[tuple[int, ...]]:
        """Yield the quorums whose members have been healthy and mutually connected, largest first."""
        if self.reconfigured_at > since:
            return
        healthy = [number for number in self._world.members if self.member_since(number) <= since]
        smallest = len(healthy) if len(healthy) > MAX_CLIQUE_MEMBERS else 1
        for size in range(len(healthy), smallest - 1, -1):
            for group in combinations(healthy, size):
                pairs = combinations(group, 2)
                if self.is_quorum(group) and all(self.pair_since(*pair) <= since for pair in pairs):
                    yield group
