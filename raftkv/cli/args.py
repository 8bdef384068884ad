"""Building blocks for the parsers: argparse extensions, argument types and shared options."""

import argparse
import os
import sys
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import cache
from itertools import islice, takewhile
from typing import Any, NoReturn
lazy import json
lazy from difflib import get_close_matches

from raftkv.cli.exits import Exit
from raftkv.errors import ConfigError
from raftkv.text.durations import parse_duration, whole_duration
from raftkv.text.switches import parse_switch

LEADER = "leader"
"""The word that stands for the current leader wherever a running member is named."""

OUTPUT_FORMATS = ("simple", "json", "table", "fields")
"""The values of ``--write-out``."""

MAX_DURATION_SECONDS = 1e9
"""A longer duration is refused."""

_SYNONYMS = {
    "set": ("put",),
    "start": ("up", "restart NAME"),
    "ls": ("list", 'get --prefix "" --keys-only', "ps"),
    "rm": ("del", "remove"),
    "backup": ("snapshot save FILE",),
    "restore": ("up --restore FILE", "snapshot restore FILE"),
}
"""Subcommands of other programs, and raftkv's command lines for what they can mean."""


type Handler = Callable[[argparse.Namespace], int]
"""A function that runs a subcommand, and returns its exit code."""

type GetHandler = Callable[[], Handler]
"""A function that returns a handler, as in ``lambda: keys.put``.

With a ``lazy import`` of ``keys``, that module is loaded only when its subcommand runs.
"""


# ---------------------------------------------------------------- parsers


class HelpFormatter(argparse.HelpFormatter):
    """Help formatter that abbreviates the client options in a usage line.

    It also caches the terminal width, because argparse creates a formatter for every argument.
    """

    def __init__(self, prog: str, width: int | None = None) -> None:
        super().__init__(prog, width=width or _terminal_width())

    def add_usage(
        self, usage: str | None, actions: Iterable[argparse.Action], groups: Any, prefix: str | None = None
    ) -> None:
        """Add the usage line, with ``[client options]`` in place of the full list."""
        shown = list(actions)
        if {action.dest for action in shown} >= CLIENT_OPTIONS:
            shown = [action for action in shown if action.dest not in CLIENT_OPTIONS]
            shown.append(argparse.Action(["client options"], "client_options", nargs=0))
        super().add_usage(usage, shown, groups, prefix)


@cache
def _terminal_width() -> int:
    try:
        columns = int(os.environ.get("COLUMNS", "0")) or os.get_terminal_size(1).columns
    except OSError, ValueError:  # not a terminal, or COLUMNS is not a number
        columns = 0
    return (columns or 80) - 2


