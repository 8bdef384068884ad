"""The story of each model's first wrong answer, and the lines around it, on small written histories."""

import json
import re
from random import Random

import pytest

from raftkv.cli.lab.chaos import verdict_lines
from raftkv.cli.main import main
from raftkv.lab.chaos.clients.calls import Call, event_log, history_lines
from raftkv.lab.chaos.clients.generators import Mix, Source
from raftkv.lab.chaos.histories import check_events, finding_of
from raftkv.lab.chaos.interface import FaultRecord
from raftkv.lab.chaos.recheck import check_again
from raftkv.lab.chaos.record import ClientOperation, RunVerdict
from raftkv.lab.chaos.report import symptom, wording
from raftkv.lab.chaos.report.run_dir import write_run_directory
from raftkv.lab.chaos.report.story import story
from raftkv.lab.checkers import MvccKv, Records, check_list_append
from raftkv.lab.checkers import check as check_history
from raftkv.lab.checkers.elle.transactions import describe_transaction
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.verdict import Anomaly, Validity, Verdict
from raftkv.lab.checkers.wrong_answer import first_wrong_answer
from raftkv.lab.workloads.port import Finding
from tests.lab.chaos.records import a_record, a_stale_read_record, operations
from tests.lab.chaos.systems.maelstrom.runs import page_data

FAILED, UNKNOWN = Outcome.FAIL, Outcome.UNKNOWN
SEQUENCE = "The run made some faults in quick sequence, to force changes of leader"
KILL = FaultRecord("kill-one", "kill", ("n1",), "kill -9 of n1", 1.5, 1.8)


def call(client, time, f, value=None, result=None, *, until=None):
    """Return a request of client N to node N. ``result`` may be an outcome."""
    request = {"type": f, "txn": value} if f == "txn" else {"type": f, "key": "k", "value": value}
    made = Call(client, f"n{client}", request, time, until or time + 0.01, Outcome.OK, result, "")
    if isinstance(result, Outcome):
        made.outcome, made.output, made.error = result, None, "timeout"
        made.returned = None if result is UNKNOWN else made.returned
    return made


def txn(client, time, *steps, outcome=None, until=None):
    asked = [[verb, key, None if verb == "r" else value] for verb, key, value in steps]
    return call(client, time, "txn", asked, outcome or [list(step) for step in steps], until=until)


@pytest.fixture
def check(tmp_path):
    """Write a run without a story, as older releases did, and check it again."""

    def check(model, calls, faults=(), **header):
        record = a_record()
        record.facts |= {"system": "Toy", "custom": True}
        record.samples, record.changes, record.ends, record.findings = [], [], [], []
        record.operations, record.faults = [one.for_report(model) for one in calls], list(faults)
        record.histories = {model: history_lines(calls, {"model": model, **header})}
        write_run_directory(tmp_path, record)
        return check_again(tmp_path)

    return check


def told(record):
    return [
        line.strip() for line in record.facts["story"] if not line.startswith(("no fault", "these answers"))
    ]


OVERLAPPING = [
    call(1, 1, "write", 5, until=1.1),
    call(2, 1.02, "write", 6, until=1.2),
    call(3, 2, "read", None, 5),
    call(4, 3, "read", None, 6),
]

