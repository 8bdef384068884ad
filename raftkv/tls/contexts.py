"""SSL contexts built from PEM files, with errors that name the file and suggest a fix.

The minimum version is TLS 1.2. A context trusts the given CAs, or the system's if there are none. As in etcd,
a trusted CA need not be a root.
"""

import re
import ssl
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, NamedTuple
lazy from tempfile import gettempdir

from raftkv.errors import ConfigError
from raftkv.platform import clock
from raftkv.platform.files import temporary_file
from raftkv.tls.x509 import (
    Certificate,
    Revocations,
    common_name,
    crl_to_pem,
    matches_host,
    not_after,
    read_revocations,
)

PROTOCOLS: Final = ("h2", "http/1.1")
"""Protocols offered by ALPN (RFC 7301). The listener detects the actual one from the first bytes."""

_USE_HTTPS: Final = b"Client sent an HTTP request to an HTTPS server; use https://\n"
PLAIN_HTTP: Final = b"HTTP/1.0 400 Bad Request\r\nContent-Length: %d\r\n\r\n%s" % (
    len(_USE_HTTPS),
    _USE_HTTPS,
)
"""The response to a client that uses http:// on a TLS port."""

ADVICE: Final = "'raftkv certs' generates certificates"
_CRL_ADVICE: Final = "'openssl ca -gencrl' generates revocation lists"


class Files(NamedTuple):
    """Paths of a certificate, its key, the trusted CAs and their revocation list; empty if not given.

    ``flags`` holds the corresponding flag names, for error messages.
    """

    certificate: str = ""
    key: str = ""
    authorities: str = ""
    revoked: str = ""
    flags: tuple[str, str, str, str] = ("--cert-file", "--key-file", "--trusted-ca-file", "--client-crl-file")

    def paths(self) -> list[str]:
        """Return the paths that are set."""
        return [path for path in self[:4] if path]


class Allowed(NamedTuple):
    """Common names and host names allowed in the peer's certificate. If both are empty, any is allowed."""

    names: Sequence[str] = ()
    hosts: Sequence[str] = ()

    def rejection(self, certificate: Certificate) -> str:
        """Return the reason why ``certificate`` is not allowed, or the empty string."""
        name = common_name(certificate)
        if self.names and name not in self.names:
            return f"the certificate's common name {name!r} is not allowed"
        if self.hosts and not any(matches_host(certificate, host) for host in self.hosts):
            return f"the certificate of {name!r} matches no allowed host name"
        return ""


ALLOW_ALL: Final = Allowed()


_NOISE: Final = re.compile(r"^\[.*?\] | \(_ssl\.c:\d+\)$")
"""The prefix and suffix that Python adds to OpenSSL's error texts."""


class _Handshake(ssl.SSLObject):
    """An SSL object that checks the peer's names before any data is exchanged, and reports failures.

    When the handshake raises, asyncio aborts the connection and discards the alert that OpenSSL has queued
    for the client. If there is such an alert, this class first pretends to need more data, which makes
    asyncio send it. The client or the handshake timeout then closes the connection.
    """

    outgoing: ssl.MemoryBIO
    untimely_lists: Revocations | None = None
    _failure: tuple[Any, ...] | None = None  # the error's arguments: its frames would refer to this object

    def do_handshake(self) -> None:
        if self._failure is not None:
            raise ssl.SSLError(*self._failure)
        context = self.context
        assert isinstance(context, Context)
        try:
            super().do_handshake()
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise
        except ssl.SSLError as error:
            context.on_failure(_NOISE.sub("", error.strerror or str(error)))
            if getattr(error, "reason", "") == "HTTP_REQUEST":  # respond as Go's server does
                self.outgoing.write(PLAIN_HTTP)
            if not (self.server_side and self.outgoing.pending):
                raise
            self._failure = error.args
            raise ssl.SSLWantReadError(ssl.SSL_ERROR_WANT_READ, "sending the alert to the client") from None
        if rejection := self._revocation() or context.allowed.rejection(self.getpeercert() or {}):
            context.on_failure(rejection)
            raise ssl.SSLCertVerificationError(1, rejection)

    def _revocation(self) -> str:
        if self.untimely_lists is None:
            return ""
        return self.untimely_lists.rejection(self.getpeercert(binary_form=True) or b"")


def _ignore_failure(reason: str) -> None:
    """Ignore a handshake failure."""


