"""Where the warning about a broken rule that no client noticed is shown, and where it is not."""

import json
from xml.etree import ElementTree

import pytest

from raftkv.cli.main import main
from raftkv.lab.chaos.recheck import check_again
from raftkv.lab.chaos.record import RunVerdict
from raftkv.lab.chaos.report.run_dir import write_run_directory
from raftkv.lab.chaos.report.wording import notes
from raftkv.lab.checkers.history import HistoryError
from tests.lab.chaos.nemesis.virtual_nodes import virtual_run
from tests.lab.chaos.records import a_failed_record, a_record
from tests.lab.chaos.systems.maelstrom.runs import page_data

RULE = {"statement": "Vote once.", "source": "§5.2", "node": "n3", "time": 1, "detail": "", "evidence": []}


@pytest.mark.slow
def test_every_output_of_a_pass_has_the_warning_also_after_a_recheck(monkeypatch, tmp_path, capsys):
    record = virtual_run(
        monkeypatch, tmp_path, "early-commit", faults="none", seconds=3, latency=20, writes_files=True
    )
    warning = page_data(tmp_path / "report.html")["warning"]
    assert warning[0].startswith("warning: broken rule (paper §5.3)")
    assert warning[-2].endswith(record.facts["unnoticed_rule"]["evidence"][-1])
    assert "the clients' results showed no violation" in warning[-1]

    assert main(["chaos", "check", str(tmp_path)]) == 0
    assert "\n  ".join(warning) in capsys.readouterr().out
    assert main(["chaos", "check", "--json", str(tmp_path)]) == 0
    (found,) = json.loads(capsys.readouterr().out)
    page = page_data(tmp_path / "report.html")
    assert (found["verdict"], found["broken_rule"], page["warning"]) == ("passed", None, warning)
    assert "broke a rule" in page["sentence"]
    in_junit = ElementTree.parse(tmp_path / "junit.xml").findtext("testcase/system-out").splitlines()
    assert found["notes"] == in_junit == warning + page["reasons"]


def test_a_withdrawn_failure_gets_no_warning(tmp_path):
    record = a_failed_record()
    record.facts["broken_rule"], record.findings = RULE, record.findings[:1]
    write_run_directory(tmp_path, record)
    again = check_again(tmp_path)
    assert again.verdict is RunVerdict.INCONCLUSIVE
    assert RULE["statement"] not in " ".join(notes(again))


def test_a_pass_that_a_recheck_fails_loses_its_warning():
    record = a_failed_record()
    record.facts["unnoticed_rule"] = RULE
    assert "no violation" not in " ".join(notes(record))


def test_a_damaged_warning_is_refused(tmp_path):
    record = a_record()
    record.facts["unnoticed_rule"] = {"time": "x"}
    write_run_directory(tmp_path, record)
    with pytest.raises(HistoryError, match=r"run\.json"):
        check_again(tmp_path)


@pytest.mark.parametrize(
    ("runs", "results"),
    [
        ("warned passed passed", []),
        ("warned passed warned", []),
        ("warned weak", ["skipped"]),
        ("weak warned", ["skipped"]),
        ("warned interrupted", ["error"]),
    ],
)
def test_junit_has_the_worst_run_and_every_warning(runs, results, monkeypatch, tmp_path):
    outcomes, file = runs.split(), tmp_path / "ci.xml"

    def next_run(options, on_signal):
        record, outcome = a_record(), outcomes[options.seed]
        record.facts["seed"], record.verdict = options.seed, RunVerdict.PASSED
        if outcome == "interrupted":
            raise KeyboardInterrupt
        if outcome == "warned":
            record.facts["unnoticed_rule"] = RULE
        if outcome == "weak":
            record.verdict, record.reasons = RunVerdict.INCONCLUSIVE, ["too short"]
        return record

    monkeypatch.setattr("raftkv.cli.lab.chaos.execute", lambda options, *_: options)
    monkeypatch.setattr("raftkv.cli.lab.chaos.run_with_cleanup", next_run)
    main(["chaos", "run", "--test-count", str(len(outcomes)), "--junit", str(file), "--out", str(tmp_path)])
    suite = ElementTree.parse(file)
    assert [one.tag for one in suite.findall("testcase/*")] == [*results, "system-out"]
    assert suite.findtext("testcase/system-out").count(RULE["statement"]) == outcomes.count("warned")
