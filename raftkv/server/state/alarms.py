"""Alarms: conditions on one member that make the whole cluster reject writes, as in etcd.

A member raises NOSPACE when its data exceeds its quota; all members then reject requests that would grow the
data. CORRUPT blocks every write. Both survive restarts and snapshots until a request deactivates them.
Freeing space does not clear NOSPACE (etcd's documentation, "Space quota").
"""

from collections.abc import Callable
from typing import ClassVar

from raftkv import errors
from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest
from raftkv.schema.lease import LeaseGrantRequest, LeaseRevokeRequest
from raftkv.schema.maintenance import AlarmAction, AlarmMember, AlarmRequest, AlarmType
from raftkv.server.state.commands import CommandRequest, ExpireLease
from raftkv.server.state.leases import LEASE_BYTES
from raftkv.server.state.sections import CopiedDump, invalid_snapshot, pack_block, unpack_block

PUT_OVERHEAD_BYTES = 256
"""Bytes that etcd's quota charges for a put in addition to its key and value."""

_WRITES = (
    PutRequest,
    DeleteRangeRequest,
    TxnRequest,
    CompactionRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    ExpireLease,
)


def growth_of(request: object) -> int:
    """Return how many bytes a request may add to the data, as etcd's quota counts them.

    A txn counts as the larger of its branches. Puts in nested txns count too; etcd overlooks them, so they
    bypass its quota.
    """
    match request:
        case PutRequest():
            return _growth_of_put(request)
        case TxnRequest():
            return _growth_of_txn(request)
        case LeaseGrantRequest():
            return LEASE_BYTES
    return 0


def _growth_of_put(request: PutRequest) -> int:
    return PUT_OVERHEAD_BYTES + len(request.key) + len(request.value)


def _growth_of_txn(request: TxnRequest) -> int:
    return max(_growth_of_branch(request.success), _growth_of_branch(request.failure))


def _growth_of_branch(branch: list[RequestOp]) -> int:
    growth = 0
    for op in branch:
        if op.request_put is not None:
            growth += _growth_of_put(op.request_put)
        elif op.request_txn is not None:
            growth += _growth_of_txn(op.request_txn)
    return growth


class Alarms:
    """The active alarms."""

    name: ClassVar[str] = "alarms"
    version: ClassVar[int] = 1

    def __init__(self) -> None:
        self._raised: dict[tuple[int, int], None] = {}
        self.on_change: Callable[[], None] = lambda: None
        """Called after each request that ``apply`` does not ignore. It must not change the state."""

    def raised(self, kind: int = AlarmType.NONE) -> list[AlarmMember]:
        """Return the active alarms of one kind, or of all kinds, ordered by kind and member."""
        return [
            AlarmMember(member, alarm)
            for alarm, member in sorted(self._raised)
            if kind in (alarm, AlarmType.NONE)
        ]

    def is_raised(self, kind: int, member: int) -> bool:
        """Return whether ``member`` has an active alarm of ``kind``."""
        return (kind, member) in self._raised

    def apply(self, request: AlarmRequest) -> list[AlarmMember]:
        """Activate or deactivate an alarm and return it, or return an empty list if the request is ignored.

        Meaningless requests (alarm NONE, an unknown action) are ignored. etcd 3.5 panics on some of them, and
        again at every restart.
        """
        key = (request.alarm, request.memberID)
        match request.action:
            case AlarmAction.ACTIVATE if request.alarm in (AlarmType.NOSPACE, AlarmType.CORRUPT):
                self._raised[key] = None
            case AlarmAction.DEACTIVATE if key in self._raised:
                del self._raised[key]
            case _:
                return []
        self.on_change()
        return [AlarmMember(request.memberID, request.alarm)]

    def check(self, request: CommandRequest) -> None:
        """Raise ClusterCorrupt or QuotaExceeded if an alarm forbids the request.

        If both alarms are active, clearing one leaves the other in force. In etcd 3.5, clearing CORRUPT lets
        puts through despite NOSPACE.
        """
        if not self._raised:
            return
        kinds = [kind for kind, _ in self._raised]
        if AlarmType.CORRUPT in kinds and isinstance(request, _WRITES):
            raise errors.ClusterCorrupt
        if AlarmType.NOSPACE in kinds and growth_of(request):
            raise errors.QuotaExceeded

    def content(self) -> list[tuple[int, int]]:
        """See ``Section``: (kind, member) of every alarm, in order."""
        return sorted(self._raised)

    def dump(self) -> CopiedDump:
        """See ``Section``: one block."""
        return CopiedDump([pack_block(*self.content())])

    def load(self, data: bytes) -> None:
        for alarm in unpack_block(data):
            match alarm:
                case (int(kind), int()) if kind in (AlarmType.NOSPACE, AlarmType.CORRUPT):
                    self._raised[alarm] = None
                case _:
                    raise invalid_snapshot("an alarm")

    def finish_load(self) -> bool:
        """See ``Section``: nothing is left to do."""
        return False
