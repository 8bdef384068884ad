"""How everybody of a run gets in: over TLS or not, as a user or as nobody.

It is the same for all clients, witnesses and the harness itself, and known in every task of a run.
"""

import secrets
from collections.abc import Sequence
from contextvars import ContextVar
from functools import cache
from pathlib import Path
from typing import NamedTuple

from raftkv.client import Client
from raftkv.client.endpoint import Endpoints
from raftkv.client.http import Http
from raftkv.lab.cluster.launch import certificate_flags
from raftkv.schema.auth import (
    AuthEnableRequest,
    AuthEnableResponse,
    AuthRoleAddRequest,
    AuthRoleAddResponse,
    AuthUserAddRequest,
    AuthUserAddResponse,
    AuthUserGrantRoleRequest,
    AuthUserGrantRoleResponse,
)
from raftkv.tls.trust import Tls

ROOT = "root"
DAYS = 7
"""How long the certificates of a run are good: longer than any run."""

SETUP_SECONDS = 30.0

BCRYPT = ("--bcrypt-cost", "4")
"""Everybody logs in anew after each fault, and a run is not about how long a password is looked at."""


class _RunTls(Tls):
    """What all clients of a run trust: it never changes, and some begin anew for each thing they do."""

    __slots__ = ()
    context = cache(Tls.context)


class Doors(NamedTuple):
    """What is in the way of a system under test: ``tls`` at all its ports, ``auth`` for all its calls."""

    tls: bool = False
    auth: bool = False

    @property
    def scheme(self) -> str:
        """That of all its URLs."""
        return "https" if self.tls else "http"

    def open(self, folder: Path) -> "Entry":
        """Make certificates in ``folder`` and a password, as far as they are needed."""
        tls = None
        if self.tls:
            from raftkv.lab.cluster import certs

            certs.make(folder, [], [], DAYS)
            tls = _RunTls(cacert=str(folder / "ca.pem"))
        return Entry(tls, (ROOT, secrets.token_hex(8)) if self.auth else None)

    def flags(self, folder: Path) -> list[str]:
        """Return what each node needs on its command line, after ``open``."""
        certificates = certificate_flags(folder) if self.tls else ()
        return [*certificates, *(BCRYPT if self.auth else ())]


OPEN = Doors()


class Entry(NamedTuple):
    """What a client needs."""

    tls: Tls | None = None
    login: tuple[str, str] | None = None


NOTHING = Entry()
entry: ContextVar[Entry] = ContextVar("entry", default=NOTHING)


def connections(urls: Sequence[str], seconds: float) -> Http:
    """Return the way to nodes of the run; ``seconds``: for one call."""
    known = entry.get()
    return Http(Endpoints(urls), seconds, known.login, known.tls)


def client(urls: Sequence[str], seconds: float) -> Client:
    """Return a client of the run."""
    known = entry.get()
    return Client(urls, timeout=seconds, login=known.login, tls=known.tls)


async def enable_auth(url: str, password: str) -> None:
    """Let everybody need a token from now on, for which ``ROOT`` has this password."""
    http = connections([url], SETUP_SECONDS)
    await http.open()
    try:
        for path, request, reply in (
            ("user/add", AuthUserAddRequest(ROOT, password), AuthUserAddResponse),
            ("role/add", AuthRoleAddRequest(ROOT), AuthRoleAddResponse),
            ("user/grant", AuthUserGrantRoleRequest(ROOT, ROOT), AuthUserGrantRoleResponse),
            ("enable", AuthEnableRequest(), AuthEnableResponse),
        ):
            await http.call(f"/v3/auth/{path}", request, reply, repeatable=False)
    finally:
        await http.close()
