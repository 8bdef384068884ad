"""A member's TLS flags. There is one set for client connections and one for peer connections."""

from collections.abc import Sequence
from typing import NamedTuple

from raftkv.errors import ConfigError
from raftkv.tls import suites
from raftkv.tls.contexts import Allowed, Context, Files, client_context, server_context


class TlsContexts(NamedTuple):
    """The contexts for incoming connections (None without https) and for outgoing connections."""

    server: Context | None
    client: Context


class TlsConfig(NamedTuple):
    """The TLS flags of one listener. ``prefix`` is empty for the client flags and "peer-" for the peer flags.

    ``client_cert_auth`` requires a certificate from the other end. With ``auto`` the member generates a
    self-signed certificate, which does not prove its identity. ``suites`` lists the TLS 1.2 cipher suites by
    Go's names; if it is empty, Python's secure defaults apply.
    """

    prefix: str
    files: Files
    client_cert_auth: bool
    allowed: Allowed
    auto: bool
    suites: Sequence[str] = ()

    @property
    def serves(self) -> bool:
        """Whether the listener can serve https."""
        return bool(self.files.certificate) or self.auto

    @property
    def requires_certificate(self) -> bool:
        """Whether every client must present a certificate."""
        return self.client_cert_auth or bool(self.files.certificate and self.files.authorities)

    def check(self, urls: Sequence[str]) -> None:
        """Raise ConfigError for flags that appear to restrict access to ``urls`` but would not."""
        certificate, key, authorities, revoked = self.files.flags
        if bool(self.files.certificate) != bool(self.files.key):
            raise ConfigError(f"{certificate} and {key} must be given together")
        name = self.prefix or "client-"
        names, hosts = f"--{name}cert-allowed-cn", f"--{name}cert-allowed-hostname"
        if self.allowed.names and self.allowed.hosts:
            raise ConfigError(f"{names} and {hosts} cannot be used together")
        limits = {names: self.allowed.names, hosts: self.allowed.hosts, revoked: self.files.revoked}
        allows = next((flag for flag, given in limits.items() if given), "")
        wants = allows or (f"--{self.prefix}client-cert-auth" if self.client_cert_auth else "")
        if wants and not self.files.certificate:
            raise ConfigError(f"{wants} needs {certificate} and {key}")
        if allows and not self.requires_certificate:
            raise ConfigError(
                f"{allows} needs {authorities}: without it, clients need not present a certificate"
            )
        if wants and (plain := [url for url in urls if not url.startswith("https:")]):
            raise ConfigError(f"{wants}: clients of {plain[0]} cannot present a certificate; use https")

    def check_scheme(self, flag: str, url: str) -> None:
        """Raise ConfigError if ``url`` is https but the member has no certificate."""
        if url.startswith("https:") and not self.serves:
            certificate, key, *_ = self.files.flags
            raise ConfigError(f"--{flag} {url!r}: https needs {certificate} and {key}")

    def server(self) -> Context:
        """Return the listener's context. Raises ConfigError."""
        context = server_context(self.files, self.allowed, client_cert_auth=self.client_cert_auth)
        suites.choose(context, self.suites)
        return context

    def both(self) -> TlsContexts:
        """Return the server and client contexts, since peers connect both ways. Raises ConfigError."""
        server = self.server() if self.serves else None
        client = client_context(self.files, self.allowed, trusts_all=self.auto)
        suites.choose(client, self.suites)
        return TlsContexts(server, client)
