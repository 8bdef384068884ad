"""The table of fault kinds, and the driver that injects a scenario's faults.

A function with the decorator ``fault_kind`` is all that a new kind needs. Scenario files then accept and
validate it, triggers can inject it, and campaigns count it.
"""

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from random import Random
from typing import Any, NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.scenario import Fault, member_number
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import World
from raftkv.raft import ChangeKind, Part, Role
from raftkv.raft.quorum import is_majority
from raftkv.server.state.cluster_version import WITH_NAMED_VOTERS

ROLES = ("leader", "follower")
"""Words that any fault accepts in place of a member: the current leader, and some other running voter."""

WHEN = "when"
"""The kind of a trigger, whose words are resolved only when it fires."""

Effect = bool | Callable[[], bool]
"""Whether a fault did anything. If only time tells, a function that is called when the fault has ended."""

Inject = Callable[["Driver", Fault], Effect]

Argument = tuple[str, Callable[[str], object]]
"""An argument of a fault: its name in the usage line, and a check that raises ConfigError."""


def one_of(choices: Collection[str]) -> Argument:
    """Return an argument that must be one of ``choices``."""

    def check(word: str) -> None:
        if word not in choices:
            raise ConfigError(f"{word!r} is not one of {', '.join(choices)}")

    return "|".join(choices), check


def _check_factor(word: str) -> None:
    try:
        valid = 0 <= float(word) < math.inf
    except ValueError:
        valid = False
    if not valid:
        raise ConfigError(f"{word!r} is not a factor such as 1.5")


MEMBER: Argument = ("MEMBER", member_number)
FACTOR: Argument = ("FACTOR", _check_factor)


class FaultKind(NamedTuple):
    """A kind of fault: how to inject it, and its required arguments."""

    inject: Inject
    arguments: Sequence[Argument]
    check: Callable[[tuple[str, ...]], object] | None = None
    """Validates all arguments together, including optional ones. Raises ConfigError."""
    options: Collection[str] = ()
    """The words that may follow the arguments. Without a ``check``, any other is reported as ignored."""
    lasts: bool = False
    """Whether it ends after ``for SECONDS``. Otherwise a duration is reported as ignored."""
    part: Part | None = None
    """The optional part of a core that the fault needs. A core that lacks it is spared the fault."""
    draw: Callable[[Random, str], tuple[str, float]] | None = None
    """Returns random arguments for a member, and a duration. Campaigns then inject it at random times."""
    title: str = ""
    """Its name in a campaign's summary, if its name in scenarios is not plain enough."""
    is_counted: bool = True
    """False if it only prepares or ends another fault."""
    waits: bool = False
    """Whether it waits for an event, and so may take effect long after its time."""
    disturbs_all: bool = False
    """Whether availability goes unchecked while it lasts, because ``Health`` cannot see whom it disturbs."""
    strangers_from: int | None = None
    """The first of the arguments that may name a member which never exists, as an operator's typo would."""
    adds: Callable[[tuple[str, ...]], str] | None = None
    """Returns the name of the member that the fault creates, or ""."""


KINDS: dict[str, FaultKind] = {}
"""The kinds of fault by their name in scenarios."""

_PER_RUN: list[Callable[[Driver], Any]] = []


def fault_kind(name: str, *arguments: Argument, **fields: Any) -> Callable[[Inject], Inject]:
    """Add the decorated function to ``KINDS``. ``fields`` are those of ``FaultKind``."""

    def add(inject: Inject) -> Inject:
        KINDS[name] = FaultKind(inject, arguments, **fields)
        return inject

    return add


def per_run[T](cls: type[T]) -> type[T]:
    """Have each driver create one instance of the decorated class, for faults that keep state."""
    _PER_RUN.append(cls)
    return cls


def check_fault(fault: Fault) -> None:
    """Raise ConfigError unless a fault's kind is known and its arguments are valid."""
    if (kind := KINDS.get(fault.kind)) is None:
        raise ConfigError(f"unknown fault {fault.kind!r}; use one of {', '.join(sorted(KINDS))}")
    words = fault.words
    if fault.kind != WHEN:  # a role is valid wherever a member is
        words = with_members(fault, dict.fromkeys(ROLES, "n1")).words
    if len(words) < len(kind.arguments):
        usage = " ".join(["at TIME", fault.kind, *(name for name, _ in kind.arguments)])
        raise ConfigError(f"wrong number of arguments; use '{usage}'")
    for word, (_, check) in zip(words, kind.arguments, strict=False):
        check(word)
    if kind.check is not None:
        kind.check(words)


