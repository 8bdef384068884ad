"""Step checks of the state machine: the order of entries, their results, and the state after a restore."""

# ruff: noqa: SLF001

from asyncio import Future
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from raftkv.errors import RequestError
from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.checks.steps.probe import Probe
from raftkv.lab.sim.checks.steps.reference import Reference
from raftkv.raft import Entry, EntryKind, Snapshot, Write
from raftkv.server.node.proposals import Waiter
from raftkv.server.state.commands import Command, RequestId
from raftkv.server.state.machine import Applied, Machine

ORDER = "apply order"
AGREEMENT = "apply result"
ONCE = "apply once"
RESPONSE = "apply response"
RESTORED = "restored state"


class Outcome(NamedTuple):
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

    def __init__(self) -> None:
        self.outcomes: dict[int, tuple[Outcome, str]] = {}  # by index, with the member's name
        self.executed: dict[RequestId, Entry] = {}
        self.newest: dict[int, RequestId] = {}  # by member

    def revision_at(self, index: int) -> int:
        """Return the store's revision after an entry, or 0 if no member has applied it."""
        known = self.outcomes.get(index)
        return known[0].revision if known is not None else 0


class ApplyCheck:
    """Follows one incarnation's state machine, and keeps ``Probe.applied`` up to date."""

    def __init__(self, probe: Probe, history: ApplyHistory, reference: Reference) -> None:
        self._probe, self._history, self._reference = probe, history, reference
        self._loop, self._machine = probe.node.ready_loop, probe.node.machine
        self._result: Applied | None = None
        self._is_applying = False
        self._awaited: dict[RequestId, tuple[Applied, Entry] | None] = {}
        intercept(self._loop, "_apply", self._apply)
        intercept(self._loop, "_install_snapshot", self._install)
        intercept(self._loop, "_set_applied", self._set_applied)
        intercept(probe.node._waiters, "resolve", self._resolve)
        intercept(probe.node._waiters, "open", self._open)
        self._compare_state("restored")

    def _apply(self, apply: Callable[[Entry], None], entry: Entry) -> None:
        probe = self._probe
        if entry.index != probe.applied + 1:
            probe.fail(ORDER, f"applied entry {entry.index} directly after entry {probe.applied}")
        elif not probe.committed.holds(entry):
            probe.fail(ORDER, f"applied entry {entry.index} of term {entry.term}, which is not committed")
        self._result, self._is_applying = None, True
        apply(entry)
        self._is_applying = False
        if self._loop._applying is not None:
            if self._machine.store.revision != self._history.revision_at(probe.applied):
                probe.fail(ORDER, f"exposed a new revision before entry {entry.index} was fully applied")
            return
        probe.applied = entry.index
        self._check_outcome(entry, self._result)
        for listener in probe.on_applied:
            listener(entry)

    def _resolve(self, resolve: Callable[[Applied], None], result: Applied) -> None:
        self._result = result
        # Only the addition of a second voter may be answered before it is applied.
        if not self._is_applying and len(self._probe.node.status().configuration.voters) != 2:
            self._probe.fail(RESPONSE, "answered a membership change before applying it")
        resolve(result)

    def _check_outcome(self, entry: Entry, result: Applied | None) -> None:
        probe, machine, store = self._probe, self._machine, self._machine.store
        outcome = Outcome(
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
            self._history.outcomes[entry.index] = outcome, probe.member.name
            self._check_effect(entry, outcome)
            if result is not None and entry.kind == EntryKind.COMMAND:
                self._check_once(entry, result)
        elif known[0] != outcome:
            differences = zip(Outcome._fields, outcome, known[0], strict=True)
            field, own, other = next(one for one in differences if one[1] != one[2])
            found = f"{field.replace('_', ' ')} {own!r} after entry {entry.index}"
            probe.fail(AGREEMENT, f"has {found}, where {known[1]} had {other!r}")

    def _check_effect(self, entry: Entry, outcome: Outcome) -> None:
        if (known := self._history.outcomes.get(entry.index - 1)) is None:
            return
        before = known[0]
        if not 0 <= outcome.revision - before.revision <= 1:
            change = f"from revision {before.revision} to {outcome.revision}"
            self._probe.fail(AGREEMENT, f"went {change} with the single entry {entry.index}")
        elif (outcome.duplicate or outcome.error) and outcome[:5] != before[:5]:
            why = outcome.error or "a duplicate"
            self._probe.fail(
                AGREEMENT, f"changed its state with entry {entry.index}, which it rejected as {why}"
            )

    def _check_once(self, entry: Entry, result: Applied) -> None:
        history, request = self._history, result.request_id
        first = history.executed.get(request)
        newest = history.newest.get(request.member)
        is_newest = newest is None or request > newest
        if first is not None and first.data != entry.data:
            self._probe.fail(
                ONCE, f"found one request id on the different entries {first.index} and {entry.index}"
            )
        elif result.duplicate:
            if is_newest:
                self._probe.fail(ONCE, f"dropped the new request in entry {entry.index} as a duplicate")
        elif first is not None:
            self._probe.fail(
                ONCE, f"executed the request of entry {first.index} again in entry {entry.index}"
            )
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
            self._probe.fail(RESPONSE, f"answered its request {request.sequence} before applying it")
            return
        result, entry = known
        is_own = result.error is error and (error is not None or result.response is future.result())
        if entry.data != data or result.duplicate or not is_own:
            self._probe.fail(RESPONSE, f"answered the request in entry {entry.index} with another result")

    def _set_applied(self, set_applied: Callable[[Snapshot], None], applied: Snapshot) -> None:
        if applied.index != self._probe.applied:
            self._probe.fail(ORDER, f"reported index {applied.index} as applied")
        set_applied(applied)

    def _install(self, install: Callable[[Write], None], write: Write) -> None:
        probe = self._probe
        assert write.snapshot is not None, "only a Write with a snapshot is installed"
        if write.snapshot.index <= probe.applied:
            probe.fail(ORDER, f"went back to the snapshot at index {write.snapshot.index}")
        probe.applied = write.snapshot.index
        install(write)
        self._compare_state("installed")
        for listener in probe.on_applied:
            listener(None)

    def _compare_state(self, verb: str) -> None:
        probe = self._probe
        expected = _content(self._reference.state_at(probe.applied))
        for name, content in _content(self._machine).items():
            if content != expected[name]:
                problem = f"{verb} a snapshot whose {name} differs from the state at index {probe.applied}"
                probe.fail(RESTORED, problem)


def _content(machine: Machine) -> dict[str, object]:
    """Return every section of a state, and the indexes that loading must rebuild."""
    store = machine.store
    return {
        **{f'section "{section.name}"': list(section.content()) for section in machine.sections()},
        "applied index": machine.applied_index,
        "number of keys": store.live_keys,
        "index of leased keys": {
            lease: sorted(store.table.attachments.unsorted_keys_of(lease)) for lease in machine.leases.ids()
        },
    }
