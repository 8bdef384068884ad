"""The programs of a screen and their store: the moves that are possible, their effects, and the harm."""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from types import FrameType
from typing import Any, NamedTuple, Self

from raftkv.classroom.site.programs.client import ClientProcess
from raftkv.classroom.site.programs.etcd import Etcd
from raftkv.classroom.site.programs.library import Library
from raftkv.classroom.site.programs.process import failure_of
from raftkv.classroom.site.programs.source import (
    CHECK_FILE,
    OTHERS_FILE,
    PROGRAM_FILE,
    Interpreter,
    Unsupported,
    compiled,
)
from raftkv.client.errors import Refused
from raftkv.errors import ConfigError
from raftkv.schema.kv import CompactionRequest, PutRequest
from raftkv.server.state.mvcc.versions import VALUE, VERSION

FAULTS = ("lose", "delay", "cut", "pause", "crash", "compact")
KINDS_OF_MOVES = (*FAULTS, "restart", "wait")
"""The moves that a screen can allow. ``step``, ``run`` and the end of a fault are always allowed."""

IDLE_SECONDS = 10
"""The time that ``wait`` lets pass if no lease is running out."""

MAX_TURN_STEPS = 12
"""Steps in a row after which a program has to let another one go on."""

MAX_ROUND_STEPS = 60
"""Steps after which ``run`` lets time pass, although a program could go on."""

MAX_ROUNDS = 40
"""Times that ``run`` lets a second or more pass for programs that never rest, before it judges them."""

BUSY_ROUNDS = 4
"""A round that reaches ``MAX_ROUND_STEPS`` counts this many times."""

CALM_ROUNDS, CALM_ROUNDS_WITH_LEASES = 4, 12
"""``run`` ends when the check has passed this often in a row. A lease that is running out takes longer."""


class CheckFailed(ConfigError):
    """A chapter's check has raised an exception, in the ``line`` of its block."""

    def __init__(self, error: BaseException) -> None:
        text, self.line, _ = failure_of(error)
        super().__init__(f"the check has failed: {text}")


class Setup(NamedTuple):
    """All that determines a screen's runs.

    ``source`` is the code that a reader may change, and ``others`` that of the remaining programs.
    ``programs`` has the call that starts each one. ``keys`` are in the store at the start. ``check`` defines
    ``harm`` or ``harm_at_rest``, which get the ``Facts``. With ``needs_awaits``, a call in ``source`` that
    lacks its ``await`` ends the program.
    """

    source: str
    others: str
    programs: dict[str, str]
    keys: dict[str, str]
    allowed: Sequence[str]
    check: str
    needs_awaits: bool = False

    @property
    def has_faults(self) -> bool:
        """Whether any fault is allowed."""
        return any(kind in FAULTS for kind in self.allowed)

    def editable(self) -> list[str]:
        """Return the programs that run ``source``. Faults hit only these."""
        names_in_others = compiled(self.others, OTHERS_FILE).co_names
        return [name for name, call in self.programs.items() if function_of(call) not in names_in_others]


class Facts:
    """The state that a check sees. Keys and values are text.

    ``results`` has the return value of each program that has ended, and ``crashed`` names those that are
    down. ``pairs`` has the value and version of each key, and ``stacks`` returns a program's frames.
    """

    def __init__(
        self,
        pairs: Callable[[], Mapping[bytes, tuple[bytes, int]]],
        results: dict[str, object],
        crashed: list[str],
        stacks: Callable[[str], list[FrameType]],
    ) -> None:
        self._pairs = pairs
        self._stacks = stacks
        self.results = results
        self.crashed = crashed

    @cached_property
    def keys(self) -> dict[str, str]:
        """The value of each key."""
        return {plain(key): plain(value) for key, (value, _) in sorted(self._pairs().items())}

    @property
    def versions(self) -> dict[str, int]:
        """The number of puts of each key since it was created."""
        return {plain(key): version for key, (_, version) in sorted(self._pairs().items())}

    def under(self, prefix: str) -> dict[str, str]:
        """Return the keys that begin with a prefix, and their values."""
        return {key: value for key, value in self.keys.items() if key.startswith(prefix)}

    def variable(self, program: str, name: str) -> Any:
        """Return a variable of a running program, or None. Of a recursion, the latest call counts."""
        latest_calls = {frame.f_code: frame for frame in self._stacks(program)}
        frames = list(latest_calls.values())
        if not frames:
            return None
        scopes = [*(frame.f_locals for frame in frames), frames[0].f_globals]
        return next((plain(scope[name]) for scope in scopes if name in scope), None)


