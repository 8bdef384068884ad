"""``raftkv manual``: the command reference, generated from the parser so that the two always agree.

It has three formats: text for a terminal, Markdown (docs/reference/commands.md) and a man page
(docs/man/raftkv.1). Tests check that the two files are up to date. Options that several subcommands share are
described once.
"""

import argparse
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from raftkv import __version__
from raftkv.cli.args import CLIENT_OPTIONS, CLIENT_OPTIONS_NOTE, Parser, sentence
from raftkv.cli.exits import Exit
from raftkv.cli.parser import ALIASES, DESCRIPTION, EXIT_CODES, GROUPS, USAGE, Subcommand, build_parser, walk

SHARED_OPTIONS = (
    "Client subcommands take all of these options. Other subcommands list the ones that they take. "
    + CLIENT_OPTIONS_NOTE
)
ENVIRONMENT = (
    "Each flag of raftkv serve can also be set in the environment: --data-dir is RAFTKV_DATA_DIR. "
    "Variables that other subcommands read are named with their options."
)


class Argument(NamedTuple):
    """An option or positional argument: its syntax and its help text."""

    syntax: str
    text: str


class Section(NamedTuple):
    """One subcommand's part of the manual. ``depth`` is 0 for a top-level subcommand."""

    name: str
    depth: int
    usage: str
    text: str
    arguments: tuple[Argument, ...]


def run(arguments: argparse.Namespace) -> int:
    """Print the manual in the format that ``--format`` selects."""
    print(FORMATS[arguments.format](build_parser()), end="")
    return Exit.OK


# ---------------------------------------------------------------- reading the parser


def sections(parser: Parser) -> Iterator[Section]:
    """Yield a section for every subcommand below ``parser``, except the aliases."""
    for command in walk(parser):
        if command.path and command.path[0] not in ALIASES:
            yield _section(command, parser.prog)


def _shared_options(parser: Parser) -> tuple[Argument, ...]:
    shown = (action for action in parser.arguments() if action.help != argparse.SUPPRESS)
    return tuple(_argument(action, parser) for action in shown if action.dest in CLIENT_OPTIONS)


def _is_shared(action: argparse.Action) -> bool:
    """Return whether a subcommand's option is a client option, and not its own option of the same name."""
    return action.dest in CLIENT_OPTIONS and action.default == argparse.SUPPRESS


def _section(command: Subcommand, program: str) -> Section:
    parser, name = command.parser, " ".join([program, *command.path])
    actions = [action for action in parser.arguments() if action.help != argparse.SUPPRESS]
    operands = [_syntax(action) for action in actions if action.required or not action.option_strings]
    usage = [name, *(["[options]"] if len(operands) < len(actions) else []), *operands]
    if parser.subcommands():
        usage.append("| SUBCOMMAND" if operands else "SUBCOMMAND")
    paragraphs = [parser.description or ""]
    if command.is_client:
        paragraphs.append("Takes all shared options.")
    else:
        groups = parser._action_groups  # noqa: SLF001 - argparse has no public accessor
        paragraphs += [
            sentence(f"{group.title}: {group.description}") for group in groups if group.description
        ]
        if shared := [action.option_strings[0] for action in actions if _is_shared(action)]:
            paragraphs.append(f"Shared options: {', '.join(shared)}.")
    own = tuple(_argument(action, parser) for action in actions if not _is_shared(action))
    return Section(name, len(command.path) - 1, " ".join(usage), "\n\n".join(filter(None, paragraphs)), own)


def _argument(action: argparse.Action, parser: Parser) -> Argument:
    text = action.help or ""
    return Argument(_syntax(action), text % {**vars(action), "prog": parser.prog} if "%" in text else text)


def _syntax(action: argparse.Action) -> str:
    """Format an argument as in a usage line: ``--data DIR``, ``FILE [FILE ...]``."""
    return " ".join(filter(None, (", ".join(action.option_strings), _value_syntax(action))))


def _value_syntax(action: argparse.Action) -> str:
    if action.nargs == 0:
        return ""
    name: Any = action.metavar
    if name is None and action.choices is not None:
        name = "{" + ",".join(map(str, action.choices)) + "}"
    elif name is None:
        name = action.dest.upper()
    by_nargs: Mapping[Any, str] = {"?": f"[{name}]", "*": f"[{name} ...]", "+": f"{name} [{name} ...]"}
    return by_nargs.get(action.nargs, name)


# ---------------------------------------------------------------- text