class Context(ssl.SSLContext):
    """An SSL context with an allowlist of peers, and a callback that receives the reason for each failure."""

    sslobject_class = _Handshake
    allowed = ALLOW_ALL
    _revocations: Revocations | None = None
    _allows_expired_crl = False
    on_failure: Callable[[str], None] = staticmethod(_ignore_failure)

    def __repr__(self) -> str:
        """Return "True", since aiohttp includes this in its error messages."""
        return "True"

    def check_revocations(self, revocations: Revocations) -> None:
        """Refuse the certificates in these lists, which OpenSSL has loaded too."""
        self._revocations = revocations
        self.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF

    def allow_expired_crl(self) -> None:
        """Keep using the revocation lists after their date."""
        self._allows_expired_crl = True

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *more: Any, **options: Any) -> Any:
        untimely_lists = self._untimely_lists()
        if untimely_lists is not None:
            self.verify_flags &= ~ssl.VERIFY_CRL_CHECK_LEAF
        elif self._revocations is not None:
            self.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
        made = super().wrap_bio(incoming, outgoing, *more, **options)  # this copies the flags
        assert isinstance(made, _Handshake)
        made.outgoing, made.untimely_lists = outgoing, untimely_lists
        return made

    def _untimely_lists(self) -> Revocations | None:
        """Return the lists if they apply although OpenSSL would refuse every certificate for their dates.

        The handshake then looks the certificate up itself. A list from a CA whose clock is ahead always
        applies: it is not out of date.
        """
        lists, now = self._revocations, utc_now()
        if lists is None:
            return None
        applies = self._allows_expired_crl if now >= lists.expires else now < lists.issued
        return lists if applies else None


def server_context(files: Files, allowed: Allowed = ALLOW_ALL, *, client_cert_auth: bool = False) -> Context:
    """Return the context for a listener. Raises ConfigError.

    Clients must present a certificate if ``client_cert_auth`` is set or, as in etcd, if ``files`` names a CA.
    """
    context = _context(ssl.PROTOCOL_TLS_SERVER, files)
    context.set_alpn_protocols(PROTOCOLS)
    if client_cert_auth or files.authorities:
        context.verify_mode = ssl.CERT_REQUIRED
        context.num_tickets = 0  # no session resumption: every connection's certificate is verified
        context.options |= ssl.OP_NO_TICKET  # the same for TLS 1.2
        context.allowed = allowed
        _trust(context, files, ssl.Purpose.CLIENT_AUTH)
    return context


def client_context(files: Files, allowed: Allowed = ALLOW_ALL, *, trusts_all: bool = False) -> Context:
    """Return the context for outgoing connections. ``trusts_all`` skips verification. Raises ConfigError."""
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
        raise ConfigError(f"{certificate} and {key} must be given together")
    _check(certificate, files.certificate, "CERTIFICATE-----", "certificate")
    _check(key, files.key, "PRIVATE KEY-----", "private key")
    both = f"{certificate} {files.certificate}, {key} {files.key}"
    try:
        context.load_cert_chain(files.certificate, files.key, password=_no_password)
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            raise ConfigError(f"{both}: the key does not match the certificate") from error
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
        text = _check(revoked, files.revoked, "X509 CRL-----", "revocation list", _CRL_ADVICE)
        if "CERTIFICATE-----" in text:
            raise ConfigError(
                f"{revoked} {files.revoked}: the file also contains a certificate, which would become trusted"
            )
        _read_revoked(context, revoked, files.revoked)
        try:
            context.check_revocations(read_revocations(text))
        except (ValueError, IndexError) as error:
            raise ConfigError(f"{revoked} {files.revoked}: {error}") from error


def _read(context: Context, flag: str, path: str) -> None:
    try:
        context.load_verify_locations(path)
    except (OSError, ValueError) as error:
        raise ConfigError(f"{flag} {path}: {error}") from error


def _read_revoked(context: Context, flag: str, path: str) -> None:
    """Load a revocation list in PEM or DER. The ``ssl`` module takes one only from a PEM file."""
    try:
        if (pem := crl_to_pem(Path(path).read_bytes())) is None:
            context.load_verify_locations(path)
            return
        with temporary_file(Path(gettempdir())) as (converted, file):
            file.write(pem.encode("ascii"))
            file.flush()
            context.load_verify_locations(converted)
    except (OSError, ValueError) as error:
        raise ConfigError(f"{flag} {path}: {error}") from error


def _pem_text(path: str) -> str:
    """Return a file's text, with a DER revocation list converted to PEM. Raises OSError."""
    data = Path(path).read_bytes()
    return crl_to_pem(data) or data.decode("ascii", "replace")


def _check(flag: str, path: str, mark: str, what: str, advice: str = ADVICE) -> str:
    """Return a PEM file's text. Raises ConfigError naming the file, where OpenSSL would give only a code."""
    try:
        text = _pem_text(path)
    except OSError as error:
        raise ConfigError(f"{flag} {path}: {error.strerror}; {advice}") from error
    if mark not in text:
        raise ConfigError(f"{flag} {path}: the file contains no PEM {what}; {advice}")
    return text


def _no_password() -> str:
    raise ValueError("the key is protected by a password; use an unencrypted key")


def expiry_warning(path: str, now: datetime) -> str:
    """Return a message if the certificate or revocation list has expired, else the empty string."""
    try:
        text = _pem_text(path)
        is_list = "X509 CRL-----" in text and "CERTIFICATE-----" not in text
        end = read_revocations(text).expires if is_list else not_after(text)
    except OSError, ValueError, IndexError:
        return ""  # unreadable files are reported when they are loaded
    if now < end:
        return ""
    what = "revocation list" if is_list else "certificate"
    return f"{path}: this {what} expired on {end:%Y-%m-%d %H:%M} UTC; renew it"


def utc_now() -> datetime:
    """Return the real time. Certificates never use an injected clock, since OpenSSL cannot."""
    return datetime.fromtimestamp(clock.wall(), UTC)