STORIES = {
    "set: lost": (
        [call(1, 1, "add", 7), call(2, 2, "read", None, []), call(3, 9, "read", None, [])],
        "1.0 s  c1 asks n1 to add 7 to set k: ok",
        "2.0 s  wrong answer: c2 asks n2 to read set k: [], which lacks 7",
    ),
    "set: the add of an element that only a read has shown": (
        [call(1, 1, "add", 7, UNKNOWN), call(2, 2, "read", None, [7]), call(3, 3, "read", None, [])],
        "1.0 s  c1 asks n1 to add 7 to set k: indeterminate: timeout",
        "2.0 s  c2 asks n2 to read set k: [7]",
        "3.0 s  wrong answer: c3 asks n3 to read set k: [], which lacks 7",
    ),
    "set: the failure is reported last": (
        [call(1, 1, "add", 7, FAILED, until=3), call(2, 2, "read", None, [7])],
        "2.0 s  c2 asks n2 to read set k: [7]",
        "3.0 s  wrong answer: c1 asks n1 to add 7 to set k: failed: timeout, but a read saw it"
        " (asked at 1.0 s)",
    ),
    "counter: too low": (
        [call(1, 1, "add", 4), call(2, 2, "read", None, 0), call(3, 9, "read", None, 0)],
        "1.0 s  c1 asks n1 to add 4 to counter k: ok",
        "2.0 s  wrong answer: c2 asks n2 to read counter k: 0, but the adds acknowledged before sum to 4",
    ),
    "counter: too high, and an innocent add fails later": (
        [call(1, 1, "add", 1, UNKNOWN), call(3, 1.5, "add", 4, FAILED, until=5), call(2, 2, "read", None, 2)],
        "1.0 s  c1 asks n1 to add 1 to counter k: indeterminate: timeout",
        "2.0 s  wrong answer: c2 asks n2 to read counter k: 2, but the acknowledged adds sum to 0,"
        " and the indeterminate ones to 1",
    ),
    "mutex: two holders": (
        [call(1, 0, "acquire", 1, UNKNOWN), call(2, 1, "acquire", 2, True), call(3, 2, "acquire", 3, True)],
        "1.0 s  c2 asks n2 to acquire lock k: ok",
        "2.0 s  wrong answer: c3 asks n3 to acquire lock k: ok, but by the other answers it was held",
    ),
    "mutex: two holders, and an innocent release fails later": (
        [
            call(1, 1, "acquire", 1, True),
            call(1, 1.5, "release", 1, FAILED, until=5),
            call(2, 2, "acquire", 2, True),
        ],
        "1.0 s  c1 asks n1 to acquire lock k: ok",
        "1.5 s  c1 asks n1 to release lock k",
        "2.0 s  wrong answer: c2 asks n2 to acquire lock k: ok, but by the other answers it was held",
        "5.0 s  c1 gets the answer to its release: failed: timeout",
    ),
    "mutex: a refused acquire took effect": (
        [call(1, 1, "acquire", 1, False), call(1, 2, "release", 1, True)],
        "1.0 s  c1 asks n1 to acquire lock k: refused",
        "2.0 s  wrong answer: c1 asks n1 to release lock k: ok, but by the other answers it was free",
    ),
    "list-append: stale": (
        [txn(1, 1, ("append", "x", 1)), txn(2, 2, ("r", "x", [])), txn(3, 9, ("r", "x", [1, 1]))],
        "1.0 s  c1 asks n1 to append 1 to x: ok",
        "2.0 s  wrong answer: c2 asks n2 to read x: ok, x is []; it did not see the write of 1 to x",
    ),
    "list-append: the writer of a duplicate": (
        [txn(1, 1, ("append", "x", 1), until=3), txn(2, 2, ("r", "x", [1, 1]))],
        "1.0 s  c1 asks n1 to append 1 to x",
        "2.0 s  wrong answer: c2 asks n2 to read x: ok, x is [1 1]; x has 1 more than once",
        "3.0 s  c1 gets the answer to its txn: ok",
    ),
    "rw-register: a missing key is read as 0": (
        [txn(1, 1, ("r", 5, 0)), txn(2, 2, ("w", 5, 0))],
        "1.0 s  wrong answer: c1 asks n1 to read key 5: ok, key 5 is 0; no request had written 0 to key 5",
    ),
    "rw-register: a stale read after a right one": (
        [
            txn(1, 1, ("w", "x", 1)),
            txn(2, 2, ("w", "x", 2)),
            txn(4, 3, ("r", "x", 2)),
            txn(3, 4, ("r", "x", 1)),
        ],
        "1.0 s  c1 asks n1 to write 1 to x: ok",
        "2.0 s  c2 asks n2 to write 2 to x: ok",
        "4.0 s  wrong answer: c3 asks n3 to read x: ok, x is 1; it did not see the write of 2 to x",
    ),
    "rw-register: overlapping writes are read in both orders": (
        [
            txn(1, 1, ("w", "x", 1), until=1.1),
            txn(2, 1.02, ("w", "x", 2), until=1.2),
            txn(4, 3, ("r", "x", 1)),
            txn(3, 4, ("r", "x", 2)),
        ],
        "1.0 s  c2 asks n2 to write 2 to x",
        "1.1 s  c1 asks n1 to write 1 to x: ok",
        "1.2 s  c2 gets the answer to its txn: ok",
        "3.0 s  c4 asks n4 to read x: ok, x is 1",
        "4.0 s  wrong answer: c3 asks n3 to read x: ok, x is 2; it did not see the write of 1 to x",
    ),
    "cas-register: overlapping writes are read in both orders": (
        OVERLAPPING,
        "1.0 s  c2 asks n2 to set key k to 6",
        "1.1 s  c1 asks n1 to set key k to 5: ok",
        "1.2 s  c2 gets the answer to its write: ok",
        "2.0 s  c3 asks n3 to read key k: 5",
        "3.0 s  wrong answer: c4 asks n4 to read key k: 6",
    ),
    "cas-register: only an early read shows that an open write is old": (
        [
            call(1, 1, "write", 5, UNKNOWN),
            call(2, 2, "read", None, 5),
            call(3, 3, "write", 6),
            *(call(2, 4 + at / 10, "read", None, 6) for at in range(30)),
            call(4, 9, "read", None, 5),
        ],
        "1.0 s  c1 asks n1 to set key k to 5: timeout",
        "2.0 s  c2 asks n2 to read key k: 5",
        "3.0 s  c3 asks n3 to set key k to 6: ok",
        "9.0 s  wrong answer: c4 asks n4 to read key k: 5",
    ),
    "cas-register: a failed write is read": (
        [call(1, 1, "write", 5, FAILED), call(2, 2, "read", None, 5)],
        "1.0 s  c1 asks n1 to set key k to 5: failed: timeout",
        "2.0 s  wrong answer: c2 asks n2 to read key k: 5",
    ),
    "rw-register: a failed write is read": (
        [txn(1, 1, ("w", "x", 1), outcome=FAILED), txn(2, 2, ("r", "x", 1))],
        "1.0 s  c1 asks n1 to write 1 to x: failed: timeout",
        "2.0 s  wrong answer: c2 asks n2 to read x: ok, x is 1; the request to write 1 to x failed",
    ),
}


