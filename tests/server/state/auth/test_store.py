"""Users, roles and permissions in the state machine: what entries do, and who may make them."""

from collections.abc import Callable
from typing import Any

import pytest

from raftkv import errors
from raftkv.schema.auth import (
    AuthDisableRequest,
    AuthEnableRequest,
    AuthRoleAddRequest,
    AuthRoleDeleteRequest,
    AuthRoleGrantPermissionRequest,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
    AuthUserDeleteRequest,
    AuthUserGrantRoleRequest,
    Permission,
    PermissionType,
)
from raftkv.schema.kv import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from raftkv.schema.lease import LeaseGrantRequest, LeaseRevokeRequest
from raftkv.schema.maintenance import AlarmAction, AlarmRequest, AlarmType
from raftkv.server.state.auth.store import MEMBER, NOBODY, Asker
from raftkv.server.state.commands import CommandRequest, GrantToken, RequestId, encode_command
from raftkv.server.state.machine import Applied, Machine
from raftkv.server.state.mvcc.bounds import BoundsSet
from tests.server.state.snapshots import load, written


class Told:
    """A machine, and who tells it what."""

    def __init__(self) -> None:
        self.machine = Machine()

    def apply(self, request: CommandRequest, asker: Asker = NOBODY) -> Applied:
        index = self.machine.applied_index + 1
        return self.machine.apply_command(index, encode_command(RequestId(1, 1, index), request, asker))

    def __call__(self, request: CommandRequest, asker: Asker = NOBODY) -> type[Exception] | None:
        error = self.apply(request, asker).error
        return None if error is None else type(error)

    def as_(self, user: str) -> Asker:
        return Asker(user, self.machine.auth.revision)


@pytest.fixture
def told() -> Told:
    """Root, and ann, who reads from a on and writes in [c, e)."""
    told = Told()
    for request in (
        AuthUserAddRequest("root", hashedPassword="r"),
        AuthUserGrantRoleRequest("root", "root"),
        AuthUserAddRequest("ann", hashedPassword="a"),
        AuthRoleAddRequest("some"),
        AuthRoleGrantPermissionRequest("some", Permission(PermissionType.READ, b"a", b"e")),
        AuthRoleGrantPermissionRequest("some", Permission(PermissionType.WRITE, b"c", b"d")),
        AuthRoleGrantPermissionRequest("some", Permission(PermissionType.WRITE, b"d", b"e")),
        AuthUserGrantRoleRequest("ann", "some"),
        LeaseGrantRequest(100, 7),
        PutRequest(b"x", b"", 7),
        AuthEnableRequest(),
    ):
        assert told(request) is None
    return told


def nested(request: PutRequest) -> TxnRequest:
    inner = TxnRequest(failure=[RequestOp(request_put=request)])
    return TxnRequest(success=[RequestOp(request_txn=inner)])


ALLOWED: list[CommandRequest] = [
    PutRequest(b"c"),
    PutRequest(b"c", prev_kv=True),
    DeleteRangeRequest(b"c", b"e"),
    nested(PutRequest(b"d")),
    TxnRequest([Compare(key=b"a", range_end=b"e")], [RequestOp(request_range=RangeRequest(b"a"))]),
    LeaseGrantRequest(100, 8),
]
DENIED: list[CommandRequest] = [
    PutRequest(b"a"),
    PutRequest(b"e"),
    PutRequest(b"c", lease=7),
    DeleteRangeRequest(b"c", b"f"),
    DeleteRangeRequest(b"c", b"\0"),
    nested(PutRequest(b"a")),
    TxnRequest([Compare(key=b"x")]),
    TxnRequest(failure=[RequestOp(request_range=RangeRequest(b"a", b"f"))]),
    LeaseRevokeRequest(7),
    CompactionRequest(1),
    AlarmRequest(AlarmAction.ACTIVATE, 1, AlarmType.NOSPACE),
    AuthUserAddRequest("more"),
    AuthDisableRequest(),
]


@pytest.mark.parametrize("request_", ALLOWED, ids=str)
def test_a_user_may_do_what_its_roles_allow(told: Told, request_: CommandRequest) -> None:
    assert told(request_, told.as_("ann")) is None


