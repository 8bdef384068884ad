"""``/raftkv/v1/trace``: a member's trace events as they occur, sent as server-sent events."""

import asyncio
import json
from typing import Any

from aiohttp import web

from raftkv.server.api.debug.endpoints import error_response
from raftkv.server.api.http import replies, streams
from raftkv.server.api.http.cors import still_authorized
from raftkv.server.api.http.replies import Query
from raftkv.server.api.stream_scope import ClientGone
from raftkv.server.node.node import Node
from raftkv.server.runtime.event_bus import EventBus, Subscription, TimedEvent
from raftkv.trace import describe

MAX_QUEUED_EVENTS = 1000
"""Events queued for a slow client; beyond this the oldest are dropped."""

MAX_CLIENTS = 16

KEEPALIVE_SECONDS = 10.0
"""After this long without an event a comment is sent, which detects a disconnected client."""

ID_FIELDS = frozenset({"candidate", "cluster_id", "leader", "member_id", "peer", "source"})
"""Event fields that hold ids, which are sent as hexadecimal strings."""


class TraceEndpoint:
    """The trace endpoint of one member."""

    def __init__(self, node: Node, events: EventBus) -> None:
        self._node = node
        self._events = events

    async def __call__(self, request: web.BaseRequest, query: Query) -> web.StreamResponse:
        """Send events until the client disconnects or loses its permission.

        A slow client loses the oldest queued events, and receives a ``Lost`` event with their number.
        """
        if self._events.count >= MAX_CLIENTS:
            return error_response(
                429, f"too many trace clients: at most {MAX_CLIENTS} can follow this member"
            )
        woken = asyncio.Event()
        with self._events.subscribe(MAX_QUEUED_EVENTS, woken.set) as listener:
            reply = replies.event_stream()
            await reply.prepare(request)
            try:
                await streams.write_chunk(
                    request, reply.write, b": events of %s\n\n" % self._node.config.name.encode()
                )
                while (data := await self._next(listener, woken)) and still_authorized.get()():
                    await streams.write_chunk(request, reply.write, data)
            except ClientGone:
                streams.drop(request)
            return reply

    async def _next(self, listener: Subscription, woken: asyncio.Event) -> bytes:
        """Return the next encoded events, or a keepalive comment after ``KEEPALIVE_SECONDS``."""
        try:
            async with asyncio.timeout(KEEPALIVE_SECONDS):
                await woken.wait()
        except TimeoutError:
            return b":\n\n"
        woken.clear()
        lost, heard = listener.take()
        data = [_event("Lost", {"lost": lost})] if lost else []
        names = {member.id: member.name for member in self._node.machine.membership.members()}
        return b"".join([*data, *(_event(*_json_of(one, names)) for one in heard)])


def _json_of(heard: TimedEvent, names: dict[int, str]) -> tuple[str, dict[str, Any]]:
    """Return an event's type, and its fields together with a timestamp and a readable description."""
    fields = {
        name: f"{value:x}" if name in ID_FIELDS else value for name, value in heard.event._asdict().items()
    }
    text = describe(heard.event, lambda member: names.get(member) or f"{member:x}")
    kind = type(heard.event).__name__
    at = heard.at.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return kind, {"at": at, "event": kind, "text": text, **fields}


def _event(kind: str, data: dict[str, Any]) -> bytes:
    return f"event: {kind}\ndata: {json.dumps(data)}\n\n".encode()