class Parser(argparse.ArgumentParser):
    """Argument parser that follows etcdctl's conventions and suggests corrections for mistyped words.

    With ``intermixed``, options may come before, between and after the positional arguments. With
    ``takes_program``, the words after ``--`` are a command to run, stored as ``program``. ``overview``
    replaces the generated help. ``overrides`` holds functions that build the parsers of subcommands that take
    the place of the first positional argument, as ``check`` does in ``raftkv history check``. With
    ``single_dash``, ``-name`` means ``--name``, as in Go programs. With ``is_group``, a subcommand's options
    may come before its name, as in ``endpoint --cluster status``. ``add_hidden`` adds options that the help
    leaves out; it runs only if this parser is used, so that many of them do not slow down other subcommands.
    """

    def __init__(
        self,
        *args: Any,
        intermixed: bool = False,
        takes_program: bool = False,
        single_dash: bool = False,
        is_group: bool = False,
        overview: str = "",
        add_hidden: Callable[[Parser], None] | None = None,
        **options: Any,
    ) -> None:
        super().__init__(*args, **{"allow_abbrev": False, "formatter_class": HelpFormatter, **options})
        self.overrides: dict[str, Callable[[], Parser]] = {}
        self._intermixed = intermixed
        self._takes_program = takes_program
        self._single_dash = single_dash
        self._is_group = is_group
        self._overview = overview
        self._add_hidden = add_hidden
        self._words: list[str] = []

    def subcommands(self) -> dict[str, Parser]:
        """Return the parsers of the direct subcommands, by name."""
        return {name: build() for name, build in self.overrides.items()} | self._subparsers_by_name()

    def _subcommand_names(self) -> list[str]:
        """Return the names of the direct subcommands, without building the parsers of ``overrides``."""
        return [*self.overrides, *self._subparsers_by_name()]

    def _subparsers_by_name(self) -> dict[str, Parser]:
        parsers: dict[str, Parser] = {}
        for action in self._actions:
            if action.nargs == argparse.PARSER and isinstance(action.choices, dict):
                parsers |= action.choices
        return parsers

    def arguments(self) -> list[argparse.Action]:
        """Return this parser's own options and positional arguments, except --help."""
        return [
            action for action in self._actions if action.nargs != argparse.PARSER and action.dest != "help"
        ]

    def format_help(self, formatter: argparse.HelpFormatter | None = None) -> str:
        """Return the overview if there is one, or else argparse's help."""
        return self._overview or super().format_help(formatter)

    def reject_subcommand(self, name: str) -> NoReturn:
        """Report an unknown subcommand as a usage error, and suggest the closest known one."""
        names = self._subcommand_names()
        meant = [line for line in _SYNONYMS.get(name.lower(), ()) if line.split()[0] in names]
        if meant := meant or _closest(name, names):
            hint = f"did you mean {' or '.join(map(repr, meant))}?"
        elif self._overview:
            hint = f"`{self.prog} help` lists them all"
        else:
            hint = f"choose from {', '.join(names)}" if names else f"{self.prog} has none"
        # The value of a mistyped flag looks like a subcommand.
        earlier = takewhile(lambda word: word != name, self._words)
        self.fail(self._unknown_flag(earlier) or f"unknown subcommand {name!r}; {hint}")

    def error(self, message: str) -> NoReturn:
        """Report a usage error. If a flag is mistyped, report that instead, because it causes the others."""
        # In these cases, a word that looks like an unknown flag may be a value, or a subcommand's flag.
        is_clear = message.endswith(("expected one argument", "required: SUBCOMMAND"))
        self.fail(message if is_clear else self._unknown_flag(self._words) or message)

    def fail(self, message: str) -> NoReturn:
        """Print the usage and the message, and exit with ``Exit.USAGE``."""
        super().error(message)

    def _unknown_flag(self, words: Iterable[str]) -> str:
        """Return the error for the first long flag that this parser lacks, or ""."""
        known = self._option_string_actions
        ends = {"--", *self._subcommand_names()}  # later flags are not this parser's
        for word in takewhile(lambda word: word not in ends, words):
            flag = word.partition("=")[0]
            if flag.startswith("--") and " " not in flag and not {word, flag} & known.keys():
                closest = _closest(flag[2:], [name[2:] for name in known if name.startswith("--")])
                hint = f"; did you mean '--{closest[0]}'?" if closest else ""
                return f"unrecognized arguments: {flag}{hint}"
        return ""

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse like argparse, after applying ``overrides``, ``takes_program`` and ``intermixed``.

        Unknown words are an error here already, so that it comes with the subcommand's own usage.
        """
        words = list(sys.argv[1:] if args is None else args)
        lacks_subcommand = not words and self._subcommand_names() and not self.get_default("get_handler")
        if lacks_subcommand and type(self) is Parser:  # the subclasses report it as any other usage error
            self.print_help()
            self.exit(Exit.USAGE)
        if words and words[0] in self.overrides:
            return self.overrides[words[0]]().parse_known_args(words[1:], namespace)
        if self._add_hidden:
            self._add_hidden(self)
            self._add_hidden = None
        if self._takes_program:
            namespace = argparse.Namespace() if namespace is None else namespace
            split = words.index("--") if "--" in words else len(words)
            words, namespace.program = words[:split], words[split + 1 :]
        if self._single_dash:
            known = self._option_string_actions
            words = [f"-{word}" if f"-{word.partition('=')[0]}" in known else word for word in words]
        if self._is_group:
            words = self._subcommand_first(words)
        words = self._with_values_as_in_go(words)
        self._words = words
        ordered = self._options_first(words) if self._intermixed else words
        namespace, unknown = super().parse_known_args(ordered, namespace)
        # In `history chek FILE` the typo is a valid key, so only the leftover words reveal it.
        if unknown and self.overrides and _closest(words[0], self.overrides):
            self.reject_subcommand(words[0])
        if unknown:
            may_be_value = self._intermixed and unknown[0].startswith("-") and "--" not in words
            hint = "; write -- before a key or value that begins with a dash" if may_be_value else ""
            self.error(f"unrecognized arguments: {' '.join(unknown)}{hint}")
        return namespace, unknown

    def _get_values(self, action: argparse.Action, arg_strings: list[str]) -> Any:
        # An empty value usually comes from an unset variable, and must not select the default in silence.
        is_checked = action.option_strings or action.metavar in ("DIR", "FILE")
        if "" in arg_strings and is_checked and action.type is not may_be_empty:
            raise argparse.ArgumentError(action, "the value is empty; is a shell variable not set?")
        return super()._get_values(action, arg_strings)

    def _check_value(self, action: argparse.Action, value: Any) -> None:
        # argparse has no public hook for an invalid choice, and its message lists every subcommand.
        if action.nargs == argparse.PARSER and value not in self.subcommands():
            self.reject_subcommand(value)
        super()._check_value(action, value)

    def _subcommand_first(self, words: list[str]) -> list[str]:
        """Move the name of the subcommand before any of its options."""
        subcommands = self.subcommands()
        index = after_options(words, (one for parser in subcommands.values() for one in parser.arguments()))
        if index < len(words) and words[index] in subcommands:
            return [words[index], *words[:index], *words[index + 1 :]]
        return words

    def _with_values_as_in_go(self, words: list[str]) -> list[str]:
        """Rewrite what Go takes and argparse does not: ``--password -Xk3q``, and ``--prefix=False``.

        A value that is itself an option of this parser needs ``=``, because more likely one was forgotten.
        """
        known, ends = self._option_string_actions, {"--", *self._subcommand_names()}
        done, rest = [], list(words)
        while rest and rest[0] not in ends:
            word = rest.pop(0)
            flag, equals, text = word.partition("=")
            action = known.get(flag)
            if action is None:
                done.append(word)
            elif equals and action.nargs == 0 and action.dest not in ("help", "version"):
                done.append(self._switch_option(action, flag, text))
            elif equals or action.nargs is not None or not rest:
                done.append(word)
            elif rest[0] != "--" and rest[0].partition("=")[0] not in known:
                value = rest.pop(0)
                done += [f"{flag}={value}"] if value.startswith("-") else [flag, value]
            else:
                done.append(word)
        return [*done, *rest]

    def _switch_option(self, action: argparse.Action, flag: str, text: str) -> str:
        """Return the option for a switch with a value. ``--prefix=false`` becomes an option of its own."""
        if (is_on := parse_switch(text)) is None:
            self.fail(f"{flag}={text}: write {flag}, {flag}=true or {flag}=false")
        if is_on:
            return flag
        if isinstance(action, argparse.BooleanOptionalAction):
            return next(other for other in action.option_strings if other != flag)
        if (option := f"{flag}=false") not in self._option_string_actions:
            hidden: dict[str, Any] = {"default": argparse.SUPPRESS, "help": argparse.SUPPRESS}
            self.add_argument(option, dest=action.dest, action="store_false", **hidden)
        return option

    def _options_first(self, words: Iterable[str]) -> list[str]:
        """Move options to the front. Otherwise argparse finds no value in ``put KEY --prev-kv VALUE``."""
        options: list[str] = []
        positionals: list[str] = []
        rest = iter(words)
        for word in rest:
            if word == "--":
                positionals += rest
            elif not word.startswith("-") or word == "-" or word[1].isdigit():
                positionals.append(word)
            else:
                options.append(word)
                action = self._option_string_actions.get(word)
                if action is not None and action.nargs is None:
                    options += islice(rest, 1)
        return [*options, "--", *positionals] if positionals else options


def after_options(words: Sequence[str], actions: Iterable[argparse.Action]) -> int:
    """Return the index of the first word that is neither an option nor the value of one of ``actions``."""
    with_value = {flag for action in actions if action.nargs is None for flag in action.option_strings}
    index = 0
    while index < len(words) and words[index].startswith("-"):
        index += 2 if words[index] in with_value else 1
    return index


def _closest(word: str, names: Collection[str]) -> list[str]:
    """Return the name that is most similar to a mistyped word, as a list of one; or [] if none is close."""
    word = word.lower()
    # A longer or shorter form of a name is the likelier mistake: delete means del, not elect.
    same_start = [name for name in names if name.startswith(word) or word.startswith(name)]
    return get_close_matches(word, same_start, n=1) or get_close_matches(word, names, n=1)


class JsonParser(Parser):
    """Parser that prints usage errors as JSON, for command lines that request JSON output."""

    def fail(self, message: str) -> NoReturn:
        """Print the error as a JSON object on stdout, and exit with ``Exit.USAGE``."""
        advice = f"see {self.prog} --help"
        report = {"error": message, "kind": "UsageError", "code": int(Exit.USAGE), "advice": advice}
        print(json.dumps(report, ensure_ascii=False))
        raise SystemExit(Exit.USAGE)


class LineParser(Parser):
    """Parser for a line that ``txn`` or ``watch -i`` reads from stdin."""

    def fail(self, message: str) -> NoReturn:
        """Raise ConfigError instead of exiting."""
        raise ConfigError(message)


def parent(*names: str, **options: Any) -> argparse.ArgumentParser:
    """Return a parent parser with one argument, for several subcommands to share."""
    parser = argparse.ArgumentParser(add_help=False, formatter_class=HelpFormatter)
    parser.add_argument(*names, **options)
    return parser


def subcommand(
    subparsers: Any,
    name: str,
    summary: str,
    get_handler: GetHandler,
    *parents: argparse.ArgumentParser,
    **options: Any,
) -> Any:
    """Add a subcommand, and return its parser."""
    parser = subparsers.add_parser(
        name, help=summary, description=sentence(summary), parents=list(parents), **options
    )
    parser.set_defaults(get_handler=get_handler)
    return parser


def client_subcommand(
    subparsers: Any,
    name: str,
    summary: str,
    get_handler: GetHandler,
    *parents: argparse.ArgumentParser,
    **options: Any,
) -> Any:
    """Add a subcommand that takes the client options, in any position, and return its parser."""
    parser = subcommand(subparsers, name, summary, get_handler, *parents, _CLIENT, intermixed=True, **options)
    parser.set_defaults(is_client=True)
    return parser


def nested(subparsers: Any, name: str, summary: str, details: str = "") -> Any:
    """Add a subcommand that only contains other subcommands, and return the subparsers to add those to."""
    description = f"{sentence(summary)} {details}".strip()
    parser = subparsers.add_parser(name, help=summary, description=description, is_group=True)
    return parser.add_subparsers(title="subcommands", metavar="SUBCOMMAND", required=True)


def sentence(text: str) -> str:
    """Capitalize a phrase and end it with a full stop."""
    return f"{text[:1].upper()}{text[1:].rstrip('.')}."


# ---------------------------------------------------------------- argument types


class Default(str):
    """A flag's default that can be told from the same text on the command line."""

    __slots__ = ()


