"""Reads the messages of unknown nodes during a run with faults, and notices if they mean something else.

The grader learns a program's ``Dialect`` from a cluster without faults. Here there is only the run itself, so
only what its first messages prove is learned: how the empty log and its commit index are written. How
``last_log_index`` counts stays unknown.

For example, a node that counts from 0 sends its first entry with ``prev_log_index`` -1 and ``leader_commit``
-1. The empty log then has index -1, so its entry 4 is read as entry 5, and reports call it 4 again.
"""

import json
import re
from collections import OrderedDict
from typing import Any

from raftkv.lab.chaos.systems.maelstrom.protocol import Body
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import (
    APPEND,
    APPENDED,
    ENVELOPE,
    FIELDS,
    REQUEST_VOTE,
    VOTE,
    Append,
    Dialect,
    Entry,
    Place,
    Reply,
    RequestVote,
    Sent,
)
from raftkv.lab.chaos.systems.maelstrom.raft.wire import MAX_REQUESTS

MAX_HELD = 1000
"""Messages that may come before one shows the first index. After more, the nodes are not understood."""

_OTHER_RPC = re.compile("vote|append|heartbeat|snap", re.IGNORECASE)

_OTHER_SPELLINGS = {f"{REQUEST_VOTE}_ok": VOTE, f"{APPEND}_ok": APPENDED}
"""Types of reply that are named like Maelstrom's other replies, each with the tutorial's name."""

_NEEDED_FIELDS = {
    VOTE: ("vote_granted",),
    APPEND: ("prev_log_index", "prev_log_term", "entries", "leader_commit"),
    APPENDED: ("success",),
}
"""Fields that must occur at least once. A missing one reads as zero, but it may have another name."""


class Foreign(Exception):
    """The nodes do not use the tutorial's messages, so all that was read may be wrong. The text says why."""


class LostTrack(Exception):
    """Further messages cannot be followed. What the earlier ones have shown still holds."""


class Reader:
    """Reader for the messages of one cluster, from its start."""

    def __init__(self) -> None:
        self.dialect = Dialect(knows_last_index=False)
        self.knows_first_entry = False  # whether no entry can have the index of the empty log
        self.knows_matches = True  # whether a success acknowledges no more than its request
        self.unclear_elections: set[int] = set()  # terms with a grant that may be no vote in that term
        self._held: list[Sent] | None = []  # None once the first index is known
        self._unseen = {(kind, name) for kind, names in _NEEDED_FIELDS.items() for name in names}
        self._spellings: dict[str, str] = {}  # the nodes' name for each documented type that they have sent
        self._has_other_messages = False
        # The term and the last index of the latest requests, by sender, receiver, type and msg_id.
        self._requests = OrderedDict[tuple[str, str, str, str], tuple[int, int]]()
        self._highest_index = 0
        self._commit_has_reached_end = self._commit_has_passed_end = False

    @property
    def knows_fields(self) -> bool:
        """Whether the messages have shown that they are the tutorial's."""
        return self._held is None and not self._unseen

    def missing_part(self) -> str:
        """Say which type or field the messages lack. Return "" if there were only too few of them."""
        if self._has_other_messages and not self._spellings:
            return f'none has the type "{REQUEST_VOTE}"'
        for kind, name in sorted(self._unseen):
            if kind in self._spellings:
                return f'no {self._spellings[kind]} has the field "{name}"'
        if self._held is not None and APPEND in self._spellings:
            return f"no {APPEND} shows the index at which the log starts"
        return ""

    @property
    def knows_commit(self) -> bool:
        """Whether ``leader_commit`` is read rightly: it has reached the log's end, but never passed it."""
        return self._commit_has_reached_end and not self._commit_has_passed_end

    def read(self, src: str, dest: str, body: Body, time: float) -> list[Sent]:
        """Return the messages that can now be understood. Raises ``Foreign``.

        They are held back until the first index is known.
        """
        spelling = str(body.get("type"))
        body = _respelled(body)
        sent = self.dialect.read(src, dest, body)._replace(time=time, spelling=spelling)
        _check_form(sent)
        if sent.rpc is None:
            self._has_other_messages = True
            return []
        if (earlier := self._spellings.setdefault(body["type"], spelling)) != spelling:
            raise Foreign(f"{earlier} and {spelling} both occur, and may differ in meaning")
        if self._unseen:
            self._unseen -= {(body["type"], name) for name in body}
        released = [sent] if self._held is None else self._hold(self._held, sent)
        for one in released:
            if isinstance(one.rpc, Append):
                self._check_numbering(one.body, one.rpc)
        return released

    def pair(self, sent: Sent) -> None:
        """Check that each success answers one known request. Raises ``LostTrack``."""
        rpc, kind = sent.rpc, sent.body["type"].removesuffix("_res")
        assert rpc is not None
        if isinstance(rpc, Reply):
            request = self._requests.get((sent.dest, sent.src, kind, repr(sent.body.get("in_reply_to", 0))))
            if request is None or rpc.term < request[0]:
                raise LostTrack("a reply answers no known request")
            if kind == APPEND and self._claims_more(sent.body, end=request[1]):
                self.knows_matches = False
            if kind == REQUEST_VOTE and (
                rpc.term > request[0] or isinstance(sent.body.get("vote_granted"), str)
            ):
                self.unclear_elections.add(rpc.term)
            return
        key = sent.src, sent.dest, kind, repr(sent.body.get("msg_id", 0))
        end = rpc.end if isinstance(rpc, Append) else 0
        earlier_term, earlier_end = self._requests.pop(key, (rpc.term, end))
        if earlier_term == rpc.term and earlier_end != end:
            raise LostTrack("two requests have the same msg_id, or none")
        self._requests[key] = rpc.term, end
        if len(self._requests) > MAX_REQUESTS:
            self._requests.popitem(last=False)

    def _claims_more(self, success: Body, end: int) -> bool:
        """Return whether a field such as ``match_index`` may acknowledge entries beyond its request's end."""
        for name, value in success.items():
            if name not in ENVELOPE + FIELDS[APPENDED] and type(value) is int:
                index = value - self.dialect.empty_log.index - (1 if "next" in name.lower() else 0)
                if end < index <= self._highest_index + 1:
                    return True
        return False

    def _hold(self, held: list[Sent], sent: Sent) -> list[Sent]:
        """Keep a message. If it refers to the empty log, learn the numbering, and return all, read again."""
        held.append(sent)
        first = held[0].rpc
        if not isinstance(first, RequestVote):
            raise Foreign(f"{held[0].spelling} came before any {REQUEST_VOTE}")
        if len(held) > MAX_HELD:
            raise Foreign(f"the first {MAX_HELD} do not show the index at which the log starts")
        if not isinstance(sent.rpc, Append) or _previous(sent.body).term >= first.term:
            return []
        dialect, self._held = self.dialect, None
        dialect.empty_log = _previous(sent.body)
        # A lower value proves no shift: Maelstrom's empty log ends at 1, and its commit index starts at 0.
        first_commit = next(one.body.get("leader_commit") or 0 for one in held if isinstance(one.rpc, Append))
        dialect.commit_shift = max(0, first_commit - dialect.empty_log.index)
        return [one._replace(rpc=dialect.read(one.src, one.dest, one.body).rpc) for one in held]

    def _check_numbering(self, body: Body, rpc: Append) -> None:
        previous, empty = _previous(body), self.dialect.empty_log
        if previous != empty and (previous.index <= empty.index or previous.term <= empty.term):
            raise Foreign("prev_log_index and prev_log_term name the start of the log in more than one way")
        if rpc.previous.index == self._highest_index == 1 or empty.index != 0:
            self.knows_first_entry = True
        self._commit_has_reached_end |= 0 < rpc.commit == rpc.previous.index == self._highest_index
        self._highest_index = max(self._highest_index, rpc.end)
        self._commit_has_passed_end |= rpc.commit > self._highest_index


