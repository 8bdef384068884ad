"""Randomized test of watch streams against the list of all writes.

Through compactions, snapshots, slow clients and cancellations, each watch must receive every change in its
range exactly once, in order and in whole revisions. No progress notification may cover an event that is still
to come, or go back behind what the watch has been sent.
"""

import asyncio
from collections.abc import Callable
from random import Random

import pytest

from raftkv.errors import RequestError
from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, TxnRequest
from raftkv.schema.watch import EventType, FilterType, WatchResponse
from raftkv.server.config import Config
from raftkv.server.service import watch as watch_module
from raftkv.server.state.machine import Machine
from raftkv.server.state.mvcc.bounds import bounds
from raftkv.server.state.mvcc.versions import KEY, MOD, VERSION
from raftkv.server.state.snapshot import SnapshotLoader
from raftkv.server.state.watch import unsynced
from raftkv.server.state.watch.watchers import Watches
from tests.server.service.fake_node import FakeNode
from tests.server.service.watch_client import PROGRESS, Client, cancel, create
from tests.server.state.requests import delete, put
from tests.server.state.snapshots import MEMBERS

pytestmark = pytest.mark.quick

KEYS = [b"a", b"ab", b"b", b"c"]
RANGES = [(b"a", b""), (b"b", b""), (b"a", b"b"), (b"\0", b"\0"), (b"a", b"c"), (b"b", b"\0")]
FILTERS: list[list[FilterType]] = [[], [], [], [FilterType.NOPUT], [FilterType.NODELETE]]

Write = Callable[[Machine], object]
Change = tuple[int, bytes, bool]


class WatchView:
    """A client's view of one watch. ``claimed`` is the highest revision of a progress notification."""

    def __init__(self, key: bytes, end: bytes, start: int, filters: list[FilterType]) -> None:
        self.start, self._end = bounds(key, end)
        self.next = start
        self._filters = filters
        self.is_created = False
        self.is_cancelled = False
        self.claimed = 0

    def claim(self, revision: int) -> None:
        assert revision >= max(self.claimed, self.next - 1), "progress went back"
        self.claimed = revision

    def wants(self, change: Change) -> bool:
        _, key, is_put = change
        hidden = FilterType.NOPUT if is_put else FilterType.NODELETE
        return self.start <= key and (self._end is None or key < self._end) and hidden not in self._filters