@pytest.mark.parametrize("name", STORIES)
def test_the_story_has_the_first_wrong_answer_and_what_it_contradicts(name, check):
    calls, *lines = STORIES[name]
    assert told(check(name.split(":")[0], calls)) == lines


def test_the_evidence_and_the_picture_blame_the_read_that_the_story_blames(check, tmp_path):
    summary = "\n".join(verdict_lines(check("cas-register", OVERLAPPING), tmp_path))
    assert "wrong answer: c4 asks n4 to read key k: 6" in summary and "placed: c3" not in summary
    assert (
        "could not be placed: c4: read k -> 6" in page_data(tmp_path / "report.html")["findings"][0]["text"]
    )
    picture = (tmp_path / "report.html").read_text().partition('<section id="history"')[2]
    assert "The first wrong answer" in picture and "fits nowhere" not in picture


def test_the_recorded_finding_names_the_storys_wrong_answer(check, tmp_path):
    record = check("cas-register", OVERLAPPING)
    [refused] = json.loads((tmp_path / "report.json").read_text())["findings"][0]["refused"]
    assert (refused["process"], refused["returned"]) == (4, record.symptom.end)


def test_the_claim_follows_the_answers_and_an_instant_is_no_span(check):
    *_, wrong, claim, faults = check("cas-register", [call(1, 2, "read", None, 5)]).facts["story"]
    assert "wrong answer" in wrong
    assert claim == "no request could have written 5 by then"
    assert faults == "no fault was active at 2.0 s"


def test_a_refused_cas_is_asked_before_the_read_that_saw_its_value(check):
    cas = call(2, 2, "cas", [5, 6], False, until=2.04)
    lines = told(check("cas-register", [call(1, 1, "write", 5), cas, call(3, 2.01, "read", None, 6)]))
    assert lines[-3:] == [
        "2.0 s  c2 asks n2 to change key k from 5 to 6",
        "2.0 s  c3 asks n3 to read key k: 6",
        "2.0 s  wrong answer: c2 gets the answer to its cas: it does not have that value",
    ]


@pytest.mark.parametrize("last", [[], [7]], ids=["lost", "stale"])
def test_the_evidence_on_a_set_blames_the_read_that_the_story_blames(last, check):
    slow, quick = call(2, 2, "read", None, [], until=4), call(3, 3, "read", None, [])
    record = check("set", [call(1, 1, "add", 7), slow, quick, call(4, 5, "read", None, last)])
    [anomaly] = record.findings[0].verdict.anomalies
    assert "wrong answer: c3" in told(record)[-1]
    assert anomaly.text.startswith("the read of process c3")


