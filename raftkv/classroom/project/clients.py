"""The clients that the grader plays in the rule stages, and the check of the replies that they get."""

import json
import re
from dataclasses import dataclass, field
from itertools import count

from raftkv.lab.chaos.systems.maelstrom.protocol import (
    DEFINITE_ERRORS,
    KEY_DOES_NOT_EXIST,
    PRECONDITION_FAILED,
    Body,
    check_reply,
    excerpt,
)
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import Entry, Log, Place, Sent
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule
from raftkv.lab.chaos.systems.maelstrom.raft.wire import Wire

FIRST_KEY, FIRST_VALUE = 6_100_001, 8_100_001
"""Keys and values count up from here. A value is long, so that it can be found inside any entry."""

FIRST_CLIENT = 500_001
"""Played clients count up from here, above those of the cluster whose entries the grader copies."""


class Writes:
    """All writes of one grading. Each has a value of its own, by which its entry is recognized."""

    def __init__(self) -> None:
        self._keys, self._values, self._clients = count(FIRST_KEY), count(FIRST_VALUE), count(FIRST_CLIENT)
        self._key_of: dict[int, int] = {}

    def new_client(self) -> str:
        """Return a name that no entry contains, so that no node can take a request for a duplicate."""
        return f"c{next(self._clients)}"

    def new_key(self) -> int:
        """Return a key that has never been written."""
        return next(self._keys)

    def new(self, key: int | None = None) -> Body:
        """Return a request that writes a new value, by default to a new key."""
        value = next(self._values)
        self._key_of[value] = key or self.new_key()
        return {"type": "write", "key": self._key_of[value], "value": value}

    def in_pairs(self, number: int) -> list[Body]:
        """Return new writes of which each two share a key, so that their order matters."""
        writes: list[Body] = []
        while len(writes) < number:
            key = self.new_key()
            writes += [self.new(key), self.new(key)]
        return writes[:number]

    def of(self, entry: Entry) -> dict[int, int]:
        """Return the values that an entry writes, by key."""
        # A program may encode an entry in any way, so look for numbers of seven digits, as the values are.
        numbers = map(int, re.findall(r"(?<!\d)\d{7}(?!\d)", json.dumps(entry.fields)))
        return {self._key_of[value]: value for value in numbers if value in self._key_of}


@dataclass
class Call:
    """A client's request, and the node's reply if there is one yet.

    ``floor`` is the last index whose effect some client had been told of when the request was sent.
    ``messages`` has the request and the replies as they were sent.
    """

    request: Body
    floor: int
    reply: Body | None = None
    messages: list[Sent] = field(default_factory=list)

    @property
    def is_served(self) -> bool:
        """Whether the reply is a result. A missing key is one, and so is a comparison that failed."""
        if self.reply is None:
            return False
        if self.reply["type"] != "error":
            return True
        code, is_cas = self.reply.get("code"), "from" in self.request
        return code == KEY_DOES_NOT_EXIST or (is_cas and code == PRECONDITION_FAILED)

    @property
    def is_refused(self) -> bool:
        """Whether the reply promises that the request has no effect."""
        if self.reply is None or self.reply["type"] != "error":
            return False
        code = self.reply.get("code")
        return type(code) is int and code in DEFINITE_ERRORS


def index_of(write: Body, log: Log) -> int:
    """Return the index of a write's first entry, or 0 if the log has none."""
    return next((index for index, entry in enumerate(log, 1) if entry.holds(write["value"])), 0)


