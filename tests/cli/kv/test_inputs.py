"""Files, stdin and durations as people save and type them, against one real member."""

import io
import json
import os
from itertools import count

import pytest

from raftkv.cli.cluster.faults import parse_milliseconds
from raftkv.cli.encoding import KeyValue
from raftkv.cli.exits import Exit
from raftkv.cli.main import main
from raftkv.cli.parser import build_parser
from raftkv.client import SyncClient
from raftkv.lab.cluster import free_ports
from tests.cli.command import Command, environment, ports_text

pytestmark = pytest.mark.e2e

HEADER = '{"format": "raftkv-export/1", "revision": 9, "prefix": "", "keys": 2}\n'
CITY = '{"key": "city", "value": "Köln"}\n'
ZIP = '{"key": "zip", "value": "50667"}\n'
NEW = '{"key": "new", "value": ""}\n'
EXPORT = HEADER + CITY + ZIP
STORED = {b"city": "Köln".encode(), b"zip": b"50667"}
SAVED_AS = [("utf-8-sig", "\r\n"), ("utf-16", "\r\n"), ("utf-16-be", "\n"), ("utf-8", "\r")]


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    command = Command(tmp_path_factory.mktemp("inputs"))
    started = command("up", "--ports", ports_text(free_ports(2)))
    assert started.returncode == 0, started.stderr
    yield command.json("ps")[0]["client_url"]
    command.end()


@pytest.fixture
def cli(url, capsys, monkeypatch):
    """Run a subcommand in this process against an empty store; return its exit code, stdout and stderr."""
    monkeypatch.setattr(os, "environ", environment(RAFTKV_ENDPOINTS=url, RAFTKV_COMMAND_TIMEOUT="1min"))

    def run(*words, stdin=b""):
        data = stdin.encode() if isinstance(stdin, str) else stdin
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
        return main(words), *capsys.readouterr()

    run("del", "", "--prefix")
    return run


@pytest.fixture
def store(url):
    def contents():
        answer = SyncClient([url]).read("/v3/kv/range", {"key": "AA==", "range_end": "AA=="})
        return {pair.key: pair.value for pair in map(KeyValue.read, answer.get("kvs", []))}

    return contents


# ---------------------------------------------------------------- import


@pytest.mark.parametrize(
    "text",
    [
        EXPORT,
        EXPORT + "\n",
        EXPORT.rstrip(),
        f"\n{HEADER}  \n{CITY}\n{ZIP}",
        CITY + ZIP,
        f"# cities\n{CITY.strip()},\n// more\n{ZIP}",
        CITY.replace("key", "Key").replace("value", "VALUE") + ZIP,
    ],
    ids=[
        "original",
        "blank last line",
        "no last LF",
        "blank lines",
        "no header",
        "comments",
        "letter case",
    ],
)
def test_import_reads_an_edited_export(text, cli, store):
    assert cli("import", stdin=text) == (Exit.OK, "2 keys written, 0 were there already\n", "")
    assert store() == STORED


@pytest.mark.parametrize("text", [EXPORT + NEW, NEW + EXPORT, HEADER + CITY + NEW + ZIP])
def test_import_reads_added_lines(text, cli, store):
    assert cli("import", stdin=text)[0] == Exit.OK
    assert store() == {**STORED, b"new": b""}
    assert cli("import", stdin=text)[1] == "0 keys written, 3 were there already\n"


@pytest.mark.parametrize(("encoding", "end"), SAVED_AS)
def test_import_reads_any_unicode_encoding(encoding, end, cli, store, tmp_path):
    (tmp_path / "keys").write_bytes(EXPORT.replace("\n", end).encode(encoding))
    code, _, errors = cli("import", str(tmp_path / "keys"))
    assert (code, store(), "UTF-8" in errors) == (Exit.OK, STORED, False)


def test_import_refuses_a_code_page(cli, store, tmp_path):
    (tmp_path / "keys").write_bytes(EXPORT.encode("cp1252"))
    code, _, errors = cli("import", str(tmp_path / "keys"))
    assert (code, store()) == (Exit.FAILED, {})
    assert "line 2: not UTF-8" in errors and "iconv" in errors


def test_import_reports_a_differing_key_and_overwrite_replaces_only_that(cli, store):
    cli("import", stdin=EXPORT)
    edited = EXPORT.replace("Köln", "Bonn")
    code, output, _ = cli("import", stdin=edited)
    assert (code, store()) == (Exit.OK, STORED)
    assert output.splitlines()[1] == "1 key differs from the store: city; --overwrite replaces it"
    counts = json.loads(cli("import", "--overwrite", "--json", stdin=edited)[1])
    assert counts == {"written": 1, "unchanged": 1, "leased": 0, "different": 1}
    assert store() == {**STORED, b"city": b"Bonn"}
    assert json.loads(cli("get", "zip", "--json")[1])["kvs"][0]["version"] == 1


