"""Generation of a CA and of the certificates that it signs, for labs, classes and tests.

New keys use the P-256 curve, which every client supports. This module needs the ``cryptography`` package,
which comes with the ``certs`` extra.
"""

import os
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from ipaddress import ip_address
from itertools import count
from pathlib import Path
from typing import Final, NamedTuple

from raftkv.errors import ConfigError
from raftkv.platform.console import pip_install
from raftkv.platform.generated import GeneratedFiles
from raftkv.tls.contexts import utc_now

try:
    from cryptography import x509
    from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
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

Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey | ed448.Ed448PrivateKey
"""The kinds of key that TLS can use. A user's own CA may have any of them."""


class Signed(NamedTuple):
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: Key

    @property
    def hosts(self) -> list[str]:
        """The host names and IP addresses that the certificate is valid for."""
        try:
            names = self.certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        except x509.ExtensionNotFound:
            return []
        return [str(name.value) for name in names]


def authority(name: str, key: Key | None = None) -> Signed:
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
    key: Key | None = None,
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


def _builder(name: str, key: Key, signer: Signed | None, end: datetime) -> x509.CertificateBuilder:
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject if signer is None else signer.certificate.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(utc_now(), end) - SKEW)
        .not_valid_after(end)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(_authority_key_id(key, signer), critical=False)
    )


def _authority_key_id(key: Key, signer: Signed | None) -> x509.AuthorityKeyIdentifier:
    """Return the ID by which TLS finds the issuer. A user's own CA may have chosen it in any way."""
    for extension in signer.certificate.extensions if signer else ():
        if isinstance(extension.value, x509.SubjectKeyIdentifier):
            return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(extension.value)
    return x509.AuthorityKeyIdentifier.from_issuer_public_key((signer.key if signer else key).public_key())


def _sign(builder: x509.CertificateBuilder, key: Key, signer: Signed | None) -> Signed:
    signing = key if signer is None else signer.key
    has_own_hash = isinstance(signing, ed25519.Ed25519PrivateKey | ed448.Ed448PrivateKey)
    return Signed(builder.sign(signing, None if has_own_hash else hashes.SHA256()), key)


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


def save(generated: GeneratedFiles, issued: Mapping[str, Signed]) -> None:
    """Write certificates by name, and their keys unless these exist. Raises ConfigError or OSError.

    A key cannot be made again, so none is ever replaced: the caller must have signed the existing one.
    """
    keys, certificates = {}, {}
    for name, made in issued.items():
        certificate, key = paths_of(generated.directory, name)
        certificates[certificate.name] = made.certificate.public_bytes(serialization.Encoding.PEM)
        if not os.path.lexists(key):
            keys[key.name] = made.key.private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            )
    generated.write(keys | certificates, private=keys)


def load(directory: Path, name: str) -> Signed | None:
    """Load a certificate and its key, or return None if one is missing. Raises ConfigError or OSError."""
    certificate, key = paths_of(directory, name)
    if not (certificate.exists() and key.exists() and (found := load_key(key))):
        return None
    if not (chain := certificates_in(certificate)):
        raise ConfigError(
            f"{certificate} is not a certificate in PEM format; move it away to generate a new one"
        )
    if found.public_key() != chain[0].public_key():
        raise ConfigError(
            f"{key} is not the key of {certificate}; bring back the matching file, "
            f"or move both away to generate new ones"
        )
    return Signed(chain[0], found)


def load_key(path: Path) -> Key | None:
    """Load a private key, or return None if there is none. Raises ConfigError or OSError."""
    if not os.path.lexists(path):
        return None
    try:
        found = serialization.load_pem_private_key(path.read_bytes(), None)
    except TypeError:
        raise ConfigError(f"{path} is encrypted; put a copy without a passphrase in its place") from None
    except ValueError, UnsupportedAlgorithm:
        found = None
    if not isinstance(found, Key):
        raise ConfigError(
            f"{path} is not an EC, RSA or EdDSA key in PEM format; move it away to generate a new one"
        )
    return found


def certificates_in(path: Path) -> list[x509.Certificate]:
    """Return the certificates in a PEM file, or [] if it has none that can be read."""
    try:
        return x509.load_pem_x509_certificates(path.read_bytes())
    except OSError, ValueError:
        return []


def self_signed(directory: Path, hosts: Sequence[str], years: int) -> tuple[str, str]:
    """Return the paths of a member's self-signed certificate and key, generating them if necessary.

    An existing certificate is replaced if it has expired or does not cover ``hosts``. If raftkv has no record
    of it, the new one gets another name, so that the member still starts. Raises ConfigError or OSError.
    """
    for part in (*reversed(directory.parents), directory):  # parents=True would not apply the mode to parents
        part.mkdir(mode=0o700, exist_ok=True)
    generated = GeneratedFiles(directory)
    for number in count():
        name = f"cert{number or ''}"
        certificate, key = paths_of(directory, name)
        found = load(directory, name)
        if found and found.certificate.not_valid_after_utc > utc_now() and {*hosts} <= {*found.hosts}:
            break
        if not generated.is_users(certificate.name):
            end = utc_now() + timedelta(days=365 * years)
            made = signed("raftkv", hosts, [SERVER, CLIENT], None, end=end, key=load_key(key))
            save(generated, {name: made})
            break
    return str(certificate), str(key)
