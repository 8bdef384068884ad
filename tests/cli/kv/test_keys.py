"""``get``, ``put``, ``del`` and ``txn`` against fake members: the requests sent and the output."""

import base64
import io
import json
from collections.abc import Callable

import pytest

from raftkv.cli.exits import Exit
from raftkv.cli.main import main
from tests.cli.fake_member import Member, closed_url

Output = pytest.CaptureFixture[str]
Start = Callable[..., Member]


def b64(text: str | bytes) -> str:
    return base64.b64encode(text.encode() if isinstance(text, str) else text).decode()


HEADER = {"cluster_id": "171", "member_id": "10", "revision": "7", "raft_term": "2"}
FOO = {"key": b64("foo"), "create_revision": "3", "mod_revision": "6", "version": "2", "value": b64("bar")}
ODD = {"key": b64(b"\xff\n"), "create_revision": "7", "mod_revision": "7", "version": "1", "lease": "255"}
RANGE = {"header": HEADER, "kvs": [FOO, ODD], "count": "5", "more": True}
NOTHING = {"header": HEADER}


@pytest.fixture(autouse=True)
def clean_environment(monkeypatch: pytest.MonkeyPatch):
    """Ignore a developer's settings."""
    for name in ("ENDPOINTS", "WRITE_OUT", "COMMAND_TIMEOUT", "DIAL_TIMEOUT", "HEX", "DEBUG", "WATCH_KEY"):
        monkeypatch.delenv(f"RAFTKV_{name}", raising=False)


def type_in(monkeypatch: pytest.MonkeyPatch, text: bytes) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text)))


# ---------------------------------------------------------------- output formats


def test_get_prints_two_lines_per_key_like_etcdctl(
    json_member: Start, capfdbinary: pytest.CaptureFixture[bytes]
) -> None:
    server = json_member(RANGE)
    assert main(["get", "--prefix", "", "--endpoints", server.url]) == Exit.OK
    assert capfdbinary.readouterr().out == b"foo\nbar\n\xff\n\n\n"
    assert main(["get", "f", "--prefix", "--hex", "--endpoints", server.url]) == Exit.OK
    assert capfdbinary.readouterr().out.splitlines()[:2] == [rb"\x66\x6f\x6f", rb"\x62\x61\x72"]
    ranges = [{name: body[name] for name in ("key", "range_end")} for _, body in server.requests]
    assert ranges == [{"key": b64(b"\0"), "range_end": b64(b"\0")}, {"key": b64("f"), "range_end": b64("g")}]


def test_json_output_has_text_as_strings_and_binary_as_base64(json_member: Start, capsys: Output) -> None:
    url = json_member(RANGE).url
    assert main(["get", "f", "z", "--json", "--endpoints", url]) == Exit.OK
    found = json.loads(capsys.readouterr().out)
    assert found["header"] == {"cluster_id": "ab", "member_id": "a", "revision": 7, "raft_term": 2}
    assert (found["count"], found["more"]) == (5, True)
    assert found["kvs"][0] == {
        "key": "foo",
        "value": "bar",
        "create_revision": 3,
        "mod_revision": 6,
        "version": 2,
        "lease": None,
    }
    assert found["kvs"][1]["key"] == {"base64": b64(b"\xff\n")}
    assert found["kvs"][1]["lease"] == "00000000000000ff"
    assert main(["get", "f", "z", "--keys-only", "-w", "json", "--endpoints", url]) == Exit.OK
    assert "value" not in json.loads(capsys.readouterr().out)["kvs"][0]


def test_fields_and_table_formats(json_member: Start, capsys: Output) -> None:
    url = json_member(RANGE).url
    assert main(["get", "f", "z", "-w", "fields", "--endpoints", url]) == Exit.OK
    lines = capsys.readouterr().out.splitlines()
    assert lines[:5] == [
        '"ClusterID" : 171',
        '"MemberID" : 10',
        '"Revision" : 7',
        '"RaftTerm" : 2',
        '"Key" : "foo"',
    ]
    assert '"Key" : "\\xff\\n"' in lines
    assert lines[-2:] == ['"More" : true', '"Count" : 5']
    assert main(["get", "f", "z", "-w", "table", "--endpoints", url]) == Exit.OK
    head, row, odd = capsys.readouterr().out.splitlines()
    assert head.split() == ["KEY", "VALUE", "REVISION", "VERSION", "LEASE"]
    assert row.split() == ["foo", "bar", "6", "2", "-"]
    assert odd.split()[:2] == ["\\xff\\n", "-"]


def test_count_only_and_print_value_only(json_member: Start, capsys: Output) -> None:
    url = json_member(RANGE).url
    assert main(["get", "f", "--prefix", "--count-only", "--endpoints", url]) == Exit.OK
    assert capsys.readouterr().out == "5\n"
    assert main(["get", "foo", "--print-value-only", "--limit", "1", "--endpoints", url]) == Exit.OK
    assert capsys.readouterr().out.splitlines()[0] == "bar"


