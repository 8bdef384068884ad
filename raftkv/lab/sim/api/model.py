"""Reference model of the state machine: etcd's semantics, written for clarity rather than speed.

``State`` is the replicated state after one entry. ``history.py`` runs the committed log through it.
"""

import re
from collections.abc import Callable, Iterator
from copy import copy
from dataclasses import dataclass
from typing import Any

from raftkv import errors
from raftkv.lab.sim.api.auth_model import AuthModel, require
from raftkv.lab.sim.api.cluster_model import ClusterModel
from raftkv.lab.sim.api.election_model import WITH_LEADER_KEY
from raftkv.lab.sim.api.store_model import UNBOUNDED, StoreModel, compares, inside
from raftkv.lab.sim.world.wire import HealthWatchRequest, RangeStreamRequest
from raftkv.lab.workloads.lease import MAX_LEASE_TTL
from raftkv.schema import auth
from raftkv.schema.auth import PermissionType
from raftkv.schema.cluster import MemberListRequest, MemberListResponse
from raftkv.schema.health import HealthCheckRequest, HealthCheckResponse, ServingStatus
from raftkv.schema.kv import (
    CompactionRequest,
    CompactionResponse,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    SortOrder,
    SortTarget,
    TxnRequest,
    TxnResponse,
)
from raftkv.schema.lease import LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse
from raftkv.schema.maintenance import (
    AlarmAction,
    AlarmMember,
    AlarmRequest,
    AlarmResponse,
    AlarmType,
    DowngradeAction,
    DowngradeRequest,
    DowngradeResponse,
)
from raftkv.server.state.commands import (
    Command,
    GrantToken,
)

NESTED_OPS_FACTOR = 8
"""Limit on all operations and compares of a txn, as a multiple of ``--max-txn-ops``."""

VERSION = re.compile(r"[0-9]{1,18}\.[0-9]{1,18}(\.[0-9]{1,18}(-[0-9A-Za-z.-]*)?(\+[0-9A-Za-z.-]*)?)?")

READ, WRITE = PermissionType.READ, PermissionType.WRITE


def outcome(function: Callable[..., Any], *arguments: Any) -> Any:
    """Return a function's result, or the class of the RequestError that it raises."""
    try:
        return function(*arguments)
    except errors.RequestError as error:
        return type(error)


def is_error(result: Any) -> bool:
    """Return whether a result in the form of ``outcome`` is the class of an error."""
    return isinstance(result, type)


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
        _check_duplicate_keys(request.success)
        _check_duplicate_keys(request.failure)
        txns = [part for part in parts_of(request) if isinstance(part, TxnRequest)]
        nested_txns = len(txns) - 1  # these count only with their contents
        size = sum(len(txn.compare) + len(txn.success) + len(txn.failure) for txn in txns) - nested_txns
        require(size <= NESTED_OPS_FACTOR * max_txn_ops, errors.TooManyOps)


def _validate_fields(request: Any, max_txn_ops: int) -> None:
    """Raise the error for a missing or invalid field of a request, or of any operation in a txn."""
    require(request is not None, errors.KeyNotFound)
    if isinstance(request, RangeRequest | PutRequest | DeleteRangeRequest):
        require(request.key, errors.EmptyKey)
    require(not isinstance(request, WITH_LEADER_KEY) or request.leader, errors.LeaderKeyMissing)
    match request:
        case RangeRequest():
            require(request.sort_target in list(SortTarget), errors.InvalidSortOption)
            if isinstance(request, RangeStreamRequest):
                _validate_stream(request)
        case DowngradeRequest(action, version):
            require(action in list(DowngradeAction), errors.UnknownAction)
            require(action == DowngradeAction.CANCEL or VERSION.fullmatch(version), errors.WrongVersionFormat)
        case PutRequest():
            require(not (request.ignore_value and request.value), errors.ValueProvided)
            require(not (request.ignore_lease and request.lease), errors.LeaseProvided)
        case LeaseGrantRequest():
            require(request.TTL <= MAX_LEASE_TTL, errors.LeaseTtlTooLarge)
        case AlarmRequest(action=action, alarm=alarm):
            require(action in list(AlarmAction), errors.InvalidRequest)
            require(action != AlarmAction.ACTIVATE or alarm in list(AlarmType), errors.InvalidRequest)
        case TxnRequest(conditions, success, failure):
            longest = max(len(conditions), len(success), len(failure))
            require(longest <= max_txn_ops, errors.TooManyOps)
            require(all(compare.key for compare in conditions), errors.EmptyKey)
            for op in (*success, *failure):
                _validate_fields(request_of(op), max_txn_ops - longest)


