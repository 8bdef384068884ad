"""Checks the events of a run's history, on the run's clock and under the names of its clients."""

from math import inf, nextafter

from raftkv.lab.checkers.event_checks import report_log
from raftkv.lab.checkers.formats.event_log import EventLog
from raftkv.lab.checkers.history import NamedProcess
from raftkv.lab.checkers.linearizability.models import Model
from raftkv.lab.checkers.report import CheckOptions, Report
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.workloads.port import Finding
from raftkv.lab.workloads.record import ClientProcess


def check_events(log: EventLog, model: str, custom: Model | None = None) -> Report:
    """Check a log as ``history check`` does, but with times in seconds. Raises ``HistoryError``."""
    time = -inf
    for number, event in enumerate(log.events):
        # Equal times would make events concurrent that the order of the lines puts one after the other.
        time = max(float(event.time or 0), nextafter(time, inf))
        process = event.process.in_file if isinstance(event.process, NamedProcess) else None
        client = ClientProcess(event.process if process is None else process)
        log.events[number] = event._replace(process=client, position=time)
    return report_log(log, CheckOptions(order="lines", custom=custom), model)


def finding_of(report: Report) -> Finding:
    """Return the finding of a report. It keeps an invalid history, for the story."""
    verdict = report.examined.verdict
    records = report.records if verdict.validity is Validity.INVALID else None
    return Finding(report.model, verdict, report.examined.operations, records)
