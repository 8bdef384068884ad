"""``raftkv export`` and ``raftkv import``: keys and values as JSON lines.

The reader is lenient, because people edit these files and write their own.
"""

import argparse
import json
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from io import BufferedReader
from itertools import chain
from pathlib import Path
from typing import IO, Any, NamedTuple

from raftkv.cli.connection import connect
from raftkv.cli.encoding import (
    bytes_from_json,
    bytes_to_json,
    format_lease_id,
    json_text,
    printable_text,
    to_base64,
)
from raftkv.cli.exits import Exit
from raftkv.cli.kv.ranges import pages
from raftkv.cli.output import Summary, print_result, print_stderr
from raftkv.client import SyncClient
from raftkv.client.keys import prefix_of
from raftkv.errors import ConfigError, RaftKvError
from raftkv.platform import console
from raftkv.text.files import LineReader, TextError
lazy from raftkv.lab.cluster.errors import command_hint
lazy from raftkv.server import file_kinds

FORMAT = "raftkv-export/1"

MAX_BATCH_BYTES = 512 * 1024
"""A batch is split before its values exceed this size. Base64 adds a third; members accept 1.5 MiB."""

MAX_NAMED_KEYS = 5
"""Differing keys that an import names; the rest are only counted."""


_EXAMPLE = 'each line must be like {"key": "a", "value": "b"}'
_FROM_ETCD = '{key: {base64: .key}, value: {base64: (.value // "")}, lease}'


# ---------------------------------------------------------------- export


def export_keys(arguments: argparse.Namespace) -> int:
    """Print the keys and values at one revision: a header line, then one line per key."""
    prefix = os.fsencode(arguments.prefix)
    found = pages(connect(arguments, slow=True), prefix_of(prefix), arguments.rev)
    first = next(found)
    head = {
        "format": FORMAT,
        "revision": first.revision,
        "prefix": bytes_to_json(prefix),
        "keys": first.total,
    }
    _print_line(head)
    for page in chain([first], found):
        for pair in page.pairs:
            lease = {"lease": format_lease_id(pair.lease)} if pair.lease else {}
            _print_line({"key": bytes_to_json(pair.key), "value": bytes_to_json(pair.value), **lease})
    return Exit.OK


def _print_line(value: dict[str, object]) -> None:
    sys.stdout.write(json_text(value) + "\n")


# ---------------------------------------------------------------- reading an export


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
    except ValueError, RecursionError:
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
    except ValueError, TypeError, OverflowError:
        raise _InvalidRecord('"keys" in the header must be a whole number') from None


def _is_from_etcd(record: dict[str, Any]) -> bool:
    """Return whether a record is a key-value pair in the JSON of etcdctl or of the HTTP API.

    The pairs of ``raftkv get -w json`` are text. They have a number as the revision, and a lease that is not.
    """
    revision = record.get("mod_revision", record.get("modRevision"))
    if revision is None or (isinstance(revision, int) and not isinstance(record.get("lease", 0), int)):
        return False
    try:
        bytes_from_json({"base64": record.get("key")})
        bytes_from_json({"base64": record.get("value", "")})
    except ValueError:
        return False  # someone has decoded it
    return True


def _item(record: dict[str, Any], line: int) -> Item:
    if _is_from_etcd(record):
        raise _InvalidRecord(
            "this is etcd's JSON, in which keys and values are base64; use `raftkv export`, which works "
            f"with etcd too, or convert the lines with jq -c '{_FROM_ETCD}'"
        )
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
        return bytes_from_json(value)
    except ValueError:
        if isinstance(value, str):
            cause = "has a \\u escape that is only half of a character"
        elif isinstance(value, dict) and list(value) == ["base64"]:
            cause = "is not valid Base64"
        else:
            cause = 'must be a string in double quotes, or {"base64": "..."}'
        raise _InvalidRecord(f'"{field}" {cause}') from None


# ---------------------------------------------------------------- import


@dataclass
class _Totals:
    """Key counts of an import. A ``different`` key is also ``unchanged``, or ``written`` with --overwrite."""

    written: int = 0
    unchanged: int = 0
    leased: int = 0
    different: int = 0
    examples: list[bytes] = field(default_factory=list)


def import_keys(arguments: argparse.Namespace) -> int:
    """Write the keys of an exported file. Existing keys are kept unless --overwrite is given."""
    client, prefix, totals = connect(arguments), os.fsencode(arguments.prefix), _Totals()
    name = "stdin" if arguments.file == "-" else arguments.file

    def wanted(lines: LineReader) -> Iterator[Item]:
        for item in read_items(lines, name):
            if item.key.startswith(prefix) and item.leased and not arguments.leased:
                totals.leased += 1
            elif item.key.startswith(prefix):
                yield item

    with ExitStack() as files:
        stream = _open(arguments.file, files)
        start = stream.peek() if isinstance(stream, BufferedReader) else b""
        lines = LineReader(stream)
        max_keys = max(1, arguments.max_txn_ops - 1)  # a nested txn counts as one more operation
        try:
            for batch in _batches(wanted(lines), max_keys):
                _write(client, batch, totals, name, overwrite=arguments.overwrite)
        except BadLine as error:
            if totals == _Totals() and (advice := _advice_for_other_file(start, arguments.file)):
                raise BadLine(f"{name}: {advice}") from None
            so_far = "; ".join(_summary(totals, overwrite=arguments.overwrite))
            raise BadLine(f"{error}. Before that: {so_far}") from None
    if totals.leased:
        keys = _counted(totals.leased, "key that belonged to a lease", "keys that belonged to leases")
        print_stderr(
            f"raftkv: left out {keys}; --leased keeps {'it' if totals.leased == 1 else 'them'} permanently"
        )
    counts = {count: getattr(totals, count) for count in ("written", "unchanged", "leased", "different")}
    print_result(Summary(_summary(totals, overwrite=arguments.overwrite), counts), arguments)
    return Exit.OK


