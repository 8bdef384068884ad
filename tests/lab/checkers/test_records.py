"""Reading, rejecting and writing list-append, bank, set and counter histories."""

from typing import Any

import pytest

from raftkv.lab.checkers import (
    MODELS,
    HistoryError,
    KvAppend,
    Operation,
    Outcome,
    parse_history,
    parse_records,
    write_history,
    write_records,
)
from raftkv.lab.checkers.registry import CheckOptions
from tests.lab.checkers.lists import txns

LINES = """\
{"process":0,"type":"invoke","value":[["append","x",1],["r","y",null]]}
{"process":"nemesis","type":"info","f":"start","value":["kill"]}
{"process":1,"type":"invoke","value":[["append","x",2]]}
{"process":0,"type":"ok","value":[["append","x",1],["r","y",[]]]}
{"process":2,"type":"invoke","value":[["append","x",3]]}
{"process":2,"type":"fail","value":[["append","x",3]]}
{"process":1,"type":"info","value":[["append","x",2]],"error":"timeout"}
{"process":3,"type":"invoke","value":[["r","x",null]]}
{"process":3,"type":"ok","value":[["r","x",[1,2]]]}
"""
HEADER = '{"format":"history/1","model":"list-append"}\n'
EDN = """\
[{:process 0, :type :invoke, :f :txn, :value [[:append "x" 1] [:r "y" nil]]}
 {:process :nemesis, :type :info, :f :start}
 {:process 1, :type :invoke, :f :txn, :value [[:append "x" 2]]}
 {:process 0, :type :ok, :f :txn, :value [[:append "x" 1] [:r "y" nil]]}
 {:process 2, :type :invoke, :f :txn, :value [[:append "x" 3]]}
 {:process 2, :type :fail, :f :txn, :value [[:append "x" 3]]}
 {:process 3, :type :invoke, :f :txn, :value [[:r "x" nil]]}
 {:process 3, :type :ok, :f :txn, :value [[:r "x" [1 2]]]}]
"""


def kinds(operations: list[Operation]) -> list[Any]:
    return [(one.process, one.input, one.output, one.outcome) for one in operations]


WANTED = kinds(txns("0 0-9 x+1 y=", "1 0-? x+2", "2 0-! x+3", "3 0-9 x=1,2"))


@pytest.mark.parametrize(
    "text",
    [LINES, HEADER + LINES, f"[{LINES.strip().replace('}' + chr(10), '},' + chr(10))}]\n", EDN],
    ids=["lines", "header", "array", "edn"],
)
def test_all_formats_read_as_the_same_history(text: str) -> None:
    assert kinds(parse_records(text, "list-append").operations) == WANTED


def test_a_bank_a_set_and_a_counter_as_jepsen_writes_them() -> None:
    bank = (
        '[{"type":"invoke","f":"read","process":0},\n'
        '{"type":"ok","f":"read","process":0,"value":{"1":5,"0":null}},\n'
        '{"type":"invoke","f":"transfer","process":0,"value":{"from":0,"to":1,"amount":3}},\n'
        '{"type":"fail","f":"transfer","process":0,"value":{"from":0,"to":1,"amount":3}},\n'
        '{"type":"invoke","f":"read","process":0},\n{"type":"ok","f":"read","process":0,"value":null}]'
    )
    assert kinds(parse_records(bank, "bank").operations) == [
        (0, ("read",), (("0", None), ("1", 5)), Outcome.OK),
        (0, ("transfer", "0", "1", 3), None, Outcome.FAIL),
        (0, ("read",), None, Outcome.OK),
    ]
    edn = "{:process 1 :type :invoke :f :add :value 4} {:process 1 :type :ok :f :add :value 4}\n"
    elements = edn + "{:process 1 :type :invoke :f :read} {:process 1 :type :ok :f :read :value #{4}}"
    assert kinds(parse_records(elements, "set").operations) == [
        (1, ("add", 4), None, Outcome.OK),
        (1, ("read",), (4,), Outcome.OK),
    ]
    number = edn + "{:process 1 :type :invoke :f :read} {:process 1 :type :ok :f :read :value 4}"
    assert kinds(parse_records(number, "counter").operations)[1] == (1, ("read",), 4, Outcome.OK)


INVOKE = '{"process":1,"type":"invoke",'