class DefaultNumber(float):
    """The same for a number."""


def positive(text: str) -> int:
    """Parse a positive integer. This is an argument type for argparse."""
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number above 0")
    return int(text)


def non_negative(text: str) -> int:
    """Parse an integer that is 0 or more. This is an argument type for argparse."""
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number, 0 or more")
    return int(text)


def true_or_false(text: str) -> str:
    """Return "true" or "false" for any of Go's spellings. This is an argument type for argparse."""
    if (is_on := parse_switch(text)) is None:
        raise argparse.ArgumentTypeError(f"{text!r} is neither true nor false")
    return "true" if is_on else "false"


def local_member(text: str) -> str:
    """Accept any name. This argument type only tells the completion to offer the local cluster's members."""
    return text


def may_be_empty(text: str) -> str:
    """Accept any text. The parser refuses an empty value, unless an option has this argument type."""
    return text


def whole_seconds(text: str) -> int:
    """Parse a TTL into whole seconds. This is an argument type for argparse."""
    seconds = int(text) if text.isdecimal() else whole_duration(text)
    if not seconds:
        raise argparse.ArgumentTypeError(f"{text}: use whole seconds above 0, such as 60, 60s, 2min or 1m30s")
    return seconds


def parse_seconds(
    text: str, option: str = "--time", *, allow_zero: bool = False, example: str = "60s"
) -> float:
    """Parse a duration into seconds; a bare number is seconds. A ConfigError names ``option``."""
    seconds = parse_duration(text)
    if seconds is None or seconds >= MAX_DURATION_SECONDS or not (seconds or allow_zero):
        raise ConfigError(f"{option} {text}: use a duration such as {example}, 2min or 1m30s")
    return seconds


