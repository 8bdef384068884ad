"""Writes the reports of a run: report.html, report.json and junit.xml."""

import json
from collections.abc import Sequence
from pathlib import Path

from raftkv.lab.chaos.checks.verdict import timed
from raftkv.lab.chaos.record import Record
from raftkv.lab.chaos.report.page import render
from raftkv.lab.chaos.report.report_data import document, summary
from raftkv.lab.chaos.report.run_dir import HISTORY, fault_object, finding_object
from raftkv.lab.chaos.report.wording import (
    evidence_lines,
    notes,
    rule_lines,
    story_lines,
    told_register_operations,
)
from raftkv.lab.checkers.formats.sources import read_text
from raftkv.lab.checkers.history import NamedProcess, Operation
from raftkv.lab.checkers.picture.page import evidence
from raftkv.lab.checkers.picture.svg import tag, text
from raftkv.lab.checkers.picture.timeline import PictureTimeline
from raftkv.lab.checkers.registry import MODELS, NOTHING, report_text
from raftkv.lab.checkers.report import Report
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.junit import Case, suite
from raftkv.lab.workloads.port import Finding
from raftkv.lab.workloads.record import client_name

PAGE, SUMMARY, JUNIT = "report.html", "report.json", "junit.xml"

_RESULTS = {Validity.VALID: "", Validity.INVALID: "failure", Validity.UNKNOWN: "skipped"}


def write_reports(directory: Path, record: Record) -> None:
    """Write all three reports into a run directory."""
    data, picture = document(record, directory), _history_picture(directory, record)
    if picture and data["cycle"] and data["cycle"]["name"] in picture:
        data["cycle"] = None  # the picture shows it
    page = render(data).replace("<!--history-->", picture, 1)
    (directory / PAGE).write_text(page, encoding="ascii")
    found = {
        **summary(record),
        "error": record.error,
        "reasons": record.reasons,
        "findings": [finding_object(one) for one in record.findings],
        "faults_done": [fault_object(one) for one in record.faults],
    }
    (directory / SUMMARY).write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")
    (directory / JUNIT).write_bytes(junit(record))


def junit(record: Record, other_warnings: Sequence[str] = ()) -> bytes:
    """Return the run as a JUnit suite: one case for each check, and one for the run's coverage.

    Only a violation is a failure. An inconclusive check or run is skipped, and an aborted run is an error.
    ``other_warnings`` are lines about other runs of the same command, which follow this run's notes.
    """
    facts = record.facts
    name = f"chaos {facts['workload']} on {facts['system']} under {facts['faults']}"
    cases = [_case(finding, record) for finding in record.findings]
    if record.error:
        coverage = "error"
    elif record.reasons:
        coverage = "skipped"
    else:
        coverage = ""
    message = record.error or "\n".join(record.reasons)
    cases.append(Case("enough happened", coverage, message, output=[*notes(record), *other_warnings]))
    return suite(name, facts.get("stopped", facts["time"]), cases)


def _case(finding: Finding, record: Record) -> Case:
    """Return the case of one check. A failure has the run's broken rule and its story."""
    verdict, details = finding.verdict, []
    if verdict.validity is Validity.INVALID:
        details = [*rule_lines(record), *story_lines(record), *evidence_lines(finding, record)]
    return Case(finding.model, _RESULTS[verdict.validity], verdict.reason, details)


def _history_picture(directory: Path, record: Record) -> str:
    """Return a section with the picture of ``history check --html`` for the first invalid history.

    It is "" if no history is invalid without the change log.
    """
    for finding in record.findings:
        if finding.verdict.validity is not Validity.INVALID:
            continue
        report, file = record.report, directory / f"{HISTORY}{finding.model}.jsonl"
        if report is None and finding.model in MODELS and file.is_file():
            report = report_text(read_text(file), file.name, NOTHING, finding.model)
        if report is not None and report.examined.verdict.validity is Validity.INVALID:
            picture = _marking_the_same(report, told_register_operations(finding, record))
            return tag("section", picture, id="history", aria_label="The invalid history")
    return ""


def _marking_the_same(report: Report, told: Sequence[Operation]) -> str:
    """Return the checker's picture, or one of the story's operations if the checker blames another answer."""
    blamed = [(one.process, one.input, one.output) for one in timed(report.examined.verdict.refused, ())]
    if not told or (told[-1].process, told[-1].input, told[-1].output) in blamed:
        return evidence(report)
    title = "The first wrong answer, and what it contradicts"
    named = [one._replace(process=NamedProcess(one.process, client_name(one.process))) for one in told]
    timeline = PictureTimeline(named, order={}, wrong=named[-1:])
    legend = "Time runs to the right, not to scale. Red: fits into no order of the others."
    return text("h2", title) + timeline.draw(title) + text("p", legend)