def _validate_stream(request: RangeRequest) -> None:
    """Raise the error of a range that cannot be streamed: chunks come in key order, and unfiltered."""
    require(request.sort_order in list(SortOrder), errors.InvalidSortOption)
    is_in_key_order = request.sort_target == SortTarget.KEY and request.sort_order != SortOrder.DESCEND
    require(is_in_key_order, errors.StreamCannotSort)
    require(not (request.min_mod_revision or request.max_mod_revision), errors.StreamCannotFilter)
    require(not (request.min_create_revision or request.max_create_revision), errors.StreamCannotFilter)


def _check_duplicate_keys(branch: list[RequestOp]) -> tuple[list[bytes], list[DeleteRangeRequest]]:
    """Raise DuplicateKey if a branch puts a key twice, or puts and deletes it (etcd's ``checkIntervals``).

    Return the branch's put keys and deletions, for the check of an enclosing txn.
    """
    puts: list[bytes] = []
    deletes = [op.request_delete_range for op in branch if op.request_delete_range]
    deletes = [delete for delete in deletes if delete.range_end != UNBOUNDED]  # these may overlap a put

    def add_puts(keys: list[bytes]) -> None:
        for key in keys:
            is_deleted = any(inside(key, delete.key, delete.range_end) for delete in deletes)
            require(key not in puts and not is_deleted, errors.DuplicateKey)
        puts.extend(keys)

    for op in branch:
        if op.request_txn is not None:
            success_puts, success_deletes = _check_duplicate_keys(op.request_txn.success)
            failure_puts, failure_deletes = _check_duplicate_keys(op.request_txn.failure)
            add_puts(success_puts + failure_puts)  # only one branch runs, so both may put the same key
            deletes += success_deletes + failure_deletes
    for op in branch:
        if op.request_put is not None:
            add_puts([op.request_put.key])
    return puts, deletes


# ---------------------------------------------------------------- state


@dataclass(frozen=True)
class Lease:
    """A lease's TTL in seconds, the log index of its grant, and its checkpointed seconds or 0."""

    ttl: int
    index: int
    remaining: int = 0

    @property
    def seconds(self) -> int:
        """The time with which a new leader starts the lease."""
        return self.remaining or self.ttl


