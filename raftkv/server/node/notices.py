"""A leader's word that more is committed: it waits a moment for entries that go the same way.

The next AppendEntries carries the commit index anyway. Under load it comes soon, and saves each member
a message, a turn of its pump, and being woken. Whoever waits for the commit is told at once.
"""

from asyncio import AbstractEventLoop, TimerHandle
from collections.abc import Callable, Sequence

from raftkv.raft import Message
from raftkv.raft.messages import AppendEntries

WAIT_SECONDS = 0.002
"""Longer than a lone client needs for its next put."""


class Notices:
    """Sends messages; an AppendEntries without entries waits, and gives way to a later one."""

    def __init__(self, loop: AbstractEventLoop, send: Callable[[Sequence[Message]], None]) -> None:
        self._loop = loop
        self._send = send
        self._waiting: dict[int, AppendEntries] = {}
        self._timer: TimerHandle | None = None
        self._in_a_hurry: dict[int, None] = {}

    def hurry(self, peer: int) -> None:
        """Let ``peer`` be told at once from now on: its clients wait for what it asked to be appended."""
        self._in_a_hurry[peer] = None

    def tell(self, peer: int) -> None:
        """Tell ``peer`` now what waits for it: a read of its clients waits for the commit."""
        if (message := self._waiting.pop(peer, None)) is not None:
            self._send([message])

    def calm(self) -> None:
        """Let no peer be in a hurry any more that does not say so again."""
        self._in_a_hurry.clear()

    def send(self, messages: Sequence[Message]) -> None:
        """Send messages in their order, but for notices that can wait."""
        now: list[Message] = []
        for message in messages:
            if isinstance(message, AppendEntries):
                self._waiting.pop(message.target, None)
                if not message.entries and message.target not in self._in_a_hurry:
                    self._waiting[message.target] = message
                    continue
            now.append(message)
        if now:
            self._send(now)
        if self._waiting and self._timer is None:
            self._timer = self._loop.call_later(WAIT_SECONDS, self._flush)
        elif not self._waiting and self._timer is not None:
            self._timer.cancel()  # or it would cut the wait of the next notice short
            self._timer = None

    def stop(self) -> None:
        """Forget what waits."""
        self._waiting.clear()
        if self._timer is not None:
            self._timer.cancel()

    def _flush(self) -> None:
        self._timer = None
        waiting, self._waiting = self._waiting, {}
        if waiting:
            self._send(tuple(waiting.values()))
