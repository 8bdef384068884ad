"""What an order makes of its words, before anything is started."""

import asyncio
from pathlib import Path

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.chaos.errors import ChaosError
from raftkv.lab.chaos.options import RunOptions, execute

FIGURE = "raftkv.raft.figure2:Figure2"


@pytest.mark.parametrize(
    ("core", "flags"),
    [
        ("", ()),
        ("raftkv.raft.core:Raft", ("--core", "raftkv.raft.core:Raft", "--check-rules", "true")),
        (FIGURE, ("--core", FIGURE, "--check-rules", "true", "--snapshot-count", "1000000000")),
    ],
)
def test_another_core_reaches_the_nodes(
    core: str, flags: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One that can do nothing with a snapshot never gets one."""
    given: list[object] = []

    def stop(*_: object, flags: object, **__: object) -> None:
        given.append(flags)
        raise ChaosError("that is enough")

    monkeypatch.setattr("raftkv.lab.chaos.options.make_system", stop)
    order = RunOptions("raftkv", 3, "register", "none", 1.0, 0, tmp_path / "run", core=core)
    with pytest.raises(ChaosError):
        asyncio.run(execute(order, lambda _: None))
    assert given == [flags]
    assert (core in order.command()) == bool(core)


@pytest.mark.parametrize(("system", "core"), [("etcd", FIGURE), ("raftkv", "nowhere.py:Raft")])
def test_a_core_that_cannot_be_run_is_refused(system: str, core: str, tmp_path: Path) -> None:
    order = RunOptions(system, 3, "register", "none", 1.0, 0, tmp_path / "run", core=core)
    with pytest.raises(ConfigError, match=f"--core {core}"):
        asyncio.run(execute(order, lambda _: None))
    assert not order.out.exists()


def test_the_command_names_a_core_file_so_that_it_is_found_from_any_directory():
    order = RunOptions("raftkv", 3, "register", "none", 1.0, 0, Path("run"), core="mine.py:MyRaft")
    assert order.command()[-2:] == ["--core", f"{Path.cwd() / 'mine.py'}:MyRaft"]
