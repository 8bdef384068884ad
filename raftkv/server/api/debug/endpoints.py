"""Read-only debug endpoints under ``/raftkv/v1/``: a member's counters, Raft status, log and snapshots."""

import asyncio
import json
from functools import partial
from typing import Any

from aiohttp import web

from raftkv.server.api.http import replies, streams
from raftkv.server.api.http.replies import EndpointHandler, Query
from raftkv.server.api.stream_scope import ClientGone
from raftkv.server.node.display_json import configuration_json, described_entry, ids, member_json
from raftkv.server.node.node import Node
from raftkv.server.node.snapshots.retention import MIN_SNAPSHOT_BYTES
from raftkv.server.storage.snapshot_format import SnapshotRef

PREFIX = "/raftkv/v1/"

DEFAULT_ENTRIES = 100
MAX_ENTRIES = 1000
MAX_ENTRY_BYTES = 256 * 1024
"""Bytes of entry data per response; the rest is left for the next request. One entry is always included."""

ENTRIES_PER_ITERATION = 50
"""Entries decoded before yielding to the event loop: 1 to 2 ms, unless they are large."""

READ_BYTES = 256 * 1024

MAX_DOWNLOADS = 4
"""Concurrent snapshot downloads; more get status 429."""


class DebugEndpoints:
    """The debug endpoints of one member."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._downloads = 0
        self.routes: dict[str, EndpointHandler] = {
            f"{PREFIX}counters": self.counters,
            f"{PREFIX}status": self.status,
            f"{PREFIX}log": self.log,
            f"{PREFIX}snapshots": self.snapshots,
            f"{PREFIX}snapshot": self.snapshot,
        }

    async def counters(self, request: web.BaseRequest, query: Query) -> web.Response:
        """Return the member's counters since it started: WAL batches, fsyncs, indexes, step durations."""
        return json_response(self._node.counters())

    async def status(self, request: web.BaseRequest, query: Query) -> web.Response:
        """Return the member's Raft state and its view of its peers."""
        status, store = self._node.status(), self._node.machine.store
        return json_response(
            {
                "member_id": f"{status.node_id:x}",
                "cluster_id": f"{self._node.cluster_id:x}",
                "name": self._node.config.name,
                "role": status.role.value,
                "term": status.term,
                "vote": f"{status.vote:x}",
                "leader": f"{status.leader:x}",
                "transferee": f"{status.transferee:x}",
                "durable": {
                    "term": status.durable_term,
                    "vote": f"{status.durable_vote:x}",
                    "index": status.durable_index,
                },
                **self._indexes(),
                "configuration": {
                    "index": status.configuration_index,
                    **configuration_json(status.configuration),
                },
                "members": [member_json(member) for member in self._node.machine.membership.members()],
                "connected": self._connected(),
                "peers": {f"{peer:x}": known._asdict() for peer, known in status.peers.items()},
                "store": {
                    "revision": store.revision,
                    "compact_revision": store.compact_revision,
                    "keys": store.live_keys,
                    "bytes": store.size_bytes,
                    "bytes_in_use": store.size_in_use_bytes,
                },
            }
        )

    def _connected(self) -> list[str]:
        """Return the ids of the peers that this member is connected to."""
        others = (member.id for member in self._node.members() if member.id != self._node.member_id)
        return ids(member for member in others if self._node.connected_for(member) is not None)

    def _indexes(self) -> dict[str, int]:
        """Return the log's bounds, and its snapshot, applied, commit and durable indexes."""
        status = self._node.status()
        return {
            "snapshot_index": status.snapshot.index if status.snapshot is not None else 0,
            "first_index": status.log.first_index,
            "applied_index": self._node.applied_index,
            "commit_index": status.commit_index,
            "durable_index": status.durable_index,
            "last_index": status.log.last_index,
        }

    async def log(self, request: web.BaseRequest, query: Query) -> web.Response:
        """Return the in-memory log entries with indexes ``?from=`` to ``?to=``, inclusive.

        A response holds at most ``?limit=`` entries and about 256 KiB of data; the default is the newest 100.
        ``next`` is the index to continue from, or 0 at the end of the requested range.
        """
        try:
            low, high, limit = (_number(query, name) for name in ("from", "to", "limit"))
        except ValueError as error:
            return error_response(400, str(error))
        indexes = self._indexes()
        limit = min(limit or DEFAULT_ENTRIES, MAX_ENTRIES)
        high = min(high or indexes["last_index"], indexes["last_index"])
        low = max(low or high - limit + 1, indexes["first_index"])
        log = self._node.status().log
        entries = log.slice(low, min(high, low + limit - 1), MAX_ENTRY_BYTES) if low <= high else []
        name_of = partial(member_name, self._node)
        shown = []
        for number, entry in enumerate(entries, 1):
            shown.append(described_entry(entry, name_of) | _entry_progress(entry.index, indexes))
            if number % ENTRIES_PER_ITERATION == 0:
                await asyncio.sleep(0)
        following = entries[-1].index + 1 if entries else 0
        return json_response({**indexes, "entries": shown, "next": following if following <= high else 0})

    async def snapshots(self, request: web.BaseRequest, query: Query) -> web.Response:
        """List the snapshots that are registered in the WAL, oldest first."""
        return json_response({"snapshots": [_snapshot_json(ref) for ref in self._node.snapshots()]})

    async def snapshot(self, request: web.BaseRequest, query: Query) -> web.StreamResponse:
        """Send the file of the snapshot at ``?index=``, by default the newest one."""
        try:
            index = _number(query, "index")
        except ValueError as error:
            return error_response(400, str(error))
        found = [ref for ref in self._node.snapshots() if index in (0, ref.snapshot.index)]
        if not self._node.snapshots():
            count = self._node.config.snapshot_count
            return error_response(
                404,
                f"this member has no snapshot yet. It takes one after about {count} "
                f"entries (--snapshot-count) or {MIN_SNAPSHOT_BYTES >> 20} MiB of log. "
                "For a backup of its current state, POST to /v3/maintenance/snapshot",
            )
        if not found:
            return error_response(404, f"this member has no such snapshot; {PREFIX}snapshots lists them")
        if self._downloads >= MAX_DOWNLOADS:
            return error_response(
                429, f"too many snapshot downloads: at most {MAX_DOWNLOADS} can run at a time"
            )
        self._downloads += 1
        try:
            return await self._send(request, found[-1])
        finally:
            self._downloads -= 1

    async def _send(self, request: web.BaseRequest, ref: SnapshotRef) -> web.StreamResponse:
        async with self._node.open_snapshot(ref) as file:
            index, term, _ = ref.snapshot
            reply = replies.download(ref.size, f"{index:016x}-{term:016x}.snap")
            await reply.prepare(request)
            sent = 0
            try:
                while sent < ref.size:
                    piece = await file.read(sent, READ_BYTES)
                    if not piece:  # the file has shrunk; abort, so that the download does not look complete
                        raise ClientGone
                    await streams.write_chunk(request, reply.write, piece)
                    sent += len(piece)
            except ClientGone:
                streams.drop(request)
            return reply


