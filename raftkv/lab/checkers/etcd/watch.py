"""Watch checker: compares the events of each watch with the change log.

A ``WatchStream`` is one watch on one connection. A watch that is opened again is another stream,
``resumed_from`` the first. The anomalies are named after the guarantee of etcd that they violate:

==================  ===================================================================================
``filter``          every event is in the watched range, and of a requested type
``ordered``         revisions never decrease
``unique``          no (revision, key) is delivered twice
``atomic``          a revision is never split over two responses; fragments count as one response
``reliable``        from the start to the last event, the events equal the change log
``resumable``       the first event is the first change at or after the start revision
``bookmarkable``    a progress notification at r comes after all events up to r
``is_create``       an event says correctly whether its key was new
``prev_kv``         an event has the previous value if requested; it may be absent after a compaction
``compacted``       a watch fails with "compacted" if and only if it needs a compacted revision
``future``          a watch from a future revision gets no earlier events or progress notifications
``converged``       a stream that had time to catch up has seen the final revision
==================  ===================================================================================
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from typing import NamedTuple

from raftkv.lab.checkers.history import Change, Operation
from raftkv.lab.checkers.verdict import Anomaly, Findings, Verdict, WrongAnswerAnomaly
from raftkv.lab.checkers.words import as_display


class WatchEvent(NamedTuple):
    """One event. ``value`` is None for a deletion, and ``create`` is true if the key was new.

    ``previous`` is the value in ``prev_kv``, or None if there is none.
    """

    revision: int
    key: bytes
    value: bytes | None
    create: bool = False
    previous: bytes | None = None


class WatchReply(NamedTuple):
    """One response after the "created" response. ``revision`` comes from its header.

    ``progress``: it is a progress notification for this watch (not a broadcast with id -1). ``fragment``: the
    next response continues this one. If the start revision was compacted, ``compact_revision`` is above 0 and
    ``canceled`` is set.
    """

    revision: int
    events: tuple[WatchEvent, ...] = ()
    progress: bool = False
    fragment: bool = False
    compact_revision: int = 0
    canceled: bool = False


class WatchStream(NamedTuple):
    """One watch, from its creation to the end of its connection.

    - ``range_end``: as in etcd, empty for one key, or a zero byte for all keys from ``key`` on.
    - ``start``: the requested revision, or ``created`` + 1 for a watch from the present.
    - ``created``: the revision in the header of the "created" response, or 0 if it is unknown.
    - ``compacted``: the highest compaction that was acknowledged before the watch was requested.
    - ``kinds``: the event types, of "put" and "delete", that filters did not exclude.
    - ``final``: the watch was open at the end of the run and had time to catch up.
    - ``called``, ``ended``: seconds on the run's clock, or None if they were not recorded.
    """

    watch: int
    key: bytes
    range_end: bytes = b""
    start: int = 1
    resumed_from: int | None = None
    replies: Sequence[WatchReply] = ()
    created: int = 0
    compacted: int = 0
    prev_kv: bool = True
    kinds: tuple[str, ...] = ("put", "delete")
    final: bool = False
    called: float | None = None
    ended: float | None = None


class WatchRun(NamedTuple):
    """All watches of a run, and the change log in revision order.

    ``last_revision`` is the store's revision at the end of the run; 0 means that of the last change.
    ``compacted`` is the highest revision for which a compaction was requested.
    """

    streams: Sequence[WatchStream]
    changes: Sequence[Change]
    last_revision: int = 0
    compacted: int = 0


_Fact = tuple[int, bytes, bytes | None]
"""The revision, key and value of an event or a change."""

_revision_of, _key_of = itemgetter(0), itemgetter(1)


def check_watches(run: WatchRun) -> Verdict:
    """Check all streams of a run against its change log, which must be in revision order."""
    watched, findings = ChangeIndex(run.changes), Findings()
    steps = 0
    for stream in run.streams:
        check = _Check(stream, run, watched, findings)
        check.read()
        steps += len(check.delivered) + len(stream.replies)
    return findings.verdict(steps)


class ExpectedEvent(NamedTuple):
    """The expected event for a change: whether the key was new, and its previous value."""

    change: Change
    create: bool
    previous: bytes | None


class Matches(NamedTuple):
    """The changes that match a watch, in revision order, and their revisions."""

    changes: list[Change]
    revisions: list[int]

    def between(self, first: int, last: int) -> list[Change]:
        """Return the changes from revision ``first`` to ``last``, both included."""
        return self.changes[bisect_left(self.revisions, first) : bisect_right(self.revisions, last)]


class ChangeIndex:
    """The change log, indexed by key and by (revision, key)."""

    def __init__(self, changes: Sequence[Change]) -> None:
        self.changes = changes
        self.last_revision = changes[-1].revision if changes else 0
        self.expected_events: dict[tuple[int, bytes], ExpectedEvent] = {}
        self._positions: dict[bytes, list[int]] = {}
        """Key -> the indexes of its changes."""
        self._matches: dict[tuple[bytes, bytes, tuple[str, ...]], Matches] = {}
        values: dict[bytes, bytes | None] = {}
        for position, change in enumerate(changes):
            previous = values.get(change.key)
            create = change.value is not None and _is_new(change, previous)
            self.expected_events[change.revision, change.key] = ExpectedEvent(change, create, previous)
            values[change.key] = change.value
            self._positions.setdefault(change.key, []).append(position)
        self._keys = sorted(self._positions)

    def matches(self, key: bytes, range_end: bytes, kinds: tuple[str, ...]) -> Matches:
        """Return the changes in a range of keys, of the kinds "put" and "delete"."""
        asked = (key, range_end, kinds)
        found = self._matches.get(asked)
        if found is None:
            positions = sorted(at for one in self._in_range(key, range_end) for at in self._positions[one])
            changes = [self.changes[at] for at in positions if kind(self.changes[at].value) in kinds]
            found = Matches(changes, [change.revision for change in changes])
            self._matches[asked] = found
        return found

    def _in_range(self, key: bytes, range_end: bytes) -> list[bytes]:
        """Return the changed keys in a range. An empty ``range_end`` means one key, a zero byte no end."""
        if not range_end:
            return [key] if key in self._positions else []
        first = bisect_left(self._keys, key)
        end = len(self._keys) if range_end == b"\0" else bisect_left(self._keys, range_end)
        return self._keys[first:end]


def kind(value: bytes | None) -> str:
    """Return the event type for a value: "delete" for None, otherwise "put"."""
    return "delete" if value is None else "put"


def _is_new(change: Change, previous: bytes | None) -> bool:
    """Return whether a change created its key.

    If the change log lacks the create revision (it is 0), go by whether the key had a ``previous`` value.
    """
    return change.create_revision == change.revision if change.create_revision else previous is None


class _Check:
    """Checks for one stream, in one pass over its responses."""

    def __init__(self, stream: WatchStream, run: WatchRun, watched: ChangeIndex, findings: Findings) -> None:
        self.delivered: list[_Fact] = []
        self._stream = stream
        self._run = run
        self._changes = watched
        self._findings = findings
        self._matches = watched.matches(stream.key, stream.range_end, stream.kinds)
        self._last = 0
        """The highest revision of an event so far, or 0."""
        self._noted = 0
        """The highest revision of a progress notification so far, or 0."""
        self._refused = False
        """Whether the watch has failed with "compacted"."""
        self._reply_of: dict[int, int] = {}
        """Revision -> the number of the first response with one of its events."""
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
        where = (
            f"watch {self._stream.watch} of {describe_range(self._stream)} from revision {self._stream.start}"
        )
        watch = operations(self._stream)
        self._findings.record((WrongAnswerAnomaly if watch else Anomaly)(name, f"{where}: {text}", watch))

    # ---------------------------------------------------------------- responses without events

    def _refuse(self, reply: WatchReply) -> None:
        """Check that a watch which failed with "compacted" did need a compacted revision."""
        self._refused = True
        # The first revision that neither an event nor a progress notification has covered.
        needed = max(self._stream.start, self._last + 1, self._noted + 1)
        if needed >= reply.compact_revision:
            text = f"failed with compact revision {reply.compact_revision}, but needed only {needed}"
            self._found("compacted", f"{text} and later ones")

    def _note(self, revision: int) -> None:
        """Check a progress notification, which promises that all events up to ``revision`` were delivered.

        "bookmarkable" is etcd's name for that guarantee. ``_noted`` is the highest revision of a notification
        so far, and ``_last`` that of an event.
        """
        if revision < self._noted:
            self._found(
                "bookmarkable", f"a progress notification at {revision} came after one at {self._noted}"
            )
        if revision < self._last:
            self._found(
                "bookmarkable", f"a progress notification at {revision} came after an event of {self._last}"
            )
        missing = self._matches.between(max(self._stream.start, self._last + 1), revision)
        if missing:
            text = f"a progress notification at {revision} came before the {describe_change(missing[0])}"
            self._found("bookmarkable", text)
        if self._is_future() and revision < self._stream.start - 1:
            self._found("future", f"a progress notification at {revision} came to a watch that had not begun")
        self._noted = max(self._noted, revision)

    def _is_future(self) -> bool:
        """Return whether the watch starts beyond the revision that followed its creation."""
        return 0 < self._stream.created < self._stream.start - 1

    # ---------------------------------------------------------------- events

    def _event(self, event: WatchEvent, number: int) -> None:
        """Check an event, which came in the response with this number, against what came before it.

        Each anomaly is named after the guarantee of etcd that it violates. ``_last`` is the highest revision
        of an event so far, and ``_noted`` that of a progress notification.
        """
        revision, place = event.revision, (event.revision, event.key)
        named = describe_change(event)
        if place in self._seen:
            self._found("unique", f"the {named} came twice")
        elif self._reply_of.setdefault(revision, number) != number:
            self._found("atomic", f"revision {revision} was split over two responses, the {named} came later")
        if revision < self._last:
            self._found("ordered", f"the {named} came after an event of {self._last}")
        if revision <= self._noted:
            self._found("bookmarkable", f"the {named} came after a progress notification at {self._noted}")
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
        """Return whether an event is in the watch's key range and of a kind that it requested."""
        key, end = self._stream.key, self._stream.range_end
        if not end:
            inside = event.key == key
        elif end == b"\0":
            inside = key <= event.key
        else:
            inside = key <= event.key < end
        return inside and kind(event.value) in self._stream.kinds

    def _describes(self, event: WatchEvent) -> None:
        """Check the event's ``create`` flag and previous value."""
        expected_events = self._changes.expected_events.get((event.revision, event.key))
        if expected_events is None:
            return  # the event is not in the change log, which ``reliable`` reports
        named = describe_change(event)
        if event.create != expected_events.create:
            self._found(
                "is_create", f"the {named} says {event.create} for a new key, it is {expected_events.create}"
            )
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
        # A watch from a compacted revision must fail. That is due once it got an event or a progress
        # notification, or was open until the end of the run.
        if start < self._stream.compacted and not self._refused:
            had_time_to_fail = self._seen or self._noted or self._stream.final
            if had_time_to_fail:
                text = f"revision {self._stream.compacted} was compacted, but the watch got no error"
                self._found("compacted", text)
            return
        expected = self._matches.between(start, self._last)
        # The revision of the first delivered event that matches the watch.
        began_at = next((revision for (revision, _key), asked_for in self._seen.items() if asked_for), None)
        if expected and began_at is not None and began_at > expected[0].revision:
            self._found("resumable", f"began at {began_at}, without the {describe_change(expected[0])}")
        logged = [(change.revision, change.key, change.value) for change in expected]
        # Within one revision, the events may come in any order.
        if self.delivered != logged and by_revision(self.delivered) != by_revision(logged):
            self._found("reliable", first_difference(by_revision(self.delivered), by_revision(logged)))

    def _converged(self) -> None:
        """Check that a watch that had time to catch up received all changes up to the end of the run."""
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
    for _revision, run in groupby(facts, key=_revision_of):
        ordered += sorted(run, key=_key_of)
    return ordered


def first_difference(delivered: list[_Fact], expected: list[_Fact]) -> str:
    """Describe the first difference between the delivered events and the expected ones."""
    position = 0
    while position < min(len(delivered), len(expected)) and delivered[position] == expected[position]:
        position += 1
    observed = _describe_fact(delivered[position]) if position < len(delivered) else "nothing more"
    should = _describe_fact(expected[position]) if position < len(expected) else "nothing more up to there"
    return f"event {position + 1} should be {should}, but {observed} came"


def _describe_fact(fact: _Fact) -> str:
    revision, key, value = fact
    done = f"put of {as_display(value)!r} to" if value is not None else "delete of"
    return f"the {done} {as_display(key)!r} at {revision}"
