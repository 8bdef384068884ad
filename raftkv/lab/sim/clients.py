"""The simulated clients: they run a scenario's operations through its workload."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from random import Random
from typing import Any

from raftkv.errors import ConfigError, RaftKvError, TooManyOps
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.sim.api.generate import API_WORKLOADS
from raftkv.lab.sim.api.workload import ApiWorkload
from raftkv.lab.sim.scenario import DEFAULT_WORKLOAD, Operation, Scenario, client_number, member_number
from raftkv.lab.sim.world.calls import ApiCall, ClientStream
from raftkv.lab.sim.world.members import Member
from raftkv.lab.sim.world.world import World
from raftkv.lab.workloads import make
from raftkv.lab.workloads.kv import KvWorkload
from raftkv.lab.workloads.mixed import MixedWorkload
from raftkv.lab.workloads.port import ChangeHistory, Client, Workload, WrongAnswer
from raftkv.schema.election import LeaderRequest, LeaderResponse
from raftkv.schema.watch import WatchCreateRequest, WatchRequest, WatchResponse

CLIENT_TIMEOUTS_SECONDS = (3.0, 3.0, 12.0)
"""Request timeouts in seconds, assigned to clients in rotation.

The long one lets some clients wait for the member's own response.
"""

PROBES = ("c901", "c902")
"""The two clients that check at the end that members serve: one writes, the other reads."""

RETRY_SECONDS = 0.05
"""Seconds between two attempts to write a workload's initial data."""

WAITING_VERBS = ("watch", "observe", "rest", "update", "acquire", "campaign")
"""The requests that may outlast a client's timeout in a healthy cluster."""

WRONG_ANSWER = "wrong answer"
"""The check that fails when a client sees an impossible response."""

NOT_SENT = "not sent"
FATES = {Outcome.FAIL: "refused or failed", Outcome.UNKNOWN: "unanswered or cut short"}

PROBE_KEY = "#last"
"""The key that the final probes write when the workload is not ``kv``. No script can name it."""


def workload_of(world: World) -> Workload:
    """Return the workload that runs the scenario's operations. Raises ConfigError."""
    scenario = world.scenario
    if scenario.workload in API_WORKLOADS:
        return ApiWorkload(scenario.workload, world)
    clients = len({operation.client for operation in scenario.operations})
    if scenario.workload != DEFAULT_WORKLOAD:
        return make(scenario.workload, clients=clients, random=Random(scenario.seed))
    words = {word for operation in scenario.operations for word in operation.words}
    keys = sorted(word for word in words if word.startswith("k"))  # keys are k1, k2 and so on
    return KvWorkload(clients, keys=keys, alone=True)


def with_clock_faults(truth: ChangeHistory, scenario: Scenario) -> ChangeHistory:
    """Return the history with the tolerance for early lease expiry that the clock faults call for.

    A lease expires by the leader's clock. A forward jump makes that earlier by the jump's length (``slack``),
    and a fast clock by a fraction of the TTL (``drift``).
    """
    jumped_seconds, fastest_rate = [], 1.0
    for fault in scenario.faults:
        if fault.kind == "jump":
            _member, seconds, *_ = fault.words
            jumped_seconds.append(max(0.0, float(seconds)))
        elif fault.kind == "drift":
            _member, rate, *_ = fault.words
            fastest_rate = max(fastest_rate, float(rate))
    return truth._replace(slack=sum(jumped_seconds), drift=1 - 1 / fastest_rate)


