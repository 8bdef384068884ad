"""The adapter gives a plain core forwarding and linearizable reads, alone and beside raftkv's own core."""

from random import Random

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.cores.adapter import AdaptedMaker, accepted_options
from raftkv.lab.rafttest.schedules import Schedule, play, random_choices
from raftkv.lab.rafttest.script import Interpreter
from raftkv.raft import Configuration, HardState, Snapshot, make_core
from raftkv.raft.figure2 import Figure2

ADAPTED = AdaptedMaker(Figure2)


def output_of(commands, make=ADAPTED):
    story = Interpreter(make)
    return [line for command in commands.split("; ") for line in story.run_or_refuse(command)]


@pytest.mark.parametrize("size", [1, 2, 3, 4, 5])
def test_random_schedules_keep_all_invariants_and_serve_every_member(size, long):
    for seed in range(200 if long else 6):
        schedule = Schedule(size, slow_disks=seed % 3 > 0, seed=seed, make=ADAPTED, parts=ADAPTED.parts)
        play(schedule, random_choices(Random(seed), 200))


def test_a_deposed_leader_serves_no_read():
    lines = output_of(
        "cluster 3; timeout n1; stabilize; read n1; stabilize; partition n1 | n2 n3; timeout n2; stabilize; "
        "read n1; tick n1 3; stabilize; heal; tick n1 1; stabilize"
    )
    assert [line for line in lines if "may serve" in line] == ["n1 may serve read 1 at 2"]


def test_a_new_leader_reads_only_after_its_first_commit():
    lines = output_of("cluster 3; timeout n1; deliver 2; read n1; stabilize")
    assert "n1 may serve read 1 at 2" in lines


def test_a_lost_round_is_repeated():
    lines = output_of("cluster 3; timeout n1; stabilize; read n1; drop n1; tick n1 1; stabilize")
    assert "n1 may serve read 1 at 2" in lines


def test_a_plain_core_elects_and_follows_a_member_with_the_full_core():
    def make(node_id, *disk, **options):
        return (make_core if node_id == 1 else ADAPTED)(node_id, *disk, **options)

    idle = "tick all 5; stabilize; " * 6
    lines = output_of(
        f"cluster 3; timeout n1; stabilize; {idle}propose n2 a; stabilize; read n3; stabilize; status", make
    )
    assert "n3 may serve read 1 at 3" in lines
    assert lines[-1] == "n3 follower in term 2 of n1: log 1 2 2, durable 3, commit 3"


def test_a_snapshot_is_refused_with_its_cause():
    snapshot = Snapshot(5, 2, Configuration((1,)))
    with pytest.raises(ConfigError, match="holds a snapshot"):
        ADAPTED(1, (), HardState(2), rng=Random(0), snapshot=snapshot)


def test_a_cores_annotations_may_name_what_only_a_type_checker_imports():
    def core(node_id: int, random: OnlyForTypeCheckers):  # noqa: F821
        pass

    assert accepted_options(core, random=1, other=2) == {"random": 1}
