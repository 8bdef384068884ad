"""The simulated world of one run: its members, their network, and the clients' connections.

The world knows the global state, such as which links are cut and why a member is down. Members know only what
their messages say.
"""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping
from contextlib import aclosing, asynccontextmanager
from functools import partial
from hashlib import blake2b
from itertools import count
from random import Random
from struct import Struct
from typing import Any, Unpack

from raftkv.client.errors import OutcomeUnknown
from raftkv.errors import (
    ConfigError,
    FormatTooNew,
    MemberRefused,
    MemberRemoved,
    PeerProtocolError,
    PeerUnavailable,
    RaftKvError,
    SnapshotDamaged,
    StorageCorrupt,
    StorageError,
)
from raftkv.lab.invariants.ledger import Step
from raftkv.lab.invariants.rules import Observer, Rule, RuleViolated
from raftkv.lab.invariants.twists import rules_of
from raftkv.lab.sim.failure import CheckFailed, FactFields
from raftkv.lab.sim.scenario import Scenario
from raftkv.lab.sim.world.calls import NO_METADATA, ApiCall, ClientStream, Metadata
from raftkv.lab.sim.world.connection import Connection
from raftkv.lab.sim.world.disk import WRITE_CALLS, FailedEffect, Failure, PowerLoss, SimDisk
from raftkv.lab.sim.world.endless import EndlessLoop
from raftkv.lab.sim.world.events import Listener, subscribe
from raftkv.lab.sim.world.handlers import on
from raftkv.lab.sim.world.io_faults import ERRORS, KILL, RESTART_SECONDS
from raftkv.lab.sim.world.limits import LIMITS, flags_of
from raftkv.lab.sim.world.loop import Incarnation, SimLoop, close_tasks
from raftkv.lab.sim.world.members import (
    LOG,
    SWITCHES,
    CoreFactory,
    Member,
    MemberFactory,
    Process,
    Sizes,
    Startup,
    is_expected,
    leaf_errors,
    peer_url,
)
from raftkv.lab.sim.world.network import SimNetwork, SimTransport
from raftkv.lab.user_classes import in_words
from raftkv.lab.workloads.port import NotSent
from raftkv.raft import make_core
from raftkv.schema.methods import BLOCKING_REQUESTS
from raftkv.server.config import Config
from raftkv.server.node.node import Node
from raftkv.server.node.transport import SnapshotChunk
from raftkv.trace import Event

OUTCOMES = {name: PowerLoss[name.upper()] for name in ("nothing", "all", "prefix", "torn", "sectors")}

STOPPING_ERRORS = (StorageError, MemberRemoved, MemberRefused)
"""The errors with which a fault may stop a member. Any other that stops one is a bug."""

CORRUPTION_ERRORS = (StorageCorrupt, SnapshotDamaged, FormatTooNew, PeerProtocolError)
"""Errors that indicate corrupt data. They fail the run unless the member's disk was corrupted."""

WRITE_LATENCY_RATIO = 0.1
"""Latency of an unsynced write as a fraction of the fastest fsync. Other tasks can run meanwhile."""

MAX_HEALED_CALL_SECONDS = 0.1
"""The longest disk call after healing. It shrinks with an election timeout below one second."""

MAX_LATE_CALL_SECONDS = 10.0
"""Seconds after healing by which a slow disk call that began earlier returns."""

PROGRESS_NOTIFY_INTERVAL = "700ms"
"""The interval between watch progress notifications; short, so that a run has several."""

DRAIN_SECONDS = 0.05
"""Seconds between the end of a stopping member's streams and the end of its node."""

_ARRIVAL = Struct("<QQd")
"""A frame's source, target and arrival time, as hashed into the digest."""

DURATIONS = {
    "corruption-check-seconds": "experimental_corrupt_check_time",
    "auto-compaction-seconds": "auto_compaction_retention",
}
"""The options that turn on a periodic task, with the field of ``Config`` that each sets."""

OPTIONS = {
    **dict.fromkeys(DURATIONS, int),
    "lease-reads": bool,
    **dict.fromkeys(("snapshot-count", "heartbeat-interval", "election-timeout", "max-learners"), int),
    **dict.fromkeys(("max-txn-ops", "max-request-bytes", "auth-token-ttl"), int),
}
"""The server flags that a scenario may set, with their types."""

