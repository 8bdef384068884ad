"""What members answer, read: messages, and lines of a stream. No input or output."""

import json
from collections.abc import Iterator
from typing import TypeVar

from raftkv.client.answers import MAX_REPLY, OK, json_object, refusal
from raftkv.client.endpoint import Endpoint
from raftkv.client.outcome import WrongAnswer
from raftkv.errors import InvalidRequest
from raftkv.schema import json_decode
from raftkv.schema.json_decode import decoder_of

M = TypeVar("M")


def message(endpoint: Endpoint, status: int, raw: bytes, cls: type[M]) -> M:
    """Read the reply of a call. Raises Refused and WrongAnswer."""
    if status != OK:
        raise refusal(status, json_object(endpoint, status, raw))
    try:
        return json_decode.decode(cls, raw, max_parts=len(raw) + 1)
    except InvalidRequest as error:
        raise WrongAnswer(f"{endpoint.url}: {error}; is this a member of a cluster?", status) from None


def result_of(endpoint: Endpoint, line: bytes, cls: type[M]) -> M:
    """Read one line of a stream. Raises Refused for an error in it, and WrongAnswer."""
    # no message has a number with a point: as a text it is refused like others
    answer = json_object(endpoint, OK, line, parse_float=str, parse_constant=str)
    if "error" in answer:
        raise refusal(OK, answer)
    result = answer.get("result")
    try:
        if isinstance(result, dict):
            read: M = decoder_of(cls)(result, 0)  # type: ignore[arg-type]  # mypy: a class is hashable
            return read
    except InvalidRequest as error:
        raise WrongAnswer(f"{endpoint.url}: {error}", OK) from None
    raise WrongAnswer(f"{endpoint.url}: a line of a stream without a result", OK)


def only_result(endpoint: Endpoint, status: int, raw: bytes, cls: type[M]) -> M:
    """Read a stream of one message that came as a whole. Raises Refused and WrongAnswer."""
    if status != OK:
        raise refusal(status, json_object(endpoint, status, raw))
    return result_of(endpoint, raw.partition(b"\n")[0], cls)


class Lines:
    """Bytes as they come, cut into lines. A line that is not whole yet is kept back."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._parts: list[bytes] = []
        self._size = 0

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Take bytes and yield the lines that they complete. Raises WrongAnswer for one without an end."""
        *whole, rest = data.split(b"\n")
        for end in whole:
            line = b"".join([*self._parts, end])
            self._parts, self._size = [], 0
            if line.strip():
                yield line
        self._parts.append(rest)
        self._size += len(rest)
        if self._size > MAX_REPLY:
            raise WrongAnswer(f"{self._endpoint.url}: a line of more than {MAX_REPLY} bytes", OK)

    def end(self) -> Iterator[bytes]:
        """Yield what stands behind the last line's end, if it is one whole object: etcd's errors are."""
        rest, self._parts = b"".join(self._parts), []
        try:
            json.loads(rest)
        except (ValueError, RecursionError):
            return
        yield rest
