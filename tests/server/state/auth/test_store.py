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
from raftkv.server.state.auth.store import ANONYMOUS, MEMBER, Principal
from raftkv.server.state.commands import CommandRequest, GrantToken, RequestId, encode_command
from raftkv.server.state.machine import Applied, Machine
from raftkv.server.state.mvcc.bounds import BoundsSet
from tests.server.state.snapshots import load, written


class Told:
    """A machine, and who tells it what."""

    def __init__(self) -> None:
        self.machine = Machine()

    def apply(self, request: CommandRequest, principal: Principal = ANONYMOUS) -> Applied:
        index = self.machine.applied_index + 1
        return self.machine.apply_command(index, encode_command(RequestId(1, 1, index), request, principal))

    def __call__(self, request: CommandRequest, principal: Principal = ANONYMOUS) -> type[Exception] | None:
        error = self.apply(request, principal).error
        return None if error is None else type(error)

    def as_(self, user: str) -> Principal:
        return Principal(user, self.machine.auth.revision)


@pytest.fixture
def target() -> Told:
    """Root, and ann, who reads from a on and writes in [c, e)."""
    target = Told()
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
        assert target(request) is None
    return target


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
def test_a_user_may_do_what_its_roles_allow(target: Told, request_: CommandRequest) -> None:
    assert target(request_, target.as_("ann")) is None


@pytest.mark.parametrize("request_", DENIED, ids=str)
def test_a_user_may_do_no_more_and_nothing_is_changed(target: Told, request_: CommandRequest) -> None:
    digest = target.machine.store.revision, target.machine.auth.revision, dict(target.machine.auth.users)
    assert target(request_, target.as_("ann")) is errors.PermissionDenied
    assert (target.machine.store.revision, target.machine.auth.revision, target.machine.auth.users) == digest


@pytest.mark.parametrize("request_", [*ALLOWED, *DENIED], ids=str)
def test_without_a_token_nothing_is_done_and_root_and_members_may_do_everything(
    target: Told, request_: CommandRequest
) -> None:
    assert target(request_) is errors.UserEmpty
    assert target(request_, target.as_("gone")) is not None, "a user that is not there"
    assert target(request_, MEMBER) is None
    if not isinstance(
        request_, AuthUserAddRequest | LeaseGrantRequest | LeaseRevokeRequest | CompactionRequest
    ):
        assert target(request_, target.as_("root")) is None


def test_who_was_let_in_before_a_change_is_refused_after_it(target: Told) -> None:
    before = target.as_("ann")
    assert target(AuthRoleDeleteRequest("some"), target.as_("root")) is None
    assert target(PutRequest(b"c"), before) is errors.AuthOldRevision
    assert target(PutRequest(b"c"), target.as_("ann")) is errors.PermissionDenied


def test_tokens_end_with_their_user_its_password_and_with_auth(target: Told) -> None:
    auth, root = target.machine.auth, target.as_("root")
    for user in ("ann", "ann", "root"):
        target(GrantToken(user, "abc"), target.as_(user))
    assert sorted(auth.tokens.values()) == ["ann", "ann", "root"]
    target(AuthUserChangePasswordRequest("ann", "", "b"), root)
    assert list(auth.tokens.values()) == ["root"]
    target(GrantToken("ann", "abc"), target.as_("ann"))
    target(AuthUserDeleteRequest("ann"), target.as_("root"))
    assert list(auth.tokens.values()) == ["root"]
    target(GrantToken("ann", "abc"), target.as_("ann"))
    assert list(auth.tokens.values()) == ["root"], "a user that was deleted meanwhile"
    target(AuthDisableRequest(), target.as_("root"))
    assert auth.tokens == {}


def test_a_snapshot_has_users_and_roles_and_no_tokens(target: Told) -> None:
    target(GrantToken("root", "abc"), target.as_("root"))
    copy = load(written(target.machine))
    assert copy.auth.users == target.machine.auth.users
    assert copy.auth.roles == target.machine.auth.roles
    assert (copy.auth.enabled, copy.auth.revision) == (True, target.machine.auth.revision)
    assert copy.digest() == target.machine.digest()
    assert copy.auth.tokens == {}


def test_while_nobody_uses_it_older_versions_can_read_the_snapshot() -> None:
    assert "auth" not in {block.part for block in written(Machine())}


def test_a_key_of_others_bars_its_lease_as_long_as_it_is_there(target: Told) -> None:
    ann, root = target.as_("ann"), target.as_("root")
    target(LeaseGrantRequest(100, 8), ann)
    for put in (PutRequest(b"c", b"", 8), PutRequest(b"d", b"", 8), PutRequest(b"c", b"again", 8)):
        assert target(put, ann) is None
    target(PutRequest(b"x", b"", 8), root)
    target(PutRequest(b"d", b"again", 8), root)
    assert target(PutRequest(b"c", b"", 8), ann) is errors.PermissionDenied
    assert target(LeaseRevokeRequest(8), ann) is errors.PermissionDenied
    target(DeleteRangeRequest(b"x"), root)
    assert target(PutRequest(b"c", b"", 8), ann) is None
    assert target(LeaseRevokeRequest(8), ann) is None


def test_what_a_put_costs_does_not_grow_with_the_keys_of_its_lease(
    target: Told, monkeypatch: pytest.MonkeyPatch
) -> None:
    ann, looks = target.as_("ann"), 0

    def counted(look: Callable[..., bool]) -> Callable[..., bool]:
        def count(*arguments: Any) -> bool:
            nonlocal looks
            looks += 1
            return look(*arguments)

        return count

    for name in ("covers", "__contains__"):
        monkeypatch.setattr(BoundsSet, name, counted(getattr(BoundsSet, name)))
    target(LeaseGrantRequest(100, 8), ann)
    for number in range(100):
        assert target(PutRequest(b"c%d" % number, b"", 8), ann) is None
    assert looks <= 2 * 100
