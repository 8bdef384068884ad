"""Maelstrom's message format and error codes."""

import json
from typing import Any, NamedTuple

from raftkv.errors import RaftKvError
from raftkv.lab.checkers.formats.history_jsonl import json_error, reject_constant

KEY_DOES_NOT_EXIST, PRECONDITION_FAILED = 20, 22

DEFINITE_ERRORS = frozenset({1, 10, 11, 12, 14, KEY_DOES_NOT_EXIST, 21, PRECONDITION_FAILED, 30})
"""Codes that promise that the request had no effect. All others, such as 0 and 13, are indeterminate."""

SERVICES = frozenset({"lin-kv", "seq-kv", "lww-kv", "lin-tso"})
"""The addresses of Maelstrom's built-in services."""

MAX_EXCERPT_BYTES = 300
"""Reports show only this much of a line."""

Body = dict[str, Any]


class ProtocolError(RaftKvError):
    """A line breaks the protocol. The text continues a sentence that starts with the node's name."""


class Message(NamedTuple):
    """A parsed line. ``src`` is a client, not the sender, if a node passes a request on unchanged."""

    src: str
    dest: str
    body: Body
    line: bytes
    has_id: bool = False


def encode(src: str, dest: str, body: Body) -> Message:
    """Return a message from the harness."""
    return Message(src, dest, body, json.dumps({"src": src, "dest": dest, "body": body}).encode())


def parse(line: bytes) -> Message:
    """Parse a line of a node's stdout. Raises ``ProtocolError``."""
    advice = "stdout is for messages only, one per line, so log to stderr"
    try:
        fields = json.loads(line.decode(), parse_constant=reject_constant)
    except UnicodeDecodeError:
        raise ProtocolError(f"printed a line that is not UTF-8; {advice}") from None
    except (ValueError, RecursionError) as error:
        if _has_second_message(error):
            raise ProtocolError(
                "printed two messages on one line; write each message together with its newline, and under "
                "a lock if the node has threads"
            ) from None
        raise ProtocolError(f"printed {json_error(error)}; {advice}") from None
    if not isinstance(fields, dict):
        raise ProtocolError(f"printed a line that is not a JSON object; {advice}")
    for name, kind, noun in (("src", str, "string"), ("dest", str, "string"), ("body", dict, "object")):
        if not isinstance(fields.get(name), kind):
            raise ProtocolError(f'printed a message without the {noun} "{name}"')
    return Message(fields["src"], fields["dest"], fields["body"], line, "id" in fields)


def _has_second_message(error: Exception) -> bool:
    """Return whether the JSON decoder has stopped at an object that follows a complete object."""
    if not isinstance(error, json.JSONDecodeError) or error.msg != "Extra data":
        return False
    return error.doc.lstrip().startswith("{") and error.doc.startswith('{"', error.pos)


def check_reply(request: Body, reply: Body) -> None:
    """Raise ``ProtocolError`` unless ``reply`` is an error or the response that ``request`` calls for."""
    kind = request["type"]
    if reply.get("type") == "error":
        return
    if reply.get("type") != f"{kind}_ok":
        raise ProtocolError(f'answered {kind} with a "type" other than {kind}_ok or error')
    result_field = {"read": "value", "echo": "echo", "txn": "txn"}.get(kind)
    if result_field is not None and result_field not in reply:
        raise ProtocolError(f'sent {kind}_ok without "{result_field}"')
    if kind == "txn" and _without_reads(reply["txn"]) != request["txn"]:
        raise ProtocolError(f"sent txn_ok with other steps than {json.dumps(request['txn'])}")


def _without_reads(steps: Any) -> Any:
    """Return a transaction's steps as they were requested, with null in each read, or None if malformed."""
    if not isinstance(steps, list) or not all(isinstance(step, list) and len(step) == 3 for step in steps):
        return None
    return [[f, key, None if f == "r" else value] for f, key, value in steps]


def excerpt(line: bytes | bytearray) -> str:
    """Return the start of a line as text that is safe to print on a terminal."""
    text = printable(line[:MAX_EXCERPT_BYTES].strip())
    return f"{text}..." if len(line) > MAX_EXCERPT_BYTES else text


def printable(data: bytes | bytearray) -> str:
    """Decode a node's output, escaping invalid bytes and all control characters but newline and tab."""
    text = data.decode(errors="backslashreplace")
    return "".join(one if one.isprintable() or one in "\n\t" else ascii(one)[1:-1] for one in text)
