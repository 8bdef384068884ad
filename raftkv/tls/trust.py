"""A client's TLS options. Imports are deferred, so that the command line loads ``ssl`` only for https."""

import re
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from ssl import SSLContext

_HANDSHAKE_ALERTS: Final = re.compile(
    "ALERT.*(CERTIFICATE|CA|ACCESS_DENIED|HANDSHAKE_FAILURE|PROTOCOL_VERSION)"
)
"""Alerts that mean the server accepted no data, even if they arrive after the first request was sent."""

_EXPLANATIONS: Final = {
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "it requires a client certificate: use --cert and --key",
    "TLSV1_ALERT_UNKNOWN_CA": "it does not trust the CA that signed the client certificate",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "the client certificate has expired",
    "SSLV3_ALERT_CERTIFICATE_REVOKED": "the client certificate has been revoked",
    "WRONG_VERSION_NUMBER": "it does not use TLS: use http://",
    "RECORD_LAYER_FAILURE": "it does not use TLS: use http://",
}


class Tls(NamedTuple):
    """Paths of PEM files: the trusted CAs (the system's if empty), and a client certificate with its key.

    ``trusts_all`` skips verification of the server, which leaves protection only against passive
    eavesdroppers.
    """

    cacert: str = ""
    cert: str = ""
    key: str = ""
    trusts_all: bool = False

    def context(self) -> "SSLContext":
        """Return the SSL context for these options. Raises ConfigError, which names the file."""
        from raftkv.errors import ConfigError
        from raftkv.tls.contexts import Files, client_context, expiry_warning, utc_now

        files = Files(self.cert, self.key, self.cacert, flags=("--cert", "--key", "--cacert", ""))
        context = client_context(files, trusts_all=self.trusts_all)
        context.set_alpn_protocols(["http/1.1"])
        if self.cert and (problem := expiry_warning(self.cert, utc_now())):
            raise ConfigError(f"--cert {problem}")
        return context


def handshake_failure(error: BaseException | None) -> str:
    """Return why the TLS handshake with a member failed, or the empty string for any other error.

    After a failed handshake, the member has certainly not processed the request. Only the chain of
    ``__cause__`` is examined: ``__context__`` may be an unrelated error, such as another member's rejection.
    """
    from ssl import SSLCertVerificationError, SSLError

    while error is not None and not isinstance(error, SSLError):
        error = error.__cause__
    if error is None:
        return ""
    error = getattr(error, "certificate_error", error)  # aiohttp wraps the original error
    if isinstance(error, SSLCertVerificationError):
        text = getattr(error, "verify_message", "") or str(error)
        return f"its certificate is not trusted: {text}"
    reason = getattr(error, "reason", "") or ""
    return _EXPLANATIONS.get(reason, reason if _HANDSHAKE_ALERTS.search(reason) else "")
