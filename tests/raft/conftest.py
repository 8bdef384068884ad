"""Command-line options for these tests: ``--core`` tests another core, ``--rewrite`` updates scenarios."""

import importlib.util
from pathlib import Path

import pytest

from raftkv.lab.rafttest.cluster import CoreMaker, parts_of
from raftkv.raft import Part, make_core
from raftkv.raft.core import Raft


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("raft")
    group.addoption(
        "--core", metavar="FILE.py:CLASS", help="run the tests that apply to any core on this class"
    )
    group.addoption("--rewrite", action="store_true", help="overwrite the expected output of the scenarios")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "needs(*parts): the test needs these optional features of a core")


def pytest_report_header(config: pytest.Config) -> list[str]:
    """Report which tests do not apply to the core of ``--core``."""
    target = config.getoption("--core", default=None)
    if not target:
        return []
    core = load_core(target)
    lacks = ", ".join(sorted(part.value for part in frozenset(Part) - parts_of(core))) or "none"
    outputs = (
        "compared"
        if has_reference_output(core)
        else "left out: their outputs are those of the reference core"
    )
    return [f"core: {target}; parts it does without: {lacks}", f"stories: {outputs}"]


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect tests that need a feature that the core lacks, or that do not use the core."""
    target = config.getoption("--core", default=None)
    core: CoreMaker = load_core(target) if target else make_core
    asked = [item for item in items if applies_to(item, core, other=bool(target))]
    kept = {id(item) for item in asked}
    config.hook.pytest_deselected(items=[item for item in items if id(item) not in kept])
    items[:] = asked


def applies_to(item: pytest.Item, core: CoreMaker, *, other: bool) -> bool:
    """Return whether a test applies to ``core``. With ``--core``, it must use the ``make`` fixture."""
    needed = {part for mark in item.iter_markers("needs") for part in mark.args}
    fixtures: list[str] = getattr(item, "fixturenames", [])
    if other and ("make" not in fixtures or ("rewrite" in fixtures and not has_reference_output(core))):
        return False
    return needed <= parts_of(core)


def has_reference_output(core: CoreMaker) -> bool:
    """Return whether the scenarios' expected output applies, which is so for subclasses of ``Raft``."""
    return isinstance(core, type) and issubclass(core, Raft)


def load_core(target: str) -> CoreMaker:
    """Return the class named ``FILE.py:CLASS``."""
    file, _, name = target.rpartition(":")
    if not file.endswith(".py") or not Path(file).is_file():
        raise pytest.UsageError(f"--core {target}: give FILE.py:CLASS, with a file that exists")
    spec = importlib.util.spec_from_file_location(Path(file).stem, file)
    assert spec is not None and spec.loader is not None, "a Python file has a loader"
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    core: CoreMaker | None = getattr(module, name, None)
    if core is None:
        raise pytest.UsageError(f"--core {target}: there is no {name} in {file}")
    return core


@pytest.fixture(scope="session")
def make(request: pytest.FixtureRequest) -> CoreMaker:
    """The core under test: raftkv's own, or that of ``--core``."""
    target = request.config.getoption("--core", default=None)
    return load_core(target) if target else make_core


@pytest.fixture(scope="session")
def rewrite(request: pytest.FixtureRequest) -> bool:
    return bool(request.config.getoption("--rewrite", default=False))
