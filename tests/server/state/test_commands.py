"""Encoding and decoding commands and member lists."""

import msgpack
import pytest

from raftkv.errors import FormatTooNew, PeerProtocolError
from raftkv.schema.auth import AuthRoleGrantPermissionRequest, AuthUserAddRequest, Permission, UserAddOptions
from raftkv.schema.kv import CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest
from raftkv.schema.lease import LeaseCheckpoint, LeaseGrantRequest, LeaseRevokeRequest
from raftkv.server.state.auth.store import Principal
from raftkv.server.state.commands import (
    CheckpointLeases,
    Command,
    CommandKind,
    CommandRequest,
    ExpireLease,
    GrantToken,
    PublishMember,
    RequestId,
    decode_command,
    encode_command,
    is_command,
)
from raftkv.server.state.machine import Machine
from raftkv.server.state.membership import (
    MemberChange,
    MemberChangeKind,
    MemberInfo,
    Membership,
    decode_context,
    decode_members,
    encode_change,
    encode_members,
)
from tests.server.state.requests import delete, nested, put, read

pytestmark = pytest.mark.quick

ID = RequestId(2**64 - 1, 3, 2**40)
DEEP = TxnRequest(success=[put(b"deep")])
for _ in range(63):
    DEEP = TxnRequest(success=[RequestOp(request_txn=DEEP)])

REQUESTS: list[tuple[CommandKind, CommandRequest]] = [
    (CommandKind.PUT, PutRequest(b"k", b"\x00\xff", -5, prev_kv=True, ignore_lease=True)),
    (CommandKind.DELETE_RANGE, DeleteRangeRequest(b"k", b"\x00", prev_kv=True)),
    (
        CommandKind.TXN,
        TxnRequest(
            [Compare(1, 3, b"k", value=b"v", range_end=b"z")],
            [put(b"a"), nested([read(b"b")])],
            [delete(b"c")],
        ),
    ),
    (CommandKind.TXN, DEEP),
    (CommandKind.COMPACT, CompactionRequest(7, physical=True)),
    (CommandKind.LEASE_GRANT, LeaseGrantRequest(60, -(2**63))),
    (CommandKind.LEASE_REVOKE, LeaseRevokeRequest(7)),
    (CommandKind.LEASE_CHECKPOINT, CheckpointLeases(3, [LeaseCheckpoint(7, 301), LeaseCheckpoint(-8)], 5)),
    (CommandKind.LEASE_EXPIRE, ExpireLease(3, 7, 5)),
    (CommandKind.PUBLISH_MEMBER, PublishMember(2**63, "n1", ["http://127.0.0.1:1"])),
    (CommandKind.USER_ADD, AuthUserAddRequest("alice", "", UserAddOptions(), "hash")),
    (CommandKind.ROLE_GRANT_PERMISSION, AuthRoleGrantPermissionRequest("r", Permission(2, b"a", b"b"))),
    (CommandKind.GRANT_TOKEN, GrantToken("alice", "abc")),
]


@pytest.mark.parametrize(("kind", "request_"), REQUESTS)
def test_a_command_round_trips(kind: CommandKind, request_: CommandRequest) -> None:
    data = encode_command(ID, request_, Principal("alice", 9))
    assert decode_command(data) == Command(ID, Principal("alice", 9), request_)
    assert msgpack.unpackb(data)[4] == kind


def test_the_bytes_of_a_put_are_the_documented_array() -> None:
    data = encode_command(RequestId(1, 2, 3), PutRequest(b"k", b"v"))
    assert msgpack.unpackb(data) == [1, 1, 2, 3, 1, "", 0, [b"k", b"v"]]


@pytest.mark.parametrize(
    "values",
    [
        [2, 1, 2, 3, 1, "", 0, [b"k"]],
        [2, "another form"],
        [1, 1, 2, 3, 10, "", 0, []],
        [1, 1, 2, 3, 99, "", 0, []],
    ],
)
def test_an_unknown_version_or_kind_is_too_new(values: list[object]) -> None:
    with pytest.raises(FormatTooNew):
        decode_command(msgpack.packb(values))


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        msgpack.packb(1),
        msgpack.packb([]),
        msgpack.packb({1: 2}),
        msgpack.packb([1, 1, 2, 3]),
        msgpack.packb([1, 1, "2", 3, 1, "", 0, [b"k"]]),
        msgpack.packb([1, 1, 2, 3, 1, 5, 0, [b"k"]]),
        msgpack.packb([1, 1, 2, 3, 1, "", 0, 5]),
        msgpack.packb([1, 1, 2, 3, 1, "", 0, ["text"]]),
        msgpack.packb([1, 1, 2, 3, 1, "", 0, [b"k"] * 20]),
        msgpack.packb([1, 1, 2, 3, 16, "", 0, [1, "n", [5]]]),
        msgpack.packb([1, 1, 2, 3, 16, "", 0, [1]]),
        msgpack.packb([1, 1, 2, 3, 1, "", 0, [b"k"]]) + b"\x00",
        msgpack.packb([1, 1, 2, 3, 1, "", 0, [b"k"]])[:-1],
    ],
)
def test_malformed_commands_are_rejected(data: bytes) -> None:
    with pytest.raises(PeerProtocolError):
        decode_command(data)


