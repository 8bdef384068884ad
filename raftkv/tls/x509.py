"""Reading a certificate's common name, host names and expiry time, and revocation lists (RFC 5280).

The ``ssl`` module cannot read a revocation list's entries, or a member's own certificate. ``cryptography``
can, but it is an optional extra, and a member must serve TLS without it. So the few fields that are needed
are read from the DER here.
"""

import re
from base64 import b64decode, encodebytes
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from ipaddress import ip_address
from typing import Any, Final, NamedTuple

INTEGER: Final = 0x02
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
    """Return when the first certificate in ``pem`` expires (RFC 5280 §4.1).

    Raises ValueError or IndexError.
    """
    found = _PEM.search(pem)
    if found is None:
        raise ValueError("no PEM certificate found")
    _serial, _algorithm, _issuer, (_, validity), *_ = _signed_fields(b64decode(found[2]))
    _, end = _parts(validity)
    return _time(*end)


Name = tuple[tuple[bytes, bytes], ...]
"""The type and text of each attribute of a distinguished name."""


class Revocations(NamedTuple):
    """The revoked serial numbers by issuer, and the period in which all of their lists are valid."""

    serials: dict[Name, set[bytes]]
    issued: datetime
    expires: datetime

    def rejection(self, certificate: bytes) -> str:
        """Return the reason why a certificate in DER is refused, or the empty string."""
        try:
            (_, serial), _, (_, issuer), *_ = _signed_fields(certificate)
            revoked = self.serials.get(_name(issuer))
        except ValueError, IndexError:
            return "the certificate is not in DER"
        if revoked is None:
            return "there is no revocation list from the certificate's CA"
        return f"certificate revoked (serial number {serial.hex()})" if serial in revoked else ""


def read_revocations(pem: str) -> Revocations:
    """Read all revocation lists in ``pem`` (RFC 5280 §5.1). Raises ValueError or IndexError."""
    serials: dict[Name, set[bytes]] = {}
    issued, expires = datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)
    for found in _PEM.finditer(pem):
        fields = [part for part in _signed_fields(b64decode(found[2])) if part[0] != INTEGER]
        _algorithm, (_, issuer), this_update, *optional = fields
        issued = max(issued, _time(*this_update))
        revoked = serials.setdefault(_name(issuer), set())
        for kind, content in optional:
            if kind == SEQUENCE:
                for _, entry in _parts(content):
                    (_, serial), *_ = _parts(entry)
                    revoked.add(serial)
            else:
                expires = min(expires, _time(kind, content))
    return Revocations(serials, issued, expires)


def _name(content: bytes) -> Name:
    """Read a name without its string types: a CA may use different ones in certificates and in lists."""
    attributes = (_parts(attribute) for _, group in _parts(content) for _, attribute in _parts(group))
    return tuple(sorted((kind, text) for (_, kind), (_, text) in attributes))


def _signed_fields(data: bytes) -> list[tuple[int, bytes]]:
    """Return the signed fields, without the version of a certificate or the extensions of a list."""
    (_, whole), *_ = _parts(data)
    (_, signed), *_ = _parts(whole)
    return [part for part in _parts(signed) if part[0] != VERSION]


def _time(kind: int, text: bytes) -> datetime:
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
    except ValueError, IndexError:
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
