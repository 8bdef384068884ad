"""The follower of a watch, and the check of a whole watch stream against the reference model."""

from bisect import bisect_left
from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from math import inf

from raftkv.lab.sim.api.history import History
from raftkv.lab.sim.api.model import READ, State, may_be_another_user
from raftkv.lab.sim.api.record import StreamRecord, StreamReply
from raftkv.lab.sim.api.store_model import UNBOUNDED, inside
from raftkv.lab.sim.difference import difference
from raftkv.lab.sim.failure import CheckFailed
from raftkv.lab.sim.world.calls import ApiCall
from raftkv.lab.sim.world.watch_text import change_in, text_of, watched
from raftkv.schema.kv import KeyValue
from raftkv.schema.watch import Event, EventType, FilterType, WatchCreateRequest, WatchResponse
from raftkv.server.service import watch as watch_limits

CHECK = "model watch"

NO_WATCH = -1
"""The watch id of a response that concerns the whole stream, or a watch that was refused."""

PROGRESS_ROUNDS = 2
"""The rounds of progress notifications that a stream is sure to send in ``SETTLE_SECONDS`` without events."""


def _revision(event: Event) -> int:
    return event.kv.mod_revision if event.kv else 0


class WatchFollower:
    """Compares the responses of one watch with all committed ``events``, a list that may still grow.

    ``created`` is the revision at which the watch was created, and ``reached`` the last one that its
    responses have covered. Each ``on_`` method describes what is wrong with a response, or returns "".
    """

    def __init__(self, call: ApiCall, created: int, events: Sequence[Event]) -> None:
        """Follow the watch that ``call`` requested, and that was created at revision ``created``."""
        request: WatchCreateRequest = call.request.create_request
        self.call = call
        self.request = request
        self.key = request.key or b"\0"
        self.start = request.start_revision or created + 1
        # The last revision that the watch's responses have covered.
        self.reached = 0
        self._events = events
        # The position in ``events`` of the first one that the watch may still have to receive.
        self._next = bisect_left(events, self.start, key=_revision)

    def due(self, revision: float = inf) -> Event | None:
        """Return the first event up to ``revision`` that the watch has yet to receive."""
        while self._next < len(self._events):
            event = self._events[self._next]
            hiding_filter = FilterType.NODELETE if event.type == EventType.DELETE else FilterType.NOPUT
            is_in_range = event.kv is not None and inside(event.kv.key, self.key, self.request.range_end)
            if is_in_range and hiding_filter not in self.request.filters and _revision(event) >= self.start:
                return event if _revision(event) <= revision else None
            self._next += 1
        return None

    @property
    def due_revision(self) -> int:
        """The revision of the first event that the watch has yet to receive, or 0."""
        event = self.due()
        return _revision(event) if event else 0

    def on_events(self, response: WatchResponse) -> str:
        """Say what is wrong with a response that has events, or return "".

        It must have the next events that are due and, unless it is a fragment, end with a whole revision.
        """
        for event in response.events:
            if (expected := self.due()) is None:
                return f"got {change_in(event)}, although no event was due"
            got, due = _revision(event), _revision(expected)
            if got > due:
                missed = change_in(expected)
                return f"skipped an event of revision {due} and got one of {got}; it missed {missed}"
            if got < due:
                return f"got an event of revision {got}, although {due} was next: {change_in(event)}"
            expected = replace(expected, prev_kv=self._previous(event, expected))
            if found := difference(event, expected, "event"):
                return f"got a wrong event at revision {due}: {found}"
            self._next += 1
        if not response.fragment:
            self.reached = _revision(response.events[-1])
            if (missing := self.due(self.reached)) is not None:
                return f"got revision {self.reached} without {change_in(missing)}"
        return ""

    def _previous(self, event: Event, expected: Event) -> KeyValue | None:
        """Return the previous value that an event must have. Here, any will do."""
        return event.prev_kv

    def on_progress(self, revision: int) -> str:
        """Say what is wrong with a progress notification up to ``revision``, or return ""."""
        if (event := self.due(revision)) is not None:
            return f"got progress up to revision {revision} before {change_in(event)}"
        before = max(self.reached, self.start - 1)
        self.reached = revision
        return f"got progress back from revision {before} to {revision}" if revision < before else ""

    def on_compacted(self, revision: int) -> str:
        """Say what is wrong with a cancellation for a compaction at ``revision``, or return "".

        The cancellation is right only if the watch still needs a revision before that one.
        """
        needed = max(self.start, self.reached + 1)
        if revision <= needed:
            return f"needs revision {needed}, but was canceled as compacted at {revision}"
        return ""


