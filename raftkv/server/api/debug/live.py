"""``/raftkv/v1/live`` and the live page at ``/``, which draws the cluster from that stream.

The stream consists of server-sent events, at most ten a second. Each is a frame: a JSON object with the
changes in one member since the previous frame. A new viewer first receives the full state. A frame is built
once however many viewers there are, and no work is done without viewers.

::

    {"t": 5123.25,                              seconds, on a clock shared by the members of one machine
     "about": {"name": "n1", ...},              see ``LiveFrames.about``
     "set": {"role": "leader", ...},            as in the steps of a ``raftkv.viewer`` document
     "entries": [[17, 3, "command", "put k v"]],        index, term, kind, text
     "events": [{"t": 5123.2, "text": "became leader in term 3", "weight": 2, "set": {...}, "rule": "..."}],
     "messages": [[5123.2, true, "n2", "AppendEntries", "term 3, ...", 1]],
     "skipped": 12}

Every key but ``t`` is omitted when nothing has changed. A message consists of its time, whether it was sent
(or received), the peer's name, its type, text and weight. A frame holds only its first messages and its
newest entries; ``skipped`` counts the messages left out. The event for an injected fault also has ``fault``,
with the fault's place, its description and, for a link, its ``ends``. The first frame has such an event for
each fault that is in effect.
"""

import asyncio
import json
import re
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from aiohttp import web

import raftkv
from raftkv.raft import Message
from raftkv.server.api.debug.endpoints import error_response, member_name
from raftkv.server.api.debug.message_tap import MessageTap
from raftkv.server.api.http import replies, streams
from raftkv.server.api.http.cors import still_authorized
from raftkv.server.api.http.replies import Query
from raftkv.server.api.stream_scope import ClientGone
from raftkv.server.node.display import (
    MessageWeights,
    entry_row,
    event_rule,
    event_state,
    event_weight,
    message_text,
    message_weight,
    state_of,
)
from raftkv.server.node.node import Node
from raftkv.server.runtime.event_bus import EventBus
from raftkv.trace import Event, FaultSet, describe
from raftkv.viewer import LivePageText, live_page

MAX_EVENTS = 200
MAX_MESSAGES = 20
"""Routine messages per frame; more are skipped, since a busy leader sends thousands a second.

Election messages have their own, higher limit.
"""

MAX_ELECTION_MESSAGES = 200
MAX_ENTRIES = 20
FIRST_ENTRIES = 60
"""Entries in the first frame."""

KEEPALIVE_SECONDS = 1.0
"""After this long without changes an empty frame is sent, to show that the member is alive."""


