"""The watch workload: watches on changing keys, compared with the change log (model ``watch``)."""

import asyncio
from collections import deque
from collections.abc import Hashable, Sequence
from random import Random
from typing import NamedTuple

from raftkv.errors import ConfigError, RaftKvError
from raftkv.lab.checkers.etcd.watch import WatchEvent, WatchReply, WatchRun, WatchStream, check_watches
from raftkv.lab.checkers.formats.runs_jsonl import prefix_end, write_watches
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.workloads.messages import answers_of, clear, put, revision_of, txn
from raftkv.lab.workloads.port import (
    ChangeHistory,
    Finding,
    OperationWords,
    Port,
    WrongAnswer,
    is_definite,
    outcome_of,
)
from raftkv.lab.workloads.record import (
    MAX_CLIENTS,
    NO_CHANGE_LOG,
    BaseWorkload,
    Compactions,
    Recorder,
    seconds_in,
    unknown_operation,
    weighted,
)
from raftkv.schema.kv import DeleteRangeRequest, PutRequest
from raftkv.schema.watch import Event, EventType, FilterType, WatchCreateRequest, WatchResponse
from raftkv.text.values import plain

PREFIX = "w"

REMEMBERED = 20
"""A ``past`` watch starts at the revision that the client saw this many responses ago."""

AHEAD = 5
"""A ``future`` watch starts this many revisions ahead."""

ALL_WATCHES = -1
"""The watch id of a progress notification for all watches of a connection."""

SLOW_SECONDS = 0.1
"""Pause of a slow client after each response."""

CREATED_SECONDS = 1.0
"""Timeout for a watch's creation. The watch's own duration starts after that.

Otherwise a short watch would count as unanswered on a slow machine.
"""

CATCH_UP_SECONDS = 10.0
"""Timeout, after all faults, from a member's response to a write until its event on the same member."""

WATCHER_WEIGHTS = {"compact": 2, "watch": 58, "change": 40}
WRITER_WEIGHTS = {"compact": 2, "watch": 13, "change": 85}
"""The operations of the clients with an even and with an odd number, in percent."""

DELETE_SHARE = 0.25
"""The share of changed keys that are deleted."""

PREFIX_SHARE = 0.5
OPTION_SHARE = 0.5
FILTER_SHARE = 0.15
SLOW_SHARE = 0.2
"""The shares of watches that cover all keys, that have each option, that filter, and that read slowly."""


class Range(NamedTuple):
    """A watched key or prefix, as etcd's ``key`` and ``range_end``."""

    key: bytes
    end: bytes

    @staticmethod
    def of(word: str) -> Range:
        """Parse a key, or a prefix followed by a star."""
        key = word.removesuffix("*").encode()
        return Range(key, prefix_end(key) if word.endswith("*") else b"")


class Known(NamedTuple):
    """A revision that this client created, and the highest compaction acknowledged before it.

    A member that has reached this revision has applied that compaction. Another member may still be behind.
    """

    revision: int = 0
    compacted: int = 0


class WatchLimits(NamedTuple):
    """How long to watch, how long to pause after each response, and a revision at which to stop (0: none)."""

    seconds: float
    rest: float = 0.0
    until: int = 0