class Clients:
    """The calls to the node ``name``, by client. ``acknowledged`` is the last index known to a client."""

    def __init__(self, name: str, wire: Wire, writes: Writes) -> None:
        self.calls: dict[str, Call] = {}
        self.acknowledged = 0
        self._name, self._wire, self._writes = name, wire, writes

    def on_reply(self, sent: Sent, log: Log) -> None:
        """Check a reply against the node's log. Raises ``Broken`` or ``ProtocolError``.

        A ``Broken`` has an index if the reply reveals that entry, which is not committed.
        """
        call, reply = self.calls[sent.dest], sent.body
        call.messages.append(sent)
        check_reply(call.request, reply)
        call.reply = call.reply or reply  # only the first reply counts
        if reply["type"] == "write_ok":
            index = index_of(call.request, log)
            if not self._is_committed(call.request):
                raise self._false_acknowledgement(call, log)
            self.acknowledged = max(self.acknowledged, index)
        elif call.request["type"] == "read" and call.reply is reply and call.is_served:
            self._check_read(call, reply.get("value"), log)

    def _false_acknowledgement(self, call: Call, log: Log) -> Broken:
        """Describe the acknowledgement of a write whose entry is not yet committed, or has been replaced.

        ``links`` has the entries that messages have carried, by term and index, each with the first such
        message.
        """
        value, links, name = call.request["value"], self._wire.links, self._wire.dialect.name
        text = f"{self._name} acknowledged the write of {value}, which is not committed"
        index = index_of(call.request, log)
        former = next((place for place, link in links.items() if link.entry.holds(value)), None)
        if index or former is None:  # the entry is still in the log, or was never in a message
            return Broken(Rule.CLIENT_REPLY, text, index=index)
        evidence = [*call.messages, links[former].sent]
        text += f". It was {name(former)}, which a later leader has deleted"
        if former.index <= len(log):
            present = Place(log[former.index - 1].term, former.index)
            evidence.append(links[present].sent)
            text += f"; the log now has {name(present)}"
        return Broken(Rule.CLIENT_REPLY, text, evidence)

    def _is_committed(self, write: Body) -> bool:
        return any(entry.holds(write["value"]) for entry in self._wire.log_to(self._wire.safe).values())

    def _check_read(self, call: Call, found: object, log: Log) -> None:
        """Raise Broken unless a read has returned a value that linearizability allows.

        ``call.floor`` is the last index whose effect a client had seen when the read was sent, and
        ``safe.index`` is the last committed one. The key's value at any index between the two is allowed.
        """
        key, safe = call.request["key"], self._wire.safe
        written = [(index, self._writes.of(entry).get(key)) for index, entry in enumerate(log, 1)]
        written = [(index, value) for index, value in written if value is not None]
        up_to_floor = [(index, value) for index, value in written if index <= call.floor]
        expected_index, expected = up_to_floor[-1] if up_to_floor else (0, None)
        committed_since = [value for index, value in written if call.floor < index <= safe.index]
        if found == expected or found in committed_since:
            return

        number = self._wire.dialect.number
        shown = "missing" if found is None else excerpt(json.dumps(found).encode())
        text = f"{self._name} read key {key} as {shown}"
        if found_index := next((index for index, value in written if value == found), 0):
            text += f", the value of entry {number(found_index)}"
        if found_index > max(call.floor, safe.index):
            raise Broken(Rule.APPLY, f"{text}, which is not committed", index=found_index)
        if expected is None:
            raise Broken(Rule.APPLY, f"{text}, but no write to that key was ever committed")
        text += f", but the committed entry {number(expected_index)} writes {expected} to it"
        if safe.index < call.floor:
            raise Broken(
                Rule.FRESH_READ, f"{text}. {self._name} has not yet committed an entry of its own term"
            )
        raise Broken(Rule.APPLY, text)

    def check_refusals(self) -> None:
        """Check that no write that got a definite error has been committed."""
        for call in self.calls.values():
            if call.request["type"] != "write" or not call.is_refused:
                continue
            was_sent_once = [other.request for other in self.calls.values()].count(call.request) == 1
            # If the write was sent again, the entry may come from the other request.
            if was_sent_once and self._is_committed(call.request):
                assert call.reply is not None
                text = f"{self._name} answered the write of {call.request['value']} with error"
                text += f" {call.reply['code']}, which promises no effect, but its entry was committed"
                raise Broken(Rule.CLIENT_REPLY, text, self._story_of(call))

    def _story_of(self, call: Call) -> list[Sent]:
        """Return a write's request and replies, and the messages that first carried and committed it.

        ``links`` has the entries that messages have carried, by term and index.
        """
        story = list(call.messages)
        for place, link in self._wire.links.items():
            if link.entry.holds(call.request["value"]):
                story.append(link.sent)
                if commit := self._wire.committed.get(place.index):
                    story.append(commit.sent)
        return story