class SimPort:
    """The workloads' interface to one simulated member, on the loop's own clock.

    ``operation`` is the number of the client's operation. ``requests`` counts its calls and streams, and
    ``error`` is the text of the last error. ``is_retried`` means that the run repeats it until it succeeds.
    """

    def __init__(
        self, world: World, member: Member, client: int = 0, operation: int = 0, *, is_retried: bool = False
    ) -> None:
        self._client = client
        self._world = world
        self._is_retried = is_retried
        self.member = member
        self.requests = 0
        self.operation = operation
        self.error = ""
        self.is_refused = False
        """Whether the response is an error, even if the operation counts as completed."""
        self.remarks: list[str] = []
        """The ways in which the operation did less than it says. A session may add one much later."""

    def now(self) -> float:
        """Return the simulated time in seconds."""
        return self._world.loop.now

    async def sleep(self, seconds: float) -> None:
        """Wait for ``seconds`` of simulated time."""
        await asyncio.sleep(seconds)

    async def call(self, message: Any) -> Any:
        """Send a request and return its response."""
        try:
            return await self._world.ask(self._new_call(message))
        except RaftKvError as error:
            self.error = str(error)
            scenario, option = self._world.scenario, "option max-txn-ops"
            # The script's own limit would make every retry fail, so the script is at fault, not the cluster.
            if isinstance(error, TooManyOps) and self._is_retried and option in scenario.lines:
                cause = (
                    f"{option} is too small for the first and last requests of workload {scenario.workload}"
                )
                raise scenario.error_at(option, cause) from None
            raise

    def watch(self, request: WatchCreateRequest) -> AbstractAsyncContextManager[AsyncIterator[WatchResponse]]:
        """Open a watch stream."""
        return self._open(WatchRequest(create_request=request))

    def observe(self, request: LeaderRequest) -> AbstractAsyncContextManager[AsyncIterator[LeaderResponse]]:
        """Open a stream of an election's leaders."""
        return self._open(request)

    def _open(self, request: Any) -> AbstractAsyncContextManager[AsyncIterator[Any]]:
        return self._world.open(ClientStream(self._world.loop, self._new_call(request)))

    def _new_call(self, request: Any) -> ApiCall:
        self.requests += 1
        return self._world.new_call(self.member, request, client=self._client, operation=self.operation)