class WatchRecord:
    """The record of one watch: its request and its responses."""

    def __init__(
        self,
        number: int,
        request: WatchCreateRequest,
        known: Known,
        resumed_from: int | None,
        called: float,
    ) -> None:
        self.number = number
        self.request = request
        self.called = called
        self.ended: float | None = None
        self.created = 0
        """The revision in the "created" response, or 0 until it has arrived."""
        self.over = False
        """Whether the member has cancelled the watch."""
        self.timed_out = False
        """Whether the watch had time to catch up at the end of the run, and did not."""
        self._known = known
        self._resumed_from = resumed_from
        self._replies: list[WatchReply] = []
        self.reached = 0
        """The revision up to which all events have arrived, or 0 if it is unknown."""

    def take(self, response: WatchResponse) -> None:
        """Record a response, and advance ``reached``, the revision up to which all events have arrived."""
        revision = revision_of(response)
        # Ignore a progress notification that is addressed to all watches of the connection.
        if response.watch_id == ALL_WATCHES and not response.created:
            return
        if response.created:
            self.created, self.over = revision, response.canceled
            return
        events = tuple(map(_event, response.events))
        is_progress = not (events or response.canceled or response.fragment)
        self._replies.append(
            WatchReply(
                revision, events, is_progress, response.fragment, response.compact_revision, response.canceled
            )
        )
        self.over = response.canceled
        if response.compact_revision:  # the events before that revision are gone, so resume there
            self.reached = max(self.reached, response.compact_revision - 1)
        elif is_progress:
            self.reached = max(self.reached, revision)
        elif events and not response.fragment:  # a fragment may end in the middle of a revision
            self.reached = max(self.reached, events[-1].revision)

    @property
    def start(self) -> int:
        """The first revision whose events must be delivered."""
        return self.request.start_revision or self.created + 1

    @property
    def next(self) -> int:
        """The revision at which to resume."""
        return max(self.reached + 1, self.start)

    def stream(self) -> WatchStream:
        """Return the record of this watch in the form that the checker reads."""
        request = self.request
        filter_against = {"put": FilterType.NOPUT, "delete": FilterType.NODELETE}
        return WatchStream(
            watch=self.number,
            key=request.key,
            range_end=request.range_end,
            start=self.start,
            resumed_from=self._resumed_from,
            replies=tuple(self._replies),
            created=self.created,
            # A compaction that preceded this client's last put counts only if the member had reached that
            # put's revision. A member that is further behind may not have applied it.
            compacted=self._known.compacted if self.created >= self._known.revision else 0,
            prev_kv=request.prev_kv,
            kinds=tuple(kind for kind, against in filter_against.items() if against not in request.filters),
            final=self.timed_out,  # it had time to catch up, so missing events are lost
            called=self.called,
            ended=self.ended,
        )


def _event(event: Event) -> WatchEvent:
    kv, previous, deleted = event.kv, event.prev_kv, event.type == EventType.DELETE
    if kv is None:
        raise WrongAnswer(f"an event without a key: {plain(event)}")
    return WatchEvent(
        revision=kv.mod_revision,
        key=kv.key,
        value=None if deleted else kv.value,
        create=not deleted and kv.create_revision == kv.mod_revision,
        previous=None if previous is None else previous.value,
    )


