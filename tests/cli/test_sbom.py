"""What raftkv runs on: as a valid document, and in the versions of the lock file."""

import json
from typing import Any

import pytest
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator

from raftkv.cli import sbom
from raftkv.cli.main import main
from tests.lock import pinned


@pytest.fixture
def told(capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    assert main(["sbom"]) == 0
    document: dict[str, Any] = json.loads(capsys.readouterr().out)
    return document


def test_the_document_is_valid_and_names_everything_with_its_licence(told: dict[str, Any]) -> None:
    assert JsonStrictValidator(SchemaVersion.V1_6).validate_str(json.dumps(told)) is None
    assert told["metadata"]["component"]["licenses"] == [{"expression": "Apache-2.0"}]
    unlicensed = [one["name"] for one in told["components"] if "unknown" in json.dumps(one["licenses"])]
    assert unlicensed == []
    assert {one["ref"] for one in told["dependencies"]} == {
        one["bom-ref"] for one in (told["metadata"]["component"], *told["components"])
    }


def test_what_is_installed_is_in_the_lock_file(told: dict[str, Any]) -> None:
    """Another version may be, where somebody did not use ``cluster.sh``; another package may not."""
    assert members_run_on(told) <= pinned().keys()
    assert "aiohttp" in members_run_on(told)


def test_what_comes_with_extras_only_is_named_where_it_is_installed(told: dict[str, Any]) -> None:
    assert {"cryptography", "pyjwt", "cffi"} <= members_run_on(told)
    assert "pytest" not in {one["name"] for one in told["components"]}, "raftkv does not run on it"


def test_without_an_installation_it_says_so(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sbom, "ROOT", "raftkv-that-is-not-installed")
    assert main(["sbom"]) == 2
    assert "raftkv is not installed" in capsys.readouterr().err


def members_run_on(told: dict[str, Any]) -> set[str]:
    """Return the names of all that raftkv needs, directly or not, but for what Dask brings to campaigns."""
    names = {one["bom-ref"]: one["name"] for one in told["components"]}
    needed = {one["ref"]: one["dependsOn"] for one in told["dependencies"]}
    found, waiting = set[str](), list(needed[told["metadata"]["component"]["bom-ref"]])
    while waiting:
        if (name := names[address := waiting.pop()]) not in {"distributed", *found}:
            found.add(name)
            waiting += needed[address]
    return found
