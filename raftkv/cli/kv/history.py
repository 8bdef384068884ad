"""``raftkv history KEY`` and ``raftkv diff``: read past revisions that have not been compacted."""

import argparse
import os
import time
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from raftkv.cli.connection import connect
from raftkv.cli.encoding import Field, KeyValue, bytes_to_json, printable_text, quote, revision_of, to_base64
from raftkv.cli.exits import Exit
from raftkv.cli.kv.ranges import pairs_in
from raftkv.cli.kv.watch import Event
from raftkv.cli.output import Table, print_result, print_stderr
from raftkv.client import Compacted, SyncClient
from raftkv.client.keys import EVERYTHING, prefix_of
from raftkv.client.sync_streams import watch


class HistoryPrinter:
    """Printer for the changes to one key, oldest first."""

    def __init__(self, key: bytes, changes: list[Event]) -> None:
        self._key = key
        self._changes = changes

    def simple(self) -> Iterable[bytes]:
        for change in self._changes:
            yield f"revision {change.pair.mod_revision}: {_value(change)}".encode()

    def fields(self) -> Iterable[Field]:
        for change in self._changes:
            yield "Type", change.type
            yield from change.pair.fields()

    def as_json(self) -> dict[str, object]:
        return {"key": bytes_to_json(self._key), "changes": [change.as_json() for change in self._changes]}

    def table(self) -> Table:
        rows = [(one.pair.mod_revision, one.pair.version or None, _value(one)) for one in self._changes]
        return Table(("REVISION", "VERSION", "VALUE"), rows)


def _value(change: Event) -> str:
    return "deleted" if change.type == "DELETE" else printable_text(change.pair.value)


def history(arguments: argparse.Namespace) -> int:
    """Print every value that a key had, with its revision."""
    client, key_request = connect(arguments), {"key": to_base64(os.fsencode(arguments.key))}
    oldest = _oldest(client, key_request)
    changes = _changes(client, key_request, oldest)
    if oldest > 1:
        print_stderr(f"raftkv: the history before revision {oldest} has been compacted")
    last = changes[-arguments.limit :] if arguments.limit else changes
    print_result(HistoryPrinter(os.fsencode(arguments.key), last), arguments)
    if not changes:
        print_stderr(f"raftkv: there was no key {arguments.key!r}")
    return Exit.OK if changes else Exit.NOT_FOUND


def _oldest(client: SyncClient, key_request: dict[str, Any]) -> int:
    """Return the oldest available revision, which the server reports when it cancels a watch as compacted."""
    try:
        client.read("/v3/kv/range", {**key_request, "revision": 1})
    except Compacted:
        try:
            for _ in watch(client, {**key_request, "start_revision": 1}, time.sleep):
                continue
        except Compacted as error:
            return error.revision
    return 1


def _changes(client: SyncClient, key_request: dict[str, Any], oldest: int) -> list[Event]:
    """Return a key's state at revision ``oldest``, followed by all later changes.

    A watch does not signal that it has caught up, so this stops at a change that is known to exist. That is
    the key's own last change, or for a deleted key, which has no revision, the last change to any key.
    """
    now = client.read("/v3/kv/range", key_request)
    last, request = revision_of(now), {"key": to_base64(b"\0"), "range_end": to_base64(EVERYTHING)}
    if now.get("kvs"):
        last, request = int(now["kvs"][0]["mod_revision"]), key_request
    then = client.read("/v3/kv/range", {**key_request, "revision": oldest}) if last >= oldest else now
    changes = [Event({"kv": raw}) for raw in then.get("kvs", [])]
    if last <= oldest:
        return changes
    for reply in watch(client, {**request, "start_revision": oldest + 1}, time.sleep):
        events = reply.get("events", [])
        changes += [Event(raw) for raw in events if raw["kv"]["key"] == key_request["key"]]
        if events and int(events[-1]["kv"]["mod_revision"]) >= last:
            break
    return [change for change in changes if change.pair.mod_revision <= last]


class Difference(NamedTuple):
    """A key's state at two revisions. A side is None if the key did not exist then."""

    before: KeyValue | None
    after: KeyValue | None

    @property
    def key(self) -> bytes:
        """The key, taken from whichever side exists."""
        return (self.before or self.after or _NOTHING).key


_NOTHING = KeyValue(b"", b"", 0, 0, 0, 0)


class DiffPrinter:
    """Printer for the keys that differ between two revisions."""

    def __init__(self, revisions: tuple[int, int], found: list[Difference]) -> None:
        self._revisions = revisions
        self._found = found

    def simple(self) -> Iterable[bytes]:
        """See ``Answer``. The lines resemble those of ``diff -u``."""
        if self._found:
            yield from (
                f"{sign} revision {n}".encode()
                for sign, n in zip(("---", "+++"), self._revisions, strict=True)
            )
        for one in self._found:
            for sign, pair in (("-", one.before), ("+", one.after)):
                if pair is not None:
                    yield f"{sign}{printable_text(pair.key)}: {printable_text(pair.value)}".encode()

    def fields(self) -> Iterable[Field]:
        for one in self._found:
            yield "Key", quote(one.key)
            for name, pair in (("Before", one.before), ("After", one.after)):
                if pair is not None:
                    yield name, quote(pair.value)

    def as_json(self) -> dict[str, object]:
        changes = [
            {
                "key": bytes_to_json(one.key),
                "before": bytes_to_json(one.before.value) if one.before else None,
                "after": bytes_to_json(one.after.value) if one.after else None,
            }
            for one in self._found
        ]
        return {"from": self._revisions[0], "to": self._revisions[1], "changes": changes}

    def table(self) -> Table:
        rows: list[Any] = [
            (printable_text(one.key), *(printable_text(pair.value) if pair else None for pair in one))
            for one in self._found
        ]
        return Table(("KEY", *(f"REVISION {number}" for number in self._revisions)), rows)


def diff(arguments: argparse.Namespace) -> int:
    """Print the keys whose values differ between two revisions."""
    client, bounds = connect(arguments), prefix_of(os.fsencode(arguments.prefix))
    now = arguments.until or revision_of(client.read("/v3/kv/range", {"key": to_base64(b"\0")}))
    sides = pairs_in(client, bounds, arguments.since), pairs_in(client, bounds, now)
    found = [one for one in _merged(*sides) if _is_changed(one)]
    print_result(DiffPrinter((arguments.since, now), found), arguments)
    return Exit.OK


def _is_changed(one: Difference) -> bool:
    return one.before is None or one.after is None or one.before.value != one.after.value


def _merged(before: Iterator[KeyValue], after: Iterator[KeyValue]) -> Iterator[Difference]:
    """Merge two streams that are sorted by key, pairing equal keys."""
    left, right = next(before, None), next(after, None)
    while left is not None or right is not None:
        if right is None or (left is not None and left.key < right.key):
            yield Difference(left, None)
            left = next(before, None)
        elif left is None or right.key < left.key:
            yield Difference(None, right)
            right = next(after, None)
        else:
            yield Difference(left, right)
            left, right = next(before, None), next(after, None)
