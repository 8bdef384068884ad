"""Reference model of the state machine: etcd's semantics, written for clarity rather than speed.

``History`` runs the committed log through the model and keeps the state after every entry. From the server it
takes only the decoding of commands and the size of the deduplication table, so it does not share the server's
bugs.
"""

from collections.abc import Callable, Iterable, Iterator
from copy import copy, deepcopy
from dataclasses import dataclass, replace
from typing import Any

from raftkv import errors
from raftkv.lab.sim.api.auth_model import AuthModel, require
from raftkv.lab.sim.api.store_model import StoreModel, compares, inside
from raftkv.lab.workloads.lease import MAX_LEASE_TTL
from raftkv.raft import Entry, EntryKind
from raftkv.schema import auth
from raftkv.schema.auth import PermissionType
from raftkv.schema.kv import (
    CompactionRequest,
    CompactionResponse,
    DeleteRangeRequest,
    KeyValue,
    PutRequest,
    RangeRequest,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    SortTarget,
    TxnRequest,
    TxnResponse,
)
from raftkv.schema.lease import LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse
from raftkv.schema.maintenance import AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType
from raftkv.schema.watch import Event, EventType
from raftkv.server.state import dedup
from raftkv.server.state.commands import CheckpointLeases, Command, ExpireLease, RequestId, decode_command

NESTED_OPS_FACTOR = 8
"""Limit on all operations and compares of a txn, as a multiple of ``--max-txn-ops``."""

READ, WRITE = PermissionType.READ, PermissionType.WRITE


def outcome(function: Callable[..., Any], *arguments: Any) -> Any:
    """Return a function's result, or the class of the RequestError that it raises."""
    try:
        return function(*arguments)
    except errors.RequestError as error:
        return type(error)


def request_of(op: RequestOp) -> Any:
    """Return the request in an operation of a txn, or None."""
    return op.request_range or op.request_put or op.request_delete_range or op.request_txn


def parts_of(request: Any) -> Iterator[Any]:
    """Yield a request and, for a txn, the requests of both branches at any depth."""
    yield request
    if isinstance(request, TxnRequest):
        for op in (*request.success, *request.failure):
            yield from parts_of(request_of(op))


def adds_data(request: Any) -> bool:
    """Return whether the quota and the NOSPACE alarm apply to a request."""
    return any(isinstance(part, PutRequest | LeaseGrantRequest) for part in parts_of(request))


# ---------------------------------------------------------------- validation


def validate(request: Any, max_txn_ops: int) -> None:
    """Raise the error of a request that is invalid in every state."""
    _validate_fields(request, max_txn_ops)
    if isinstance(request, TxnRequest):
        _written(request.success)
        _written(request.failure)
        txns = [part for part in parts_of(request) if isinstance(part, TxnRequest)]
        size = sum(len(txn.compare) + len(txn.success) + len(txn.failure) for txn in txns) - len(txns) + 1
        require(size <= NESTED_OPS_FACTOR * max_txn_ops, errors.TooManyOps)


def _validate_fields(request: Any, max_txn_ops: int) -> None:
    require(request is not None, errors.KeyNotFound)
    if isinstance(request, RangeRequest | PutRequest | DeleteRangeRequest):
        require(request.key, errors.EmptyKey)
    match request:
        case RangeRequest():
            require(request.sort_target in list(SortTarget), errors.InvalidSortOption)
        case PutRequest():
            require(not (request.ignore_value and request.value), errors.ValueProvided)
            require(not (request.ignore_lease and request.lease), errors.LeaseProvided)
        case LeaseGrantRequest():
            require(request.TTL <= MAX_LEASE_TTL, errors.LeaseTtlTooLarge)
        case AlarmRequest(action, _, alarm):
            require(action in list(AlarmAction), errors.InvalidRequest)
            require(action != AlarmAction.ACTIVATE or alarm in list(AlarmType), errors.InvalidRequest)
        case TxnRequest(conditions, success, failure):
            longest = max(len(conditions), len(success), len(failure))
            require(longest <= max_txn_ops, errors.TooManyOps)
            require(all(compare.key for compare in conditions), errors.EmptyKey)
            for op in (*success, *failure):
                _validate_fields(request_of(op), max_txn_ops - longest)


def _written(branch: list[RequestOp]) -> tuple[list[bytes], list[DeleteRangeRequest]]:
    """Return a branch's put keys and deletions. Raises DuplicateKey, by etcd's ``checkIntervals``."""
    puts: list[bytes] = []
    deletes = [one for op in branch if (one := op.request_delete_range) and one.range_end != b"\0"]

    def add(keys: list[bytes]) -> None:
        for key in keys:
            deleted = any(inside(key, one.key, one.range_end) for one in deletes)
            require(key not in puts and not deleted, errors.DuplicateKey)
        puts.extend(keys)

    for op in branch:
        if op.request_txn is not None:
            then, otherwise = _written(op.request_txn.success), _written(op.request_txn.failure)
            add(then[0] + otherwise[0])
            deletes += then[1] + otherwise[1]
    for op in branch:
        if op.request_put is not None:
            add([op.request_put.key])
    return puts, deletes


