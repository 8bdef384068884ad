"""The HTML, JSON and JUnit reports are complete, and safe whatever text the system returns."""

import json
import re
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from raftkv.lab.chaos.interface import NodeState
from raftkv.lab.chaos.record import Record, RunVerdict, Sample
from raftkv.lab.chaos.report import wording
from raftkv.lab.chaos.report.page import render
from raftkv.lab.chaos.report.report import junit, write_reports
from raftkv.lab.chaos.report.report_data import document, lanes, latency_points, quantile, series
from raftkv.lab.chaos.report.story import story
from raftkv.lab.checkers import Change, WatchRun, WatchStream, check_watches
from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.verdict import Validity, Verdict
from raftkv.lab.workloads.port import Finding
from raftkv.lab.workloads.record import operation_text
from raftkv.platform import console
from tests.lab.chaos.records import EVIL, a_broken_lock_record, a_failed_record, a_record, a_stale_read_record


class Page(HTMLParser):
    """Collects the scripts, policy and URLs of a page."""

    def __init__(self) -> None:
        super().__init__()
        self.scripts: list[str] = []
        self.policy = ""
        self.addresses: list[str] = []
        self._in_script = False

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        values = dict(attrs)
        self.addresses += [value or "" for name, value in attrs if name in ("src", "href", "action")]
        assert not [name for name in values if name.startswith("on") or name == "style"]
        if values.get("http-equiv") == "Content-Security-Policy":
            self.policy = values["content"] or ""
        self._in_script = tag == "script"
        if self._in_script:
            self.scripts.append("")

    def handle_endtag(self, tag: str) -> None:
        self._in_script = False

    def handle_data(self, data: str) -> None:
        if self._in_script:
            self.scripts[-1] += data


def page_of(record: Record) -> tuple[Page, dict[str, Any]]:
    text = render(document(record, Path("run")))
    text.encode("ascii")
    page = Page()
    page.feed(text)
    assert len(page.scripts) == 2
    return page, json.loads(page.scripts[0])


@pytest.mark.parametrize("record", [a_record(), a_record(EVIL), a_failed_record(), a_failed_record(EVIL)])
def test_page_escapes_its_data_and_loads_no_resources(record: Record) -> None:
    page, found = page_of(record)
    assert page.addresses == []
    assert "default-src 'none'" in page.policy
    assert len(re.findall(r"sha256-", page.policy)) == 2
    assert page.scripts[1].startswith('"use strict";')
    assert found["verdict"] == record.verdict.value


def test_page_has_the_verdict_and_the_commands_to_reproduce_it(tmp_path, monkeypatch) -> None:
    directory = tmp_path / "needs quotes (1)"
    directory.mkdir()
    monkeypatch.chdir(directory)
    _, found = page_of(a_failed_record())
    assert found["sentence"] == "The system violated one of its guarantees."
    assert found["commands"][0][1] == "raftkv chaos wrong"
    assert console.split(found["commands"][1][1]) == ["raftkv", "chaos", "check", str(directory / "run")]
    assert [one["verdict"] for one in found["findings"]] == ["invalid", "invalid"]


def test_page_notes_that_the_unfenced_lock_is_expected_to_fail() -> None:
    record = a_record()
    record.facts["workload"] = "unfenced"
    assert any("expected to fail" in reason for reason in page_of(record)[1]["reasons"])


def test_violating_operation_is_shown_in_context() -> None:
    record = a_stale_read_record()
    story(record)
    wrong = page_of(record)[1]["wrong"]
    marked = [one for one in wrong["operations"] if one["wrong"]]
    assert [one["call"] for one in marked] == [1.1]
    assert wrong["begin"] < 1.1 < wrong["end"]
    assert len(wrong["operations"]) > len(marked)
    assert all(one["call"] <= wrong["end"] for one in wrong["operations"])