class LiveFrames:
    """Builds one member's frames. Call ``start``, then ``next`` repeatedly, then ``stop``.

    ``now`` is a monotonic clock in seconds. ``wall`` returns Unix time, which events are stamped with.
    ``faults`` returns the injected faults that are in effect.
    """

    def __init__(
        self,
        node: Node,
        events: EventBus,
        transport: MessageTap,
        now: Callable[[], float],
        wall: Callable[[], float],
        *,
        faults: Callable[[], list[FaultSet]] = list,
    ) -> None:
        self._node = node
        self._events = events
        self._tap = transport
        self._now = now
        self._wall = wall
        self._faults = faults
        self._started_at = now()
        self._stack = ExitStack()
        self._messages: list[tuple[float, Message]] = []
        self._weights = MessageWeights()
        self._elections = self._skipped = 0
        self._about: dict[str, Any] = {}
        self._state: dict[str, Any] = {}
        self._newest = (0, 0)
        self._sent_at = 0.0

    def start(self) -> None:
        """Subscribe to the member's messages and events."""
        self._listener = self._stack.enter_context(self._events.subscribe(MAX_EVENTS, lambda: None))
        self._stack.enter_context(self._tap.observed_by(self._record))
        self._about, self._state = self.about(), self._state_now()
        self._newest, self._sent_at = self._end_of_log(), self._now()

    def stop(self) -> None:
        """Unsubscribe."""
        self._stack.close()
        self._messages.clear()

    def whole(self) -> dict[str, Any]:
        """Return a frame with the full current state, for a new viewer."""
        last = self._node.status().log.last_index
        entries = self._entries(last - FIRST_ENTRIES + 1)
        now = self._now()
        frame = {"t": now, "about": self.about(), "set": self._state_now(), "entries": entries}
        if faults := self._faults():
            frame["events"] = [self._event(fault, now) for fault in faults]
        return frame

    def next(self) -> dict[str, Any] | None:
        """Return the changes since the last call, or None if there are none and no keepalive frame is due."""
        now = self._now()
        about, state = self.about(), self._state_now()
        found = {
            "about": _changed(about, self._about),
            "set": _changed(state, self._state),
            "entries": self._new_entries(),
            "events": self._new_events(now),
            "messages": self._new_messages(),
            "skipped": self._skipped,
        }
        self._about, self._state, self._elections, self._skipped = about, state, 0, 0
        changes = {name: value for name, value in found.items() if value}
        if not changes and now - self._sent_at < KEEPALIVE_SECONDS:
            return None
        self._sent_at = now
        return {"t": round(now, 6), **changes}

    # ---------------------------------------------------------------- state

    def about(self) -> dict[str, Any]:
        """Return the member's state outside Raft. ``sees`` lists the peers that it is connected to."""
        node, store = self._node, self._node.machine.store
        members = node.machine.membership.members()
        return {
            "name": node.config.name,
            "version": raftkv.__version__,
            "cluster": f"{node.cluster_id:x}",
            "chaos": node.config.chaos,
            "core": Path(node.config.core).name,  # the file name only: the directory is private
            "begun": round(self._started_at, 3),
            "members": [
                {"name": one.name, "urls": one.client_urls, "learner": one.is_learner}
                for one in members
                if one.name
            ],
            "sees": sorted(self._name(one.id) for one in members if node.connected_for(one.id) is not None),
            "disk": node.wal.log_bytes + sum(ref.size for ref in node.snapshots()),
            "revision": store.revision,
            "compacted": store.compact_revision,
            "keys": store.live_keys,
        }

    def _state_now(self) -> dict[str, Any]:
        return state_of(self._node.status(), self._name)

    def _name(self, member: int) -> str:
        return member_name(self._node, member)

    # ---------------------------------------------------------------- entries

    def _end_of_log(self) -> tuple[int, int]:
        log = self._node.status().log
        return log.last_index, log.term(log.last_index) or 0

    def _new_entries(self) -> list[list[Any]]:
        """Return the newest unsent entries, or the whole tail of the log if it has been overwritten."""
        end, (index, term) = self._end_of_log(), self._newest
        if end == self._newest:
            return []
        self._newest = end
        is_longer = self._node.status().log.term(index) == term
        return self._entries(max(index + 1 if is_longer else 1, end[0] - MAX_ENTRIES + 1))

    def _entries(self, low: int) -> list[list[Any]]:
        log = self._node.status().log
        return [entry_row(one, self._name) for one in log.slice(max(low, log.first_index), log.last_index)]

    # ---------------------------------------------------------------- events

    def _new_events(self, now: float) -> list[dict[str, Any]]:
        _, heard = self._listener.take()
        ahead = self._wall() - now
        return [self._event(one.event, min(now, one.at.timestamp() - ahead)) for one in heard]

    def _event(self, event: Event, at: float) -> dict[str, Any]:
        text = describe(event, self._name, self._node.config.name)
        found = {"t": round(at, 6), "text": text, "weight": event_weight(event)}
        found |= {"set": event_state(event, self._node.config.name, self._name), "rule": event_rule(event)}
        if isinstance(event, FaultSet):
            found["fault"] = event._asdict()
        return {name: value for name, value in found.items() if value}

    # ---------------------------------------------------------------- messages

    def _record(self, message: Message) -> None:
        """Record a message for the next frame, or count it as skipped if the frame is full."""
        if message_weight(message) > 1:
            self._elections += 1
            fits = self._elections <= MAX_ELECTION_MESSAGES
        else:
            fits = len(self._messages) - self._elections < MAX_MESSAGES
        if fits:
            self._messages.append((self._now(), message))
        else:
            self._skipped += 1

    def _new_messages(self) -> list[list[Any]]:
        seen, self._messages = self._messages, []
        return [self._message_row(at, message) for at, message in seen]

    def _message_row(self, at: float, message: Message) -> list[Any]:
        is_sent = message.source == self._node.member_id
        other = self._name(message.target if is_sent else message.source)
        kind, weight = type(message).__name__, self._weights.of(message)
        return [round(at, 6), is_sent, other, kind, message_text(message), weight]


