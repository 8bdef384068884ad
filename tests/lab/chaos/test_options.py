"""How run options are interpreted before anything starts."""

import asyncio
from pathlib import Path

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.from_options import execute
from raftkv.lab.chaos.options import RunOptions
from raftkv.lab.chaos.record import Record, RunVerdict
from raftkv.lab.chaos.report.report_data import repeat_command
from raftkv.lab.chaos.systems.etcd.build import build

FIGURE = "raftkv.raft.figure2:Figure2"


@pytest.mark.parametrize(
    ("core", "flags"),
    [
        ("", ()),
        ("raftkv.raft.core:Raft", ("--core", "raftkv.raft.core:Raft", "--check-rules", "true")),
        (FIGURE, ("--core", FIGURE, "--check-rules", "true", "--snapshot-count", "1000000000")),
    ],
)
def test_custom_core_is_passed_to_the_nodes(
    core: str, flags: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A core without snapshot support never has to take a snapshot."""
    given: list[object] = []

    def stop(*_: object, flags: object, **__: object) -> None:
        given.append(flags)
        raise ChaosError("that is enough")

    monkeypatch.setattr("raftkv.lab.chaos.systems.etcd.build.make_system", stop)
    options = RunOptions("raftkv", 3, "register", "none", 1.0, 0, tmp_path / "run", core=core)
    with pytest.raises(ChaosError):
        asyncio.run(execute(options, lambda _: None))
    assert given == [flags]
    assert (core in options.command()) == bool(core)


@pytest.mark.parametrize(("system", "core"), [("etcd", FIGURE), ("raftkv", "nowhere.py:Raft")])
def test_a_core_that_cannot_be_run_is_refused(system: str, core: str, tmp_path: Path) -> None:
    options = RunOptions(system, 3, "register", "none", 1.0, 0, tmp_path / "run", core=core)
    with pytest.raises(ConfigError, match=f"--core {core}"):
        asyncio.run(execute(options, lambda _: None))
    assert not options.out.exists()


def test_repeat_command_has_the_absolute_path_of_a_core_file():
    options = RunOptions("raftkv", 3, "register", "none", 1.0, 0, Path("run"), core="mine.py:MyRaft")
    assert options.command()[-2:] == ["--core", f"{Path.cwd() / 'mine.py'}:MyRaft"]


@pytest.mark.parametrize(
    ("verdict", "command", "ending"),
    [
        (RunVerdict.FAILED, "chaos run --seed 3", "--seed 3 --test-count 10"),
        (RunVerdict.INCONCLUSIVE, "chaos run --seed 3", "--seed 3"),
        (RunVerdict.FAILED, "learn project --seed 3", "--seed 3"),
    ],
)
def test_the_advice_after_a_failure_tries_further_seeds(verdict, command, ending):
    record = Record({"command": ["raftkv", *command.split()]})
    record.verdict = verdict
    assert repeat_command(record).endswith(ending)


@pytest.mark.parametrize(
    ("flags", "clients"),
    [({}, (48, 24)), ({"clients": 9}, (9, 0)), ({"rate": 50}, (48, 0)), ({"workload": "lock"}, (6, 0))],
)
def test_raftkv_gets_extra_clients_unless_a_flag_or_a_queue_limits_them(flags, clients, tmp_path):
    parts = build(RunOptions("raftkv", 3, "mixed", "all", 60, 0, tmp_path)._replace(**flags))
    assert (parts.clients.count, parts.clients.extra) == clients