MAX_LEARNERS = 100
"""The default of the option ``max-learners``: so many that the scenario decides how many there are."""


class _Invariants(Observer):
    """Publishes each step of a core, and checks the invariants. That has taken ``seconds`` so far."""

    def __init__(self, rules: tuple[Rule, ...], events: Listener) -> None:
        super().__init__(rules)
        self.seconds = 0.0
        self._events = events

    def observe(self, step: Step) -> None:
        """Publish a core's step and check the invariants on it. Raises RuleViolated."""
        self._events.stepped(step)
        begun = time.perf_counter()
        try:
            super().observe(step)
        except RuleViolated as error:
            self._events.violated(step, error.violation)
            raise
        self.seconds += time.perf_counter() - begun


class World:
    """The state of one run. Create it outside any incarnation. ``events`` publishes what happens in it."""

    def __init__(self, scenario: Scenario, loop: SimLoop, make: CoreFactory = make_core) -> None:
        self.scenario = scenario
        self.loop = loop
        self.network = SimNetwork(loop, Random(f"{scenario.seed}:delays"), self._on_frame)
        self.events = self.network.events
        self.network.conditions = scenario.network
        self.network.serve = self._serve_snapshot
        self.network.answer = self._answer
        self.observer = _Invariants(rules_of(make), self.events)
        self.members: dict[int, Member] = {}
        self.marks: Counter[str] = Counter()  # how often each event and fault occurred
        self.coverage: Counter[str] = Counter()  # see ``hit``
        self.pairs: Counter[str] = Counter()  # how often an event met a member in a certain state
        self.in_force: Counter[tuple[str, bool]] = Counter()  # see ``applies``
        self._instances: dict[object, Any] = {}  # see ``get``
        self.failures: list[CheckFailed] = []
        self.postponed: CheckFailed | None = None  # see ``postpone``
        self.stopped_incarnations: list[Incarnation] = []
        self._call_numbers = count(1)
        self.healed_at: float | None = None
        self._digest = blake2b(digest_size=16)  # a hash of all that happens, to compare runs
        self.random = Random(f"{scenario.seed}:world")
        if scenario.options.get("slow-steps") == "true":
            loop.slow_down(Random(f"{scenario.seed}:steps"))
            loop.call_world_at(scenario.safety_end, loop.slow_down, None)
        self._disk_random = Random(f"{scenario.seed}:disks")
        founders = self._founders = tuple(range(1, scenario.nodes + 1))
        self.election_seconds = self._checked_config().election_timeout / 1000
        sizes = Sizes.of(scenario.options)
        config_of = partial(self._config, options=scenario.options)
        self._factory = MemberFactory(
            config_of, founders, self.observer, self._recovered, make=make, sizes=sizes
        )
        for number in founders:
            self.add_member(number)

    @property
    def digest(self) -> str:
        """A hash of everything that has happened so far, in hex. Equal digests mean identical runs."""
        return self._digest.hexdigest()

    def subscribe(self, listener: Listener) -> None:
        """Pass all later events to ``listener``."""
        subscribe(self.events, listener)

    def note(self, text: str) -> None:
        """Add a line of text and the current time to the digest."""
        self._digest.update(f"{self.loop.now:.9f} {text}\n".encode())

    def get[T](self, cls: Callable[[World], T]) -> T:
        """Return the run's one instance of a class. The first call creates it as ``cls(world)``."""
        if cls not in self._instances:
            self._instances[cls] = cls(self)
        instance: T = self._instances[cls]
        return instance

    def applies(self, check: str, condition: object) -> bool:
        """Return whether a check that has exemptions is in force now, and count that for the summary."""
        self.in_force[check, bool(condition)] += 1
        return bool(condition)

    def hit(self, mark: str) -> None:
        """Count that the run has reached a coverage mark; see ``checks/coverage.py``."""
        self.coverage[mark] += 1

    def fail(self, check: str, detail: str, **facts: Unpack[FactFields]) -> None:
        """Record a failed check."""
        self.failures.append(CheckFailed(check, detail, self.loop.now, **facts))
        self.events.failed()

    def postpone(self, check: str, detail: str, **facts: Unpack[FactFields]) -> None:
        """Record a failed check, but let the run go on until the healing, to find a clearer sign of the bug.

        The run then fails with this moment as its time, unless the check has withdrawn ``postponed``. Of
        several such failures, it reports the first that names a client's call, or else the first.
        """
        is_clearer = self.postponed is None or (facts.get("call") and not self.postponed.facts.call)
        if is_clearer and not self.failures:
            self.postponed = CheckFailed(check, detail, self.loop.now, **facts)
            self.events.postponed()

    def fail_with(self, member: Member, error: BaseException) -> None:
        """Record an unexpected error of a member as a failed check."""
        self.events.raised(error)
        self.fail(
            check_of(error), f"{member.name}: {describe_error(error)}", **facts_of(error, member.number)
        )

    # ---------------------------------------------------------------- members

    def add_member(self, number: int) -> Member:
        """Create a member with an empty disk, without starting it."""
        member = Member(number, SimDisk(self._disk_random.getrandbits(32)))
        self.members[number] = member
        self._set_disk(member)
        return member

    def start(self, member: Member) -> None:
        """Start a member, unless it is running or cannot be restarted."""
        if member.running is not None or member.gone:
            return
        member.starts += 1
        incarnation = Incarnation(member.name, drift=member.drift, offset=member.offset)
        started_microseconds = 1 + int(self.loop.now * 1e6)  # never 0
        running = member.running = Process(incarnation, started=started_microseconds)
        transport = SimTransport(member.number, self.network)
        seed = f"{self.scenario.seed}:{member.name}:{member.starts}"
        self.note(f"start {member.name}")
        self.events.starting(member)

        emit = partial(self._on_event, member)
        run_member = self._factory.run_member(member, running, transport, seed, emit)
        task = running.task = self.loop.spawn(incarnation, run_member, "life")
        task.add_done_callback(lambda task: self._ended(member, running, task), context=self.loop.world)

    def crash(self, member: Member, outcome: str) -> None:
        """Crash a member.

        ``outcome`` is a key of ``OUTCOMES`` for a power loss, or "" to kill the process only.
        """
        if member.running is None:
            return
        self.note(f"crash {member.name} {outcome}")
        self.events.going_down(member)
        self.events.crashed(member.number, outcome)
        disk = member.disk
        disk.crash()
        self._stop(member)
        if outcome:
            member.disk = disk.power_loss(OUTCOMES[outcome], self._disk_random.getrandbits(32))
        else:
            member.disk = disk.kill()
        self._set_disk(member)

    def shut_down(self, member: Member) -> bool:
        """Stop a member as the server does on SIGTERM, and start it again. Return False if it cannot."""
        running, node = member.running, member.node
        if running is None or node is None or running.is_stopping or member.corrupted:
            return False
        running.is_stopping = running.is_supervised = True  # a supervised process is restarted when it ends

        async def stop() -> None:
            """Hand over the leadership, end the clients' streams, and after a short wait stop the node."""
            await node.transfer_before_stop(node.config.handover_timeout)
            node.streams.stop()
            await asyncio.sleep(DRAIN_SECONDS)
            assert running.task is not None, f"{member.name} has started"
            running.task.cancel()

        self.run_in(member, stop, "shutdown")
        return True

    def set_drift(self, member: Member, rate: float) -> None:
        """Set the rate of a member's clock, also for its later starts."""
        member.drift = rate
        if member.running is not None:
            self.loop.set_drift(member.running.incarnation, rate)

    def replace_disk(self, member: Member, disk: SimDisk | None = None) -> None:
        """Replace a stopped member's disk, by default with an empty one."""
        assert member.running is None, f"{member.name} is running"
        member.disk = disk or SimDisk(self._disk_random.getrandbits(32))
        self._set_disk(member)
        self.events.disk_replaced(member)

    def _recovered(self, member: Member, startup: Startup) -> None:
        """Publish that a member has recovered, and pass the events of its client connection on."""
        running = member.running
        assert running is not None and running.connection is not None, f"{member.name} has not started"
        # ``on`` subscribes to an event of the connection: a call begins, ends, or raises an error.
        on(running.connection, "opened", lambda stream: self.events.serving(member, stream))
        on(running.connection, "closed", lambda stream: self.events.served(member, stream))
        # A call that has ended no longer fails if the member stops.
        on(running.connection, "closed", lambda stream: running.requests.pop(stream.over, None))
        on(running.connection, "raised", partial(self.fail_with, member))
        self.events.recovered(member, startup)

    def _stop(self, member: Member) -> None:
        """End a member's process, take it off the network, and fail the requests that wait for it."""
        running, member.running = member.running, None
        assert running is not None, f"{member.name} is not running"
        self.loop.end(running.incarnation)
        self.stopped_incarnations.append(running.incarnation)
        self.network.detach(member.number)
        if (record := self.observer.ledger.members.get(member.number)) is not None:
            # Tell the invariant checker that the member leads no term. The rest of its record stays until the
            # next start shows which in-flight writes reached the disk.
            record.leads = 0
        for answer in list(running.requests):
            if not answer.done():
                answer.set_exception(OutcomeUnknown("the connection was lost"))
        running.requests.clear()

    def _ended(self, member: Member, running: Process, task: asyncio.Task[Any]) -> None:
        """Handle a member that stopped on its own, and fail the run unless an injected fault explains it."""
        if member.running is not running:  # it has already been stopped, by a crash for example
            return
        exception = task.exception() if not task.cancelled() else None
        errors = leaf_errors(exception) if exception is not None else []
        self.note(f"end {member.name} {[type(error).__name__ for error in errors]}")
        self.events.exited(member, errors)
        for error in errors:
            if not isinstance(error, STOPPING_ERRORS):
                self.fail_with(member, error)
            elif problem := _unfounded(error, member):
                self.fail("refused start", f"{member.name} {problem}: {error}", members=(member.number,))
        refused_to_start = running.node is None and any(
            _reports_corruption(error, member) for error in errors
        )
        was_removed = any(isinstance(error, MemberRemoved) for error in errors)
        self.events.going_down(member)
        self._stop(member)
        # Only the process has exited, so its unsynced writes survive.
        member.disk = member.disk.kill()
        self._set_disk(member)
        if refused_to_start or was_removed:  # it stays down; any other error may pass with a restart
            member.gone = str(errors[0])
        if running.is_supervised:  # after an ``io-error`` or a ``shutdown``
            self._restart_soon(member)

    def _restart_soon(self, member: Member) -> None:
        """Start a member after ``RESTART_SECONDS``, unless something else has started it by then."""

        def restart(starts: int) -> None:
            if member.starts == starts:
                self.start(member)

        self.loop.call_world_at(self.loop.now + RESTART_SECONDS, restart, member.starts)

    def _intercept(self, member: Member, call: str, path: str) -> Failure | None:
        """Return how a member's disk call fails, if an ``io-error`` or a ``crash-at`` strikes it."""
        running = member.running
        if running is None or (outcome := member.io_faults.strike(self.loop.now, call, path)) is None:
            return None
        self.note(f"{member.name} {call} {path} {outcome}")
        self.marks["DiskCallStruck"] += 1
        self.events.disk_struck(member)
        if outcome not in ERRORS:  # a crash, so the call never returns
            self.loop.call_world_at(self.loop.now, self._crash_and_restart, member, running, outcome)
            return Failure(error=None, effect=FailedEffect.NONE)
        running.is_supervised = True  # restart the member if this error stops it
        error_class, text, effect = ERRORS[outcome]
        # The WAL prepares segments in the background, and reports a failure only at the next write.
        is_fatal = error_class is StorageError or call == "sync"  # otherwise the WAL waits for space
        if path.startswith(LOG) and is_fatal:
            member.disk.has_failed = True
        return Failure(error_class(f"{path}: {call} failed: {text}"), effect)

    def _crash_and_restart(self, member: Member, running: Process, outcome: str) -> None:
        if member.running is running:
            self.crash(member, "" if outcome == KILL else outcome)
            self._restart_soon(member)

    def _set_disk(self, member: Member) -> None:
        """Connect a member's new disk to the world: to its events, its latencies and its faults."""
        disk, random, speed = member.disk, self._disk_random, self.scenario.disk
        span = speed.longest - speed.shortest

        disk.on_call = lambda action, path: self.events.disk_called(member, action, path)

        def delay(action: str) -> float:
            """Return the seconds that a disk call takes. An fsync also waits until a hung disk recovers."""
            if action in ("sync", "sync directory"):
                member.syncs += 1
                hung_seconds = max(0.0, member.hung_until - self.loop.now)
                fsync_seconds = (speed.shortest + random.random() * span) * member.slowness
                return hung_seconds + bounded(fsync_seconds)
            return bounded(speed.shortest * WRITE_LATENCY_RATIO) if action in WRITE_CALLS else 0.0

        def bounded(seconds: float) -> float:
            """Limit a call's latency, so that a slow disk does not last far beyond the end of the faults."""
            if self.healed_at is not None:  # the faults have ended
                return min(seconds, MAX_HEALED_CALL_SECONDS * min(1.0, self.election_seconds))
            until_healing = max(0.0, self.scenario.safety_end - self.loop.now)
            return min(seconds, until_healing + MAX_LATE_CALL_SECONDS)

        disk.delay = delay
        disk.intercept = partial(self._intercept, member)

    def _checked_config(self) -> Config:
        """Return a member's configuration. Raises ConfigError with the line of the option that it refuses."""
        if refusal := self._refusal_of(self.scenario.options):
            so_far: dict[str, str] = {}
            for name, value in self.scenario.options.items():
                so_far[name] = value
                if self._refusal_of(so_far) == refusal:
                    raise self.scenario.error_at(f"option {name}", f"a member refuses the options: {refusal}")
        return self._config("n1", self.scenario.options)

    def _refusal_of(self, options: Mapping[str, str]) -> str:
        """Return why a member refuses these options of a scenario, or ""."""
        try:
            self._config("n1", options)
        except ConfigError as error:
            return str(error)
        return ""

    def _config(self, name: str, options: Mapping[str, str]) -> Config:
        """Return the configuration of the member ``name``, with the flags that a scenario's options set."""
        settings: dict[str, Any] = {"max_learners": MAX_LEARNERS, **flags_of(options)}
        for option, value in options.items():
            if option in LIMITS or option in SWITCHES:
                continue
            if option in DURATIONS:
                settings[DURATIONS[option]] = f"{value}s"
                continue
            field = option.replace("-", "_")
            settings[field] = value == "true" if OPTIONS[option] is bool else int(value)
        peer_urls = (peer_url(int(name.removeprefix("n"))),)
        return Config(
            name=name,
            initial_cluster={name: peer_urls},
            initial_advertise_peer_urls=peer_urls,
            advertise_client_urls=(f"http://{name}:2379",),
            experimental_watch_progress_notify_interval=PROGRESS_NOTIFY_INTERVAL,
            listen_client_urls=("https://localhost:2379",),
            client_cert_auth=True,  # the connection states the name in a certificate; no file is read
            trusted_ca_file="ca.pem",
            cert_file="member.pem",
            key_file="member.key",
            **settings,
        )

    def close(self) -> None:
        """Stop all members and close all tasks, so that their ``finally`` blocks have no effect."""
        for member in self.members.values():
            member.disk.crash()
            if member.running is not None:
                self.loop.end(member.running.incarnation)
                self.stopped_incarnations.append(member.running.incarnation)
        # Collect the remaining tasks under a made-up owner, because ``close_tasks`` needs one.
        clients = Incarnation("clients")  # tasks that were still running when a check failed
        clients.tasks.update(dict.fromkeys(asyncio.all_tasks(self.loop)))
        for incarnation in (*self.stopped_incarnations, clients):
            close_tasks(incarnation)

    def voters(self) -> tuple[int, ...]:
        """Return the voters of the latest committed configuration, or else the initial members."""
        ledger = self.observer.ledger
        return ledger.configuration_at(len(ledger.committed)).voters or self._founders

    def voter_sets(self, members: Iterable[int]) -> list[tuple[int, ...]]:
        """Return the committed voter set, and every uncommitted one in the logs of ``members``.

        A configuration takes effect as soon as it is appended (thesis §4.1), so uncommitted ones count too.
        """
        ledger = self.observer.ledger
        found = [self.voters()]
        for number in members:
            if (record := ledger.members.get(number)) is not None:
                end = len(ledger.committed)
                found += [
                    configuration.voters for index, configuration in record.configurations if index > end
                ]
        return found

    def removed(self) -> tuple[int, ...]:
        """Return the members whose removal is committed."""
        ledger = self.observer.ledger
        return ledger.configuration_at(len(ledger.committed)).removed

    # ---------------------------------------------------------------- clients

    def new_call(
        self,
        member: Member,
        request: Any,
        metadata: Metadata = NO_METADATA,
        client: int = 0,
        operation: int = 0,
    ) -> ApiCall:
        """Create the record of a request that a client is about to send."""
        number, committed = next(self._call_numbers), self.observer.ledger.committed.end
        return ApiCall(request, metadata, number, client, member.number, self.loop.now, committed, operation)

    async def ask(self, call: ApiCall) -> Any:
        """Send a unary call and return the response.

        Raises NotSent if the member is down, OutcomeUnknown if the connection is lost, or the member's error.

        If the client gives up, every second call is cancelled at the member. The others run on, as they would
        if the client's machine had vanished. A wait for a lock is always cancelled.
        """
        stream = ClientStream(self.loop, call, is_unary=True)
        is_cancellable = call.number % 2 == 0 or isinstance(call.request, BLOCKING_REQUESTS)
        self._send(stream, is_cancellable=is_cancellable)
        return await stream.over

    @asynccontextmanager
    async def open(self, stream: ClientStream) -> AsyncIterator[AsyncIterator[Any]]:
        """Keep a streaming call open for the duration of the context. The iterator raises like ``ask``."""
        self._send(stream, is_cancellable=True)
        try:
            async with aclosing(stream.responses()) as responses:
                yield responses
        finally:
            stream.over.cancel()

    def _send(self, stream: ClientStream, *, is_cancellable: bool) -> None:
        """Let a call arrive at its member. If ``is_cancellable``, the member learns of a cancellation."""
        member = self.members[stream.call.member]

        def arrive() -> None:
            """Hand the call to the member, or fail it if the member is down."""
            running = member.running
            if stream.over.done():  # the client has given up meanwhile
                return
            if running is None or running.connection is None:
                stream.over.set_exception(NotSent(f"{member.name} is down"))
                return
            running.requests[stream.over] = None  # a set of the calls to fail if the member stops
            running.connection.accept(stream)
            if is_cancellable:
                stream.over.add_done_callback(partial(reset_if_cancelled, running.connection))

        def reset_if_cancelled(connection: Connection, over: asyncio.Future[Any]) -> None:
            if over.cancelled():
                stream.after_latency(connection.reset, stream)

        stream.after_latency(arrive)

    # ---------------------------------------------------------------- work for peers and operators

    async def _serve_snapshot(self, member: int, index: int, term: int, offset: int) -> SnapshotChunk | None:
        return await self._for_peer(member, lambda node: node.serve_snapshot(index, term, offset))

    async def _answer(self, member: int, question: bytes) -> bytes:
        return await self._for_peer(member, lambda node: node.serve_rpc(question))

    async def _for_peer[T](self, member: int, work: Callable[[Node], Coroutine[Any, Any, T]]) -> T:
        """Run ``work`` in a member on behalf of a peer. Raises PeerUnavailable."""
        running = self.members[member].running
        if running is None or running.node is None:
            raise PeerUnavailable(f"member {member} is down")
        try:
            return await self.call_in(self.members[member], work(running.node))
        except OutcomeUnknown as error:
            raise PeerUnavailable(f"member {member} went down") from error

    async def call_in[T](self, member: Member, work: Coroutine[Any, Any, T]) -> T:
        """Run ``work`` in a running member and return its result.

        Raises OutcomeUnknown if the member stops first, or the error of ``work``.
        """
        running = member.running
        assert running is not None, f"{member.name} is down"
        answer: asyncio.Future[T] = self.loop.create_future()
        running.requests[answer] = None  # a set of the calls to fail if the member stops

        def done(task: asyncio.Task[Any]) -> None:
            """Pass the task's result on to the caller. An error that no fault explains also fails the run."""
            running.requests.pop(answer, None)
            running.incarnation.tasks.pop(task, None)
            error = None if task.cancelled() else task.exception()
            if error is not None and not is_expected(error):
                self.fail_with(member, error)
                error = OutcomeUnknown("internal error")
            _complete(answer, task, error)

        self.loop.spawn(running.incarnation, work, "request").add_done_callback(done, context=self.loop.world)
        return await answer

    def run_in(self, member: Member, work: Callable[[], Coroutine[Any, Any, Any]], name: str) -> None:
        """Start ``work`` in a running member without waiting for it."""
        assert member.running is not None, f"{member.name} is down"
        task = self.loop.spawn(member.running.incarnation, _ignore_injected_errors(work), name)

        def done(task: asyncio.Task[None]) -> None:
            error = None if task.cancelled() else task.exception()
            if error is not None:
                self.fail_with(member, error)

        task.add_done_callback(done, context=self.loop.world)

    # ---------------------------------------------------------------- digest and events

    def _on_frame(self, source: int, target: int, frame: bytes) -> None:
        self._digest.update(_ARRIVAL.pack(source, target, self.loop.now) + frame)

    def _on_event(self, member: Member, event: Event) -> None:
        self.note(f"{member.name} {event!r}")
        self.marks[type(event).__name__] += 1
        self.events.happened(member.number, event)


