"""Step checks of the state machine: the order of entries, their results, and the state after a restore."""

from asyncio import Future
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from raftkv.errors import RequestError
from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.reference import Reference
from raftkv.lab.sim.checks.steps.base import StepCheck, step_check
from raftkv.lab.sim.world.world import World
from raftkv.raft import Entry, EntryKind, Snapshot
from raftkv.server.node.proposals import Waiter
from raftkv.server.state.commands import Command, RequestId
from raftkv.server.state.machine import Applied

ORDER = "apply order"
AGREEMENT = "apply result"
ONCE = "apply once"
RESPONSE = "apply response"
RESTORED = "restored state"


class EntrySummary(NamedTuple):
    """A cheap summary of an entry's result and of the state after it, which is equal on all members."""

    revision: int
    compact_revision: int
    keys: int
    leases: int
    auth_revision: int
    duplicate: bool
    error: str


class ApplyHistory:
    """The first observed outcome of each entry, and the entry that executed each request."""

    def __init__(self, _world: World) -> None:
        self.outcomes: dict[int, tuple[EntrySummary, str]] = {}  # by index, with the member's name
        self.executed: dict[RequestId, Entry] = {}
        self.newest: dict[int, RequestId] = {}  # by member

    def revision_at(self, index: int) -> int:
        """Return the store's revision after an entry, or 0 if no member has applied it."""
        known = self.outcomes.get(index)
        return known[0].revision if known is not None else 0


@step_check
class ApplyCheck(StepCheck):
    """Follows one incarnation's state machine."""

    def start(self) -> None:
        self._history, self._machine = self.world.get(ApplyHistory), self.node.machine
        self._index = self.probe.index
        self._result: Applied | None = None
        self._applying: Entry | None = None
        self._awaited: dict[RequestId, tuple[Applied, Entry] | None] = {}
        intercept(self.node, "on_applied", self._on_applied)
        intercept(self.probe.waiters, "resolve", self._resolve)
        intercept(self.probe.waiters, "open", self._open)
        self._compare_state("restored")

    def applying(self, entry: Entry) -> None:
        if entry.index != self._index + 1:
            self.fail(ORDER, f"applied entry {entry.index} directly after entry {self._index}")
        elif not self.committed.holds(entry):
            self.fail(ORDER, f"applied entry {entry.index} of term {entry.term}, which is not committed")
        elif self._applying and self._machine.store.revision != self._history.revision_at(self._index):
            self.fail(ORDER, f"exposed a new revision before entry {entry.index} was fully applied")
        self._result, self._applying = None, entry

    def applied(self, entry: Entry) -> None:
        self._index, self._applying = entry.index, None
        self._check_outcome(entry, self._result)

    def _resolve(self, resolve: Callable[[Applied], None], result: Applied) -> None:
        self._result = result
        # Only the addition of a second voter may be answered before it is applied.
        if not self._applying and len(self.node.status().configuration.voters) != 2:
            self.fail(RESPONSE, "answered a membership change before applying it")
        resolve(result)

    def _check_outcome(self, entry: Entry, result: Applied | None) -> None:
        machine, store = self._machine, self._machine.store
        outcome = EntrySummary(
            store.revision,
            store.compact_revision,
            store.live_keys,
            len(machine.leases),
            machine.auth.revision,
            result is not None and result.duplicate,
            type(result.error).__name__ if result is not None and result.error is not None else "",
        )
        if result is not None and self._awaited.get(result.request_id, ()) is None:
            self._awaited[result.request_id] = result, entry
        if (known := self._history.outcomes.get(entry.index)) is None:
            self._history.outcomes[entry.index] = outcome, self.member.name
            self._check_effect(entry, outcome)
            if result is not None and entry.kind == EntryKind.COMMAND:
                self._check_once(entry, result)
        elif known[0] != outcome:
            differences = zip(EntrySummary._fields, outcome, known[0], strict=True)
            field, own, other = next(one for one in differences if one[1] != one[2])
            found = f"{field.replace('_', ' ')} {own!r} after entry {entry.index}"
            self.fail(AGREEMENT, f"has {found}, where {known[1]} had {other!r}")

    def _check_effect(self, entry: Entry, outcome: EntrySummary) -> None:
        if (known := self._history.outcomes.get(entry.index - 1)) is None:
            return
        before = known[0]
        if not 0 <= outcome.revision - before.revision <= 1:
            change = f"from revision {before.revision} to {outcome.revision}"
            self.fail(AGREEMENT, f"went {change} with the single entry {entry.index}")
        elif (outcome.duplicate or outcome.error) and outcome[:5] != before[:5]:
            why = outcome.error or "a duplicate"
            self.fail(AGREEMENT, f"changed its state with entry {entry.index}, which it rejected as {why}")

    def _check_once(self, entry: Entry, result: Applied) -> None:
        history, request = self._history, result.request_id
        first = history.executed.get(request)
        newest = history.newest.get(request.member)
        is_newest = newest is None or request > newest
        if first is not None and first.data != entry.data:
            self.fail(ONCE, f"found one request id on the different entries {first.index} and {entry.index}")
        elif result.duplicate:
            if is_newest:
                self.fail(ONCE, f"dropped the new request in entry {entry.index} as a duplicate")
        elif first is not None:
            self.fail(ONCE, f"executed the request of entry {first.index} again in entry {entry.index}")
        else:
            history.executed[request] = entry
            if is_newest:
                history.newest[request.member] = request

    def _open(
        self, open_: Callable[..., Waiter], request: RequestId, data: bytes, command: Command | None = None
    ) -> Waiter:
        waiter = open_(request, data, command)
        if data:  # not a membership change, which may be answered before it is applied
            self._awaited[request] = None
            waiter.future.add_done_callback(partial(self._check_response, request, data))
        return waiter

    def _check_response(self, request: RequestId, data: bytes, future: "Future[Any]") -> None:
        known = self._awaited.pop(request, None)
        if future.cancelled():
            return
        error = future.exception()
        if error is not None and not isinstance(error, RequestError):
            return  # the outcome is reported as unknown
        if known is None:
            self.fail(RESPONSE, f"answered its request {request.sequence} before applying it")
            return
        result, entry = known
        is_own = result.error is error and (error is not None or result.response is future.result())
        if entry.data != data or result.duplicate or not is_own:
            self.fail(RESPONSE, f"answered the request in entry {entry.index} with another result")

    def _on_applied(self, on_applied: Callable[[Snapshot], None], applied: Snapshot) -> None:
        if applied.index != self._index:
            self.fail(ORDER, f"reported index {applied.index} as applied")
        on_applied(applied)

    def installed(self, snapshot: Snapshot) -> None:
        if snapshot.index <= self._index:
            self.fail(ORDER, f"went back from index {self._index} to the snapshot at index {snapshot.index}")
        self._index, self._applying = snapshot.index, None
        self._compare_state("installed")

    def _compare_state(self, verb: str) -> None:
        if found := self.world.get(Reference).difference(self._machine, self._index):
            self.fail(
                RESTORED, f"{verb} a snapshot that differs from the log at index {self._index}: {found}"
            )
