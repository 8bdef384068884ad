"""docs/reports/claims.md is current, and the tests that it lists do catch their bugs."""

from collections.abc import Callable, Iterator
from itertools import product
from typing import Any

import pytest

from raftkv.raft.core import Raft
from tests.raft.claims import ALSO_FOUND_BY, ELSEWHERE, FOUND_BY, MODULES, PAGE, claims, main, page
from tests.raft.mutants import CATALOGUE

FUNCTIONS: dict[str, Callable[..., None]] = {
    claim.name: next(vars(module)[claim.name] for module in MODULES if claim.name in vars(module))
    for claim in claims()
}


def cases(function: Callable[..., None]) -> Iterator[dict[str, Any]]:
    """Yield the parametrized arguments of a test, without the core."""
    marks = [mark for mark in getattr(function, "pytestmark", []) if mark.name == "parametrize"]
    choices: list[list[dict[str, Any]]] = []
    for mark in marks:
        names = mark.args[0].split(",") if isinstance(mark.args[0], str) else mark.args[0]
        rows = [row if len(names) > 1 else (row,) for row in mark.args[1]]
        choices.append([dict(zip(names, row, strict=True)) for row in rows])
    for chosen in product(*choices):
        yield {name: value for case in chosen for name, value in case.items()}


def check(name: str, core: type[Raft]) -> None:
    """Run the named test on a core."""
    for case in cases(FUNCTIONS[name]):
        FUNCTIONS[name](make=core, **case)


def test_the_page_is_current() -> None:
    """docs/reports/claims.md is what ``python -m tests.raft.claims --write`` writes."""
    assert PAGE.read_text(encoding="utf-8") == page()


def test_command_reports_an_outdated_page(
    tmp_path: Any, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("tests.raft.claims.PAGE", tmp_path / "claims.md")
    assert main([]) == 1
    assert main(["--write"]) == 0
    assert main([]) == 0
    assert capsys.readouterr().out.splitlines() == ["claims.md is out of date", "claims.md is current"]


def test_page_lists_every_core_mutant() -> None:
    assert list(FOUND_BY) == list(CATALOGUE)


@pytest.mark.parametrize("name", FOUND_BY)
def test_listed_test_fails_on_its_mutant_and_passes_on_the_core(name: str) -> None:
    check(FOUND_BY[name], Raft)
    with pytest.raises((AssertionError, pytest.fail.Exception)):
        check(FOUND_BY[name], CATALOGUE[name])


def test_listed_tests_exist() -> None:
    root = PAGE.parents[2]
    places = [*ALSO_FOUND_BY.values(), *(where for _, _, where in ELSEWHERE)]
    named = [where.split(": ") for where in places if where.startswith("tests/")]
    assert [
        f"{file}: {test}" for file, test in named if f"def {test}(" not in (root / file).read_text()
    ] == []
