"""A member's TLS flags. There is one set for client connections and one for peer connections."""

from collections.abc import Sequence
from ssl import TLSVersion
from typing import NamedTuple

from raftkv.errors import ConfigError
from raftkv.text.urls import uses_tls
from raftkv.tls import suites
from raftkv.tls.contexts import Allowed, Context, Files, client_context, server_context

VERSIONS = {"TLS1.2": TLSVersion.TLSv1_2, "TLS1.3": TLSVersion.TLSv1_3}
"""The values of ``--tls-min-version`` and ``--tls-max-version``."""


def check_versions(minimum: str, maximum: str, cipher_suites: Sequence[str]) -> None:
    """Raise ConfigError unless the versions are known and leave one to use. ``maximum`` may be empty."""
    for flag, version in (("--tls-min-version", minimum), ("--tls-max-version", maximum or minimum)):
        if version not in VERSIONS:
            raise ConfigError(f"{flag} {version!r}: use {' or '.join(VERSIONS)}")
    if maximum and VERSIONS[minimum] > VERSIONS[maximum]:
        raise ConfigError(f"--tls-min-version {minimum} is above --tls-max-version {maximum}")
    if cipher_suites and minimum == "TLS1.3":
        raise ConfigError("--cipher-suites applies to TLS 1.2 only: remove it, or --tls-min-version TLS1.3")
    if cipher_suites and maximum == "TLS1.2" and not any(name in suites.TLS_1_2 for name in cipher_suites):
        raise ConfigError("--tls-max-version TLS1.2: --cipher-suites names no suite of that version")


class TlsContexts(NamedTuple):
    """The contexts for incoming connections (None without https) and for outgoing connections."""

    server: Context | None
    client: Context


class TlsConfig(NamedTuple):
    """The TLS flags of one listener. ``prefix`` is empty for the client flags and "peer-" for the peer flags.

    ``client_cert_auth`` requires a certificate from the other end. With ``auto`` the member generates a
    self-signed certificate, which does not prove its identity. ``suites`` lists the TLS 1.2 cipher suites by
    Go's names; if it is empty, Python's secure defaults apply. ``versions`` holds the minimum and the
    maximum. ``outgoing`` is a separate certificate and key for connections to peers, if one is given.
    """

    prefix: str
    files: Files
    client_cert_auth: bool
    allowed: Allowed
    auto: bool
    suites: Sequence[str] = ()
    versions: tuple[str, str] = ("TLS1.2", "")
    outgoing: tuple[str, str] = ("", "")
    allow_expired_crl: bool = False

    def paths(self) -> list[str]:
        """Return the paths of all files."""
        return [*self.files.paths(), *filter(None, self.outgoing)]

    @property
    def serves(self) -> bool:
        """Whether the listener can serve https."""
        return bool(self.files.certificate) or self.auto

    @property
    def requires_certificate(self) -> bool:
        """Whether every client must present a certificate."""
        return self.client_cert_auth or (self.serves and bool(self.files.authorities))

    def check(self, urls: Sequence[str]) -> None:
        """Raise ConfigError for flags that appear to restrict access to ``urls`` but would not."""
        certificate, key, authorities, revoked = self.files.flags
        if bool(self.files.certificate) != bool(self.files.key):
            raise ConfigError(f"{certificate} and {key} must be given together")
        if any(self.outgoing) and not all(self.outgoing):
            raise ConfigError("--peer-client-cert-file and --peer-client-key-file must be given together")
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
        if wants and (plain := [url for url in urls if not uses_tls(url)]):
            raise ConfigError(f"{wants}: clients of {plain[0]} cannot present a certificate; use https")

    def check_scheme(self, flag: str, url: str) -> None:
        """Raise ConfigError if ``url`` is https but the member has no certificate."""
        if uses_tls(url) and not self.serves:
            certificate, key, *_ = self.files.flags
            raise ConfigError(f"--{flag} {url!r}: {url.partition(':')[0]} needs {certificate} and {key}")

    def server(self) -> Context:
        """Return the listener's context. Raises ConfigError."""
        context = server_context(self.files, self.allowed, client_cert_auth=self.client_cert_auth)
        return self._restricted(context)

    def both(self) -> TlsContexts:
        """Return the server and client contexts, since peers connect both ways. Raises ConfigError."""
        server = self.server() if self.serves else None
        files = self.files
        if any(self.outgoing):
            flags = ("--peer-client-cert-file", "--peer-client-key-file", *files.flags[2:])
            files = Files(*self.outgoing, files.authorities, files.revoked, flags)
        client = client_context(files, self.allowed, trusts_all=self.auto)
        return TlsContexts(server, self._restricted(client))

    def _restricted(self, context: Context) -> Context:
        minimum, maximum = self.versions
        context.minimum_version = VERSIONS[minimum]
        if maximum:
            context.maximum_version = VERSIONS[maximum]
        suites.choose(context, self.suites)
        if self.allow_expired_crl:
            context.allow_expired_crl()
        return context