@pytest.mark.parametrize(
    ("model", "text", "message"),
    [
        ("list-append", "", "f: the file is empty"),
        ("list-append", HEADER + "[]", "f:2: expected an event"),
        ("list-append", '{"format":"history/1","model":"bank"}', "f:1: a history of 'bank'"),
        (
            "list-append",
            '{"format":"history/2","model":"list-append"}',
            "f:1: the first line must be a header",
        ),
        ("list-append", HEADER + '\n{"process":', "f:3: invalid JSON"),
        ("list-append", '[{"process":1,\n"type":"invoke","value":[]}', "f:1: the text ends before ']'"),
        ("list-append", '[{"process":1,"type":"invoke","value":[]}]\n x', "f:1: something follows"),
        (
            "list-append",
            '{"process":true,"type":"invoke","value":[]}',
            "f:1: a process is an integer or a name, not true",
        ),
        ("list-append", INVOKE.replace("invoke", "begin") + '"value":[]}', "f:1: an event needs a process"),
        ("list-append", INVOKE + '"value":[["w","x",1]]}', "f:1: there is no step .w."),
        ("list-append", INVOKE + '"value":7}', "f:1: expected a list, found 7"),
        ("list-append", INVOKE + '"f":"add","value":[]}', "f:1: there is no operation .add."),
        (
            "list-append",
            INVOKE + '"value":[["r","x",null]]}\n{"process":1,"type":"ok","value":[["r","y",[]]]}',
            "f:2: the steps .* are not those of the invocation",
        ),
        (
            "list-append",
            INVOKE + '"value":[["r","x",null]]}\n{"process":1,"type":"ok","value":[["r","x",3]]}',
            "f:2: expected a list, found 3",
        ),
        ("list-append", '{"process":1,"type":"ok","value":[]}', "f:1: process 1 completes an operation"),
        ("list-append", "{:process 0", "f:1: the text ends inside a value"),
        ("list-append", "[" * 99 + '{"', "f:1: "),
        ("bank", INVOKE + '"f":"transfer","value":{"from":1}}', "f:1: the field .to. is missing"),
        ("bank", '{"format":"history/1","model":"bank","total":"5"}', "f:1: total must be an integer"),
        (
            "bank",
            '{"format":"history/1","model":"bank","accounts":"ab"}',
            "f:1: accounts must be a list of names",
        ),
        ("counter", INVOKE + '"f":"add","value":1.5}', "f:1: expected an integer, found 1.5"),
        (
            "counter",
            '{"format":"history/1","model":"counter","initial":true}',
            "f:1: initial must be an integer",
        ),
        (
            "set",
            INVOKE + '"f":"read"}\n{"process":1,"type":"ok","f":"read","value":7}',
            "f:2: expected a list, found 7",
        ),
    ],
)
def test_malformed_history_is_refused_with_file_and_line(model: str, text: str, message: str) -> None:
    with pytest.raises(HistoryError, match=message):
        MODELS[model](text, "f", CheckOptions())


@pytest.mark.parametrize(
    ("model", "header", "operations"),
    [
        ("list-append", {}, txns("0 0-4 x+1 y=", "1 1-? x+2", "2 2-! x+3", "3 5-9 x=1,2")),
        (
            "bank",
            {"total": 9, "accounts": ["a", "b"], "negative_balances": True},
            [
                Operation(0, 0, 1, ("transfer", "a", "b", 3)),
                Operation(0, 2, 3, ("read",), (("a", -1), ("b", 10))),
                Operation(1, 2, None, ("read",), None, Outcome.UNKNOWN),
            ],
        ),
        ("set", {}, [Operation(0, 0, 1, ("add", 4)), Operation(0, 2, 3, ("read",), (4,))]),
        ("set", {}, [Operation(0, 0, 1, ("read",), ())]),
        ("counter", {"initial": 3}, [Operation(0, 0, 1, ("add", 4)), Operation(0, 2, 3, ("read",), 7)]),
    ],
)
def test_written_history_round_trips(model: str, header: dict[str, Any], operations: list[Operation]) -> None:
    lines = list(write_records(operations, model, **header))
    read = parse_records("\n".join(lines), model)
    assert kinds(read.operations) == kinds(operations)
    assert read.header == {"format": "history/1", "model": model, **header}
    assert MODELS[model]("\n".join(lines), "f", CheckOptions()).verdict.reason == ""


def test_completion_precedes_the_same_process_call_at_one_instant() -> None:
    touching = [
        Operation(0, 0, 5, ("append", "k", "a")),
        Operation(0, 5, 5, ("append", "k", "b")),
        Operation(0, 5, 7, ("append", "k", "c")),
        Operation(1, 2, 5, ("get", "k"), ""),
        Operation(2, 5, 6, ("get", "k"), "a"),
        Operation(0, 8, 9, ("get", "k"), "abc"),
    ]
    read = parse_history("\n".join(write_history(touching, KvAppend())), "kv-append").operations
    first, seen, before, second, third, after = read
    assert [one.process for one in read] == [0, 1, 2, 0, 0, 0]
    assert first.returned == second.call - 1
    assert second.returned == third.call - 1
    for one in (first, second, third):  # what touches them is concurrent with all of them
        assert ends(seen) > one.call
        assert ends(one) > before.call
    assert ends(third) < after.call


def test_second_back_to_back_process_at_one_instant_is_renumbered() -> None:
    """Each operation touches both of the other process, which line order can express only by renumbering."""
    chains = [
        Operation(process, call, call + 5, ("append", "k", f"{process}.{call}"))
        for process in (0, 1, 2)
        for call in (0, 5)
    ]
    read = parse_history("\n".join(write_history(chains, KvAppend())), "kv-append").operations
    assert sorted(one.process for one in read) == [0, 0, 1, 2, 3, 4]
    for one in read:
        for other in read:
            if one.input[2][0] != other.input[2][0]:
                assert one.call < ends(other)


def test_process_is_renumbered_after_an_indeterminate_operation() -> None:
    unknown = Operation(0, 0, 5, ("append", "k", "a"), None, Outcome.UNKNOWN)
    operations = [unknown, Operation(0, 5, 6, ("get", "k"), "")]
    read = parse_history("\n".join(write_history(operations, KvAppend())), "kv-append").operations
    assert [one.process for one in read] == [0, 1]


def ends(operation: Operation) -> float:
    assert operation.returned is not None
    return operation.returned
