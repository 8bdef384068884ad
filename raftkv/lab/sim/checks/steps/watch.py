"""Step checks of watch streams: every reply is compared with the committed changes as it is handed over."""

from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.steps.probe import Probe
from raftkv.lab.sim.checks.steps.reference import Reference
from raftkv.lab.workloads.port import Change
from raftkv.schema.watch import FilterType, WatchCreateRequest
from raftkv.server.service.watch import NO_WATCH
from raftkv.server.service.watch_replies import WatchReply
from raftkv.server.state.mvcc.versions import KEY, MOD

EVENTS = "watch events"
PROGRESS = "watch progress"


@dataclass(slots=True)
class _Watch:
    """A watch's request, and the first revision that its replies have not covered yet."""

    request: WatchCreateRequest
    next_revision: int

    def wants(self, change: Change) -> bool:
        """Return whether a change is in the watch's range and passes its filters."""
        key, end = self.request.key or b"\0", self.request.range_end
        if (FilterType.NODELETE if change.value is None else FilterType.NOPUT) in self.request.filters:
            return False
        return key <= change.key and (end == b"\0" or change.key < end) if end else change.key == key


class WatchCheck(dict[Any, None]):
    """Replaces a node's registry of open watch streams, in order to attach a check to each new one."""

    def __init__(self, probe: Probe, reference: Reference) -> None:
        super().__init__()
        self._probe, self._reference = probe, reference
        probe.node.metrics.watch_streams = self

    def __setitem__(self, stream: Any, value: None) -> None:
        super().__setitem__(stream, value)
        _StreamCheck(self._probe, self._reference, stream)


class _StreamCheck:
    """Follows the watches of one stream, whether they are synced, unsynced or continue after a snapshot."""

    def __init__(self, probe: Probe, reference: Reference, stream: object) -> None:
        self._probe, self._reference = probe, reference
        self._requested: deque[_Watch] = deque()  # each gets one ``created`` reply, in order
        self._watches: dict[int, _Watch] = {}
        intercept(stream, "_create", self._create)
        intercept(stream, "replies", self._replies)

    def _create(self, create: Callable[[WatchCreateRequest], None], request: WatchCreateRequest) -> None:
        start = request.start_revision or self._probe.node.machine.store.revision + 1
        self._requested.append(_Watch(request, start))
        create(request)

    async def _replies(self, replies: Callable[[], Awaitable[list[WatchReply]]]) -> list[WatchReply]:
        found = await replies()
        for reply in found:
            self._check(reply)
        return found

    def _check(self, reply: WatchReply) -> None:
        response, number = reply.response, reply.response.watch_id
        if response.created:
            watch = self._requested.popleft()
            if not response.canceled:
                self._watches[number] = watch
        elif response.canceled:
            self._check_cancellation(self._watches.pop(number, None), response.compact_revision)
        elif number != NO_WATCH and number not in self._watches:
            self._probe.fail(EVENTS, f"sent a reply for watch {number}, which is not open")
        elif reply.changes is not None:
            sent = [(version[MOD], version[KEY]) for version in reply.changes.versions]
            self._check_events(self._watches[number], sent)
        elif response.header is not None:
            for watch in self._watches.values() if number == NO_WATCH else [self._watches[number]]:
                self._check_progress(watch, response.header.revision)

    def _due(self, watch: _Watch, last: int) -> list[tuple[int, bytes]]:
        changes = self._reference.changes(watch.next_revision, last)
        return [(change.revision, change.key) for change in changes if watch.wants(change)]

    def _check_events(self, watch: _Watch, sent: list[tuple[int, bytes]]) -> None:
        last = sent[-1][0] if sent else 0
        due = self._due(watch, last)
        if sent != due:
            missing = [one for one in due if one not in sent]
            extra = [one for one in sent if one not in due] or sent
            revision, key = (missing or extra)[0]
            did = "skipped" if missing else "repeated or wrongly sent"
            problem = f"{did} the change of {key!r} at revision {revision}"
            self._probe.fail(EVENTS, f"{problem} for a watch that was at revision {watch.next_revision}")
        watch.next_revision = max(watch.next_revision, last + 1)

    def _check_progress(self, watch: _Watch, revision: int) -> None:
        announced = f"announced progress to revision {revision}"
        if revision > (current := self._probe.node.machine.store.revision):
            self._probe.fail(PROGRESS, f"{announced}, but its store is at revision {current}")
        elif due := self._due(watch, revision):
            self._probe.fail(PROGRESS, f"{announced} before sending the change at revision {due[0][0]}")
        watch.next_revision = max(watch.next_revision, revision + 1)

    def _check_cancellation(self, watch: _Watch | None, compact_revision: int) -> None:
        if watch is not None and 0 < compact_revision <= watch.next_revision:
            problem = (
                f"ended a watch at revision {watch.next_revision} for a compaction at {compact_revision}"
            )
            self._probe.fail(EVENTS, problem)