def ignored_in(fault: Fault) -> str:
    """Return the words of a valid fault that have no meaning for its kind."""
    kind = KINDS[fault.kind]
    ignored = []
    if kind.check is None:  # otherwise it has accepted every word
        extra_words = fault.words[len(kind.arguments) :]
        ignored = [word for word in extra_words if word not in kind.options]
    if fault.seconds and not kind.lasts:
        ignored.append(f"for {fault.seconds:g}")
    return " ".join(ignored)


def members_in(words: Iterable[str]) -> list[str]:
    """Return the words that may name members: a fault's arguments, with links split into their ends."""
    return [name for word in words for name in word.split(">")]


def with_members(fault: Fault, names: Mapping[str, str]) -> Fault:
    """Replace placeholders for members in a fault's arguments, including those in links."""
    words = (">".join(names.get(name, name) for name in word.split(">")) for word in fault.words)
    return fault._replace(words=tuple(words))


def is_leader(member: Member) -> bool:
    """Return whether a member believes that it is the leader."""
    return member.node is not None and member.node.status().role is Role.LEADER


def can_elect(world: World, voters: Sequence[int], members: Sequence[int]) -> bool:
    """Return whether ``members`` are a majority of ``voters`` even after a restart.

    A voter whose data directory the log does not name yet (an *open seat*) then does not count, unless there
    are only two voters; see ``raftkv.server.node.voting``.
    """
    cluster = history_of(world).states[-1].cluster
    if cluster.level >= WITH_NAMED_VOTERS and len(voters) > 2:
        members = [number for number in members if number in cluster.storage_ids]
    return is_majority(voters, members)


class NotAMemberYet(ConfigError):
    """A fault names a member that has not been added."""


class _Undecided(NamedTuple):
    """A fault whose effect is known only when it ends."""

    fault: Fault
    name: str
    had_effect: Callable[[], bool]