# ---------------------------------------------------------------- shared options

_CLIENT_OPTIONS: dict[str, dict[str, Any]] = {
    "--endpoints --endpoint": {
        "dest": "endpoint",
        "action": "append",
        "metavar": "URL,...",
        "help": "client URLs of members, or names such as n2 or leader in the local cluster "
        "(default: the local cluster's members, else http://127.0.0.1:2379)",
    },
    "--command-timeout": {"metavar": "DURATION", "help": "timeout for a request (default: 5s)"},
    "--dial-timeout": {"metavar": "DURATION", "help": "timeout for connecting to a member (default: 2s)"},
    "--user": {
        "metavar": "NAME",
        "help": "user to authenticate as; NAME:PASSWORD also works, but is visible in ps",
    },
    "--password": {
        "metavar": "PASSWORD",
        "help": "password for --user; visible in ps (default: $RAFTKV_PASSWORD, else a prompt)",
    },
    "--auth-jwt-token": {
        "metavar": "TOKEN",
        "help": "token to authenticate with instead of --user; visible in ps",
    },
    "--cacert": {"metavar": "FILE", "help": "CA certificates used to verify members at https:// URLs"},
    "--cert": {"metavar": "FILE", "help": "client certificate to present to members"},
    "--key": {"dest": "cert_key", "metavar": "FILE", "help": "private key for --cert"},
    "--insecure-skip-tls-verify": {"action": "store_true", "help": "do not verify members' certificates"},
    # Go's booleans take a value only after "=", so each value is an option of its own.
    "--insecure-transport=false": {
        "dest": "secure_transport",
        "action": "store_true",
        "help": "use TLS for endpoints without a scheme, also without --cacert",
    },
    "--insecure-transport --insecure-transport=true": {
        "dest": "insecure_transport",
        "action": "store_true",
        "help": argparse.SUPPRESS,
    },
    "--keepalive-time": {
        "metavar": "DURATION",
        "help": "idle time before a watch or lock probes its connection",
    },
    "--keepalive-timeout": {"metavar": "DURATION", "help": "time to wait for the reply to that probe"},
    "--max-request-bytes": {
        "dest": "max_send_bytes",
        "type": non_negative,
        "metavar": "N",
        "help": "refuse to send a request with more than N bytes of JSON",
    },
    "--max-recv-bytes": {
        "type": non_negative,
        "metavar": "N",
        "help": "refuse a response, other than a stream, with more than N bytes of JSON",
    },
    "--discovery-srv --discovery-srv-name": {"dest": "discovery", "help": argparse.SUPPRESS},
    "--insecure-discovery --insecure-discovery=true --insecure-discovery=false": {
        "dest": "insecure_discovery",
        "action": "store_true",
        "help": argparse.SUPPRESS,
    },
    "-w --write-out": {"choices": OUTPUT_FORMATS, "help": "output format (default: simple)"},
    "--hex": {"action": "store_true", "help": "print keys and values as hexadecimal escapes"},
    "--debug": {"action": "store_true", "help": "print each request on stderr as a curl command"},
    "--json": {"action": "store_true", "help": "print results and errors as JSON"},
    "--data": {
        "metavar": "DIR",
        "help": "directory of the local cluster (default: $RAFTKV_DATA, else the nearest .raftkv)",
    },
}

