"""The check of watches: each stream is read once, against the true list; ``watch`` has the rules."""

from collections.abc import Iterator

from raftkv.lab.checkers.changes import Change
from raftkv.lab.checkers.etcd.watch import WatchEvent, WatchReply, WatchRun, WatchStream
from raftkv.lab.checkers.etcd.watched import ChangeIndex, kind
from raftkv.lab.checkers.findings import Findings, as_display
from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.verdict import Verdict

_Fact = tuple[int, bytes, bytes | None]


def check_watches(run: WatchRun) -> Verdict:
    """Check all streams of a run against its change log, which must be in revision order."""
    watched, findings = ChangeIndex(run.changes), Findings()
    steps = 0
    for stream in run.streams:
        check = _Check(stream, run, watched, findings)
        check.read()
        steps += len(check.delivered) + len(stream.replies)
    return findings.verdict(steps)


class _Check:
    """Checks for one stream, in one pass over its responses.

    ``_last`` is the highest revision of an event so far and ``_noted`` that of a progress notification, or 0.
    """

    def __init__(self, stream: WatchStream, run: WatchRun, watched: ChangeIndex, findings: Findings) -> None:
        self.delivered: list[_Fact] = []
        self._stream = stream
        self._run = run
        self._changes = watched
        self._findings = findings
        self._matches = watched.matches(stream.key, stream.range_end, stream.kinds)
        self._last = 0
        self._noted = 0
        self._refused = False
        self._reply_of: dict[int, int] = {}
        self._seen: dict[tuple[int, bytes], bool] = {}
        """(revision, key) -> whether the watch asked for this event."""

    def read(self) -> None:
        """Check the whole stream."""
        for number, reply in enumerate(joined_fragments(self._stream)):
            if reply.compact_revision:
                self._refuse(reply)
            elif reply.progress:
                self._note(reply.revision)
            for event in reply.events:
                self._event(event, number)
        self._compare()
        self._converged()

    def _found(self, name: str, text: str) -> None:
        where = f"watch {self._stream.watch} of {describe_range(self._stream)} from revision {self._stream.start}"
        self._findings.add(name, f"{where}: {text}", *operations(self._stream))

    # ---------------------------------------------------------------- responses without events

    def _refuse(self, reply: WatchReply) -> None:
        """Check a response that says that the watch's revision was compacted."""
        self._refused = True
        needed = max(self._stream.start, self._last + 1, self._noted + 1)
        if needed >= reply.compact_revision:
            text = f"was told that revision {reply.compact_revision} is compacted, but needed only {needed}"
            self._found("compacted", f"{text} and later ones")

    def _note(self, revision: int) -> None:
        """Check a progress notification, which promises that all events up to ``revision`` were delivered."""
        if revision < self._noted:
            self._found("bookmarkable", f"a progress note at {revision} came after one at {self._noted}")
        if revision < self._last:
            self._found("bookmarkable", f"a progress note at {revision} came after an event of {self._last}")
        missing = self._matches.between(max(self._stream.start, self._last + 1), revision)
        if missing:
            text = f"a progress note at {revision} came before the {describe_change(missing[0])}"
            self._found("bookmarkable", text)
        if self._is_future() and revision < self._stream.start - 1:
            self._found("future", f"a progress note at {revision} came to a watch that had not begun")
        self._noted = max(self._noted, revision)

    def _is_future(self) -> bool:
        return 0 < self._stream.created < self._stream.start - 1

    # ---------------------------------------------------------------- events

    def _event(self, event: WatchEvent, number: int) -> None:
        revision, place = event.revision, (event.revision, event.key)
        named = describe_change(event)
        if place in self._seen:
            self._found("unique", f"the {named} came twice")
        elif self._reply_of.setdefault(revision, number) != number:
            self._found("atomic", f"revision {revision} was split over two responses, the {named} came later")
        if revision < self._last:
            self._found("ordered", f"the {named} came after an event of {self._last}")
        if revision <= self._noted:
            self._found("bookmarkable", f"the {named} came after a progress note at {self._noted}")
        self._seen[place] = self._is_asked_for(event)
        if not self._seen[place]:
            self._found("filter", f"the {named} is not what was asked for")
        if revision < self._stream.start:
            name = "future" if self._is_future() else "resumable"
            self._found(name, f"the {named} came, although it is before the start")
        self._describes(event)
        self._last = max(self._last, revision)
        self.delivered.append((revision, event.key, event.value))

    def _is_asked_for(self, event: WatchEvent) -> bool:
        key, end = self._stream.key, self._stream.range_end
        inside = event.key >= key and (end == b"\0" or event.key < end) if end else event.key == key
        return inside and kind(event.value) in self._stream.kinds

    def _describes(self, event: WatchEvent) -> None:
        """Check the event's ``create`` flag and previous value."""
        expected_events = self._changes.expected_events.get((event.revision, event.key))
        if expected_events is None:
            return  # the event is not in the change log, which ``reliable`` reports
        named = describe_change(event)
        if event.create != expected_events.create:
            self._found("is_create", f"the {named} says {event.create} for a new key, it is {expected_events.create}")
        if not self._stream.prev_kv:
            return
        # etcd reads the previous value at the preceding revision, and omits it if that is compacted.
        forgotten = event.previous is None and event.revision - 1 < self._run.compacted
        if event.previous != expected_events.previous and not forgotten:
            observed, true = as_display(event.previous), as_display(expected_events.previous)
            self._found("prev_kv", f"the {named} says that {observed} was there before, it was {true}")

    # ---------------------------------------------------------------- the whole stream

    def _compare(self) -> None:
        """Compare the delivered events with the expected ones."""
        start = self._stream.start
        if start < self._stream.compacted and not self._refused:
            if self._seen or self._noted or self._stream.final:
                text = f"revision {self._stream.compacted} was compacted, and the watch was not told"
                self._found("compacted", text)
            return
        expected = self._matches.between(start, self._last)
        about = [revision for (revision, _), asked_for in self._seen.items() if asked_for]
        if expected and about and about[0] > expected[0].revision:
            self._found("resumable", f"began at {about[0]}, without the {describe_change(expected[0])}")
        true = [(change.revision, change.key, change.value) for change in expected]
        if self.delivered != true and by_revision(self.delivered) != by_revision(true):
            self._found("reliable", first_difference(by_revision(self.delivered), by_revision(true)))

    def _converged(self) -> None:
        if not self._stream.final or self._refused:
            return
        final = self._run.last_revision or self._changes.last_revision
        missing = self._matches.between(max(self._stream.start, self._last + 1), final)
        if missing:
            text = f"was at {self._last} when the run ended at {final}"
            self._found("converged", f"{text}, without the {describe_change(missing[0])}")


