"""Which members a verb talks to, and how long it waits: flags, the environment, the local cluster."""

import argparse
import math
import os
import re
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from raftkv.cli.times import parse_seconds
from raftkv.cli.words import FORMS
from raftkv.errors import ConfigError
from raftkv.tls.trust import Tls

if TYPE_CHECKING:
    from raftkv.client import SyncClient
    from raftkv.lab.cluster.layout import MemberPlace

PATIENCE_SECONDS = 300.0
"""How long an answer of a maintenance call may take: some of them work through all data."""

COMMAND_SECONDS = 5.0
DIAL_SECONDS = 2.0
"""etcdctl's defaults."""


def settle(arguments: argparse.Namespace) -> None:
    """Fill in what the environment says of how answers look. Raises ConfigError."""
    form = arguments.write_out or os.environ.get("RAFTKV_WRITE_OUT", "")
    if form not in ("", *FORMS):
        raise ConfigError(f"RAFTKV_WRITE_OUT={form}: use {', '.join(FORMS)}")
    arguments.json = arguments.json or form == "json"
    arguments.write_out = "json" if arguments.json else form or "simple"
    arguments.hex = arguments.hex or _is_on("RAFTKV_HEX")


def connect(
    arguments: argparse.Namespace,
    urls: list[str] | None = None,
    *,
    slow: bool = False,
    seconds: float = math.inf,
) -> "SyncClient":
    """Return a client of these members, by default of those that are given.

    ``slow``: the call works through all data, so without --command-timeout it gets minutes. ``seconds``
    bounds a call whatever is given. Raises ConfigError for what is no address or no time.
    """
    from raftkv.client import SyncClient  # not every verb calls a member

    wanted = _seconds(arguments, "command_timeout") or (PATIENCE_SECONDS if slow else COMMAND_SECONDS)
    try:
        return SyncClient(
            urls or endpoints(arguments),
            min(_seconds(arguments, "dial_timeout") or DIAL_SECONDS, seconds),
            min(wanted, seconds),
            clock=time.monotonic,
            watcher=_print_request if arguments.debug or _is_on("RAFTKV_DEBUG") else None,
            login=login_of(arguments),
            tls=trust_of(arguments),
        )
    except ValueError as error:
        raise ConfigError(str(error)) from error


def trust_of(arguments: argparse.Namespace) -> Tls | None:
    """Return what is shown and trusted at https: as it is given, or what the local cluster needs."""
    found = _given_trust(arguments)
    if found is not None or _given(arguments):
        return found
    members = _local_members(arguments.data)
    return members[0].tls if members else None


def _given_trust(arguments: argparse.Namespace) -> Tls | None:
    found = Tls(
        arguments.cacert or os.environ.get("RAFTKV_CACERT", ""),
        arguments.cert or os.environ.get("RAFTKV_CERT", ""),
        arguments.cert_key or os.environ.get("RAFTKV_KEY", ""),
        trusts_all=arguments.insecure_skip_tls_verify or _is_on("RAFTKV_INSECURE_SKIP_TLS_VERIFY"),
    )
    return found if any(found) else None


def login_of(arguments: argparse.Namespace) -> tuple[str, str] | None:
    """Return name and password as they are given, or asked for, None without a name.

    Raises ConfigError where nobody is there to be asked.
    """
    name, colon, password = (arguments.user or os.environ.get("RAFTKV_USER", "")).partition(":")
    if not name:
        return None
    given = password if colon else arguments.password or os.environ.get("RAFTKV_PASSWORD")
    if given is None:
        from getpass import getpass

        try:
            given = getpass(f"password of {name}: ")
        except EOFError as error:
            raise ConfigError(f"no password for {name}: set RAFTKV_PASSWORD, or give --password") from error
    return name, given


def endpoints(arguments: argparse.Namespace) -> list[str]:
    """Return the client URLs that are given, commas between them allowed, or the local cluster's."""
    if given := _given(arguments):
        return given
    if members := _local_members(arguments.data):
        return [member.client_url for member in members]
    from raftkv.lab.cluster.layout import DEFAULT_PORTS, HOST

    scheme = "http" if _given_trust(arguments) is None else "https"
    return [f"{scheme}://{HOST}:{DEFAULT_PORTS[0]}"]


def _given(arguments: argparse.Namespace) -> list[str]:
    texts = arguments.endpoint or ([] if arguments.data else [os.environ.get("RAFTKV_ENDPOINTS", "")])
    return [url.strip() for text in texts for url in text.split(",") if url.strip()]


def _local_members(data: str | None) -> "Sequence[MemberPlace]":
    """Return the members of the local cluster, none without one. Raises NoCluster if it was named."""
    from raftkv.lab.cluster.errors import NoCluster
    from raftkv.lab.cluster.layout import default_root, load

    try:
        return load(Path(data or default_root(os.environ, Path.cwd()))).members
    except NoCluster:
        if data:
            raise
        return []


def _seconds(arguments: argparse.Namespace, name: str) -> float:
    """Return the seconds that a flag or its variable says, 0 for neither. Raises ConfigError."""
    flag, variable = f"--{name.replace('_', '-')}", f"RAFTKV_{name.upper()}"
    if given := getattr(arguments, name):
        return parse_duration(given, flag)
    return parse_duration(os.environ[variable], variable) if os.environ.get(variable) else 0.0


def parse_duration(text: str, name: str) -> float:
    """Return the seconds in 5s, 1m30s, 500ms or 5. Raises ConfigError, which calls it ``name``."""
    if re.fullmatch(r"[\d.hmsu]+[hs][\d.]+", text):  # here a bare number is seconds after any unit: 1h30
        text += "s"
    return parse_seconds(text, name, example="5s")


def _is_on(variable: str) -> bool:
    return os.environ.get(variable, "").lower() in ("1", "t", "true")


def _print_request(url: str, body: bytes) -> None:
    text = body.decode("ascii", "replace").replace("'", r"'\''")
    print(f"curl -s {url}" + (f" -d '{text}'" if text else ""), file=sys.stderr, flush=True)
