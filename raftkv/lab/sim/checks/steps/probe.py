"""The access to one incarnation of a member that all step checks share."""

from collections.abc import Callable

from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import World
from raftkv.raft import Entry


class Probe:
    """A running member, and the position that its state machine has really reached.

    ``applied`` is counted by ``ApplyCheck`` and not taken from the node. ``on_applied`` is called after each
    entry, and with None after a snapshot is installed.
    """

    def __init__(self, world: World, member: Member) -> None:
        running = member.running
        assert running is not None and running.node is not None, f"{member.name} has not started"
        assert running.services is not None, f"{member.name} has no services"
        self.world, self.member = world, member
        self.node, self.services = running.node, running.services
        self.committed = world.observer.ledger.committed
        self.applied = running.restored.index if running.restored is not None else 0
        self.on_applied: list[Callable[[Entry | None], None]] = []
        self._incarnation = running.incarnation

    def local_time(self) -> float:
        """Return the member's own clock in seconds."""
        return self._incarnation.to_local_time(self.world.loop.now)

    def fail(self, check: str, problem: str) -> None:
        """Fail the run. ``problem`` continues a sentence that starts with the member's name."""
        if self._incarnation.alive:
            where = f"term {self.node.status().term}, applied index {self.applied}"
            self.world.fail(check, f"{self.member.name} {problem} ({where})")