def operations(stream: WatchStream) -> tuple[Operation, ...]:
    """Return the watch as an operation, for reports. The tuple is empty if its times were not recorded."""
    if stream.called is None:
        return ()
    asked = ("watch", describe_range(stream), f"from revision {stream.start}")
    return (Operation(stream.watch, stream.called, stream.ended, asked, f"{len(stream.replies)} responses"),)


def joined_fragments(stream: WatchStream) -> Iterator[WatchReply]:
    """Yield the responses, with fragments joined.

    Trailing fragments without a final one are dropped, as a client drops them when the connection breaks.
    """
    fragments: list[WatchEvent] = []
    for reply in stream.replies:
        if reply.fragment:
            fragments += reply.events
        elif fragments:
            yield reply._replace(events=(*fragments, *reply.events))
            fragments = []
        else:
            yield reply


def describe_range(stream: WatchStream) -> str:
    """Describe the key range of a watch."""
    if not stream.range_end:
        return repr(as_display(stream.key))
    if stream.range_end != b"\0":
        return f"keys from {as_display(stream.key)!r} to before {as_display(stream.range_end)!r}"
    return "all keys" if stream.key in (b"", b"\0") else f"all keys from {as_display(stream.key)!r} on"


def describe_change(change: Change | WatchEvent) -> str:
    """Describe a change."""
    return f"{kind(change.value)} of {as_display(change.key)!r} at {change.revision}"


def by_revision(facts: list[_Fact]) -> list[_Fact]:
    """Sort each run of events with the same revision by key."""
    ordered: list[_Fact] = []
    group: list[_Fact] = []
    for fact in facts:
        if group and group[0][0] != fact[0]:
            ordered += sorted(group, key=lambda one: one[1])
            group = []
        group.append(fact)
    return ordered + sorted(group, key=lambda one: one[1])


def first_difference(delivered: list[_Fact], true: list[_Fact]) -> str:
    """Describe the first difference between the delivered events and the expected ones."""
    position = next(
        (at for at, (one, other) in enumerate(zip(delivered, true, strict=False)) if one != other),
        min(len(delivered), len(true)),
    )
    observed = _describe_fact(delivered[position]) if position < len(delivered) else "nothing more"
    should = _describe_fact(true[position]) if position < len(true) else "nothing more up to there"
    return f"event {position + 1} should be {should}, but {observed} came"


def _describe_fact(fact: _Fact) -> str:
    revision, key, value = fact
    done = f"put of {as_display(value)!r} to" if value is not None else "delete of"
    return f"the {done} {as_display(key)!r} at {revision}"