class WatchClient(Recorder):
    """One client, which both writes and watches."""

    def __init__(self, number: int, compactions: Compactions) -> None:
        super().__init__(number)
        self.watches: list[WatchRecord] = []
        self._compactions = compactions
        self._known = Known()  # the revision of its last put, and the compaction acknowledged before that
        self._revisions = deque([1], maxlen=REMEMBERED)
        """The highest revision that this client knew after each of its last responses, the oldest first."""
        self._last: dict[str, WatchRecord] = {}
        """Watched range -> its latest watch."""

    async def perform(self, words: OperationWords, port: Port) -> Hashable:
        match words:
            case ("change", *items) if items:
                return await self._change(items, port)
            case ("compact",):
                return await self._compactions.compact(port, self._revisions[-1])
            case ("watch", watched, begin, seconds, *flags):
                request = self._request(watched, begin, flags)
                rest = SLOW_SECONDS if "slow" in flags else 0.0
                return await self._watch(watched, request, port, WatchLimits(seconds_in(seconds), rest))
            case ("catch-up", watched):
                return await self._catch_up(watched, port)
        raise unknown_operation(words)

    def watched(self) -> list[str]:
        """Return the ranges that this client watched."""
        return list(self._last)

    # ---------------------------------------------------------------- changes

    async def _change(self, items: Sequence[str], port: Port) -> Outcome:
        """Put each ``KEY=VALUE`` and delete each ``KEY``, in one txn."""
        request = txn([], [_change_of(item) for item in items])
        # Read before the request is sent: a member that has applied this txn has applied that compaction too.
        compacted = self._compactions.done
        try:
            response = await port.call(request)
        except RaftKvError as error:
            return outcome_of(error)
        answers_of(request, response)  # raises if the response has the wrong shape
        self._revisions.append(max(revision_of(response), self._revisions[-1]))
        if any("=" in item for item in items):  # only a put is certain to create a revision
            self._known = Known(revision_of(response), compacted)
        return Outcome.OK

    # ---------------------------------------------------------------- watches

    def _request(self, watched: str, begin: str, flags: Sequence[str]) -> WatchCreateRequest:
        key, end = Range.of(watched)
        filters = {"noput": FilterType.NOPUT, "nodelete": FilterType.NODELETE}
        return WatchCreateRequest(
            key,
            end,
            self._begin(watched, begin),
            progress_notify="progress" in flags,
            filters=[filters[flag] for flag in flags if flag in filters],
            prev_kv="prev" in flags,
            fragment="fragment" in flags,
        )

    def _begin(self, watched: str, begin: str) -> int:
        """Return the start revision for a word such as "past". A start of 0 means the present."""
        last = self._last.get(watched)
        match begin:
            case "now":
                return 0
            case "first":
                return 1
            case "past":
                return self._revisions[0]
            case "future":
                return self._revisions[-1] + AHEAD
            case "resume":
                return last.next if last is not None and last.created else 0
        raise ConfigError(f"no watch begins at {begin!r}")

    async def _watch(
        self,
        watched: str,
        request: WatchCreateRequest,
        port: Port,
        limits: WatchLimits,
    ) -> Outcome:
        """Watch for some time. The outcome is OK if the watch was created, however it ended."""
        record = self._new_record(watched, request, port.now())
        refused = False
        try:
            # The timeout first covers the watch's creation, and is then reset to the watch's own duration.
            async with asyncio.timeout(CREATED_SECONDS) as limit, port.watch(request) as responses:
                async for response in responses:
                    record.take(response)
                    if response.created:
                        limit.reschedule(asyncio.get_running_loop().time() + limits.seconds)
                    # An ``until`` of 0 means that there is no revision at which to stop.
                    caught_up = limits.until > 0 and record.reached >= limits.until
                    if record.over or caught_up:
                        break
                    if limits.rest:  # a slow client pauses after each response
                        await port.sleep(limits.rest)
        except TimeoutError:
            pass
        except RaftKvError as error:
            refused = is_definite(error)
        finally:
            record.ended = port.now()
            if record.created:
                self.watches.append(record)
                self._last[watched] = record
                self._revisions.append(max(record.reached, self._revisions[-1]))
        if record.created:
            return Outcome.OK
        return Outcome.FAIL if refused else Outcome.UNKNOWN

    def _new_record(self, watched: str, request: WatchCreateRequest, called: float) -> WatchRecord:
        """Start the record of a watch. It resumes the last one of its range if it starts where that ended."""
        last = self._last.get(watched)
        resumed_from = None
        if last is not None and last.created and request.start_revision == last.next:
            resumed_from = last.number
        number = self.number + MAX_CLIENTS * len(self.watches)  # unique among all clients
        return WatchRecord(number, request, self._known, resumed_from, called)

    async def _catch_up(self, watched: str, port: Port) -> Outcome:
        """Write a key and wait for its event, before which all earlier events must arrive."""
        key = written_by_catch_up(watched)
        try:
            written = revision_of(await port.call(put(key, f"c{self.number}")))
        except RaftKvError as error:
            return outcome_of(error)
        request = self._request(watched, begin="resume", flags=("prev",))
        # Resume the last watch, unless it would miss this write by starting at the present (0) or later.
        if not 0 < request.start_revision <= written:
            request.start_revision = written
        deadline = port.now() + CATCH_UP_SECONDS
        limits = WatchLimits(CATCH_UP_SECONDS, until=written)
        outcome = await self._watch(watched, request, port, limits)
        last = self._last.get(watched)
        if outcome is Outcome.OK and last is not None and last.reached < written:
            # The event has not arrived. That counts against the member only if the watch had its full time.
            last.timed_out = port.now() >= deadline
            return Outcome.UNKNOWN
        return outcome


def written_by_catch_up(watched: str) -> str:
    """Return the key that ``catch-up`` writes in a watched range."""
    return f"{watched[:-1]}/end" if watched.endswith("*") else watched


