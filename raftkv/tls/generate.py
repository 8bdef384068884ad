"""Generation of a CA and of the certificates that it signs, for labs, classes and tests.

Keys use the P-256 curve, which every client supports. This module needs the ``cryptography`` package, which
comes with the ``certs`` extra.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Final, NamedTuple

from raftkv.errors import ConfigError
from raftkv.platform import files
from raftkv.platform.console import pip_install
from raftkv.tls.contexts import utc_now

try:
    from cryptography import x509
    from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
except ImportError as error:
    raise ConfigError(
        f"generating certificates needs an extra package: {pip_install('raftkv[certs]')}"
    ) from error

AUTHORITY_DAYS: Final = 3650
SKEW: Final = timedelta(hours=1)
"""Certificates are backdated by this much, because other machines' clocks may be behind."""

Use = x509.ObjectIdentifier
SERVER: Final = ExtendedKeyUsageOID.SERVER_AUTH
CLIENT: Final = ExtendedKeyUsageOID.CLIENT_AUTH

_FIRST_EXTENSIONS: Final = (
    x509.SubjectKeyIdentifier,
    x509.AuthorityKeyIdentifier,
    x509.BasicConstraints,
    x509.KeyUsage,
)
"""How the extensions of raftkv's certificates begin. The order differs from that of other tools."""


class Signed(NamedTuple):
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def hosts(self) -> list[str]:
        """The host names and IP addresses that the certificate is valid for."""
        try:
            names = self.certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        except x509.ExtensionNotFound:
            return []
        return [str(name.value) for name in names]


