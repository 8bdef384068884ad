"""What a connection with TLS needs, made from files in PEM; each error says which file, and what to do.

TLS 1.2 is the oldest that is spoken. Trusted is what the given authorities signed, and without any what the
system trusts; an authority need not be a root, as for etcd.
"""

import re
import ssl
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, NamedTuple

from raftkv.errors import ConfigError
from raftkv.tls.x509 import Certificate, common_name, good_until, is_for

PROTOCOLS: Final = ("h2", "http/1.1")
"""What a client can choose from (ALPN, RFC 7301); what it then speaks is told by its first bytes."""

_USE_HTTPS: Final = b"Client sent an HTTP request to an HTTPS server; use https://\n"
PLAIN_HTTP: Final = b"HTTP/1.0 400 Bad Request\r\nContent-Length: %d\r\n\r\n%s" % (
    len(_USE_HTTPS),
    _USE_HTTPS,
)
"""The answer to who forgot the s."""

ADVICE: Final = "raftkv certs makes certificates"


class Files(NamedTuple):
    """Paths of one side's certificate, its key, the authorities trusted, and what these revoked; "" for none.

    ``flags`` are the names under which they were given.
    """

    certificate: str = ""
    key: str = ""
    authorities: str = ""
    revoked: str = ""
    flags: tuple[str, str, str, str] = ("--cert-file", "--key-file", "--trusted-ca-file", "--client-crl-file")

    def paths(self) -> list[str]:
        """Return those that are given."""
        return [path for path in self[:4] if path]


class Allowed(NamedTuple):
    """Who may be at the other end, of those with a certificate: without ``names`` and ``hosts`` all."""

    names: Sequence[str] = ()
    hosts: Sequence[str] = ()

    def refusal(self, certificate: Certificate) -> str:
        """Return why a certificate is not welcome, "" when it is."""
        name = common_name(certificate)
        if self.names and name not in self.names:
            return f"the certificate is for {name!r}, which is not allowed"
        if self.hosts and not any(is_for(certificate, host) for host in self.hosts):
            return f"the certificate of {name!r} is for no host that is allowed"
        return ""


EVERYBODY: Final = Allowed()


_NOISE: Final = re.compile(r"^\[.*?\] | \(_ssl\.c:\d+\)$")
"""What Python's errors say besides."""


class _Handshake(ssl.SSLObject):
    """A handshake that looks at the other side's names before anything is said, and tells why it fails.

    asyncio drops a connection at once when this raises, and what OpenSSL has to tell the client with it. So
    where there is such an alert it looks first as if more were to come: then it is sent. The client ends the
    connection, or the time does.
    """

    outgoing: ssl.MemoryBIO
    _failure: ssl.SSLError | None = None

    def do_handshake(self) -> None:
        """See ``ssl.SSLObject``."""
        if self._failure is not None:
            raise self._failure
        context = self.context
        assert isinstance(context, Context)
        try:
            super().do_handshake()
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            raise
        except ssl.SSLError as error:
            context.tell(_NOISE.sub("", error.strerror or str(error)))
            if getattr(error, "reason", "") == "HTTP_REQUEST":  # as Go's server has it
                self.outgoing.write(PLAIN_HTTP)
            if not (self.server_side and self.outgoing.pending):
                raise
            self._failure = error
            raise ssl.SSLWantReadError(ssl.SSL_ERROR_WANT_READ, "the client is told") from None
        if refusal := context.allowed.refusal(self.getpeercert() or {}):
            context.tell(refusal)
            raise ssl.SSLCertVerificationError(1, refusal)


def _nobody(reason: str) -> None:
    """Take why a handshake failed, and do nothing with it."""


class Context(ssl.SSLContext):
    """A context of this module: with who may be at the other end, and who is told why others may not."""

    sslobject_class = _Handshake
    allowed = EVERYBODY
    tell: Callable[[str], None] = staticmethod(_nobody)

    def __repr__(self) -> str:
        """Return what aiohttp puts into the texts of its errors."""
        return "True"

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *more: Any, **options: Any) -> Any:
        """See ``ssl.SSLContext``."""
        made = super().wrap_bio(incoming, outgoing, *more, **options)
        assert isinstance(made, _Handshake)
        made.outgoing = outgoing
        return made


