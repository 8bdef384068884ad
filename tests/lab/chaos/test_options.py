"""How run options are interpreted before anything starts."""

import asyncio
from pathlib import Path

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.from_options import execute
from raftkv.lab.chaos.options import RunOptions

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