LATER_ANOMALIES = {
    "set": [call(1, 1, "add", 7), call(2, 2, "read", None, []), call(3, 3, "read", None, [8, 8])],
    "counter": [call(1, 1, "add", 4), call(2, 2, "read", None, 0), call(3, 3, "read")],
    "bank": [
        call(1, 1, "read", None, {"a": 5, "b": 5}),
        call(3, 1.5, "read", None, {"a": -1, "b": 5}, until=3),
        call(2, 2, "read", None, {"a": 2, "b": 5}),
    ],
    "mutex": [
        call(1, 1, "acquire", 1, True, until=1.5),
        call(2, 1.1, "acquire", 2, True, until=2.01),
        call(3, 1.2, "acquire", 3, True, until=3),
    ],
}
"""In each of these, the first wrong answer is that to c2 at 2.01 s, and c3 gets another one later."""


@pytest.mark.parametrize("model", LATER_ANOMALIES)
def test_every_output_names_the_storys_wrong_answer(model, check, tmp_path, capsys):
    record = check(model, LATER_ANOMALIES[model])
    assert record.symptom.end == 2.01
    finding = json.loads((tmp_path / "report.json").read_text())["findings"][0]
    assert [(one["process"], one["returned"]) for one in finding["refused"]] == [(2, 2.01)]
    evidence = "\n".join(wording.evidence_lines(record.findings[0], record))
    assert "c2" in evidence and "c3" not in evidence
    assert model == "mutex" or "answered at 2.01" in evidence
    picture = (tmp_path / "report.html").read_text().partition('<section id="history"')[2]
    assert "c3" not in picture.partition("</section>")[0]
    command = ["history", "check", str(tmp_path / f"history-{model}.jsonl")]
    main([*command, "--json"])
    assert [one["process"] for one in json.loads(capsys.readouterr().out)["refused"]] == ["c2"]
    main(command)
    assert re.search("(first wrong answer:|could not be placed:)\\s+process c2", capsys.readouterr().out)


def test_the_page_shows_transactions_in_words(check, tmp_path):
    check("list-append", [txn(3, 1.5, ("r", "y", [])), *STORIES["list-append: stale"][0][:2]])
    page, data = (tmp_path / "report.html").read_text(), page_data(tmp_path / "report.html")
    assert ">append 1 to x</text>" in page and "txn [" not in page and "could not be placed" not in page
    drawn = [one["text"] for one in data["wrong"]["operations"]]
    assert drawn == ["append 1 to x, at n1", "read y [], at n3", "read x [], at n2"]


def test_the_finding_on_registers_names_the_key_of_the_wrong_answer(check):
    record = check(
        "cas-register", [call(1, 1, "write", 1), call(1, 2, "write", 2), call(2, 3, "read", result=1)]
    )
    assert record.findings[0].verdict.reason.startswith("the replies for key k are not linearizable")


def test_a_history_without_a_read_is_not_said_to_need_more_steps(check):
    reasons = check("list-append", [txn(1, 1, ("append", "k", 1))]).reasons
    assert reasons[-1].endswith("nothing to check: no read succeeded")


def test_a_kv_run_gets_a_story_without_padding():
    record, value = a_record(), "v" + "." * 900
    history = [
        Operation(1, 1.0, 1.1, ("put", "k", value), (2, None)),
        Operation(2, 2.0, 2.1, ("get", "k"), (1, None)),
    ]
    record.faults, record.samples = [], []
    record.operations = [
        ClientOperation(*one[1:3], one.process, "n1", "kv", one.name, "ok") for one in history
    ]
    record.findings = [Finding.of("mvcc-kv", check_history(history, MvccKv()), history)]
    assert [line.strip() for line in story(record)[:2]] == [
        "1.1 s  c1 asks n1 to set k to v: ok, at revision 2",
        "2.1 s  wrong answer: c2 asks n1 to get k: ok, at revision 1, no k",
    ]


def test_the_picture_has_every_request_of_the_story_and_marks_only_the_wrong_one(check, tmp_path):
    reads = [call(3, 2 + at / 1000, "read", None, 6, until=2.0005 + at / 1000) for at in range(500)]
    check(
        "cas-register",
        [call(1, 0.1, "write", 5), call(2, 1, "write", 6), *reads, call(4, 2.6, "read", None, 5)],
    )
    drawn = page_data(tmp_path / "report.html")["wrong"]["operations"]
    assert [one["call"] for one in drawn if one["wrong"]] == [2.6]
    assert next(one["call"] for one in drawn if one["named"]) == 0.1