# ---------------------------------------------------------------- missing keys


def test_missing_key_is_reported_on_stderr_and_in_the_exit_code(json_member: Start, capsys: Output) -> None:
    url = json_member(NOTHING).url
    assert main(["get", "foo", "--endpoints", url]) == Exit.NOT_FOUND
    captured = capsys.readouterr()
    assert (captured.out, captured.err) == ("", "raftkv: there is no key 'foo'\n")
    assert main(["get", "foo", "--rev", "3", "--endpoints", url]) == Exit.NOT_FOUND
    assert "at revision 3" in capsys.readouterr().err


def test_empty_range_and_deleting_nothing_are_not_errors(json_member: Start, capsys: Output) -> None:
    url = json_member(NOTHING).url
    assert main(["get", "foo", "--prefix", "--endpoints", url]) == Exit.OK
    assert "no key with the prefix 'foo'" in capsys.readouterr().err
    assert main(["del", "foo", "--endpoints", url]) == Exit.OK
    captured = capsys.readouterr()
    assert (captured.out, captured.err) == ("0\n", "raftkv: there was no key 'foo'\n")


# ---------------------------------------------------------------- requests


def test_options_may_come_before_between_and_after_arguments(json_member: Start, capsys: Output) -> None:
    server = json_member({"header": HEADER, "prev_kv": FOO})
    for words in (
        ["--endpoints", server.url, "put", "k", "--lease", "ff", "-1", "--prev-kv"],
        ["put", "--prev-kv", "k", "--endpoints", server.url, "--lease=ff", "--", "-1"],
    ):
        assert main(words) == Exit.OK
        assert capsys.readouterr().out == "OK\nfoo\nbar\n"
    assert [body for _, body in server.requests] == 2 * [
        {
            "key": b64("k"),
            "value": b64("-1"),
            "lease": 255,
            "prev_kv": True,
            "ignore_value": False,
            "ignore_lease": False,
        }
    ]


def test_missing_value_is_read_from_stdin(json_member: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    server = json_member(NOTHING)
    type_in(monkeypatch, b"line\n\xff\n")
    assert main(["put", "k", "--endpoints", server.url]) == Exit.OK
    assert main(["put", "k", "--ignore-value", "--endpoints", server.url]) == Exit.OK
    assert [body["value"] for _, body in server.requests] == [b64(b"line\n\xff\n"), ""]


def test_get_sends_the_same_request_as_etcdctl(json_member: Start) -> None:
    server = json_member(RANGE)
    options = [
        "--limit",
        "3",
        "--rev",
        "5",
        "--order",
        "descend",
        "--sort-by",
        "MODIFY",
        "--consistency",
        "s",
    ]
    assert main(["get", "a", "b", *options, "--endpoints", server.url]) == Exit.OK
    assert server.requests == [
        (
            "/v3/kv/range",
            {
                "key": b64("a"),
                "range_end": b64("b"),
                "serializable": True,
                "limit": 3,
                "revision": 5,
                "sort_order": "DESCEND",
                "sort_target": "MOD",
                "keys_only": False,
                "count_only": False,
            },
        )
    ]


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["get", "a", "--prefix", "--from-key"], "choose one"),
        (["get", "a", "b", "--prefix"], "leave it out"),
        (["get", "a", "--keys-only", "--count-only"], "choose one"),
        (["del", "a", "b", "--from-key"], "leave it out"),
        (["put", "a", "b", "--ignore-value"], "leave VALUE out"),
        (["put", "a", "b", "--lease", "xyz"], "in hexadecimal"),
        (["get", "a", "--command-timeout", "soon"], "use a duration such as 5s"),
        (["lease", "revoke", "1" * 17], "in hexadecimal"),
        (["elect", "captain"], "PROPOSAL to campaign"),
        (["make-mirror", "h:1", "--dest-prefix", "a", "--no-dest-prefix"], "choose one"),
        (["watch"], "give a KEY"),
        (["watch", "a", "b", "--prefix"], "choose one"),
    ],
)
def test_conflicting_or_invalid_arguments_are_a_usage_error(
    words: list[str], text: str, capsys: Output
) -> None:
    assert main([*words, "--endpoints", closed_url()]) == Exit.USAGE
    assert text in capsys.readouterr().err


# ---------------------------------------------------------------- errors and the environment


