"""The buffer for one direction of one proxied connection."""

import asyncio
from collections import deque
from collections.abc import Callable

from raftkv.lab.proxy.link import Link

MAX_BUFFERED_BYTES = 256 * 1024
"""Bytes that a pipe buffers. Beyond it the pipe stops reading, which gives the sender backpressure."""

TICK_SECONDS = 0.001
"""Resolution of uvloop's clock in seconds. A shorter timer would fire immediately, in a busy loop."""


class Pipe:
    """Receives one side's bytes (``feed``, ``end``) and forwards them to the other as the link allows.

    ``broken`` is called when the link resets the connection.
    """

    def __init__(self, link: Link, broken: Callable[[], None]) -> None:
        self._link = link
        self._broken = broken  # called when the link resets the connection
        self._loop = asyncio.get_running_loop()
        self._source: asyncio.Transport | None = None
        self._sink: asyncio.Transport | None = None
        self._waiting: deque[tuple[float, bytes]] = deque()  # (delivery time, chunk)
        self._size = 0  # the bytes in ``_waiting``
        self._last_due = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._sink_is_full = False
        self._is_reading = True
        self._has_throttled = False  # whether reading was ever paused
        self._ending: Callable[[], None] | None = None  # set at EOF; called once the buffer is empty
        link.subscribe(id(self), self._flush)  # called when a fault on the link ends

    @property
    def is_held(self) -> bool:
        """Whether a held link is blocking buffered bytes or an EOF."""
        return self._link.is_held and bool(self._waiting or self._ending)

    def read_from(self, source: asyncio.Transport) -> None:
        """Set the source, whose reading is paused while the buffer is full."""
        self._source = source

    def write_to(self, sink: asyncio.Transport) -> None:
        """Set the destination, and flush what is due."""
        self._sink = sink
        self._flush()

    def feed(self, data: bytes) -> None:
        """Forward or buffer bytes from the source."""
        # ``sent`` shows that the source is still running. Once reading has been paused, bytes prove nothing:
        # they may have waited in the kernel.
        if not self._has_throttled:
            self._link.counters.sent += 1
        if self._link.is_clear and not self._waiting and self._sink is not None:
            self._write(data)
        else:
            due = self._link.due(len(data), self._loop.time())
            if due is None:  # the link resets the connection instead
                self._broken()
                return
            self._last_due = max(self._last_due, due)  # keep order: a late chunk delays those behind it
            self._waiting.append((self._last_due, data))
            self._size += len(data)
            self._flush()
        self._regulate()

    def end(self, ending: Callable[[], None]) -> None:
        """Handle the source's EOF: call ``ending`` after all bytes have been forwarded."""
        self._ending = ending
        self._flush()

    def sink_is_full(self, full: bool) -> None:  # noqa: FBT001  stands for pause_ and resume_writing
        """Handle flow control from the destination."""
        self._sink_is_full = full
        self._flush()

    def close(self) -> None:
        """Discard the buffer and stop forwarding."""
        self._link.unsubscribe(id(self))
        self._waiting.clear()
        self._size = 0
        self._source = self._sink = self._ending = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _flush(self) -> None:
        """Forward the chunks that are due, and set a timer for the rest."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._sink is None or self._link.is_held:
            return
        while self._waiting and not self._sink_is_full:
            due, data = self._waiting[0]
            if due > self._loop.time() and not self._link.is_clear:
                self._timer = self._loop.call_at(due + TICK_SECONDS, self._flush)
                return
            self._waiting.popleft()
            self._size -= len(data)
            self._write(data)
        if not self._waiting and self._ending is not None:
            ending, self._ending = self._ending, None
            ending()
        self._regulate()

    def _write(self, data: bytes) -> None:
        assert self._sink is not None
        if self._sink.is_closing():
            return
        self._link.counters.passed += len(data)
        self._sink.write(data)

    def _regulate(self) -> None:
        """Apply backpressure: read from the source only while the buffer and the destination have room."""
        should_read = self._size < MAX_BUFFERED_BYTES and not self._sink_is_full
        if self._source is None or should_read == self._is_reading or self._source.is_closing():
            return
        self._is_reading = should_read
        if should_read:
            self._source.resume_reading()
        else:
            self._has_throttled = True
            self._source.pause_reading()