def test_a_register_whose_answers_are_linearizable_gets_no_story():
    record = a_record()  # only the change log shows that an acknowledged write was never made
    lost = Anomaly("durability", "never written", (operations()[10],))
    record.findings = [Finding("cas-register", Verdict(Validity.INVALID, 1, anomalies=(lost,)), 41)]
    assert story(record) == []


@pytest.mark.parametrize("group", ["kill", "pause", "partition"])
@pytest.mark.parametrize("asked", ["add 7", "read set k"])
def test_a_request_that_was_sent_before_a_fault_stands_before_it(asked, group, check):
    calls = [call(1, 1, "add", 7, until=1.1), call(2, 3, "read", None, [], until=3.1)]
    fault = KILL._replace(group=group, detail="n1 | n2", begun=1.05 if asked == "add 7" else 3.05, ended=9)
    lines = told(check("set", calls, [fault]))
    question = next(at for at, line in enumerate(lines) if asked in line)
    assert "n1 is" in lines[question + 1] and "gets the answer" in lines[question + 2]


def test_the_last_success_of_a_stall_is_asked_before_the_fault_that_it_outlasts():
    record = a_record()
    record.operations = [
        one.for_report("set") for one in (call(1, 1.4, "add", 7, until=1.6), call(1, 9, "add", 8, FAILED))
    ]
    record.faults, record.samples = [KILL._replace(ended=20)], []
    record.findings = [Finding("progress", Verdict(Validity.INVALID, 1), 2)]
    asked, killed, answered, _end = story(record)
    assert "c1 asks n1" in asked and "killed" in killed and "succeeds: c1 gets its answer" in answered


def test_a_bank_tells_the_transfers_since_the_last_right_read(check):
    calls = [
        call(1, 1, "read", None, {"a": 5, "b": 5}),
        call(2, 2, "transfer", {"from": "a", "to": "b", "amount": 3}),
        call(3, 3, "read", None, {"a": 2, "b": 5}),
    ]
    assert told(check("bank", calls, total=10)) == [
        "1.0 s  c1 asks n1 to read all accounts: a has 5, b has 5",
        "2.0 s  c2 asks n2 to transfer 3 from a to b: ok",
        "3.0 s  wrong answer: c3 asks n3 to read all accounts: a has 2, b has 5;"
        " it saw a total of 7 instead of 10",
    ]


@pytest.mark.parametrize(
    ("balances", "remark"),
    [
        ({"a": -1, "b": 11}, "it saw -1 in account a"),
        ({"a": 10}, "it saw no balance of account b"),
        ({"a": 5, "b": 5, "c": 0}, "it saw account c, which does not exist"),
    ],
)
def test_a_banks_read_with_the_right_total_says_what_is_wrong(balances, remark, check):
    [line] = told(check("bank", [call(1, 1, "read", None, balances)], total=10, accounts=["a", "b"]))
    assert line.endswith(remark)


def test_an_answer_that_the_runs_level_allows_is_not_wrong(check):
    calls, *_ = STORIES["list-append: stale"]
    assert told(check("list-append", calls, consistency="serializable"))[-1].startswith("9.0 s  wrong answer")


LOST = [call(1, 2, "add", 7), call(2, 3, "read", None, [])]


@pytest.mark.parametrize(
    ("fault", "line"),
    [
        (KILL, "1.8 s  n1 is restarted"),
        (KILL._replace(begun=2.5, ended=3.2), "2.5 s  n1 is killed, and back by 3.2 s"),
        (KILL._replace(kind="restart-rolling", ended=2.5), "1.5 s  n1 is restarted in turn, until 2.5 s"),
        (
            KILL._replace(begun=0.1, ended=0.5),
            "no fault was active from 1.0 s to 3.0 s; kill-one (kill -9 of n1) had ended at 0.5 s",
        ),
    ],
)
def test_a_fault_that_has_just_ended_is_told(fault, line, check):
    assert line in [one.strip() for one in check("set", LOST, [fault]).facts["story"]]


