"""Whole runs, from start to verdict, with in-process nodes."""

import asyncio
import json
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from raftkv.lab.chaos.clients.workers import OPERATION_SECONDS
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.interface import Clock, NodeState, cancel_and_wait
from raftkv.lab.chaos.options import RunOptions, run_facts
from raftkv.lab.chaos.record import Record, RunVerdict
from raftkv.lab.chaos.report.run_dir import RunDirectory, write_run_directory
from raftkv.lab.chaos.run import Run
from raftkv.lab.chaos.systems.etcd import replicas
from raftkv.lab.chaos.systems.etcd.build import components
from raftkv.lab.chaos.systems.etcd.change_log import NodeWatcher
from raftkv.lab.checkers.registry import MODELS, examine_file
from raftkv.lab.checkers.verdict import Validity
from raftkv.server.config import Config
from tests.client.fake import Member, answers
from tests.lab.chaos.counted import end_runs_on_a_count
from tests.lab.chaos.fakes import InProcess, NoFaults, Restarts, ignore_progress
from tests.waiting import TIMEOUT_SECONDS, until

pytestmark = pytest.mark.slow

SETTINGS = RunOptions("raftkv", 3, "kv", "none", 1.0, 7, Path(), clients=6)


class WholeRun(Run):
    def __init__(self, system, workload="kv", faults=NoFaults, settings=SETTINGS):
        options, self.nemesis = settings._replace(workload=workload), faults(system)
        super().__init__(
            components(system, options), Record(run_facts(options) | {"kinds": self.nemesis.kinds})
        )

    async def run(self):
        await super().run(self.under_faults(self.nemesis, ignore_progress))


