"""The TLS settings and login of a run.

All clients, watchers and the harness itself share them through a context variable.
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
from raftkv.lab.cluster.launcher import certificate_flags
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
lazy from raftkv.lab.cluster import certs

ROOT = "root"
CERTIFICATE_DAYS = 7
"""Validity of a run's certificates in days, which is longer than any run."""

SETUP_SECONDS = 30.0

BCRYPT_FLAGS = ("--bcrypt-cost", "4")
"""The lowest bcrypt cost: all clients log in again after each fault, and hashing is not under test."""


class _RunTls(Tls):
    """TLS settings with a cached context, because some clients reconnect for every operation."""

    __slots__ = ()
    context = cache(Tls.context)


class Security(NamedTuple):
    """Security options of the system under test: ``tls`` on all ports, and ``auth`` for all requests."""

    tls: bool = False
    auth: bool = False

    @property
    def scheme(self) -> str:
        """The scheme of the system's URLs."""
        return "https" if self.tls else "http"

    def create_credentials(self, directory: Path) -> Credentials:
        """Generate the certificates, in ``directory``, and the password that these options need."""
        tls = None
        if self.tls:
            certs.make(directory, hosts=[], clients=[], days=CERTIFICATE_DAYS)
            tls = _RunTls(cacert=str(directory / "ca.pem"))
        return Credentials(tls, (ROOT, secrets.token_hex(8)) if self.auth else None)

    def flags(self, directory: Path) -> list[str]:
        """Return the flags that each node needs for the files that ``create_credentials`` wrote."""
        certificates = certificate_flags(directory) if self.tls else ()
        return [*certificates, *(BCRYPT_FLAGS if self.auth else ())]


INSECURE = Security()


class Credentials(NamedTuple):
    """The TLS settings and login that a client needs."""

    tls: Tls | None = None
    login: tuple[str, str] | None = None


NO_CREDENTIALS = Credentials()
current_credentials: ContextVar[Credentials] = ContextVar("entry", default=NO_CREDENTIALS)


def connections(urls: Sequence[str], seconds: float) -> Http:
    """Return a connection pool with the run's credentials and a request timeout of ``seconds``."""
    known = current_credentials.get()
    return Http(Endpoints(urls), seconds, known.login, known.tls)


def client(urls: Sequence[str], seconds: float) -> Client:
    """Return a client with the run's credentials."""
    known = current_credentials.get()
    return Client(urls, timeout=seconds, login=known.login, tls=known.tls)


async def enable_auth(url: str, password: str) -> None:
    """Create the user ``ROOT`` with this password, and enable authentication."""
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
