"""``raftkv history check`` for watches, leases, locks and elections: anomalies as text and as JSON."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftkv.cli.main import main
from raftkv.lab.checkers import (
    Change,
    ElectionRun,
    LeaseRun,
    LockRun,
    WatchRun,
    WatchStream,
    write_elections,
    write_leases,
    write_locks,
    write_watches,
)
from tests.lab.checkers.shorthands import ok, put

Output = pytest.CaptureFixture[str]

HELD = [
    ok(0, 1, "acquire", b"l", told=(2, b"l/7", 2)),
    ok(2, 3, "acquire", b"l", told=(4, b"l/\xff", 3)),
]


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "h.jsonl"


def check(model: str, file: Path, lines: Iterator[str], *words: str) -> int:
    file.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")
    return main(["history", "check", "--model", model, *words, str(file)])


def test_correct_history_of_each_model_is_valid(file: Path, capsys: Output) -> None:
    changes = [put(2, b"k")]
    assert check("watch", file, write_watches(WatchRun([WatchStream(0, b"other", final=True)], changes))) == 0
    assert check("lease", file, write_leases(LeaseRun([ok(0, 1, "grant", 7, 5, told=(1, 5))]))) == 0
    assert check("lock", file, write_locks(LockRun(HELD, fenced=True))) == 0
    assert (
        check("election", file, write_elections(ElectionRun([ok(0, 1, "leader", b"e", told=(1, None))]))) == 0
    )
    lines = [line for line in capsys.readouterr().out.splitlines() if not line.startswith(" ")]
    assert [line.partition(": ")[2].partition(",")[0] for line in lines] == [
        "valid (1 operation",
        "valid (1 operation",
        "valid (2 operations",
        "valid (1 operation",
    ]


def test_anomalies_are_named_and_explained(file: Path, capsys: Output) -> None:
    assert check("lock", file, write_locks(LockRun(HELD, fenced=False))) == 1
    first, name, text, *_ = capsys.readouterr().out.splitlines()
    assert first.endswith("overlap; expected under pauses of a lock without fencing")
    assert (name, text[:81]) == (
        "  overlap:",
        "    the second client got the lock while the first still believed that it held it",
    )
    watched = WatchRun([WatchStream(0, b"k", final=True)], [Change(2, b"k", b"v", 2)])
    assert check("watch", file, write_watches(watched)) == 1
    assert "  converged:\n    watch 0 of 'k' from revision 1: was at 0" in capsys.readouterr().out


def test_json_output_handles_keys_that_are_not_utf8(file: Path, capsys: Output) -> None:
    assert check("lock", file, write_locks(LockRun(HELD, fenced=False)), "--json") == 1
    found = json.loads(capsys.readouterr().out)
    assert (found["verdict"], found["fenced"], found["operations"]) == ("invalid", False, 2)
    [anomaly] = found["anomalies"]
    assert anomaly["name"] == "overlap"
    assert anomaly["operations"][1]["output"] == [4, "l/\udcff", 3]


def test_a_file_of_another_model_is_refused(file: Path, capsys: Output) -> None:
    assert check("lease", file, write_locks(LockRun(HELD, fenced=True))) == 2
    assert capsys.readouterr().err == f"raftkv: {file}:1: a history of 'lock', not of 'lease'\n"