def authority(name: str, key: ec.EllipticCurvePrivateKey | None = None) -> Signed:
    """Return a new self-signed CA. Reuse ``key`` if it is given."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    builder = _builder(name, key, None, utc_now() + timedelta(days=AUTHORITY_DAYS))
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    builder = builder.add_extension(_usage(signs=True), critical=True)
    return _sign(builder, key, None)


def signed(
    name: str,
    hosts: Sequence[str],
    uses: Sequence[Use],
    signer: Signed | None,
    *,
    end: datetime,
    key: ec.EllipticCurvePrivateKey | None = None,
) -> Signed:
    """Issue a certificate for ``name`` and ``hosts`` that expires at ``end``.

    Reuse ``key`` if it is given.
    """
    key = key or ec.generate_private_key(ec.SECP256R1())
    builder = _builder(name, key, signer, end)
    builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
    builder = builder.add_extension(_usage(signs=False), critical=True)
    builder = builder.add_extension(x509.ExtendedKeyUsage(uses), critical=False)
    if hosts:
        names = x509.SubjectAlternativeName([_host(host) for host in hosts])
        builder = builder.add_extension(names, critical=False)
    return _sign(builder, key, signer)


def is_signed_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    """Return whether the CA ``issuer`` has signed a certificate."""
    try:
        certificate.verify_directly_issued_by(issuer)
    except InvalidSignature, UnsupportedAlgorithm, ValueError, TypeError:
        return False
    return True


def _builder(
    name: str, key: ec.EllipticCurvePrivateKey, signer: Signed | None, end: datetime
) -> x509.CertificateBuilder:
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    signing = key if signer is None else signer.key
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject if signer is None else signer.certificate.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(utc_now(), end) - SKEW)
        .not_valid_after(end)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signing.public_key()), critical=False
        )
    )


def _sign(builder: x509.CertificateBuilder, key: ec.EllipticCurvePrivateKey, signer: Signed | None) -> Signed:
    return Signed(builder.sign(key if signer is None else signer.key, hashes.SHA256()), key)


def _usage(*, signs: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=signs,
        crl_sign=signs,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _host(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(text))
    except ValueError:
        return x509.DNSName(text)


# ---------------------------------------------------------------- files


def paths_of(directory: Path, name: str) -> tuple[Path, Path]:
    """Return the paths of a certificate and its key."""
    return directory / f"{name}.pem", directory / f"{name}-key.pem"


def is_generated(path: Path) -> bool:
    """Return whether a file holds a certificate that ``save`` wrote, and nothing else.

    Neither the subject nor the issuer can tell, because raftkv also signs with a user's own CA.
    """
    found = certificates_in(path)
    if not found or path.read_bytes().split() != found[0].public_bytes(serialization.Encoding.PEM).split():
        return False
    kinds = tuple(type(extension.value) for extension in found[0].extensions)
    return kinds[: len(_FIRST_EXTENSIONS)] == _FIRST_EXTENSIONS and len(found[0].subject) == 1


def save(directory: Path, name: str, made: Signed) -> str:
    """Write a certificate, and return its path. Write its key too, for the owner alone, unless that exists.

    A key cannot be made again, so none is ever replaced: the caller must have signed the existing one.
    """
    certificate, key = paths_of(directory, name)
    encoded = made.key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    if not os.path.lexists(key):
        files.write_atomically(key, encoded, 0o600)
    files.write_atomically(certificate, made.certificate.public_bytes(serialization.Encoding.PEM), 0o644)
    return str(certificate)


def load(directory: Path, name: str) -> Signed | None:
    """Load the files that ``save`` wrote, or return None if they are missing.

    Raises ConfigError if invalid.
    """
    certificate, key = paths_of(directory, name)
    if not (certificate.exists() and key.exists()):
        return None
    try:
        found = serialization.load_pem_private_key(key.read_bytes(), None)
        made = x509.load_pem_x509_certificate(certificate.read_bytes())
    except (OSError, ValueError, TypeError) as error:
        raise ConfigError(f"{certificate}, {key}: {error}; move them away to generate new ones") from error
    if not isinstance(found, ec.EllipticCurvePrivateKey):
        raise ConfigError(
            f"{certificate}, {key}: not generated by raftkv; move them away to generate new ones"
        )
    if found.public_key() != made.public_key():
        raise ConfigError(
            f"{key} is not the key of {certificate}; bring back the matching file, "
            f"or move both away to generate new ones"
        )
    return Signed(made, found)


def load_key(path: Path) -> ec.EllipticCurvePrivateKey | None:
    """Load a key that ``save`` wrote, or return None if there is none. Raises ConfigError or OSError."""
    if not os.path.lexists(path):
        return None
    with suppress(ValueError, TypeError):
        found = serialization.load_pem_private_key(path.read_bytes(), None)
        if isinstance(found, ec.EllipticCurvePrivateKey):
            return found
    raise ConfigError(f"{path}: not generated by raftkv; move it away to generate a new one")


def certificates_in(path: Path) -> list[x509.Certificate]:
    """Return the certificates in a PEM file, or [] if it has none that can be read."""
    try:
        return x509.load_pem_x509_certificates(path.read_bytes())
    except OSError, ValueError:
        return []


def self_signed(directory: Path, hosts: Sequence[str], years: int) -> tuple[str, str]:
    """Return the paths of a member's self-signed certificate and key, generating them if necessary.

    An existing certificate is replaced if it has expired or does not cover ``hosts``. Raises ConfigError or
    OSError.
    """
    for part in (*reversed(directory.parents), directory):  # parents=True would not apply the mode to parents
        part.mkdir(mode=0o700, exist_ok=True)
    found = load(directory, "cert")
    is_good = found is not None and found.certificate.not_valid_after_utc > utc_now()
    certificate, key = paths_of(directory, "cert")
    if found is None or not is_good or not {*hosts} <= {*found.hosts}:
        if os.path.lexists(certificate) and not is_generated(certificate):
            raise ConfigError(f"{certificate}: not generated by raftkv; move it away to generate a new one")
        end = utc_now() + timedelta(days=365 * years)
        save(directory, "cert", signed("raftkv", hosts, [SERVER, CLIENT], None, end=end, key=load_key(key)))
    return str(certificate), str(key)
