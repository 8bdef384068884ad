"""The chapters' programs against a real raftkv cluster and real etcd, with the same text and the same moves.

Each program has a real ``Client``, which reaches the store through a relay that makes the faults. A gate
holds it before each call. After every move, the real keys, lines, variables and results must be those that
the page shows. A pause is a relay that falls silent: the renewals stop, and the gate holds the program.

The gate keeps a program from calling during an outage. So the last tests have none: they copy the code into
a file, and run it through a long outage.
"""

import asyncio
import re
import signal
import sys
from contextlib import AsyncExitStack, ExitStack, closing, suppress
from copy import deepcopy
from functools import cache
from typing import NamedTuple

import pytest

from raftkv.classroom.site.programs.attempts import Run
from raftkv.classroom.site.programs.library import NAMES, Library
from raftkv.classroom.site.programs.process import Process, frames_of
from raftkv.classroom.site.programs.source import OTHERS_FILE, PROGRAM_FILE
from raftkv.classroom.site.programs.world import Facts
from raftkv.client import Client
from raftkv.server.state.mvcc.versions import LEASE, MOD, VALUE
from tests.classroom.programs import CHALLENGES, LAST_SCREEN, MAKE_CLIENT, SCREENS, client_as_shown
from tests.client.systems import SYSTEMS
from tests.waiting import until

pytestmark = [pytest.mark.e2e, pytest.mark.parametrize("system", SYSTEMS)]

WRITE = re.compile(rb"POST /v3/kv/(put|txn|deleterange) ")


@pytest.fixture(scope="module")
def url_of(tmp_path_factory):
    with ExitStack() as stack:
        yield cache(lambda system: stack.enter_context(SYSTEMS[system](tmp_path_factory.mktemp(system)))[0])


# ---------------------------------------------------------------- what the page shows


def comparable_keys(rows):
    """Return rows of key, value, revision and lease, without the ids of leases."""
    return sorted((re.sub(rb"^lock/.*", b"lock/", key), *rest, bool(lease)) for key, *rest, lease in rows)


def comparable_program(frames, result):
    """Return a program's line, and those of its variables that hold no revision; or else its result."""
    if not frames:
        return result
    kinds = bytes | str | dict | set
    return frames[-1].f_lineno, deepcopy(
        {k: v for k, v in frames[-1].f_locals.items() if isinstance(v, kinds)}
    )


class Moment(NamedTuple):
    move: str
    seconds: float
    keys: list | None
    programs: dict
    queued: list


class Script(Run):
    """A run of the page, as the single moves of which it consists."""

    def __init__(self, setup):
        self.moments = []
        self._now = 0
        super().__init__(setup)

    def _add_frame(self, world, move):
        super()._add_frame(world, move)
        etcd, processes = world.etcd, world.processes
        keys = comparable_keys((key, one[VALUE], one[MOD], one[LEASE]) for key, one in etcd.live.items())
        is_a_race = world.next_deadline() - etcd.now <= 1  # a real lease was last renewed a little earlier
        programs = {name: comparable_program(one.frames(), one.result) for name, one in processes.items()}
        queued = [name for name, one in processes.items() if one.wait and one.wait.reason == "the lock"]
        self.moments.append(Moment(move, etcd.now - self._now, None if is_a_race else keys, programs, queued))
        self._now = etcd.now


# ---------------------------------------------------------------- the real thing


