"""The base class of step checks, and the listener that attaches them to members."""

from collections.abc import Callable, Sequence
from typing import Any, Unpack

from raftkv.lab.sim.failure import FactFields
from raftkv.lab.sim.world.events import Listener, subscribe
from raftkv.lab.sim.world.members import Member, Startup
from raftkv.lab.sim.world.probe import Probe
from raftkv.lab.sim.world.world import World
from raftkv.raft import Consensus
from raftkv.raft.core import Raft
from raftkv.server.node.observer import StepObserver

NOTICED_LATER = (
    "missed wake-up",
    "housekeeping",
    "lease overdue",
    "leader with a bad disk",
    "message storm",
    "recovered log",
    "restored state",
    "peer addresses",
    "wiped member accepted",
    "periodic task",
    "call options",
)
"""The step checks that see the result of an earlier step, or of one that was not taken."""


class StepCheck(StepObserver):
    """A check of one incarnation of a member. It overrides ``start`` and the hooks of ``StepObserver``.

    ``interval`` is the heartbeat interval in seconds. ``is_own_core`` is false with a student's core.
    """

    for_wiped = False
    """Whether it checks only members with a wiped disk.

    The other checks skip a wiped member that is shut out, since it is not part of the cluster's history. They
    do apply to one that was wiped in an open seat: it begins again, and may even become the leader.
    """

    def __init__(self, probe: Probe, startup: Startup, others: dict[type, Any], *, is_own_core: bool) -> None:
        self.probe, self.startup, self.is_own_core, self._others = probe, startup, is_own_core, others
        self.world, self.member, self.node = probe.world, probe.member, probe.node
        self.committed = probe.world.observer.ledger.committed
        self.interval = probe.node.config.heartbeat_interval / 1000

    def start(self) -> None:
        """Begin to check. The member has recovered, and does not run yet."""

    def other[Check: "StepCheck"](self, cls: type[Check]) -> Check:
        """Return another check of this incarnation."""
        check: Check = self._others[cls]
        return check

    def fail(self, check: str, problem: str, **facts: Unpack[FactFields]) -> None:
        """Fail the run. ``problem`` continues a sentence that starts with the member's name."""
        self._report(self.world.fail, check, problem, facts)

    def postpone(self, check: str, problem: str, **facts: Unpack[FactFields]) -> None:
        """Like ``fail``, but the run goes on for a while; see ``World.postpone``."""
        self._report(self.world.postpone, check, problem, facts)

    def _report(self, record: Callable[..., None], check: str, problem: str, facts: FactFields) -> None:
        if not self.probe.incarnation.alive:
            return
        others = [number for number in facts.get("members", ()) if number != self.member.number]
        facts["members"] = (self.member.number, *others)
        facts["summary"] = f"Member {self.member.name} {problem}."
        facts["is_wrong_step"] = check not in NOTICED_LATER
        where = f"term {self.node.status().term}, applied index {self.probe.index}"
        record(check, f"{self.member.name} {problem} ({where})", **facts)


class StepChecks(Listener):
    """Attaches step checks to every member that starts in a world."""

    def __init__(self, world: World, classes: Sequence[type[StepCheck]]) -> None:
        self._world = world
        self._classes = classes

    def recovered(self, member: Member, startup: Startup) -> None:
        """Attach the step checks to a member that has just started.

        A member is *shut out* if its peers can tell that its disk was wiped. It gets only the checks that are
        meant for wiped members.
        """
        probe = Probe(self._world, member)
        is_own_core = self._world.applies("checks of raftkv's own core", _is_own_core(startup.core))
        checks: dict[type, StepCheck] = {}
        for cls in self._classes:
            applies = member.wiped if cls.for_wiped else not member.is_shut_out
            if applies:
                checks[cls] = cls(probe, startup, checks, is_own_core=is_own_core)
        for check in checks.values():
            check.start()
            subscribe(probe.node.steps, check)


def _is_own_core(core: Consensus) -> bool:
    """Return whether a core is a ``Raft`` that overrides neither its constructor nor any method."""
    if not isinstance(core, Raft):
        return False
    classes = type(core).__mro__
    names = {name for subclass in classes[: classes.index(Raft)] for name in vars(subclass)}
    methods = {name for name in dir(Raft) if not name.startswith("__")}
    return names.isdisjoint({"__init__", *methods})