# ---------------------------------------------------------------- state


@dataclass(frozen=True)
class Lease:
    """A lease's TTL in seconds, the log index of its grant, and its checkpointed seconds or 0."""

    ttl: int
    index: int
    remaining: int = 0


class State:
    """The replicated state after one log entry. ``alarms`` holds (kind, member) pairs."""

    def __init__(self) -> None:
        self.store = StoreModel()
        self.auth = AuthModel()
        self.leases: dict[int, Lease] = {}
        self.alarms: frozenset[tuple[int, int]] = frozenset()

    def successor(self) -> "State":
        """Return a copy to apply the next command to. The copies share the store's append-only history."""
        after = copy(self)
        after.store, after.leases = copy(self.store), dict(self.leases)
        after.store.leases = set(self.leases)
        return after

    @property
    def header(self) -> ResponseHeader:
        """A response header with the current revision."""
        return ResponseHeader(revision=self.store.revision)

    def has_alarm(self, kind: AlarmType) -> bool:
        """Return whether any member has an alarm of this kind."""
        return any(raised == kind for raised, _ in self.alarms)

    def check_alarms(self, request: Any) -> None:
        """Raise the error with which an alarm blocks a write."""
        if self.alarms and not isinstance(request, AlarmRequest) and not _is_auth(request):
            require(not self.has_alarm(AlarmType.CORRUPT), errors.ClusterCorrupt)
            require(not adds_data(request), errors.QuotaExceeded)

    def authorize(self, request: Any, user: str, revision: int | None = None) -> None:
        """Raise the error of a user who may not make a request. See ``AuthModel.check_user``."""
        self.auth.check_user(user, revision)
        if not self.auth.is_unrestricted(user):
            require(all(self._allows(user, part) for part in parts_of(request)), errors.PermissionDenied)

    def _allows(self, user: str, request: Any) -> bool:
        allows = self.auth.allows
        match request:
            case RangeRequest(key, end):
                return allows(user, READ, key, end)
            case PutRequest(key, _, lease, prev_kv):
                may_attach = not lease or self.allows_keys_of(lease, user, WRITE)
                return allows(user, WRITE, key) and (not prev_kv or allows(user, READ, key)) and may_attach
            case DeleteRangeRequest(key, end, prev_kv):
                return allows(user, WRITE, key, end) and (not prev_kv or allows(user, READ, key, end))
            case TxnRequest(conditions):
                return all(allows(user, READ, compare.key, compare.range_end) for compare in conditions)
            case LeaseRevokeRequest(lease):
                return self.allows_keys_of(lease, user, WRITE)
        return isinstance(request, LeaseGrantRequest)

    def keys_of(self, lease: int) -> list[bytes]:
        """Return the keys that are attached to a lease, sorted."""
        return [kv.key for kv in self.store.attached(lease)] if lease else []

    def allows_keys_of(self, lease: int, user: str, access: PermissionType) -> bool:
        """Return whether a user may read or write all keys of a lease."""
        return all(self.auth.allows(user, access, key) for key in self.keys_of(lease))

    def read(self, request: Any, user: str) -> Any:
        """Answer a range, a read-only txn, or a query for alarms, users or roles."""
        if isinstance(request, AlarmRequest):
            found = [(kind, member) for kind, member in sorted(self.alarms) if request.alarm in (0, kind)]
            return AlarmResponse(self.header, [AlarmMember(member, kind) for kind, member in found])
        if _is_auth(request):
            return self.auth.read(request, user, self.header)
        self.authorize(request, user)
        if isinstance(request, RangeRequest):
            return self.store.range(request)
        succeeded = all(compares(self.store.now, compare) for compare in request.compare)
        branch = request.success if succeeded else request.failure
        responses = [ResponseOp(response_range=self.store.range(op.request_range)) for op in branch]
        return TxnResponse(self.header, succeeded, responses)

    def write(self, command: Command, index: int) -> Any:
        """Apply a client's command and return its response."""
        request = command.request
        self.check_alarms(request)
        self.authorize(request, *command.principal)
        match request:
            case PutRequest():
                return self.store.put(request)
            case DeleteRangeRequest():
                return self.store.delete_range(request)
            case TxnRequest():
                return self.store.txn(request)
            case CompactionRequest(revision):
                self.store.compact(revision)
                return CompactionResponse(self.header)
            case LeaseGrantRequest(ttl, lease):
                require(lease not in self.leases, errors.LeaseExists)
                self.leases[lease] = Lease(ttl, index)
                return LeaseGrantResponse(self.header, lease, ttl)
            case LeaseRevokeRequest(lease):
                require(lease in self.leases, errors.LeaseNotFound)
                self.revoke(lease)
                return LeaseRevokeResponse(self.header)
            case AlarmRequest():
                return AlarmResponse(self.header, self._change_alarm(request))
        self.auth = deepcopy(self.auth)  # earlier states share it
        self.auth.change(request)
        return getattr(auth, type(request).__name__.replace("Request", "Response"))(self.header)

    def revoke(self, lease: int) -> None:
        """Remove a lease and delete its keys."""
        del self.leases[lease]
        self.store.revoke(lease)

    def _change_alarm(self, request: AlarmRequest) -> list[AlarmMember]:
        alarm = (request.alarm, request.memberID)
        if request.action == AlarmAction.ACTIVATE and request.alarm != AlarmType.NONE:
            self.alarms |= {alarm}
        elif request.action == AlarmAction.DEACTIVATE and alarm in self.alarms:
            self.alarms -= {alarm}
        else:
            return []
        return [AlarmMember(request.memberID, request.alarm)]


