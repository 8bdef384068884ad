"""Names the rule of Raft that the nodes of a failed chaos run have broken, if their messages prove it.

A false accusation is worse than silence, so any doubt about what the messages mean ends in silence. Nothing
here can fail or end a run.
"""

from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

from raftkv.lab.chaos.record import BrokenRule, LeaderChange, Record, RunVerdict
from raftkv.lab.chaos.systems.maelstrom.network import MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.protocol import Message, parse
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import (
    APPENDED,
    EMPTY,
    ENVELOPE,
    FIELDS,
    Append,
    Place,
    Reply,
    Sent,
)
from raftkv.lab.chaos.systems.maelstrom.raft.observer import Observer
from raftkv.lab.chaos.systems.maelstrom.raft.reader import Foreign, LostTrack, Reader
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule
from raftkv.text.values import plain

MAX_RECORDS, MAX_ENTRY_BYTES = 150_000, 16 << 20
"""The observer stops once it has this many changes of state and copies of entries, or bytes of entries."""

MAX_BACKLOG_BYTES = 24 << 20
"""The observer stays this far behind the messages, and catches up only after a failure.

So a usual run spends no time on it. On a busy machine, that would delay messages and hide bugs.
"""

MAX_LATE_APPENDS = 1000
"""Number of late appends that are remembered, the newest."""

MAX_EVIDENCE = 7
"""Number of messages that are shown for a broken rule, the last ones."""

READABLE_FORM = "the form that can be read is in the manual: docs/lab/maelstrom.md#broken-rules"

_ABOUT_COMMITS = (Rule.COMMIT_MAJORITY, Rule.COMMIT_OWN_TERM, Rule.FOLLOWER_COMMIT, Rule.LEADER_COMPLETENESS)
_ABOUT_MATCHES = (Rule.COMMIT_MAJORITY, Rule.COMMIT_OWN_TERM)
_ABOUT_ENTRIES = (Rule.LOG_MATCHING, Rule.LEADER_APPEND_ONLY, Rule.LEADER_COMPLETENESS)


class _LateAppend(NamedTuple):
    """A follower's success for an old append. It had already acknowledged the indexes ``beyond`` that."""

    reply: Sent
    beyond: range


class _Waiting(NamedTuple):
    """A message that a node has sent or, with an empty ``line``, the node's start."""

    time: float
    node: str
    line: bytes


