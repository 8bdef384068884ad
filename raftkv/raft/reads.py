"""Linearizable reads that bypass the log: ReadIndex and leader leases (paper §8, thesis §6.4).

A leader may serve a read at its commit index on two conditions:

1. It has committed an entry of its own term, so its commit index covers all that earlier leaders committed.
2. A majority has answered a round of heartbeats that started *after* the read arrived, so no newer leader
   existed when the index was chosen. All waiting reads share the next round.

With a lease (thesis §6.4.1, off by default), a round from before the read is enough. A member that answers a
heartbeat grants no vote for an election timeout, so no other leader can be elected in that time. This assumes
that all members' clocks run at about the same rate; see ``LeaderLease``.
"""

from collections import deque
from typing import NamedTuple

from raftkv.raft.types import NO_NODE

LEASE_MARGIN_TICKS = 4
"""Ticks by which a lease is shorter than the election timeout.

Two because a follower's first tick after a heartbeat may have been due before it, one for time that the host
has not reported yet, and one for clock drift (10 % at the default election timeout of 10 ticks).
"""


class ReadRequest(NamedTuple):
    """Reads from one member, identified by their contexts. ``source`` is NO_NODE for local reads."""

    source: int
    contexts: tuple[int, ...]


class ReadQueue:
    """A leader's pending reads: those waiting for a heartbeat round, and those whose round is in flight.

    Every heartbeat broadcast is a numbered round. A later round also confirms the reads of an earlier one.
    """

    def __init__(self) -> None:
        self.round = 0
        self.index = 0
        self._needed = 0
        self.waiting: list[ReadRequest] = []
        self._in_flight: list[ReadRequest] = []

    def add(self, contexts: tuple[int, ...], source: int = NO_NODE) -> None:
        """Queue reads for the next round."""
        self.waiting.append(ReadRequest(source, contexts))

    @property
    def may_start(self) -> bool:
        """Whether reads are waiting and no round of reads is in flight."""
        return bool(self.waiting) and not self._in_flight

    def start(self, commit_index: int) -> None:
        """Assign ``commit_index`` to all waiting reads, to be confirmed by the next heartbeat broadcast."""
        assert self.may_start, "no round to start"
        self.index = commit_index
        self._needed = self.round + 1
        self._in_flight, self.waiting = self.waiting, []

    def confirm(self, confirmed_round: int) -> list[ReadRequest]:
        """Remove and return the reads in flight, if ``confirmed_round`` is their round or a later one."""
        if not self._in_flight or confirmed_round < self._needed:
            return []
        done, self._in_flight = self._in_flight, []
        return done

    def take_waiting(self) -> list[ReadRequest]:
        """Remove and return the waiting reads, for a leader whose lease makes a round unnecessary."""
        done, self.waiting = self.waiting, []
        return done


class LeaderLease:
    """The period in which no other leader can be elected, measured in ticks.

    The lease assumes that clocks drift apart by at most one tick per election timeout, and that a restarted
    member grants no vote for an election timeout. The host reports the time that really passed between ticks,
    so the lease also expires while the process is paused.
    """

    def __init__(self, election_ticks: int) -> None:
        self._duration_ticks = election_ticks - LEASE_MARGIN_TICKS
        self._now = 0
        self._until = 0
        self._sent: deque[tuple[int, int]] = deque()

    def passed(self, intervals: int) -> None:
        """Advance the lease's clock by ``intervals`` heartbeat intervals."""
        self._now += intervals

    def sent(self, round_: int) -> None:
        """Record that a round of heartbeats is being sent now."""
        self._sent.append((round_, self._now))

    def confirmed(self, round_: int) -> None:
        """Extend the lease after a majority answered a round. It counts from when the round was *sent*."""
        while self._sent and self._sent[0][0] <= round_:
            self._until = self._sent.popleft()[1] + self._duration_ticks

    @property
    def holds(self) -> bool:
        """Whether the lease is valid, so that reads need no heartbeat round."""
        return self._now < self._until
