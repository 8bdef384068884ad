"""What is new about a member since the last look, as the live page wants it: frames, which are JSON objects.

::

    {"t": 5123.25,                              seconds, on a clock that members of one machine share
     "about": {"name": "n1", ...},              see ``LiveFrames.about``
     "set": {"role": "leader", ...},            as in the steps of a document of ``raftkv.viewer``
     "entries": [[17, 3, "command", "put k v"]],        index, term, kind, text
     "events": [{"t": 5123.2, "text": "became leader in term 3", "weight": 2, "set": {...}, "rule": "..."}],
     "messages": [[5123.2, true, "n2", "AppendEntries", "term 3, ...", 1]],
     "skipped": 12}

All but ``t`` may be missing: then it is as it was. A message has its time, whether it was sent (else it
arrived), the name of the other member, type, text and weight. ``skipped`` counts the messages that were too
many: only the first ones of a frame are told, and so are only the newest entries. An event of a fault
has ``fault``: its place, what it is and, where it is a link, ``ends``.
"""

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import raftkv
from raftkv.raft import Message
from raftkv.server.api.debug.message_tap import ShownTransport
from raftkv.server.api.debug.wording import (
    entry_row,
    event_rule,
    event_state,
    event_weight,
    message_text,
    message_weight,
    state_of,
)
from raftkv.server.node.node import Node
from raftkv.server.runtime.event_bus import EventBus, TimedEvent
from raftkv.trace import FaultSet, describe

MOST_EVENTS = 200
MOST_MESSAGES = 20
"""Of usual messages in one frame; a busy leader sends thousands a second. Those of elections all count."""

MOST_ELECTION_MESSAGES = 200
MOST_ENTRIES = 20
FIRST_ENTRIES = 60
"""Entries in the first frame."""

QUIET_SECONDS = 1.0
"""After so long without news there is a frame all the same: the member is alive."""


