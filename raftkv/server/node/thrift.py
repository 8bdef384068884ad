"""Entries go at once to the followers that make a majority, and to the others in larger batches.

A batch costs a follower a turn of its pump and a sync, however small it is, and a commit waits for the
quickest of them only. In Paxos a leader that asks no more than a quorum is called *thrifty*; this one asks
all, some a moment later. To Raft that is a slow link, so safety rests on nothing here (decision 028).
"""

import asyncio
from collections.abc import Callable, Collection
from functools import cached_property
from math import inf
from typing import Final

from raftkv.raft.messages import AppendEntries, AppendEntriesReply, ForwardProposals, Message, ReadIndex

WAIT_SECONDS: Final = 0.010
"""Some ten puts of a lone client; a commit is so much later at most when a quick follower stalls."""

RACE_SECONDS: Final = 0.1
"""For so long the outcome of a race holds at most; writes that are further apart never wait."""

MOST_ENTRIES: Final = 64
MOST_BYTES: Final = 32 * 1024
"""A batch of so many entries, or so much data, is worth a sync of its own."""


class _Race:
    """Which of the ``voters`` are the first to have the entry at ``index``, and which have clients."""

    def __init__(self, leader: int, index: int, voters: Collection[int], asked_before: set[int]) -> None:
        self.index = index
        self.voters = voters
        self.lacking = len(voters) // 2 + (leader not in voters)  # for a majority
        self.quick: set[int] = set()
        self.asking: set[int] = set()
        self._asked_before = asked_before  # what they asked for may not be committed yet

    def is_spare(self, peer: int) -> bool:
        return not (self.lacking or peer in self.quick or peer in self.asking or peer in self._asked_before)


class Thrift:
    """Passes messages on to ``send``, for each peer in their order; entries for a spare follower wait.

    Now and then new entries go to all, as a race: who is not among the first of the ``voters`` to acknowledge
    them, and has no clients that wait, is *spare* until the next one.
    """

    def __init__(self, send: Callable[[Message], None], voters: Callable[[], Collection[int]]) -> None:
        self._send = send
        self._voters = voters
        self._race = _Race(0, 0, (), set())
        self._next_race = -inf  # on the loop's clock
        self._held: dict[int, AppendEntries] = {}
        self._timer: asyncio.TimerHandle | None = None

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()

    def send(self, message: Message) -> None:
        """Send a message, now or within ``WAIT_SECONDS``."""
        if isinstance(message, AppendEntries) and message.entries:
            if (now := self._loop.time()) >= self._next_race:
                self._next_race = now + RACE_SECONDS
                index = max(message.entries[-1].index, message.commit + 1)  # one who catches up must not win
                self._race = _Race(message.source, index, self._voters(), self._race.asking)
            if self._race.is_spare(message.target) and _is_small(message):
                self._hold(message)
                return
        self._release(message.target)
        self._send(message)

    def heard(self, message: Message) -> None:
        """Take note of a message from a peer."""
        race, peer = self._race, message.source
        if peer not in race.voters:
            return
        if isinstance(message, AppendEntriesReply):
            if race.lacking and message.success and message.index >= race.index and peer not in race.quick:
                race.quick.add(peer)
                race.lacking -= 1
        elif isinstance(message, ForwardProposals | ReadIndex):
            race.asking.add(peer)
            self._release(peer)

    def flush(self) -> None:
        """Send all that waits; no timer is left."""
        for peer in list(self._held):
            self._release(peer)

    def _hold(self, message: AppendEntries) -> None:
        peer = message.target
        held = self._held.get(peer)
        if held is not None and _follows(message, held):
            message = held._replace(entries=held.entries + message.entries, commit=message.commit)
        else:
            self._release(peer)
        self._held[peer] = message
        if not _is_small(message):
            self._release(peer)
        elif self._timer is None:
            self._timer = self._loop.call_later(WAIT_SECONDS, self._time_is_up)

    def _time_is_up(self) -> None:
        """Send what waits, and race again if the quick followers did not commit it: they are not enough."""
        if any(held.commit <= held.prev_index for held in self._held.values()):
            self._next_race = -inf
        self.flush()

    def _release(self, peer: int) -> None:
        if (held := self._held.pop(peer, None)) is None:
            return
        if not self._held and self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._send(held)


def _is_small(message: AppendEntries) -> bool:
    entries = message.entries
    return len(entries) < MOST_ENTRIES and sum([len(entry.data) for entry in entries]) < MOST_BYTES


def _follows(message: AppendEntries, before: AppendEntries) -> bool:
    """Whether both together are what their leader could have sent as one: its log only grows in its term."""
    return message.term == before.term and message.prev_index == before.entries[-1].index