def _change_of(item: str) -> PutRequest | DeleteRangeRequest:
    key, equals, value = item.partition("=")
    return put(key, value) if equals else DeleteRangeRequest(key=key.encode())


class WatchWorkload(BaseWorkload[WatchClient]):
    """Clients that share a few keys, which start with ``w``. Some watch more than they write."""

    name = "watch"

    def __init__(
        self, clients: int, *, keys: int = 4, seconds: float = 1.0, compactions: Compactions | None = None
    ) -> None:
        self._compactions = compactions or Compactions()
        super().__init__(clients, lambda number: WatchClient(number, self._compactions))
        self._keys = [f"{PREFIX}{number}" for number in range(1, keys + 1)]
        self._seconds = seconds
        self._generated = 0

    @staticmethod
    def generate(clients: int, random: Random, compactions: Compactions | None = None) -> WatchWorkload:
        """Create the workload with random parameters."""
        seconds, keys = random.choice((0.3, 1.0, 3.0)), random.choice((1, 4, 8))
        return WatchWorkload(clients, keys=keys, seconds=seconds, compactions=compactions)

    def draw(self, random: Random, number: int) -> OperationWords:
        """Generate client ``number``'s next operation. Odd clients mostly write, even ones mostly watch."""
        verb = weighted(random, WRITER_WEIGHTS if number % 2 else WATCHER_WEIGHTS)
        if verb == "compact":
            return ("compact",)
        if verb == "watch":
            return self._draw_watch(random)
        return ("change", *self._draw_changes(random, number))

    def _draw_changes(self, random: Random, number: int) -> list[str]:
        """Generate a txn's items for up to three keys: ``KEY=VALUE`` for a put, ``KEY`` for a delete."""
        max_keys = min(len(self._keys), 3)
        keys = random.sample(self._keys, random.randint(1, max_keys))
        items = []
        for key in keys:
            deletes = random.random() < DELETE_SHARE
            items.append(key if deletes else f"{key}=c{number}.{self._generated}")
            self._generated += 1
        return items

    def _draw_watch(self, random: Random) -> OperationWords:
        watched = f"{PREFIX}*" if random.random() < PREFIX_SHARE else random.choice(self._keys)
        begin = random.choice(("now", "first", "past", "future", "resume", "resume", "resume"))
        flags = [flag for flag in ("prev", "progress", "fragment") if random.random() < OPTION_SHARE]
        if random.random() < FILTER_SHARE:
            flags.append(random.choice(("noput", "nodelete")))
        if random.random() < SLOW_SHARE:
            flags.append("slow")
        seconds = round(random.uniform(0.05, self._seconds), 3)
        return ("watch", watched, begin, f"{seconds:g}", *flags)

    def draw_read(self, random: Random, number: int) -> OperationWords | None:
        return self._draw_watch(random)

    async def prepare(self, port: Port) -> None:
        """Delete the workload's keys."""
        await clear(port, PREFIX)

    def last_words(self, number: int) -> Sequence[OperationWords]:
        """Catch up on every range that the client watched."""
        watched = [one for session in self.sessions if session.number == number for one in session.watched()]
        return [("catch-up", one) for one in watched or [f"{PREFIX}*"]]

    def _run(self, truth: ChangeHistory) -> WatchRun:
        streams = [record.stream() for session in self.sessions for record in session.watches]
        compacted = max(truth.compacted, self._compactions.asked)
        last = truth.changes[-1].revision if truth.changes else 0
        return WatchRun(streams, truth.changes, last, compacted)

    def check(self, truth: ChangeHistory | None) -> list[Finding]:
        streams = sum(len(session.watches) for session in self.sessions)
        if truth is None:
            return [Finding(self.name, NO_CHANGE_LOG, streams)]
        return [Finding(self.name, check_watches(self._run(truth)), streams)]

    def histories(self, truth: ChangeHistory | None = None) -> dict[str, Sequence[str]]:
        """Return the watch history. It cannot be checked without the change log, so it is then omitted."""
        return {} if truth is None else {self.name: list(write_watches(self._run(truth)))}
