"""The header decoder's shortcuts and caches give what a plain HPACK decoder gives."""

import hpack
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftkv.server.api.call_options import CallOptions, seconds_of
from raftkv.server.api.grpc.frames import Http2Error
from raftkv.server.api.grpc.headers import MAX_CACHED_CALLS, HeaderDecoder
from raftkv.server.api.grpc.stream import PreparedCall
from raftkv.server.api.limits import DEFAULT

FIELDS = [(":method", "POST"), (":path", "/etcdserverpb.KV/Range"), ("token", "alice")]


class Calls:
    """Counts how often a call is prepared. Starting a call returns its timeout and other headers."""

    def __init__(self):
        self.count = 0

    def __call__(self, headers):
        self.count += 1
        timeout = headers.pop("grpc-timeout", None)
        options = CallOptions(timeout and seconds_of(timeout), False, "", headers)
        return PreparedCall(lambda options, stream: (options.seconds, options.headers), options)


def test_calls_that_differ_only_in_their_timeout_are_prepared_once():
    calls, encoder = Calls(), hpack.Encoder()
    decoder = HeaderDecoder(calls, DEFAULT)
    for seconds in range(1, 300):  # enough to evict the other fields from the dynamic table
        block = encoder.encode([*FIELDS[:2], ("grpc-timeout", f"{seconds}S"), FIELDS[2]])
        assert decoder.read(block)(None) == (seconds, dict(FIELDS))
    assert calls.count == 1


def test_cached_call_lends_neither_its_token_nor_its_timeout():
    decoder, encoder = HeaderDecoder(Calls(), DEFAULT), hpack.Encoder()
    for number in range(3 * MAX_CACHED_CALLS):
        for token in ("alice", f"user{number}"):
            fields = [*FIELDS[:2], ("token", token)]
            assert decoder.read(encoder.encode([*fields, ("grpc-timeout", "5S")]))(None) == (5, dict(fields))
            assert decoder.read(encoder.encode(fields))(None) == (None, dict(fields))
    assert len(decoder._timed_calls) <= MAX_CACHED_CALLS


def test_call_with_very_many_fields_is_not_cached():
    decoder = HeaderDecoder(Calls(), DEFAULT)
    block = hpack.Encoder().encode([*FIELDS, ("grpc-timeout", "5S"), *[("", "")] * 2000])
    assert decoder.read(block)(None)[0] == 5
    assert not decoder._timed_calls


def test_table_entry_that_the_library_added_as_a_memoryview_is_decoded():
    """Versions 4.0 and 4.1 do that for a field without Huffman coding."""
    decoder = HeaderDecoder(lambda headers: headers.fields, DEFAULT)
    decoder._table.add(memoryview(b"token"), memoryview(b"alice"))
    assert decoder.read(b"\xbe") == [("token", "alice")]


PIECES = st.sampled_from(
    [
        b"\x82",
        b"\x83",
        b"\xbe",
        b"\xbf",
        b"\x80",
        b"\xff\x00",
        b"\x20",
        b"\x3f\x21",
        b"\x40\x01a\x01b",
        b"\x44\x01/",
    ]
)
BLOCKS = st.lists(PIECES | st.binary(max_size=2), max_size=8).map(b"".join)


@given(st.lists(BLOCKS, max_size=6))
@example([b"\x82\x20"])  # a size update after a field
@example([b"\x82" * 4, b"\x82" * 5])  # just below and above the limit
@example([b"\x82" * 4 + b"\x40\x01a\x01b"])  # above it only with both parts
def test_blocks_are_decoded_and_rejected_as_by_the_library(blocks):
    limit = 200
    plain = hpack.Decoder(max_header_list_size=limit)
    decoder = HeaderDecoder(lambda headers: headers.fields, DEFAULT._replace(header_bytes=limit))
    for block in blocks:
        try:
            fields = plain.decode(block, raw=True)
        except hpack.HPACKError:
            with pytest.raises(Http2Error):
                decoder.read(block)
            return
        assert decoder.read(block) == [tuple(text.decode(errors="replace") for text in one) for one in fields]
