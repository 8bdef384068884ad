"""Whole runs on the Raft project's solution, in this process and in virtual time."""

import asyncio
import json
from functools import cache, partial
from io import StringIO
from pathlib import Path
from random import Random
from types import SimpleNamespace

from raftkv.lab.chaos.from_options import execute
from raftkv.lab.chaos.options import RunOptions
from raftkv.lab.chaos.run import Run
from raftkv.lab.chaos.systems.maelstrom.protocol import parse
from raftkv.lab.sim.world.loop import SimLoop
from tests.classroom.project import figure2_node

HOP_SECONDS, START_SECONDS = 0.001, 0.1


@cache
def compiled():
    return compile(Path(figure2_node.__file__).read_text(), figure2_node.__file__, "exec")


def load_program(words, election, loop, seed):
    """Return the globals of a private copy of the program, whose time and files are simulated."""
    program, files = {"__name__": "virtual"}, {}
    exec(compiled(), program)

    class File(StringIO):
        def __init__(self, path, mode="r"):
            super().__init__()
            self.path = path.removesuffix(".new")

        def write(self, state):
            files[self.path] = state

    def dumps(value, **options):
        """Leave messages and the saved state as they are, for speed."""
        is_message = isinstance(value, dict) and "dest" in value
        is_state = isinstance(value, list) and isinstance(value[-1], list)
        return value if is_message or is_state else json.dumps(value, **options)

    def load(file):
        term, vote, log = files[file.path]
        return term, vote, list(log)

    paths = SimpleNamespace(join=lambda directory, name: directory, exists=files.__contains__)
    program.update(
        ON=set(words),
        PREFIX="my_" if "own-messages" in words else "",
        ELECTION=election,
        HEARTBEAT=election / 4,
        time=SimpleNamespace(monotonic=loop.time),
        random=Random(seed),
        os=SimpleNamespace(environ={}, path=paths, replace=lambda *_: None),
        json=SimpleNamespace(dumps=dumps, load=load, loads=json.loads),
        open=File,
    )
    return program


class VirtualProcess:
    """Stands in for ``NodeProcess``. A subclass works off its inbox in ``_step``."""

    def __init__(self, name, on_message):
        self.lines = 0
        self._name, self._on_message = name, on_message
        self._loop = asyncio.get_running_loop()
        self._inbox, self._is_stopped = [], False

    async def start(self, *_):
        await asyncio.sleep(START_SECONDS)

    async def kill(self, watchdog):
        self._is_stopped = True

    def pause(self, *, paused):
        self._is_stopped = paused
        self._loop.call_soon(self._step)

    def is_paused(self):
        return self._is_stopped

    def write(self, line):
        self._inbox.append(json.loads(line))
        self._loop.call_later(HOP_SECONDS, self._step)
        return True


class VirtualNode(VirtualProcess):
    """Runs a program that ``load_program`` has returned."""

    def __init__(self, program, name, log, on_message, on_error):
        super().__init__(name, on_message)
        self.fail, self._program = on_error, program
        self._node, self._timer = None, None

    def _print(self, message, *_, **__):
        if isinstance(message, dict) and message["body"] is not None:
            self.lines += 1
            self._on_message(parse(json.dumps(message).encode()))

    def _step(self):
        if self._is_stopped:
            return
        self._program["print"], self._program["os"].environ["NODE_DATA_DIR"] = self._print, self._name
        try:
            while self._inbox:
                self._receive(self._inbox.pop(0))
            self._node.tick()
        except IndexError as error:  # some of the bugs end in this
            self.fail(repr(error))
        if self._timer:
            self._timer.cancel()
        self._timer = self._loop.call_at(self._node.deadline + HOP_SECONDS, self._step)

    def _receive(self, message):
        body = self._program["renumber"](message["body"], -1)
        if self._node:
            self._node.receive(message["src"], body)
        else:
            self._node = self._program["Node"](body["node_id"], body["node_ids"])
            self._node.send(message["src"], type="init_ok", in_reply_to=body["msg_id"])


def virtual_run(monkeypatch, out, words="", *, election=0.3, translate=None, **flags):
    """Return the record of a run with these bugs and options of the node. ``flags`` are ``RunOptions``.

    ``translate(body, sign)`` rewrites each message that a node sends (1) or receives (-1). It drops a sent
    one by returning None.
    """

    def make_node(loop, seed):
        program = load_program(words.split(), election, loop, seed)
        if translate:
            program["renumber"] = translate
        return partial(VirtualNode, program)

    return run_on(monkeypatch, out, make_node, **flags)


def run_on(monkeypatch, out, make_node, *, writes_files=False, **flags):
    """Return the record of a run. ``make_node(loop, seed)`` returns what stands in for ``NodeProcess``."""

    async def in_this_thread(function):
        function()

    loop, network = SimLoop(), "raftkv.lab.chaos.systems.maelstrom.network"
    options = RunOptions("raftkv", 3, "lin-kv", "all,kill", 60, 0, out, node="true")._replace(**flags)
    monkeypatch.setattr("raftkv.lab.chaos.interface.perf_counter", loop.time)
    monkeypatch.setattr(f"{network}.NodeProcess", make_node(loop, options.seed))
    monkeypatch.setattr(f"{network}.Watchdog", lambda _: SimpleNamespace(directory=out, close=lambda: None))
    monkeypatch.setattr(asyncio, "to_thread", in_this_thread)
    if not writes_files:
        monkeypatch.setattr(Run, "run_into", lambda run, out, work: run.run(work))
    try:
        return loop.run_until_complete(execute(options, lambda progress: None))
    finally:
        loop.close()
