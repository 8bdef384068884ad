"""The state machine: applies committed log entries, one at a time and in log order.

Raft guarantees that every member applies the same entries in the same order. Applying is deterministic (it
reads no clock, file or random number), so every member reaches the same state. Each command goes through
three steps in ``Machine.apply_command``:

1. Deduplication. A retried request can be in the log twice, and only its first entry takes effect (thesis
   §6.3).
2. Alarms and permissions are checked here, against the state at this point in the log, so that all members
   decide alike.
3. The request runs against the store, the leases, the alarms or the auth store.

An invalid request is still applied: its result is an error, the same on every member. The methods at the end
of the class apply very large commands in slices; skip them on a first reading.
"""

from collections.abc import Callable
from dataclasses import dataclass

from raftkv.errors import RequestError
from raftkv.schema.auth import AuthenticateResponse
from raftkv.schema.kv import (
    CompactionRequest,
    CompactionResponse,
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    PutResponse,
    ResponseHeader,
    TxnRequest,
    TxnResponse,
)
from raftkv.schema.lease import (
    LeaseCheckpointResponse,
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
)
from raftkv.schema.maintenance import AlarmRequest, AlarmResponse
from raftkv.server.state.auth.permissions import check_large_leases, check_request
from raftkv.server.state.auth.store import AuthChange, Principal
from raftkv.server.state.cluster_version import check_supported
from raftkv.server.state.command_size import keys_touched
from raftkv.server.state.commands import (
    CheckpointLeases,
    Command,
    CommandRequest,
    ExpireLease,
    GrantToken,
    PublishMember,
    RaiseLevel,
    RecordStorage,
    RequestId,
    decode_command,
)
from raftkv.server.state.membership import MemberInfo, level_in
from raftkv.server.state.mvcc.slicing import Sliced
from raftkv.server.state.mvcc.txn import OpenTxn
from raftkv.server.state.sections import digest_of
from raftkv.server.state.snapshot import SnapshotLoader, SnapshotView
from raftkv.server.state.state import State

type CommandResponse = (
    PutResponse
    | DeleteRangeResponse
    | TxnResponse
    | OpenTxn
    | CompactionResponse
    | LeaseGrantResponse
    | LeaseRevokeResponse
    | LeaseCheckpointResponse
    | AlarmResponse
    | AuthenticateResponse
    | ResponseHeader
    | list[MemberInfo]
)


type IsAwaited = Callable[[RequestId], bool]
"""Returns whether a client of this member is waiting for the response to a request."""

# Not a `type` statement, because isinstance takes it.
LeaseRequest = LeaseGrantRequest | LeaseRevokeRequest | ExpireLease | CheckpointLeases


@dataclass(slots=True)
class Applied:
    """The result of applying a command: a response, an error, or neither.

    There is neither for a duplicate, for a command without a response (such as ``PublishMember``), and for a
    leader's command that is ignored because it landed in another term or its lease was granted again.
    """

    request_id: RequestId
    response: CommandResponse | None
    error: RequestError | None = None
    duplicate: bool = False