@pytest.mark.parametrize("request_", DENIED, ids=str)
def test_a_user_may_do_no_more_and_nothing_is_changed(told: Told, request_: CommandRequest) -> None:
    digest = told.machine.store.revision, told.machine.auth.revision, dict(told.machine.auth.users)
    assert told(request_, told.as_("ann")) is errors.PermissionDenied
    assert (told.machine.store.revision, told.machine.auth.revision, told.machine.auth.users) == digest


@pytest.mark.parametrize("request_", [*ALLOWED, *DENIED], ids=str)
def test_without_a_token_nothing_is_done_and_root_and_members_may_do_everything(
    told: Told, request_: CommandRequest
) -> None:
    assert told(request_) is errors.UserEmpty
    assert told(request_, told.as_("gone")) is not None, "a user that is not there"
    assert told(request_, MEMBER) is None
    if not isinstance(
        request_, AuthUserAddRequest | LeaseGrantRequest | LeaseRevokeRequest | CompactionRequest
    ):
        assert told(request_, told.as_("root")) is None


def test_who_was_let_in_before_a_change_is_refused_after_it(told: Told) -> None:
    before = told.as_("ann")
    assert told(AuthRoleDeleteRequest("some"), told.as_("root")) is None
    assert told(PutRequest(b"c"), before) is errors.AuthOldRevision
    assert told(PutRequest(b"c"), told.as_("ann")) is errors.PermissionDenied


def test_tokens_end_with_their_user_its_password_and_with_auth(told: Told) -> None:
    auth, root = told.machine.auth, told.as_("root")
    for user in ("ann", "ann", "root"):
        told(GrantToken(user, "abc"), told.as_(user))
    assert sorted(auth.tokens.values()) == ["ann", "ann", "root"]
    told(AuthUserChangePasswordRequest("ann", "", "b"), root)
    assert list(auth.tokens.values()) == ["root"]
    told(GrantToken("ann", "abc"), told.as_("ann"))
    told(AuthUserDeleteRequest("ann"), told.as_("root"))
    assert list(auth.tokens.values()) == ["root"]
    told(GrantToken("ann", "abc"), told.as_("ann"))
    assert list(auth.tokens.values()) == ["root"], "a user that was deleted meanwhile"
    told(AuthDisableRequest(), told.as_("root"))
    assert auth.tokens == {}


def test_a_snapshot_has_users_and_roles_and_no_tokens(told: Told) -> None:
    told(GrantToken("root", "abc"), told.as_("root"))
    copy = load(written(told.machine))
    assert copy.auth.users == told.machine.auth.users
    assert copy.auth.roles == told.machine.auth.roles
    assert (copy.auth.enabled, copy.auth.revision) == (True, told.machine.auth.revision)
    assert copy.digest() == told.machine.digest()
    assert copy.auth.tokens == {}


def test_while_nobody_uses_it_older_versions_can_read_the_snapshot() -> None:
    assert "auth" not in {block.part for block in written(Machine())}


def test_a_key_of_others_bars_its_lease_as_long_as_it_is_there(told: Told) -> None:
    ann, root = told.as_("ann"), told.as_("root")
    told(LeaseGrantRequest(100, 8), ann)
    for put in (PutRequest(b"c", b"", 8), PutRequest(b"d", b"", 8), PutRequest(b"c", b"again", 8)):
        assert told(put, ann) is None
    told(PutRequest(b"x", b"", 8), root)
    told(PutRequest(b"d", b"again", 8), root)
    assert told(PutRequest(b"c", b"", 8), ann) is errors.PermissionDenied
    assert told(LeaseRevokeRequest(8), ann) is errors.PermissionDenied
    told(DeleteRangeRequest(b"x"), root)
    assert told(PutRequest(b"c", b"", 8), ann) is None
    assert told(LeaseRevokeRequest(8), ann) is None


def test_what_a_put_costs_does_not_grow_with_the_keys_of_its_lease(
    told: Told, monkeypatch: pytest.MonkeyPatch
) -> None:
    ann, looks = told.as_("ann"), 0

    def counted(look: Callable[..., bool]) -> Callable[..., bool]:
        def count(*arguments: Any) -> bool:
            nonlocal looks
            looks += 1
            return look(*arguments)

        return count

    for name in ("covers", "__contains__"):
        monkeypatch.setattr(BoundsSet, name, counted(getattr(BoundsSet, name)))
    told(LeaseGrantRequest(100, 8), ann)
    for number in range(100):
        assert told(PutRequest(b"c%d" % number, b"", 8), ann) is None
    assert looks <= 2 * 100