CLIENT_OPTIONS = frozenset(
    options.get("dest", names.split()[-1].removeprefix("--").replace("-", "_"))
    for names, options in _CLIENT_OPTIONS.items()
)
"""The attributes in which the parser stores the client options."""

CLIENT_VARIABLES = frozenset(
    {
        *("RAFTKV_ENDPOINTS", "RAFTKV_COMMAND_TIMEOUT", "RAFTKV_DIAL_TIMEOUT", "RAFTKV_WRITE_OUT"),
        *("RAFTKV_USER", "RAFTKV_PASSWORD", "RAFTKV_AUTH_JWT_TOKEN"),
        *("RAFTKV_KEEPALIVE_TIME", "RAFTKV_KEEPALIVE_TIMEOUT", "RAFTKV_INSECURE_TRANSPORT"),
        *("RAFTKV_CACERT", "RAFTKV_CERT", "RAFTKV_KEY", "RAFTKV_INSECURE_SKIP_TLS_VERIFY"),
        *("RAFTKV_HEX", "RAFTKV_DEBUG", "RAFTKV_WATCH_KEY", "RAFTKV_WATCH_RANGE_END"),
    }
)
"""The environment variables that client subcommands read."""

CLIENT_OPTIONS_NOTE = (
    "These may also come before the subcommand. Each except --json and --max-* can be set in the "
    "environment: --dial-timeout is RAFTKV_DIAL_TIMEOUT. A flag overrides its variable."
)