def test_errors_include_advice_in_text_and_in_json(
    json_member: Start, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    message = "etcdserver: mvcc: database space exceeded"
    url = json_member({"error": message, "code": 8, "message": message}, 429).url
    assert main(["put", "k", "v", "--endpoints", url]) == Exit.FAILED
    error = capsys.readouterr().err
    assert error.startswith(f"raftkv: {message}\n  free space:\n    raftkv compaction REVISION")
    monkeypatch.setenv("RAFTKV_WRITE_OUT", "json")
    monkeypatch.setenv("RAFTKV_ENDPOINTS", url)
    assert main(["put", "k", "v"]) == Exit.FAILED
    captured = capsys.readouterr()
    answer = json.loads(captured.out)
    assert captured.err == ""
    assert (answer["error"], answer["kind"], answer["code"]) == (message, "NoSpace", 1)
    assert "alarm disarm" in answer["advice"]
    with pytest.raises(SystemExit) as ended:
        main(["put"])
    assert ended.value.code == Exit.USAGE
    answer = json.loads(capsys.readouterr().out)
    assert (answer["code"], answer["advice"]) == (2, "see raftkv put --help")


def test_unreachable_endpoint_is_reported_with_advice(capsys: Output) -> None:
    url = closed_url()
    assert main(["get", "k", "--endpoints", url]) == Exit.UNREACHABLE
    error = capsys.readouterr().err
    assert url in error
    assert "raftkv up" in error
    assert "--endpoints" in error


def test_flags_override_the_environment(
    json_member: Start, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTKV_ENDPOINTS", f"{closed_url()},{closed_url()}")
    monkeypatch.setenv("RAFTKV_WRITE_OUT", "fields")
    monkeypatch.setenv("RAFTKV_HEX", "true")
    assert main(["get", "k", "-w", "simple", "--endpoints", json_member(RANGE).url]) == Exit.OK
    assert capsys.readouterr().out.startswith("\\x66")
    monkeypatch.setenv("RAFTKV_WRITE_OUT", "yaml")
    assert main(["get", "k"]) == Exit.USAGE
    assert "RAFTKV_WRITE_OUT=yaml: use simple, json, table, fields" in capsys.readouterr().err


def test_debug_prints_each_request_as_a_curl_command(json_member: Start, capsys: Output) -> None:
    url = json_member(NOTHING).url
    assert main(["put", "k", "v", "--debug", "--endpoints", url]) == Exit.OK
    line = capsys.readouterr().err
    assert line.startswith(f'curl -s {url}/v3/kv/put -d \'{{"key": "aw=="')


# ---------------------------------------------------------------- txn


TXN = b"""\
mod("k") > "0"
value("a b") = "x\\ty"
lease("k") = "ff"

put k "overwrote it"
get k --prefix
del 'it is' --prev-kv

put k -- -1
"""


def test_txn_accepts_the_syntax_of_etcdctl(
    json_member: Start, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    responses = [
        {"response_put": {"header": {"revision": "7"}}},
        {"response_range": {"header": {"revision": "7"}, "kvs": [FOO], "count": "1"}},
        {"response_delete_range": {"header": {"revision": "7"}, "deleted": "1", "prev_kvs": [FOO]}},
    ]
    server = json_member({"header": HEADER, "succeeded": True, "responses": responses})
    type_in(monkeypatch, TXN)
    assert main(["txn", "--endpoints", server.url]) == Exit.OK
    assert capsys.readouterr().out == "SUCCESS\n\nOK\n\nfoo\nbar\n\n1\nfoo\nbar\n"
    [(path, body)] = server.requests
    assert path == "/v3/kv/txn"
    assert body["compare"] == [
        {"target": "MOD", "result": "GREATER", "key": b64("k"), "mod_revision": "0"},
        {"target": "VALUE", "result": "EQUAL", "key": b64("a b"), "value": b64("x\ty")},
        {"target": "LEASE", "result": "EQUAL", "key": b64("k"), "lease": 255},
    ]
    assert [next(iter(operation)) for operation in body["success"]] == [
        "request_put",
        "request_range",
        "request_delete_range",
    ]
    assert body["success"][2]["request_delete_range"]["key"] == b64("it is")
    assert body["failure"][0]["request_put"]["value"] == b64("-1")


def test_failed_compare_has_its_own_exit_code(
    json_member: Start, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = json_member(NOTHING).url
    type_in(monkeypatch, b'version("k") = 1\n\n\n\n')
    assert main(["txn", "--endpoints", url, "-i"]) == Exit.COMPARE_FAILED
    lines = capsys.readouterr().out.splitlines()
    assert (lines[0], lines[-1]) == ("compares:", "FAILURE")
    type_in(monkeypatch, b'version("k") = 1')
    assert main(["txn", "--json", "--endpoints", url]) == Exit.COMPARE_FAILED
    assert json.loads(capsys.readouterr().out)["succeeded"] is False


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (b"k > 0\n", "expected a compare such as"),
        (b'size("k") > "0"\n', "expected a compare such as"),
        (b'mod("k") > "x"\n', "compared with a number"),
        (b'value("\\q") = "x"\n', "is not a valid escape"),
        (b"\nput k\n", "a put needs a value"),
        (b"\nget\n", "KEY"),
        (b"\nwatch k\n", "invalid choice"),
        (b"\nget k --rev x\n", "invalid int value"),
    ],
)
def test_invalid_txn_line_is_quoted_in_the_error(
    text: bytes, reason: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    type_in(monkeypatch, text)
    assert main(["txn", "--endpoints", closed_url()]) == Exit.USAGE
    error = capsys.readouterr().err
    assert reason in error
    assert text.decode().strip() in error
