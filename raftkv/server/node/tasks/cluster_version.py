"""Replication of the cluster level (etcd: cluster version) and of each member's storage id.

Members announce their feature level in the handshake and not in the log, because an older release could not
decode such an entry. A disconnected member may be an older one that comes back, so the leader raises the
level only while all members are connected.
"""

from collections.abc import Callable
from contextlib import suppress

from raftkv.errors import NoSpace, NotCapable, ProposalDropped
from raftkv.raft import Role, Status
from raftkv.server.node.peer_gate import PeerGate
from raftkv.server.node.transport import Transport
from raftkv.server.state.cluster_version import SUPPORTED_LEVEL, WITH_STORAGE_IDS
from raftkv.server.state.commands import CommandRequest, RaiseLevel, RecordStorage, required_level
from raftkv.server.state.machine import Machine

NOT_CONNECTED = 0


class ClusterVersionMonitor:
    """Keeps commands out of the log that a member may not understand, and raises the level when it can.

    ``propose`` appends a command to this leader's own log, so the members that were counted are the ones that
    receive it.
    """

    def __init__(
        self,
        machine: Machine,
        transport: Transport,
        *,
        status: Callable[[], Status],
        gate: PeerGate,
        propose: Callable[[RaiseLevel | RecordStorage], None],
    ) -> None:
        self._machine = machine
        self._transport = transport
        self._status = status
        self._gate = gate
        self._propose = propose
        self._term = 0
        self._proposed_level = 0  # in that term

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
            self._term, self._proposed_level = status.term, 0
        members = status.configuration.members
        with suppress(ProposalDropped, NoSpace):  # the next call tries again
            if self._raise_level(status, WITH_STORAGE_IDS) < WITH_STORAGE_IDS:
                return
            for member in members:
                if storage_id := self._gate.storage_to_name(member):
                    self._propose(RecordStorage(status.term, member, storage_id))
            if all(map(self._gate.is_named, members)):
                self._raise_level(status, SUPPORTED_LEVEL)

    def _raise_level(self, status: Status, highest: int) -> int:
        """Raise the level toward ``highest``; return the one in force for entries appended from now on."""
        level = max(self._machine.level.number, self._proposed_level)
        if level < highest and (common := min(highest, self._level_of_all(status))) > level:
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
