"""How words are read, and what is made from the parser: the reference and completion."""

import shutil
import subprocess

import pytest

from raftkv.cli.args import Later
from raftkv.cli.completion import script, walk
from raftkv.cli.connection import parse_timeout
from raftkv.cli.encoding import Quoted, bytes_from_json, bytes_to_json, split_words, unquote
from raftkv.cli.parser import KEY_VERBS, build_parser
from raftkv.cli.shell import Completer
from raftkv.errors import ConfigError


def test_the_quick_parser_knows_the_same_of_its_verbs() -> None:
    whole = build_parser()
    for name in (*KEY_VERBS, "lease", "member", "endpoint", "check", "defrag", "alarm"):
        quick = build_parser(name).verbs()
        assert len(quick) <= 4
        assert quick[name].format_help() == whole.verbs()[name].format_help()


def test_what_each_verb_runs_is_there() -> None:
    """It is only imported when the verb runs, so nothing else would notice."""
    runs = [verb.parser.get_default("run") for verb in walk(build_parser())]
    later = [run for run in runs if isinstance(run, Later)]
    assert len(later) > 60
    assert all(callable(run.find()) for run in later)


def test_every_option_of_a_client_is_there_before_the_verb() -> None:
    arguments = build_parser().parse_args(["-w", "table", "--hex", "lease", "list"])
    assert (arguments.write_out, arguments.hex, arguments.json, arguments.endpoint) == (
        "table",
        True,
        False,
        None,
    )
    arguments = build_parser().parse_args(["--endpoints", "a:1", "lease", "list", "--endpoints", "b:1"])
    assert arguments.endpoint == ["b:1"]


def test_a_command_to_run_keeps_its_own_options() -> None:
    watch = build_parser().parse_args(["watch", "k", "--rev", "3", "--", "sh", "-c", "--", "x"])
    assert (watch.key, watch.rev, watch.program) == ("k", 3, ["sh", "-c", "--", "x"])
    lock = build_parser().parse_args(["lock", "l", "--ttl", "3", "--", "ls", "-l"])
    assert (lock.name, lock.ttl, lock.program) == ("l", 3, ["ls", "-l"])


def test_history_of_a_key_and_history_check_live_side_by_side() -> None:
    parser = build_parser()
    assert parser.parse_args(["history", "k"]).key == "k"
    assert parser.parse_args(["history", "--", "check"]).key == "check"
    check = parser.parse_args(["history", "check", "--model", "bank", "file"])
    assert check.files == ["file"]


def test_bash_completes_verbs_options_and_their_choices() -> None:
    program = f"""{script("bash", build_parser())}
    try() {{ COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); COMPREPLY=(); _raftkv; echo "${{COMPREPLY[@]}}"; }}
    try raftkv leas
    try raftkv lease gr
    try raftkv get k --pre
    try raftkv get --order D
    try raftkv history ch
    try raftkv completion z
    """
    done = subprocess.run(["bash", "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == ["lease", "grant", "--prefix", "DESCEND", "check", "zsh"]


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_each_script_has_every_verb_and_is_accepted_by_its_shell(shell: str) -> None:
    parser = build_parser()
    text = script(shell, parser)
    assert [verb.path for verb in walk(parser) if " ".join(("raftkv", *verb.path)) not in text] == []
    if shutil.which(shell):  # the others are on few machines; every machine has bash
        assert (
            subprocess.run([shell, "-n"], input=text.encode(), capture_output=True, check=True).stderr == b""
        )


def test_the_shell_offers_what_can_follow() -> None:
    completer = Completer(build_parser().parse_args(["shell", "--endpoints", "127.0.0.1:1"]), build_parser())
    assert completer.offers("", "mem") == ["member "]
    assert completer.offers("member ", "") == [
        f"{name} " for name in ("list", "add", "remove", "update", "promote")
    ]
    assert completer.offers("get k ", "--lim") == ["--limit "]
    assert completer.offers("get k -w ", "") == [f"{name} " for name in ("simple", "json", "table", "fields")]
    assert completer.offers("get ", "k") == []


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("5s", 5),
        ("1m30s", 90),
        ("500ms", 0.5),
        ("2", 2),
        ("1.5h", 5400),
        (".5s", 0.5),
        ("2min", 120),
        ("1h30", 3630),
    ],
)
def test_times_are_read_as_etcdctl_writes_them(text: str, seconds: float) -> None:
    assert parse_timeout(text, "x") == seconds


@pytest.mark.parametrize("text", ["", "s", "5 5", "0s", "-1s", "5y", "1s2x", "1..5s"])
def test_what_is_no_time_is_refused(text: str) -> None:
    with pytest.raises(ConfigError, match="use a duration such as"):
        parse_timeout(text, "x")


@pytest.mark.parametrize("data", [b"", b'a"b\\', b"\n\t\x00\x7f", "ä€😀\u2028".encode(), b"\xff\xc3"])
def test_quoted_bytes_can_be_read_back(data: bytes) -> None:
    import os

    assert os.fsencode(unquote(str(Quoted(data)))) == data
    assert bytes_from_json(bytes_to_json(data)) == data


def test_a_line_is_cut_at_its_blanks_but_for_those_in_quotes() -> None:
    assert split_words("put a  \"b c\\x41\" 'd \\n' e=f") == ["put", "a", "b cA", "d \\n", "e=f"]
    assert split_words("   ") == []


@pytest.mark.parametrize("value", [1, None, {"base64": 1}, {"base64": "!"}, {"base64": "", "x": 1}, ["a"]])
def test_what_is_neither_text_nor_marked_bytes_is_refused(value: object) -> None:
    with pytest.raises(ValueError):
        bytes_from_json(value)
