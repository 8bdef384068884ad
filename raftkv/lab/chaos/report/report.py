"""Writes the reports of a run: report.html, report.json and junit.xml."""

import json
from collections.abc import Sequence
from pathlib import Path

from raftkv.lab.chaos.record import Record
from raftkv.lab.chaos.report.page import render
from raftkv.lab.chaos.report.report_data import document, summary
from raftkv.lab.chaos.report.run_dir import HISTORY, fault_object, finding_object
from raftkv.lab.chaos.report.wording import (
    evidence_lines,
    notes,
    rule_lines,
    story_lines,
)
from raftkv.lab.checkers.formats.records import TRANSACTIONAL
from raftkv.lab.checkers.formats.sources import read_text
from raftkv.lab.checkers.history import NamedProcess, Operation
from raftkv.lab.checkers.picture.page import anomaly_picture, evidence, first_wrong_answer
from raftkv.lab.checkers.picture.svg import tag
from raftkv.lab.checkers.prefixes import of_wrong_answer
from raftkv.lab.checkers.registry import MODELS, report_text
from raftkv.lab.checkers.report import CheckOptions
from raftkv.lab.checkers.verdict import Anomaly, Validity, smallest_first
from raftkv.lab.junit import Case, suite
from raftkv.lab.outputs import write_generated
from raftkv.lab.workloads.port import Finding
from raftkv.lab.workloads.record import client_name, unpadded

PAGE, SUMMARY, JUNIT = "report.html", "report.json", "junit.xml"

_RESULTS = {Validity.VALID: "", Validity.INVALID: "failure", Validity.UNKNOWN: "skipped"}


def write_reports(directory: Path, record: Record) -> None:
    """Write all three reports into a run directory. Raises ConfigError if a user has changed one."""
    picture = _history_picture(directory, record)
    page = render(document(record, directory)).replace("<!--history-->", picture, 1)
    found = {
        **summary(record),
        "error": record.error,
        "reasons": record.reasons,
        "findings": [finding_object(one) for one in record.findings],
        "faults_done": [fault_object(one) for one in record.faults],
    }
    as_json = json.dumps(found, indent=1) + "\n"
    write_generated(directory, PAGE, {PAGE: page.encode(), SUMMARY: as_json.encode(), JUNIT: junit(record)})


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
    """Return a section with the story's operations, and the checkers' pictures.

    Those are the anomalies of transactions, and that of the story's wrong answer. A run without such a story
    gets the picture of ``history check --html`` for its first invalid history.
    """
    symptom, picture = record.symptom, ""
    verdicts = {one.model: one.verdict for one in record.findings if one.verdict.validity is Validity.INVALID}
    models = [one for one in verdicts if one not in TRANSACTIONAL]
    if symptom and symptom.operations:
        *others, wrong = map(_as_drawn, symptom.operations)
        picture = first_wrong_answer(wrong, others, symptom.claim)
        if symptom.model in models and not symptom.claim:
            picture += "".join(map(_drawn, of_wrong_answer(verdicts[symptom.model])))
        models = []
    for model in models:
        report, file = record.report, directory / f"{HISTORY}{model}.jsonl"
        if report is None and model in MODELS and file.is_file():
            report = report_text(read_text(file), file.name, CheckOptions(explain=True), model)
        if report is not None and report.examined.verdict.validity is Validity.INVALID:
            picture += evidence(report)
            break
    for verdict in (verdicts[model] for model in TRANSACTIONAL if model in verdicts):
        anomalies = verdict.anomalies[:1] if verdict.refused else smallest_first(verdict.anomalies)
        picture += "".join(map(_drawn, anomalies))
    return tag("section", picture, id="history", aria_label="The invalid history") if picture else ""


def _drawn(anomaly: Anomaly) -> str:
    return anomaly_picture(anomaly.converted(_as_drawn))


def _as_drawn(one: Operation) -> Operation:
    process = NamedProcess(one.process, client_name(one.process))
    return one._replace(process=process, input=unpadded(one.input), output=unpadded(one.output))
