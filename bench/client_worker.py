"""One client of ``clients.py``. It reads a row from each line of its input, and prints its CPU seconds.

Each class has the same methods, written as a user of that library would. A process imports only its own
library, because the other clients may be in an environment without raftkv.
"""

import asyncio
import sys
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Any

lazy import aetcd
lazy import pyetcd

lazy from raftkv.client import BlockingClient, Client, compare, ops

HOST = "127.0.0.1"
VALUE = b"v" * 256
GRPC_OPTIONS = {"grpc.max_receive_message_length": -1}


def use(pairs: Iterable[Any], count: int) -> None:
    assert sum(bool(pair.key) and pair.value == VALUE for pair in pairs) == count


def raftkv_txn(client: Any) -> Any:
    operations = ops.put("a", VALUE), ops.put("b", VALUE), ops.get("small")
    return client.txn().when(compare.exists("small")).then(*operations).commit()


def grpc_txn(client: Any) -> Any:
    build = client.transactions
    operations = [build.put(b"a", VALUE), build.put(b"b", VALUE), build.get(b"small")]
    return client.transaction([build.version(b"small") > 0], operations, [])


class Asynchronous:
    """raftkv's ``Client``."""

    def __init__(self, port: int) -> None:
        self.client: Any = Client(f"http://{HOST}:{port}")

    async def get(self) -> None:
        assert (await self.client.get(b"small")).value == VALUE

    async def get_large(self) -> None:
        assert (await self.client.get(b"large")).value

    async def put(self) -> None:
        await self.client.put(b"written", VALUE)

    async def txn(self) -> None:
        await raftkv_txn(self.client)

    async def lock(self) -> None:
        async with self.client.lock(b"lock", ttl=3600):
            pass

    async def list(self) -> None:
        use((await self.client.get_prefix(b"list/")).kvs, 10_000)

    async def events(self, count: int) -> None:
        async with self.client.watch(b"events/", prefix=True) as watch:
            print("watching", flush=True)
            use([await anext(watch) for _ in range(count)], count)


class Aetcd(Asynchronous):
    def __init__(self, port: int) -> None:
        self.client = aetcd.Client(HOST, port, options=GRPC_OPTIONS)

    async def txn(self) -> None:
        await grpc_txn(self.client)

    async def list(self) -> None:
        use(await self.client.get_prefix(b"list/"), 10_000)

    async def events(self, count: int) -> None:
        events = aiter(watch := await self.client.watch_prefix(b"events/"))
        print("watching", flush=True)
        use([(await anext(events)).kv for _ in range(count)], count)
        await watch.cancel()


class Blocking:
    """raftkv's ``BlockingClient``."""

    def __init__(self, port: int) -> None:
        self.client: Any = BlockingClient(f"http://{HOST}:{port}")

    def get(self) -> None:
        assert self.client.get(b"small").value == VALUE

    def get_large(self) -> None:
        assert self.client.get(b"large").value

    def put(self) -> None:
        self.client.put(b"written", VALUE)

    def txn(self) -> None:
        raftkv_txn(self.client)

    def lock(self) -> None:
        with self.client.lock("lock", ttl=3600):
            pass

    def list(self) -> None:
        use(self.client.get_prefix(b"list/").kvs, 10_000)

    def events(self, count: int) -> None:
        with self.client.watch(b"events/", prefix=True) as watch:
            print("watching", flush=True)
            use(islice(watch, count), count)


class Pyetcd(Blocking):
    """The client of the package etcd-sdk-python."""

    def __init__(self, port: int) -> None:
        self.client = pyetcd.client(HOST, port, grpc_options=[*GRPC_OPTIONS.items()])

    def get(self) -> None:
        assert self.client.get(b"small")[0] == VALUE

    def get_large(self) -> None:
        assert self.client.get(b"large")[0]

    def txn(self) -> None:
        grpc_txn(self.client)

    def list(self) -> None:
        pairs = self.client.get_prefix(b"list/")
        assert sum(bool(about.key) and value == VALUE for value, about in pairs) == 10_000

    def events(self, count: int) -> None:
        events, cancel = self.client.watch_prefix(b"events/")
        print("watching", flush=True)
        use(islice(events, count), count)
        cancel()


async def in_tasks(user: Asynchronous, method: str, calls: int, at_once: int) -> None:
    async def repeat() -> None:
        for _ in range(calls // at_once):
            await getattr(user, method)()

    await (user.events(calls) if method == "events" else asyncio.gather(*(repeat() for _ in range(at_once))))


def in_threads(user: Blocking, method: str, calls: int, at_once: int) -> None:
    def repeat(times: int) -> None:
        for _ in range(times):
            getattr(user, method)()

    if method == "events":
        user.events(calls)
    elif at_once == 1:
        repeat(calls)
    else:
        with ThreadPoolExecutor(at_once) as threads:
            list(threads.map(repeat, [calls // at_once] * at_once))


def main(name: str, port: str) -> None:
    with asyncio.Runner() as runner:
        kind = {"Client": Asynchronous, "aetcd": Aetcd, "BlockingClient": Blocking, "pyetcd": Pyetcd}[name]
        runner.get_loop()  # aetcd needs a current loop
        user = kind(int(port))
        print("ready", flush=True)
        for method, calls, at_once in map(str.split, sys.stdin):
            began_at = time.process_time()
            if isinstance(user, Asynchronous):
                runner.run(in_tasks(user, method, int(calls), int(at_once)))
            else:
                in_threads(user, method, int(calls), int(at_once))
            print(time.process_time() - began_at, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
