"""Replication of the cluster level (etcd: cluster version) and of each member's storage id.

Members announce their feature level in the handshake and not in the log, because an older release could not
decode such an entry. A disconnected member may be an older one that comes back, so the leader raises the
level only while all members are connected.
"""

from collections.abc import Callable
from contextlib import suppress

from raftkv.errors import NoSpace, NotCapable, ProposalDropped
from raftkv.raft import Role, Status
from raftkv.server.node.transport import Transport
from raftkv.server.state.cluster_version import SUPPORTED_LEVEL, WITH_STORAGE_IDS
from raftkv.server.state.commands import CommandRequest, RaiseLevel, RecordStorage, required_level
from raftkv.server.state.machine import Machine

NOT_CONNECTED = 0


class ClusterVersionMonitor:
    """Keeps commands out of the log that a member may not understand, and raises the level when it can.

    ``storage_id_of(member)`` returns the id that a member presented, or 0. ``propose`` appends a command to
    this leader's own log, so the members that were counted are the ones that receive it.
    """

    def __init__(
        self,
        machine: Machine,
        transport: Transport,
        *,
        status: Callable[[], Status],
        storage_id_of: Callable[[int], int],
        propose: Callable[[RaiseLevel | RecordStorage], None],
    ) -> None:
        self._machine = machine
        self._transport = transport
        self._status = status
        self._storage_id_of = storage_id_of
        self._propose = propose
        self._term = 0
        self._proposed_level = 0  # in that term
        self._proposed_ids: set[int] = set()  # members, in that term

    def check(self, request: CommandRequest) -> None:
        """Raise NotCapable for a request that some member may not understand."""
        needed, level = required_level(request), self._machine.level.number
        if needed > level:
            raise NotCapable(f"{type(request).__name__} needs level {needed}, the cluster is at {level}")

    def advance(self) -> None:
        """As the leader, propose the level and the storage ids that are not recorded yet."""
        status = self._status()
        if status.role is not Role.LEADER:
            return
        if status.term != self._term:
            self._term, self._proposed_level, self._proposed_ids = status.term, 0, set()
        with suppress(ProposalDropped, NoSpace):  # the next call tries again
            if self._raise_level(status) >= WITH_STORAGE_IDS:
                self._record_storage_ids(status)

    def _raise_level(self, status: Status) -> int:
        """Return the level that is in force for the entries appended from now on."""
        level = max(self._machine.level.number, self._proposed_level)
        if level < SUPPORTED_LEVEL and (common := self._level_of_all(status)) > level:
            self._propose(RaiseLevel(status.term, common))
            level = self._proposed_level = common
        return level

    def _level_of_all(self, status: Status) -> int:
        levels = [SUPPORTED_LEVEL]
        for member in status.configuration.members:
            if member != status.node_id:
                connection = self._transport.connection(member)
                levels.append(NOT_CONNECTED if connection is None else connection.level)
        return min(levels)

    def _record_storage_ids(self, status: Status) -> None:
        for member in status.configuration.members:
            is_missing = self._machine.storage_ids.of(member) is None and member not in self._proposed_ids
            if is_missing and (storage_id := self._storage_id_of(member)):
                self._propose(RecordStorage(status.term, member, storage_id))
                self._proposed_ids.add(member)
