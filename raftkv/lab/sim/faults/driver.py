"""Injects a scenario's faults and runs its clients."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from math import inf
from random import Random

from raftkv.errors import ChangeRefused, ConfigError, LeaderMoving, NotLeader, RaftKvError, StorageError
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.sim.clients import SimPort, probes_of, workload_in
from raftkv.lab.sim.faults.backups import BACKUP_FAULTS
from raftkv.lab.sim.faults.damage import damage, rot
from raftkv.lab.sim.faults.kinds import FaultKind
from raftkv.lab.sim.faults.leader_churn import LeaderChurn, links_between
from raftkv.lab.sim.faults.lost_data import LostData
from raftkv.lab.sim.faults.message_faults import MESSAGE_FAULTS
from raftkv.lab.sim.faults.operator_requests import OPERATOR_FAULTS, Operator
from raftkv.lab.sim.faults.triggers import WHEN, Triggers, effect_of, members_in, with_members
from raftkv.lab.sim.scenario import (
    SAFETY_END,
    Fault,
    Operation,
    member_number,
    parse_conditions,
    parse_delay,
    parse_links,
)
from raftkv.lab.sim.world.members import LOG, SNAPSHOTS, Member, peer_url
from raftkv.lab.sim.world.world import World
from raftkv.lab.workloads.outcomes import WrongAnswer
from raftkv.lab.workloads.port import Client
from raftkv.raft import ChangeKind, Role
from raftkv.raft.quorum import is_majority
from raftkv.server.node.node import Node
from raftkv.server.state.membership import MemberInfo
from raftkv.server.storage.snapshots import snapshot_name

CLIENT_TIMEOUTS_SECONDS = (3.0, 3.0, 12.0)
"""Request timeouts in seconds, assigned to clients in rotation.

The long one lets some clients wait for the member's own response.
"""

PROBES = ("c901", "c902")
"""The two clients that check at the end that members serve: one writes, the other reads."""

WRITING_SECONDS = 0.1
"""Seconds for which ``crash ... writing`` waits for an unsynced write before it crashes the member anyway.