def _respelled(body: Body) -> Body:
    """Return a message with the tutorial's names for its type and its terms. No other name is guessed."""
    kind = str(body.get("type"))
    respelled: Body = _with_term(body) | {"type": _OTHER_SPELLINGS.get(kind, kind)}
    if isinstance(body.get("entries"), list):
        respelled["entries"] = [_with_term(entry) for entry in body["entries"]]
    return respelled


def _with_term(value: Any) -> Any:
    """Rename an object's ``Term``, as Go writes a field without a tag, unless it has a ``term`` too."""
    if not isinstance(value, dict) or "term" in value:
        return value
    return {"term" if name == "Term" else name: field for name, field in value.items()}


def _previous(body: Body) -> Place:
    """Return the previous entry of an AppendEntries as the node wrote it."""
    return Place(body.get("prev_log_term") or 0, body.get("prev_log_index") or 0)


def _check_form(sent: Sent) -> None:
    """Raise ``Foreign`` for a message that takes part in elections or replication in an unknown way."""
    body, rpc = sent.body, sent.rpc
    kind = str(body.get("type"))
    if rpc is None and kind in FIELDS:
        raise Foreign(f"in {sent.spelling}, a term or an index is no integer, or an entry is no object")
    if rpc is None:  # a client's request that is passed on, or its answer, does no harm
        is_answer = "in_reply_to" in body
        if _OTHER_RPC.search(kind) or (body.get("term") and (is_answer or not Entry(0, body).requests)):
            raise Foreign(f"the type {_quoted(kind)} is unknown")
        return
    documented = ENVELOPE + FIELDS[kind]
    extras = [name for name, value in body.items() if name not in documented and value and value != sent.src]
    for name in extras:
        if kind == REQUEST_VOTE or "snap" in name.lower():  # it may mark a PreVote, or carry a snapshot
            raise Foreign(f"{sent.spelling} has the unknown field {_quoted(name)}")
    if isinstance(rpc, Append) and not all(entry.term > 0 for entry in rpc.entries):
        raise Foreign('an entry has no "term" above 0')


def _quoted(name: str) -> str:
    """Return the start of a name that a node has chosen, as text that is safe to print."""
    return json.dumps(name[:40])
