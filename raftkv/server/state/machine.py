"""The state machine: applies committed entries, one at a time, the same on every member."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeAlias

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
from raftkv.server.state.cut import SnapshotView
from raftkv.server.state.digest import digest_of
from raftkv.server.state.loading import SnapshotLoader
from raftkv.server.state.membership import MemberInfo, level_in
from raftkv.server.state.mvcc.open_txn import OpenTxn
from raftkv.server.state.mvcc.slicing import Sliced
from raftkv.server.state.state import State

CommandResponse: TypeAlias = (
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


IsAwaited: TypeAlias = Callable[[RequestId], bool]
"""Tells whether somebody here waits for the response to a request."""

LeaseRequest: TypeAlias = LeaseGrantRequest | LeaseRevokeRequest | ExpireLease | CheckpointLeases


@dataclass(slots=True)
class Applied:
    """What came of a command: a response, or the same error on every member, or a duplicate's nothing.

    ``response`` is None too for a command that has none (publishing a member), and for a leader's own
    command that is void: in an entry of another term than the one it was made for, or about a lease that was
    granted later.
    """

    request_id: RequestId
    response: CommandResponse | None
    error: RequestError | None = None
    duplicate: bool = False


class Machine(State):
    """The replicated content, and what an entry does to it."""

    def apply_command(
        self, index: int, command: bytes | Command, term: int = 0, is_awaited: IsAwaited | None = None
    ) -> Applied:
        """Apply the command of the entry at ``index``, which must be above all applied before.

        ``command`` is the entry's data, or what whoever proposed it made that of.

        ``term`` is the entry's; only a leader's own commands look at it, and are void in any other than
        theirs: who leads in a later term counts from another moment on.

        With ``is_awaited`` the response to a txn that reads ranges is an ``OpenTxn``, or has nothing of them
        and of its puts where it is not awaited; without it they are read at once.

        Raises FormatTooNew or PeerProtocolError, before anything is changed, when the command can't be
        understood: the node stops then, it never skips an entry. A client's error is a result.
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
        return (
            self._run_lease(request, term) if isinstance(request, LeaseRequest) else self._run_auth(request)
        )

    def is_large(self, request: CommandRequest, slice_keys: int) -> bool:
        """Return whether a request may touch ``slice_keys`` keys or more, so that it should be sliced."""
        if isinstance(request, PutRequest) and not request.lease:
            return False
        return keys_touched(request, self.store.table, checks_leases=self.auth.enabled) >= slice_keys

    def apply_in_slices(
        self, index: int, command: Command, term: int, is_awaited: IsAwaited, slice_keys: int
    ) -> Sliced[Applied]:
        """Do what ``apply_command`` does, with a pause after every ``slice_keys`` keys.

        Until the last slice, readers and snapshots see the state before the entry, and no other entry may be
        applied. It may be abandoned if the content is then replaced (``restore``) or dropped.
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
            applied.response.close()  # the client gave up meanwhile, so nobody else will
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
        # The rest is short: a put, or the end of a lease that has no keys left.
        return self._run(command, term, is_awaited)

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

    def authorize(self, request: CommandRequest, principal: Principal) -> None:
        """Refuse what the one who asked may not do now, whatever was so when it was proposed.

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
                pass  # a member's own
            case _:
                self.auth.check_root(principal)

    def authorize_in_slices(
        self, request: CommandRequest, caller: Principal, slice_keys: int
    ) -> Sliced[None]:
        """Do what ``authorize`` does, with pauses while it checks the keys of a large lease."""
        if isinstance(request, PutRequest | TxnRequest | LeaseRevokeRequest):
            ranges = self.auth.ranges_of(caller)
            if ranges is not None:
                yield from check_large_leases(ranges, request, self.store, slice_keys)
        self.authorize(request, caller)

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
        return request.term == term and not self.leases.is_newer(request.id, request.seen)

    def _revoke(self, lease: int) -> LeaseRevokeResponse:
        self.leases.revoke(lease)
        self.store.delete_attached(lease)
        return LeaseRevokeResponse(self._header())

    def _header(self) -> ResponseHeader:
        return ResponseHeader(revision=self.store.revision)

    def apply_configuration(self, index: int, data: bytes) -> Applied | None:
        """Apply the configuration entry at ``index``; the response to a change is the members' new list.

        Raises FormatTooNew, PeerProtocolError.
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

    def digest(self) -> bytes:
        """Return a SHA-256 over the whole content; equal on all members at one applied index.

        Walks every version at once (seconds for a million keys): for tests and checks only.
        """
        return digest_of(self.sections())

    def view(self) -> SnapshotView:
        """Hold on to the content as it is now, to be written out in slices; the caller closes it.

        One step of well under a millisecond, whatever the store holds.
        """
        return SnapshotView(self)

    def restore(self, loader: SnapshotLoader) -> None:
        """Go on with what was loaded, in one short step; the loader has the old content then.

        What read that goes on reading it. ``SnapshotLoader.discard_step`` frees it.
        """
        self.swap(loader.take_loaded())