class SimClients:
    """The clients of one run. ``probes`` is the workload of those that check that healed members serve."""

    def __init__(self, world: World) -> None:
        self._world = world
        # ``probes`` is the workload of the two clients that test at the end whether healed members serve.
        # Only the default and the API workloads can do that themselves.
        self.workload = self.probes = workload_of(world)
        if self.workload.name not in (DEFAULT_WORKLOAD, *API_WORKLOADS):
            self.probes = KvWorkload(len(PROBES), probe=PROBE_KEY, prefix="")
            for operation in world.scenario.operations:
                if operation.client in PROBES:
                    cause = f"{operation.client} is the simulator's; use another client"
                    raise world.scenario.error_at(operation, cause)
        self._scripted = frozenset(world.scenario.operations)
        self.operations = self.completed = 0
        self.unanswered_at = 0.0
        """The start time of the latest request whose outcome is unknown, apart from ``WAITING_VERBS``."""
        # For the report: why an operation did not succeed, and how one did less than it says.
        self._fates: dict[Operation, str] = {}
        self._remarks: dict[Operation, list[str]] = {}
        self._begun: list[tuple[int, float]] = []  # the client and the time of each operation, by its number
        self.sessions: dict[str, Client] = {}
        self.prepared: asyncio.Task[bool] | None = None
        self.serving: Callable[[], list[Member]] | None = None
        """After healing, returns the members that get requests."""

    @property
    def has_separate_probes(self) -> bool:
        """Whether the workload, such as ``bank``, has its own first and last requests besides the probes."""
        return self.probes is not self.workload

    @property
    def fates(self) -> dict[Operation, str]:
        """The outcome, in words, of each operation that did not succeed, or did less than it says."""
        remarks = {operation: texts[0] for operation, texts in self._remarks.items() if texts}
        return remarks | self._fates

    async def client(self, name: str, operations: list[Operation]) -> None:
        """Run one client's operations in order, none before its scheduled time.

        After healing, only operations for the members in ``serving`` are sent. A removed member may be
        running but unresponsive, and every request to it would wait for the full timeout.
        """
        loop = self._world.loop
        self._fates |= dict.fromkeys(operations, NOT_SENT)
        if self.prepared is not None and not await asyncio.shield(self.prepared):
            return
        session = self.new_session(name)
        for operation in operations:
            await asyncio.sleep(max(0.0, operation.at - loop.now))
            if not self._is_too_late(operation):
                await self.request(session, operation)

    async def prepare(self) -> bool:
        """Write the workload's initial data, trying the members in turn.

        Returns False if no member is left to try.
        """
        turn = 0
        while members := self._usable_members():
            port = SimPort(self._world, members[turn % len(members)], is_retried=True)
            try:
                async with asyncio.timeout(CLIENT_TIMEOUTS_SECONDS[0]):
                    await self.workload.prepare(port)
            except ConfigError:
                raise
            except RaftKvError, TimeoutError:
                self.unanswered_at = max(self.unanswered_at, port.now())
                await asyncio.sleep(RETRY_SECONDS)
                turn += 1
            else:
                return True
        return False

    def _usable_members(self) -> list[Member]:
        if self.serving is None:
            return list(self._world.members.values())
        return self.serving()

    def _is_too_late(self, operation: Operation) -> bool:
        """Return whether to skip an operation: after healing, overdue ones and those for unhealed members."""
        if self._world.healed_at is None or self.serving is None:
            return False
        if operation.at < self._world.healed_at:
            return True
        return operation.via not in [member.name for member in self.serving()]

    def new_session(self, name: str) -> Client:
        """Create a workload client."""
        workload = self.probes if name in PROBES else self.workload
        session = self.sessions[name] = workload.client(client_number(name))
        return session

    async def request(self, session: Client, operation: Operation, timeout_seconds: float = 0.0) -> bool:
        """Run one operation and return whether it succeeded. A timeout of 0 selects the client's own."""
        member = self._world.members.get(member_number(operation.via))
        if member is None:
            return False
        client = client_number(operation.client)
        if not timeout_seconds:
            timeout_seconds = CLIENT_TIMEOUTS_SECONDS[client % len(CLIENT_TIMEOUTS_SECONDS)]
        self._begun.append((client, self._world.loop.now))
        number = len(self._begun)
        port = SimPort(self._world, member, client, number, is_retried=operation not in self._scripted)
        self._remarks[operation] = port.remarks
        events, begun = self._world.events, port.now()
        self.operations += 1
        events.requested(operation, number)
        try:
            async with asyncio.timeout(timeout_seconds):
                outcome = await session.run(operation.words, port)
        except WrongAnswer as error:
            session.give_up(operation.words, begun)
            self._world.fail(
                WRONG_ANSWER,
                f"{operation.via}: {error}",
                members=(member.number,),
                client=client,
                request=" ".join(operation.words),
                operation=number,
            )
            events.responded(number, "wrong", partial(str, error))
            return False
        except TimeoutError:
            session.give_up(operation.words, begun)
            self._world.note(f"{operation.client} gave up")
            events.responded(number, Outcome.UNKNOWN.value, str)
            self._settle(operation, Outcome.UNKNOWN, begun)
            return False
        except ConfigError as error:
            raise self._world.scenario.error_at(operation, str(error)) from None
        except asyncio.CancelledError:
            session.give_up(operation.words, begun)  # the run is ending; keep the operation for the checkers
            raise
        self._world.note(f"{operation.client} {operation.words} {outcome.value}")
        if not port.requests:  # nothing was sent, e.g. to release a lock that is not held
            self.operations -= 1
        elif outcome is not Outcome.UNKNOWN:
            self.completed += 1
        # "rest" is a client's pause, which completes without sending anything.
        if port.requests or self._verb_of(operation) == "rest":
            self._settle(operation, outcome, begun, port.error)
        shown = Outcome.FAIL if port.is_refused else outcome
        events.responded(number, shown.value, session.answer if outcome is Outcome.OK else lambda: port.error)
        return outcome is Outcome.OK

    def number_at(self, client: int, time: float) -> int:
        """Return the number of the operation that a client was running at a time, or 0. It runs only one."""
        numbered = enumerate(self._begun, 1)
        return max(
            (number for number, (who, begun) in numbered if who == client and begun <= time), default=0
        )

    def _verb_of(self, operation: Operation) -> str:
        if self.workload.name == MixedWorkload.name and operation.client not in PROBES:
            _workload, verb, *_ = operation.words
            return verb
        return operation.words[0]

    def _settle(self, operation: Operation, outcome: Outcome, begun: float, error: str = "") -> None:
        """Record how an operation ended. ``_fates`` keeps the scripted ones that did not succeed."""
        if outcome is Outcome.UNKNOWN and self._verb_of(operation) not in WAITING_VERBS:
            self.unanswered_at = max(self.unanswered_at, begun)
        is_scripted = self._fates.pop(operation, None) is not None  # those begin as NOT_SENT
        if is_scripted and outcome in FATES:
            self._fates[operation] = FATES[outcome] + (f" ({error})" if error else "")
