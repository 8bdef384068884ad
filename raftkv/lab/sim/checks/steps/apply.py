"""Step checks of the state machine: the order of entries, their results, and the state after a restore."""

from asyncio import Future
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from raftkv.errors import RequestError
from raftkv.lab.invariants.hooks import intercept
from raftkv.lab.sim.api.content import difference_from_model
from raftkv.lab.sim.api.history import History, history_of
from raftkv.lab.sim.api.model import is_error
from raftkv.lab.sim.checks.steps.base import StepCheck
from raftkv.lab.sim.difference import difference
from raftkv.raft import Entry, EntryKind, Snapshot
from raftkv.server.node.proposals import Waiter
from raftkv.server.state.commands import Command, RequestId
from raftkv.server.state.machine import Applied
from raftkv.text.values import plain

ORDER = "apply order"
AGREEMENT = "apply result"
ONCE = "apply once"
RESPONSE = "apply response"
RESTORED = "restored state"


class StateSummary(NamedTuple):
    """The parts of a state that are cheap enough to compare with the model after every entry."""

    revision: int
    compact_revision: int
    keys: int
    leases: int
    auth_revision: int


class ApplyCheck(StepCheck):
    """Compares one incarnation's state machine with the model."""

    def start(self) -> None:
        self._machine = self.node.machine
        self._index = self.probe.index
        self._result: Applied | None = None
        self._applying: Entry | None = None
        self._awaited: dict[RequestId, tuple[Applied, Entry] | None] = {}
        """This member's open requests: None at first, then the result and the entry that first had it."""
        intercept(self.node, "on_applied", self._on_applied)
        intercept(self.probe.waiters, "resolve", self._resolve)
        intercept(self.probe.waiters, "open", self._open)
        self._compare_state("restored")

    def applying(self, entry: Entry) -> None:
        """Check that an entry is the next committed one, and that it shows no effect while half applied."""
        if entry.index != self._index + 1:
            self.fail(
                ORDER,
                f"applied entry {entry.index} directly after entry {self._index}",
                log_index=entry.index,
            )
        elif not self.committed.holds(entry):
            self.fail(
                ORDER,
                f"applied entry {entry.index} of term {entry.term}, which is not committed",
                log_index=entry.index,
            )
        # A large entry is applied in slices, with a call for each. ``_applying`` is set after the first.
        elif self._applying and self._machine.store.revision != self._revision_in_model():
            self.fail(
                ORDER,
                f"exposed a new revision before entry {entry.index} was fully applied",
                log_index=entry.index,
            )
        self._result, self._applying = None, entry

    def _revision_in_model(self) -> int:
        return history_of(self.world).states[self._index].store.revision

    def applied(self, entry: Entry) -> None:
        self._index, self._applying = entry.index, None
        self._check_outcome(entry, self._result)

    def _resolve(self, resolve: Callable[[Applied], None], result: Applied) -> None:
        """Record and check the result that the member hands to a waiting request, and pass it on."""
        self._result = result
        if not (self._applying or self._has_stored_second_voter()):
            self.fail(RESPONSE, "answered a membership change before applying it")
        resolve(result)

    def _has_stored_second_voter(self) -> bool:
        """Return whether a change to two voters is durable. It cannot commit until the second one starts."""
        status = self.node.status()
        return len(status.configuration.voters) == 2 and status.configuration_index <= status.durable_index

    def _check_outcome(self, entry: Entry, result: Applied | None) -> None:
        """Compare an applied entry's result, and a summary of the state after it, with the model."""
        if result is not None:
            # Keep the first result of this member's own request, to compare with its response later.
            is_awaited = result.request_id in self._awaited
            if is_awaited and self._awaited[result.request_id] is None:
                self._awaited[result.request_id] = result, entry
        if self.world.failures:
            return  # the entry may not be in the committed log
        history = history_of(self.world)
        if entry.kind == EntryKind.COMMAND:
            self._check_result(entry, result, history)
        machine, store, model = self._machine, self._machine.store, history.states[entry.index]
        found = StateSummary(
            store.revision,
            store.compact_revision,
            store.live_keys,
            len(machine.leases),
            machine.auth.revision,
        )
        expected = StateSummary(
            model.store.revision,
            model.store.compact_revision,
            len(model.store.now),
            len(model.leases),
            model.auth.revision,
        )
        if problem := difference(found, expected, "state"):
            self.fail(
                AGREEMENT,
                f"differs from the model after entry {entry.index}: {problem}",
                log_index=entry.index,
            )

    def _check_result(self, entry: Entry, result: Applied | None, history: History) -> None:
        """Check that only the first entry with a request id is executed, and with the model's outcome."""
        if result is None:
            self.fail(RESPONSE, f"applied entry {entry.index}, but dropped its result", log_index=entry.index)
            return
        first = history.request_ids.index_of(result.request_id)  # 0 if the model executes none
        if first and history.entries[first - 1].data != entry.data:
            self.fail(
                ONCE,
                f"found one request id on the different entries {first} and {entry.index}",
                log_index=entry.index,
            )
        elif result.duplicate and first == entry.index:
            self.fail(
                ONCE, f"dropped the new request in entry {entry.index} as a duplicate", log_index=entry.index
            )
        elif not result.duplicate and first != entry.index:
            self.fail(
                ONCE,
                f"executed the request in entry {entry.index}, which is a duplicate",
                log_index=entry.index,
            )
        elif (write := history.writes.get(entry.index)) is not None:  # other commands show only in the state
            found = type(result.error).__name__ if result.error else "success"
            expected = write.result.__name__ if is_error(write.result) else "success"
            if found != expected:
                self.fail(
                    AGREEMENT,
                    f"applied entry {entry.index} with {found}, but the model gives {expected}",
                    log_index=entry.index,
                    request=plain(write.command.request),
                )

    def _open(
        self, open_: Callable[..., Waiter], request: RequestId, data: bytes, command: Command | None = None
    ) -> Waiter:
        """Let the member open a waiter for its proposal, and check the response that it will get."""
        waiter = open_(request, data, command)
        if data:  # not a membership change, which may be answered before it is applied
            self._awaited[request] = None
            waiter.future.add_done_callback(partial(self._check_response, request, data))
        return waiter

    def _check_response(self, request: RequestId, data: bytes, future: Future[Any]) -> None:
        """Check that a proposal's waiter got the very result that applying its own entry produced."""
        known = self._awaited.pop(request, None)
        if future.cancelled():
            return
        error = future.exception()
        if error is not None and not isinstance(error, RequestError):
            return  # it has no result; the checks of availability judge such errors
        if known is None:
            self.fail(RESPONSE, f"answered its request {request.sequence} before applying it")
            return
        result, entry = known
        if error is None:
            is_same_result = result.error is None and result.response is future.result()
        else:
            is_same_result = result.error is error
        if entry.data != data or result.duplicate or not is_same_result:
            self.fail(
                RESPONSE,
                f"answered the request in entry {entry.index} with another result",
                log_index=entry.index,
            )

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
        """Compare the state from a snapshot with the model. ``verb`` is "restored" or "installed"."""
        if found := difference_from_model(self._machine, self._index, history_of(self.world)):
            self.fail(
                RESTORED,
                f"{verb} a snapshot that differs from the log at index {self._index}: {found}",
                log_index=self._index,
            )