def as_text(parser: Parser) -> str:
    """Format the manual for a terminal."""
    lines = [
        *(f"raftkv {__version__}: {DESCRIPTION}", "", USAGE, "", f"Exit codes: {EXIT_CODES}"),
        *("", "Shared options", f"    {SHARED_OPTIONS}", *_text_arguments(_shared_options(parser))),
    ]
    for section in sections(parser):
        lines += ["", section.usage, *(f"    {line}".rstrip() for line in section.text.splitlines())]
        lines += _text_arguments(section.arguments)
    return "\n".join([*lines, "", ENVIRONMENT, ""])


def _text_arguments(arguments: tuple[Argument, ...]) -> Iterator[str]:
    for argument in arguments:
        yield from (f"      {argument.syntax}", f"          {argument.text}")


# ---------------------------------------------------------------- Markdown


def as_markdown(parser: Parser) -> str:
    """Format the manual as a page of the documentation."""
    lines = [
        "# Command reference",
        "",
        "This page is generated by `raftkv manual --format markdown`. `raftkv help SUBCOMMAND` prints the",
        "same information. In a checkout, `./cluster.sh` takes the place of `raftkv` for every subcommand on",
        "this page. `./cluster.sh test` runs raftkv's own tests. `chaos run` also takes",
        "[Maelstrom's flags](../lab/maelstrom.md#aliases).",
        *("", "| purpose | subcommands |", "|---|---|"),
    ]
    for group in GROUPS:
        lines.append(f"| {group.title} | {', '.join(f'[{name}](#raftkv-{name})' for name in group.names)} |")
    lines += ["", f"Exit codes: {EXIT_CODES}", "", _escape_markdown(ENVIRONMENT)]
    lines += ["", "## Shared options", "", _escape_markdown(SHARED_OPTIONS)]
    lines += _markdown_arguments(_shared_options(parser))
    for section in sections(parser):
        lines += ["", f"##{'#' * section.depth} {section.name}", "", f"`{section.usage}`", ""]
        lines += [_escape_markdown(section.text), *_markdown_arguments(section.arguments)]
    return "\n".join([*lines, ""])


def _markdown_arguments(arguments: tuple[Argument, ...]) -> Iterator[str]:
    if arguments:
        yield from ("", "| argument | meaning |", "|---|---|")
    for argument in arguments:
        syntax = argument.syntax.replace("|", r"\|")
        yield f"| `{syntax}` | {_escape_markdown(argument.text)} |"


def _escape_markdown(text: str) -> str:
    for character in "\\*|":
        text = text.replace(character, f"\\{character}")
    return text.replace("<", "&lt;")


# ---------------------------------------------------------------- man page


def as_man(parser: Parser) -> str:
    """Format the manual with the macros of ``man(7)``."""
    lines = [
        f'.TH RAFTKV 1 "" "raftkv {__version__}" "User Commands"',
        *(".SH NAME", "raftkv \\- " + _escape_roff(DESCRIPTION).rstrip(".")),
        *(".SH SYNOPSIS", ".B " + _escape_roff(USAGE)),
        *(".SH DESCRIPTION", "raftkv runs and administers clusters, and reads and writes their keys."),
        "Every subcommand prints its own help with \\-\\-help.",
        *(".SH SHARED OPTIONS", _escape_roff(SHARED_OPTIONS), *_man_arguments(_shared_options(parser))),
        ".SH SUBCOMMANDS",
    ]
    for section in sections(parser):
        lines += [f".SS {_escape_roff(section.usage)}", _man_paragraphs(section.text)]
        lines += _man_arguments(section.arguments)
    lines += [".SH EXIT STATUS", _man_paragraphs(EXIT_CODES)]
    lines += [".SH ENVIRONMENT", _escape_roff(ENVIRONMENT)]
    lines += [".SH SEE ALSO", "etcd(1), curl(1)"]
    return "\n".join([*lines, ""])


def _man_arguments(arguments: tuple[Argument, ...]) -> Iterator[str]:
    for argument in arguments:
        yield from (".TP", f".B {_escape_roff(argument.syntax)}", _escape_roff(argument.text))


def _man_paragraphs(text: str) -> str:
    return "\n.PP\n".join(_escape_roff(" ".join(part.split())) for part in text.split("\n\n"))


def _escape_roff(text: str) -> str:
    text = text.replace("\\", "\\e").replace("-", "\\-")
    return f"\\&{text}" if text.startswith((".", "'")) else text


FORMATS: Mapping[str, Callable[[Parser], str]] = {"text": as_text, "markdown": as_markdown, "man": as_man}
"""The values of ``--format``."""