def test_no_operation_is_marked_as_wrong_unless_a_check_has_named_it() -> None:
    drawn = page_of(a_failed_record())[1]["wrong"]["operations"]
    assert any(one["named"] for one in drawn)
    assert not any(one["wrong"] for one in drawn)


def test_violating_watch_is_shown_in_context() -> None:
    record = a_record()
    lost = WatchStream(1003, b"r1", start=2, final=True, called=1.1, ended=1.15)
    verdict = check_watches(WatchRun([lost], [Change(2, b"r1", b"0", 2)]))
    record.findings = [Finding("watch", verdict, 1)]
    wrong = page_of(record)[1]["wrong"]
    assert [one["call"] for one in wrong["operations"] if one["wrong"]] == [1.1]
    assert "watch 'r1' from revision 2 -> 0 responses" in wrong["text"]
    assert len(wrong["operations"]) > 1


def test_an_anomaly_of_transactions_is_drawn_beside_the_story_of_another_model(tmp_path: Path) -> None:
    record = a_stale_read_record()
    story(record)
    write_reports(tmp_path, record)
    picture = (tmp_path / "report.html").read_text().partition('<section id="history"')[2]
    assert picture.index("The first wrong answer") < picture.index("<h2>G-single</h2>")


def test_each_second_has_its_counts_and_latencies() -> None:
    everything, *kinds = series(a_record().operations, 4.0)
    assert everything["name"] == "all"
    assert {one["name"] for one in kinds} == {"write", "read"}
    assert everything["ok"] == [10, 10, 10, 10]
    assert everything["p50"][0] == pytest.approx(50.0)
    assert everything["max"][0] == pytest.approx(50.0)
    assert quantile([], 0.5) is None
    assert quantile([1.0, 2.0, 3.0], 0.99) == 3.0


def test_lanes_have_intervals_of_role_and_term() -> None:
    first, second = lanes(a_record("n2").samples)
    assert [one[2:] for one in first["stretches"]] == [["leader", 2], ["leader", 3]]
    assert [one[2] for one in second["stretches"]] == ["silent", "down"]
    assert second["stretches"][1][:2] == [1.0, 3.9]
    assert lanes([]) == []
    assert NodeState("n1", True).role == ""


def test_empty_run_has_a_page() -> None:
    record = Record({"system": "etcd", "workload": "kv", "faults": "all", "seed": 1, "time": 60.0})
    record.error = "it did not start"
    _, found = page_of(record)
    assert found["sentence"].endswith("it did not start")


def test_junit_has_one_case_per_check_and_one_for_coverage() -> None:
    suite = ElementTree.fromstring(junit(a_failed_record(EVIL)))
    assert (suite.get("tests"), suite.get("failures"), suite.get("errors")) == ("3", "2", "0")
    assert [case.get("name") for case in suite] == ["cas-register", "list-append", "enough happened"]
    assert "alert(1)" in (suite[0][0].text or "")
    inconclusive = a_record()
    inconclusive.reasons = ["too few"]
    suite = ElementTree.fromstring(junit(inconclusive))
    assert (suite.get("failures"), suite.get("skipped"), suite[1][0].tag) == ("0", "1", "skipped")
    assert suite[1][0].get("message") == "too few"
    inconclusive.verdict, inconclusive.error = RunVerdict.ERROR, "broke"
    assert ElementTree.fromstring(junit(inconclusive)).get("errors") == "1"


def test_junit_has_the_time_at_which_a_run_was_stopped():
    record = a_record()
    record.facts |= {"time": 600, "stopped": 2.5}
    assert ElementTree.fromstring(junit(record)).get("time") == "2.5"


def test_junit_skips_a_check_that_ran_out_of_its_budget():
    record = a_record()
    record.findings = [Finding("kv", Verdict(Validity.UNKNOWN, 9, "no order was found in 9 steps"), 41)]
    suite = ElementTree.fromstring(junit(record))
    assert (suite.get("failures"), suite.get("skipped"), suite[0][0].tag) == ("0", "1", "skipped")


