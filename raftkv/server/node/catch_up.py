"""The facts by which a member judges its own state before it has caught up with a leader.

A member opens its client port before it has caught up, which etcd does not. Its state may then lack writes
that it has acknowledged, because the commit index reaches the disk only with the next batch, and all that
happened while it was down. In particular, authentication may be on although its state says that it is off.

``api/gate.py`` decides from these facts which requests the member serves.
"""

from collections.abc import Callable

from raftkv.raft import Consensus, EntryKind
from raftkv.server.state.commands import CommandKind, is_anonymous_command
from raftkv.server.state.machine import Machine


class CatchUp:
    """A member's progress since its start. ``on_users`` is called when a peer first reveals users."""

    def __init__(self, core: Consensus, machine: Machine, on_users: Callable[[], None]) -> None:
        status = core.status()
        self._core = core
        self._machine = machine
        self._on_users = on_users
        self._last_index_at_start = status.log.last_index
        self._has_heard_of_users = False
        self.is_complete = False
        """Whether a read barrier has been passed, so that the state has all commits from before the start."""
        self.is_joining = status.node_id not in (*status.configuration.members, *status.configuration.removed)
        """Whether the store is still empty, or in a state from before this member was added."""

    def complete(self) -> None:
        """Record that the member has passed a read barrier."""
        self.is_complete, self.is_joining = True, False

    @property
    def may_have_users(self) -> bool:
        """Whether this member's state or log, or those of a peer, show that the cluster has users.

        Later entries than those of the start come from a peer, which has answered this in its handshake.
        """
        if self._has_heard_of_users or self._machine.auth.users:
            return True
        return self._is_unapplied(CommandKind.USER_ADD, self._last_index_at_start)

    @property
    def is_enabling_auth(self) -> bool:
        """Whether the log enables authentication, which the applied state does not show yet."""
        last_index = self._core.status().log.last_index
        return not self._machine.auth.enabled and self._is_unapplied(CommandKind.AUTH_ENABLE, last_index)

    def knows_of_users(self) -> bool:
        """Return whether this member's own state or log has a user."""
        last_index = self._core.status().log.last_index
        return bool(self._machine.auth.users) or self._is_unapplied(CommandKind.USER_ADD, last_index)

    def peer_may_know_of_users(self) -> None:
        """Record that a peer has opened a stream without ruling out users."""
        is_news = not (self.is_complete or self.may_have_users)
        self._has_heard_of_users = True
        if is_news:
            self._on_users()

    def _is_unapplied(self, kind: CommandKind, high: int) -> bool:
        """Return whether a command of this kind awaits application, at an index up to ``high``.

        Only anonymous commands are found. All are anonymous until authentication is enabled.
        """
        status = self._core.status()
        low, high = max(status.applied_index + 1, status.log.first_index), min(high, status.log.last_index)
        return low <= high and any(
            entry.kind == EntryKind.COMMAND and is_anonymous_command(entry.data, kind)
            for entry in status.log.slice(low, high)
        )
