"""What a certificate says: whose it is, and until when it is good (RFC 5280)."""

import re
from base64 import b64decode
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
"""As ``getpeercert`` of a connection returns it."""


def common_name(certificate: Certificate) -> str:
    """Return the name of who was given a certificate: the last CN there is, as Go has it; "" for none."""
    names = [value for part in certificate.get("subject", ()) for name, value in part if name == "commonName"]
    return names[-1] if names else ""


def is_for(certificate: Certificate, host: str) -> bool:
    """Tell whether a certificate is good for a host's name or address. The CN says nothing about that."""
    for kind, value in certificate.get("subjectAltName", ()):
        if kind == "DNS" and _fits(value.lower().rstrip("."), host.lower().rstrip(".")):
            return True
        if kind == "IP Address" and _same_address(value, host):
            return True
    return False


def _fits(pattern: str, host: str) -> bool:
    """Compare names; ``*.`` stands for one label in front (RFC 9525 §6.3)."""
    if not pattern.startswith("*."):
        return pattern == host
    first, _, rest = host.partition(".")
    return bool(first) and rest == pattern[2:]


def _same_address(one: str, other: str) -> bool:
    try:
        return ip_address(one.strip()) == ip_address(other)
    except ValueError:
        return False


def good_until(pem: str) -> datetime:
    """Return when the first certificate, or revocation list, of a text in PEM ends.

    The ssl module tells that only of the other side's, so it is looked up here: the second time in the fourth
    or fifth part of what was signed (RFC 5280 §4.1), and of a list among these parts (§5.1). Raises
    ValueError where there is none of them, and IndexError for a list that has no end.
    """
    found = _PEM.search(pem)
    if found is None:
        raise ValueError("no certificate in PEM")
    (_, whole), *_ = _parts(b64decode(found[2]))
    (_, signed), *_ = _parts(whole)
    parts = [part for part in _parts(signed) if part[0] != VERSION]
    times = [part for part in parts if part[0] in (UTC_TIME, GENERALIZED_TIME)] or [*_parts(parts[3][1])]
    kind, text = times[1]
    written = text.decode("ascii")
    if kind == UTC_TIME:  # two digits of the year, from 1950 to 2049
        written = ("19" if written >= "50" else "20") + written
    return datetime.strptime(written, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC)


def _parts(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield tag and content of each value in DER (X.690 §8.1). Raises ValueError where it is cut off."""
    position = 0
    while position < len(data):
        tag, length = data[position], data[position + 1]
        position += 2
        if length & 0x80:
            size = length & 0x7F
            length = int.from_bytes(data[position : position + size], "big")
            position += size
        if position + length > len(data):
            raise ValueError("a certificate that ends too early")
        yield tag, data[position : position + length]
        position += length
