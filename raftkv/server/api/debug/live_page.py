import asyncio
import json
from typing import Any

from aiohttp import web

from raftkv.server.api.debug.live_frames import LiveFrames
from raftkv.server.api.debug.own_json import error_response
from raftkv.server.api.http import replies, streams
from raftkv.server.api.http.cors import still_authorized
from raftkv.server.api.ops.health import Query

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
        except streams.ClientGone:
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