class Machine(State):
    """The replicated state, and the methods that apply log entries to it."""

    def apply_command(
        self, index: int, command: bytes | Command, term: int = 0, is_awaited: IsAwaited | None = None
    ) -> Applied:
        """Apply the command in the entry at ``index``, which must be above ``applied_index``.

        ``command`` is the entry's data, or the decoded command if this member proposed it and still has it.

        ``term`` is the entry's term. A command that a leader proposes on its own, such as a lease expiry, is
        ignored in any other term: it was based on that leader's clock, and a new leader restarts the timers.

        ``is_awaited`` lets a txn skip work. If a client is waiting, a txn that reads ranges returns an
        ``OpenTxn`` to be read later; if none is, the results are omitted. Without ``is_awaited`` the ranges
        are read immediately.

        A client's error is returned, not raised. If the command cannot be decoded, this raises FormatTooNew
        or PeerProtocolError before changing anything, and the node stops: it must never skip an entry.
        """
        assert index > self.applied_index, f"entry {index} applied after {self.applied_index}"
        if not isinstance(command, Command):
            command = decode_command(command)
        self.applied_index = index
        if not self.sessions.admit(command.request_id):
            return Applied(command.request_id, None, None, duplicate=True)
        try:
            self.alarms.check(command.request)
            if self.auth.enabled:
                self.authorize(command.request, command.principal)
            response = self._run(command, term, is_awaited)
        except RequestError as error:
            return Applied(command.request_id, None, error)
        return Applied(command.request_id, response)

    def _run(self, command: Command, term: int, is_awaited: IsAwaited | None) -> CommandResponse | None:
        """Run a request. Raises RequestError before changing anything."""
        request = command.request
        match request:
            case PutRequest():
                return self.store.put(request)
            case TxnRequest():
                if is_awaited is None:
                    return self.store.txn(request)
                return self.store.open_txn(request, is_awaited=is_awaited(command.request_id))
            case DeleteRangeRequest():
                return self.store.delete_range(request)
            case CompactionRequest():
                return self.store.compact(request)
            case AlarmRequest():
                alarms = self.alarms.apply(request)
                return AlarmResponse(self._header(), alarms)
            case PublishMember() | RaiseLevel() | RecordStorage():
                self._run_internal(request, term)
                return None
        if isinstance(request, LeaseRequest):
            return self._run_lease(request, term)
        return self._run_auth(request)

    def apply_configuration(self, index: int, data: bytes) -> Applied | None:
        """Apply the configuration entry at ``index``. The response to a change is the new member list.

        Returns None for an entry that no client requested, such as a cluster's first. Raises FormatTooNew,
        PeerProtocolError.
        """
        assert index > self.applied_index, f"entry {index} applied after {self.applied_index}"
        level = level_in(data)
        check_supported(level)
        request_id = self.membership.apply(data)
        self.storage_ids.retain([member.id for member in self.membership.members()])
        self.level.raise_to(level)
        self.applied_index = index
        if request_id is None:
            return None
        return Applied(request_id, self.membership.members())

    def authorize(self, request: CommandRequest, principal: Principal) -> None:
        """Check the principal's current permissions, which may have changed since the request was proposed.

        Raises UserEmpty, AuthOldRevision, PermissionDenied.
        """
        match request:
            case PutRequest() | DeleteRangeRequest() | TxnRequest() | LeaseRevokeRequest():
                ranges = self.auth.ranges_of(principal)
                if ranges is not None:
                    check_request(ranges, request, self.store)
            case LeaseGrantRequest() | GrantToken():
                self.auth.check_user(principal)
            case ExpireLease() | CheckpointLeases() | PublishMember() | RaiseLevel() | RecordStorage():
                pass  # proposed by a member, not by a client
            case _:
                self.auth.check_root(principal)

    # ---------------------------------------------------------------- leases, auth and internal commands

    def _run_internal(self, request: PublishMember | RaiseLevel | RecordStorage, term: int) -> None:
        if isinstance(request, PublishMember):
            self.membership.publish(request)
        elif isinstance(request, RecordStorage):
            self.storage_ids.record(request.member, request.storage_id)
        elif request.term == term:
            self.level.raise_to(request.level)

    def _run_auth(self, request: AuthChange | GrantToken) -> CommandResponse:
        if isinstance(request, GrantToken):
            token = f"{request.secret}.{self.applied_index}"
            self.auth.add_token(token, request.user)
            return AuthenticateResponse(self._header(), token)
        self.auth.change(request)
        return self._header()

    def _run_lease(self, request: LeaseRequest, term: int) -> CommandResponse | None:
        match request:
            case LeaseGrantRequest():
                self.leases.grant(request.ID, request.TTL, self.applied_index)
                return LeaseGrantResponse(self._header(), request.ID, request.TTL)
            case LeaseRevokeRequest():
                return self._revoke(request.ID)
            case ExpireLease() if self._may_expire(request, term):
                response = self._revoke(request.id)
                self.leases.expiries += 1
                return response
            case CheckpointLeases() if request.term == term:
                for checkpoint in request.checkpoints:
                    self.leases.checkpoint(checkpoint, request.seen)
                return LeaseCheckpointResponse(self._header())
        return None

    def _may_expire(self, request: ExpireLease, term: int) -> bool:
        """Return whether an expiry still holds: the same leader's term, and the same grant of the lease."""
        return request.term == term and not self.leases.is_newer(request.id, request.seen)

    def _revoke(self, lease: int) -> LeaseRevokeResponse:
        self.leases.revoke(lease)
        self.store.delete_attached(lease)
        return LeaseRevokeResponse(self._header())

    def _header(self) -> ResponseHeader:
        return ResponseHeader(revision=self.store.revision)

    # ---------------------------------------------------------------- snapshots

    def digest(self) -> bytes:
        """Return a SHA-256 of the whole state, which is equal on all members at the same applied index.

        For tests and checks only: it visits every version without pausing, which takes seconds for a million
        keys.
        """
        return digest_of(self.sections())

    def view(self) -> SnapshotView:
        """Return a point-in-time view from which to write a snapshot. The caller must close it.

        This takes well under a millisecond for a store of any size.
        """
        return SnapshotView(self)

    def restore(self, loader: SnapshotLoader) -> None:
        """Replace the state with a loaded snapshot, in one short step.

        The loader receives the old state, and ``SnapshotLoader.discard_step`` frees it. Scans that are
        already open keep reading the old state.
        """
        self.swap(loader.take_loaded())

    # ---------------------------------------------------------------- large commands

    def is_large(self, request: CommandRequest, slice_keys: int) -> bool:
        """Return whether a request may touch ``slice_keys`` keys or more, so that it should be sliced."""
        if isinstance(request, PutRequest) and not request.lease:
            return False
        return keys_touched(request, self.store.table, checks_leases=self.auth.enabled) >= slice_keys

    def apply_in_slices(
        self, index: int, command: Command, term: int, is_awaited: IsAwaited, slice_keys: int
    ) -> Sliced[Applied]:
        """Like ``apply_command``, but pause after every ``slice_keys`` keys.

        Until the last slice, readers and snapshots see the state before the entry, and no other entry may be
        applied. The work may be abandoned only if the state is then replaced (``restore``) or dropped.
        """
        assert index > self.applied_index, f"entry {index} applied after {self.applied_index}"
        if self.sessions.is_duplicate(command.request_id):
            return self.apply_command(index, command, term, is_awaited)
        applied = Applied(command.request_id, None)
        try:
            self.alarms.check(command.request)
            if self.auth.enabled:
                yield from self.authorize_in_slices(command.request, command.principal, slice_keys)
            work = self._run_in_slices(command, term, is_awaited, slice_keys)
            applied.response = yield from self.store.atomically(work)
        except RequestError as error:
            applied.error = error
        if isinstance(applied.response, OpenTxn) and not is_awaited(command.request_id):
            applied.response.close()  # the client gave up, so nobody else will close it
        self.applied_index = index
        self.sessions.admit(command.request_id)
        return applied

    def _run_in_slices(
        self, command: Command, term: int, is_awaited: IsAwaited, slice_keys: int
    ) -> Sliced[CommandResponse | None]:
        request, store, awaited = command.request, self.store, is_awaited(command.request_id)
        match request:
            case TxnRequest():
                return (yield from store.open_txn_in_slices(request, slice_keys, is_awaited=awaited))
            case DeleteRangeRequest():
                return (yield from store.delete_range_in_slices(request, slice_keys, is_awaited=awaited))
            case LeaseRevokeRequest():
                yield from store.delete_attached_in_slices(request.ID, slice_keys)
            case ExpireLease() if self._may_expire(request, term):
                yield from store.delete_attached_in_slices(request.id, slice_keys)
        # What remains is cheap: a put, or removing a lease that has no keys left.
        return self._run(command, term, is_awaited)

    def authorize_in_slices(
        self, request: CommandRequest, principal: Principal, slice_keys: int
    ) -> Sliced[None]:
        """Like ``authorize``, but pause while checking the keys of a large lease."""
        if isinstance(request, PutRequest | TxnRequest | LeaseRevokeRequest):
            ranges = self.auth.ranges_of(principal)
            if ranges is not None:
                yield from check_large_leases(ranges, request, self.store, slice_keys)
        self.authorize(request, principal)
