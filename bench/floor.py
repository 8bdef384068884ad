"""Baseline for the cost of an HTTP request in Python: aiohttp sending an empty response."""

import asyncio
import multiprocessing
from collections.abc import Callable
from multiprocessing.connection import Connection

from aiohttp import web
from systems import HOST, cpu_seconds

from raftkv.platform.network import loop_factory


async def answer(_: web.BaseRequest) -> web.Response:
    return web.Response()


async def serve(pipe: Connection) -> None:
    server = await asyncio.get_running_loop().create_server(web.Server(answer), HOST, 0)
    pipe.send(server.sockets[0].getsockname()[1])
    await server.serve_forever()


def run(pipe: Connection) -> None:
    """Serve until killed, on the same kind of event loop as a member."""
    with asyncio.Runner(loop_factory=loop_factory()) as runner:
        runner.run(serve(pipe))


def empty_answer(run_load: Callable[[str], float]) -> float:
    """Return the CPU microseconds per request. ``run_load`` loads a URL and returns its request count."""
    here, there = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(target=run, args=(there,))
    process.start()
    try:
        url = f"http://{HOST}:{here.recv()}"
        assert process.pid is not None
        before = cpu_seconds(process.pid)
        requests = run_load(url)
        return 1e6 * (cpu_seconds(process.pid) - before) / requests
    finally:
        process.kill()
        process.join()
