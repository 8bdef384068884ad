"""The manual agrees with the parser, and the two generated files are up to date."""

import argparse
import re

import pytest

from raftkv.cli.args import Parser
from raftkv.cli.manual import FORMATS, Argument, sections
from raftkv.cli.parser import build_parser
from tests.cli.command import ROOT, Command

PAGES = {"markdown": "docs/reference/commands.md", "man": "docs/man/raftkv.1"}


@pytest.mark.parametrize("form", PAGES)
def test_generated_page_is_up_to_date(form: str) -> None:
    made = (ROOT / PAGES[form]).read_text(encoding="utf-8")
    again = f"./cluster.sh manual --format {form} > {PAGES[form]}"
    assert made == FORMATS[form](build_parser()), f"regenerate it with: {again}"


def test_arguments_are_shown_with_their_syntax() -> None:
    parser = Parser(prog="p", description="All.")
    inner = parser.add_subparsers(metavar="SUBCOMMAND", prog="p").add_parser(
        "v", help="do it", description="Do it."
    )
    inner.add_argument("file", metavar="FILE", nargs="+", help="what")
    inner.add_argument("-n", "--number", type=int, default=3, help="how many (default: %(default)s)")
    inner.add_argument("--kind", choices=("a", "b"), required=True, help="100 %% of it")
    inner.add_argument("--often", action="store_true", help="again")
    inner.add_argument("--secret", help=argparse.SUPPRESS)
    (section,) = sections(parser)
    assert (section.name, section.text) == ("p v", "Do it.")
    assert section.usage == "p v [options] FILE [FILE ...] --kind {a,b}"
    assert section.arguments == (
        Argument("FILE [FILE ...]", "what"),
        Argument("-n, --number NUMBER", "how many (default: 3)"),
        Argument("--kind {a,b}", "100 % of it"),
        Argument("--often", "again"),
    )


def test_text_manual_covers_every_subcommand(command: Command) -> None:
    done = command("manual")
    assert done.returncode == 0
    printed = re.findall(r"^raftkv (?:[a-z-]+ ?)+", done.stdout, re.M)
    assert {line.strip() for line in printed} >= {section.name for section in sections(build_parser())}


@pytest.mark.parametrize("form", FORMATS)
def test_shared_options_are_described_once(form):
    manual = FORMATS[form](build_parser())
    for text in (
        "print results and errors as JSON",
        "directory of the local cluster",
        "user to authenticate as",
    ):
        assert manual.count(text) == 1, text


def test_section_names_its_shared_options_and_keeps_its_own():
    by_name = {section.name: section for section in sections(build_parser())}
    assert by_name["raftkv get"].text.endswith("Takes all shared options.")
    assert by_name["raftkv status"].text.endswith("Shared options: --user, --password, --data, --json.")
    assert by_name["raftkv logs"].text.endswith("Shared options: --data.")
    assert Argument("--json", "print one JSON object per line") in by_name["raftkv logs"].arguments


def test_every_link_of_the_markdown_index_has_a_heading():
    manual = FORMATS["markdown"](build_parser())
    linked = re.findall(r"\]\(#raftkv-([a-z-]+)\)", manual)
    assert linked == re.findall(r"^## raftkv (\S+)$", manual, re.M) != []