@pytest.mark.parametrize("workload", ["kv", "register", "rw-register"])
@pytest.mark.parametrize("through", ["http", "client"])
async def test_correct_system_has_no_violation_and_valid_history_files(
    workload: str, through: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    end_runs_on_a_count(monkeypatch)
    run = WholeRun(InProcess(tmp_path), workload, settings=SETTINGS._replace(through=through))
    await run.run()
    record = run.record
    assert record.verdict is RunVerdict.PASSED, (record.reasons, record.findings)
    assert not record.error
    assert {one.model for one in record.findings} >= {"witnesses", "answers", "last words", "convergence"}
    assert all(one.verdict.validity is Validity.VALID for one in record.findings)
    assert sum(one.outcome == "ok" for one in record.operations) > 20
    assert len({line["revision"] for line in record.changes}) == record.ends[0].revision - 1
    assert {tuple(line["nodes"]) for line in record.changes} == {("n1", "n2", "n3")}
    write_run_directory(tmp_path / "run", record)
    for model, file in RunDirectory(tmp_path / "run").histories().items():
        assert model in MODELS
        assert examine_file(file, model).verdict.validity is Validity.VALID


@pytest.mark.parametrize(("workload", "verb"), [("watch", "watch"), ("election", "observe")])
async def test_a_stream_that_does_not_open_in_time_has_no_unknown_outcome(workload, verb, tmp_path):
    """One stall of the machine makes all streams time out that are just opening."""

    def stalling_port(node, seconds):
        port = make_port(node, seconds)
        open_stream = getattr(port, verb)

        def stall_until_the_final_operations(request):
            if run._phase == "final reads":
                return open_stream(request)
            port.requests += 1
            raise TimeoutError

        setattr(port, verb, stall_until_the_final_operations)
        return port

    run = WholeRun(InProcess(tmp_path), workload, settings=SETTINGS._replace(clients=30))
    make_port, run._clients.make_port = run._clients.make_port, stalling_port
    await run.run()
    outcomes = {one.outcome for one in run.record.operations if one.words.startswith(verb)}
    assert outcomes == {"fail"}


async def test_restarting_nodes_causes_no_violation(tmp_path: Path) -> None:
    run = WholeRun(InProcess(tmp_path), faults=Restarts, settings=SETTINGS._replace(seconds=2.0))
    await run.run()
    assert run.record.verdict in (RunVerdict.PASSED, RunVerdict.INCONCLUSIVE), run.record.findings
    assert run.record.figures["fired"]["stop"] >= 1
    assert run.record.faults[0].targets == ("n1",)
    assert any(one["covered"] for one in run.record.figures["coverage"])
    assert run.record.samples


async def test_interrupted_run_stops_its_system_and_keeps_its_record(tmp_path: Path) -> None:
    system = InProcess(tmp_path)
    run = WholeRun(system, settings=SETTINGS._replace(seconds=600.0))
    task = asyncio.create_task(run.run())
    while len(run._clients.operations) < 20:
        await asyncio.sleep(0.01)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert task.cancelled()
    assert run.record.verdict is RunVerdict.ERROR
    assert len(run.record.operations) >= 20
    assert not [node for node in await system.poll() if node.up]
    write_run_directory(tmp_path / "run", run.record)
    found = json.loads((tmp_path / "run" / "run.json").read_text())
    assert (found["verdict"], found["error"]) == ("error", "interrupted")
    assert RunDirectory(tmp_path / "run").record().operations == run.record.operations


class Crashing(InProcess):
    """A system whose node n2 is found to have crashed once the clients have started."""

    def record_crashes(self):
        if self.clock() > 0:
            self.crashes = [("n2", "out of memory")]
        return [name for name, _ in self.crashes]


async def test_a_crash_ends_the_run(tmp_path):
    run = WholeRun(Crashing(tmp_path), settings=SETTINGS._replace(seconds=3600.0))
    await asyncio.wait_for(run.run(), TIMEOUT_SECONDS)
    assert (run.record.verdict, run.record.error) == (RunVerdict.FAILED, "")
    assert "out of memory" in run.record.findings[-1].verdict.reason
    assert run.record.figures["seconds"] < 3600


async def test_an_interrupted_run_reports_a_crash_that_it_had_not_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr("raftkv.lab.chaos.run.WATCH_SECONDS", 3600)
    run = WholeRun(system := Crashing(tmp_path), settings=SETTINGS._replace(seconds=3600.0))
    task = asyncio.create_task(run.run())
    await until(lambda: system.clock() > 0)
    await cancel_and_wait(task)
    assert (run.record.verdict, run.record.error) == (RunVerdict.FAILED, "interrupted")


async def test_nodes_that_report_different_changes_end_the_run(tmp_path, monkeypatch):
    def take_and_alter(watcher, response):
        take(watcher, response)
        if watcher.name == "n2" and 2 in watcher.seen:
            watcher.seen[2] = (watcher.seen[2][0]._replace(value=b"other"),)

    take = NodeWatcher.take
    monkeypatch.setattr(NodeWatcher, "take", take_and_alter)
    run = WholeRun(InProcess(tmp_path), settings=SETTINGS._replace(seconds=3600.0))
    await asyncio.wait_for(run.run(), TIMEOUT_SECONDS)
    verdicts = {one.model: one.verdict.validity for one in run.record.findings}
    assert [model for model in verdicts if verdicts[model] is Validity.INVALID] == ["witnesses"]
    assert verdicts.keys() & MODELS


async def test_a_learner_that_etcd_is_left_with_is_no_violation():
    system, record = Mock(poll=AsyncMock(return_value=[NodeState("n4", True, "learner")])), Record({})
    system.name = "etcd"
    await replicas.Replicas(system).settle(record)
    assert (record.findings, len(record.reasons)) == ([], 1)


async def test_a_system_that_does_not_start_is_an_error(tmp_path: Path) -> None:
    class Broken(InProcess):
        async def setup(self) -> None:
            raise ChaosError("n1 ended at once")

    run = WholeRun(Broken(tmp_path))
    with pytest.raises(ChaosError):
        await run.run()
    assert run.record.verdict is RunVerdict.ERROR
    assert run.record.error == "n1 ended at once"


async def test_failing_background_task_aborts_the_run(tmp_path: Path) -> None:
    class Blind(InProcess):
        samples = 0

        async def poll(self) -> Any:
            self.samples += 1
            if self.samples > 30:
                raise ValueError("no eyes")
            return await super().poll()

    run = WholeRun(Blind(tmp_path), settings=SETTINGS._replace(seconds=600.0))
    with pytest.raises(ChaosError, match="no eyes"):
        await run.run()
    assert run.record.verdict is RunVerdict.ERROR


async def test_some_clients_wait_longer_than_the_server_request_timeout(tmp_path: Path) -> None:
    run = WholeRun(InProcess(tmp_path), "register", settings=SETTINGS._replace(seconds=0.3))
    make_port, timeouts = run._clients.make_port, list[float]()

    def noting(node: str, seconds: float) -> Any:
        timeouts.append(seconds)
        return make_port(node, seconds)

    run._clients.make_port = noting
    await run.run()
    assert max(timeouts) > Config().request_timeout > min(timeouts)
    assert max(timeouts) < OPERATION_SECONDS


async def test_malformed_responses_fail_the_run(tmp_path: Path) -> None:
    system = InProcess(tmp_path)
    run = WholeRun(system)
    async with Member(answers('{"header": 7}')).serving() as member:
        system.client_urls["n3"] = member.url
        await run.run()
    assert run.record.verdict is RunVerdict.FAILED
    [found] = [one for one in run.record.findings if one.model == "answers"]
    assert found.verdict.validity is Validity.INVALID


async def test_node_that_withholds_watch_events_fails_the_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def withholds(self: NodeWatcher, url: Callable[[], str]) -> None:
        await (asyncio.Event().wait() if self.name == "n2" else watch(self, url))

    watch = NodeWatcher.watch
    monkeypatch.setattr(NodeWatcher, "watch", withholds)
    monkeypatch.setattr(replicas, "WATCHER_SECONDS", 0.5)
    run = WholeRun(InProcess(tmp_path))
    await run.run()
    assert run.record.verdict is RunVerdict.FAILED
    [found] = [one for one in run.record.findings if one.verdict.validity is not Validity.VALID]
    assert found.model == "watching"
    assert "the watch on n2 has only reached revision 1" in found.verdict.reason


async def test_failing_watcher_aborts_the_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def breaks(self: NodeWatcher, response: Any) -> None:
        raise ValueError("no ears")

    monkeypatch.setattr(NodeWatcher, "take", breaks)
    run = WholeRun(InProcess(tmp_path), settings=SETTINGS._replace(seconds=600.0))
    with pytest.raises(ChaosError, match="no ears"):
        await run.run()
    assert run.record.verdict is RunVerdict.ERROR


@pytest.mark.parametrize("part", ["client", "check"])
async def test_harness_bug_is_reported_as_an_error(
    part: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def breaks(*_: Any) -> Any:
        raise ValueError("no hands")

    run = WholeRun(InProcess(tmp_path), settings=SETTINGS._replace(seconds=0.3))
    monkeypatch.setattr(run._clients.workload, {"client": "draw", "check": "check"}[part], breaks)
    with pytest.raises(ValueError, match="no hands"):
        await run.run()
    assert run.record.verdict is RunVerdict.ERROR
    assert "no hands" in run.record.error


def test_clock_is_strictly_increasing() -> None:
    clock = Clock()
    before = [clock() for _ in range(1000)]
    assert before[-1] < 0
    clock.begin()
    times = [*before, *(clock() for _ in range(10_000))]
    assert all(one < other for one, other in pairwise(times))
    assert 0 < times[-1] < 60
