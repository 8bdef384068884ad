"""``raftkv-etcd``: a member that is started as etcd is, so that it can replace the ``etcd`` program.

The command line follows Go's ``flag`` package, which argparse cannot imitate: one or two dashes, and a
boolean flag takes a value only after ``=``.
"""

import os
import sys
import textwrap
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, redirect_stderr
lazy from difflib import get_close_matches

from raftkv.cli.admin.etcd_flags import ALL_FLAGS, ETCD_FLAGS, NOTICE, REFUSED, TABLE, Warn, flags_in
from raftkv.cli.admin.flags import FLAGS, given_twice
from raftkv.cli.admin.serve import run_member, serving, warn, with_config_file
from raftkv.cli.exits import Exit
from raftkv.cli.output import discard_stdout, print_stderr
from raftkv.cli.version import etcd_version_text
from raftkv.errors import ConfigError, RaftKvError
from raftkv.server.logs.zap import ZapStream
from raftkv.text.switches import parse_switch

USAGE = """\
Usage:

  etcd [flags]
    Start a raftkv member, which serves etcd's v3 API. Each of etcd's flags can also be set in the
    environment: --data-dir is ETCD_DATA_DIR.

  etcd --version
    Show the version of etcd that raftkv stands in for.

  etcd -h | --help
    Show the flags.

  etcd --config-file FILE
    Read the flags from a YAML file. All other flags and variables are then ignored.
"""

DATA_DIR_SUFFIX = ".etcd"
"""As in etcd, so that a member finds and refuses etcd's data instead of starting empty beside it."""

DEFAULTS = {"log-format": "json", "allow-expired-crl": "true"}
"""etcd's defaults, where those of ``raftkv serve`` differ."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run a member until it stops. As in etcd, the exit code is 2 for a bad flag and 1 for other errors."""
    try:
        given = parse_flags(sys.argv[1:] if argv is None else argv)
    except ConfigError as error:
        print_stderr(f"{error}\n\n{USAGE}")
        return Exit.USAGE
    if "help" in given:
        print_stderr(USAGE)
        return _print(flags_help())
    if parse_switch(given.pop("version", "")):
        return _print(etcd_version_text())
    return _run(given)


def _run(given: dict[str, str]) -> int:
    notices: list[str] = []  # held back until the log's format is known
    try:
        with serving():
            given, variables = with_environment(given, os.environ, notices.append)
            given, origins = with_config_file(given, variables, notices.append)
            with _stderr_as_log(given):
                while notices:
                    warn(notices.pop(0))
                return run_member(with_defaults(given), origins)
    except KeyboardInterrupt:
        return Exit.INTERRUPTED
    except (RaftKvError, OSError) as error:
        with _stderr_as_log(given):
            for notice in notices:
                warn(notice)
            print_stderr(f"raftkv: {error}")
        return Exit.FAILED


def with_defaults(given: Mapping[str, str]) -> dict[str, str]:
    """Return the flags with etcd's defaults added. etcd's log format "json" is raftkv's "zap"."""
    flags = DEFAULTS | dict(given)
    if not flags.get("data-dir"):
        flags["data-dir"] = flags.get("name", "default") + DATA_DIR_SUFFIX
    if flags["log-format"].lower() in ("", "json", "zap"):
        flags["log-format"] = "zap"
    return flags


def _stderr_as_log(given: Mapping[str, str]) -> AbstractContextManager[object]:
    """Return a block in which nothing but JSON reaches standard error, if that is the log's format."""
    is_json = with_defaults(given)["log-format"] == "zap"
    return redirect_stderr(ZapStream(sys.stderr)) if is_json and sys.stderr else nullcontext()


def _print(text: str) -> int:
    try:
        print(text, flush=True)
    except BrokenPipeError:
        discard_stdout()
    return Exit.OK


def parse_flags(words: Sequence[str]) -> dict[str, str]:
    """Return the flags' values by their main names, or only "help" if it is requested. Raises ConfigError."""
    given: dict[str, str] = {}
    rest, switch = iter(words), ""
    for word in rest:
        if word == "--":
            if (extra := next(rest, None)) is not None:
                raise ConfigError(_not_a_flag(extra, ""))
            break
        if not word.startswith("-") or word == "-":
            raise ConfigError(_not_a_flag(word, switch))
        name, equals, value = word.removeprefix("-").removeprefix("-").partition("=")
        if name in ("h", "help"):
            return {"help": "true"}
        if name not in ALL_FLAGS:
            raise ConfigError(_undefined(name))
        flag = ALL_FLAGS[name]
        switch = name if flag.is_switch and not equals else ""
        found = value if equals else "true" if flag.is_switch else next(rest, None)
        if found is None:
            raise ConfigError(f"flag needs an argument: -{name}")
        is_repeated = name == "feature-gates" and name in given
        given[flag.name] = f"{given[name]},{found}" if is_repeated else found
    return given


