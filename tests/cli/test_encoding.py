"""Quoting, word splitting and the JSON encoding of keys and values."""

import os

import pytest

from raftkv.cli.encoding import bytes_from_json, bytes_to_json, quote, split_words, unquote


@pytest.mark.parametrize("data", [b"", b'a"b\\', b"\n\t\x00\x7f", "ä€😀\u2028".encode(), b"\xff\xc3"])
def test_quoting_and_json_encoding_round_trip(data: bytes) -> None:
    assert os.fsencode(unquote(quote(data))) == data
    assert bytes_from_json(bytes_to_json(data)) == data


def test_split_words_respects_quotes() -> None:
    assert split_words("put a  \"b c\\x41\" 'd \\n' e=f") == ["put", "a", "b cA", "d \\n", "e=f"]
    assert split_words("   ") == []


@pytest.mark.parametrize("value", [1, None, {"base64": 1}, {"base64": "!"}, {"base64": "", "x": 1}, ["a"]])
def test_bytes_from_json_rejects_other_values(value: object) -> None:
    with pytest.raises(ValueError):
        bytes_from_json(value)