def test_import_overwrites_many_keys_and_large_values(cli, store):
    def keys(letter):
        values = {f"k{number:03}": letter for number in range(300)} | {"large": letter * 1_000_000}
        return "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in values.items())

    cli("import", stdin=keys("a"))
    assert (
        "301 keys differ from the store: k000, k001, k002, k003, k004, ...;"
        in cli("import", stdin=keys("b"))[1]
    )
    assert "301 differing keys replaced" in cli("import", "--overwrite", stdin=keys("b"))[1]
    assert {value[:1] for value in store().values()} == {b"b"}


@pytest.mark.parametrize(
    "fields",
    [
        {"mod_revision": 2},
        {"mod_revision": 2, "lease": 7},
        {"mod_revision": "2", "lease": "7"},
        {"modRevision": "2"},
    ],
    ids=["etcdctl", "etcdctl with a lease", "curl", "grpcurl"],
)
def test_import_refuses_the_base64_of_etcds_json(fields, cli, store):
    code, _, errors = cli("import", "--leased", stdin=json.dumps({"key": "Zm9v", "value": "YmFy", **fields}))
    assert (code, store()) == (Exit.FAILED, {})
    assert "line 1: this is etcd's JSON" in errors


def test_import_takes_text_that_only_looks_like_the_json_of_etcd(cli, store):
    cli("put", "Zm9v", "YmFy")
    (own,) = json.loads(cli("get", "Zm9v", "--json")[1])["kvs"]
    cli("del", "Zm9v")
    decoded = {"key": "app/a", "value": "hello", "mod_revision": 2}
    assert cli("import", stdin=f"{json.dumps(own)}\n{json.dumps(decoded)}")[0] == Exit.OK
    assert store() == {b"Zm9v": b"YmFy", b"app/a": b"hello"}


def test_import_reads_two_exports_in_a_row(cli, store):
    assert cli("import", stdin=EXPORT + EXPORT) == (Exit.OK, "2 keys written, 2 were there already\n", "")
    assert store() == STORED


@pytest.mark.parametrize("batch", ["2", "5", "128"])
@pytest.mark.parametrize(
    ("flags", "report"),
    [
        ([], "2 keys differ from the store: k1, k9; --overwrite replaces them"),
        (["--overwrite"], "2 differing keys replaced: k1, k9"),
    ],
)
def test_import_reports_a_repeated_key_with_any_batch_size(batch, flags, report, cli, store):
    pairs = [*((f"k{number}", "1") for number in range(1, 10)), ("k1", "2"), ("k9", "2")]
    text = "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in pairs)
    assert cli("import", "--max-txn-ops", batch, *flags, stdin=text)[1].splitlines()[1] == report
    assert store()[b"k1"] == store()[b"k9"] == (b"2" if flags else b"1")


@pytest.mark.parametrize("lease", [0, None, "0", "", "0000000000000000"])
def test_import_writes_a_key_whose_lease_is_zero(lease, cli):
    text = json.dumps({"key": "a", "value": "b", "lease": lease})
    assert cli("import", stdin=text) == (Exit.OK, "1 key written, 0 were there already\n", "")
    assert cli("import", stdin=text)[1] == "0 keys written, 1 was there already\n"


@pytest.mark.parametrize("lease", [10, "00000000000000a0"])
def test_import_reports_a_leased_key(lease, cli, store):
    errors = cli("import", stdin=json.dumps({"key": "a", "value": "b", "lease": lease}))[2]
    assert errors == "raftkv: left out 1 key that belonged to a lease; --leased keeps it permanently\n"
    assert store() == {}


def test_import_writes_before_it_has_read_everything(cli, store, monkeypatch):
    numbers = count()

    class Stream(io.RawIOBase):
        def readinto(self, buffer):
            if (number := next(numbers)) == 5:
                assert len(store()) == 4
                return 0
            line = b'{"key": "%d", "value": "v"}\n' % number
            buffer[: len(line)] = line
            return len(line)

        def readable(self):
            return True

    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BufferedReader(Stream())))
    assert main(["import", "--max-txn-ops", "3"]) == Exit.OK
    assert len(store()) == 5


def test_an_export_truncated_anywhere_is_noticed(cli):
    data = EXPORT.encode()
    assert {cli("import", stdin=data[:size])[0] for size in range(len(data) - 1)} == {Exit.FAILED}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (HEADER + CITY + "\n", "line 3: the file ends after 1 of 2 keys"),
        (HEADER + CITY + EXPORT, "line 3: the file ends after 1 of 2 keys"),
        (NEW + HEADER + CITY, "line 3: the file ends after 1 of 2 keys"),
        (HEADER + CITY[:20], "line 2: the line is incomplete"),
        (CITY + "\ncity=Bonn\n", "line 3: invalid JSON at column 1"),
        (CITY + '{"key": "zip"}', 'line 2: "value" is missing'),
        ('{"key": "zip", "value": 50667}', 'line 1: "value" must be a string in double quotes'),
        ('{"key": {"base64": "!"}, "value": ""}', 'line 1: "key" is not valid Base64'),
        ('{"key": "", "value": ""}', "line 1: the key is empty"),
        ("[\n" + CITY, "line 1: this is a JSON array"),
        ("[1]", "line 1: this is not a JSON object"),
        (b"\x1f\x8b\x08\0", "line 1: not UTF-8"),
    ],
)
def test_import_names_the_line_and_the_cause(text, message, cli):
    code, _, errors = cli("import", stdin=text)
    assert code == Exit.FAILED
    assert errors.startswith(f"raftkv: stdin, {message}")
    assert "Error" not in errors


