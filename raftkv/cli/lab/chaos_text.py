"""What ``raftkv chaos`` says in words."""

import shlex
from collections.abc import Iterator
from pathlib import Path

from raftkv.lab.chaos.record import Record, RunVerdict
from raftkv.lab.chaos.report.report_data import repeat_command
from raftkv.lab.chaos.runner import Progress
from raftkv.lab.checkers.verdict import Validity
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.workloads.port import Finding

LONGEST = 2000


def state_text(state: Progress) -> str:
    """Format a run's progress as one line."""
    faults = ", ".join(state.faults) or "no fault"
    return f"{state.time:5.0f} s  {state.phase}: {state.acknowledged} ops/s, leader {state.leader}, {faults}"


def figures_text(record: Record) -> str:
    """Format a run's throughput, faults and leader changes as one line."""
    figures = record.figures
    if not figures or not figures["operations"]:
        return "no operations ran"
    return (
        f"{figures['per_second']:.0f} ops/s, {figures['unknown_share']:.1%} unknown, "
        f"{sum(figures['fired'].values())} faults for {figures['fault_share']:.0%} of the time, "
        f"{figures['leader_changes']} leader changes"
    )


def verdict_lines(record: Record, folder: Path) -> Iterator[str]:
    """Yield the lines that report a run's verdict and the reasons for it."""
    facts = record.facts
    what = f"{facts['workload']} on {facts['system']} {facts.get('version', '')}".strip()
    yield f"{record.verdict.label}: {what}, seed {facts['seed']}; {figures_text(record)}"
    if record.error:
        yield f"  aborted: {record.error}"
    for finding in record.findings:
        if finding.verdict.validity is not Validity.VALID:
            yield from _finding_lines(finding)
    for reason in record.reasons if record.verdict is not RunVerdict.ERROR else ():
        yield f"  inconclusive: {reason}"
    yield f"  report: {folder / 'report.html'}"
    if record.verdict is not RunVerdict.PASSED:
        yield f"  run it again: {repeat_command(record)}"
        yield f"  check it again: {command_hint(shlex.join(['chaos', 'check', str(folder)]))}"


def _finding_lines(finding: Finding) -> Iterator[str]:
    verdict = finding.verdict
    yield f"  {finding.model}: {verdict.validity.value}: {verdict.reason[:LONGEST]}"
    for anomaly in verdict.anomalies:
        if anomaly.text != verdict.reason:
            yield f"    {anomaly.name}: {anomaly.text[:LONGEST]}"
