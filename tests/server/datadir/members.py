"""Members that run in the test's event loop."""

from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest

from raftkv.errors import DataDirInUse, DataDirMismatch, MemberRefused, NoSpace, RaftKvError
from raftkv.lab.cluster import free_ports
from raftkv.schema.kv import PutRequest, RangeRequest
from raftkv.server.config import Config
from raftkv.server.state.machine import Machine
from tests.refused_start import assert_advises, assert_unchanged, describe_files
from tests.server.in_loop import start
from tests.waiting import until


def free_url():
    return f"http://127.0.0.1:{free_ports(1)[0]}"


def at(url):
    """Return the flags for a peer address."""
    return {"listen_peer_urls": url, "initial_advertise_peer_urls": url}


def plan(directory, size):
    """Return the flags of each member of a new cluster."""
    urls = {f"n{number}": free_url() for number in range(1, size + 1)}
    common = {
        "initial_cluster": ",".join(f"{name}={url}" for name, url in urls.items()),
        "heartbeat_interval": "20",
        "election_timeout": "200",
    }
    return [
        {
            "name": name,
            "data_dir": str(directory / name),
            "listen_client_urls": free_url(),
            **at(url),
            **common,
        }
        for name, url in urls.items()
    ]


def without(flags, *names):
    return {name: value for name, value in flags.items() if name not in names}


class Member:
    def __init__(self, node, log, task):
        self.node, self.log, self.task = node, log, task

    def warnings(self):
        return [line for line in self.log.getvalue().splitlines() if " warning " in line and "--" in line]

    def peer_urls(self):
        return sorted(url for member in self.node.members() for url in member.peer_urls)

    def names(self):
        return sorted(member.name for member in self.node.machine.membership.members())

    async def put(self, key):
        await self.node.propose(PutRequest(key, b"v"))

    async def keys(self):
        await self.node.read_barrier()
        return keys_of(self.node.machine)


def keys_of(machine):
    return [pair.key for pair in machine.store.range(RangeRequest(b"\0", b"\0")).kvs]


@asynccontextmanager
async def running(flags, **changes):
    """Run a member, and yield it once it serves clients. A start that is refused must change nothing."""
    config = Config.from_flags(flags | changes)
    directories = config.data_folder, config.wal_dir, Path(config.data_folder, "member/wal").resolve()
    before = describe_files(*directories)
    try:
        started = await start(config)
    except DataDirInUse, NoSpace:
        raise  # another member is writing there, or the start was not refused but failed
    except RaftKvError as error:
        assert_unchanged(before, describe_files(*directories))
        if isinstance(error, DataDirMismatch | MemberRefused):
            assert_advises(str(error))
        raise
    try:
        await started.serving()
        yield Member(started.server.node, started.lines, started.task)
    finally:
        await started.stop()


async def run_cluster(cluster, key=b"k"):
    """Run a cluster until every member has the key and knows all names."""
    async with AsyncExitStack() as stack:
        members = [await stack.enter_async_context(running(flags)) for flags in cluster]
        await members[0].put(key)
        await until(lambda: all(all(one.names()) and key in keys_of(one.node.machine) for one in members))


def machine_with(key):
    machine = Machine()
    machine.store.put(PutRequest(key, b"v"))
    return machine


def alone(directory):
    """Return the flags of a one-member cluster with ``--wal-dir``."""
    (flags,) = plan(directory, 1)
    return flags | {"wal_dir": str(directory / "wal")}


async def keys_at(flags, **changes):
    async with running(flags, **changes) as member:
        return await member.keys()


async def refusal(flags, error=DataDirMismatch, **changes):
    with pytest.raises(error) as raised:
        await keys_at(flags, **changes)
    return str(raised.value)
