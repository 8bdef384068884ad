"""Completion scripts for bash, zsh and fish, and completion in ``raftkv shell``."""

import shutil
import subprocess

import pytest

from raftkv.cli.completion import script
from raftkv.cli.parser import build_parser, walk
from raftkv.cli.shell import Completer
from raftkv.lab.cluster import layout


def test_bash_completes_subcommands_options_and_choices() -> None:
    program = f"""{script("bash", build_parser())}
    try() {{ COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1)); COMPREPLY=(); _raftkv; echo "${{COMPREPLY[@]}}"; }}
    try raftkv leas
    try raftkv lease gr
    try raftkv get k --pre
    try raftkv get --order D
    try raftkv history ch
    try raftkv completion z
    try raftkv help leas
    try raftkv help lease gr
    try raftkv help get --pre
    raftkv() {{ printf 'NAME  STATE\\nn1  running\\nn4  not running\\n'; }}
    try raftkv kill n
    """
    done = subprocess.run(["bash", "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == [
        *("lease", "grant", "--prefix", "DESCEND", "check", "zsh"),
        *("lease", "grant", "", "n1 n4"),
    ]


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_script_covers_every_subcommand_and_has_valid_syntax(shell: str) -> None:
    parser = build_parser()
    text = script(shell, parser)
    assert [command.path for command in walk(parser) if " ".join(("raftkv", *command.path)) not in text] == []
    assert "SUPPRESS" not in text
    if shutil.which(shell):  # bash is always installed, zsh and fish often are not
        assert (
            subprocess.run([shell, "-n"], input=text.encode(), capture_output=True, check=True).stderr == b""
        )


def test_interactive_shell_completes_subcommands_options_and_choices() -> None:
    completer = Completer(build_parser().parse_args(["shell", "--endpoints", "127.0.0.1:1"]), build_parser())
    assert completer.offers("", "mem") == ["member "]
    assert completer.offers("member ", "") == [
        f"{name} " for name in ("list", "add", "remove", "update", "promote")
    ]
    assert completer.offers("get k ", "--lim") == ["--limit "]
    assert completer.offers("get k -w ", "") == [f"{name} " for name in ("simple", "json", "table", "fields")]
    assert completer.offers("get ", "k") == []
    assert completer.offers("help lease ", "gr") == ["grant "]


def test_interactive_shell_completes_the_members_of_the_local_cluster(tmp_path) -> None:
    completer = Completer(build_parser().parse_args(["shell", "--data", str(tmp_path)]), build_parser())
    assert completer.offers("kill ", "") == []
    layout.save(layout.plan(tmp_path, 2))
    assert completer.offers("kill ", "") == ["n1 ", "n2 "]