def plain(value: Any) -> Any:
    """Return a value with text in place of bytes."""
    if isinstance(value, bytes):
        return value.decode(errors="backslashreplace")
    if isinstance(value, dict):
        return {plain(key): plain(item) for key, item in value.items()}
    return value


def function_of(call: str) -> str:
    """Return the name of the function in a call such as ``book(client, "Ann")``."""
    return call.partition("(")[0].strip()


class World:
    """A run of a screen's programs. Use it in a ``with`` block.

    ``on_move`` is called after each move, and after each of the moves of which ``run`` consists. It finds
    what has happened in ``news``. ``harm`` is the text of the check that has failed, if one has.
    """

    def __init__(self, setup: Setup, on_move: Callable[[World, str], None] | None = None) -> None:
        self.setup = setup
        self.etcd = Etcd()
        self.news: list[tuple[Any, ...]] = []  # what has happened in the present move, for its caption
        self.harm = ""  # the text of the check that has failed, or ""
        self.steps = 0
        self.has_run = False  # whether the last move was ``run``
        self._on_move = on_move
        self.interpreter = Interpreter()
        try:
            self._checks = self.interpreter.load(compiled(setup.check, CHECK_FILE), {})
        except (Exception, Unsupported) as error:
            raise CheckFailed(error) from error
        self._last_stepped = ""
        self._steps_in_a_row = 0
        for key, value in setup.keys.items():
            self.etcd.serve(PutRequest(key.encode(), value.encode()))
        self.editable = setup.editable()  # the programs whose code the reader may change
        self.processes = {name: self._start(name, generation=0) for name in setup.programs}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            process.kill()

    def _start(self, name: str, generation: int) -> ClientProcess:
        """Run a program up to its first call. ``generation`` is the number of its earlier starts."""
        setup = self.setup
        news = self.news if self._on_move else None
        process = ClientProcess(name, self.etcd, self.interpreter, generation, news)
        if name in self.editable:
            code = compiled(setup.source, PROGRAM_FILE, needs_awaits=setup.needs_awaits)
        else:
            code = compiled(setup.others, OTHERS_FILE)

        def create() -> Any:
            names = self.interpreter.load(code, Library(process).names())
            return eval(setup.programs[name], names)  # noqa: S307

        process.start(create)
        return process

    # ---------------------------------------------------------------- the possible moves

    def moves(self) -> dict[str, bool]:
        """Return the moves that the screen has at this moment, and whether each is possible."""
        allowed, store = self.setup.allowed, self.etcd.store
        moves = {}
        for name, process in self.processes.items():
            is_ready, has_timer = process.is_ready, process.wakes_at < math.inf
            moves[f"step {name}"] = is_ready or has_timer
            if is_ready and has_timer and process.wait and process.wait.is_for_event:
                moves[f"late {name}"] = True  # the event arrives only after the program's timeout
            if name in self.editable:
                moves |= {f"{kind} {name}": is_possible for kind, is_possible in self._faults_of(process)}
        if "compact" in allowed:
            moves["compact"] = store.revision > max(store.compact_revision, 1)
        if "wait" in allowed:
            moves["wait"] = True
        moves["run"] = not self.has_run and not self.is_at_rest
        return moves

    def _faults_of(self, process: ClientProcess) -> Iterator[tuple[str, bool]]:
        """Yield each fault that the screen allows, or the move that ends it, and whether it is possible."""
        allowed = self.setup.allowed
        is_running = process.wait is not None
        is_writing = process.is_ready and process.wait is not None and process.wait.is_write
        if "lose" in allowed:
            yield "lose", is_writing
        if "delay" in allowed and process.delayed:
            yield "arrive", True
        elif "delay" in allowed:
            yield "delay", is_writing
        if "cut" in allowed:
            yield ("reconnect" if process.is_cut else "cut"), is_running
        if "pause" in allowed:
            yield ("resume" if process.is_paused else "pause"), is_running
        if process.has_crashed and "restart" in allowed:
            yield "restart", True
        elif "crash" in allowed:
            yield "crash", is_running

    def recoveries(self) -> list[str]:
        """Return the moves that end the present faults."""
        moves = []
        for name, process in self.processes.items():
            if process.has_crashed and "restart" in self.setup.allowed:
                moves.append(f"restart {name}")
            elif process.wait is not None:
                if process.is_paused:
                    moves.append(f"resume {name}")
                if process.is_cut:
                    moves.append(f"reconnect {name}")
        return moves

    def next_step(self, *, keeps_turn: bool) -> str | None:
        """Return the move that steps the first ready program, or None if none is ready.

        With ``keeps_turn``, the program that has stepped last is preferred. After ``MAX_TURN_STEPS`` in a
        row, the next ready one gets its turn in any case.
        """
        ready = [name for name, process in self.processes.items() if process.is_ready]
        if self._last_stepped in ready and len(ready) > 1:
            if self._steps_in_a_row >= MAX_TURN_STEPS:
                following = (ready.index(self._last_stepped) + 1) % len(ready)
                return f"step {ready[following]}"
            if keeps_turn:
                return f"step {self._last_stepped}"
        return f"step {ready[0]}" if ready else None

    def next_deadline(self) -> float:
        """Return the next time at which a lease expires or a running client gives one up, or infinity."""
        if not self.etcd.deadlines:
            return math.inf
        times = []
        is_kept_alive = {}  # by id, for the leases that a running program wants to keep
        for process in self.processes.values():
            for lease in process.leases:
                if lease.is_renewed and not lease.is_lost and process.wait is not None:
                    is_kept_alive[lease.id] = lease.is_kept_alive
                    if process.is_cut and not process.is_paused:
                        times.append(lease.trusted_until)  # its client gives the lease up then
        # A lease expires unless its renewals reach the store.
        for lease_id, deadline in self.etcd.deadlines.items():
            if lease_id in is_kept_alive:
                if not is_kept_alive[lease_id]:
                    times.append(deadline)
            elif self.etcd.keys_of(lease_id):  # nobody would notice the end of a lease without keys
                times.append(deadline)
        return min(times, default=math.inf)

    @property
    def is_at_rest(self) -> bool:
        """Whether nothing more would happen without a new fault."""
        is_busy = any(one.is_ready or one.wakes_at < math.inf for one in self.processes.values())
        return not is_busy and not self.recoveries() and self.next_deadline() == math.inf

    @property
    def failed(self) -> ClientProcess | None:
        """A program that has ended with an exception."""
        return next((one for one in self.processes.values() if one.failure), None)

    def state(self) -> int:
        """Return a hash that is equal for two runs that will behave alike from now on.

        It covers the store's history, and each program's inputs, faults, delayed requests, watches and
        leases. Times count from now, so that the clock itself makes no difference.
        """
        now = self.etcd.now
        processes = [
            (
                (one.seen, one.is_cut, one.is_paused, one.has_crashed, one.wakes_at - now),
                tuple([request_hash for request_hash, _request in one.delayed]),
                tuple([(watch.next_revision, *watch.unread) for watch in one.watches]),
                tuple([None if lease.is_lost else lease.trusted_until - now for lease in one.leases]),
            )
            for one in self.processes.values()
        ]
        deadlines = tuple([(lease, when - now) for lease, when in self.etcd.deadlines.items()])
        return hash((*self.etcd.changes, self.etcd.store.compact_revision, deadlines, *processes))

    # ---------------------------------------------------------------- making a move

    def play(self, move: str, *, is_known: bool = False) -> None:
        """Make a possible move. ``is_known`` skips the check, for a move that has passed it before."""
        if move == "run":
            self._run()
            return
        self.steps += 1
        self.has_run = False
        kind, _, name = move.partition(" ")
        if kind == "wait":
            deadline = self.next_deadline()
            self._pass_time(self.etcd.now + IDLE_SECONDS if deadline == math.inf else deadline)
        elif kind == "compact":
            self.etcd.serve(CompactionRequest(self.etcd.store.revision))
        elif kind in ("step", "late", "lose", "delay"):
            self._step(self.processes[name], kind)
        else:
            self._disturb(self.processes[name], kind)
        self._look_after_leases(self.etcd.now)
        if not is_known:
            self._finish(move)

    def _finish(self, move: str) -> None:
        """Run the checks after a move, and report it to ``on_move``."""
        self.harm = self.harm or self._check("harm")
        if not self.harm and self.is_at_rest:
            self.harm = self._check("harm_at_rest")
        if self._on_move:
            self._on_move(self, move)
            self.news.clear()

    def _step(self, process: ClientProcess, kind: str) -> None:
        """Let a program go on. If only its sleep or timeout allows that, let that time pass first."""
        self._steps_in_a_row = self._steps_in_a_row + 1 if self._last_stepped == process.name else 1
        self._last_stepped = process.name
        waits_for_timer = kind == "late" or not process.is_ready
        if waits_for_timer and process.wakes_at > self.etcd.now:
            self._pass_time(process.wakes_at)
        process.step(kind)

    def _disturb(self, process: ClientProcess, kind: str) -> None:
        """Begin or end a fault of a program."""
        if kind == "cut":
            process.is_cut = True
            for watch in process.watches:
                watch.disconnect()
        elif kind == "reconnect":
            process.is_cut = False
            for watch in process.watches:
                watch.connect()
        elif kind in ("pause", "resume"):
            process.is_paused = kind == "pause"
        elif kind == "crash":
            process.has_crashed = True
            process.is_cut = process.is_paused = False
            process.kill()
        elif kind == "restart":
            self.processes[process.name] = self._start(process.name, process.generation + 1)
            self.processes[process.name].delayed = process.delayed
        else:  # "arrive": its oldest delayed request reaches the store
            _request_hash, request = process.delayed.pop(0)
            revision_before = self.etcd.store.revision
            with suppress(Refused):
                response = self.etcd.serve(request)
                self.news.append(("served", process.name, request, response, revision_before))

    def _look_after_leases(self, now: float) -> None:
        for process in self.processes.values():
            for lease in process.leases:
                if not lease.is_lost:
                    lease.look_after(now)

    def _pass_time(self, until: float) -> None:
        """Move the clock to ``until``. Clients renew or give up their leases before any expires."""
        # An item of news has a kind, the name of a program (here none), and details for the caption.
        self.news.append(("time", "", until - self.etcd.now))
        self._look_after_leases(until)
        before = self.etcd.store.revision
        if expired := self.etcd.advance(until):
            self.news.append(("expired", "", expired, before))

    def _run(self) -> None:
        """End every fault, and let the programs run until they rest.

        Programs that poll never rest, so they run in rounds: all ready programs step, and then time passes.
        ``harm_at_rest`` is checked after both halves. The programs pass after several rounds in a row without
        harm, and fail if there is still harm after ``MAX_ROUNDS``.
        """
        for move in self.recoveries():
            self.play(move)
        rounds = calm_rounds = 0  # calm_rounds counts those in a row without harm
        harm_in_sleep = ""
        while self._run_ready_programs():
            harm = self._check("harm_at_rest")
            calm_rounds = 0 if harm or harm_in_sleep else calm_rounds + 1
            deadline = self.next_deadline()
            if calm_rounds >= (CALM_ROUNDS if deadline == math.inf else CALM_ROUNDS_WITH_LEASES):
                break
            is_busy = self.next_step(keeps_turn=False) is not None  # the round ran out of steps
            rounds += BUSY_ROUNDS if is_busy else 1
            if harm and rounds >= MAX_ROUNDS:
                self.harm = harm
                break
            # Time passes up to the next timer, and for a second at least.
            next_timer = min(deadline, *(one.wakes_at for one in self.processes.values()))
            in_a_second = self.etcd.now + 1
            self._pass_time(in_a_second if next_timer == math.inf else max(next_timer, in_a_second))
            harm_in_sleep = "" if is_busy else self._check("harm_at_rest")
            if rounds >= MAX_ROUNDS:
                self.harm = harm_in_sleep
            self._finish("wait")
            self._wake_programs()
        self.has_run = True

    def _wake_programs(self) -> None:
        for name, process in self.processes.items():
            if process.wakes_at <= self.etcd.now and not self.harm:
                self.play(f"step {name}")

    def _run_ready_programs(self) -> bool:
        """Step the programs while they are ready. Return whether the run goes on."""
        for _ in range(MAX_ROUND_STEPS):
            if self.harm or self.failed or (move := self.next_step(keeps_turn=False)) is None:
                break
            self.play(move)
        return not (self.harm or self.failed or self.is_at_rest)

    # ---------------------------------------------------------------- the check

    def judge_start(self) -> None:
        """Check the run before its first move, since programs may end without making a call."""
        self._finish("")

    def _check(self, name: str) -> str:
        """Return the harm that the chapter's check of this name finds, or ""."""
        if name not in self._checks or self.failed:
            return ""
        facts = Facts(
            pairs=lambda: {key: (change[VALUE], change[VERSION]) for key, change in self.etcd.live.items()},
            results={one.name: one.result for one in self.processes.values() if one.has_ended},
            crashed=[one.name for one in self.processes.values() if one.has_crashed],
            stacks=lambda program: self.processes[program].frames(),
        )
        self.interpreter.begin_step()
        try:
            return str(self._checks[name](facts) or "")
        except (Exception, Unsupported) as error:
            raise CheckFailed(error) from error
