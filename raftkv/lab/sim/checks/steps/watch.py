"""Step checks of watch streams: every response is compared with the committed changes as it is sent."""

from collections.abc import Iterator

from raftkv.lab.sim.api.check_watches import NO_WATCH, WatchFollower
from raftkv.lab.sim.api.history import history_of
from raftkv.lab.sim.checks.steps.base import StepCheck
from raftkv.lab.sim.world.calls import ApiCall, ClientStream
from raftkv.lab.sim.world.handlers import on
from raftkv.schema.watch import WatchResponse

EVENTS = "watch events"
PROGRESS = "watch progress"


class WatchCheck(StepCheck):
    """Follows the watches of one incarnation, be they synced, unsynced or continued after a snapshot."""

    def start(self) -> None:
        self._streams: dict[ClientStream, tuple[Iterator[ApiCall], dict[int, WatchFollower]]] = {}
        """For each stream: its create requests that are not answered yet, and its watches by id."""
        on(self.probe.connection, "responded", self._responded)

    def _responded(self, stream: ClientStream, response: object) -> None:
        """Check a response on a watch stream. At the first one, begin to follow that stream."""
        if not isinstance(response, WatchResponse):
            return
        if stream not in self._streams:
            # This generator also sees the requests that arrive later.
            creates = (call for call in stream.arrived if call.request.create_request)
            self._streams[stream] = (creates, {})
        self._check(stream, response)

    def _check(self, stream: ClientStream, response: WatchResponse) -> None:
        """Check one response by its kind: a creation, a cancellation, events, or progress."""
        creates, watches = self._streams[stream]
        number = response.watch_id
        revision = response.header.revision if response.header else 0
        is_stream_progress = number == NO_WATCH and not response.events
        if response.created:  # each request gets one such response, in order
            watch = WatchFollower(next(creates), revision, history_of(self.world).events)
            if not response.canceled:
                watches[number] = watch
        elif response.canceled:
            if (ended := watches.pop(number, None)) and response.compact_revision:
                self._refute(EVENTS, response, ended, ended.on_compacted(response.compact_revision))
        elif number not in watches and not is_stream_progress:
            self.fail(
                EVENTS,
                f"sent a response for watch {number}, which is not open",
                **stream.call.facts(answer=response),
            )
        elif response.events:
            self._check_events(response, watches[number])
        elif revision > (current := self.node.machine.store.revision):
            problem = f"announced progress to revision {revision}, but is at revision {current}"
            self.fail(PROGRESS, problem, **stream.call.facts(answer=response))
        else:
            addressed = watches.values() if number == NO_WATCH else [watches[number]]
            for watch in addressed:
                self._refute(PROGRESS, response, watch, watch.on_progress(revision))

    def _check_events(self, response: WatchResponse, watch: WatchFollower) -> None:
        problem, compacted = watch.on_events(response), self.node.machine.store.compact_revision
        if problem and 0 < watch.due_revision < compacted:
            problem += f", and was not canceled with compact revision {compacted}"
        self._refute(EVENTS, response, watch, problem)

    def _refute(self, check: str, response: WatchResponse, watch: WatchFollower, problem: str) -> None:
        """Fail the run with ``problem``, which a method of ``watch`` has returned, unless that is ""."""
        if problem:
            facts = watch.call.facts(revision=watch.due_revision, answer=response)
            self.fail(check, f"served a watch that {problem}", **facts)
