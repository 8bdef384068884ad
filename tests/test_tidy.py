"""Checks on the source that the linters do not make."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.source import PACKAGE, ROOT, SOURCES, nodes, tree

EVERYTHING = sorted(path for folder in ("raftkv", "tests", "bench") for path in (ROOT / folder).rglob("*.py"))

MAX_FUNCTION_LINES = 60
"""Limit on the lines of a function, including its docstring."""

LONG_FUNCTIONS: dict[str, int] = {}
"""Function -> its length, for the exceptions to ``MAX_FUNCTION_LINES``."""

NOT_IMPORTED = {
    "raftkv.__main__": "started, not imported",
    "raftkv.cli.etcd": "the script raftkv-etcd",
    "raftkv.testing.plugin": "pytest imports it",
    "raftkv.classroom.rehearse": "started, not imported",
    "raftkv.classroom.grading.worker": "started, not imported",
    "raftkv.classroom.site.compiler": "Pyodide imports it while the site is built",
    "raftkv.classroom.site.worker": "the site's Web Worker imports it",
}
"""Modules that no other one imports, and why."""

CITATION = re.compile(r"thesis (?P<what>§|figure|fig\.|table|section|chapter)\s*(?P<number>[\d.]*\d)?", re.I)
THESIS = {
    "§3.3": "Raft basics",
    "§3.4": "leader election",
    "§3.5": "log replication",
    "§3.6.1": "the election restriction",
    "§3.6.2": "committing entries from previous terms",
    "§3.8": "persisted state and restarts",
    "§3.10": "leadership transfer",
    "§4": "membership changes",
    "§4.1": "safety of membership changes",
    "§4.2.1": "catching up new servers",
    "§4.2.2": "removing the leader",
    "§4.2.3": "disruptive servers",
    "§4.4": "system integration of membership changes",
    "§5.1": "snapshots of a state machine in memory, and InstallSnapshot",
    "§6.2": "routing requests to the leader",
    "§6.3": "linearizable semantics",
    "§6.4": "read-only queries",
    "§6.4.1": "leader leases",
    "§9.6": "PreVote",
    "§10.2.1": "writing to the leader's disk in parallel",
    "§10.2.2": "batching and pipelining",
    "figure3.1": "summary of the algorithm",
    "figure3.2": "the safety properties",
    "figure3.7": "why entries from previous terms are not committed by counting",
}
"""The parts of the thesis that the source cites, and their subjects. Look a part up before you add it."""

ORDERED_PACKAGES = ("raft", "server/node", "server/runtime", "server/state", "lab/invariants")


def module_name(path: Path) -> str:
    parts = path.relative_to(ROOT).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def functions(path: Path) -> Iterator[tuple[str, int]]:
    for node in nodes(path):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            assert node.end_lineno is not None
            yield f"{module_name(path)}:{node.name}", node.end_lineno - node.lineno + 1


def imported_modules(path: Path) -> Iterator[str]:
    for node in nodes(path):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module is not None:
            yield node.module
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def iterates_over_a_set(node: ast.AST) -> bool:
    """Return whether a loop or comprehension iterates over a set expression, whose order is not fixed."""
    if isinstance(node, ast.For | ast.AsyncFor | ast.comprehension):
        walked = node.iter
    elif isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in ("list", "tuple"):
        walked = node.args[0] if node.args else node
    else:
        return False
    if isinstance(walked, ast.BinOp):
        return is_set(walked.left) or is_set(walked.right)
    return is_set(walked)


def is_set(node: ast.AST) -> bool:
    if isinstance(node, ast.Set | ast.SetComp):
        return True
    named = isinstance(node, ast.Call) and isinstance(node.func, ast.Name)
    return named and node.func.id in ("set", "frozenset")


def sets_of(module: ast.Module) -> set[str]:
    """Names and attributes that are annotated as sets or given one."""
    names: set[str] = set()
    for node in ast.walk(module):
        if isinstance(node, ast.AnnAssign):
            if re.match(r"(frozen)?set\b", ast.unparse(node.annotation)):
                names.add(ast.unparse(node.target))
        elif isinstance(node, ast.Assign) and is_set(node.value):
            names.update(ast.unparse(target) for target in node.targets)
    return names


def walks_over_sets(module: ast.Module) -> Iterator[int]:
    """Lines of the loops and comprehensions whose order depends on hashes."""
    names = sets_of(module)
    for node in ast.walk(module):
        named = isinstance(node, ast.For | ast.comprehension) and ast.unparse(node.iter) in names
        if named or iterates_over_a_set(node):
            place = node.iter if isinstance(node, ast.comprehension) else node
            yield getattr(place, "lineno", 0)


def test_no_function_is_longer_than_a_screen() -> None:
    long = {name: lines for path in SOURCES for name, lines in functions(path) if lines > MAX_FUNCTION_LINES}
    assert long == LONG_FUNCTIONS


def test_every_module_is_imported_by_another_one() -> None:
    imported = {name for path in SOURCES for name in imported_modules(path)}
    packages = {module_name(path) for path in SOURCES if path.name == "__init__.py"}
    listed = PACKAGE / "classroom" / "exercises"  # found by listing the directory
    modules = {module_name(path) for path in SOURCES if listed not in path.parents} - packages
    script = "raftkv.cli.main"  # pyproject.toml's console command
    assert sorted(modules - imported - set(NOT_IMPORTED) - {script}) == []


def test_no_note_to_self_is_left() -> None:
    marks = re.compile(r"\b(" + "|".join(("TO" + "DO", "FIX" + "ME", "X" * 3, "HA" + "CK")) + r")\b")
    found = [
        f"{path.relative_to(ROOT)}:{number}: {line.strip()}"
        for path in EVERYTHING
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1)
        if marks.search(line)
    ]
    assert found == []


@pytest.mark.parametrize("package", ORDERED_PACKAGES)
def test_deterministic_packages_do_not_iterate_over_sets(package: str) -> None:
    found = [
        f"{path.relative_to(ROOT)}:{line}"
        for path in sorted((PACKAGE / package).rglob("*.py"))
        for line in walks_over_sets(tree(path))
    ]
    assert found == []


@pytest.mark.parametrize(
    "source",
    [
        "for x in {1, 2}: pass",
        "y = [x for x in set(data)]",
        "z = list({1} | other)",
        "names: set[int] = f()\nfor name in names: pass",
    ],
)
def test_iteration_over_a_set_is_detected(source: str) -> None:
    assert len(list(walks_over_sets(ast.parse(source)))) == 1


def test_iteration_over_a_sorted_set_is_allowed() -> None:
    assert list(walks_over_sets(ast.parse("for x in sorted({1, 2}): pass"))) == []


def test_citations_of_the_thesis_are_the_listed_ones() -> None:
    cited = {
        f"{found['what'].lower()}{found['number']}": path.relative_to(ROOT)
        for path in SOURCES
        for found in CITATION.finditer(path.read_text(encoding="utf-8"))
    }
    assert cited
    assert {part: path for part, path in cited.items() if part not in THESIS} == {}
