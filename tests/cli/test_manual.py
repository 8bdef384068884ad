"""The manual says what the parser says, and the two files that are made from it are as new as the program."""

import argparse
import re

import pytest

from raftkv.cli.args import Parser
from raftkv.cli.manual import FORMS, Argument, verbs_of
from raftkv.cli.parser import build_parser
from tests.cli.command import ROOT, Command

MADE = {"markdown": "docs/reference.md", "man": "docs/man/raftkv.1"}


@pytest.mark.parametrize("form", MADE)
def test_what_is_made_from_the_program_is_as_new_as_the_program(form: str) -> None:
    made = (ROOT / MADE[form]).read_text(encoding="utf-8")
    again = f"./cluster.sh manual --format {form} > {MADE[form]}"
    assert made == FORMS[form](build_parser()), f"make it again: {again}"


def test_every_argument_is_written_as_it_is_to_be_used() -> None:
    parser = Parser(prog="p", description="All.")
    inner = parser.add_subparsers(metavar="VERB", prog="p").add_parser(
        "v", help="do it", description="Do it."
    )
    inner.add_argument("file", metavar="FILE", nargs="+", help="what")
    inner.add_argument("-n", "--number", type=int, default=3, help="how many (default: %(default)s)")
    inner.add_argument("--kind", choices=("a", "b"), required=True, help="100 %% of it")
    inner.add_argument("--often", action="store_true", help="again")
    inner.add_argument("--secret", help=argparse.SUPPRESS)
    (verb,) = verbs_of(parser)
    assert (verb.name, verb.text) == ("p v", "Do it.")
    assert verb.usage == "p v [options] FILE [FILE ...] --kind {a,b}"
    assert verb.arguments == (
        Argument("FILE [FILE ...]", "what"),
        Argument("-n, --number NUMBER", "how many (default: 3)"),
        Argument("--kind {a,b}", "100 % of it"),
        Argument("--often", "again"),
    )


def test_the_command_prints_every_verb_for_the_terminal(command: Command) -> None:
    done = command("manual")
    assert done.returncode == 0
    printed = re.findall(r"^raftkv (?:[a-z-]+ ?)+", done.stdout, re.M)
    assert {line.strip() for line in printed} >= {verb.name for verb in verbs_of(build_parser())}