def test_a_long_story_keeps_the_restart_after_the_write(check):
    early = [KILL._replace(targets=("n2",), begun=1 + at / 4, ended=1.05 + at / 4) for at in range(3)]
    pause = KILL._replace(kind="pause-one", group="pause")
    pauses = [pause._replace(begun=at, ended=at + 0.5) for at in range(3, 19)]
    faults = [*early, *pauses, KILL._replace(begun=10.7, ended=10.9)]
    assert "10.7 s  n1 is killed" in told(check("set", [LOST[0], call(2, 20, "read", None, [])], faults))


def test_a_node_is_not_back_while_a_deaf_leader_is_added_to_its_cut(check):
    details = [
        ("n3", "n3 | n1, n2"),
        ("n1", "n1 receives nothing"),
        ("n1", "the messages of n1 to other nodes are blocked"),
    ]
    cuts = [
        FaultRecord("partition-step", "partition", (node,), detail, at / 2, at / 2 + 0.5, keeps_cut=at == 4)
        for at, (node, detail) in enumerate(details, 3)
    ]
    assert [line for line in told(check("set", LOST, cuts)) if "back" in line] == [
        "2.5 s  the messages of n1 to other nodes are blocked; n3 is back"
    ]


def test_a_run_of_an_earlier_release_gets_the_fields_that_its_texts_stand_for(check, tmp_path):
    check("set", LOST, [FaultRecord("partition-step", "partition", ("n1",), "n1 receives nothing", 1, 2)])
    run = json.loads((tmp_path / "run.json").read_text())
    del run["faults_done"][0]["keeps_cut"]
    run["reasons"] = ["the change log is incomplete, so responses were only checked against each other"]
    (tmp_path / "run.json").write_text(json.dumps(run))
    record = check_again(tmp_path)
    assert record.faults[0].keeps_cut and record.facts["has_incomplete_change_log"]


def test_the_story_opens_the_summary_and_the_report(check, tmp_path):
    record = check("set", [*LOST, call(1, 20, "add", 8), call(2, 30, "read", None, [7, 8, 9])], [KILL])
    summary = list(verdict_lines(record, tmp_path))
    assert summary[1].strip() == "what happened:"
    assert not any("faults active" in line or "may not be the first" in line for line in summary)
    page = (tmp_path / "report.html").read_text()
    assert page.index('id="story"') < page.index('id="history"')
    assert page_data(tmp_path / "report.html")["wrong"]["end"] < 5


@pytest.mark.parametrize(("delay", "words"), [(0, "read key r1"), (-1.5, "read set k")])
def test_of_several_models_the_earliest_wrong_answer_is_told(delay, words):
    record = a_stale_read_record()  # its register is wrong at 1.15 s
    calls = [call(7, 1.6 + delay, "add", 7), call(8, 2 + delay, "read", None, [])]
    record.operations += [one.for_report("set") for one in calls]
    record.findings.append(finding_of(check_events(event_log(calls, {"model": "set"}), "set")))
    assert words in next(line for line in story(record) if "wrong answer" in line)


def test_beyond_its_bound_the_search_says_that_it_did_not_finish(check, monkeypatch):
    monkeypatch.setattr(symptom, "MAX_SEARCHED_EVENTS", 4)
    record = check("set", LOST, [KILL])
    faults, doubt, *_ = wording.notes(record)
    assert (record.verdict, "story" in record.facts) == (RunVerdict.FAILED, False)
    assert faults.startswith("faults active at the violation (3.0 s)")
    assert doubt.startswith("this violation may not be the first")


def test_an_error_in_the_search_leaves_the_verdict_and_a_pass_needs_no_search(check, monkeypatch):
    monkeypatch.setattr(symptom, "first_wrong_answer", None)
    assert "notes" not in check("set", [LOST[0], call(2, 3, "read", None, [7])]).facts
    record = check("set", LOST)
    assert record.verdict is RunVerdict.FAILED
    assert record.facts["notes"][0].startswith("internal error")


def test_the_smallest_anomaly_comes_first_and_none_breaks_off():
    long, longer = (Anomaly(f"G{size}", "a line\n" * 200 * size + "end", (None,) * size) for size in (2, 3))
    finding = Finding("list-append", Verdict(Validity.INVALID, 1, anomalies=(longer, long)), 5)
    _check, *lines = wording.evidence_lines(finding, a_record())
    assert lines == [f"G2: {long.text}", "G3: its explanation has 601 lines, and is in report.json"]


