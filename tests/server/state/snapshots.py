"""Helpers for the snapshot tests: a machine under random load, and comparison with a replay."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from random import Random

from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from raftkv.schema.lease import LeaseCheckpoint, LeaseGrantRequest, LeaseRevokeRequest
from raftkv.server.state.commands import (
    CheckpointLeases,
    CommandRequest,
    ExpireLease,
    PublishMember,
    RequestId,
    encode_command,
)
from raftkv.server.state.machine import Machine
from raftkv.server.state.membership import MemberInfo, encode_bootstrap
from raftkv.server.state.mvcc import dump
from raftkv.server.state.mvcc.store import Store
from raftkv.server.state.mvcc.versions import MOD, Version
from raftkv.server.state.sections import Block
from raftkv.server.state.snapshot import SnapshotLoader, SnapshotView
from tests.server.state.requests import EVERYTHING, delete, put

KEYS = [b"a", b"a\x00", b"ab", b"b", b"c", b"d", b"\xff"]
LEASES = [1, 2, 3, -(2**63), 2**63 - 1]
MEMBERS = encode_bootstrap([MemberInfo(5, "", ("http://a",), (), is_learner=False)])


@contextmanager
def small_slices(versions: int, block_bytes: int = 64) -> Iterator[None]:
    """Make dump blocks tiny, so that many operations interleave with a dump."""
    before = dump._BLOCK_VERSIONS, dump._BLOCK_BYTES
    dump._BLOCK_VERSIONS, dump._BLOCK_BYTES = versions, block_bytes  # type: ignore[misc]
    try:
        yield
    finally:
        dump._BLOCK_VERSIONS, dump._BLOCK_BYTES = before  # type: ignore[misc]


class Recorded:
    """A machine with the log of its entries, so that it can be replayed to any index."""

    def __init__(self) -> None:
        self.machine = Machine()
        self.machine.apply_configuration(1, MEMBERS)
        self.entries: list[bytes] = []
        self.sequence = 0

    def apply(self, request: CommandRequest, boot: int = 1) -> None:
        self.sequence += 1
        self.apply_data(encode_command(RequestId(5, boot, self.sequence), request))

    def apply_data(self, data: bytes) -> None:
        self.entries.append(data)
        self.machine.apply_command(1 + len(self.entries), data)

    def replayed(self, index: int) -> Machine:
        """Return a machine that has applied everything up to ``index``."""
        machine = Machine()
        machine.apply_configuration(1, MEMBERS)
        self.catch_up(machine, index)
        return machine

    def catch_up(self, machine: Machine, index: int) -> None:
        for number in range(machine.applied_index + 1, index + 1):
            machine.apply_command(number, self.entries[number - 2])


def written(machine: Machine) -> list[Block]:
    """Return the blocks of a snapshot of a machine."""
    view = machine.view()
    blocks = list(view.blocks())
    view.close()
    return blocks


def load(blocks: Iterable[Block]) -> Machine:
    """Return a new machine restored from snapshot blocks."""
    loader = SnapshotLoader()
    for part, version, data in blocks:
        loader.add(part, version, data)
    while loader.finish_step():
        pass
    machine = Machine()
    machine.restore(loader)
    return machine


def changes_from_compaction(store: Store) -> list[Version]:
    changes = store.table.changes.read((0, 0), store.revision, 1_000_000)
    return [change for change in changes if change[MOD] >= store.compact_revision]


def remove_all(store: Store) -> None:
    while store.compact_step(100):
        pass


def check_equal(loaded: Machine, replayed: Machine) -> None:
    """Compare everything that a client, a watcher or another member could ever see."""
    assert loaded.applied_index == replayed.applied_index
    assert loaded.store.revision == replayed.store.revision
    assert loaded.store.compact_revision == replayed.store.compact_revision
    assert loaded.digest() == replayed.digest()
    assert loaded.leases.ids() == replayed.leases.ids()
    for lease in LEASES:
        attached = loaded.store.table.attachments.keys_of(lease)
        assert attached == replayed.store.table.attachments.keys_of(lease)
    assert changes_from_compaction(loaded.store) == changes_from_compaction(replayed.store)
    for revision in range(max(1, loaded.store.compact_revision), loaded.store.revision + 1):
        request = RangeRequest(**EVERYTHING, revision=revision)
        assert loaded.store.range(request) == replayed.store.range(request)
    count = RangeRequest(**EVERYTHING, count_only=True)
    assert loaded.store.range(count) == replayed.store.range(count)


def check_loaded(view: SnapshotView, blocks: list[Block], run: Recorded) -> None:
    """Compare a loaded snapshot with a replay: at its index, and after both have applied the rest."""
    replayed, loaded = run.replayed(view.index), load(blocks)
    assert (view.revision, view.compact_revision) == (
        replayed.store.revision,
        replayed.store.compact_revision,
    )
    assert view.keys == replayed.store.live_keys == loaded.store.live_keys
    check_equal(loaded, replayed)
    for machine in (loaded, replayed):
        run.catch_up(machine, run.machine.applied_index)
    check_equal(loaded, replayed)
    for machine in (loaded, replayed):
        remove_all(machine.store)
    check_equal(loaded, replayed)
    assert loaded.store.size_in_use_bytes == replayed.store.size_in_use_bytes
    assert loaded.store.compacted_physically() == replayed.store.compacted_physically()


def some_request(random: Random, machine: Machine) -> CommandRequest:
    """Return a random request."""
    key, revision = random.choice(KEYS), machine.store.revision
    match random.randrange(12):
        case 0 | 1 | 2 | 3:
            return PutRequest(key, random.randbytes(random.choice([0, 1, 40])))
        case 4:
            return DeleteRangeRequest(key)
        case 5:
            return DeleteRangeRequest(key, random.choice([b"", b"\x00", b"c"]))
        case 6:
            return TxnRequest(success=[delete(key, b"\x00"), put(key), put(b"z")])
        case 7:
            return TxnRequest(success=[put(key), delete(b"a", b"\x00")])
        case 8:
            return PublishMember(5, f"n{random.randrange(9)}", ["http://x"])
        case 9 | 10:
            return some_lease_request(random, machine, key)
    return CompactionRequest(random.randint(max(1, revision - 6), revision))


def some_lease_request(random: Random, machine: Machine, key: bytes) -> CommandRequest:
    lease = random.choice(machine.leases.ids() or [1])
    seen = random.choice([*[machine.applied_index] * 3, random.randrange(machine.applied_index + 1)])
    match random.randrange(4):
        case 0:
            return LeaseGrantRequest(random.randrange(1, 400), random.choice(LEASES))
        case 1:
            return random.choice([LeaseRevokeRequest(lease), ExpireLease(random.choice([0, 1]), lease, seen)])
        case 2:
            return CheckpointLeases(0, [LeaseCheckpoint(lease, random.randrange(400))], seen)
    return PutRequest(key, b"leased", lease)


def check_random_run(seed: int) -> int:
    """Snapshot a machine at a random index while applying more entries. Return the number of blocks."""
    random, run = Random(seed), Recorded()
    for _ in range(random.randrange(25)):
        run.apply(some_request(random, run.machine), boot=random.randrange(1, 7))
        run.machine.store.compact_step(random.randrange(1, 4))
    if random.random() < 0.3:  # no readable version has the newest revision
        run.apply(DeleteRangeRequest(**EVERYTHING))
        run.apply(CompactionRequest(run.machine.store.revision))
    with small_slices(random.choice([1, 2, 500])):
        view = run.machine.view()
        blocks = []
        for block in view.blocks():
            blocks.append(block)
            for _ in range(random.randrange(3)):
                run.apply(some_request(random, run.machine))
            run.machine.store.compact_step(random.randrange(1, 4))
        view.close()
    check_loaded(view, blocks, run)
    return len(blocks)
