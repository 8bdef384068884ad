"""Decoding of responses: the error formats of several etcd versions, and streams split at any byte."""

import json

import pytest

from raftkv.client import Committed, Endpoint, Found, Refused, Written, WrongAnswer
from raftkv.client.decoding import message, result_of
from raftkv.client.responses import Lines, json_object, refusal
from raftkv.schema.kv import PutResponse, RangeResponse

HERE = Endpoint("127.0.0.1", 1)
STREAM = b'{"result":{"count":"1"}}\n{"result":{"count":"2"}}\n\n{"error":{"grpc_code":14,"message":"m"}}'


@pytest.mark.parametrize(
    ("answer", "code", "text"),
    [
        ({"error": "m", "code": 5, "message": "m"}, 5, "m"),
        ({"code": 5, "message": "m"}, 5, "m"),
        ({"error": {"grpc_code": 14, "http_code": 503, "message": "m"}}, 14, "m"),
        ({"error": {"code": 14, "message": "m"}}, 14, "m"),
        ({"error": "m", "code": "odd", "message": "m"}, 2, "m"),
        ({}, 2, "{}"),
    ],
)
def test_every_error_format_is_decoded(answer: dict[str, object], code: int, text: str) -> None:
    error = refusal(503, answer)
    assert (error.status, error.code, str(error)) == (503, code, text)


def test_response_with_many_pairs_is_decoded() -> None:
    pairs = [{"key": "aw==", "version": "7"}] * 30_000
    reply = message(HERE, 200, json.dumps({"kvs": pairs, "count": "30000"}).encode(), RangeResponse)
    assert (reply.count, len(reply.kvs), reply.kvs[-1].version) == (30_000, 30_000, 7)


@pytest.mark.parametrize("raw", [b'{"header":7}', b"[]", b'{"header":', b'{"prev_kv":{"key":"?"}}'])
def test_malformed_response_is_rejected(raw: bytes) -> None:
    with pytest.raises(WrongAnswer):
        message(HERE, 200, raw, PutResponse)


@pytest.mark.parametrize(
    "line",
    [
        b"[]",
        b"{}",
        b'{"result":[]}',
        b'{"result":{"count":{}}}',
        b'{"result":{"count":1.5}}',
        b'{"result":{"count":NaN}}',
        b"<html>",
    ],
)
def test_malformed_stream_line_is_rejected(line: bytes) -> None:
    with pytest.raises(WrongAnswer):
        result_of(HERE, line, RangeResponse)


def test_error_in_a_stream_is_raised() -> None:
    with pytest.raises(Refused, match="m"):
        result_of(HERE, b'{"error":{"grpc_code":14,"message":"m"}}', RangeResponse)


def test_lines_do_not_depend_on_chunk_size() -> None:
    for step in range(1, len(STREAM) + 1):
        lines = Lines(HERE)
        chunks = [STREAM[start : start + step] for start in range(0, len(STREAM), step)]
        found = [line for chunk in chunks for line in lines.feed(chunk)] + list(lines.end())
        assert list(lines.end()) == []
        assert found == [line for line in STREAM.split(b"\n") if line], step


def test_truncated_line_is_not_delivered() -> None:
    whole = [line for line in STREAM.split(b"\n") if line]
    for cut in range(len(STREAM)):
        lines = Lines(HERE)
        found = [*lines.feed(STREAM[:cut]), *lines.end()]
        assert found == whole[: len(found)], cut


@pytest.mark.parametrize(
    ("status", "body", "shown"),
    [
        (400, b"CommonName will be ignored\n", "with the text 'CommonName will be ignored';"),
        (400, b"a\x1b[2J\nb", r"with the text 'a\x1b[2J\nb';"),
        (400, b"x" * 201, f"with the text '{'x' * 200}';"),
        (502, b"\n<html>", "without a JSON object;"),
        (200, b'{"value":"secret', "without a JSON object;"),
    ],
    ids=["plain", "control characters", "long", "html", "no error"],
)
def test_refusal_in_plain_text_is_quoted(status: int, body: bytes, shown: str) -> None:
    with pytest.raises(WrongAnswer) as raised:
        json_object(HERE, status, body)
    assert shown in str(raised.value)


def test_reads_of_a_transaction_leave_out_its_other_results() -> None:
    first, second = Found(5, [], 1, more=False), Found(5, [], 2, more=False)
    nested = Committed(5, succeeded=True, results=[first])
    done = Committed(5, succeeded=True, results=[Written(5, None), first, nested, second])
    assert done.reads == [first, second]