@pytest.mark.parametrize(
    ("facts", "has_roles", "verdict", "lines"),
    [
        ({}, True, "passed", [f"{SEQUENCE}. Result: leaders deposed: 2."]),
        ({}, False, "passed", []),
        ({"reached": {"leaders deposed": 0}}, True, "failed", []),
        (
            {"leaders": [{"time": 1, "node": "n1", "term": 0}]},
            False,
            "passed",
            [f"{SEQUENCE} (the harness had to guess which node was the leader). Result: leaders deposed: 2."],
        ),
    ],
)
def test_deposed_leaders_are_counted_only_where_there_are_leaders(facts, has_roles, verdict, lines):
    record = a_record()
    record.facts |= {"reached": {"leaders deposed": 2}, **facts}
    record.samples, record.verdict = record.samples if has_roles else [], RunVerdict(verdict)
    assert [line for line in wording.reached_lines(record) if "deposed" in line] == lines
    assert not any("deposed" in line for line in wording.notes(record))


def test_a_transaction_writes_0_only_once_a_read_has_returned_null():
    source = Source(Random(0), Mix())
    before = [source.version(0), source.version(0)]
    source.has_read_null = True
    assert [*before, source.version(0), source.version(0), source.version(1)] == [1, 2, 0, 4, 0]


def test_a_stale_read_is_not_blamed_at_a_level_that_allows_it(check):
    calls = [
        txn(1, 1, ("append", "x", 1)),
        txn(2, 2, ("append", "y", 1)),
        txn(3, 3, ("r", "x", [1]), ("r", "y", [])),
        txn(1, 4, ("r", "x", []), ("r", "y", [1])),
    ]
    lines = told(check("list-append", calls, consistency="serializable"))
    assert len(lines) == 4
    assert lines[-1] == "4.0 s  wrong answer: c1 asks n1 to read x, read y: ok, x is [], y is [1]"


def stale_read_then_smaller_anomalies(model):
    """The read at 4 s is stale. Later, a cycle of its kind is shorter, and a read has a value of nobody."""
    verb, seen = ("append", lambda *values: list(values)) if model == "list-append" else ("w", last_of)
    return [
        txn(1, 1, (verb, "x", 1), until=5),
        txn(2, 2, ("r", "x", seen(1))),
        txn(3, 4, ("r", "x", seen())),
        txn(1, 6, (verb, "y", 1)),
        txn(2, 7, ("r", "y", seen())),
        txn(4, 8, ("r", "z", seen(9))),
    ]


def last_of(*values):
    return values[-1] if values else None


@pytest.mark.parametrize("model", ["list-append", "rw-register"])
def test_the_evidence_on_transactions_ends_with_the_storys_wrong_answer(model, check, tmp_path):
    record = check(model, stale_read_then_smaller_anomalies(model))
    assert "4.0 s  wrong answer: c3" in told(record)[-2]
    finding = json.loads((tmp_path / "report.json").read_text())["findings"][0]
    assert [one["returned"] for one in finding["refused"]] == [record.symptom.end]
    first, other = finding["anomalies"]
    assert sorted(one["call"] for one in first["operations"]) == [1, 2, 4]
    assert other["name"] == "garbage-read"
    summary = "\n".join(verdict_lines(record, tmp_path))
    assert "process c1: " in summary and "called at 1.0, answered at 5.0" in summary
    picture = (tmp_path / "report.html").read_text().partition('<section id="history"')[2]
    for text in (summary, picture.partition("</section>")[0]):
        assert "read x" in text and "read y" not in text and "read z" not in text


@pytest.mark.parametrize("model", ["list-append", "rw-register"])
def test_history_check_names_the_storys_wrong_transaction(model, check, tmp_path, capsys):
    check(model, stale_read_then_smaller_anomalies(model))
    command = ["history", "check", str(tmp_path / f"history-{model}.jsonl")]
    assert main([*command, "--json"]) == 1
    found = json.loads(capsys.readouterr().out)
    [wrong], (first, other) = found["refused"], found["anomalies"]
    assert wrong["process"] == "c3" and wrong in first["operations"]
    assert all(one["outcome"] == "ok" for one in first["operations"])
    assert other["name"] == "garbage-read"
    assert main([*command, "--html", str(tmp_path / "why.html")]) == 1
    text, page = capsys.readouterr().out, (tmp_path / "why.html").read_text()
    assert "the first wrong answer: process c3" in text and "The first wrong answer: process c3" in page
    assert text.index("read x") < text.index("elsewhere in the history") < text.index("read z")
    page = re.sub("<details>.*?</details>", "", page, flags=re.DOTALL)  # the surrounding operations
    assert page.index("read x") < page.index("Elsewhere in the history") < page.index("read z")


