"""The tree of subcommands, read from the parser, for completion and the manual."""

import argparse
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raftkv.cli.words import CLIENT_OPTIONS, Parser


class Verb(NamedTuple):
    """A subcommand and its parser. ``path`` holds its names, and is ``()`` for ``raftkv`` itself."""

    path: tuple[str, ...]
    parser: Parser

    @property
    def text(self) -> str:
        """The subcommand's description."""
        return self.parser.description or ""

    @property
    def options(self) -> list[argparse.Action]:
        """Return the options, without --help."""
        return [argument for argument in self.parser.arguments() if argument.option_strings]

    @property
    def others(self) -> list[argparse.Action]:
        """Return the positional arguments."""
        return [argument for argument in self.parser.arguments() if not argument.option_strings]

    @property
    def is_client(self) -> bool:
        """Whether the subcommand takes the client options."""
        return {option.dest for option in self.options} >= CLIENT_OPTIONS


def walk(parser: Parser, path: tuple[str, ...] = ()) -> Iterator[Verb]:
    """Yield the command and all subcommands below it, depth first."""
    yield Verb(path, parser)
    for name, inner in parser.verbs().items():
        yield from walk(inner, (*path, name))


def verb_at(parser: Parser, words: Sequence[str]) -> Verb:
    """Return the innermost subcommand that a partial command line names."""
    path: tuple[str, ...] = ()
    for word in words:
        if inner := parser.verbs().get(word):
            parser, path = inner, (*path, word)
    return Verb(path, parser)


def candidates(verb: Verb, previous: str) -> list[str]:
    """Return the completions after the word ``previous``: an option's choices, or subcommands and options."""
    for option in verb.options:
        if previous in option.option_strings and option.nargs is None:
            return [str(choice) for choice in option.choices or ()]
    fixed = [str(choice) for word in verb.others for choice in word.choices or ()]
    names = [name for option in verb.options for name in option.option_strings if name.startswith("--")]
    return [*verb.parser.verbs(), *fixed, *names, "--help"]
