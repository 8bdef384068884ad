"""Outgoing messages, with two short delays that save work on followers.

This is an optimization and can be skipped at first reading. To Raft the delays look like a slow link, so
safety depends on nothing here. Only AppendEntries is ever delayed:

- **Commit updates.** An AppendEntries without entries only announces a new commit index. Under load the next
  entries follow soon and carry that index anyway, so the update waits up to ``COMMIT_DELAY_SECONDS`` and is
  dropped if they come.
- **Deferred replication.** A batch costs a follower an fsync however small it is, and a commit needs only the
  fastest majority. Entries for the other followers wait up to ``ENTRIES_DELAY_SECONDS`` and are merged into
  one message. Paxos calls a leader *thrifty* if it sends to a quorum only; this one sends to
  all followers, but to some a little later.

A follower whose own clients are waiting for a commit is exempt from both delays.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from math import inf
from typing import Final

from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ForwardProposals,
    Heartbeat,
    HeartbeatReply,
    Message,
    ReadIndex,
)
from raftkv.server.node.round_trip import RoundTrip

COMMIT_DELAY_SECONDS: Final = 0.002
"""Longest delay of a commit update. It is more than a single client needs to send its next put."""

ENTRIES_DELAY_SECONDS: Final = 0.010
"""Longest delay of entries: about ten puts of a single client. A commit is at most this much later when a
follower of the fastest majority stalls."""

RACE_SECONDS: Final = 0.1
"""Seconds between two measurements of the fastest majority. Writes that are further apart never wait."""

FULL_BATCH_ENTRIES: Final = 64
FULL_BATCH_BYTES: Final = 32 * 1024
"""A batch with this many entries, or this much data, is worth its own fsync and is sent immediately."""

Send = Callable[[Sequence[Message]], None]


class Outbound:
    """Passes messages to the transport's ``send``, through one delay queue per peer."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, send: Send, voters: Callable[[], Sequence[int]]
    ) -> None:
        self._loop = loop
        self._send = send
        self._voters = voters
        self._queues: dict[int, _PeerQueue] = {}
        self._forwarding: set[int] = set()  # peers that have forwarded proposals since the last tick
        self._race = _Race(0, 0, (), set())
        self._next_race = -inf
        self.round_trip = RoundTrip(loop.time, voters)

    def send(self, messages: Sequence[Message]) -> None:
        """Send messages now or after a short delay. Only a commit update is ever overtaken or dropped."""
        for message in messages:
            queue = self._queues.get(message.target)
            if isinstance(message, AppendEntries):
                if queue is None:
                    queue = self._queues[message.target] = _PeerQueue(
                        self._loop, self._send, self._race_again
                    )
                if not message.entries and message.target not in self._forwarding:
                    queue.hold_commit_update(message)
                    continue
                queue.commit_update = None  # superseded by this message
                if message.entries and self._may_defer(message):
                    queue.hold_entries(message)
                    continue
            elif isinstance(message, Heartbeat):
                self.round_trip.sent(message)
            if queue is not None and queue.entries is not None:
                queue.flush_entries()
            self._send((message,))

    def received(self, message: Message) -> None:
        """Learn from an incoming message which followers are fast, and which have clients waiting."""
        peer = message.source
        if isinstance(message, AppendEntriesReply):
            self._race.acknowledge(message)
        elif isinstance(message, HeartbeatReply):
            self.round_trip.received(message)
        elif isinstance(message, ForwardProposals | ReadIndex):
            queue = self._queues.get(peer)
            if peer in self._race.voters:
                self._race.with_clients.add(peer)
                if queue is not None:
                    queue.flush_entries()
            if isinstance(message, ForwardProposals):
                self._forwarding.add(peer)
            elif queue is not None:
                queue.flush_commit_update()

    def tick(self) -> None:
        """Delay commit updates for all peers again, until they forward another proposal."""
        self._forwarding.clear()

    def stop(self) -> None:
        """Send the deferred entries, drop the commit updates, and cancel the timers."""
        for queue in self._queues.values():
            queue.close()

    def _may_defer(self, message: AppendEntries) -> bool:
        """Return whether a message with entries may wait. Starts a new race if one is due."""
        if (now := self._loop.time()) >= self._next_race:
            self._next_race = now + RACE_SECONDS
            # A follower that is catching up must not win by acknowledging old entries.
            index = max(message.entries[-1].index, message.commit + 1)
            self._race = _Race(message.source, index, self._voters(), self._race.with_clients)
        return self._race.is_spare(message.target) and not _is_full(message)

    def _race_again(self) -> None:
        self._next_race = -inf


