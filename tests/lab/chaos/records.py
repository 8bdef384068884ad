"""Synthetic run records for the tests of reports and run directories."""

import base64
from typing import Any

from raftkv.lab.chaos.interface import Effect, FaultRecord, NodeState
from raftkv.lab.chaos.record import ClientOperation, FinalState, Record, RunVerdict, Sample
from raftkv.lab.checkers.etcd.lock import LockRun, check_locks
from raftkv.lab.checkers.formats.history_jsonl import write_history
from raftkv.lab.checkers.formats.records import Records
from raftkv.lab.checkers.formats.runs_jsonl import write_locks
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.linearizability.models import CasRegister
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict
from raftkv.lab.workloads.port import Finding

EVIL = "</script><script>alert(1)</script> <!-- \u2028 \x00 \ud800 & ' \" @@DATA@@"


def operations() -> list[Operation]:
    """Sequential writes and reads of one register."""
    found = []
    for number in range(40):
        request = ("write", "r1", str(number)) if number % 2 == 0 else ("read", "r1")
        output = None if number % 2 == 0 else str(number - 1)
        found.append(Operation(number % 4, number / 10, number / 10 + 0.05, request, output))
    found.append(Operation(4, 4.1, None, ("write", "r1", "lost"), None, Outcome.UNKNOWN))
    return found


def changes() -> list[dict[str, Any]]:
    """The change log of those operations from revision 2 on, as reported by two nodes."""
    values = [base64.b64encode(one.input[2].encode()).decode() for one in operations()[:40:2]]
    return [
        {"revision": at, "changes": [["cjE=", value, 2, at - 1, 0]], "nodes": ["n1", "n2"]}
        for at, value in enumerate(values, 2)
    ]


def leading(number: int) -> NodeState:
    return NodeState("n1", True, "leader", 2 + number // 20, "n1", 5, 5)


def a_record(text: str = "fine") -> Record:
    """A complete four-second run. ``text`` fills every field whose text comes from the system."""
    history = operations()
    done = [
        ClientOperation(*one[1:3], one.process, f"n{one.process % 3 + 1}", "register",
                        f"{one.input[0]} {text}", one.outcome.value, text, text)
        for one in history
    ]  # fmt: skip
    samples = [Sample(number / 10, (leading(number), NodeState(text, number < 10))) for number in range(40)]
    fault = FaultRecord("kill-one", "kill", (text,), text, 1.0, 2.0, (Effect(text, 1.0),))
    facts = {
        "system": "raftkv", "version": text, "nodes": 3, "workload": "register", "faults": "kill", "seed": 7,
        "time": 4.0, "through": "http", "clients": 4, "command": ["raftkv", "chaos", text], "machine": text,
        "started": "2026-01-01", "kinds": [["kill-one", "kill"]],
    }  # fmt: skip
    return Record(
        facts,
        operations=done,
        samples=samples,
        faults=[fault, fault._replace(kind="kill-all", effects=(), error=text)],
        changes=changes(),
        ends=[FinalState("n1", 21, 7, 0, "same"), FinalState("n2", 21, 7, 0, "same")],
        histories={"cas-register": list(write_history(history, CasRegister()))},
        findings=[Finding("cas-register", Verdict(Validity.VALID, 40), 41)],
        verdict=RunVerdict.INCONCLUSIVE,
    )


def a_failed_record(text: str = "wrong") -> Record:
    """The same run with an invalid read and a transaction cycle."""
    record = a_record(text)
    one, other = operations()[10], operations()[11]
    anomaly = Anomaly("G-single", f"T1 {text}\nT2 {text}", (one, other))
    record.findings = [
        Finding("cas-register", Verdict(Validity.INVALID, 9, text, (one,), (other,)), 41),
        Finding("list-append", Verdict(Validity.INVALID, 9, text, anomalies=(anomaly,)), 41),
    ]
    record.verdict, record.reasons = RunVerdict.FAILED, [text]
    return record


def a_stale_read_record(text: str = "wrong") -> Record:
    """The failed run with a history that shows its invalid read, as a story requires."""
    record, history = a_failed_record(text), operations()
    history[11] = history[11]._replace(output="8")
    record.histories = {"cas-register": list(write_history(history, CasRegister()))}
    record.findings[0] = record.findings[0]._replace(records=Records.of(history))
    return record


def a_broken_lock_record() -> Record:
    """The same run with a lock that clients 1 and 2 both hold from 1.5 s to 2 s."""
    history = []
    for process, begin, end in ((0, 0.2, 0.4), (1, 1.0, 2.0), (2, 1.5, 2.5)):
        token = 10 + process
        history.append(Operation(process, begin - 0.1, begin, ("acquire", b"l"), (token, b"l/1", token)))
        history.append(Operation(process, end, end + 0.1, ("release", b"l", token), (token,)))
    record, run = a_record(), LockRun(history, fenced=False)
    record.histories = {"lock": list(write_locks(run))}
    record.findings, record.verdict = [Finding("lock", check_locks(run), len(history))], RunVerdict.FAILED
    return record
