"""A result that only a failed operation can explain names that operation."""

import json

import pytest

from raftkv.cli.main import main
from raftkv.lab.checkers import Operation, Outcome, Validity, check
from raftkv.lab.checkers.counter import check_counter
from raftkv.lab.checkers.linearizability.models import CasRegister, KvAppend, Mutex
from raftkv.lab.checkers.linearizability.mvcc_kv import MvccKv
from raftkv.lab.checkers.verdict import UNLESS_FAILED

FAILED, UNKNOWN = Outcome.FAIL, Outcome.UNKNOWN


def in_turn(*lines):
    """Return operations that run one after another. Each line is a request, then its result or outcome."""
    return [
        Operation(
            at, 2 * at, 2 * at + 1, tuple(request), *((None, end) if isinstance(end, Outcome) else (end,))
        )
        for at, (*request, end) in enumerate(lines)
    ]


def write(value, end=None):
    return "write", "k", value, end


NAMED = {
    "unwritten": (
        CasRegister(),
        [write(1), write(2, FAILED), write(3, FAILED), ("read", "k", 2)],
        "process 1: write k 2, called at 2",
    ),
    "written only later": (
        CasRegister(),
        [write(2, FAILED), ("read", "k", 2), write(2)],
        "process 0: write k 2, called at 0",
    ),
    "through a cas": (
        CasRegister(),
        [write(2, FAILED), ("cas", "k", 2, 3, UNKNOWN), ("read", "k", 3)],
        "process 0: write k 2, called at 0",
    ),
    "beside another violation": (
        CasRegister(),
        [write(1), ("cas", "k", 1, 2, FAILED), ("read", "k", 2), ("read", "k", 9)],
        "process 1: cas k 1 2, called at 2",
    ),
    "two appends": (
        KvAppend(),
        [*(("append", "k", one, FAILED) for one in "abc"), ("get", "k", "ac")],
        "process 0: append k a, called at 0; process 2: append k c, called at 4",
    ),
    "the initial value is no origin of another": (
        CasRegister(0),
        [write(2, FAILED), ("cas", "k", 2, 3, True)],
        "process 0: write k 2, called at 0",
    ),
    "put": (
        MvccKv(),
        [("put", "k", "v", FAILED), ("get", "k", (2, ("v", 2, 2, 1)))],
        "process 0: put k v, called at 0",
    ),
}


@pytest.mark.parametrize("name", NAMED)
def test_the_failed_operation_is_named(name):
    model, lines, named = NAMED[name]
    verdict = check(in_turn(*lines), model)
    assert verdict.validity is Validity.INVALID
    assert verdict.reason.endswith(f"{UNLESS_FAILED} ({named})")


@pytest.mark.parametrize(
    "lines",
    [
        [write(3, FAILED), ("read", "k", 2)],
        [("read", "k", 2), write(2, FAILED)],
        [("write", "other", 2, FAILED), ("read", "k", 2)],
        [write(1), write(2), write(3, FAILED), ("read", "k", 1)],
        [("cas", "k", 0, 3, FAILED), write(3), write(0), ("read", "k", 3)],
        [write(2), write(1), write(2, FAILED), ("read", "k", 2)],
        [write(1), ("cas", "k", 1, 2, UNKNOWN), write(2, FAILED), ("read", "k", 2), ("read", "k", 1)],
        [write(1), ("cas", "k", 9, 2, FAILED), ("read", "k", 2)],
        [write(None, FAILED), write(1), ("read", "k", None)],
        [
            ("append", "k", "a", None),
            ("append", "k", "b", None),
            ("put", "k", "a", FAILED),
            ("get", "k", "a"),
        ],
        [("release", "k", FAILED), ("acquire", "k", None), ("acquire", "k", None)],
        [("acquire", "k", FAILED), ("release", "k", None)],
    ],
)
def test_a_failed_operation_is_not_named_unless_it_alone_explains_the_answer(lines):
    models = {"get": KvAppend(), "acquire": Mutex(), "release": Mutex()}
    verdict = check(in_turn(*lines), models.get(lines[-1][0], CasRegister()))
    assert verdict.validity is Validity.INVALID and UNLESS_FAILED not in verdict.reason


def test_a_lock_names_no_failure_because_any_would_do():
    lines = [("acquire", "k", None), *[("release", "k", FAILED)] * 2, ("acquire", "k", None)]
    assert check(in_turn(*lines), Mutex()).reason.endswith(UNLESS_FAILED)


def test_a_counter_names_no_failure_because_any_would_do():
    [found] = check_counter(in_turn(("add", 2, FAILED), ("add", 4, FAILED), ("read", 2))).anomalies
    assert found.text.endswith(f"between 0 and 0, {UNLESS_FAILED}")
    [found] = check_counter(in_turn(("add", 1, FAILED), ("read", 2))).anomalies
    assert found.text.endswith("between 0 and 0")


@pytest.mark.parametrize(
    ("model", "lines"),
    [
        (Mutex(), [("acquire", "k", UNKNOWN), ("acquire", "k", None), ("acquire", "k", None)]),
        (CasRegister(), [write(1), write(2, UNKNOWN), ("read", "k", 1), write(3), ("read", "k", 1)]),
        (CasRegister(), [write(0), write(1, UNKNOWN), ("read", "k", 1), ("read", "k", 0)]),
    ],
)
def test_an_indeterminate_operation_puts_no_blame_on_a_right_answer(model, lines):
    history = in_turn(*lines)
    assert check(history, model).refused == (history[-1],)


WRITE_AND_READ = {
    "cas-register": ("write", "2", "read", "nil", "2"),
    "set": ("add", "2", "read", "nil", "#{2}"),
    "counter": ("add", "2", "read", "nil", "2"),
    "list-append": ("txn", "[[:append :x 2]]", "txn", "[[:r :x nil]]", "[[:r :x [2]]]"),
}


@pytest.mark.parametrize("model", WRITE_AND_READ)
def test_the_report_says_how_to_record_a_timeout(tmp_path, capsys, model):
    f, value, read, asked, result = WRITE_AND_READ[model]
    events = [
        (7, "invoke", f, value),
        (7, "fail", f, value),
        (1, "invoke", read, asked),
        (1, "ok", read, result),
    ]
    file = tmp_path / "history.edn"
    file.write_text("".join("{{:process {}, :type :{}, :f :{}, :value {}}}\n".format(*one) for one in events))
    assert main(["history", "check", "--model", model, str(file)]) == 1
    printed = capsys.readouterr().out
    assert ("process 7" in printed) == (model != "counter")
    assert 'record a timeout as "info"' in printed


@pytest.mark.parametrize(("error", "has_note"), [("timeout", True), ("no leader", False)])
def test_a_write_that_failed_by_a_timeout_gets_the_note_although_its_value_is_not_new(
    tmp_path, capsys, error, has_note
):
    events = []
    for f, value, end in [("write", 1, "ok"), ("write", 2, "ok"), ("write", 1, "fail"), ("read", 1, "ok")]:
        event = {"process": 0, "f": f, "value": value}
        events += [
            event | {"type": "invoke"},
            event | {"type": end, "error": error if end == "fail" else None},
        ]
    (tmp_path / "h.jsonl").write_text("".join(json.dumps(one) + "\n" for one in events))
    assert main(["history", "check", "--model", "cas-register", str(tmp_path / "h.jsonl")]) == 1
    assert ("record a timeout" in capsys.readouterr().out) == has_note