ONE = MemberInfo(7, "", ("http://a",), (), is_learner=False)
TWO = MemberInfo(3, "n2", ("http://b", "http://c"), ("http://d",), is_learner=True)


def test_members_round_trip_in_a_canonical_order() -> None:
    assert decode_members(encode_members([ONE, TWO])) == [TWO, ONE]
    assert encode_members([ONE, TWO]) == encode_members([TWO, ONE])


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        msgpack.packb([1]),
        msgpack.packb([1, [[1, "n"]]]),
        msgpack.packb([1, [[1, "n", [2], [], True]]]),
    ],
)
def test_malformed_member_lists_are_rejected(data: bytes) -> None:
    with pytest.raises(PeerProtocolError):
        decode_members(data)


def test_members_of_a_newer_format_are_too_new() -> None:
    with pytest.raises(FormatTooNew):
        decode_members(msgpack.packb([2, [], []]))


def test_a_member_publishes_its_name_and_urls() -> None:
    membership = Membership()
    membership.apply_bootstrap(encode_members([ONE, TWO]))
    membership.publish(PublishMember(7, "n1", ["http://x", "http://y"]))
    assert membership.members() == [
        TWO,
        MemberInfo(7, "n1", ("http://a",), ("http://x", "http://y"), is_learner=False),
    ]


def test_publishing_for_an_unknown_member_is_ignored() -> None:
    membership = Membership()
    membership.apply_bootstrap(encode_members([ONE]))
    membership.publish(PublishMember(8, "n8", []))
    assert membership.members() == [ONE]


@pytest.mark.parametrize(
    "request_", [PutRequest(), TxnRequest(success=[RequestOp()]), TxnRequest(success=[put(b"k"), put(b"k")])]
)
def test_an_invalid_request_is_not_a_command(request_: CommandRequest) -> None:
    """Applying the second one would crash every member, at every restart."""
    assert not is_command(encode_command(ID, request_))
    assert is_command(encode_command(ID, TxnRequest(success=[put(b"k")])))


@pytest.mark.parametrize("levels", [64, 335, 400])
def test_a_txn_too_deep_to_decode_is_not_a_command(levels: int) -> None:
    """Msgpack accepts a txn with 335 levels, but decoding it would crash the leader."""
    head = msgpack.packb([1, 1, 2, 3, int(CommandKind.TXN), "", 0, []])[:-1]
    level = b"\x92\x90\x91\x94\xc0\xc0\xc0"  # no compares, and one operation, whose fourth field is a txn
    assert is_command(head + level + b"\x90")
    assert not is_command(head + level * levels + b"\x90")


def test_a_negative_request_id_is_rejected() -> None:
    """Once such a command was applied, no later snapshot could be loaded."""
    for place in (1, 2, 3):
        values = [1, 1, 2, 3, 1, "", 0, [b"k"]]
        values[place] = -1
        with pytest.raises(PeerProtocolError, match="negative request id"):
            decode_command(msgpack.packb(values))


def test_a_member_id_must_be_positive() -> None:
    """A peer could ask the leader to add a negative id, which a snapshot header cannot store."""
    for number in (0, -1):
        with pytest.raises(PeerProtocolError, match="not a member"):
            decode_members(encode_members([MemberInfo(number, "", ("http://a:1",), (), is_learner=False)]))


def test_member_0_may_be_removed_but_not_added() -> None:
    """A client may ask to remove member 0. That is "not found", not a peer's protocol error."""
    nobody = MemberInfo(0, "", (), (), is_learner=False)
    remove, add = (
        encode_change(MemberChange(RequestId(1, 1, 1), kind, nobody))
        for kind in (MemberChangeKind.REMOVE, MemberChangeKind.ADD)
    )
    assert decode_context(remove) == MemberChange(RequestId(1, 1, 1), MemberChangeKind.REMOVE, nobody)
    with pytest.raises(PeerProtocolError, match="not a member"):
        decode_context(add)


def test_a_malformed_configuration_entry_is_a_protocol_error() -> None:
    machine = Machine()
    for data in (b"", b"\xc1", b"\x92\x01"):
        with pytest.raises(PeerProtocolError):
            machine.apply_configuration(1, data)
    assert machine.applied_index == 0