class State:
    """The replicated state after one log entry. ``alarms`` holds (kind, member) pairs."""

    def __init__(self) -> None:
        self.store = StoreModel()
        self.auth = AuthModel()
        self.cluster = ClusterModel()
        self.leases: dict[int, Lease] = {}
        self.alarms: frozenset[tuple[int, int]] = frozenset()

    def successor(self) -> State:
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
        if self.alarms and not isinstance(request, AlarmRequest | GrantToken) and not is_auth(request):
            require(not self.has_alarm(AlarmType.CORRUPT), errors.ClusterCorrupt)
            require(not adds_data(request), errors.QuotaExceeded)

    def authorize(self, request: Any, user: str, revision: int | None = None) -> None:
        """Raise the error of a user who may not make a request. See ``AuthModel.check_user``."""
        self.auth.check_user(user, revision)
        if not self.auth.is_unrestricted(user):
            require(all(self._allows(user, part) for part in parts_of(request)), errors.PermissionDenied)

    def _allows(self, user: str, request: Any) -> bool:
        """Return whether a user other than root may make a request. Of a txn, only the compares count."""
        allows = self.auth.allows
        match request:
            case RangeRequest(key, end):
                return allows(user, READ, key, end)
            case PutRequest(key=key, lease=lease, prev_kv=prev_kv):
                may_attach = not lease or self.allows_keys_of(lease, user, WRITE)
                return allows(user, WRITE, key) and (not prev_kv or allows(user, READ, key)) and may_attach
            case DeleteRangeRequest(key, end, prev_kv):
                return allows(user, WRITE, key, end) and (not prev_kv or allows(user, READ, key, end))
            case TxnRequest(conditions):
                return all(allows(user, READ, compare.key, compare.range_end) for compare in conditions)
            case LeaseRevokeRequest(lease):
                return self.allows_keys_of(lease, user, WRITE)
        return isinstance(request, LeaseGrantRequest | GrantToken)

    def keys_of(self, lease: int) -> list[bytes]:
        """Return the keys that are attached to a lease, sorted."""
        return [kv.key for kv in self.store.attached(lease)] if lease else []

    def allows_keys_of(self, lease: int, user: str, access: PermissionType) -> bool:
        """Return whether a user may read or write all keys of a lease."""
        return all(self.auth.allows(user, access, key) for key in self.keys_of(lease))

    def read(self, request: Any, user: str) -> Any:
        """Answer a request that changes nothing, such as a range, or a query for alarms, users or members."""
        if isinstance(request, HealthCheckRequest):
            return _health(request)
        if isinstance(request, DowngradeRequest):
            return self._downgrade(request)
        if isinstance(request, MemberListRequest):
            self.auth.check_user(user)
            return MemberListResponse(ResponseHeader(), self.cluster.listed())
        if isinstance(request, AlarmRequest):
            wants_all = request.alarm == AlarmType.NONE
            found = [
                (kind, member) for kind, member in sorted(self.alarms) if wants_all or kind == request.alarm
            ]
            return AlarmResponse(self.header, [AlarmMember(member, kind) for kind, member in found])
        if is_auth(request):
            return self.auth.read(request, user, self.header)
        self.authorize(request, user)
        if isinstance(request, RangeRequest):
            return self.store.range(request)
        succeeded = all(compares(self.store.now, compare) for compare in request.compare)
        branch = request.success if succeeded else request.failure
        responses = [ResponseOp(response_range=self.store.range(op.request_range)) for op in branch]
        return TxnResponse(self.header, succeeded, responses)

    def _downgrade(self, request: DowngradeRequest) -> DowngradeResponse:
        """Answer a valid request to downgrade, which raftkv validates as etcd 3.5 does, but never begins."""
        require(request.action != DowngradeAction.CANCEL, errors.NoDowngrade)
        major, minor = map(int, re.findall("[0-9]+", request.version)[:2])
        require((major, minor) == (3, 4), errors.InvalidDowngradeTarget)
        require(request.action == DowngradeAction.VALIDATE, errors.DowngradeImpossible)
        return DowngradeResponse(self.header, "3.5.0")

    def write(self, command: Command, index: int) -> Any:
        """Apply a client's command and return its response."""
        request = command.request
        self.check_alarms(request)
        self.authorize(request, command.principal.user, command.principal.revision)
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
        return self._write_auth(request, index)

    def _write_auth(self, request: Any, index: int) -> Any:
        """Apply a login, or a change of the users, the roles or the auth status, and return its response."""
        self.auth = self.auth.copy()  # earlier states share it
        if isinstance(request, GrantToken):
            token = f"{request.secret}.{index}"
            self.auth.issue(token, request.user)
            return auth.AuthenticateResponse(self.header, token)
        self.auth.change(request)
        response_class = getattr(auth, type(request).__name__.replace("Request", "Response"))
        return response_class(self.header)

    def revoke(self, lease: int) -> None:
        """Remove a lease and delete its keys."""
        del self.leases[lease]
        self.store.revoke(lease)

    def _change_alarm(self, request: AlarmRequest) -> list[AlarmMember]:
        """Raise or clear an alarm, and return it in a list. The list is empty if there is no such alarm."""
        alarm = (request.alarm, request.memberID)
        if request.action == AlarmAction.ACTIVATE and request.alarm != AlarmType.NONE:
            self.alarms |= {alarm}
        elif request.action == AlarmAction.DEACTIVATE and alarm in self.alarms:
            self.alarms -= {alarm}
        else:
            return []
        return [AlarmMember(request.memberID, request.alarm)]


def _health(request: HealthCheckRequest) -> HealthCheckResponse:
    """Answer a health check. Only the server as a whole, which has the empty name, is known."""
    if not request.service:
        return HealthCheckResponse(ServingStatus.SERVING)
    require(isinstance(request, HealthWatchRequest), errors.UnknownService)
    return HealthCheckResponse(ServingStatus.SERVICE_UNKNOWN)


def is_auth(request: Any) -> bool:
    """Return whether a request belongs to the Auth service."""
    return type(request).__module__ == auth.__name__


def may_be_another_user(name: str, states: list[State]) -> bool:
    """Return whether a snapshot that skips some of ``states`` may hide that a new user has taken a name.

    Only an unchanged auth revision or password hash shows that the user is still the same.
    """
    auths = [state.auth for state in states]
    if auths[0].revision == auths[-1].revision or not any(auth.enabled for auth in auths):
        return False
    hashes = {auth.users[name].hashed if name in auth.users else None for auth in auths}
    return bool(name) and (len(hashes) > 1 or not all(hashes))