def _advice_for_other_file(start: bytes, path: str) -> str:
    """Say what to do with a backup or an archive that begins with ``start``. Return "" for other files."""
    name = "FILE" if path == "-" else path
    if advice := file_kinds.unpacking_advice(start, name):
        return advice
    if file_kinds.is_backup(start):
        restore = command_hint(console.join(["up", "--restore", name]))
        return f"this is a backup, not an export; to make a local cluster from it: {restore}"
    return ""


def _open(path: str, files: ExitStack) -> IO[bytes]:
    if path == "-":
        if sys.stdin is None:
            raise ConfigError("stdin is closed; name the file to import")
        return sys.stdin.buffer
    try:
        return files.enter_context(Path(path).open("rb"))
    except OSError as error:
        raise BadLine(f"{path}: {error.strerror}") from None


def _counted(number: int, singular: str, plural: str) -> str:
    return f"{number} {singular if number == 1 else plural}"


def _summary(totals: _Totals, *, overwrite: bool) -> list[str]:
    written, unchanged = _counted(totals.written, "key", "keys"), _counted(totals.unchanged, "was", "were")
    lines = [f"{written} written, {unchanged} there already"]
    if totals.different:
        one = totals.different == 1
        names = ", ".join(map(printable_text, totals.examples)) + (
            ", ..." * (totals.different > MAX_NAMED_KEYS)
        )
        if overwrite:
            lines.append(f"{totals.different} differing {'key' if one else 'keys'} replaced: {names}")
        else:
            text = f"{'key differs' if one else 'keys differ'} from the store: {names}"
            lines.append(f"{totals.different} {text}; --overwrite replaces {'it' if one else 'them'}")
    return lines


def _batches(items: Iterator[Item], max_keys: int) -> Iterator[list[Item]]:
    """Group records into batches that fit one txn. The records before an invalid line are still yielded.

    A repeated key starts a new batch, so it is compared with the store however far apart its lines are.
    """
    batch: dict[bytes, Item] = {}
    size = 0
    try:
        for item in items:
            if (
                item.key in batch
                or len(batch) == max_keys
                or (batch and size + len(item.value) > MAX_BATCH_BYTES)
            ):
                yield list(batch.values())
                batch, size = {}, 0
            batch[item.key] = item
            size += len(item.value)
    except BadLine:
        yield list(batch.values())
        raise
    yield list(batch.values())


def _write(client: SyncClient, batch: list[Item], totals: _Totals, name: str, *, overwrite: bool) -> None:
    """Create the missing keys, compare the others, and replace those that differ if ``overwrite`` is set.

    These are separate requests because a value that is both compared and put would count twice against the
    request size limit.
    """
    try:
        existing = _failing(client, batch, create=True)
        different = _failing(client, existing, create=False)
        replaced = different if overwrite else []
        if replaced:
            client.write("/v3/kv/txn", {"success": [_put(item) for item in replaced]})
    except RaftKvError:
        first, last = min(item.line for item in batch), max(item.line for item in batch)
        place = f"line {first}" if first == last else f"lines {first} to {last}"
        written = _counted(totals.written, "key was", "keys were")
        print_stderr(f"raftkv: {name}, {place}: the import stopped here, after {written} written")
        raise
    totals.written += len(batch) - len(existing) + len(replaced)
    totals.unchanged += len(existing) - len(replaced)
    totals.different += len(different)
    totals.examples = [*totals.examples, *(item.key for item in different)][:MAX_NAMED_KEYS]


def _failing(client: SyncClient, items: list[Item], *, create: bool) -> list[Item]:
    """Create or compare each key in a nested txn of its own; return the items whose compare failed."""
    if not items:
        return []
    build, send = (_create, client.write) if create else (_compare, client.read)
    answer = send("/v3/kv/txn", {"success": [{"request_txn": build(item)} for item in items]})
    pairs = zip(items, answer.get("responses", []), strict=True)
    return [item for item, response in pairs if not response["response_txn"].get("succeeded")]


def _create(item: Item) -> dict[str, Any]:
    missing = {"result": "EQUAL", "target": "CREATE", "key": to_base64(item.key), "create_revision": "0"}
    return {"compare": [missing], "success": [_put(item)]}


def _compare(item: Item) -> dict[str, Any]:
    equal = {"result": "EQUAL", "target": "VALUE", "key": to_base64(item.key), "value": to_base64(item.value)}
    return {"compare": [equal]}


def _put(item: Item) -> dict[str, Any]:
    return {"request_put": {"key": to_base64(item.key), "value": to_base64(item.value)}}
