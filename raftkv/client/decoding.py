"""Decoding of response bodies and stream lines into schema messages. Does no I/O."""

from typing import Any

from raftkv.client.endpoint import Endpoint
from raftkv.client.errors import WrongAnswer
from raftkv.client.responses import OK, json_object, refusal
from raftkv.errors import InvalidRequest
from raftkv.schema import json_decode
from raftkv.schema.json_decode import decoder_of


def message[M](endpoint: Endpoint, status: int, raw: bytes, cls: type[M]) -> M:
    """Decode the response to a call. Raises Refused and WrongAnswer."""
    if status != OK:
        raise refusal(status, json_object(endpoint, status, raw))
    try:
        return json_decode.decode(cls, raw, max_parts=len(raw) + 1)
    except InvalidRequest as error:
        raise WrongAnswer(f"{endpoint.url}: {error}; is this a member of a cluster?", status) from None


def result_of[M](endpoint: Endpoint, line: bytes, cls: type[M]) -> M:
    """Decode one line of a stream. Raises Refused if it holds an error, and WrongAnswer."""
    # no message has a float: keep them as strings, which the decoder rejects
    answer = json_object(endpoint, OK, line, parse_float=str, parse_constant=str)
    if "error" in answer:
        raise refusal(OK, answer)
    if not isinstance(result := answer.get("result"), dict):
        raise WrongAnswer(f"{endpoint.url}: a stream line has no result", OK)
    return decoded(endpoint, result, cls)


def decoded[M](endpoint: Endpoint, answer: dict[str, Any], cls: type[M]) -> M:
    """Decode a parsed JSON object. Raises WrongAnswer."""
    try:
        read: M = decoder_of(cls)(answer, 0)  # type: ignore[arg-type]  # mypy: a class is hashable
    except InvalidRequest as error:
        raise WrongAnswer(f"{endpoint.url}: {error}", OK) from None
    return read


def only_result[M](endpoint: Endpoint, status: int, raw: bytes, cls: type[M]) -> M:
    """Decode a complete stream that holds one message. Raises Refused and WrongAnswer."""
    if status != OK:
        raise refusal(status, json_object(endpoint, status, raw))
    return result_of(endpoint, raw.partition(b"\n")[0], cls)