def _changed(new: dict[str, Any], old: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in new.items() if old.get(name) != value}


# ---------------------------------------------------------------- the stream

FRAME_SECONDS = 0.1

MAX_VIEWERS = 64

MAX_QUEUED_FRAMES = 50
"""Frames queued for a slow viewer. When the queue is full its stream ends, and it may reconnect."""


class LiveEndpoint:
    """The ``/raftkv/v1/live`` endpoint, which sends a member's frames to every viewer."""

    def __init__(self, frames: LiveFrames) -> None:
        self._frames = frames
        self._viewers: list[asyncio.Queue[bytes]] = []
        self._timer: asyncio.TimerHandle | None = None

    async def __call__(self, request: web.BaseRequest, query: Query) -> web.StreamResponse:
        """Send frames until the client disconnects, falls behind or loses its permission."""
        if len(self._viewers) >= MAX_VIEWERS:
            return error_response(429, f"too many viewers: at most {MAX_VIEWERS} can follow this member")
        reply, is_allowed = replies.event_stream(), still_authorized.get()
        queue: asyncio.Queue[bytes] = asyncio.Queue(MAX_QUEUED_FRAMES)
        self._join(queue)
        try:
            await reply.prepare(request)
            while not queue.full():
                frame = await queue.get()
                if not is_allowed():
                    break
                await streams.write_chunk(request, reply.write, frame)
        except ClientGone:
            streams.drop(request)
        finally:
            self._leave(queue)
        return reply

    def _join(self, queue: asyncio.Queue[bytes]) -> None:
        if not self._viewers:
            self._frames.start()
            self._schedule()
        queue.put_nowait(_event(self._frames.whole()))
        self._viewers.append(queue)

    def _leave(self, queue: asyncio.Queue[bytes]) -> None:
        self._viewers.remove(queue)
        if not self._viewers and self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._frames.stop()

    def _schedule(self) -> None:
        """Schedule the next frame at a multiple of ``FRAME_SECONDS``, in step with other local members."""
        loop = asyncio.get_running_loop()
        self._timer = loop.call_at((loop.time() // FRAME_SECONDS + 1) * FRAME_SECONDS, self._broadcast)

    def _broadcast(self) -> None:
        self._schedule()
        frame = self._frames.next()
        if frame is None:
            return
        event = _event(frame)
        for queue in self._viewers:
            if not queue.full():
                queue.put_nowait(event)


def _event(frame: dict[str, Any]) -> bytes:
    return b"data: %s\n\n" % json.dumps(frame, separators=(",", ":")).encode()


# ---------------------------------------------------------------- the page

_ORIGIN = re.compile(r"(https?)://(?:[A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]+)?")


_EMPTY = b'<!DOCTYPE html>\n<html lang="en"><title>raftkv</title></html>\n'


class HomePage:
    """Serves the live page, and the iframe through which it reaches the other members.

    A page's content security policy is fixed when it loads, but members can be added later. The page's own
    policy therefore names no other member. Instead, ``window`` serves an empty page whose policy names the
    current members. The live page opens it in an iframe whenever it learns of a new member, and requests made
    from there follow the iframe's policy.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._text: LivePageText | None = None

    async def __call__(self, request: web.BaseRequest, query: Query) -> web.StreamResponse:
        """Serve the live page."""
        if self._text is None:
            self._text = live_page()
        return replies.page(self._text.html, f"{self._text.policy}; connect-src 'self'; frame-src 'self'")

    async def window(self, request: web.BaseRequest, query: Query) -> web.StreamResponse:
        """Serve an empty page whose policy allows connections to all current members."""
        members = self._node.machine.membership.members()
        sources = " ".join(sources_of(url for member in members for url in member.client_urls))
        reply = replies.page(_EMPTY, f"default-src 'none'; connect-src {sources}; frame-ancestors 'self'")
        reply.headers["X-Frame-Options"] = "SAMEORIGIN"
        return reply


def sources_of(urls: Iterable[str]) -> list[str]:
    """Return the content security policy sources that allow connections to ``urls``.

    A policy cannot name an IPv6 address, so the whole scheme is allowed in that case.
    """
    found = ["'self'"]
    for url in urls:
        if (origin := _ORIGIN.match(url)) is None:
            continue
        source = f"{origin[1]}:" if "[" in origin[0] else origin[0]
        if source not in found:
            found.append(source)
    return found