class Relay:
    """One program's network. ``fault`` is "lose" or "delay" for the next write."""

    def __init__(self, url):
        self.fault = self.delayed = None
        self.is_cut = False
        self.is_flowing = asyncio.Event()
        self.is_flowing.set()
        self._port = int(url.rpartition(":")[2])
        self._tasks = set()

    async def open(self, **options):
        self.server = await asyncio.start_server(self._accept, "127.0.0.1", 0, **options)
        return f"http://127.0.0.1:{self.server.sockets[0].getsockname()[1]}"

    async def cut(self):
        self.is_cut = True
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def close(self):
        self.server.close()
        await self.cut()

    async def deliver(self, request):
        """Send a request to the store, and drop its answer."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self._port)
        with closing(writer):
            writer.write(request)
            assert b" 200 " in await reader.readline()

    def _accept(self, reader, writer):
        if self.is_cut:
            writer.close()
            return
        self._tasks.add(task := asyncio.create_task(self._serve(reader, writer)))
        task.add_done_callback(lambda _: writer.close())

    async def _serve(self, reader, writer):
        with suppress(OSError):
            answers, requests = await asyncio.open_connection("127.0.0.1", self._port)
            with closing(requests):
                await asyncio.gather(self._copy(reader, requests), self._copy(answers, writer))

    async def _copy(self, reader, writer):
        with closing(writer), suppress(OSError):
            while (data := await reader.read(65536)) and await self.is_flowing.wait():
                if self.fault and WRITE.match(data):
                    await self._intercept(data, reader)
                    return
                writer.write(data)

    async def _intercept(self, data, reader):
        fault, self.fault = self.fault, None
        head, _, body = data.partition(b"\r\n\r\n")
        request = data + await reader.readexactly(int(re.search(rb"(?i)length: (\d+)", head)[1]) - len(body))
        if fault == "lose":
            await self.deliver(request)
        else:
            self.delayed = request


class Gated:
    """Passes everything on to a real object, but holds the program before each call that the page would."""

    CALLS = ("get", "get_prefix", "put", "delete", "commit", "wait")
    BUILDERS = ("txn", "when", "then", "otherwise")

    def __init__(self, real, program):
        self._real, self._program = real, program

    def __getattr__(self, name):
        found = getattr(self._real, name)

        async def call(*arguments, **options):
            await self._program.gate()
            return await found(*arguments, **options)

        if name in self.BUILDERS:
            return lambda *arguments: Gated(found(*arguments), self._program)
        return call if name in self.CALLS else found


class GatedClient(Gated):
    def watch(self, *arguments, **options):
        return GatedWatch(self._real.watch(*arguments, **options), self._program)

    def lease(self, ttl):
        return GatedLease(self._real.lease(ttl), self._program)

    def lock(self, name, **options):
        return GatedLock(self._real.lock(name, **options), self._program)


class GatedWatch(Gated):
    is_open = False

    async def __aenter__(self):
        if not self.is_open:
            await self._program.gate()
            await self._real.__aenter__()
            self.is_open = True
        return self

    async def __aexit__(self, *error):
        await self._real.__aexit__(*error)

    def __aiter__(self):
        return self

    async def __anext__(self):
        await self.__aenter__()
        await self._program.gate()
        return await anext(self._real)


class GatedLease(Gated):
    def __await__(self):
        return self.__aenter__().__await__()

    async def __aenter__(self):
        await self._program.gate()
        lease = await self._real.__aenter__()
        lease.lost = Gated(lease.lost, self._program)
        return lease

    async def __aexit__(self, *error):
        await self._program.gate()
        await self._real.__aexit__(*error)


class GatedLock(GatedLease):
    async def __aenter__(self):
        await self._program.gate()
        acquiring = self._program.spawn(self._real.__aenter__())
        if self._program.is_queued:
            await self._program.gate()
        return await acquiring


class Program:
    """One start of a program, with the real client and the real asyncio."""

    def __init__(self, name, generation):
        self.name, self.generation = name, generation
        self.is_queued = self.has_crashed = False
        self._steps = asyncio.Semaphore(0)
        self._is_at_gate = False
        self._tasks = []

    async def start(self, setup, url):
        self.relay = Relay(url)
        self.client = client_as_shown([await self.relay.open()])
        same_ids = Library(Process(self.name, None, None, self.generation, None)).uuid.uuid4
        names = NAMES | {"client": GatedClient(self.client, self), "asyncio": asyncio, "uuid4": same_ids}
        is_editable = self.name in setup.editable()
        source, file = (setup.source, PROGRAM_FILE) if is_editable else (setup.others, OTHERS_FILE)
        exec(compile(source, file, "exec"), names)
        self.coroutine = eval(setup.programs[self.name], names)
        self.task = self.spawn(self._run())

    async def _run(self):
        async with self.client:
            return await self.coroutine

    def spawn(self, work):
        self._tasks.append(asyncio.create_task(work))
        return self._tasks[-1]

    async def gate(self):
        if self.has_crashed:
            raise asyncio.CancelledError
        self._is_at_gate = True
        await self._steps.acquire()

    def step(self):
        assert self._is_at_gate
        self._is_at_gate = False
        self._steps.release()

    async def crash(self):
        self.has_crashed = True
        await self.relay.close()
        for task in self._tasks:
            task.cancel()
        await self.client.close()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def frames(self):
        return frames_of(self.coroutine)

    @property
    def has_ended(self):
        return self.task.done() and not self.has_crashed

    def shown(self):
        """Return what ``comparable_program`` does, unless the program is in the middle of a call."""
        if self.has_crashed or self.has_ended:
            return self.task.result() if self.has_ended else None
        is_idle = "await asyncio." in self.line()
        return comparable_program(self.frames(), None) if self._is_at_gate or is_idle else "in a call"

    def line(self):
        frames = self.frames()
        return (
            self.lines[frames[-1].f_lineno - 1] if frames and frames[-1].f_lineno <= len(self.lines) else ""
        )


class RealWorld:
    def __init__(self, setup, url, operator):
        self.setup, self.url, self.operator = setup, url, operator
        self.programs = {}

    async def begin(self):
        self.offset = (await self.operator.delete_prefix("")).revision - 1
        for key, value in self.setup.keys.items():
            await self.operator.put(key, value)
        for name in self.setup.programs:
            await self._start(name, 0)

    async def end(self):
        for program in self.programs.values():
            await program.crash()

    async def _start(self, name, generation):
        program = self.programs[name] = Program(name, generation)
        program.lines = self.setup.source.split("\n") if name in self.setup.editable() else []
        await program.start(self.setup, self.url)

    async def play(self, moment):
        kind, _, name = moment.move.partition(" ")
        program = self.programs.get(name)
        if kind in ("step", "lose", "delay"):
            program.relay.fault = None if kind == "step" else kind
            program.is_queued = name in moment.queued
            program.step()
        elif kind == "arrive":
            await program.relay.deliver(program.relay.delayed)
        elif kind == "cut":
            await program.relay.cut()
        elif kind == "reconnect":
            program.relay.is_cut = False
        elif kind in ("pause", "resume"):
            (program.relay.is_flowing.clear if kind == "pause" else program.relay.is_flowing.set)()
        elif kind == "crash":
            await program.crash()
        elif kind == "restart":
            await self._start(name, program.generation + 1)
        elif kind == "compact":
            await self.operator.compact((await self.operator.get_prefix("")).revision, physical=True)
        await asyncio.sleep(moment.seconds)

    async def reach(self, moment):
        """Wait until the keys and the programs are as the page shows them."""
        seen = None

        async def is_reached():
            nonlocal seen
            self.kvs = (await self.operator.get_prefix("")).kvs
            keys = comparable_keys(
                (kv.key, kv.value, kv.mod_revision - self.offset, kv.lease) for kv in self.kvs
            )
            programs = {name: program.shown() for name, program in self.programs.items()}
            seen = moment._replace(keys=None if moment.keys is None else keys, programs=programs)
            return seen == moment or await asyncio.sleep(0.02)

        with suppress(TimeoutError):
            await until(is_reached)
        assert seen == moment

    def harm(self, *, is_at_rest):
        facts = Facts(
            lambda: {kv.key: (kv.value, kv.version) for kv in self.kvs},
            {name: one.task.result() for name, one in self.programs.items() if one.has_ended},
            [name for name, one in self.programs.items() if one.has_crashed],
            lambda name: self.programs[name].frames(),
        )
        return harm_in(facts, self.setup, is_at_rest=is_at_rest)


def harm_in(facts, setup, *, is_at_rest):
    exec(setup.check, checks := {})
    names = ["harm", "harm_at_rest"] if is_at_rest else ["harm"]
    return next(filter(None, (checks[name](facts) for name in names if name in checks)), "")


async def follow(url, setup, moves):
    """Make the possible ones of these moves on the page and in reality. Return the real harm."""
    with closing(Script(setup)) as script:
        for move in moves:
            if script.is_possible(move):
                script.play(move)
        harm, is_at_rest = script.world.harm, script.world.is_at_rest
    async with AsyncExitStack() as stack:
        real = RealWorld(setup, url, await stack.enter_async_context(Client(url, timeout=60)))
        stack.push_async_callback(real.end)
        await real.begin()
        for moment in script.moments:
            await real.play(moment)
            await real.reach(moment)
        assert real.harm(is_at_rest=is_at_rest) == harm
    return harm


@pytest.mark.parametrize("address", CHALLENGES)
async def test_the_solution_breaks_the_program_and_not_its_repair(url_of, system, address):
    screen = CHALLENGES[address]
    setup, moves = screen.programs.setup, [*screen.start, *screen.task.solution]
    assert await follow(url_of(system), setup, moves)
    assert not await follow(url_of(system), setup._replace(source=screen.programs.repaired), [*moves, "run"])


@pytest.mark.long
@pytest.mark.parametrize("address", [address for address in SCREENS if address not in CHALLENGES])
async def test_the_steps_happen_as_shown(url_of, system, address):
    screen = SCREENS[address]
    moves = [*screen.start, *(move for step in screen.steps for move in step.moves)]
    await follow(url_of(system), screen.programs.setup, moves)


# ---------------------------------------------------------------- copied into a file

(FILE,) = re.findall(r"```python\n(.*?)```", LAST_SCREEN.text, re.S)

DEFAULT_TIMEOUT_SECONDS = Client.__init__.__kwdefaults__["timeout"]


async def test_the_last_screens_file_serves_through_a_long_outage_and_registers_again(
    url_of, system, tmp_path
):
    assert MAKE_CLIENT in FILE
    assert CHALLENGES["leases/2"].programs.repaired in re.sub(r" *print\(.*\n", "", FILE)
    relay = Relay(url_of(system))
    port = (await relay.open()).rpartition(":")[2]
    (tmp_path / "web.py").write_text(FILE.replace("2379, 22379, 32379", f"{port},"), encoding="utf-8")
    async with AsyncExitStack() as stack:
        stack.push_async_callback(relay.close)
        operator = await stack.enter_async_context(Client(url_of(system), timeout=60))
        await operator.delete_prefix("")
        watch = await stack.enter_async_context(operator.watch("services/web"))
        web = await asyncio.create_subprocess_exec(
            sys.executable,
            tmp_path / "web.py",
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # a background job ignores it
        )
        stack.push_async_callback(web.wait)
        stack.callback(lambda: web.returncode is None and web.kill())
        address = (await watch.next(timeout=60)).value

        await relay.cut()
        assert (await watch.next(timeout=60)).is_delete
        # The outage outlasts the default timeouts of two calls: one revokes the lease, one asks for another.
        await asyncio.sleep(2.5 * DEFAULT_TIMEOUT_SECONDS)
        assert web.returncode is None
        reader, writer = await asyncio.open_connection(*address.decode().split(":"))
        with closing(writer):
            assert await reader.read() == b"hello\n"
        relay.is_cut = False
        assert (await watch.next(timeout=60)).value == address
        web.send_signal(signal.SIGINT)
        assert await asyncio.wait_for(web.wait(), 60) == 0  # and so without a traceback


@pytest.mark.long
@pytest.mark.parametrize("address", CHALLENGES)
async def test_a_repair_needs_only_the_last_screens_imports_and_outlasts_an_outage(url_of, system, address):
    programs = CHALLENGES[address].programs
    setup = programs.setup
    imports = FILE.partition("urls =")[0]
    relay = Relay(url_of(system))
    relayed_url = await relay.open(start_serving=False)  # it refuses connections, as a member that is down
    coroutines, tasks = {}, {}

    async def is_right():
        kvs = (await operator.get_prefix("")).kvs
        results = {name: task.result() for name, task in tasks.items() if task.done()}
        pairs = {kv.key: (kv.value, kv.version) for kv in kvs}
        facts = Facts(lambda: pairs, results, [], lambda name: frames_of(coroutines[name]))
        return not harm_in(facts, setup, is_at_rest=True) or await asyncio.sleep(0.02)

    async with AsyncExitStack() as stack:
        stack.push_async_callback(relay.close)
        operator = await stack.enter_async_context(Client(url_of(system), timeout=60))
        await operator.delete_prefix("")
        for key, value in setup.keys.items():
            await operator.put(key, value)
        for name, call in setup.programs.items():
            url = relayed_url if name in setup.editable() else url_of(system)
            names = {"client": await stack.enter_async_context(client_as_shown([url]))}
            exec(compile(f"{imports}{programs.repaired}\n{setup.others}", PROGRAM_FILE, "exec"), names)
            coroutines[name] = eval(call, names)
            tasks[name] = asyncio.create_task(coroutines[name])
            stack.push_async_callback(asyncio.wait, [tasks[name]])
            stack.callback(tasks[name].cancel)
        await asyncio.sleep(1.2 * DEFAULT_TIMEOUT_SECONDS)
        await relay.server.start_serving()
        await until(is_right)