def test_bytes_in_operations_are_shown_as_text(tmp_path):
    record = a_failed_record()
    update = Operation(1, 1.0, 1.1, ("update", b"unfenced", 4, b"data", 3, b"c1.2"), (7, True))
    record.findings = [Finding("lock", Verdict(Validity.INVALID, 1, "lost", refused=(update,)), 1)]
    words = "update data of revision 3 to c1.2 with token 4 of unfenced -> ok, at revision 7"
    assert words in page_of(record)[1]["findings"][0]["text"]
    write_reports(tmp_path, record)
    [finding] = json.loads((tmp_path / "report.json").read_text())["findings"]
    assert finding["refused"][0]["input"] == ["update", "unfenced", 4, "data", 3, "c1.2"]


def test_all_reports_are_written(tmp_path: Path) -> None:
    write_reports(tmp_path, a_failed_record())
    found = json.loads((tmp_path / "report.json").read_text())
    assert found["verdict"] == "failed"
    assert found["checks"] == {"cas-register": "invalid", "list-append": "invalid"}
    assert (tmp_path / "report.html").read_bytes().startswith(b"<!DOCTYPE html>")
    assert (tmp_path / "junit.xml").read_bytes().startswith(b"<?xml")


def test_time_axis_ends_with_the_workload_and_not_with_the_final_checks() -> None:
    record = a_record()
    record.samples.append(record.samples[-1]._replace(time=30.0))
    assert page_of(record)[1]["end"] == 4.0


def test_latency_points_keep_every_outcome_and_merge_duplicates() -> None:
    one = a_record().operations[2]
    operations = [*[one] * 1000, one._replace(outcome="fail"), one._replace(outcome="unknown", returned=None)]
    assert latency_points(operations, 4.0) == [
        [0.2, 50.0, "ok", "write"],
        [0.2, 50.0, "fail", "write"],
        [0.2, None, "unknown", "write"],
    ]


def test_overlapping_holds_come_from_the_record_or_from_its_directory(tmp_path: Path) -> None:
    record = a_broken_lock_record()
    holds = document(record, tmp_path)["holds"]
    assert [(one["client"], one["begin"], one["end"]) for one in holds["holds"]] == [(1, 1, 2), (2, 1.5, 2.5)]
    (tmp_path / "history-lock.jsonl").write_text("\n".join(record.histories["lock"]), encoding="utf-8")
    record.histories = {}
    assert document(record, tmp_path)["holds"] == holds
    assert document(a_record(), tmp_path)["holds"] is None


def test_the_page_explains_its_checks_and_tells_paused_from_down(tmp_path):
    record = a_record()
    record.findings += [
        one._replace(model=name) for one in record.findings for name in ("witnesses", "last words")
    ]
    record.samples = [Sample(1.0, (NodeState("n1", up=False, paused=True), NodeState("n2", up=False)))]
    page = document(record, tmp_path)
    assert [one["model"] for one in page["findings"]] == ["cas-register", "replica agreement", "final reads"]
    assert all("should" in one["property"] for one in page["findings"])
    assert [lane["stretches"][0][2] for lane in page["lanes"]] == ["paused", "down"]


@pytest.mark.parametrize(
    ("call", "expected"),
    [
        (1.2, "kill-one (fine); kill-all (fine)"),
        (1.95, "none; kill-one (fine) had ended 0.0 s before"),
        (2.9, "none; kill-one (fine) had ended 1.0 s before"),
        (0.1, "none"),
    ],
)
def test_the_faults_at_a_violation_are_named(call, expected):
    record, wrong = a_record(), Operation(1003, call, call + 0.1, ("read", "k"), 7)
    record.findings = [Finding("cas-register", Verdict(Validity.INVALID, 1, "stale", refused=(wrong,)), 1)]
    assert next(wording.notes(record)) == f"faults active at the violation ({call + 0.1:.1f} s): {expected}"
    assert operation_text(wrong).startswith("c3: read")
