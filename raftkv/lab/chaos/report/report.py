"""Writes the reports of a run: report.html, report.json and junit.xml."""

import json
from collections.abc import Sequence
from pathlib import Path
from xml.etree.ElementTree import Element, SubElement, tostring

from raftkv.lab.chaos.record import Record
from raftkv.lab.chaos.report.page import render
from raftkv.lab.chaos.report.report_data import document, summary
from raftkv.lab.chaos.report.run_dir import fault_object, finding_object
from raftkv.lab.checkers.verdict import Validity

PAGE, SUMMARY, JUNIT = "report.html", "report.json", "junit.xml"

_RESULTS = {Validity.VALID: "", Validity.INVALID: "failure", Validity.UNKNOWN: "skipped"}


def write_reports(directory: Path, record: Record) -> None:
    """Write all three reports into a run directory."""
    (directory / PAGE).write_text(render(document(record, directory)), encoding="ascii")
    found = {
        **summary(record),
        "error": record.error,
        "reasons": record.reasons,
        "findings": [finding_object(one) for one in record.findings],
        "faults_done": [fault_object(one) for one in record.faults],
    }
    (directory / SUMMARY).write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")
    (directory / JUNIT).write_bytes(junit(record))


def junit(record: Record) -> bytes:
    """Return the run as a JUnit suite: one case for each check, and one for the run's coverage.

    Only a violation is a failure. An inconclusive check or run is skipped, and an aborted run is an error.
    """
    facts = record.facts
    name = f"chaos {facts['workload']} on {facts['system']} under {facts['faults']}"
    cases = [(one.model, _RESULTS[one.verdict.validity], one.verdict.reason) for one in record.findings]
    coverage = "error" if record.error else "skipped" if record.reasons else ""
    cases.append(("enough happened", coverage, record.error or "\n".join(record.reasons)))
    return junit_suite(name, facts["time"], cases)


def junit_suite(name: str, seconds: float, cases: Sequence[tuple[str, str, str]]) -> bytes:
    """Return a JUnit suite. A case is its name, its result (failure, error, skipped or "") and the reason."""
    suite = Element("testsuite", name=name, time=f"{seconds:g}", tests=str(len(cases)))
    for total, result in (("failures", "failure"), ("errors", "error"), ("skipped", "skipped")):
        suite.set(total, str(sum(case[1] == result for case in cases)))
    for check, result, reason in cases:
        case = SubElement(suite, "testcase", classname=name, name=check)
        if result:
            SubElement(case, result, message=_xml(reason)[:200]).text = _xml(reason)
    encoded: bytes = tostring(suite, encoding="utf-8", xml_declaration=True)
    return encoded


def _xml(text: str) -> str:
    """Escape the characters that XML forbids: control characters, surrogates and non-characters."""
    return "".join(
        one
        if one in "\n\t" or (one >= " " and not "\ud800" <= one <= "\udfff" and one < "\ufffe")
        else f"\\u{ord(one):04x}"
        for one in text
    )