def test_the_first_anomaly_is_among_the_kinds_although_a_graver_one_hides_it(check, tmp_path, capsys):
    calls, *_ = STORIES["list-append: stale"]  # a later read has a duplicate
    check("list-append", calls)
    main(["history", "check", "--json", str(tmp_path / "history-list-append.jsonl")])
    found = json.loads(capsys.readouterr().out)
    names = [one["name"] for one in found["anomalies"]]
    assert names[0] == "G-single-realtime" and sorted(names) == found["anomaly_types"]
    assert all(name in found["reason"] for name in names)


def test_the_times_of_a_transaction_are_shown_to_the_microsecond():
    steps = (("append", "x", 1),)
    text = describe_transaction(Operation(1, 2.067628150998644, 2.080348913998023, steps, steps), {})
    assert text.endswith("called at 2.067628, answered at 2.080349")


def test_a_read_of_a_later_write_is_wrong_only_at_a_level_that_forbids_it(check):
    calls = [txn(1, 1, ("r", "x", [1])), txn(2, 2, ("append", "x", 1)), txn(3, 3, ("r", "y", [9]))]
    assert "wrong answer: c3" in told(check("list-append", calls, consistency="serializable"))[-1]
    record = check("list-append", calls)
    assert "wrong answer: c1" in told(record)[-1]
    assert record.findings[0].verdict.anomalies[0].name == "G1c-realtime"


def test_a_retry_of_an_append_that_fails_late_does_not_get_a_history_refused(check, tmp_path):
    first = txn(1, 1, ("append", "x", 1), outcome=FAILED, until=9)
    record = check("list-append", [first, txn(2, 2, ("append", "x", 1)), txn(3, 3, ("r", "x", []))])
    assert "notes" not in record.facts
    assert main(["history", "check", str(tmp_path / "history-list-append.jsonl")]) == 1


def test_a_run_names_no_anomaly_that_rules_out_a_level_which_its_history_satisfies(check):
    """Up to the second reply, the appends seem to form a cycle. The last read gives them another order."""
    calls = [
        txn(1, 1, ("append", "x", 1), until=3),
        txn(2, 2, ("append", "x", 2), ("r", "x", [1, 2, 4]), ("append", "x", 3), until=5),
        txn(1, 4, ("append", "x", 4), ("append", "x", 5), until=6),
        txn(1, 7, ("append", "x", 8), ("r", "x", [1, 4, 5, 8]), until=8),
    ]
    record = check("list-append", calls, consistency="strong-read-uncommitted")
    verdict = record.findings[0].verdict
    assert verdict.validity is Validity.INVALID
    assert "G0" not in [one.name for one in verdict.anomalies]


def test_transactions_that_are_called_at_one_time_are_told_apart():
    def read(process, key, elements):
        return Operation(process, 2.0, 2.5, ("txn", (("r", key, None),)), (("r", key, elements),))

    steps = (("append", "x", 1),)
    history = [Operation(0, 1.0, 1.5, ("txn", steps), steps), read(1, "x", ()), read(2, "x", (1,))]
    first = first_wrong_answer(Records.of(history), "list-append", check_list_append(history))
    assert first.operation == history[1]
    assert history[2] not in first.verdict.anomalies[0].operations


@pytest.mark.parametrize("model", ["set", "cas-register"])
def test_the_terminal_tells_the_wrong_answer_once(check, tmp_path, model):
    stale = [call(1, 1, "write", 5), call(1, 2, "write", 6), call(2, 3, "read", None, 5)]
    lines = list(verdict_lines(check(model, LOST if model == "set" else stale), tmp_path))
    assert len([line for line in lines if "c2" in line]) == 1, lines


def test_a_value_that_is_not_unicode_is_told_as_an_escape(check, tmp_path):
    record = check("cas-register", [call(1, 2, "read", None, "\ud800")])
    assert record.verdict is RunVerdict.FAILED
    assert told(record)[0].endswith(r'to read key k: "\ud800"')
    assert main(["chaos", "check", str(tmp_path)]) == 1