def _is_auth(request: Any) -> bool:
    return type(request).__module__ == auth.__name__


# ---------------------------------------------------------------- the log


@dataclass(eq=False)
class Write:
    """A client's command in the log, with the response or error class that the model gives it."""

    index: int
    command: Command
    result: Any


@dataclass
class Expiry:
    """A lease that expired at a log index."""

    index: int
    id: int
    lease: Lease


class History:
    """The model's run over a committed log.

    ``states[i]`` is the state after entry i. ``events`` has all changes in order, each with its previous
    pair, and ``index_of`` gives the entry that created a revision.
    """

    def __init__(self, entries: Iterable[Entry]) -> None:
        self.states = [State()]
        self.writes: list[Write] = []
        self.expiries: list[Expiry] = []
        self.index_of = {1: 0}
        self._applied: dict[int, dict[int, set[int]]] = {}
        self._highest: dict[tuple[int, int], int] = {}
        for entry in entries:
            state = self._apply(entry) if entry.kind == EntryKind.COMMAND else self.states[-1]
            self.states.append(state)
            self.index_of.setdefault(state.store.revision, entry.index)
        self.revisions = self.states[-1].store.states
        self.events = [self._event(one.revision, one.key, one.kv) for one in self.states[-1].store.changes]

    def between(self, low: int, high: int) -> list[State]:
        """Return the distinct states from index ``low`` to ``high``, newest first; never none."""
        return list(dict.fromkeys(reversed(self.states[low : max(low, high) + 1])))

    def _event(self, revision: int, key: bytes, kv: KeyValue | None) -> Event:
        previous = self.revisions[revision - 1].get(key)
        if kv is None:
            return Event(EventType.DELETE, KeyValue(key, mod_revision=revision), previous)
        return Event(EventType.PUT, kv, previous)

    def _apply(self, entry: Entry) -> State:
        command, before = decode_command(entry.data), self.states[-1]
        request = command.request
        if not self._is_first(command.request_id):
            return before
        if isinstance(request, ExpireLease):
            return self._expire(request, entry)
        if isinstance(request, CheckpointLeases) and request.term == entry.term:
            return self._checkpoint(request)
        if type(request).__module__ == ExpireLease.__module__:  # other internal commands
            return before
        after = before.successor()
        result = outcome(after.write, command, entry.index)
        self.writes.append(Write(entry.index, command, result))
        return before if isinstance(result, type) else after

    def _expire(self, request: ExpireLease, entry: Entry) -> State:
        """Apply an expiry, valid only in its leader's term and for the grant which that leader saw."""
        before = self.states[-1]
        lease = before.leases.get(request.id)
        if lease is None or lease.index > request.seen or request.term != entry.term:
            return before
        if before.has_alarm(AlarmType.CORRUPT):
            return before
        after = before.successor()
        after.revoke(request.id)
        self.expiries.append(Expiry(entry.index, request.id, lease))
        return after

    def _checkpoint(self, request: CheckpointLeases) -> State:
        """Record the remaining seconds of the grants that the leader saw."""
        after = self.states[-1].successor()
        for one in request.checkpoints:
            if (lease := after.leases.get(one.ID)) is not None and lease.index <= request.seen:
                remaining = one.remaining_TTL if 0 < one.remaining_TTL < lease.ttl else 0
                after.leases[one.ID] = replace(lease, remaining=remaining)
        return after

    def _is_first(self, request_id: RequestId) -> bool:
        """Record a request id. One that is too old for the server's table counts as a duplicate."""
        member, boot, sequence = request_id
        boots = self._applied.setdefault(member, {})
        seen = boots.setdefault(boot, set())
        highest = self._highest[member, boot] = max(sequence, self._highest.get((member, boot), 0))
        is_recent = (
            sum(other > boot for other in boots) < dedup.MAX_BOOTS and sequence > highest - dedup.WINDOW
        )
        is_new = sequence not in seen
        seen.add(sequence)
        return is_recent and is_new