SERVE_PREFIX = "serve --"
"""Prefix of the attributes that hold the flags of ``serve``, before each flag's name."""


def serve_flags(arguments: argparse.Namespace) -> dict[str, str]:
    """Return the flags of ``serve`` that ``up`` or ``restart`` was given, by their main names."""
    return {
        name.removeprefix(SERVE_PREFIX): "false" if value is False else value
        for name, value in vars(arguments).items()
        if name.startswith(SERVE_PREFIX)
    }


def add_client_options(parser: argparse.ArgumentParser, *, with_defaults: bool) -> None:
    """Add the client options to a parser.

    As in etcdctl they are accepted before and after the subcommand, so both parsers have them. Only the
    top-level parser sets defaults; a subcommand's defaults would overwrite what was given before it.
    A switch that is not given is None, so that its variable can decide.
    """
    group = parser.add_argument_group("client options", CLIENT_OPTIONS_NOTE)
    for names, options in _CLIENT_OPTIONS.items():
        group.add_argument(*names.split(), default=None if with_defaults else argparse.SUPPRESS, **options)


def client_option_words(arguments: argparse.Namespace) -> list[str]:
    """Return command-line words that repeat the client options in ``arguments``."""
    words = []
    for names, options in _CLIENT_OPTIONS.items():
        name = names.split()[-1]
        dest = options.get("dest", name.removeprefix("--").replace("-", "_"))
        value = getattr(arguments, dest)
        if value is True:
            words.append(name)
        elif value is False:
            words.append(f"{name}=false")
        elif value:
            words += [f"{name}={one}" for one in (value if isinstance(value, list) else [value])]
    return words


_CLIENT = argparse.ArgumentParser(add_help=False, formatter_class=HelpFormatter)
add_client_options(_CLIENT, with_defaults=False)

JSON, DATA, USER, PASSWORD = (
    parent(name, default=argparse.SUPPRESS, **_CLIENT_OPTIONS[name])
    for name in ("--json", "--data", "--user", "--password")
)
MEMBER_NAME = parent(
    "name", type=local_member, metavar="NAME", help="a member of the local cluster: n1, n2, ..., or leader"
)
