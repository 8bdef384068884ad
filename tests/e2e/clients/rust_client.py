"""Checks with the Rust client etcd_client, which ``test_etcd_client.py`` runs on another Python.

Usage: python rust_client.py CHECK KEY_PREFIX URL...
"""

import asyncio
import sys

from etcd_client import Client, Compare, CompareOp, CondVar, EtcdLockOption, Txn, TxnOp, WatchEventType

SECONDS = 30
HOLDERS = 6


async def keys_are_written_read_and_deleted(client: Client, name: bytes) -> None:
    async with client.connect() as etcd:
        for key, value in ((b"a", b"1"), (b"b/c", b"2"), (b"a", b"3")):
            await etcd.put(name + key, value)
        assert bytes(await etcd.get(name + b"a")) == b"3"
        pairs = [(bytes(key), bytes(value)) for key, value in await etcd.get_prefix(name)]
        assert pairs == [(name + b"a", b"3"), (name + b"b/c", b"2")]
        await etcd.delete(name + b"a")
        assert await etcd.get(name + b"a") is None
        await etcd.delete_prefix(name)
        assert await etcd.keys_prefix(name) == []


async def transaction_runs_its_success_or_failure_branch(client: Client, name: bytes) -> None:
    async with client.connect() as etcd:
        create = (
            Txn()
            .when([Compare.create_revision(name, CompareOp.EQUAL, 0)])
            .and_then([TxnOp.put(name, b"1")])
            .or_else([TxnOp.put(name + b"late", b"2"), TxnOp.delete(name)])
        )
        assert (await etcd.txn(create)).succeeded()
        assert not (await etcd.txn(create)).succeeded()
        assert await etcd.get(name) is None
        assert bytes(await etcd.get(name + b"late")) == b"2"


async def a_lock_is_held_by_one_at_a_time(client: Client, name: bytes) -> None:
    """This client uses the server's lock service, so it waits on the server."""
    inside: list[int] = []
    done: list[int] = []

    async def turn(number: int) -> None:
        async with client.with_lock(EtcdLockOption(lock_name=name, timeout=SECONDS, ttl=SECONDS)):
            inside.append(number)
            await asyncio.sleep(0.02)  # held long enough to expose a second owner
            assert inside == [number]
            inside.clear()
        done.append(number)

    await asyncio.gather(*map(turn, range(HOLDERS)))
    assert sorted(done) == list(range(HOLDERS))


async def watch_receives_the_changes_under_its_prefix(client: Client, name: bytes) -> None:
    ready = CondVar()
    seen = []

    async def watch() -> None:
        async with client.connect() as etcd:
            async for event in etcd.watch_prefix(name, ready_event=ready):
                seen.append((event.event, bytes(event.key), bytes(event.value)))
                if len(seen) == 3:
                    return

    async with asyncio.timeout(SECONDS), asyncio.TaskGroup() as group, client.connect() as etcd:
        group.create_task(watch())
        await ready.wait()
        await etcd.put(name + b"a", b"1")
        await etcd.put(b"elsewhere", b"2")
        await etcd.put(name + b"a", b"3")
        await etcd.delete(name + b"a")
    kinds = WatchEventType
    assert seen == [
        (kinds.PUT, name + b"a", b"1"),
        (kinds.PUT, name + b"a", b"3"),
        (kinds.DELETE, name + b"a", b""),
    ]


if __name__ == "__main__":
    check, prefix, *urls = sys.argv[1:]
    asyncio.run(globals()[check](Client(urls), prefix.encode()))
