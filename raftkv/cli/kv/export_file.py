"""Reader for the JSON lines of ``raftkv export``, which people may have edited or written themselves."""

import json
from collections.abc import Iterator
from typing import Any, NamedTuple

from raftkv.cli.kv.pairs import bytes_of
from raftkv.errors import ConfigError, RaftKvError
from raftkv.text import LineReader, TextError

FORMAT = "raftkv-export/1"

_EXAMPLE = 'each line must be like {"key": "a", "value": "b"}'


class BadLine(RaftKvError):
    """An export file has an invalid line or is truncated."""


class Item(NamedTuple):
    """One key-value record of an export file, with its line number."""

    line: int
    key: bytes
    value: bytes
    leased: bool


class _InvalidRecord(Exception):
    """A line is neither a header nor a key; the message is the cause."""


def read_items(lines: LineReader, name: str) -> Iterator[Item]:
    """Yield the records of the export file ``name``. Raises BadLine, or ConfigError for another format.

    A header states the minimum number of keys before the next header or the end of the file. Fewer keys mean
    that the export was truncated; more mean that lines were added.
    """
    promised, count, header_line, empty = 0, 0, 0, True
    try:
        for line in lines:
            if not line.strip() or line.lstrip().startswith(("#", "//")):
                continue
            record, empty = _record(line), False
            if not _is_header(record, first=lines.number == 1):
                count += 1
                yield _item(record, lines.number)
                continue
            if count < promised:
                break
            if record["format"] != FORMAT:
                raise ConfigError(f"{name}, line {lines.number}: the format is not {FORMAT}")
            promised, count, header_line = _key_count(record), 0, lines.number
    except TextError as error:
        raise BadLine(f"{name}, {error}") from None
    except _InvalidRecord as error:
        raise BadLine(f"{name}, line {lines.number}: {error}") from None
    if empty:
        raise BadLine(f"{name} is empty; {_EXAMPLE}")
    if count < promised:
        raise BadLine(
            f"{name}, line {lines.number}: the file ends after {count} of {promised} keys, so the export is "
            f"truncated (if you removed keys on purpose, remove the header in line {header_line} too)"
        )


def _record(line: str) -> dict[str, Any]:
    try:
        record = json.loads(line.rstrip(" \t,"))
    except json.JSONDecodeError as error:
        if line.lstrip().startswith('{"') and not line.rstrip(" \t,").endswith("}"):
            raise _InvalidRecord("the line is incomplete, so the file may be truncated") from None
        if line.lstrip().startswith("["):
            raise _InvalidRecord(
                "this is a JSON array, not JSON lines; convert it with jq -c '.[]'"
            ) from None
        raise _InvalidRecord(f"invalid JSON at column {error.colno}; {_EXAMPLE}") from None
    except (ValueError, RecursionError):
        raise _InvalidRecord(f"the JSON is nested too deeply or has a huge number; {_EXAMPLE}") from None
    if not isinstance(record, dict):
        raise _InvalidRecord(f"this is not a JSON object; {_EXAMPLE}")
    if "key" in record and "value" in record:
        return record
    return {field.lower(): value for field, value in record.items()} | record


def _is_header(record: dict[str, Any], *, first: bool) -> bool:
    return "format" in record and ("key" not in record or (first and record["format"] == FORMAT))


def _key_count(header: dict[str, Any]) -> int:
    try:
        return int(header.get("keys", 0))
    except (ValueError, TypeError, OverflowError):
        raise _InvalidRecord('"keys" in the header must be a whole number') from None


def _item(record: dict[str, Any], line: int) -> Item:
    key = _field(record, "key")
    if not key:
        raise _InvalidRecord("the key is empty")
    lease = record.get("lease")  # as in etcd's API, id 0 means no lease
    leased = bool(lease.strip("0 ") if isinstance(lease, str) else lease)
    return Item(line, key, _field(record, "value"), leased)


def _field(record: dict[str, Any], field: str) -> bytes:
    if field not in record:
        raise _InvalidRecord(f'"{field}" is missing; {_EXAMPLE}')
    value = record[field]
    try:
        return bytes_of(value)
    except ValueError:
        if isinstance(value, str):
            cause = "has a \\u escape that is only half of a character"
        elif isinstance(value, dict) and list(value) == ["base64"]:
            cause = "is not valid Base64"
        else:
            cause = 'must be a string in double quotes, or {"base64": "..."}'
        raise _InvalidRecord(f'"{field}" {cause}') from None
