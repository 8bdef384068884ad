"""Exporting the state: it is a point-in-time view, written in short steps with little memory."""

import tracemalloc
from random import Random

import pytest

from raftkv.schema.kv import CompactionRequest, PutRequest
from raftkv.server.datadir.bootstrap import reset_membership
from raftkv.server.etcd_format import writer
from raftkv.server.etcd_format.writer import EtcdView
from raftkv.server.state.machine import Machine
from tests.server.etcd_format.databases import etcd_reader, exported
from tests.server.state import snapshots
from tests.server.state.snapshots import Recorded, changes_from_compaction, small_slices, some_request


def visible_state(machine):
    store = machine.store
    leases = [row[:3] for row in machine.leases.content()]
    attached = [store.table.attachments.keys_of(lease) for lease, *_ in leases]
    return list(store.content()), changes_from_compaction(store), leases, attached


@pytest.mark.parametrize("seed", range(60))
def test_export_during_writes_and_compactions_restores_to_the_same_state(seed, monkeypatch):
    monkeypatch.setattr(writer, "STEP_PAIRS", 1)
    monkeypatch.setattr(writer, "RUN_ITEMS", 2)
    random, run = Random(seed), Recorded()

    def advance():
        run.apply(some_request(random, run.machine))
        run.machine.store.compact_step(random.randrange(1, 4))

    for _ in range(seed):
        advance()
    before, keys = visible_state(run.machine), run.machine.store.live_keys
    with small_slices(2):
        data = exported(run.machine, advance)
    assert run.machine.store.readers == 0
    assert etcd_reader(data).summarize() == (*before[0][0], keys)
    imported = etcd_reader(data).load()
    reset_membership(imported, [snapshots.MemberInfo(5, "", ("http://a",), (), is_learner=False)], 1)
    assert visible_state(snapshots.load(snapshots.written(imported))) == before


def test_a_bumped_revision_survives():
    machine = Machine()
    machine.store.put(PutRequest(b"a", b"1"))
    machine.store.bump_revision(1000)
    assert etcd_reader(exported(machine)).summarize() == (1002, 1002, 1)


@pytest.mark.parametrize("size", [0, 100, 1400, 2100, 4100, 50_000])
def test_little_space_is_wasted_at_any_value_size(size):
    machine, value = Machine(), bytes(size)
    empty = len(exported(machine))
    for number in range(1000):
        machine.store.put(PutRequest(number.to_bytes(4), value))
    assert len(exported(machine)) - empty < 1.15 * 1000 * (50 + size)


@pytest.mark.parametrize("compacted", [False, True])
def test_memory_and_steps_stay_small_whatever_the_size_of_the_data(compacted):
    machine, value = Machine(), bytes(16_000)
    for number in Random(1).sample(range(1500), 1500):
        machine.store.put(PutRequest(b"%d" % number, value))
    if compacted:
        machine.store.compact(CompactionRequest(machine.store.revision))
    tracemalloc.start()
    try:
        sizes = [len(data) for _, data in EtcdView(machine).writes()]
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert sum(sizes) > 24_000_000
    assert max(sizes) < 2 * writer.STEP_BYTES
    assert peak < 2_000_000