def _reports_corruption(error: BaseException, member: Member) -> bool:
    """Return whether an error claims that a member's data is corrupt."""
    if isinstance(error, SnapshotDamaged) and "read" in member.disk.failed_calls:
        return False  # a member cannot tell a snapshot that is unreadable for now from a corrupt one
    return isinstance(error, CORRUPTION_ERRORS)


def _unfounded(error: BaseException, member: Member) -> str:
    """Say why no injected fault explains the error that has stopped a member, or return ""."""
    if _reports_corruption(error, member) and not member.corrupted:
        return "reported corruption on an intact disk"
    if isinstance(error, StorageError) and not (member.disk.failed_calls or member.corrupted):
        return "reported a disk error, but no call failed"
    if isinstance(error, MemberRefused) and not member.wiped:
        return "was rejected although its disk was not wiped"
    return ""


def check_of(error: BaseException) -> str:
    """Name the check that an unexpected error fails. The same bug always gives the same name."""
    if isinstance(error, RuleViolated):
        return f"rule {error.violation.rule.name}"
    if isinstance(error, EndlessLoop):
        return "progress"
    kind = AssertionError if isinstance(error, AssertionError) else type(error)
    return f"{kind.__name__}{_origin_of(error)}"


def _origin_of(error: BaseException) -> str:
    """Return " in " and the function that raised an error, or "" if it was never raised."""
    place = error.__traceback__
    while place is not None and place.tb_next is not None:
        place = place.tb_next
    return f" in {place.tb_frame.f_code.co_qualname}" if place is not None else ""