The scenario's ``start`` may come before that.
"""

WRITING_POLL_SECONDS = 0.0003

CHANGE_SECONDS = 3.0
"""Seconds for which the simulated operator retries a membership change."""

RETRY_SECONDS = 0.05
"""Seconds between retries."""

ROLES = ("leader", "follower")
"""Words that any fault accepts in place of a member: the current leader, and some other running voter."""

KILL = "kill"
"""In place of the outcome of a power loss: only the process ends."""

EXTENSIONS: dict[str, FaultKind] = {
    **MESSAGE_FAULTS,
    **OPERATOR_FAULTS,
    **BACKUP_FAULTS,
}
"""The faults that other modules implement, by their name in scenarios."""


class NotAMemberYet(ConfigError):
    """A fault names a member that has not been added."""


class Driver:
    """Drives one scenario in one ``World``."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.workload = workload_in(world)
        self.probes = probes_of(self.workload)
        self._active = 0
        self._active_since = 0.0
        self._counting = True
        self._down: dict[int, None] = {}
        self.fault_seconds = 0.0
        self.safety_seconds = 0.0
        self.operations = 0
        self.completed = 0
        self.unanswered_at = 0.0
        """The start time of the latest request whose outcome is unknown."""
        self.healed_at: float | None = None
        self._changes: dict[asyncio.Task[None], tuple[ChangeKind, int]] = {}
        self.sessions: dict[str, Client] = {}
        self.prepared: asyncio.Task[bool] | None = None
        self.serving: Callable[[], list[Member]] | None = None
        self.operator = Operator(world, self._may_change)
        self._lost_data = LostData(world)
        self._triggers = Triggers(self, self._inject_triggered)
        self._random = Random(f"{world.scenario.seed}:roles")
        self._handlers: dict[str, Callable[[Fault], None]] = {
            "crash": self._crash,
            "kill": self._kill,
            "start": self._start,
            "restart": self._restart,
            "shutdown": lambda fault: world.shut_down(self.member_of(fault)),
            "isolate": self._isolate,
            "leader-crash": partial(self._at_leader, self._restart),
            "leader-cut": partial(self._at_leader, self._isolate),
            "leader-freeze": self._leader_freeze,
            "coups": self._leader_churn,
            "pause": self._pause,
            "cut": self._cut,
            "weather": self._weather,
            "slow-disk": self._slow_disk,
            "full-disk": self._full_disk,
            "disk-error": self._disk_error,
            "io-error": self._arm_io_fault,
            "crash-at": self._arm_io_fault,
            "hung-disk": self._hung_disk,
            "wipe": self._wipe,
            "copy-disk": self._copy_disk,
            "rollback": self._rollback,
            "rot": self._rot,
            "damage": self._damage,
            "drift": self._drift,
            "jump": self._jump,
            "transfer": self._transfer,
            "snapshot": self._snapshot,
            "add": self._add,
            "promote": self._promote,
            "remove": self._remove,
            WHEN: self._triggers.arm,
            **{name: partial(kind.inject, self) for name, kind in EXTENSIONS.items()},
        }

    @property
    def world(self) -> World:
        """The world of the run."""
        return self._world

    def check(self, faults: tuple[Fault, ...]) -> None:
        """Raise ConfigError if a fault's kind is unknown."""
        for fault in faults:
            try:
                kind = effect_of(fault).kind if fault.words else fault.kind
            except ConfigError as error:
                raise self._world.scenario.error_at(fault, str(error)) from None
            if kind not in self._handlers:
                cause = f"unknown fault {kind!r}; use one of {', '.join(self._handlers)}"
                raise self._world.scenario.error_at(fault, cause)

    def inject(self, fault: Fault) -> None:
        """Inject a fault now. One that names a role does nothing while no member has that role."""
        for role in ROLES:
            if fault.kind != WHEN and role in members_in(fault):
                if (member := self._leader() if role == "leader" else self._follower()) is None:
                    return
                fault = with_members(fault, {role: member.name})
        self._world.note(f"{fault.kind} {fault.words} {fault.seconds}")
        if kind := self._world.scenario.partitions.get(fault, fault.kind):
            self._world.marks[f"fault {kind}"] += 1
        self._world.tracer.fault(self._world.loop.now, fault.kind, fault.words, fault.seconds)
        self._handlers[fault.kind](fault)
        for listener in self._world.on_fault:
            listener(fault)

    def _inject_triggered(self, fault: Fault) -> None:
        """Inject a trigger's fault. The event may come before the member that it names has been added."""
        with suppress(NotAMemberYet):
            self.inject(fault)

    def schedule_end(self, fault: Fault, end: Callable[[], None]) -> None:
        """Count the fault as active, and call ``end`` after its duration, if it has one."""
        self._began()

        def over() -> None:
            self._ended()
            end()

        if fault.seconds:
            self._world.loop.call_later(fault.seconds, over)

    def _began(self) -> None:
        if self._active == 0:
            self._active_since = self._world.loop.now
        self._active += 1

    def _ended(self) -> None:
        self._active -= 1
        if self._active == 0:
            self._count()

    def _count(self) -> None:
        if self._counting:
            self.fault_seconds += self._world.loop.now - self._active_since

    def stop_counting(self) -> None:
        """Record the end of the safety phase, by healing or by a failed check.

        Afterwards ``safety_seconds`` is its length and ``fault_seconds`` the part with an active fault.
        """
        if not self._counting:
            return
        if self._active:
            self._count()
        self._counting = False
        self.safety_seconds = self._world.loop.now

    def _goes_down(self, member: Member) -> None:
        if member.number not in self._down:
            self._down[member.number] = None
            self._began()

    def member_of(self, fault: Fault) -> Member:
        """Return the member that a fault's first argument names. Raises ConfigError."""
        number = member_number(fault.words[0])
        if number not in self._world.members:
            error = self._world.scenario.error_at(fault, f"{fault.words[0]} is not a member yet")
            raise NotAMemberYet(str(error))
        return self._world.members[number]

    # ---------------------------------------------------------------- processes

    def _crash(self, fault: Fault) -> None:
        member = self.member_of(fault)
        until = self._world.loop.now + (WRITING_SECONDS if "writing" in fault.words else 0.0)
        self._crash_writing(member, fault.words[1], until)

    def _crash_writing(self, member: Member, outcome: str, until: float) -> None:
        """Crash a member as soon as it has unsynced data, or at ``until``."""
        loop = self._world.loop
        if self.healed_at is not None or member.running is None:
            return
        if loop.now < until and not member.disk.is_writing:
            loop.call_later(WRITING_POLL_SECONDS, self._crash_writing, member, outcome, until)
        else:
            self._goes_down(member)
            self._world.crash(member, outcome)

    def _kill(self, fault: Fault) -> None:
        member = self.member_of(fault)
        if member.running is not None:
            self._goes_down(member)
        self._world.crash(member, "")

    def _start(self, fault: Fault) -> None:
        member = self.member_of(fault)
        if member.number in self._down:
            del self._down[member.number]
            self._ended()
        self._world.start(member)

    def _leader(self) -> Member | None:
        """Return the leader with the highest term, if there is one."""
        terms = [(m.node.term, m.number) for m in self._world.members.values() if m.node and is_leader(m)]
        return self._world.members[max(terms)[1]] if terms else None

    def _follower(self) -> Member | None:
        """Return a random running voter that is not the leader, if there is one."""
        leader, voters = self._leader(), self._world.voters()
        found = [m for m in self._world.members.values() if m.node and m is not leader and m.number in voters]
        return self._random.choice(found) if found else None

    def _at_leader(self, handler: Callable[[Fault], None], fault: Fault) -> None:
        if (leader := self._leader()) is not None:
            handler(fault._replace(words=(leader.name, *fault.words)))

    def _restart(self, fault: Fault) -> None:
        """Crash a running member, and start it again when the fault ends."""
        member = self.member_of(fault)
        if member.running is not None:
            self._world.crash(member, "" if fault.words[1] == KILL else fault.words[1])
            self.schedule_end(fault, lambda: self._world.start(member))

    def _isolate(self, fault: Fault) -> None:
        """Cut a member's outgoing links (``out``), its incoming links (``in``) or ``both``.

        ``one`` disconnects it from a single voter, as in the *chained* scenario of the Omni-Paxos paper.
        """
        member = self.member_of(fault)
        others = [other for other in self._world.members if other != member.number]
        far, direction = others, fault.words[1]
        if direction == "one":
            voters = [other for other in others if other in self._world.voters()]
            far, direction = self._world.random.sample(voters, min(1, len(voters))), "both"
        links = links_between([member.number], far, direction)
        self._world.network.cut(links)
        self.schedule_end(fault, lambda: self._world.network.restore_links(links))

    def _leader_churn(self, fault: Fault) -> None:
        """Isolate each new leader soon after its election."""
        longest = parse_delay(fault.words[1])
        churn = LeaderChurn(self._world, fault.words[0], longest, lambda: self.healed_at is not None)
        self.schedule_end(fault, churn.stop)

    def _leader_freeze(self, fault: Fault) -> None:
        """Suspend the leader's machine. Unlike with a pause, messages sent to it meanwhile are lost."""
        member = self._leader()
        if member is None or member.running is None or member.running.incarnation.paused:
            return
        incarnation, loop = member.running.incarnation, self._world.loop
        links = [(other, member.number) for other in self._world.members if other != member.number]
        self._world.network.cut(links)
        loop.pause(incarnation)

        def thaw() -> None:
            self._world.network.restore_links(links)
            loop.resume(incarnation)

        self.schedule_end(fault, thaw)

    def _pause(self, fault: Fault) -> None:
        member = self.member_of(fault)
        running = member.running
        if running is None or running.incarnation.paused:
            return
        incarnation = running.incarnation
        self._world.loop.pause(incarnation)
        self._world.tracer.paused(self._world.loop.now, member.name)

        def resume() -> None:
            self._world.loop.resume(incarnation)
            if member.running is running:
                self._world.tracer.resumed(self._world.loop.now, member.name)

        self.schedule_end(fault, resume)

    # ---------------------------------------------------------------- the network

    def _cut(self, fault: Fault) -> None:
        links = parse_links(fault.words)
        self._world.network.cut(links)
        self.schedule_end(fault, lambda: self._world.network.restore_links(links))

    def _weather(self, fault: Fault) -> None:
        network = self._world.network
        network.conditions = parse_conditions(fault.words)

        def calm() -> None:
            if self.healed_at is None:  # after healing, the network stays reliable
                network.conditions = self._world.scenario.network

        self.schedule_end(fault, calm)

    # ---------------------------------------------------------------- disks

    def _slow_disk(self, fault: Fault) -> None:
        member = self.member_of(fault)
        member.slowness = float(fault.words[1])

        def fast() -> None:
            member.slowness = 1.0

        self.schedule_end(fault, fast)

    def _hung_disk(self, fault: Fault) -> None:
        """Block every fsync of a member until the fault or the safety phase ends."""
        heal = self._world.scenario.heal
        end = self._world.loop.now + fault.seconds if fault.seconds else inf
        self.member_of(fault).hung_until = min(end, SAFETY_END if heal is None else heal.at)
        self.schedule_end(fault, lambda: None)

    def _wipe(self, fault: Fault) -> None:
        member = self.member_of(fault)
        if self._survives(self.pending_voter_sets(), without=member.number):
            self._lost_data.wipe(member)

    def _copy_disk(self, fault: Fault) -> None:
        self._lost_data.copy(self.member_of(fault))

    def _rollback(self, fault: Fault) -> None:
        self._lost_data.roll_back(self.member_of(fault), self.pending_voter_sets())

    def _full_disk(self, fault: Fault) -> None:
        member = self.member_of(fault)
        member.disk.fill()

        def empty() -> None:
            member.disk.empty()  # looked up now, because a crash replaces the disk object

        self.schedule_end(fault, empty)

    def _disk_error(self, fault: Fault) -> None:
        member = self.member_of(fault)
        if member.running is not None:
            self._goes_down(member)  # it stops at its next fsync
            member.disk.fail_next("sync", StorageError(f"{LOG}: sync failed: Input/output error"))

    def _arm_io_fault(self, fault: Fault) -> None:
        self.member_of(fault).io_faults.arm(fault.words[1:], fault.seconds)

    def _rot(self, fault: Fault) -> None:
        """Flip a bit on a stopped member, in its newest snapshot or well before the end of its WAL."""
        member = self.member_of(fault)
        if member.running is None and self._may_damage(member):
            self._damaged(member, "rot", rot(member.disk, fault.words[1], self._world.random))

    def _damage(self, fault: Fault) -> None:
        """Corrupt a file of a stopped member, or the snapshot that a running member would send to peers."""
        member = self.member_of(fault)
        where, direction = fault.words[1:]
        only = ""
        if member.running is not None:
            if where == "wal" or member.node is None or (snapshot := member.node.status().snapshot) is None:
                return
            only = f"{SNAPSHOTS}/{snapshot_name(snapshot)}"
        if self._may_damage(member):
            hit = damage(member.disk, where, direction, self._world.random, only)
            self._damaged(member, "damage", hit)

    def _may_damage(self, member: Member) -> bool:
        """Return whether a majority would keep intact disks, or the scenario is ``beyond repair``.

        In-flight membership changes count too: a paused leader may append one after the corruption.
        """
        if self._world.scenario.beyond_repair:
            return True
        return self._survives(self.pending_voter_sets(), without=member.number)

    def _damaged(self, member: Member, kind: str, hit: str) -> None:
        if hit:
            member.corrupted = True
            self._world.note(f"{kind} {hit}")

    # ---------------------------------------------------------------- clocks

    def _drift(self, fault: Fault) -> None:
        member = self.member_of(fault)
        member.drift = float(fault.words[1])
        if member.running is not None:
            self._world.loop.set_drift(member.running.incarnation, member.drift)

    def _jump(self, fault: Fault) -> None:
        """Move a member's clock forward, as after a suspension."""
        member = self.member_of(fault)
        member.offset += float(fault.words[1])
        if member.running is not None:
            member.running.incarnation.offset += float(fault.words[1])

    # ---------------------------------------------------------------- operator requests

    def _transfer(self, fault: Fault) -> None:
        target = member_number(fault.words[0])
        for member in self._world.members.values():
            if member.node is not None and is_leader(member):
                self._world.run_in(member, partial(_transfer_leadership, member.node, target), "transfer")

    def _snapshot(self, fault: Fault) -> None:
        member = self.member_of(fault)
        if member.node is not None:
            self._world.run_in(member, member.node.snapshot_now, "snapshot")

    def _add(self, fault: Fault) -> None:
        """Start a new member with an empty disk, and add it as a learner or directly as a voter."""
        number = member_number(fault.words[0])
        if number in self._world.members:
            return
        member = self._world.add_member(number)
        self._world.start(member)
        kind = ChangeKind.ADD_VOTER if "voter" in fault.words else ChangeKind.ADD_LEARNER
        self._change(kind, number)

    def _promote(self, fault: Fault) -> None:
        self._change(ChangeKind.PROMOTE, member_number(fault.words[0]))

    def _remove(self, fault: Fault) -> None:
        """Remove a member, unless the remaining voters would lack an intact majority."""
        self._change(ChangeKind.REMOVE, member_number(fault.words[0]))

    def _survives(self, further: Iterable[tuple[int, ...]], without: int = 0) -> bool:
        """Return whether intact members form a majority of every current and ``further`` voter set.

        Member ``without`` counts as not intact.
        """
        members = self._world.members
        sound = [
            one for one, m in members.items() if not (m.gone or m.corrupted or m.wiped or one == without)
        ]
        return all(is_majority(one, sound) for one in [*self._world.voter_sets(members), *further] if one)

    def _may_retry(self, until: float) -> bool:
        return self._world.loop.now < until and self.healed_at is None

    def _may_change(self, kind: ChangeKind, number: int) -> bool:
        others = tuple(one for one in self._world.voters() if one != number)
        return self._survives([others if kind is ChangeKind.REMOVE else (*others, number)])

    def pending_voter_sets(self) -> list[tuple[int, ...]]:
        """Return the voter set that each in-flight membership change would produce.

        A request may be queued in a paused member and be appended when that member resumes.
        """
        voters = self._world.voters()
        others = [
            (kind, number, tuple(v for v in voters if v != number))
            for kind, number in (*self._changes.values(), *self.operator.pending)
        ]
        return [
            rest if kind is ChangeKind.REMOVE else (*rest, number)
            for kind, number, rest in others
            if kind is not ChangeKind.ADD_LEARNER
        ]

    def _change(self, kind: ChangeKind, number: int) -> None:
        task = self._world.loop.create_task(self._request_change(kind, number))
        self._changes[task] = kind, number
        task.add_done_callback(self._changes.pop)

    async def _request_change(self, kind: ChangeKind, number: int) -> None:
        """Request a membership change from the leader, retrying while it is refused."""
        info = MemberInfo(number, "", (peer_url(number),), (), is_learner=kind is ChangeKind.ADD_LEARNER)
        until = self._world.loop.now + CHANGE_SECONDS
        while self._may_retry(until) and self._may_change(kind, number):
            leaders = [member for member in self._world.members.values() if is_leader(member)]
            for member in leaders:
                node = member.node
                if node is None or not self._may_retry(until):
                    continue
                try:
                    await self._world.call_in(member, node.change_members(kind, info))
                except (ChangeRefused, NotLeader, LeaderMoving):
                    continue
                except RaftKvError:
                    return  # the outcome is unknown, so do not retry
                else:
                    return
            await asyncio.sleep(RETRY_SECONDS)

    # ---------------------------------------------------------------- clients

    async def client(self, name: str, operations: list[Operation]) -> None:
        """Run one client's operations in order, none before its scheduled time.

        After healing, only operations for the members in ``serving`` are sent. A removed member may be
        running but unresponsive, and every request to it would wait for the full timeout.
        """
        loop = self._world.loop
        if self.prepared is not None and not await asyncio.shield(self.prepared):
            return
        session = self.new_session(name)
        for operation in operations:
            await asyncio.sleep(max(0.0, operation.at - loop.now))
            if not self._is_too_late(operation):
                await self.request(session, operation)

    async def prepare(self) -> bool:
        """Write the workload's initial data, trying the members in turn.

        Returns False if no member is left to try.
        """
        turn = 0
        while members := self._usable_members():
            port = SimPort(self._world, members[turn % len(members)])
            try:
                async with asyncio.timeout(CLIENT_TIMEOUTS_SECONDS[0]):
                    await self.workload.prepare(port)
            except (RaftKvError, TimeoutError):
                await asyncio.sleep(RETRY_SECONDS)
                turn += 1
            else:
                return True
        return False

    def _usable_members(self) -> list[Member]:
        if self.healed_at is None or self.serving is None:
            return list(self._world.members.values())
        return self.serving()

    def _is_too_late(self, operation: Operation) -> bool:
        """Return whether to skip an operation: after healing, overdue ones and those for unhealed members."""
        if self.healed_at is None or self.serving is None:
            return False
        return operation.at < self.healed_at or operation.via not in [one.name for one in self.serving()]

    def new_session(self, name: str) -> Client:
        """Create a workload client."""
        workload = self.probes if name in PROBES else self.workload
        session = self.sessions[name] = workload.client(int(name[1:]))
        return session

    async def request(self, session: Client, operation: Operation, timeout_seconds: float = 0.0) -> bool:
        """Run one operation and return whether it succeeded. A timeout of 0 selects the client's own."""
        member = self._world.members.get(member_number(operation.via))
        if member is None:
            return False
        timeout_seconds = (
            timeout_seconds
            or CLIENT_TIMEOUTS_SECONDS[int(operation.client[1:]) % len(CLIENT_TIMEOUTS_SECONDS)]
        )
        loop, tracer, port = self._world.loop, self._world.tracer, SimPort(self._world, member)
        begun = loop.now
        self.operations += 1
        number = tracer.requested(begun, operation.client, operation.via, operation.words)
        try:
            async with asyncio.timeout(timeout_seconds):
                outcome = await session.run(operation.words, port)
        except WrongAnswer as error:
            session.give_up(operation.words, begun)
            self._world.fail("wrong answer", f"{operation.via}: {error}")
            tracer.responded(loop.now, number, "wrong", None)
            return False
        except TimeoutError:
            session.give_up(operation.words, begun)
            self.unanswered_at = max(self.unanswered_at, begun)
            self._world.note(f"{operation.client} gave up")
            tracer.responded(loop.now, number, Outcome.UNKNOWN.value, None)
            return False
        except ConfigError as error:
            raise self._world.scenario.error_at(operation, str(error)) from None
        except (ValueError, IndexError):
            if port.requests or operation not in self._world.scenario.lines:
                raise
            cause = f"an argument of {' '.join(operation.words)!r} is missing or not a number"
            raise self._world.scenario.error_at(operation, cause) from None
        except asyncio.CancelledError:
            session.give_up(operation.words, begun)  # the run is ending; keep the operation for the checkers
            raise
        self._world.note(f"{operation.client} {operation.words} {outcome.value}")
        if outcome is Outcome.UNKNOWN:
            self.unanswered_at = max(self.unanswered_at, begun)
        if port.requests:
            self.completed += outcome is not Outcome.UNKNOWN
        else:
            self.operations -= 1  # no request was sent, e.g. to release a lock that is not held
        answer = session.answer() if outcome is Outcome.OK else None
        tracer.responded(loop.now, number, outcome.value, answer)
        return outcome is Outcome.OK


async def _transfer_leadership(node: Node, target: int) -> None:
    node.transfer_leadership(target)


def is_leader(member: Member) -> bool:
    """Return whether a member believes that it is the leader."""
    return member.node is not None and member.node.status().role is Role.LEADER
