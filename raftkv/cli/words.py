"""What the parsers of all verbs share: how words are read, and arguments that several verbs take."""

import argparse
import os
import sys
from collections.abc import Callable, Iterable
from functools import cache
from importlib import import_module
from itertools import islice
from typing import Any, NoReturn

from raftkv.cli.exits import Exit

Run = Callable[[argparse.Namespace], int]


class Later:
    """Runs a function of a module of this package, "MODULE.FUNCTION", that is only imported then.

    So a command starts without what only other verbs need. ``action``: what it gets before the arguments.
    """

    def __init__(self, place: str, action: str = "") -> None:
        self._place = place
        self._action = action

    def find(self) -> Callable[..., int]:
        """Import the module and return the function."""
        module, _, name = self._place.rpartition(".")
        found: Callable[..., int] = getattr(import_module(f"raftkv.cli.{module}"), name)
        return found

    def __call__(self, arguments: argparse.Namespace) -> int:
        """Run it."""
        run = self.find()
        return run(self._action, arguments) if self._action else run(arguments)


FORMS = ("simple", "json", "table", "fields")
"""How answers can look."""


class Lines(argparse.RawDescriptionHelpFormatter):
    """Shapes a help. argparse makes one for each argument, and would ask for the width each time."""

    def __init__(self, prog: str, width: int | None = None) -> None:
        super().__init__(prog, width=width or _width())


@cache
def _width() -> int:
    try:
        columns = int(os.environ.get("COLUMNS", "0")) or os.get_terminal_size(1).columns
    except (OSError, ValueError):  # no terminal, or no number
        columns = 0
    return (columns or 80) - 2


class Parser(argparse.ArgumentParser):
    """A parser as etcdctl's users know it: options may stand before, between and behind the other words.

    ``inner`` are verbs that stand where otherwise a word of this one does, as ``check`` in
    ``raftkv history check``. With ``runs`` what follows ``--`` is a command to run, ``arguments.program``.
    """

    def __init__(self, *names: Any, mixed: bool = False, runs: bool = False, **options: Any) -> None:
        super().__init__(*names, **{"allow_abbrev": False, "formatter_class": Lines, **options})
        self.inner: dict[str, Parser] = {}
        self._mixed = mixed
        self._runs = runs

    def verbs(self) -> dict[str, "Parser"]:
        """Return the parsers of this verb's own verbs, by their names."""
        found = dict(self.inner)
        for action in self._actions:
            if action.nargs == argparse.PARSER and isinstance(action.choices, dict):
                found |= action.choices
        return found

    def arguments(self) -> list[argparse.Action]:
        """Return what this verb takes itself, options and other words; not --help."""
        return [
            action for action in self._actions if action.nargs != argparse.PARSER and action.dest != "help"
        ]

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """See argparse."""
        words = list(sys.argv[1:] if args is None else args)
        if words and words[0] in self.inner:
            return self.inner[words[0]].parse_known_args(words[1:], namespace)
        if self._runs:
            namespace = argparse.Namespace() if namespace is None else namespace
            place = words.index("--") if "--" in words else len(words)
            words, namespace.program = words[:place], words[place + 1 :]
        return super().parse_known_args(self._options_first(words) if self._mixed else words, namespace)

    def _options_first(self, words: Iterable[str]) -> list[str]:
        """Sort the words: argparse takes ``put KEY --prev-kv VALUE`` for a put without a value."""
        options: list[str] = []
        others: list[str] = []
        rest = iter(words)
        for word in rest:
            if word == "--":
                others += rest
            elif not word.startswith("-") or word == "-" or word[1].isdigit():
                others.append(word)
            else:
                options.append(word)
                action = self._option_string_actions.get(word)
                if action is not None and action.nargs is None:
                    options += islice(rest, 1)
        return [*options, "--", *others] if others else options


class JsonParser(Parser):
    """The same for who asked for JSON: what is wrong with the words is told as JSON too."""

    def error(self, message: str) -> NoReturn:
        """See argparse."""
        import json

        advice = f"see {self.prog} --help"
        told = {"error": message, "kind": "UsageError", "code": int(Exit.USAGE), "advice": advice}
        print(json.dumps(told, ensure_ascii=False))
        raise SystemExit(Exit.USAGE)


def parent(*names: str, **options: Any) -> argparse.ArgumentParser:
    """Return a parser with one argument, to be a parent of those that take it."""
    made = argparse.ArgumentParser(add_help=False, formatter_class=Lines)
    made.add_argument(*names, **options)
    return made


def verb(
    verbs: Any, name: str, text: str, run: Run, *parents: argparse.ArgumentParser, **options: Any
) -> Any:
    """Add a verb that ``run`` carries out, and return its parser."""
    description = text[0].upper() + text[1:] + "."
    made = verbs.add_parser(name, help=text, description=description, parents=list(parents), **options)
    made.set_defaults(run=run)
    return made


