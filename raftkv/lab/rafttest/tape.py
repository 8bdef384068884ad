"""What can be seen of a group from outside, for pictures of it. Watching changes nothing."""

from raftkv.lab.invariants.ledger import Step
from raftkv.raft import Message
from raftkv.trace import Event


class Tracer:
    """Hooks for observing a ``Group``, for example to draw a timeline. They do nothing unless overridden."""

    def stepped(self, step: Step) -> None:
        """Observe a call of a core and its effects, before the invariants are checked."""

    def happened(self, node: int, event: Event) -> None:
        """Observe a trace event from a core. The step that caused it follows."""

    def sent(self, message: Message) -> None:
        """Observe that one copy of a message is sent."""

    def arrived(self, message: Message) -> None:
        """Observe that a message arrives, just before its target processes it."""

    def lost(self, message: Message, why: str) -> None:
        """Observe that a message is lost."""

    def crashed(self, node: int) -> None:
        """Observe that a member crashes."""


NO_TRACER = Tracer()
"""The default hooks, which do nothing."""