class LiveFrames:
    """Frames of one member, while somebody looks: ``start``, then ``next`` again and again, then ``stop``.

    ``now`` tells the seconds of a clock that nobody sets, ``wall`` those since 1970 as the events have them.
    """

    def __init__(
        self,
        node: Node,
        events: EventBus,
        transport: ShownTransport,
        now: Callable[[], float],
        wall: Callable[[], float],
    ) -> None:
        self._node = node
        self._events = events
        self._transport = transport
        self._now = now
        self._wall = wall
        self._begun = now()
        self._stack = ExitStack()
        self._messages: list[tuple[float, Message]] = []
        self._elections = self._skipped = 0
        self._told: dict[str, Any] = {}
        self._state: dict[str, Any] = {}
        self._newest = (0, 0)
        self._told_at = 0.0

    def start(self) -> None:
        """Begin to hear of messages and events."""
        self._listener = self._stack.enter_context(self._events.subscribe(MOST_EVENTS, lambda: None))
        self._stack.enter_context(self._transport.shown_to(self._see))
        self._told, self._state = self.about(), self._state_now()
        self._newest, self._told_at = self._end_of_log(), self._now()

    def stop(self) -> None:
        """Hear no more."""
        self._stack.close()
        self._messages.clear()

    def whole(self) -> dict[str, Any]:
        """Return a frame with all that is known now, for who joins."""
        last = self._node.status().log.last_index
        entries = self._entries(last - FIRST_ENTRIES + 1)
        return {"t": self._now(), "about": self.about(), "set": self._state_now(), "entries": entries}

    def next(self) -> dict[str, Any] | None:
        """Return what is new since the last call; None when nothing is, and has not been for long."""
        now = self._now()
        about, state = self.about(), self._state_now()
        found = {
            "about": _different(about, self._told),
            "set": _different(state, self._state),
            "entries": self._new_entries(),
            "events": self._new_events(now),
            "messages": self._new_messages(),
            "skipped": self._skipped,
        }
        self._told, self._state, self._elections, self._skipped = about, state, 0, 0
        news = {name: value for name, value in found.items() if value}
        if not news and now - self._told_at < QUIET_SECONDS:
            return None
        self._told_at = now
        return {"t": round(now, 6), **news}

    # ---------------------------------------------------------------- what there is

    def about(self) -> dict[str, Any]:
        """Return what a member tells beside its state in Raft; ``sees``: to whom a stream is up."""
        node, store = self._node, self._node.machine.store
        members = node.machine.membership.members()
        return {
            "name": node.config.name,
            "version": raftkv.__version__,
            "cluster": f"{node.cluster_id:x}",
            "chaos": node.config.chaos,
            "core": Path(node.config.core).name,  # where the file lies is nobody's business
            "begun": round(self._begun, 3),
            "members": [
                {"name": one.name, "urls": one.client_urls, "learner": one.is_learner}
                for one in members
                if one.name
            ],
            "sees": [self._name(one.id) for one in members if node.connected_for(one.id) is not None],
            "disk": node.wal.log_bytes + sum(ref.size for ref in node.snapshots()),
            "revision": store.revision,
            "compacted": store.compact_revision,
            "keys": store.live_keys,
        }

    def _state_now(self) -> dict[str, Any]:
        return state_of(self._node.status(), self._name)

    def _name(self, member: int) -> str:
        if member == self._node.member_id:
            return self._node.config.name
        for one in self._node.machine.membership.members():
            if one.id == member and one.name:
                return one.name
        return f"{member:x}" if member else ""

    # ---------------------------------------------------------------- entries

    def _end_of_log(self) -> tuple[int, int]:
        log = self._node.status().log
        return log.last_index, log.term(log.last_index) or 0

    def _new_entries(self) -> list[list[Any]]:
        """Return the newest entries that were not told; all of the end of the log where it was replaced."""
        end, (index, term) = self._end_of_log(), self._newest
        if end == self._newest:
            return []
        self._newest = end
        is_longer = self._node.status().log.term(index) == term
        return self._entries(max(index + 1 if is_longer else 1, end[0] - MOST_ENTRIES + 1))

    def _entries(self, low: int) -> list[list[Any]]:
        log = self._node.status().log
        return [entry_row(one, self._name) for one in log.slice(max(low, log.first_index), log.last_index)]

    # ---------------------------------------------------------------- events

    def _new_events(self, now: float) -> list[dict[str, Any]]:
        _, heard = self._listener.take()
        ahead = self._wall() - now
        return [self._event(one, min(now, one.at.timestamp() - ahead)) for one in heard]

    def _event(self, heard: TimedEvent, at: float) -> dict[str, Any]:
        event = heard.event
        found = {"t": round(at, 6), "text": describe(event, self._name), "weight": event_weight(event)}
        found |= {"set": event_state(event, self._node.config.name, self._name), "rule": event_rule(event)}
        if isinstance(event, FaultSet):
            found["fault"] = event._asdict()
        return {name: value for name, value in found.items() if value}

    # ---------------------------------------------------------------- messages

    def _see(self, message: Message) -> None:
        """Take note of a message, unless there were too many since the last frame."""
        if message_weight(message) > 1:
            self._elections += 1
            has_room = self._elections <= MOST_ELECTION_MESSAGES
        else:
            has_room = len(self._messages) - self._elections < MOST_MESSAGES
        if has_room:
            self._messages.append((self._now(), message))
        else:
            self._skipped += 1

    def _new_messages(self) -> list[list[Any]]:
        seen, self._messages = self._messages, []
        return [self._shown(at, message) for at, message in seen]

    def _shown(self, at: float, message: Message) -> list[Any]:
        leaves = message.source == self._node.member_id
        other = self._name(message.target if leaves else message.source)
        kind, weight = type(message).__name__, message_weight(message)
        return [round(at, 6), leaves, other, kind, message_text(message), weight]


def _different(new: dict[str, Any], old: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in new.items() if old.get(name) != value}