def server_context(files: Files, allowed: Allowed = EVERYBODY, *, asks: bool = False) -> Context:
    """Return what a port needs. Raises ConfigError.

    Clients have to show a certificate if ``asks``, and also where ``files`` have authorities, as in etcd.
    """
    context = _context(ssl.PROTOCOL_TLS_SERVER, files)
    context.set_alpn_protocols(PROTOCOLS)
    if asks or files.authorities:
        context.verify_mode = ssl.CERT_REQUIRED
        context.num_tickets = 0  # who comes again is looked at again
        context.options |= ssl.OP_NO_TICKET  # the same for TLS 1.2
        context.allowed = allowed
        _trust(context, files, ssl.Purpose.CLIENT_AUTH)
    return context


def client_context(files: Files, allowed: Allowed = EVERYBODY, *, trusts_all: bool = False) -> Context:
    """Return what is needed to call a port. Raises ConfigError. ``trusts_all``: whoever answers will do."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT, files)
    context.hostname_checks_common_name = False
    if trusts_all:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    else:
        context.allowed = allowed
        _trust(context, files, ssl.Purpose.SERVER_AUTH)
    return context


def _context(protocol: Any, files: Files) -> Context:
    context = Context(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    if files.certificate or files.key:
        _load(context, files)
    return context


def _load(context: Context, files: Files) -> None:
    certificate, key, *_ = files.flags
    if not (files.certificate and files.key):
        raise ConfigError(f"{certificate} and {key}: give both, or none")
    _check(certificate, files.certificate, "CERTIFICATE-----", "certificate")
    _check(key, files.key, "PRIVATE KEY-----", "private key")
    both = f"{certificate} {files.certificate}, {key} {files.key}"
    try:
        context.load_cert_chain(files.certificate, files.key, password=_no_password)
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            raise ConfigError(f"{both}: this key belongs to another certificate") from error
        raise ConfigError(f"{both}: {error.reason or error}") from error
    except (OSError, ValueError) as error:
        raise ConfigError(f"{both}: {error}") from error


def _trust(context: Context, files: Files, purpose: ssl.Purpose) -> None:
    _, _, authorities, revoked = files.flags
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if files.authorities:
        _check(authorities, files.authorities, "CERTIFICATE-----", "certificate")
        _read(context, authorities, files.authorities)
    else:
        context.load_default_certs(purpose)
    if files.revoked:
        if "CERTIFICATE-----" in _check(revoked, files.revoked, "X509 CRL-----", "revocation list"):
            raise ConfigError(f"{revoked} {files.revoked}: a certificate is in it too, and would be trusted")
        _read(context, revoked, files.revoked)
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF


def _read(context: Context, flag: str, path: str) -> None:
    try:
        context.load_verify_locations(path)
    except (OSError, ValueError) as error:
        raise ConfigError(f"{flag} {path}: {error}") from error


def _check(flag: str, path: str, mark: str, what: str) -> str:
    """Return a file's text. Say in words what OpenSSL says in codes, or without the file's name."""
    try:
        text = Path(path).read_text("ascii", "replace")
    except OSError as error:
        raise ConfigError(f"{flag} {path}: {error.strerror}; {ADVICE}") from error
    if mark not in text:
        raise ConfigError(f"{flag} {path}: there is no {what} in PEM in it; {ADVICE}")
    return text


def _no_password() -> str:
    raise ValueError("the key needs a password: give one without")


def expiry(path: str, now: datetime) -> str:
    """Return what is wrong with a certificate or revocation list that is over, "" for one that is good."""
    try:
        text = Path(path).read_text("ascii", "replace")
        end = good_until(text)
    except (OSError, ValueError, IndexError):
        return ""  # not for this to say
    if now < end:
        return ""
    what = "revocation list" if "X509 CRL-----" in text else "certificate"
    return f"{path}: this {what} ended on {end:%Y-%m-%d %H:%M} UTC; renew it"


def utc_now() -> datetime:
    """Return the time by which certificates are looked at: OpenSSL has no other either."""
    return datetime.now(UTC)
