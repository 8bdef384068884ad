"""The protobuf codec, compared with Google's library on the same declarations."""

import itertools
from typing import Any
from unittest.mock import patch

import pytest
from google.protobuf.message import DecodeError
from hypothesis import example, given
from hypothesis import strategies as st

from raftkv.errors import InvalidRequest, TooManyOps
from raftkv.schema import protobuf, protobuf_steps
from raftkv.schema.base import ZERO, FieldSpec, Kind, fields_of
from raftkv.schema.kv import (
    Compare,
    KeyValue,
    PutRequest,
    RangeResponse,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from raftkv.schema.maintenance import StatusResponse
from raftkv.schema.size import encoded_size, size_bound
from raftkv.schema.watch import WatchCreateRequest, WatchRequest
from tests.schema.declared import google_classes, message_classes, to_google

SCALARS: dict[Kind, st.SearchStrategy[Any]] = {
    Kind.BYTES: st.binary(max_size=200),
    Kind.STRING: st.text(max_size=40),
    Kind.INT64: st.integers(-(1 << 63), (1 << 63) - 1) | st.integers(-2, 300),
    Kind.UINT64: st.integers(0, (1 << 64) - 1),
    Kind.UINT32: st.integers(0, (1 << 32) - 1),
    Kind.BOOL: st.booleans(),
    Kind.ENUM: st.integers(0, 5) | st.integers(-(1 << 31), (1 << 31) - 1),
}


def values(spec: FieldSpec, depth: int) -> st.SearchStrategy[Any]:
    if spec.kind is Kind.MESSAGE:
        assert spec.of is not None
        one = messages(spec.of, depth - 1) if depth else st.nothing()
    else:
        one = SCALARS[spec.kind]
    if spec.repeated:
        return st.lists(one, max_size=3) if depth or spec.kind is not Kind.MESSAGE else st.just([])
    return st.just(ZERO[spec.kind]) | one


@st.composite
def messages(draw: st.DrawFn, cls: type, depth: int = 3) -> Any:
    message = cls()
    taken = set()
    for spec in fields_of(cls):
        value = draw(values(spec, depth))
        if value and spec.oneof:
            if spec.oneof in taken:
                continue
            taken.add(spec.oneof)
        setattr(message, spec.name, value)
    return message


any_message = st.sampled_from(sorted(message_classes())).flatmap(
    lambda name: messages(message_classes()[name])
)


@given(any_message)
def test_encoding_matches_googles_and_round_trips(message: Any) -> None:
    data = protobuf.encode(message)
    assert data == to_google(message).SerializeToString(deterministic=True)
    assert len(data) == encoded_size(message)
    assert protobuf.decode(type(message), data) == message


@given(any_message, st.sampled_from([1, 20, protobuf_steps.PIECE_BYTES]))
def test_encoding_in_pieces_gives_the_same_bytes(message: Any, piece_bytes: int) -> None:
    data = protobuf.encode(message)
    sizes: dict[int, int] = {}
    with patch.object(protobuf_steps, "PIECE_BYTES", piece_bytes):
        assert measured(message, sizes)[1] == len(data)
        assert b"".join(protobuf_steps.encode_pieces(message, sizes)) == data


@given(any_message, st.integers(0, 1000))
def test_the_size_bound_is_never_too_low_and_knows_when_it_exceeds_a_limit(message: Any, limit: int) -> None:
    bound = size_bound(message, 10**9)
    assert bound >= len(protobuf.encode(message))
    assert min(size_bound(message, limit), limit + 1) == min(bound, limit + 1)


def test_the_size_bound_reads_nothing_beyond_its_limit() -> None:
    for kvs in ([None] * 1000, [KeyValue(value=b"v" * 2000), None]):
        assert size_bound(TxnResponse(responses=[ResponseOp(RangeResponse(kvs=kvs)), None]), 1000) > 1000


def test_an_item_that_a_list_has_several_times_is_encoded_each_time() -> None:
    one, other = ResponseOp(RangeResponse(count=1)), ResponseOp(RangeResponse(count=300))
    response = TxnResponse(responses=[one, one, other, one, other, other])
    assert protobuf.encode(response) == to_google(response).SerializeToString(deterministic=True)


def measured(message: Any, sizes: dict[int, int]) -> tuple[int, int]:
    """Return the number of steps that measuring a message takes, and its size."""
    steps = protobuf_steps.size_in_steps(message, sizes)
    for count in itertools.count(1):
        try:
            next(steps)
        except StopIteration as end:
            return count, end.value
    raise AssertionError


def test_large_message_is_measured_in_steps_and_encoded_lazily() -> None:
    response = RangeResponse(ResponseHeader(revision=3), [KeyValue(b"%d" % i, 1, 2) for i in range(10_001)])
    sizes: dict[int, int] = {}
    assert measured(response, sizes)[0] == 6
    pieces = protobuf_steps.encode_pieces(response, sizes)
    assert protobuf_steps.PIECE_BYTES <= len(next(pieces)) < 2 * protobuf_steps.PIECE_BYTES, (
        "each is a frame or two"
    )
    assert len(response.kvs) > 8_000
    assert len(list(pieces)) < 10
    assert response.kvs == []


@given(st.sampled_from(sorted(message_classes())), st.binary(max_size=60))
@example("TxnRequest", b"\x0a\x03\x12\x01\x61")
def test_random_bytes_are_decoded_as_by_google_or_rejected(name: str, data: bytes) -> None:
    cls, google = message_classes()[name], google_classes()[name]()
    try:
        message = protobuf.decode(cls, data)
    except InvalidRequest:
        return  # like Go's generated code, this codec rejects wrong wire types; Google's does not
    try:
        google.MergeFromString(data)
    except DecodeError:
        return  # only Google's rejects invalid UTF-8 and tags of more than 32 bits
    google.DiscardUnknownFields()
    assert protobuf.encode(message) == google.SerializeToString(deterministic=True)


@pytest.mark.parametrize(
    ("cls", "data", "text"),
    [
        (PutRequest, b"\x0a", "unexpected EOF"),
        (PutRequest, b"\x0a\x05ab", "unexpected EOF"),
        (PutRequest, b"\x0a" + b"\xff" * 11, "proto: integer overflow"),
        (PutRequest, b"\x08\x01", "proto: wrong wireType = 0 for field Key"),
        (PutRequest, b"\x22\x00", "proto: wrong wireType = 2 for field PrevKv"),
        (PutRequest, b"\x0c", "proto: PutRequest: wiretype end group for non-group"),
        (PutRequest, b"\x00", "proto: PutRequest: illegal tag 0 (wire type 0)"),
        (PutRequest, b"\x7f", "proto: illegal wireType 7"),
        (TxnRequest, b"\x0a\x02\x1a\x05", "unexpected EOF"),
    ],
)
def test_invalid_message_gets_gos_error_text(cls: type, data: bytes, text: str) -> None:
    with pytest.raises(InvalidRequest) as caught:
        protobuf.decode(cls, data)
    assert str(caught.value) == text


def test_unknown_fields_are_skipped() -> None:
    unknown = b"\xa0\x06\x05" + b"\xa1\x06" + b"8" * 8 + b"\xa2\x06\x01x" + b"\xa5\x06" + b"4" * 4
    group = b"\xa3\x06" + b"\x0a\x01x" + b"\xa4\x06"
    assert protobuf.decode(PutRequest, unknown + b"\x0a\x01a" + group) == PutRequest(b"a")


def test_repeated_numbers_may_be_packed_or_unpacked() -> None:
    assert protobuf.decode(WatchCreateRequest, b"\x28\x01\x2a\x02\x00\x01").filters == [1, 0, 1]


def test_last_oneof_member_wins_and_other_messages_are_merged() -> None:
    both = RequestOp(request_put=PutRequest(b"a")), RequestOp(request_txn=TxnRequest())
    assert protobuf.decode(RequestOp, b"".join(map(protobuf.encode, both))) == both[1]
    assert protobuf.decode(Compare, b"\x20\x05" + b"\x30\x07") == Compare(mod_revision=7)
    header = ResponseHeader(1, 2), ResponseHeader(revision=3)
    twice = b"".join(protobuf.encode(StatusResponse(one)) for one in header)
    assert protobuf.decode(StatusResponse, twice).header == ResponseHeader(1, 2, 3)


@pytest.mark.parametrize(
    ("begin", "part", "end"),
    [
        (b"", b"\x12\x00", b""),
        (b"", b"\x78\x00", b""),
        (b"\x7b", b"\x08\x00", b"\x7c"),
    ],
    ids=["messages", "unknown fields", "a group of them"],
)
def test_too_many_parts_are_refused(begin: bytes, part: bytes, end: bytes) -> None:
    protobuf.decode(TxnRequest, begin + part * (protobuf.MAX_PARTS - 2) + end)
    with pytest.raises(TooManyOps):
        protobuf.decode(TxnRequest, begin + part * (protobuf.MAX_PARTS + 1) + end)


def test_too_deep_messages_are_refused() -> None:
    txn = TxnRequest()
    for _ in range(protobuf.MAX_NESTING):
        txn = TxnRequest(success=[RequestOp(request_txn=txn)])
    with pytest.raises(InvalidRequest, match="max depth"):
        protobuf.decode(TxnRequest, protobuf.encode(txn))


def test_empty_sub_message_is_preserved() -> None:
    assert protobuf.decode(WatchRequest, b"\x1a\x00").progress_request is not None


def test_txn_with_many_small_responses_is_encoded_in_steps_too() -> None:
    def inner() -> TxnResponse:
        return TxnResponse(responses=[ResponseOp(RangeResponse(count=1)) for _ in range(60)])

    response = TxnResponse(responses=[ResponseOp(response_txn=inner()) for _ in range(60)])
    expected, sizes = protobuf.encode(response), dict[int, int]()
    steps = len(list(protobuf_steps.size_in_steps(response, sizes)))
    pieces = list(protobuf_steps.encode_pieces(response, sizes))
    assert b"".join(pieces) == expected
    assert steps >= 60 * 60 // protobuf_steps.STEP_MESSAGES
    assert len(pieces) > 1


@pytest.mark.parametrize(("count", "size", "min_steps"), [(16, 10_000, 0), (10_000, 10, 5)])
def test_large_range_in_a_nested_txn_is_encoded_lazily(count, size, min_steps) -> None:
    found = RangeResponse(kvs=[KeyValue(b"k", value=b"v" * size) for _ in range(count)])
    response = TxnResponse(responses=[ResponseOp(response_txn=TxnResponse(responses=[ResponseOp(found)]))])
    expected, sizes = protobuf.encode(response), dict[int, int]()
    assert len(list(protobuf_steps.size_in_steps(response, sizes))) >= min_steps
    pieces = protobuf_steps.encode_pieces(response, sizes)
    first = next(pieces)
    assert len(found.kvs) > count // 2
    encoded = [first, *pieces]
    assert b"".join(encoded) == expected and max(map(len, encoded)) < 2 * protobuf_steps.PIECE_BYTES


@pytest.mark.parametrize("size", [100, 450, 950])
def test_short_lists_in_a_txn_do_not_overfill_a_piece(size) -> None:
    ranges = [RangeResponse(kvs=[KeyValue(b"k", value=b"v" * size) for _ in range(16)]) for _ in range(12)]
    response, sizes = TxnResponse(responses=list(map(ResponseOp, ranges))), dict[int, int]()
    expected = protobuf.encode(response)
    measured(response, sizes)
    pieces = list(protobuf_steps.encode_pieces(response, sizes))
    assert b"".join(pieces) == expected and max(map(len, pieces)) < 1.25 * protobuf_steps.PIECE_BYTES


def test_numbers_and_lengths_around_each_power_of_two_match_googles() -> None:
    numbers = [2**bits + step for bits in range(63) for step in (-1, 0, 1)]
    pairs = [KeyValue(create_revision=number, lease=-number) for number in (*numbers, 2**63 - 1)]
    pairs += [KeyValue(value=b"v" * size) for size in numbers if size < 2**22]
    pairs += [KeyValue(version=number) for number in range(0, 2**17, 127)]
    response = RangeResponse(ResponseHeader(cluster_id=2**64 - 1), pairs)
    expected, sizes = to_google(response).SerializeToString(deterministic=True), dict[int, int]()
    assert protobuf.encode(response) == expected and protobuf.decode(RangeResponse, expected) == response
    assert measured(response, sizes)[1] == encoded_size(response) == len(expected)
    assert b"".join(protobuf_steps.encode_pieces(response, sizes)) == expected
