"""The events of a run. Checks, triggers, coverage marks and reports all listen to this one stream."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from raftkv.lab.invariants.ledger import Step
from raftkv.lab.invariants.rules import Violation
from raftkv.lab.rafttest.cluster import Tracer
from raftkv.lab.sim.scenario import Fault, Link, Operation
from raftkv.lab.sim.world.handlers import on
from raftkv.raft import Message

if TYPE_CHECKING:  # the course uses a listener without the simulated server
    from raftkv.lab.sim.world.calls import ClientStream
    from raftkv.lab.sim.world.members import Member, Startup
    from raftkv.server.node.transport import Introduction


class Listener(Tracer):
    """The events of whole members, in addition to those of bare cores. Override the ones that you need.

    ``sent`` is called once for each message. The same object is then ``lost`` or has ``arrived``, and so once
    more after each ``duplicated`` and ``released``.
    """

    def violated(self, step: Step, violation: Violation) -> None:
        """Observe that the last step violates an invariant."""

    def failed(self) -> None:
        """Observe that a check has failed. The members are still running."""

    def postponed(self) -> None:
        """Observe that a check has failed, but that the run goes on; see ``World.postpone``."""

    def raised(self, error: BaseException) -> None:
        """Observe an unexpected error of a member, which is about to fail the run."""

    def starting(self, member: Member) -> None:
        """Observe that a member's process starts."""

    def recovered(self, member: Member, startup: Startup) -> None:
        """Observe that a member has read its disk and built its node, which does not run yet."""

    def attached(self, node: int) -> None:
        """Observe that a member joins the network."""

    def going_down(self, member: Member) -> None:
        """Observe that a member is about to crash or exit."""

    def crashed(self, node: int, outcome: str = "") -> None:
        """Observe a crash. ``outcome`` names the kind of power loss, or is "" if the process was killed."""

    def exited(self, member: Member, errors: list[BaseException]) -> None:
        """Observe that a member stops on its own."""

    def paused(self, member: Member) -> None:
        """Observe that a member is paused."""

    def resumed(self, member: Member) -> None:
        """Observe that a paused member continues."""

    def disk_called(self, member: Member, action: str, path: str) -> None:
        """Observe that a disk call begins."""

    def disk_struck(self, member: Member) -> None:
        """Observe that an ``io-error`` or a ``crash-at`` strikes a disk call."""

    def disk_replaced(self, member: Member) -> None:
        """Observe that a stopped member gets another disk."""

    def duplicated(self, message: Message) -> None:
        """Observe that the network sends a second copy of a message."""

    def released(self, message: Message, addressee: Introduction) -> None:
        """Observe that a held message is about to arrive. It was sent to the process ``addressee``."""

    def calling(self, link: Link, kind: str) -> None:
        """Observe that an RPC or a request for a snapshot chunk is sent."""

    def call_held(self, link: Link, seconds: float) -> None:
        """Observe that such a request or its reply is held. The caller waits for up to ``seconds``."""

    def link_cut(self, link: Link) -> None:
        """Observe that a link is cut. It may be cut already."""

    def link_restored(self, link: Link) -> None:
        """Observe that a link works again."""

    def injected(self, fault: Fault) -> None:
        """Observe a fault that has just been injected, unless it could have no effect."""

    def healed(self, members: list[Member]) -> None:
        """Observe the end of the safety phase, and which members are healed."""

    def requested(self, operation: Operation, number: int) -> None:
        """Observe that a client begins an operation. ``number`` counts those of the run, from 1."""

    def responded(self, number: int, outcome: str, answer: Callable[[], str]) -> None:
        """Observe an operation's outcome. ``answer`` returns its response as text, but only right now."""

    def serving(self, member: Member, stream: ClientStream) -> None:
        """Observe that a member begins a client's call."""

    def served(self, member: Member, stream: ClientStream) -> None:
        """Observe that a call has ended at its member, with ``stream.call.answer``."""


def subscribe(hub: object, listener: object) -> None:
    """Pass each later call of a method of ``hub`` on to ``listener``, if its class overrides that method."""
    for name in dir(type(hub)):
        if name.startswith("_"):
            continue
        is_overridden = getattr(type(listener), name) is not getattr(type(hub), name)
        if is_overridden:
            on(hub, name, getattr(listener, name))
