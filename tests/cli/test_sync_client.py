"""The synchronous client that the subcommands use: when it retries, and what its errors mean."""

import json
from typing import Any

import pytest

from raftkv.client import Endpoint, OutcomeUnknown, Refused, SyncClient, Unreachable, WrongAnswer
from tests.cli.fake_member import closed_url

ANSWER = b'{"header":{"revision":"2"}}'


def refusal(message: str, code: int = 14) -> bytes:
    return json.dumps({"error": message, "code": code, "message": message}).encode()


def test_next_endpoint_is_tried_when_the_connection_fails(members: Any) -> None:
    member = members(200, ANSWER)
    assert SyncClient([closed_url(), member.url]).put(b"k", b"\xff") == {"header": {"revision": "2"}}
    assert member.requests == [("/v3/kv/put", {"key": "aw==", "value": "/w=="})]


def test_no_reachable_endpoint_raises_unreachable(members: Any) -> None:
    with pytest.raises(Unreachable):
        SyncClient([closed_url(), closed_url()]).put(b"k", b"v")


def test_write_that_was_sent_is_never_retried(members: Any) -> None:
    hangs_up, other = members(200, None), members(200, ANSWER)
    with pytest.raises(OutcomeUnknown):
        SyncClient([hangs_up.url, other.url]).put(b"k", b"v")
    assert len(hangs_up.requests) == 1
    assert other.requests == []


@pytest.mark.parametrize(
    "message", ["etcdserver: request timed out", "context deadline exceeded", "etcdserver: leader changed"]
)
def test_server_timeout_makes_the_outcome_of_a_write_unknown(members: Any, message: str) -> None:
    member = members(503, refusal(message))
    with pytest.raises(OutcomeUnknown, match="the write may have happened"):
        SyncClient([member.url]).put(b"k", b"v")


def test_refused_write_is_a_definite_failure(members: Any) -> None:
    member, other = members(400, refusal("etcdserver: key is not provided", 3)), members(200, ANSWER)
    with pytest.raises(Refused, match="key is not provided") as raised:
        SyncClient([member.url, other.url]).put(b"", b"v")
    assert (raised.value.status, raised.value.code) == (400, 3)
    assert other.requests == []


@pytest.mark.parametrize("body", [b"<html>", b"[]", b"", b"[" * 100_000])
def test_response_that_is_not_a_json_object_is_rejected(members: Any, body: bytes) -> None:
    with pytest.raises(WrongAnswer, match="is this a member of a cluster"):
        SyncClient([members(200, body).url]).status()


def test_get_distinguishes_a_missing_key_from_an_empty_value(members: Any) -> None:
    assert SyncClient([members(200, ANSWER).url]).get(b"k") is None
    assert SyncClient([members(200, b'{"kvs":[{"key":"aw=="}]}').url]).get(b"k") == b""


@pytest.mark.parametrize("url", ["", "host", "http://host", "ftp://host:1", "http://host:x", "http://:1"])
def test_url_without_host_and_port_is_rejected(url: str) -> None:
    with pytest.raises(ValueError):
        SyncClient([url])
    with pytest.raises(ValueError):
        SyncClient([])


@pytest.mark.parametrize("url", ["http://[::1]:80", "http://host:1"])
def test_endpoint_url_round_trips(url: str) -> None:
    assert Endpoint.parse(url).url == url