class _Watch(WatchFollower):
    """A created watch. ``compacted`` is the newest compact revision that its member may have had."""

    def __init__(self, call: ApiCall, created: int, history: History) -> None:
        """Follow the watch that ``call`` requested, and that was created at revision ``created``."""
        super().__init__(call, created, history.events)
        self.compacted = 0
        # Whether it was canceled for a compaction, and whether it must be since its start was gone already.
        self.is_compacted = False
        self.compacted_on_arrival = history.states[call.before].store.compact_revision
        self.must_be_compacted = self.start < self.compacted_on_arrival

    def _previous(self, event: Event, expected: Event) -> KeyValue | None:
        is_gone = event.prev_kv is None and _revision(expected) <= self.compacted
        return expected.prev_kv if self.request.prev_kv and not is_gone else None


class StreamCheck:
    """Follows the responses of one stream. The methods raise CheckFailed."""

    def __init__(self, history: History, stream: StreamRecord) -> None:
        self._history = history
        self._stream = stream
        self._user = stream.wire.call.user
        self._token = stream.wire.call.metadata.token
        self._creates = deque(call for call in stream.sent if call.request.create_request)
        self._watches: dict[int, _Watch] = {}
        self._at: float | None = None
        """When the client read the response that is being checked."""
        self._response: object = None
        self._ceiling = 0
        """The commit index at that time. The response cannot reflect a later entry."""

    def run(self, settled_index: int | None) -> None:
        """Check all responses. An open stream must also be complete up to ``settled_index``, if given."""
        for received in self._stream.received:
            self._response = received.response
            self._check(received)
        if self._stream.is_open and settled_index is not None:
            self._at = self._response = None
            self._check_complete(self._history.states[settled_index].store.revision)

    def _require(self, condition: object, problem: str, watch: _Watch | None = None) -> None:
        if not condition:
            raise self._mismatch(problem, watch)

    def _refute(self, problem: str, watch: _Watch) -> None:
        self._require(not problem, problem, watch)

    def _mismatch(self, problem: str, watch: _Watch | None = None) -> CheckFailed:
        where = f"of c{self._stream.client} on n{self._stream.member}"
        if watch is None:
            facts = self._stream.wire.call.facts(answer=self._response)
            return CheckFailed(CHECK, f"the watch stream {where} {problem}", self._at, **facts)
        if watch.must_be_compacted:  # no event is due, so point to the compaction
            revisions = [state.store.compact_revision for state in self._history.states]
            index = revisions.index(watch.compacted_on_arrival)
            facts = watch.call.facts(log_index=index, answer=self._response)
        else:
            facts = watch.call.facts(revision=watch.due_revision, answer=self._response)
        return CheckFailed(
            CHECK, f"the watch {where} for {watched(watch.request)} {problem}", self._at, **facts
        )

    def _require_history(self, watch: _Watch, instead: str) -> None:
        """Fail if a watch began before the compact revision. ``instead`` is what it got."""
        expected = f"should have been canceled at once with compact revision {watch.compacted_on_arrival}"
        self._require(not watch.must_be_compacted, f"{expected}, but got {instead}", watch)

    def _since(self, index: int) -> list[State]:
        """Return the states from ``index`` up to the time of the response that is being checked."""
        return self._history.between(index, self._ceiling)

    def _may_read(self, state: State, request: WatchCreateRequest) -> bool:
        return state.auth.allows(self._user, READ, request.key or b"\0", request.range_end)

    def _check(self, received: StreamReply) -> None:
        """Check one response by its kind: a creation, a cancellation, events, or progress.

        The id ``NO_WATCH`` (-1) addresses the whole stream, but a client may also choose it for a watch.
        ``_require`` fails unless its condition holds, and ``_refute`` fails if it is given a problem.
        """
        response: WatchResponse = received.response
        self._at, self._ceiling = received.at, received.ceiling
        revision = response.header.revision if response.header else -1
        newest = self._history.states[self._ceiling].store.revision
        self._require(0 <= revision <= newest, "got a header revision that was not committed")
        watch = self._watches.get(response.watch_id)
        is_progress = not response.events and not response.canceled
        if response.created:
            self._check_created(response, revision)
        elif watch is None and response.watch_id == NO_WATCH and is_progress:
            self._check_stream_progress(revision)
        elif watch is None:
            raise self._mismatch(f"got a response for a watch that does not exist, {text_of(response)}")
        elif response.canceled:
            self._check_canceled(watch, response)
        elif response.events:
            self._check_events(watch, response, revision)
        elif response.watch_id == NO_WATCH:  # a watch with this id also gets the whole stream's progress
            if not watch.is_compacted:
                self._refute(watch.on_progress(revision), watch)
        else:
            may_be_notified = watch.request.progress_notify or self._may_need_login()
            self._require(may_be_notified, "got a progress notification without asking", watch)
            self._refute(watch.on_progress(revision), watch)

    def _check_stream_progress(self, revision: int) -> None:
        """Check that progress of the whole stream was requested, and is true of each of its watches."""
        was_requested = any(call.request.progress_request for call in self._stream.sent)
        self._require(was_requested, "got unrequested progress")
        for watch in self._watches.values():
            if not watch.is_compacted:
                self._refute(watch.on_progress(revision), watch)

    def _may_need_login(self) -> bool:
        """Whether the user may have become unknown. The stream may then report its progress and end."""
        states = self._since(min(watch.call.before for watch in self._watches.values()))
        was_enabled = any(new.auth.enabled and not old.auth.enabled for new, old in pairwise(states))
        has_met_snapshot = bool(self._stream.wire.skipped_entries)
        return was_enabled or (has_met_snapshot and may_be_another_user(self._user, states))

    def _check_created(self, response: WatchResponse, revision: int) -> None:
        """Check that the oldest unanswered create request was rightly refused or accepted."""
        self._require(self._creates, "got more created responses than it asked for")
        call = self._creates.popleft()
        watch = _Watch(call, revision, self._history)
        request = watch.request
        # The states in which the member may have answered: those with the revision in its response.
        states = [state for state in self._since(call.before) if state.store.revision == revision]
        self._require(states, "was created at a revision that its member did not have then", watch)
        must_refuse = self._is_invalid(watch) or self._is_token_revoked(states)
        permitted = [self._may_read(state, request) for state in states]
        if response.canceled:
            # The member may have forgotten a valid token since the stream began.
            blames_token = self._token and response.cancel_reason.endswith("invalid auth token")
            # A small limit on the memory of watches is soon reached, but never refuses a stream's only watch.
            # Other streams count too, so this one does not show whether the limit was reached.
            is_overloaded = response.cancel_reason == watch_limits.TOO_MANY and bool(self._watches)
            may_refuse = must_refuse or blames_token or is_overloaded or not all(permitted)
            self._require(may_refuse, f"was refused: {response.cancel_reason}", watch)
            return
        self._require(not must_refuse and any(permitted), "was not refused", watch)
        has_wanted_id = request.watch_id in (0, response.watch_id)  # 0 lets the member choose
        is_new_id = response.watch_id not in self._watches
        self._require(has_wanted_id and is_new_id, f"got the id {response.watch_id}", watch)
        self._watches[response.watch_id] = watch

    def _is_invalid(self, watch: _Watch) -> bool:
        """Return whether a watch has a negative start, an empty range, or asks for an id that is in use."""
        request = watch.request
        is_empty = request.range_end not in (b"", UNBOUNDED) and request.range_end <= watch.key
        is_id_taken = request.watch_id != 0 and request.watch_id in self._watches
        return request.start_revision < 0 or is_empty or is_id_taken

    def _is_token_revoked(self, states: list[State]) -> bool:
        """Return whether the stream has a token that is invalid in all of the states."""
        if not self._token:
            return False
        return all(state.auth.enabled and self._token not in state.auth.tokens for state in states)

    def _check_canceled(self, watch: _Watch, response: WatchResponse) -> None:
        """Check that a watch ended for a real compaction, a lost permission, or at the client's request."""
        states = self._since(watch.call.before)
        if compacted := response.compact_revision:
            is_real = any(state.store.compact_revision == compacted for state in states)
            self._require(is_real, f"was canceled for a compaction at {compacted} that did not happen", watch)
            self._refute(watch.on_compacted(compacted), watch)
            watch.is_compacted = True
            return
        if response.cancel_reason:
            # The server may cancel once auth is on, if the user may not read or if auth was off at some time.
            was_anonymous = any(not state.auth.enabled for state in states)  # the token was not looked at
            with_auth = [state for state in states if state.auth.enabled]
            is_denied = any(was_anonymous or not self._may_read(state, watch.request) for state in with_auth)
            self._require(is_denied, f"was wrongly canceled: {response.cancel_reason}", watch)
        else:
            self._require(
                self._was_canceled(response.watch_id, watch), "was canceled without a request", watch
            )
        del self._watches[response.watch_id]

    def _was_canceled(self, watch_id: int, watch: _Watch) -> bool:
        """Return whether the client has asked to cancel this id since it requested the watch."""
        later = self._stream.sent[self._stream.sent.index(watch.call) :]
        cancels = [call.request.cancel_request for call in later if call.request.cancel_request]
        return any(cancel.watch_id == watch_id for cancel in cancels)

    def _check_events(self, watch: _Watch, response: WatchResponse, revision: int) -> None:
        """Check that a response has the next events of a watch, and that its user may read them."""
        self._require(not watch.is_compacted, "got events after it was canceled for a compaction", watch)
        self._require_history(watch, instead="events")
        self._require(watch.request.fragment or not response.fragment, "got a fragment without asking", watch)
        # The latest state that was committed when the client read the response.
        newest = self._history.states[self._ceiling]
        watch.compacted = newest.store.compact_revision
        self._refute(watch.on_events(response), watch)
        last = _revision(response.events[-1])
        self._require(last <= revision, "got an event beyond its header revision", watch)
        if not self._may_read(newest, watch.request):
            # The user may not read now, but must have been allowed at some time since the last event.
            states = self._since(self._history.index_of[last])
            allowed = any(self._may_read(state, watch.request) for state in states)
            self._require(allowed, "got an event after its user had lost the permission", watch)

    def _check_complete(self, revision: int) -> None:
        """Check that a stream has had all its responses, and all events up to ``revision``."""
        self._require(not self._creates, "never got the response to a create request")
        for watch_id, watch in self._watches.items():
            self._require(
                not self._was_canceled(watch_id, watch), "never got the response to its cancel", watch
            )
            if not watch.is_compacted:
                self._require_history(watch, instead="no cancellation")
                if (event := watch.due(revision)) is not None:
                    raise self._mismatch(
                        f"never got {change_in(event)}, although its member is healthy", watch
                    )
        self._check_notified(revision)

    def _check_notified(self, revision: int) -> None:
        """Check that idle watches which asked for progress notifications got one up to ``revision``.

        A round of notifications reaches only as many watches as the member's queue holds, so with many
        watches some may still wait.
        """
        newest = self._history.states[-1].store.revision
        notifiable = [
            watch
            for watch in self._watches.values()
            if watch.request.progress_notify and not watch.is_compacted and watch.start <= newest + 1
        ]
        waiting = [watch for watch in notifiable if watch.start <= revision and watch.reached < revision]
        may_wait = max(0, len(notifiable) - PROGRESS_ROUNDS * watch_limits.MAX_QUEUED_REPLIES)
        if len(waiting) > may_wait:
            raise self._mismatch("got no progress notification while idle", waiting[0])