class Driver:
    """Injects faults into one world, and counts them in its ``marks``: as "drawn KIND" and as "fault KIND".

    Only a fault with an effect is counted in the second way.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.fault_seconds = self.safety_seconds = 0.0
        self.pending_changes: dict[object, tuple[ChangeKind, int]] = {}
        """By request: the changes of the voters that are not committed, and may still take effect."""
        # The faults in force, as an ordered set, and since when there has been at least one.
        self._active: dict[object, None] = {}
        self._active_since = 0.0
        self._counting = True
        # The faults of which only their end shows whether they had an effect.
        self._undecided: list[_Undecided] = []
        self._random = Random(f"{world.scenario.seed}:roles")
        self._instances: dict[object, Any] = {cls: cls(self) for cls in _PER_RUN}

    def get[T](self, cls: type[T]) -> T:
        """Return this run's instance of a class that is decorated with ``per_run``."""
        instance: T = self._instances[cls]
        return instance

    def inject(self, fault: Fault) -> None:
        """Inject a fault now. One that names a role does nothing while no member has that role."""
        world, kind = self.world, KINDS[fault.kind]
        # The name to count it under: a partition's shape, or else its kind. "" is not counted.
        name = world.scenario.partitions.get(fault, fault.kind) if kind.is_counted else ""
        if name:
            world.marks[f"drawn {name}"] += 1
        resolved = self._with_roles_resolved(fault)
        if resolved is None:
            return
        world.note(f"{resolved.kind} {resolved.words} {resolved.seconds}")
        # Whether the fault did anything, or a function that can tell once the fault has ended.
        effect = kind.inject(self, resolved)
        if not effect:
            return
        world.events.injected(resolved)
        if name and callable(effect):
            self._undecided.append(_Undecided(resolved, name, effect))
        elif name:
            world.marks[f"fault {name}"] += 1

    def _with_roles_resolved(self, fault: Fault) -> Fault | None:
        """Replace the words "leader" and "follower" with members. Return None if nobody has such a role."""
        if fault.kind == WHEN:  # a trigger's roles are resolved when it fires
            return fault
        for role in ROLES:
            if role in members_in(fault.words):
                member = self.leader() if role == "leader" else self.follower()
                if member is None:
                    return None
                fault = with_members(fault, {role: member.name})
        return fault

    def schedule_end(self, fault: Fault, end: Callable[[], object] = lambda: None) -> None:
        """Count the fault as active, and call ``end`` after its duration, if it has one."""
        token = object()
        self.began(token)

        def over() -> None:
            self.ended(token)
            self._count_if_effective(fault)
            end()

        if fault.seconds:
            self.world.loop.call_later(fault.seconds, over)

    def _count_if_effective(self, fault: Fault | None) -> None:
        """Count a fault that has ended, if it turned out to have an effect. None stands for all faults."""
        for undecided in list(self._undecided):
            if fault is None or undecided.fault is fault:
                self._undecided.remove(undecided)
                if undecided.had_effect():
                    self.world.marks[f"fault {undecided.name}"] += 1

    def began(self, token: object) -> None:
        """Count the time from now until ``ended(token)`` as time with an active fault."""
        if not self._active:
            self._active_since = self.world.loop.now
        self._active[token] = None

    def ended(self, token: object) -> None:
        """End the fault ``token``. If it was the last active one, add the time to ``fault_seconds``."""
        if token in self._active:
            del self._active[token]
            if not self._active and self._counting:
                self.fault_seconds += self.world.loop.now - self._active_since

    def stop_counting(self) -> None:
        """Record the end of the safety phase, by healing or by a failed check.

        Afterwards ``safety_seconds`` is its length and ``fault_seconds`` the part with an active fault.
        """
        if self._counting:
            self._counting = False
            self.safety_seconds = self.world.loop.now
            if self._active:
                self.fault_seconds += self.safety_seconds - self._active_since
            self._count_if_effective(None)

    def member_of(self, fault: Fault) -> Member:
        """Return the member that a fault's first argument names. Raises ConfigError."""
        if (member := self.world.members.get(member_number(fault.words[0]))) is None:
            error = self.world.scenario.error_at(fault, f"{fault.words[0]} is not a member yet")
            raise NotAMemberYet(str(error))
        return member

    def leader(self) -> Member | None:
        """Return the leader with the highest term, if there is one."""
        terms = [
            (member.node.term, member.number)
            for member in self.world.members.values()
            if member.node and is_leader(member)
        ]
        if not terms:
            return None
        _, number = max(terms)
        return self.world.members[number]

    def follower(self) -> Member | None:
        """Return a random running voter that is not the leader, if there is one."""
        leader, voters = self.leader(), self.world.voters()
        followers = [
            member
            for member in self.world.members.values()
            if member.node and member is not leader and member.number in voters
        ]
        return self._random.choice(followers) if followers else None

    def pending_voter_sets(self, *further: tuple[ChangeKind, int]) -> list[tuple[int, ...]]:
        """Return the voter sets that the in-flight and ``further`` changes would produce, alone or together.

        A request may be queued in a paused member and be appended when that member resumes.
        """
        found = [self.world.voters()]
        for kind, number in [*self.pending_changes.values(), *further]:
            without = [tuple(voter for voter in voters if voter != number) for voters in found]
            found += without if kind is ChangeKind.REMOVE else [(*others, number) for others in without]
        return list(dict.fromkeys(found[1:]))

    def may_change(self, kind: ChangeKind, number: int) -> bool:
        """Return whether a majority could be healed after a membership change, and after any pending ones."""
        return self._survives(self.pending_voter_sets((kind, number)))

    def may_lose(self, member: Member) -> bool:
        """Return whether a majority could be healed without a member, whichever pending change is made."""
        return self._survives(self.pending_voter_sets(), without=member.number)

    def _survives(self, pending_voter_sets: Iterable[tuple[int, ...]], without: int = 0) -> bool:
        """Return whether the intact members except ``without`` are a majority of every possible voter set.

        ``without`` is a member's number, or 0 to leave out nobody.
        """
        members = self.world.members
        intact = [
            number
            for number, member in members.items()
            if number != without and not (member.gone or member.corrupted or member.wiped)
        ]
        voter_sets = [*self.world.voter_sets(members), *pending_voter_sets]
        return all(can_elect(self.world, voters, intact) for voters in voter_sets if voters)