def test_import_names_the_line_of_a_value_that_the_store_refuses(cli):
    code, _, errors = cli("import", stdin=CITY + json.dumps({"key": "k", "value": "v" * 1_600_000}))
    assert code == Exit.FAILED
    assert errors.startswith("raftkv: stdin, line 2: the import stopped here, after 1 key was written")


def test_import_names_a_missing_file(cli):
    assert cli("import", "nowhere.jsonl") == (
        Exit.FAILED,
        "",
        "raftkv: nowhere.jsonl: No such file or directory\n",
    )


# ---------------------------------------------------------------- txn


@pytest.mark.parametrize(("encoding", "end"), SAVED_AS)
def test_txn_reads_any_encoding(encoding, end, cli, store):
    cli("put", "city", "Köln")
    text = '# move\nValue("city") = "Köln"\n\nPUT city Zürich\n\nput failed yes\n'
    assert cli("txn", stdin=text.replace("\n", end).encode(encoding)) == (Exit.OK, "SUCCESS\n\nOK\n", "")
    assert store() == {b"city": "Zürich".encode()}


def test_txn_keeps_raw_bytes(cli, store):
    assert cli("txn", stdin=b'\nput a \xe9\x81\nput b "x\ry\xef\xbb\xbf"\n')[0] == Exit.OK
    assert store() == {b"a": b"\xe9\x81", b"b": b"x\ry\xef\xbb\xbf"}


def test_txn_refuses_lines_after_its_third_part(cli, store):
    code, _, errors = cli("txn", stdin="\nput a 1\n\n\n\nput b 2\n")
    assert (code, store()) == (Exit.USAGE, {})
    assert errors.startswith("raftkv: stdin, line 6: a txn has three parts")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("put a 1\n", "line 1: put a 1: compares come first"),
        ('\nmod("a") > 0\n', 'line 2: mod("a") > 0: invalid choice: use get, put or del'),
        (
            '\nput a 1\nput b "\\Uffffffff"\n',
            'line 3: put b "\\Uffffffff": \\Uffffffff is not a valid escape',
        ),
    ],
)
def test_txn_names_the_line_and_the_cause(text, message, cli, store):
    code, _, errors = cli("txn", stdin=text)
    assert (code, store()) == (Exit.USAGE, {})
    assert errors.startswith(f"raftkv: stdin, {message}")


@pytest.mark.parametrize(("encoding", "end"), [("utf-8", "\n"), *SAVED_AS])
def test_a_txn_in_a_shell_script_reads_the_lines_that_follow_it(encoding, end, cli, store):
    script = "put a 1\ntxn\n\nput b 2\n\n\nput c 3\n"
    code, _, errors = cli("shell", stdin=script.replace("\n", end).encode(encoding))
    assert (code, errors, store()) == (Exit.OK, "", {b"a": b"1", b"b": b"2", b"c": b"3"})


# ---------------------------------------------------------------- put


def test_put_without_a_value_changes_nothing(cli, store):
    cli("put", "city", "Bonn")
    code, _, errors = cli("put", "city")
    assert (code, 'write ""' in errors) == (Exit.USAGE, True)
    cli("shell", stdin="put city\n" + "# a long script\n" * 20_000)
    assert store() == {b"city": b"Bonn"}


def test_put_takes_a_value_in_each_way(cli):
    assert cli("put", "k", stdin="v") == (Exit.OK, "OK\n", "")
    assert cli("put", "k", "--ignore-value") == (Exit.OK, "OK\n", "")
    assert cli("put", "k", "") == (Exit.OK, "OK\n", "")


# ---------------------------------------------------------------- durations


@pytest.mark.parametrize(("typed", "seconds"), [("60", 60), ("60s", 60), ("2min", 120), ("1m30s", 90)])
def test_arguments_take_durations(typed, seconds):
    assert build_parser().parse_args(["lock", "name", "--ttl", typed]).ttl == seconds
    offset = build_parser().parse_args(["clock", "n1", f"-{typed}"]).offset
    assert parse_milliseconds(offset, "clock") == -1000 * seconds


@pytest.mark.parametrize("typed", ["0", "1500ms", "soon"])
def test_a_ttl_is_whole_seconds(typed, capsys):
    with pytest.raises(SystemExit):
        build_parser().parse_args(["lock", "name", "--ttl", typed])
    assert "use whole seconds above 0" in capsys.readouterr().err
