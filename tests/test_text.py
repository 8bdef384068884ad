"""The text reader, the duration parser and the value formatter."""

import gzip
import io
import locale
import pickle
import subprocess
import sys

import pytest

from raftkv.raft.messages import RequestVoteReply
from raftkv.schema.kv import KeyValue
from raftkv.text import files
from raftkv.text.durations import parse_duration, whole_duration
from raftkv.text.files import LineReader, TextError, decode, decode_name
from raftkv.text.values import plain

LINES = ["name;city", "", "Zoë;Köln €", "last"]
ENCODINGS = [
    "utf-8",
    "utf-8-sig",
    "utf-16",
    "utf-16-le",
    "utf-16-be",
    "utf-32",
    "utf-32-le",
    "utf-32-be",
]


class Pipe:
    """A stream that delivers the given chunks, and fails the test if it is read beyond them."""

    def __init__(self, *chunks):
        self.chunks = list(chunks)

    def read(self, size):
        return self.chunks.pop(0)


def streamed(data, **options):
    return list(LineReader(io.BytesIO(data), **options))


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_every_encoding_and_line_end_gives_the_same_text(encoding, end, monkeypatch):
    data = end.join([*LINES, ""]).encode(encoding)
    if not encoding.endswith(("-le", "-be")):  # those have no BOM
        assert decode(data) == "\n".join([*LINES, ""])
    for size in (1, 3, 4096):
        monkeypatch.setattr(files, "CHUNK_BYTES", size)
        assert streamed(data) == LINES


@pytest.mark.parametrize("encoding", ["utf-16-be", "utf-32-be"])
def test_big_endian_boms(encoding):
    data = "\ufeff日本\n".encode(encoding)
    assert (decode(data), streamed(data)) == ("日本\n", ["日本"])


def test_concatenated_files_have_a_bom_each():
    data = "Zoë\n".encode("utf-8-sig") * 2
    assert (decode(data), streamed(data)) == ("Zoë\nZoë\n", ["Zoë", "Zoë"])


@pytest.mark.parametrize(
    ("system", "encoding", "text"),
    [
        ("UTF-8", "cp1252", "name;city\nZoë;Köln €\n"),
        ("ARMSCII-8", "cp1252", "name\nJosé"),
        ("cp936", "cp1252", "name,id\nJosé,1\n"),
        ("cp936", "gbk", "学号,姓名\n1,张伟\n2,王芳\n"),
        ("cp949", "cp949", "학번,이름\n1,김민준\n2,이서연\n"),
        ("cp932", "cp932", "番号,氏名\n1,佐藤 花子\n2,鈴木 一郎\n"),
        ("cp1251", "cp1251", "id;имя\n1;Иван Петров\n"),
        ("cp1250", "cp1250", "id;nazwisko\n1;Łukasz Wiśniewski\n2;Małgorzata Dąbrowska\n"),
    ],
)
def test_a_file_may_be_in_windows_1252_or_the_systems_code_page(system, encoding, text, monkeypatch):
    monkeypatch.setattr(locale, "getencoding", lambda: system)
    assert decode(text.encode(encoding)) == text
    assert decode(text.encode()) == text


@pytest.mark.parametrize(
    ("data", "line"),
    [
        ("name\nJosé\n".encode("utf-8-sig") + "Anna Müller\n".encode("cp1252"), 3),
        ("name\r\n".encode("utf-8-sig") + b"\x81\r\n", 2),
        ("张伟".encode("utf-16")[:-1], 1),
    ],
)
def test_a_file_that_contradicts_its_bom_is_refused_with_its_line(data, line):
    with pytest.raises(TextError, match=f"line {line}: .*byte order mark.*as UTF-8"):
        decode(data)


def test_only_a_code_page_gets_a_warning_and_only_once():
    program = """
from raftkv.text.files import decode
for encoding in ("utf-8", "utf-16", "cp1252", "cp1252"):
    decode("Anna M\\xfcller".encode(encoding), f"{encoding}.csv")
decode(b"Anna", "ascii.csv")
"""
    errors = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    ).stderr
    (line,) = errors.splitlines()
    assert "cp1252.csv is not Unicode, and was read as Windows-1252" in line
    assert "UTF-8" in line


def test_a_stream_in_a_code_page_is_refused_with_its_line():
    with pytest.raises(TextError, match=r"line 2: not UTF-8; .*iconv"):
        streamed("a\nKöln\n".encode("cp1252"))


@pytest.mark.parametrize(
    "text",
    [
        "bell\a",
        "<meta charset=windows-1252>ü",
        "<?xml encoding='koi8-r'?>ü",
        "# coding: gbk\nü",
        "\x1b$B",
        "\ufffd",
    ],
)
def test_valid_utf_8_is_always_utf_8(text):
    assert decode(text.encode(), "file", pytest.fail) == text


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_an_empty_file_gets_no_warning(encoding, caplog):
    assert decode("".encode(encoding), "file", pytest.fail) == ""
    assert not caplog.records


def test_a_name_in_no_known_encoding_gets_escapes():
    assert [decode_name(name, "cp1252") for name in (b"M\xfcller", b"a\x9d")] == ["Müller", "a\\x9d"]


