"""Step checks of watch streams: every response is compared with the committed changes as it is sent."""

from collections.abc import Iterator

from raftkv.lab.sim.api.check_watches import NO_WATCH, WatchFollower
from raftkv.lab.sim.checks.reference import Reference
from raftkv.lab.sim.checks.steps.base import StepCheck, step_check
from raftkv.lab.sim.world.events import on
from raftkv.schema.watch import WatchCreateRequest, WatchRequest, WatchResponse

EVENTS = "watch events"
PROGRESS = "watch progress"


@step_check
class WatchCheck(StepCheck):
    """Follows the watches of one incarnation, be they synced, unsynced or continued after a snapshot."""

    def start(self) -> None:
        self._reference = self.world.get(Reference)
        self._streams: dict[int, tuple[Iterator[WatchCreateRequest], dict[int, WatchFollower], object]] = {}
        on(self.probe.services, "watch_sent", self._check)

    def _check(self, requests: list[WatchRequest], response: WatchResponse) -> None:
        if id(requests) not in self._streams:  # the entry keeps the list alive, and with it its id
            wanted = (one.create_request for one in requests if one.create_request)
            self._streams[id(requests)] = wanted, {}, requests
        creates, watches, _ = self._streams[id(requests)]
        number, revision = response.watch_id, response.header.revision if response.header else 0
        self._reference.extend_events()
        if response.created:  # each request gets one such response, in order
            watch = WatchFollower(next(creates), revision, self._reference.events)
            watches |= {} if response.canceled else {number: watch}
        elif response.canceled:
            if (ended := watches.pop(number, None)) and response.compact_revision:
                self._refute(EVENTS, ended.on_compacted(response.compact_revision))
        elif number not in watches and (number != NO_WATCH or response.events):
            self.fail(EVENTS, f"sent a response for watch {number}, which is not open")
        elif response.events:
            self._refute(EVENTS, watches[number].on_events(response))
        elif revision > (current := self.node.machine.store.revision):
            self.fail(PROGRESS, f"announced progress to revision {revision}, but is at revision {current}")
        else:
            for watch in watches.values() if number == NO_WATCH else [watches[number]]:
                self._refute(PROGRESS, watch.on_progress(revision))

    def _refute(self, check: str, problem: str) -> None:
        if problem:
            self.fail(check, f"served a watch that {problem}")