def _not_a_flag(word: str, switch: str) -> str:
    if word in ("gateway", "grpc-proxy"):
        return f"raftkv has no {word}: use etcd's own in front of raftkv, or give clients the members' URLs"
    hint = f"; write --{switch}={word}" if switch and parse_switch(word) is not None else ""
    return f"'{word}' is not a valid flag{hint}"


def _undefined(name: str) -> str:
    close = get_close_matches(name, ALL_FLAGS, n=1, cutoff=0.8)
    return f"flag provided but not defined: -{name}" + (f"; did you mean --{close[0]}?" if close else "")


def with_environment(
    given: Mapping[str, str], environ: Mapping[str, str], warn: Warn = warn
) -> tuple[dict[str, str], dict[str, str]]:
    """Return the flags with those that ``ETCD_*`` variables set, and the variable of each of those.

    An empty variable is not set. Raises ConfigError if a flag is set twice, unless a file replaces them all.
    """
    names = {f"ETCD_{name.replace('-', '_').upper()}": flag.name for name, flag in ETCD_FLAGS.items()}
    del names["ETCD_VERSION"]  # installers set it to a version number
    of_serve = {flag.variable for flag in FLAGS}
    flags, origins = dict(given), dict[str, str]()
    has_file = bool(given.get("config-file") or environ.get("ETCD_CONFIG_FILE"))
    for variable in sorted(filter(environ.get, environ)):
        name = names.get(variable)
        if name is None:
            if variable in of_serve:
                warn(f"ignoring {variable}, which only `raftkv serve` reads")
            elif variable.startswith("ETCD_"):
                warn(f"ignoring unrecognized environment variable {variable}")
        elif _is_superseded(variable, name, given, environ):
            warn(f"ignoring {variable}, as etcd 3.7 does, because its flag is set in another way")
        elif name not in flags or (has_file and not flags[name]):
            flags[name], origins[name] = environ[variable], variable
        elif name in origins and not has_file:
            raise ConfigError(f"{origins[name]} and {variable} set the same flag; use one of them")
        elif not has_file:
            raise given_twice(name, variable)
    return flags, origins


def _is_superseded(variable: str, name: str, given: Mapping[str, str], environ: Mapping[str, str]) -> bool:
    """Return whether a variable has a flag's former, experimental name, and the flag is set otherwise too."""
    if not variable.startswith("ETCD_EXPERIMENTAL_") or len(ETCD_FLAGS[name].names) == 1:
        return False
    return name in given or bool(environ.get(variable.replace("EXPERIMENTAL_", "", 1)))


def flags_help() -> str:
    """Return the list of flags. Only those that work start a line, since envtest searches for them so."""
    lines = []
    defaults = DEFAULTS | {"data-dir": "${name}" + DATA_DIR_SUFFIX}
    for title, is_etcds in (("Flags of etcd:", True), ("Flags that only raftkv has:", False)):
        lines += ["", title]
        for flag in FLAGS:
            if (flag.name in ETCD_FLAGS) is is_etcds:
                default = defaults.get(flag.name, flag.default)
                shown = "" if default.startswith("(") else default
                names = ALL_FLAGS[flag.name].names
                lines += [*(f"  --{name} '{shown}'" for name in names), f"    {flag.help}"]
        if is_etcds:
            lines += ["  --feature-gates ''", "    comma-separated NAME=true or NAME=false, as in etcd 3.6"]
    for title, treatment in (("Accepted with a notice, without effect:", NOTICE), ("Refused:", REFUSED)):
        lines += ["", title]
        for row in TABLE:
            if row.treatment is treatment:
                listed = ", ".join(flag.names[-1] for flag in flags_in(row))
                unless = f" (unless {row.harmless})" if row.harmless else ""
                text = f"{listed}{unless}: {row.note}".replace(" --", "\0--")  # no line starts with a flag
                wrapped = textwrap.wrap(
                    text, 100, initial_indent="  ", subsequent_indent="      ", break_on_hyphens=False
                )
                lines += [line.replace("\0", " ") for line in wrapped]
    return "\n".join(lines)
