"""The picture of ``history check --html`` for a run's first invalid history."""

from pathlib import Path

from raftkv.lab.chaos.record import Record
from raftkv.lab.chaos.report.run_dir import HISTORY
from raftkv.lab.checkers.formats.sources import read_text
from raftkv.lab.checkers.picture.page import evidence
from raftkv.lab.checkers.picture.svg import tag
from raftkv.lab.checkers.registry import MODELS, NOTHING, report_text
from raftkv.lab.checkers.verdict import Validity


def history_picture(directory: Path, record: Record) -> str:
    """Return a section of the report page, or "" if no history is invalid without the change log."""
    for finding in record.findings:
        if finding.verdict.validity is not Validity.INVALID:
            continue
        report, file = record.report, directory / f"{HISTORY}{finding.model}.jsonl"
        if report is None and finding.model in MODELS and file.is_file():
            report = report_text(read_text(file), file.name, NOTHING, finding.model)
        if report is not None and report.examined.verdict.validity is Validity.INVALID:
            return tag("section", evidence(report), id="history", aria_label="The invalid history")
    return ""
