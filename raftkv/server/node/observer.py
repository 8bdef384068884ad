"""The events of the Ready loop: those that its node acts on, and the steps that code outside may observe."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Protocol

from raftkv.raft import Entry, Message, PeerEvent, Snapshot


class Observer(Protocol):
    """Passes the events of the loop and the clock to the rest of a node. ``Node`` implements this."""

    def on_applied(self, applied: Snapshot) -> None:
        """Handle the progress of the state machine up to ``applied.index``."""

    def on_snapshot_installed(self) -> None:
        """Handle the replacement of the state by the leader's snapshot."""

    def on_leader_change(self, leader: int, term: int) -> None:
        """Handle a change of leader or term. ``leader`` may be ``NO_NODE``."""

    def on_peer_connected(self) -> None:
        """Handle a new stream to or from a peer."""

    def on_peer_event(self, peer: int, event: PeerEvent) -> None:
        """Handle a hint from the transport, after the core has got it."""

    def on_tick(self) -> None:
        """Advance the timers by one heartbeat interval."""

    def on_tick_end(self) -> None:
        """Handle the end of a tick, after the core and all timers have had it."""


class StepObserver:
    """Hooks that do nothing, on which the simulator's step checks and the live page's frames are built.

    Each is called in the middle of a step, and must not change the node.
    """

    @contextmanager
    def observed_by(self, **hooks: Callable[..., None]) -> Iterator[None]:
        """Replace the named hooks for the duration of the block."""
        previous = {name: getattr(self, name) for name in hooks}
        for name, hook in hooks.items():
            setattr(self, name, hook)
        try:
            yield
        finally:
            for name, hook in previous.items():
                setattr(self, name, hook)

    def received(self, message: Message) -> None:
        """Observe a peer's message, before the core gets it."""

    def ticking(self) -> None:
        """Observe that the clock is about to tick."""

    def ticked(self) -> None:
        """Observe that the core and all timers have handled a tick."""

    def leader_changed(self, leader: int, term: int) -> None:
        """Observe a new leader or term, before the node reacts. ``leader`` may be ``NO_NODE``."""

    def applying(self, entry: Entry) -> None:
        """Observe that an entry, or the next slice of a large one, is about to be applied."""

    def applied(self, entry: Entry) -> None:
        """Observe that an entry has been applied completely."""

    def installed(self, snapshot: Snapshot) -> None:
        """Observe that the leader's snapshot has replaced the state."""

    def proposed(self, command: object) -> None:
        """Observe that the leader has appended a command of its own, such as the expiry of a lease."""

    def refused(self, command: object) -> None:
        """Observe that the leader could not append such a command."""
