"""The Raft project: a correct node passes every stage, and each stage catches its wrong node."""

import asyncio
import json
import shlex
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from raftkv.classroom.project import starter, task
from raftkv.classroom.project.grade import Submission, run_stage
from raftkv.classroom.project.stages import STAGES
from raftkv.cli.main import main
from raftkv.lab.chaos.systems.maelstrom.run import watched
from tests.classroom import raft_node

BUGS = {
    1: "blind-cas",
    2: "early-commit",
    3: "only-leader-applies",
    4: "local-reads",
    5: "no-deduplication",
    6: "no-persistence",
}


def command(*words):
    return shlex.join([sys.executable, "-IS", *map(str, words)])


async def run_concurrently(out, cases, seed=0):
    """Run each (stage, bug) on its own cluster."""
    async with watched() as watchdog:
        return await asyncio.gather(
            *(
                run_stage(stage, Submission(command(raft_node.__file__, bug), out / bug, seed), watchdog)
                for stage, bug in cases
            )
        )


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 4))])
async def test_the_correct_node_passes_and_each_wrong_one_fails_its_stage(seed, tmp_path):
    results = await run_concurrently(tmp_path, [*((stage, "none") for stage in STAGES), *BUGS.items()], seed)
    correct, wrong = results[: len(STAGES)], results[len(STAGES) :]
    assert [(one.status, one.observed) for one in correct] == [("passed", "")] * len(STAGES)
    assert [(one.status, one.check) for one in wrong] == [("failed", "safety")] * len(STAGES)
    for one in wrong:
        assert " asks n" in one.observed
        assert one.cause == STAGES[one.stage].unsafe
        assert Path(one.report).with_name("messages.html").exists()


@pytest.mark.long
@pytest.mark.parametrize(("stage", "bug"), [(3, "any-log-wins"), (4, "local-reads"), (6, "no-persistence")])
async def test_a_wrong_node_passes_the_earlier_stages(stage, bug, tmp_path):
    results = await run_concurrently(tmp_path, [(earlier, bug) for earlier in range(1, stage)])
    assert {one.status for one in results} == {"passed"}


@pytest.mark.long
async def test_stage_3_catches_votes_for_a_short_log(tmp_path):
    (result,) = await run_concurrently(tmp_path, [(3, "any-log-wins")])
    assert (result.status, result.check) == ("failed", "safety")


@pytest.mark.long
async def test_a_fixed_leader_fails_for_lack_of_progress(tmp_path):
    (result,) = await run_concurrently(tmp_path, [(3, "fixed-leader")])
    assert (result.check, result.cause) == ("progress", STAGES[3].stuck)
    assert "no write was acknowledged for 30 s after the leader, n1, had failed" in result.observed


def test_the_starter_passes_only_stage_1_and_autograders_get_every_stage(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert main(["learn", "project", "--starter", "python"]) == 0
    capsys.readouterr()
    assert main(["learn", "project", "--node", command("node.py"), "--json", "--junit", "out.xml"]) == 1
    found = json.loads(capsys.readouterr().out)
    assert [one["status"] for one in found["stages"]] == ["passed", "failed", *["skipped"] * 4]
    assert found == json.loads(Path("project-run-1/results.json").read_text())
    cases = ElementTree.parse("out.xml").getroot()
    assert [case.find("failure") is None for case in cases] == [True, *[False] * 5]


def test_stage_1_checks_the_error_codes(tmp_path, capsys):
    (tmp_path / "node.py").write_text(starter("python").replace('"code": 22', '"code": 20'))
    options = ["--node", command(tmp_path / "node.py"), "--stage", "1", "--out", str(tmp_path / "out")]
    assert main(["learn", "project", *options]) == 1
    assert "expected error 22" in capsys.readouterr().out


def test_a_starter_never_overwrites_a_file(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("node.go").write_text("mine")
    assert main(["learn", "project", "--starter", "go"]) == 2
    assert "node.go already exists" in capsys.readouterr().err
    assert Path("node.go").read_text() == "mine"


def test_the_task_describes_every_stage(capsys):
    assert main(["learn", "project"]) == 0
    assert capsys.readouterr().out == task()
    assert all(f"\n{number}. {stage.title.capitalize()}. " in task() for number, stage in STAGES.items())
