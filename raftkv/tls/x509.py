"""Reading a certificate's common name, host names and expiry time (RFC 5280)."""

import re
from base64 import b64decode, encodebytes
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from ipaddress import ip_address
from typing import Any, Final

SEQUENCE: Final = 0x30
UTC_TIME: Final = 0x17
GENERALIZED_TIME: Final = 0x18
VERSION: Final = 0xA0

_PEM: Final = re.compile("-----BEGIN (CERTIFICATE|X509 CRL)-----(.*?)-----END", re.DOTALL)

Certificate = Mapping[str, Any]
"""A certificate as ``SSLSocket.getpeercert`` returns it."""


def common_name(certificate: Certificate) -> str:
    """Return the subject's common name, or the empty string. As in Go, the last of several wins."""
    names = [value for part in certificate.get("subject", ()) for name, value in part if name == "commonName"]
    return names[-1] if names else ""


def matches_host(certificate: Certificate, host: str) -> bool:
    """Return whether a certificate is valid for a host name or IP address. The common name is ignored."""
    for kind, value in certificate.get("subjectAltName", ()):
        if kind == "DNS" and _matches_name(value.lower().rstrip("."), host.lower().rstrip(".")):
            return True
        if kind == "IP Address" and _same_address(value, host):
            return True
    return False


def _matches_name(pattern: str, host: str) -> bool:
    """Match a host name against a pattern in which a leading ``*.`` is one label (RFC 9525 §6.3)."""
    if not pattern.startswith("*."):
        return pattern == host
    first, _, rest = host.partition(".")
    return bool(first) and rest == pattern[2:]


def _same_address(one: str, other: str) -> bool:
    try:
        return ip_address(one.strip()) == ip_address(other)
    except ValueError:
        return False


def not_after(pem: str) -> datetime:
    """Return the expiry time of the first certificate or revocation list in ``pem``.

    The ``ssl`` module exposes this only for the peer's certificate, so the DER is read here. The result is
    the second time value in a certificate's validity field (RFC 5280 §4.1), or among a list's top-level
    fields (§5.1). Raises ValueError if there is neither, and IndexError for a list without ``nextUpdate``.
    """
    found = _PEM.search(pem)
    if found is None:
        raise ValueError("no PEM certificate found")
    (_, whole), *_ = _parts(b64decode(found[2]))
    (_, signed), *_ = _parts(whole)
    parts = [part for part in _parts(signed) if part[0] != VERSION]
    times = [part for part in parts if part[0] in (UTC_TIME, GENERALIZED_TIME)] or [*_parts(parts[3][1])]
    kind, text = times[1]
    written = text.decode("ascii")
    if kind == UTC_TIME:  # a two-digit year, from 1950 to 2049
        written = ("19" if written >= "50" else "20") + written
    return datetime.strptime(written, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC)


def crl_to_pem(data: bytes) -> str | None:
    """Return a DER revocation list as PEM, or None if ``data`` is anything else.

    Unlike a certificate or a key, a list has a time among its top-level fields (RFC 5280 §5.1).
    """
    try:
        ((tag, whole),) = _parts(data)
        (_, signed), *_ = _parts(whole)
        is_list = tag == SEQUENCE and any(kind in (UTC_TIME, GENERALIZED_TIME) for kind, _ in _parts(signed))
    except (ValueError, IndexError):
        return None
    return (
        f"-----BEGIN X509 CRL-----\n{encodebytes(data).decode()}-----END X509 CRL-----\n" if is_list else None
    )


def _parts(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and content of each DER value (X.690 §8.1).

    Raises ValueError if ``data`` is truncated.
    """
    position = 0
    while position < len(data):
        tag, length = data[position], data[position + 1]
        position += 2
        if length & 0x80:
            size = length & 0x7F
            length = int.from_bytes(data[position : position + size], "big")
            position += size
        if position + length > len(data):
            raise ValueError("truncated certificate")
        yield tag, data[position : position + length]
        position += length
