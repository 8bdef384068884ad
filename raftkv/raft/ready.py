"""The output of a core: messages to send, state to store and entries to apply.

Figure 2 requires persistent state to be "updated on stable storage before responding to RPCs". These types
enforce that order. A message may be sent only when everything it claims *about its sender* is on disk: the
term, the vote (a candidate's vote for itself too) and any entries that it acknowledges.

A message that has to wait for an fsync is inside ``Write.after``, so the host cannot send it early by
accident. Those in ``Ready.messages`` can be sent immediately. A leader's AppendEntries claims nothing about
the leader's disk except its term, so it can be sent in parallel with the leader's own fsync (thesis §10.2.1).
"""

from typing import NamedTuple

from raftkv.raft.messages import Message
from raftkv.raft.types import Configuration, Entry, HardState, Snapshot


class Write(NamedTuple):
    """One atomic update of the disk. Writes are numbered, and are stored and acknowledged in order.

    To store a Write, the host does the following as one step:

    1. Store ``hard_state``, unless it is None (unchanged).
    2. If ``snapshot`` is set, publish its file and discard the whole log, which now starts after it.
    3. If ``truncate_from`` is not 0, delete the entry at that index and all that follow it.
    4. Append ``entries``.

    After the fsync it sends the messages in ``after``. A Write with nothing to store only makes its messages
    wait for earlier Writes. A ``snapshot`` also replaces the state machine: the host loads it before it calls
    ``persisted``.
    """

    number: int
    hard_state: HardState | None
    truncate_from: int
    entries: tuple[Entry, ...]
    after: tuple[Message, ...]
    snapshot: Snapshot | None = None


class ReadState(NamedTuple):
    """Permission to serve the read ``context`` once this member has applied ``index`` (thesis §6.4)."""

    context: int
    index: int  # type: ignore[assignment]  # the paper's name wins over tuple.index


class Ready(NamedTuple):
    """A batch of work for the host, like ``Ready`` in etcd's Raft library.

    ``messages`` can be sent immediately. ``committed`` entries are already on this member's disk and must be
    applied in order. ``configuration`` is set only when the active configuration has changed. The active one
    is the latest in the log, committed or not, so a truncation can bring back an earlier one.
    """

    messages: tuple[Message, ...]
    write: Write | None
    committed: tuple[Entry, ...]
    reads: tuple[ReadState, ...]
    configuration: Configuration | None
