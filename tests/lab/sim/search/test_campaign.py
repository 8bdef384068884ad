"""Campaigns: scheduling of seeds, executors, totals, and custom cores."""

from collections.abc import Callable, Iterator
from concurrent.futures import BrokenExecutor, Executor, Future
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.cores.loader import core_named
from raftkv.lab.sim.checks.coverage import MARKS
from raftkv.lab.sim.faults.trigger_events import PAIRS
from raftkv.lab.sim.run import Result
from raftkv.lab.sim.search import campaign
from raftkv.lab.sim.search.aims import Seeds
from raftkv.lab.sim.search.campaign import (
    FAULTS,
    InlineExecutor,
    Job,
    Totals,
    WorkersLost,
    local_executor,
    run_seeds,
)
from raftkv.lab.user_classes import in_words
from tests.lab.sim.search.options import FAST

pytestmark = pytest.mark.slow


class Shuffled(Executor):
    """Executor of made-up runs, which end in a random order. Seed 12 and seed 13 fail."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, order: int) -> None:
        self.random = Random(order)
        self.submitted: list[tuple[int, Future[Result]]] = []
        self.most_running = 0
        monkeypatch.setattr(campaign, "wait", self.finish_one)

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        self.submitted.append((args[1], future := Future()))
        return future

    def finish_one(self, *_: object) -> None:
        running = [(seed, future) for seed, future in self.submitted if not future.done()]
        self.most_running = max(self.most_running, len(running))
        seed, future = self.random.choice(running)
        pairs = dict.fromkeys(Random(seed).sample(sorted(PAIRS), 8), 1)
        future.set_result(Result(seed, check="made up" if seed in (12, 13) else "", pairs=pairs))


def steered_campaign(executor: Executor, jobs: int, **options: Any) -> list[int]:
    totals, seeds = Totals(), []
    for result in run_seeds(Job(), Seeds(range(100), totals.hits), executor, jobs, **options):
        totals.add(result)
        seeds.append(result.seed)
    return seeds


def seeds_of(results: Iterator[Result]) -> list[int]:
    return [result.seed for result in results]


@pytest.mark.parametrize("keep_going", [False, True])
@pytest.mark.parametrize("jobs", [2, 3, 16])
def test_any_number_of_jobs_gives_the_same_seeds_and_first_failure(
    monkeypatch: pytest.MonkeyPatch, jobs: int, *, keep_going: bool
) -> None:
    alone = Shuffled(monkeypatch, 0)
    expected = steered_campaign(alone, 1, keep_going=keep_going)
    assert len(expected) == 160 if keep_going else expected[-1] == 12
    assert [seed for seed, _ in alone.submitted] == expected, "one job guesses nothing"
    for order in range(2):
        executor = Shuffled(monkeypatch, order)
        assert steered_campaign(executor, jobs, keep_going=keep_going) == expected
        assert executor.most_running == jobs
        assert len(dict(executor.submitted)) == len(executor.submitted), "no seed runs twice"
        assert all(future.done() for _, future in executor.submitted), "the rest is cancelled"


def test_seeds_that_began_in_time_are_reported_and_no_other_begins(monkeypatch: pytest.MonkeyPatch) -> None:
    executor = Shuffled(monkeypatch, 0)
    results = run_seeds(FAST, count(), executor, 3, has_time=lambda: len(executor.submitted) < 7)
    assert seeds_of(results) == [seed for seed, _ in executor.submitted] == list(range(7))


def test_every_seed_is_run_once() -> None:
    assert seeds_of(run_seeds(FAST, iter(range(5)), InlineExecutor(), 1, keep_going=True)) == [0, 1, 2, 3, 4]


def test_the_first_failure_ends_the_campaign() -> None:
    assert seeds_of(run_seeds(FAST, count(7), InlineExecutor(), 1)) == [7]


def test_keep_going_reports_every_failure() -> None:
    results = list(run_seeds(FAST, iter(range(3)), InlineExecutor(), 1, keep_going=True))
    assert [result.check for result in results] == ["rule sent_term_is_durable"] * 3


def test_exception_in_a_run_is_a_failure_of_its_seed() -> None:
    """A bug in the simulator must not hide which seed triggers it."""
    broken = Job("calm", core="tests.raft.overrides:OVERRIDES_THAT_ARE_NOT")
    (result,) = run_seeds(broken, iter([4]), InlineExecutor(), 1)
    assert (result.seed, result.check) == (4, "simulator")
    assert result.detail.startswith("--core ")


def test_dead_workers_end_the_campaign() -> None:
    class Lost(Executor):
        def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
            future: Future[Any] = Future()
            future.set_exception(BrokenExecutor("killed"))
            return future

    with pytest.raises(WorkersLost, match="killed"):
        next(run_seeds(FAST, count(), Lost(), 1))


def test_a_lost_scheduler_ends_the_campaign() -> None:
    class Cancelling(Executor):
        def submit(self, fn, /, *args, **kwargs):
            future = Future()
            future.cancel()
            return future

    with pytest.raises(WorkersLost, match="check that the scheduler still runs"):
        next(run_seeds(FAST, count(), Cancelling(), 1))


@pytest.mark.parametrize("job", [FAST, pytest.param(Job(), marks=pytest.mark.long)], ids=["short", "whole"])
def test_worker_processes_give_the_same_digests(job: Job) -> None:
    """Each process has its own hash seed."""
    results = run_seeds(job, iter(range(2)), InlineExecutor(), 1, keep_going=True)
    here = {one.seed: one.digest for one in results}
    with local_executor(2) as pool:
        there = {one.seed: one.digest for one in run_seeds(job, iter(range(2)), pool, 3, keep_going=True)}
    assert here == there
    assert len(set(here.values())) == 2


def test_totals_are_sums() -> None:
    totals = Totals(elapsed=4.0)
    totals.add(
        Result(
            1,
            operations=10,
            completed=9,
            seconds=2.0,
            simulated=20.0,
            safety_seconds=10.0,
            fault_seconds=5.0,
            marks={"fault crash": 2, "drawn wipe": 2, "VoteCast": 3},
            messages={"sent": 7},
            coverage={"torn tail cut": 1},
            check_seconds={"rules": 0.5},
        )
    )
    totals.add(
        Result(
            2, "liveness of clients", operations=1, seconds=2.0, simulated=20.0, check_seconds={"rules": 1.5}
        )
    )
    assert (totals.seeds, totals.failed) == (2, {2: "liveness of clients"})
    assert (totals.operations, totals.completed) == (11, 9)
    assert (totals.faults, totals.events) == ({"crash": 2}, {"VoteCast": 3})
    assert totals.check_shares == {"rules": 0.5}
    assert totals.rates() == {
        "seeds_per_second": 0.5,
        "simulated_per_real": 10.0,
        "completed_per_seed": 4.5,
        "fault_share": 0.5,
    }


def test_fault_kinds_that_never_fired_are_listed() -> None:
    totals = Totals()
    totals.add(Result(1, marks={"fault ring": 1, "fault crash": 2, "drawn wipe": 2}))
    assert totals.never_fired == [kind for kind in FAULTS if kind not in ("ring", "crash")]


def test_coverage_marks_that_were_never_hit_are_listed() -> None:
    totals = Totals()
    totals.add(Result(1, coverage={"torn tail cut": 1}))
    assert "torn tail cut" not in totals.never_hit
    assert len(totals.never_hit) == len(MARKS) - 1


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("my_raft", "use FILE.py:CLASS"),
        ("nowhere.py:Raft", "there is no file nowhere.py"),
        ("no.such.module:Raft", "No module named 'no'"),
        ("raftkv.raft.core:Fart", "there is no class Fart"),
    ],
)
def test_missing_core_is_reported_with_the_reason(name: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=f"--core {name}: .*{reason}"):
        core_named(name)


def test_error_in_a_custom_core_is_reported_with_its_line(tmp_path: Path) -> None:
    file = tmp_path / "mine.py"
    file.write_text("class Mine(\n", encoding="utf-8")
    with pytest.raises(ConfigError, match=r"SyntaxError: .* \(mine.py, line 1\)$"):
        core_named(f"{file}:Mine")
    file.write_text("def mine(*args):\n    return 1 // 0\n", encoding="utf-8")
    make: Callable[..., Any] = core_named(f"{file}:mine")
    with pytest.raises(ZeroDivisionError) as broken:
        make()
    assert in_words(broken.value).endswith(" by zero (at mine.py:2 mine)")
    assert in_words(KeyError()) == "KeyError"


def test_core_is_spared_faults_that_it_does_not_support() -> None:
    """The solution of exercise 14 has neither snapshots nor membership changes."""
    whole, job = Job(), Job(core="raftkv.classroom.exercises.ex14_cluster.solution:MyRaft")
    drawn = [{fault.kind for seed in range(5) for fault in one.scenario(seed).faults} for one in (whole, job)]
    assert {"snapshot", "transfer"} <= drawn[0]
    assert drawn[1] == drawn[0] - {name for name, kind in campaign.KINDS.items() if kind.part}
    result = campaign.run_seed(job, 3)
    assert result.passed, result.detail


def test_job_converts_to_command_line_options() -> None:
    assert Job("calm", 5, "x.py:C").options() == ["--profile", "calm", "--nodes", "5", "--core", "x.py:C"]
    assert campaign.Job().options() == []