def facts_of(error: BaseException, member: int = 0) -> FactFields:
    """Return the facts of the failure that an unexpected error is. ``member`` raised it, if that is known."""
    if isinstance(error, RuleViolated):
        violation = error.violation
        return FactFields(
            members=tuple(dict.fromkeys((violation.node_id, violation.log_of))),
            log_index=violation.log_index,
            summary=f"Member n{violation.node_id} violated an invariant: {violation.rule.text}",
            is_wrong_step=True,
        )
    who = f"Member n{member}" if member else "A member"
    what = "failed an assertion" if isinstance(error, AssertionError) else f"raised {type(error).__name__}"
    summary = f"{who} {what}{_origin_of(error)}."
    return FactFields(members=(member,) if member else (), summary=summary, is_exception=True)


def describe_error(error: BaseException, *, located: bool = True) -> str:
    """Describe an error in one line that starts with a plain sentence.

    Only an unexpected exception is named by its type, which is needed to find the bug. With ``located``, such
    an exception or a failed assertion also gets the line of the user's own code that it came from, if any.
    """
    if isinstance(error, RuleViolated | RaftKvError | EndlessLoop) and str(error):
        return str(error)
    name = type(error).__name__
    text = in_words(error) if located else f"{name}: {error}".removesuffix(": ")
    if isinstance(error, AssertionError):
        return "an assertion failed" + text.removeprefix(name)
    return f"unexpected exception {text}"


async def _ignore_injected_errors(work: Callable[[], Coroutine[Any, Any, Any]]) -> None:
    """Await ``work``, ignoring errors that injected faults can cause."""
    try:
        await work()
    except RaftKvError:
        return


def _complete(answer: asyncio.Future[Any], task: asyncio.Task[Any], error: BaseException | None) -> None:
    """Resolve ``answer`` with a finished task's result, or with ``error``."""
    if answer.done():
        return
    if task.cancelled():
        answer.set_exception(OutcomeUnknown("the member cancelled the request"))
    elif error is not None:
        answer.set_exception(error)
    else:
        answer.set_result(task.result())