def group(verbs: Any, name: str, text: str, description: str) -> Any:
    """Add a verb that has verbs of its own, and return where these are added."""
    made = verbs.add_parser(name, help=text, description=description)
    return made.add_subparsers(title="verbs", metavar="VERB", required=True)


def positive(text: str) -> int:
    """Read a number above 0."""
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number above 0")
    return int(text)


_USER: dict[str, Any] = {
    "metavar": "NAME",
    "help": "for whom all is asked; NAME:PASSWORD works too, but shows the password to all who call ps",
}
_PASSWORD: dict[str, Any] = {
    "metavar": "TEXT",
    "help": "of that user, which ps shows too; without it $RAFTKV_PASSWORD counts, or it is asked for",
}
_COMMON: tuple[tuple[tuple[str, ...], dict[str, Any]], ...] = (
    (
        ("--endpoints", "--endpoint"),
        {
            "dest": "endpoint",
            "action": "append",
            "metavar": "URL,..",
            "help": "members' client URLs (default: the local cluster's, else http://127.0.0.1:2379)",
        },
    ),
    (("--command-timeout",), {"metavar": "T", "help": "how long a command may take (default: 5s)"}),
    (("--user",), _USER),
    (("--password",), _PASSWORD),
    (("--cacert",), {"metavar": "FILE", "help": "whose certificates members have to show at https://"}),
    (("--cert",), {"metavar": "FILE", "help": "certificate to be shown there"}),
    (("--key",), {"dest": "cert_key", "metavar": "FILE", "help": "its private key"}),
    (
        ("--insecure-skip-tls-verify",),
        {"action": "store_true", "help": "take whoever answers there for a member"},
    ),
    (("--dial-timeout",), {"metavar": "T", "help": "how long a connection may take (default: 2s)"}),
    (
        ("-w", "--write-out"),
        {"choices": FORMS, "help": "how answers look: simple, json, table, fields (default: simple)"},
    ),
    (("--hex",), {"action": "store_true", "help": "print keys and values as hexadecimal numbers"}),
    (("--debug",), {"action": "store_true", "help": "print each request as a curl command, on stderr"}),
)
_JSON: dict[str, Any] = {"action": "store_true", "help": "print JSON, errors too"}
_DATA: dict[str, Any] = {
    "metavar": "DIR",
    "help": "the cluster's folder (default: $RAFTKV_DATA, else .raftkv in the current folder)",
}


def add_common(parser: argparse.ArgumentParser, *, absent: bool) -> None:
    """Add what every verb of a client takes. ``absent``: what is not given leaves no trace.

    So it can be given before the verb as well, as to etcdctl: the whole command has these arguments too.
    """
    common = parser.add_argument_group("options of clients", "each also as $RAFTKV_..., if no flag says more")
    for names, options in (*_COMMON, (("--json",), _JSON), (("--data",), _DATA)):
        zero = False if "action" in options and options["action"] == "store_true" else None
        common.add_argument(*names, default=argparse.SUPPRESS if absent else zero, **options)


CLIENT_VARIABLES = frozenset(
    {
        *("RAFTKV_ENDPOINTS", "RAFTKV_COMMAND_TIMEOUT", "RAFTKV_DIAL_TIMEOUT", "RAFTKV_WRITE_OUT"),
        *("RAFTKV_USER", "RAFTKV_PASSWORD"),
        *("RAFTKV_CACERT", "RAFTKV_CERT", "RAFTKV_KEY", "RAFTKV_INSECURE_SKIP_TLS_VERIFY"),
        *("RAFTKV_HEX", "RAFTKV_DEBUG", "RAFTKV_WATCH_KEY", "RAFTKV_WATCH_RANGE_END"),
    }
)
"""What clients read from the environment."""

CLIENT_OPTIONS = frozenset(
    {
        "endpoint",
        "command_timeout",
        "dial_timeout",
        "write_out",
        "hex",
        "debug",
        "json",
        "data",
        "user",
        "password",
        "cacert",
        "cert",
        "cert_key",
        "insecure_skip_tls_verify",
    }
)
"""Where ``add_common`` puts what is given."""


def _client() -> argparse.ArgumentParser:
    made = argparse.ArgumentParser(add_help=False, formatter_class=Lines)
    add_common(made, absent=True)
    return made


CLIENT = _client()
JSON = parent("--json", default=argparse.SUPPRESS, **_JSON)
DATA = parent("--data", default=argparse.SUPPRESS, **_DATA)
USER = parent("--user", default=argparse.SUPPRESS, **_USER)
PASSWORD = parent("--password", default=argparse.SUPPRESS, **_PASSWORD)
NAME = parent("name", metavar="NAME", help="a member's name: n1, n2, ...")