def member_name(node: Node, member: int) -> str:
    """Return a member's name as this node knows it, or else its id in hexadecimal; "" for id 0."""
    if member == node.member_id:
        return node.config.name
    for one in node.machine.membership.members():
        if one.id == member and one.name:
            return one.name
    return f"{member:x}" if member else ""


def json_response(value: Any, status: int = 200) -> web.Response:
    """Return a JSON response."""
    return replies.json(json.dumps(value).encode(), status)


def error_response(status: int, reason: str) -> web.Response:
    """Return a JSON error response."""
    return json_response({"error": reason}, status)


def _number(query: Query, name: str) -> int:
    """Return an integer query parameter, or 0 if it is absent. Raises ValueError."""
    text = query.get(name, ("",))[-1]
    if not text:
        return 0
    if not (text.isascii() and text.isdigit() and len(text) < 20):
        raise ValueError(f"{name}: {text[:40]!r} is not a number")
    return int(text)


def _entry_progress(index: int, indexes: dict[str, int]) -> dict[str, bool]:
    """Return whether an entry is durable, committed and applied on this member."""
    return {
        "durable": index <= indexes["durable_index"],
        "committed": index <= indexes["commit_index"],
        "applied": index <= indexes["applied_index"],
    }


def _snapshot_json(ref: SnapshotRef) -> dict[str, Any]:
    index, term, configuration = ref.snapshot
    return {
        "index": index,
        "term": term,
        "bytes": ref.size,
        "checksum": ref.checksum.hex(),
        "configuration": configuration_json(configuration),
    }