class _Race:
    """A measurement of the fastest majority: the first ``voters`` to acknowledge the entry at ``index``.

    Entries go to all followers until it is decided. After that, a follower is *spare* unless it is in that
    majority or has had clients during this race or the previous one, whose requests may still be in flight.
    """

    def __init__(self, leader: int, index: int, voters: Collection[int], had_clients: set[int]) -> None:
        self.voters = voters
        self.with_clients: set[int] = set()
        self._had_clients = had_clients
        self._index = index
        self._fastest: set[int] = set()
        self._missing = len(voters) // 2 + (leader not in voters)  # acknowledgements, for a majority

    def acknowledge(self, reply: AppendEntriesReply) -> None:
        peer = reply.source
        counts = self._missing and reply.success and reply.index >= self._index and peer in self.voters
        if counts and peer not in self._fastest:
            self._fastest.add(peer)
            self._missing -= 1

    def is_spare(self, peer: int) -> bool:
        return not (
            self._missing or peer in self._fastest or peer in self.with_clients or peer in self._had_clients
        )


class _PeerQueue:
    """The delayed messages for one peer: a batch of ``entries``, followed by a ``commit_update``.

    One timer serves both deadlines. It is not cancelled when a message leaves early, as most do; when it
    fires, it is set again for the next deadline. ``on_stall`` is called if entries waited their full time
    without being committed, which shows that the fastest followers are no longer a working majority.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, send: Send, on_stall: Callable[[], None]) -> None:
        self.entries: AppendEntries | None = None
        self.commit_update: AppendEntries | None = None
        self._loop = loop
        self._send = send
        self._on_stall = on_stall
        self._entries_due = self._update_due = self._timer_due = inf
        self._timer: asyncio.TimerHandle | None = None

    def hold_entries(self, message: AppendEntries) -> None:
        held = self.entries
        if held is not None and _follows(message, held):
            self.entries = held._replace(entries=held.entries + message.entries, commit=message.commit)
            if _is_full(self.entries):
                self.flush_entries()
        else:
            self.flush_entries()
            self.entries, self._entries_due = message, self._loop.time() + ENTRIES_DELAY_SECONDS
            self._wake_at(self._entries_due)

    def hold_commit_update(self, message: AppendEntries) -> None:
        """Hold an update. One that replaces another keeps its deadline."""
        if self.commit_update is None:
            self._update_due = self._loop.time() + COMMIT_DELAY_SECONDS
            self._wake_at(self._update_due)
        self.commit_update = message

    def flush_entries(self) -> None:
        if (message := self.entries) is not None:
            self.entries = None
            self._send((message,))

    def flush_commit_update(self) -> None:
        if (message := self.commit_update) is not None:
            self.commit_update = None
            self.flush_entries()
            self._send((message,))

    def close(self) -> None:
        self.commit_update = None
        self.flush_entries()
        if self._timer is not None:
            self._timer.cancel()
            self._timer, self._timer_due = None, inf

    def _wake_at(self, due: float) -> None:
        if due < self._timer_due:
            if self._timer is not None:
                self._timer.cancel()
            self._timer, self._timer_due = self._loop.call_at(due, self._on_timer), due

    def _on_timer(self) -> None:
        now = max(self._timer_due, self._loop.time())  # a coarse clock may show less than the timer's time
        self._timer, self._timer_due = None, inf
        if self.commit_update is not None and self._update_due <= now:
            self.flush_commit_update()
        if self.entries is not None and self._entries_due <= now:
            if self.entries.commit <= self.entries.prev_index:
                self._on_stall()
            self.flush_entries()
        if self.commit_update is not None:
            self._wake_at(self._update_due)
        if self.entries is not None:
            self._wake_at(self._entries_due)


def _is_full(message: AppendEntries) -> bool:
    entries = message.entries
    return (
        len(entries) >= FULL_BATCH_ENTRIES or sum([len(entry.data) for entry in entries]) >= FULL_BATCH_BYTES
    )


def _follows(message: AppendEntries, before: AppendEntries) -> bool:
    """Return whether two messages can be merged. Within one term a leader's log only grows."""
    return message.term == before.term and message.prev_index == before.entries[-1].index