class Diagnosis:
    """Follows a network's messages with an ``Observer``, for as long as they are understood."""

    def __init__(self, network: MessageNetwork) -> None:
        self._network = network
        self._reader = Reader()
        self._observer = Observer(self._reader.dialect, network)
        self._wire = self._observer.wire
        self._why_foreign = ""
        self._stopped: tuple[float, str] | None = None  # when and why the observer was stopped
        self._entry_bytes = 0
        self._first_appends: dict[tuple[str, int], Sent] = {}  # by leader and term
        self._late = deque[_LateAppend](maxlen=MAX_LATE_APPENDS)
        self._culprit: Sent | None = None  # the message with which the first rule was broken
        self._remarks: list[str] = []
        self._started: dict[str, float] = {}  # each node's last start
        self._backlog, self._backlog_bytes = deque[_Waiting](), 0
        network.on_message, network.on_start = self._on_message, self._enqueue

    def conclude(self, record: Record) -> None:
        """Add the leaders and the broken rule to the facts of a failed run, or why they are unknown."""
        if record.verdict is not RunVerdict.FAILED:
            return
        while self._backlog and not self._why_foreign:
            self._see(self._backlog.popleft())
        is_understood = self._reader.knows_fields and not self._why_foreign
        broken = self._observer.broken
        is_misread = broken is not None and not self._is_certain(broken)
        if not is_understood or is_misread or self._stopped:
            self._network.trace.annotations.clear()
        else:
            record.facts["leaders"] = [
                LeaderChange(time=self._time(first), node=node, term=term)
                for (node, term), first in self._first_appends.items()
            ]
        if broken and is_understood and not is_misread:
            record.facts["broken_rule"] = self._describe(broken)
        elif note := self._why_unchecked(is_misread=is_understood and is_misread):
            record.facts.setdefault("notes", []).append(note)

    def _why_unchecked(self, *, is_misread: bool) -> str:
        """Return a line on why some or all of the messages were not checked, or ""."""
        unchecked = "the messages were not checked against Raft's rules"
        if reason := self._why_foreign or self._reader.missing_part():
            return f"{unchecked}: {reason}; {READABLE_FORM}"
        if is_misread:
            return f"{unchecked}: their indexes can be read in more than one way; {READABLE_FORM}"
        if self._stopped is None:
            return ""
        time, reason = self._stopped
        if (until := time - self._network.startup_seconds) > 0:
            return f"the messages were checked against Raft's rules only until {until:.1f} s: {reason}"
        return f"{unchecked}: {reason}"

    def _on_message(self, sender: str, message: Message) -> None:
        if message.src == sender and message.dest != sender:
            self._enqueue(sender, message.line)

    def _enqueue(self, node: str, line: bytes = b"") -> None:
        self._backlog.append(_Waiting(self._network.uptime(), node, line))
        self._backlog_bytes += len(line)
        while self._backlog_bytes > MAX_BACKLOG_BYTES:
            oldest = self._backlog.popleft()
            self._backlog_bytes -= len(oldest.line)
            if not self._why_foreign:
                self._see(oldest)

    def _see(self, waiting: _Waiting) -> None:
        now, sender, line = waiting
        try:
            if not line:
                self._started[sender] = now
                self._wire.restarted(sender)
                return
            message = parse(line)
            for sent in self._reader.read(sender, message.dest, message.body, now):
                # A refusal promises nothing, and some nodes put the request's term into it.
                is_refusal = isinstance(sent.rpc, Reply) and not sent.rpc.ok
                if not self._stopped and not is_refusal:
                    self._follow(sent)
        except Foreign as reason:
            self._why_foreign = str(reason)
        except LostTrack as reason:
            self._stopped = now, f"{reason}; {READABLE_FORM}"
        except Exception as error:  # noqa: BLE001 - an explanation must not end the run
            self._stopped = self._stopped or (now, f"internal error: {plain(error)}")

    def _follow(self, sent: Sent) -> None:
        """Show a message to the observer. Raises ``LostTrack``."""
        self._reader.pair(sent)
        sent = self._compact(sent)
        records = len(self._network.trace.annotations) + self._wire.entries_shown
        if records > MAX_RECORDS or self._entry_bytes > MAX_ENTRY_BYTES:
            self._stopped = sent.time, "the logs are too long"
            return
        self._observer.observe(sent)
        self._wire.forget_requests()
        if isinstance(sent.rpc, Append):
            self._first_appends.setdefault((sent.src, sent.rpc.term), sent)
        elif sent.body["type"] == APPENDED:
            self._note_if_late(sent)
        if self._observer.broken and self._culprit is None:
            self._culprit = sent
            self._remarks = list(self._circumstances(self._observer.broken, sent))

    def _compact(self, sent: Sent) -> Sent:
        """Return a message without its extra fields, and without its own copies of known entries."""
        rpc, documented = sent.rpc, ENVELOPE + FIELDS[sent.body["type"]]
        body = {name: value for name, value in sent.body.items() if name in documented}
        if not isinstance(rpc, Append):
            return sent._replace(body=body)
        entries = []
        for index, entry in enumerate(rpc.entries, rpc.previous.index + 1):
            link = self._wire.links.get(Place(entry.term, index))
            if link and link.entry == entry:
                entries.append(link.entry)
            else:
                entries.append(entry)
                self._entry_bytes += len(repr(entry.fields))
        return sent._replace(body=body | {"entries": None}, rpc=rpc._replace(entries=tuple(entries)))

    def _note_if_late(self, reply: Sent) -> None:
        request = self._wire.request_of(reply)
        if request and isinstance(append := request.rpc, Append):
            match = self._wire.leaders[append.term].matches.get(reply.src)
            if match and append.end < match.end:
                self._late.append(_LateAppend(reply, range(append.end + 1, match.end + 1)))

    def _is_certain(self, broken: Broken) -> bool:
        """Return whether a rule is broken however the nodes count."""
        if broken.rule in _ABOUT_COMMITS and not self._reader.knows_commit:
            return False
        if broken.rule in _ABOUT_MATCHES and not self._reader.knows_matches:
            return False
        # A node that counts from 0 may write the empty log as index 0 too, which displaces these entries.
        starts_log = any(
            isinstance(one.rpc, Append) and one.rpc.previous == EMPTY and one.rpc.entries
            for one in broken.evidence
        )
        return not (broken.rule in _ABOUT_ENTRIES and starts_log and not self._reader.knows_first_entry)

    def _describe(self, broken: Broken) -> BrokenRule:
        assert self._culprit is not None
        by_time = {one.time: one for one in (*broken.evidence, self._culprit)}
        shown = [by_time[time] for time in sorted(by_time)[-MAX_EVIDENCE:]]
        return BrokenRule(
            statement=broken.rule.text,
            source=f"paper {broken.rule.section}",
            node=self._culprit.src,
            time=self._time(self._culprit),
            detail=str(broken),
            evidence=[*self._remarks, *(f"{self._time(one):7.3f} s  {one}" for one in shown)],
        )

    def _circumstances(self, broken: Broken, culprit: Sent) -> Iterator[str]:
        """Yield the facts that bear on the cause of a broken rule, and the causes that they leave open."""
        if broken.rule is Rule.ONE_VOTE and self._has_restarted(culprit.src, since=broken.evidence[0]):
            yield f"{culprit.src} was restarted between the two votes"
        if broken.rule is not Rule.LEADER_COMPLETENESS:
            return
        announcement, leader = broken.evidence[0], culprit.src
        assert culprit.rpc is not None
        holders = {announcement.src: announcement} | self._wire.holders(announcement.rpc.term, broken.index)
        for node, proof in holders.items():
            if self._wire.vote_of(node, culprit.rpc.term) != leader:
                continue
            outcome = "now it lacks the entry" if node == leader else f"it then voted for {leader}"
            yield f"{node} had stored that entry; {outcome}"
            if occasions := " or ".join(self._chances_of_loss(proof, broken.index)):
                if node == leader:
                    yield f"{node} may have lost the entry {occasions}"
                else:
                    yield f"{node} may have compared the logs wrongly, or have lost the entry {occasions}"

    def _chances_of_loss(self, proof: Sent, index: int) -> Iterator[str]:
        """Yield each occasion on which the sender of ``proof`` may since have lost the entry at ``index``."""
        late = [one.reply for one in self._late if one.reply.src == proof.src and index in one.beyond]
        if late and late[-1].time > proof.time:
            yield f"when it accepted a late or repeated append_entries at {self._time(late[-1]):.1f} s"
        if self._has_restarted(proof.src, since=proof):
            yield "when it was restarted"

    def _has_restarted(self, node: str, since: Sent) -> bool:
        return self._started[node] > since.time

    def _time(self, sent: Sent) -> float:
        """Return when a message was sent, on the run's clock."""
        return sent.time - self._network.startup_seconds
