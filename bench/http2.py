"""What a call over gRPC costs before anything is done for it: raftkv's own HTTP/2 beside grpclib's.

    .venv/bin/python bench/http2.py [--seconds S] [--rounds K]

Each serves a health check in a process of its own, in turns; h2load asks as fast as it is answered, with 64
connections. What counts is the processor time a call takes of the server, in microseconds.
"""

import argparse
import asyncio
import multiprocessing
import re
import subprocess
import sys
import tempfile
from multiprocessing.connection import Connection
from pathlib import Path
from statistics import median
from typing import Any

from rpc import HEADERS
from systems import cpu_seconds

from raftkv.server.main import loop_factory

PATH = "/grpc.health.v1.Health/Check"
_SUCCEEDED = re.compile(r"(\d+) succeeded")


async def serve_raftkv() -> int:
    """Serve with raftkv's own; return the port."""
    from raftkv.server import api
    from tests.server.service.fake_node import FakeNode

    port = api.build(FakeNode(), lambda: 0.0)  # type: ignore[arg-type]
    await port.start(["http://127.0.0.1:0"])
    return port.addresses[0][1]


async def serve_grpclib() -> int:
    """Serve with grpclib and h2; return the port."""
    from grpclib.const import Cardinality, Handler
    from grpclib.encoding.base import CodecBase
    from grpclib.server import Server

    class Codec(CodecBase):
        __content_subtype__ = "proto"

        def encode(self, message: Any, message_type: Any) -> bytes:
            return bytes(message)

        def decode(self, data: bytes, message_type: Any) -> Any:
            return data

    async def check(stream: Any) -> None:
        await stream.recv_message()
        await stream.send_message(b"\x08\x01")

    class Health:
        def __mapping__(self) -> dict[str, Handler]:
            return {PATH: Handler(check, Cardinality.UNARY_UNARY, bytes, bytes)}

    server = Server([Health()], codec=Codec())
    await server.start("127.0.0.1", 0)
    assert server._server is not None  # noqa: SLF001 - it tells its port to nobody
    port: int = server._server.sockets[0].getsockname()[1]  # noqa: SLF001
    return port


SERVERS = {"raftkv": serve_raftkv, "grpclib": serve_grpclib}


def run(name: str, told: Connection) -> None:
    """Serve in this process until it is ended."""

    async def main() -> None:
        told.send(await SERVERS[name]())
        await asyncio.get_running_loop().create_future()

    with asyncio.Runner(loop_factory=loop_factory()) as runner:
        runner.run(main())


def measure(name: str, seconds: int, body: Path) -> float:
    """Return the microseconds of processor time that a call takes."""
    here, there = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(target=run, args=(name, there))
    process.start()
    try:
        url = f"http://127.0.0.1:{here.recv()}{PATH}"
        assert process.pid is not None
        before = cpu_seconds(process.pid)
        headers = [word for header in HEADERS for word in ("-H", header)]
        command = ["h2load", "-t1", "-c64", "-m1", f"-D{seconds}", *headers, "-d", str(body), url]
        found = _SUCCEEDED.search(subprocess.run(command, capture_output=True, text=True, check=True).stdout)
        assert found is not None
        return 1e6 * (cpu_seconds(process.pid) - before) / int(found[1])
    finally:
        process.kill()
        process.join()


def main() -> int:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0], allow_abbrev=False)
    parser.add_argument("--seconds", type=int, default=3, metavar="S", help="of each load (default: 3)")
    parser.add_argument("--rounds", type=int, default=3, metavar="K", help="default: 3")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        body = Path(folder, "body")
        body.write_bytes(bytes(5))
        costs = {
            name: [measure(name, options.seconds, body) for _ in range(options.rounds)] for name in SERVERS
        }
    for name, found in costs.items():
        print(f"{name}: {median(found):.0f} µs a call")
    return 0


if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).parents[1]))
    raise SystemExit(main())