class Scenario:
    """A leader that writes, a follower, and one watch stream on the follower."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.node = FakeNode(Config(experimental_watch_progress_notify_interval="100ms"))
        self.node.machine, self.leader = Machine(), Machine()
        for machine in (self.node.machine, self.leader):
            machine.apply_configuration(1, MEMBERS)
        self.node.watches = Watches(self.node.machine)
        self.client = Client(self.node)
        self.log: list[Write] = []
        self.applied = 0
        self.history: list[Change] = []
        self.watches: dict[int, WatchView] = {}

    # ---------------------------------------------------------------- actions

    def write(self) -> None:
        write, revision = self._random_write(), self.leader.store.revision
        self.log.append(write)
        attempt(write, self.leader)
        changes = self.leader.store.table.changes.read((revision + 1, 0), revision + 1, 100)
        self.history += [(version[MOD], version[KEY], version[VERSION] > 0) for version in changes]

    def _random_write(self) -> Write:
        random, store = self.random, self.leader.store
        match random.randrange(8):
            case 0 | 1 | 2:
                request = PutRequest(random.choice(KEYS), b"v")
                return lambda machine: machine.store.put(request)
            case 3 | 4:
                deletion = DeleteRangeRequest(*random.choice(RANGES))
                return lambda machine: machine.store.delete_range(deletion)
            case 5 | 6:
                keys = random.sample(KEYS, random.randint(1, 4))
                txn = TxnRequest(success=[put(key) if random.random() < 0.6 else delete(key) for key in keys])
                return lambda machine: machine.store.txn(txn)
            case _:
                compaction = CompactionRequest(max(1, store.revision - random.randrange(8)))
                return lambda machine: machine.store.compact(compaction)

    def follow(self) -> None:
        for write in self.log[self.applied : self.applied + self.random.randint(1, 6)]:
            attempt(write, self.node.machine)
            self.applied += 1

    def install(self) -> None:
        if self.applied == len(self.log):
            return
        self.leader.applied_index = len(self.log) + 1
        loader, view = SnapshotLoader(), self.leader.view()
        for block in view.blocks():
            loader.add(block.part, block.version, block.data)
        view.close()
        while loader.finish_step():
            pass
        self.node.machine.restore(loader)
        self.applied = len(self.log)

    def watch(self) -> None:
        store, (key, end) = self.node.machine.store, self.random.choice(RANGES)
        near = store.revision + self.random.randint(-8, 6)
        start = self.random.choice([0, 0, max(1, near), max(1, store.compact_revision)])
        filters, number = self.random.choice(FILTERS), len(self.watches) + 1
        self.watches[number] = WatchView(key, end, start, filters)
        notify = self.random.random() < 0.5
        self.client.send(create(key, end, start, watch_id=number, filters=filters, progress_notify=notify))

    def cancel_watch(self) -> None:
        self.client.send(cancel(self.random.randint(1, len(self.watches) + 1)))

    def compact_step(self) -> None:
        self.node.machine.store.compact_step(self.random.randint(1, 5))

    def deliver(self) -> None:
        self.node.watches.step(self.random.choice([1, 2, 3, 4, 12]))

    def ask_for_progress(self) -> None:
        self.client.send(PROGRESS)

    # ---------------------------------------------------------------- checks

    async def take(self) -> None:
        """Read and check replies until cancelled."""
        while True:
            self.check((await self.client.take()).message())

    def check(self, reply: WatchResponse) -> None:
        assert reply.header is not None
        if reply.watch_id == -1:
            for seen in self.watches.values():
                if seen.is_created and not seen.is_cancelled:
                    seen.claim(reply.header.revision)
            return
        seen = self.watches[reply.watch_id]
        if reply.created:
            seen.is_created = True
            seen.next = seen.next or reply.header.revision + 1
        elif reply.canceled:
            seen.is_cancelled = True
        elif not reply.events:
            seen.claim(reply.header.revision)
        else:
            found = [(e.kv.mod_revision, e.kv.key, e.type == EventType.PUT) for e in reply.events if e.kv]
            last = found[-1][0]
            assert not seen.is_cancelled, "an event after the cancellation"
            assert found[0][0] > seen.claimed, "an event that a progress notification had covered"
            assert found == self.missing(seen, last)
            seen.next = last + 1

    def missing(self, seen: WatchView, last: int) -> list[Change]:
        return [each for each in self.history if seen.next <= each[0] <= last and seen.wants(each)]


def attempt(write: Write, machine: Machine) -> None:
    try:
        write(machine)
    except RequestError:
        return  # it fails on both machines


@pytest.mark.parametrize(
    "seed", [*range(15), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(15, 60))]
)
@pytest.mark.parametrize("merged_bytes", [0, 600, 30_000], ids=["prompt", "bursts", "merged"])
async def test_every_watch_receives_every_event_exactly_once(
    seed: int, merged_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    if merged_bytes:
        monkeypatch.setattr("raftkv.server.state.watch.merging.MAX_MERGED_BYTES", merged_bytes)
        monkeypatch.setattr("raftkv.server.state.watch.watchers.MAX_WAITING_REPLIES", 1)
    for name, value in (("MAX_QUEUED_REPLIES", 4), ("CATCH_UP_WATCHES", 2), ("CATCH_UP_CHANGES", 3)):
        monkeypatch.setattr(watch_module, name, value)
    monkeypatch.setattr(unsynced, "MAX_REVISIONS", 4)
    scenario = Scenario(seed)
    steps = [scenario.write] * 9 + [
        scenario.watch,
        scenario.compact_step,
        scenario.deliver,
        scenario.follow,
    ] * 2
    steps += [scenario.install, scenario.cancel_watch, scenario.ask_for_progress, scenario.follow]
    taking = asyncio.create_task(scenario.take())
    for _ in range(scenario.random.randint(50, 200)):
        scenario.random.choice(steps)()
        if scenario.random.random() < 0.2:
            for _ in range(scenario.random.randint(1, 30)):
                await asyncio.sleep(0)
    while scenario.applied < len(scenario.log):
        scenario.follow()
    for _ in range(300):
        scenario.deliver()
        await scenario.node.scheduler.next()  # lets unsynced watches catch up
    assert not taking.done() or taking.result()
    for seen in scenario.watches.values():
        assert seen.is_created
        assert seen.is_cancelled or scenario.missing(seen, scenario.leader.store.revision) == []
    taking.cancel()
    await asyncio.wait({taking})
    await scenario.client.close()
    assert scenario.node.watches.synced == scenario.node.watches.held_bytes == 0
