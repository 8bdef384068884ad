"""Maelstrom's error codes, and the search for the first wrong answer."""

import pytest

from raftkv.lab.chaos.clients.calls import check_registers
from raftkv.lab.chaos.systems.maelstrom.history import NodeCall
from raftkv.lab.chaos.systems.maelstrom.protocol import ProtocolError, check_reply, excerpt, parse
from raftkv.lab.checkers import Validity
from raftkv.lab.checkers.wrong_answer import first_wrong_answer

pytestmark = pytest.mark.slow

READ, WRITE = {"type": "read", "key": 1}, {"type": "write", "key": 1, "value": 5}
CAS = {"type": "cas", "key": 1, "from": 5, "to": 6}


def history(*exchanges):
    """Return calls that follow one another. A reply is a body, an error code, or None."""
    calls = []
    for number, (request, reply) in enumerate(exchanges):
        calls.append(NodeCall(number, "n1", request, float(number)))
        if reply is not None:
            calls[-1].complete(
                {"type": "error", "code": reply} if type(reply) is int else reply, number + 0.5
            )
    return calls


def read(value):
    return READ, {"type": "read_ok", "value": value}


def validity(*exchanges):
    return check_registers(history(*exchanges)).verdict.validity


WRITTEN = (WRITE, {"type": "write_ok"})


@pytest.mark.parametrize("code", [1, 10, 11, 12, 14, 20, 21, 22, 30])
def test_a_write_with_a_definite_error_must_not_take_effect(code):
    assert validity((WRITE, code), (READ, 20)) is Validity.VALID
    assert validity((WRITE, code), read(5)) is Validity.INVALID


@pytest.mark.parametrize("code", [None, 0, 13, 999, 1000])
def test_a_write_with_an_indefinite_error_may_take_effect_later(code):
    assert validity((WRITE, code), (READ, 20), read(5)) is Validity.VALID


@pytest.mark.parametrize("exchange", [(READ, 20), (CAS, 20), (CAS, 22)])
def test_a_missing_key_and_a_failed_comparison_are_observations(exchange):
    assert validity(exchange) is Validity.VALID
    assert validity(WRITTEN, exchange) is Validity.INVALID


@pytest.mark.parametrize("value", ["5", [5], {"value": 5}, True, None, 5.5, 1e999, "\ud800"])
def test_a_value_of_another_type_is_a_wrong_answer(value):
    verdict = check_registers(history(WRITTEN, read(value))).verdict
    assert verdict.validity is Validity.INVALID
    assert verdict.reason.startswith(("no operation could have written", "no order"))


def test_the_earliest_wrong_answer_is_reported_with_its_context():
    other_key = ({"type": "read", "key": 2}, {"type": "read_ok", "value": 9})
    calls = history((other_key[0], 20), WRITTEN, (CAS, {"type": "cas_ok"}), read(5), read(77), other_key)
    finding = check_registers(calls)
    first = first_wrong_answer(finding.records, finding.model, finding.verdict)
    assert [one.call for one in (*first.certificate.others, first.operation)] == [1, 2, 3]
    assert (first.operation.input, first.operation.output) == (("read", 1), 5)


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        (b"", "invalid JSON"),
        (b"\xff", "not UTF-8"),
        (b'{"src": "n1"}{"src": "n1"}', "two messages on one line; write each"),
        (b'{"src": "n1"} sent', "invalid JSON.*log to stderr"),
        (b"[]", "not a JSON object"),
        pytest.param(b"[" * 200_000, "too deep", id="deep"),
        (b'{"src": "n1", "dest": "n2", "body": {"x": NaN}}', "NaN is not a JSON number"),
        (b'{"src": null, "dest": "n2", "body": {}}', 'the string "src"'),
        (b'{"src": "n1", "dest": "n2", "body": "hi"}', 'the object "body"'),
    ],
)
def test_a_line_that_is_not_a_message_is_refused(line, problem):
    with pytest.raises(ProtocolError, match=problem):
        parse(line)


@pytest.mark.parametrize(
    "reply",
    [{}, {"type": "write_ok"}, {"type": "read_ok"}],
)
def test_a_reply_of_the_wrong_shape_is_refused(reply):
    with pytest.raises(ProtocolError):
        check_reply(READ, reply)


@pytest.mark.parametrize("reply", [{"type": "error"}, {"type": "error", "code": "20"}])
def test_an_error_without_a_code_is_indefinite(reply):
    check_reply(WRITE, reply)
    assert validity((WRITE, reply), (READ, 20), read(5)) is Validity.VALID


@pytest.mark.parametrize("steps", [None, [], [["r", 1]], [["r", 2, None]], [["append", 1, 0]]])
def test_a_txn_must_be_answered_with_its_own_steps(steps):
    request = {"type": "txn", "txn": [["r", 1, None]]}
    check_reply(request, {"type": "txn_ok", "txn": [["r", 1, [7]]]})
    with pytest.raises(ProtocolError, match="other steps"):
        check_reply(request, {"type": "txn_ok", "txn": steps})


def test_an_excerpt_is_short_and_has_no_control_characters():
    assert excerpt(b"\x1b[2J\xff" + b"x" * 1000) == "\\x1b[2J\\xff" + "x" * 295 + "..."
