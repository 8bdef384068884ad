"""The flags of ``raftkv serve`` on the command line, and their ``RAFTKV_*`` variables."""

import argparse
from collections.abc import Mapping
from typing import NamedTuple

from raftkv.cli.args import CLIENT_VARIABLES, may_be_empty
from raftkv.errors import ConfigError
from raftkv.server.flags import DECLARATIONS, Declaration

PREFIX = "RAFTKV_"
OTHER_VARIABLES = frozenset({"RAFTKV_DATA", "RAFTKV_PORTS", "RAFTKV_PROGRAM"}) | CLIENT_VARIABLES
"""Variables of the local cluster and client subcommands. ``serve`` ignores them without a warning."""

CHAOS_TOKEN = "RAFTKV_CHAOS_TOKEN"  # noqa: S105 - the variable's name, not a secret
"""This variable has no flag, because every user of the machine can see a command line."""


ETCD_FLAG_VARIABLES = {"config-file": "RAFTKV_CONFIG_FILE", "feature-gates": "RAFTKV_FEATURE_GATES"}
"""Variables of the flags that set other flags, and so are not in ``FLAGS``."""


class Flag(NamedTuple):
    """A flag of ``serve`` as the command line has it. ``default`` is the text for the help."""

    name: str
    default: str
    help: str
    implied: str | None = None
    """The value used when the flag is given without one. None means that a value is required."""

    @property
    def field(self) -> str:
        """Name of the ``Config`` field."""
        return self.name.replace("-", "_")

    @property
    def option_strings(self) -> list[str]:
        """The option strings.

        Flags that etcd 3.5 calls experimental are also accepted without that prefix.
        """
        return [f"--{name}" for name in dict.fromkeys((self.name, self.name.removeprefix("experimental-")))]

    @property
    def metavar(self) -> str:
        """Placeholder for the value in the help."""
        if self.implied is not None:
            return "true|false"
        suffix = self.name.rpartition("-")[2]
        return {"file": "FILE", "dir": "DIR", "urls": "URL,..."}.get(suffix, "VALUE")

    @property
    def variable(self) -> str:
        """Name of the environment variable."""
        return PREFIX + self.field.upper()


def _flag(field: str, declared: Declaration) -> Flag:
    name = field.replace("_", "-")
    if isinstance(declared.default, bool):
        return Flag(name, str(declared.default).lower(), declared.help, implied="true")
    default = ",".join(declared.default) if isinstance(declared.default, tuple) else str(declared.default)
    return Flag(name, declared.shown or default or "(none)", declared.help)


FLAGS = tuple(_flag(field, declared) for field, declared in DECLARATIONS.items())


def add_flags(parser: argparse.ArgumentParser) -> None:
    """Add all flags to ``parser``. An absent flag stays None, so that its variable can supply the value."""
    group = parser.add_argument_group(
        "flags", f"each can also be set as a {PREFIX}* variable, such as {FLAGS[1].variable}"
    )
    for flag in FLAGS:
        allowed = ALLOW_LISTS.get(flag.name)
        if_empty = f"; '' allows {allowed}" if allowed else ""
        group.add_argument(
            *flag.option_strings,
            dest=flag.field,
            metavar=flag.metavar,
            default=None,
            type=may_be_empty if allowed else str,
            help=f"{flag.help}{if_empty} (default: {flag.default})",
            nargs=None if flag.implied is None else "?",
            const=flag.implied,
        )


ALLOW_LISTS = {
    "client-cert-allowed-cn": "any common name",
    "client-cert-allowed-hostname": "any host name",
    "peer-cert-allowed-cn": "any common name",
    "peer-cert-allowed-hostname": "any host name",
    "host-whitelist": "any host name",
    "cipher-suites": "all of the default suites",
}
"""The flags that list what is allowed, each with what it allows if the list is empty."""

UNSET_IF_EMPTY = {*ALLOW_LISTS, "auth-token"} - {"host-whitelist"}
"""Flags that get no warning for an empty variable, because that means their default, here as in etcd."""


def settings(arguments: argparse.Namespace, environ: Mapping[str, str]) -> dict[str, str]:
    """Return the ``Config`` fields that are set on the command line or in the environment.

    Raises ConfigError if a flag and its variable are both set, as etcd does.
    """
    given: dict[str, str] = {}
    for flag in FLAGS:
        value: str | None = getattr(arguments, flag.field)
        if value is not None and flag.variable in environ:
            raise given_twice(flag.name, flag.variable)
        if value is None:
            value = environ.get(flag.variable)
            if value == "" and flag.name in UNSET_IF_EMPTY:
                continue
        if value is not None:
            given[flag.field] = value
    return given


def given_twice(name: str, variable: str) -> ConfigError:
    """Return the error for a flag whose variable is set too."""
    return ConfigError(f"--{name} is given and {variable} is set in the environment; use one of them")


def unknown_variables(environ: Mapping[str, str]) -> list[str]:
    """Return the ``RAFTKV_*`` variables that raftkv does not read. They are probably misspelt."""
    known = {flag.variable for flag in FLAGS} | OTHER_VARIABLES | {CHAOS_TOKEN, *ETCD_FLAG_VARIABLES.values()}
    return sorted(name for name in environ if name.startswith(PREFIX) and name not in known)