@pytest.mark.parametrize("name", ["Müller", "é", "张伟", "Иван", "BMW", "GIF89a"])
@pytest.mark.parametrize("code_page", ["cp437", "cp1252"])
def test_a_name_in_utf_8_is_never_taken_for_a_code_page(name, code_page):
    assert decode_name(name.encode(), code_page) == name


def test_only_cr_and_lf_end_a_line():
    line = "a\u2028b\x85c\x0cd"
    assert (decode(line.encode()), streamed(line.encode())) == (line, [line])
    assert (decode(b""), streamed(b"")) == ("", [])


def test_a_stream_keeps_bytes_that_may_be_data():
    assert streamed(b"a\rb\xe9\nc", keep_bytes=True) == ["a\rb\udce9", "c"]
    assert streamed(b'x = "a\rb"') == ['x = "a\rb"']


def test_a_truncated_stream_is_refused_with_its_line():
    with pytest.raises(TextError, match="line 2: not valid UTF-16") as caught:
        streamed("a\nbc".encode("utf-16")[:-1])
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"PK\x03\x04\x14\0", "line 1: this is binary data"),
        (gzip.compress(b"a", mtime=0), "line 1: this is binary data"),
        ("a\nbc".encode("utf-16")[:-1], "line 1: this is binary data"),
        ("a\nbc".encode("utf-16-le"), "line 1: this is binary data"),
        ("Ł\nb\n".encode() + b"\x81\n", "line 3: not text in a known encoding"),
    ],
)
def test_other_data_is_refused_with_its_line(data, message, caplog):
    with pytest.raises(TextError, match=f"{message}.*as UTF-8"):
        decode(data)
    assert not caplog.records


def test_rich_text_and_lines_appended_in_utf_16_are_refused():
    with pytest.raises(TextError, match="rich text"):
        decode(rb"{\rtf1\ansi x = 1}")
    with pytest.raises(TextError, match="line 101: this is binary data"):
        decode(b"anna,1\n" * 100 + "bert,2\n".encode("utf-16-le"))


def test_a_line_is_returned_before_the_next_one_arrives(monkeypatch):
    assert next(LineReader(Pipe(b"\n"))) == ""
    assert next(LineReader(Pipe(b"put", b" a\r\nb"))) == "put a"
    monkeypatch.setattr(files, "CR_PROBE_BYTES", 4)
    assert next(LineReader(Pipe(b"one\rtwo\r"))) == "one"


def test_an_endless_line_is_refused(monkeypatch):
    monkeypatch.setattr(files, "MAX_LINE_BYTES", 10)
    with pytest.raises(TextError, match="line 2: the line is longer"):
        list(LineReader(Pipe(b"a\n", b"x" * 8, b"x" * 8)))


@pytest.mark.parametrize(
    ("seconds", "spellings"),
    [
        (60, ["60", "60s", " 60 s ", "60SEC", "1m", "1 minute", "6e1", "+60", "6_0", "60000ms"]),
        (90, ["1m30s", "1m 30s", "1min30", "1.5min", "1 minute and 30 seconds", "1 min, 30 secs"]),
        (0.5, [".5", "0.5s", "500ms", "500000us", "500000\u00b5s", "500000000ns"]),
        (93600, ["26h", "1d2h", "1 day 2 hrs"]),
        (0, ["0", "0s"]),
    ],
)
def test_durations(seconds, spellings):
    assert {one: parse_duration(one) for one in spellings} == dict.fromkeys(spellings, seconds)


@pytest.mark.parametrize(
    "typed",
    [
        "",
        "s",
        "soon",
        "nan",
        "inf",
        "1e999",
        "-1s",
        "1h30",
        "1:30",
        "1,5s",
        "1 2",
        "1..5",
        "5y",
        "1_s",
        "9" * 999,
    ],
)
def test_invalid_and_ambiguous_durations(typed):
    assert parse_duration(typed) is None


def test_a_bare_number_has_the_unit_of_its_flag():
    assert [whole_duration(one, "ms") for one in ("100", "100ms", "1.1s", "0.5", "x")] == [
        100,
        100,
        1100,
        None,
        None,
    ]
    assert [parse_duration(one, bare="h") for one in ("2", "2s")] == [7200, 2]
    assert parse_duration("-1m30s", signed=True) == -90


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        (b"unfenced", "unfenced"),
        (b"\xff\n", "\\xff\\n"),
        ((7, None, (b"", True)), '[7, nothing, ["", true]]'),
        ({b"k": frozenset({2, 1})}, "[k: [1, 2]]"),
        (
            RequestVoteReply(2, 1, 3, granted=False),
            "RequestVoteReply (source 2, target 1, term 3, granted false)",
        ),
        (
            KeyValue(key=b"k", version=2),
            "KeyValue (key k, create revision 0, mod revision 0, version 2, lease 0)",
        ),
        (OSError("disk full"), "OSError: disk full"),
    ],
)
def test_values_are_formatted_without_reprs(value, shown):
    assert plain(value) == shown
