"""What can be seen of a group from outside, for pictures of it. Watching changes nothing."""

from raftkv.lab.invariants.ledger import Step
from raftkv.raft import Message
from raftkv.trace import Event


class Tape:
    """Sees nothing; who wants to see something overrides what it wants to see."""

    def stepped(self, step: Step) -> None:
        """See a call of a core and what came of it, before the rules are checked."""

    def happened(self, node: int, event: Event) -> None:
        """See an event that a core tells of; its step comes right after it."""

    def sent(self, message: Message) -> None:
        """See one copy of a message leave."""

    def arrived(self, message: Message) -> None:
        """See a message arrive, right before its target takes it."""

    def lost(self, message: Message, why: str) -> None:
        """See a message get lost."""

    def crashed(self, node: int) -> None:
        """See a member end."""


BLANK = Tape()
"""Nobody watches."""
