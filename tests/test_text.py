"""The text reader, the duration parser and the value formatter."""

import gzip
import io
import pickle

import pytest

from raftkv.raft.messages import RequestVoteReply
from raftkv.schema.kv import KeyValue
from raftkv.text import files
from raftkv.text.durations import parse_duration, whole_duration
from raftkv.text.files import LineReader, TextError, decode
from raftkv.text.values import plain

LINES = ["name;city", "", "Zoë;Köln €", "last"]
ENCODINGS = [
    "utf-8",
    "utf-8-sig",
    "cp1252",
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
    assert decode(data) == "\n".join([*LINES, ""])
    for size in (1, 3, 4096):
        monkeypatch.setattr(files, "CHUNK_BYTES", size)
        assert streamed(data) == LINES


@pytest.mark.parametrize("encoding", ["utf-16-be", "utf-32-be"])
def test_big_endian_boms(encoding):
    data = "\ufeff日本\n".encode(encoding)
    assert (decode(data), streamed(data)) == ("日本\n", ["日本"])


def test_files_concatenated_from_several_editors():
    data = "Zoë\n".encode("utf-8-sig") * 2 + "Köln\r\n".encode("cp1252")
    assert decode(data) == "Zoë\nZoë\nKöln\n"
    lines = LineReader(io.BytesIO(data))
    assert (list(lines), lines.first_cp1252) == (["Zoë", "Zoë", "Köln"], 3)


def test_only_cr_and_lf_end_a_line():
    line = "a\u2028b\x85c\x0cd"
    assert (decode(line.encode()), streamed(line.encode())) == (line, [line])
    assert (decode(b""), streamed(b"")) == ("", [])


def test_a_stream_keeps_bytes_that_may_be_data():
    assert streamed(b"a\rb\xe9\nc", keep_bytes=True) == ["a\rb\udce9", "c"]
    assert streamed(b'x = "a\rb"') == ['x = "a\rb"']


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"a\nb\n\x81\n", "line 3: byte 0x81 is neither UTF-8 nor Windows-1252"),
        ("a\nbc".encode("utf-16")[:-1], "line 2: not valid UTF-16"),
        ("a\nb\n\ud800x".encode("utf-16", "surrogatepass"), "line 3: not valid UTF-16"),
        (b"PK\x03\x04\x14\0", "line 1: this is a ZIP archive"),
        (gzip.compress(b"a"), "line 1: this is a gzip archive"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
@pytest.mark.parametrize("read", [decode, streamed])
def test_undecodable_input_is_refused_with_its_line(read, data, message):
    with pytest.raises(ValueError, match=message) as caught:
        read(data)
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)


def test_binary_data_is_not_decoded():
    with pytest.raises(TextError, match="line 2: this is binary data"):
        decode(b"\x7fELF\n\0\0")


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
