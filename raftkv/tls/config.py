"""What flags say of TLS, once for the port of clients and once for that of the other members."""

from collections.abc import Sequence
from typing import NamedTuple

from raftkv.errors import ConfigError
from raftkv.tls import suites
from raftkv.tls.contexts import Allowed, Context, Files, client_context, server_context


class Both(NamedTuple):
    """Contexts for who is called (None: https is not spoken) and for calling."""

    server: Context | None
    client: Context


class Side(NamedTuple):
    """The flags of one port. ``prefix``: "" for clients, "peer-" for members.

    ``asks``: a certificate has to be shown; ``auto``: this member makes one for itself, which says nothing of
    who it is. ``suites``: what is spoken with TLS 1.2, by Go's names; () for all that is good.
    """

    prefix: str
    files: Files
    asks: bool
    allowed: Allowed
    auto: bool
    suites: Sequence[str] = ()

    @property
    def serves(self) -> bool:
        """Whether https can be spoken."""
        return bool(self.files.certificate) or self.auto

    @property
    def asks_all(self) -> bool:
        """Whether nobody gets in without a certificate."""
        return self.asks or bool(self.files.certificate and self.files.authorities)

    def check(self, urls: Sequence[str]) -> None:
        """Refuse what would leave a door open that looks closed, at any of ``urls``. Raises ConfigError."""
        certificate, key, authorities, revoked = self.files.flags
        if bool(self.files.certificate) != bool(self.files.key):
            raise ConfigError(f"{certificate} and {key}: give both, or none")
        name = self.prefix or "client-"
        names, hosts = f"--{name}cert-allowed-cn", f"--{name}cert-allowed-hostname"
        if self.allowed.names and self.allowed.hosts:
            raise ConfigError(f"{names} and {hosts}: give one of them")
        limits = {names: self.allowed.names, hosts: self.allowed.hosts, revoked: self.files.revoked}
        allows = next((flag for flag, given in limits.items() if given), "")
        wants = allows or (f"--{self.prefix}client-cert-auth" if self.asks else "")
        if wants and not self.files.certificate:
            raise ConfigError(f"{wants} needs {certificate} and {key}")
        if allows and not self.asks_all:
            raise ConfigError(f"{allows} needs {authorities}: without it nobody has to show a certificate")
        if wants and (plain := [url for url in urls if not url.startswith("https:")]):
            raise ConfigError(f"{wants}: at {plain[0]} nobody can show a certificate; use https")

    def check_scheme(self, flag: str, url: str) -> None:
        """Refuse a URL of this member that needs a certificate where there is none. Raises ConfigError."""
        if url.startswith("https:") and not self.serves:
            certificate, key, *_ = self.files.flags
            raise ConfigError(f"--{flag} {url!r}: https needs {certificate} and {key}")

    def server(self) -> Context:
        """Return what the port needs. Raises ConfigError."""
        context = server_context(self.files, self.allowed, asks=self.asks)
        suites.choose(context, self.suites)
        return context

    def both(self) -> Both:
        """Return what members need: each calls and is called. Raises ConfigError."""
        server = self.server() if self.serves else None
        client = client_context(self.files, self.allowed, trusts_all=self.auto)
        suites.choose(client, self.suites)
        return Both(server, client)
