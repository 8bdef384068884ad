"""Configuration changes at the node: validation on the leader, and the current member list."""

from collections.abc import Awaitable, Callable, Mapping

from raftkv.errors import (
    ChangeRefused,
    MemberNotEnoughStarted,
    MemberNotFound,
    NotLeader,
    PeerProtocolError,
    RequestError,
)
from raftkv.raft import ChangeKind, EntryKind, Role, Status, decode_configuration
from raftkv.server.node.proposals import Waiters
from raftkv.server.node.voting import VotingRule
from raftkv.server.state.machine import Applied, Machine
from raftkv.server.state.membership import (
    MemberChange,
    MemberChangeKind,
    MemberInfo,
    check_change,
    decode_context,
    encode_change,
)

CHANGE_OF: Mapping[ChangeKind, MemberChangeKind] = {
    ChangeKind.ADD_VOTER: MemberChangeKind.ADD,
    ChangeKind.ADD_LEARNER: MemberChangeKind.ADD,
    ChangeKind.PROMOTE: MemberChangeKind.PROMOTE,
    ChangeKind.REMOVE: MemberChangeKind.REMOVE,
    ChangeKind.UPDATE: MemberChangeKind.UPDATE,
}
"""The change to the member list that goes with each kind of configuration change."""


class MembershipChanges:
    """Validates and tracks configuration changes. ``waiting`` counts those that clients have in flight."""

    def __init__(
        self,
        machine: Machine,
        waiters: Waiters,
        voting: VotingRule,
        *,
        status: Callable[[], Status],
        applied_index: Callable[[], int],
        read_barrier: Callable[[], Awaitable[None]],
        max_learners: int,
    ) -> None:
        self.waiting = 0
        self._machine = machine
        self._waiters = waiters
        self._voting = voting
        self._status = status
        self._applied_index = applied_index
        self._read_barrier = read_barrier
        self._max_learners = max_learners

    def members(self) -> list[MemberInfo]:
        """Return the members according to the log: a change takes effect when it is appended."""
        return self._machine.membership.after(self._not_applied(self._status()))

    async def check(self, change: ChangeKind, member: int, context: bytes) -> None:
        """Reject a change that the leader cannot make. ``context`` is the payload of its log entry.

        The core checks afterwards that only one change is in flight. Raises NotLeader, RequestError,
        ChangeRefused (it conflicts with a change that may still be rolled back), PeerProtocolError, and the
        errors of ``Node.read_barrier``.
        """
        member_change = decode_context(context)  # an undecodable entry in the log would stop every member
        if not isinstance(member_change, MemberChange) or (CHANGE_OF[change], member) != (
            member_change.kind,
            member_change.member.id,
        ):
            raise PeerProtocolError(f"inconsistent membership change: {member_change!r:.80}")
        try:
            self._check(member_change)
        except RequestError, ChangeRefused:
            # This leader may be deposed or behind in applying. Reject only on up-to-date state.
            await self._read_barrier()
            self._check(member_change)

    def _check(self, member_change: MemberChange) -> None:
        status = self._status()
        if status.role is not Role.LEADER:
            raise NotLeader(status.leader)
        try:
            self._check_fits(status, member_change)
        except RequestError:
            if status.configuration_index > self._applied_index():
                raise ChangeRefused("another membership change is in progress") from None
            raise

    def _check_fits(self, status: Status, member_change: MemberChange) -> None:
        if member_change.member.id in status.configuration.removed:
            raise MemberNotFound(
                f"member {member_change.member.id:x} was removed; its id is never used again"
            )
        if member_change.kind is MemberChangeKind.REMOVE and status.configuration.voters == (
            member_change.member.id,
        ):
            raise MemberNotEnoughStarted(f"member {member_change.member.id:x} is the only voter")
        check_change(self.members(), member_change.kind, member_change.member, self._max_learners)
        after = self._machine.membership.after([*self._not_applied(status), encode_change(member_change)])
        voters = tuple(member.id for member in after if not member.is_learner)
        is_only_change = status.configuration_index <= status.commit_index  # otherwise the core refuses it
        if is_only_change and voters != status.configuration.voters:
            self._voting.check_voters(voters, status.configuration.learners)

    def complete_second_voter(self) -> None:
        """Complete the request to add a second voter as soon as the entry is durable on the first.

        Nothing can undo the change then. Waiting for the commit would deadlock: it needs the new member,
        which the operator starts only after this request has returned.
        """
        status = self._status()
        contexts = self._not_applied(status)
        change = decode_context(contexts[-1]) if contexts else None
        if status.role is not Role.LEADER or not isinstance(change, MemberChange):
            return
        second = change.kind is MemberChangeKind.ADD and set(status.configuration.voters) == {
            status.node_id,
            change.member.id,
        }
        if second and status.configuration_index <= status.durable_index:
            self._waiters.resolve(Applied(change.request_id, self.members(), None, duplicate=False))

    def _not_applied(self, status: Status) -> list[bytes]:
        """Return the contexts of changes that are not applied yet: at most one, except at startup."""
        low = max(self._applied_index() + 1, status.log.first_index)
        if status.configuration_index < low:
            return []
        entries = status.log.slice(low, status.configuration_index)
        return [decode_configuration(one.data)[1] for one in entries if one.kind == EntryKind.CONFIGURATION]
