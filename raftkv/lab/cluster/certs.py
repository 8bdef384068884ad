"""Generates all certificates for a lab, a class or a local cluster in one directory.

There are two CAs, one for clients and one for peers, so a client certificate cannot be used to join the
cluster. NAME.pem is a certificate and NAME-key.pem its key, for ``ca``, ``server``, ``peer-ca``, ``peer`` and
each client.
"""

import os
import socket
from collections.abc import Collection, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Final, NamedTuple

from raftkv.errors import ConfigError
from raftkv.tls import generate
from raftkv.tls.contexts import utc_now

LOOPBACK_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
CLIENT_CA: Final = "ca"
PEER_CA: Final = "peer-ca"
CA_NAMES: Final = {CLIENT_CA: "raftkv clients", PEER_CA: "raftkv members"}
MEMBER_FILES: Final = ("server", "peer")
RESERVED_NAMES: Final = frozenset({*CA_NAMES, *MEMBER_FILES})
"""File names that are not available for client certificates."""


class CertificateRequest(NamedTuple):
    """A certificate to issue: its file name, common name (CN), signing CA, hosts and key usages."""

    file: str
    name: str
    signer: str
    hosts: Sequence[str]
    uses: Sequence[generate.Use]


def make(
    directory: Path,
    hosts: Sequence[str],
    clients: Sequence[str],
    days: int,
    *,
    renews: bool = False,
    leeway: int = 0,
    required: Collection[str] | None = None,
) -> list[str]:
    """Create the missing certificates and return their paths. Raises ConfigError or OSError.

    ``hosts`` are the members' addresses besides this machine's; adding one reissues the members'
    certificates. A certificate that expires within ``leeway`` days is also reissued, and ``renews`` reissues
    all except the CAs. Existing keys are kept.

    A CA's certificate is never replaced. If a CA must sign and its key is away, nothing is written. A caller
    that only starts a server names the certificates that are ``required`` for that. A missing key is then
    an error only if one of those is missing or has expired.
    """
    authorities = {file: _authority(directory, file) for file in CA_NAMES}
    issued = {
        file: authority
        for file, authority in authorities.items()
        if authority and not (directory / f"{file}.pem").exists()
    }
    now, blocked, keys_away = utc_now(), [], set()
    for request in _requests(hosts, clients):
        old = generate.load(directory, request.file)
        reason = _why_due(directory, request, old, leeway)
        if not (reason or renews):
            continue
        is_valid = old is not None and old.certificate.not_valid_after_utc > now
        if signer := authorities[request.signer]:
            old_hosts, key = ([], None) if old is None else (old.hosts, old.key)
            names = list(dict.fromkeys((*old_hosts, *request.hosts)))
            issued[request.file] = generate.signed(
                request.name, names, request.uses, signer, end=now + timedelta(days=days), key=key
            )
        elif required is None or (request.file in required and not is_valid):
            blocked.append(f"{request.file}.pem ({reason or 'renewal'})")
            keys_away.add(str(directory / f"{request.signer}-key.pem"))
    if blocked:
        raise ConfigError(
            f"a CA's key is needed to sign {', '.join(blocked)}\n"
            f"no certificate was written; bring back {' and '.join(sorted(keys_away))}, "
            f"and run the command again"
        )
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    return [generate.save(directory, file, one, keeps_key=file in CA_NAMES) for file, one in issued.items()]


def _why_due(directory: Path, request: CertificateRequest, old: generate.Signed | None, leeway: int) -> str:
    """Return why a certificate must be issued, or "" if the ``old`` one will do."""
    if old is None:
        certificate, key = generate.paths_of(directory, request.file)
        return f"its {key.name} is missing" if certificate.exists() else "new"
    if old.certificate.not_valid_after_utc < utc_now() + timedelta(days=leeway):
        return f"valid only until {old.certificate.not_valid_after_utc.date()}"
    lacking = [host for host in request.hosts if host not in old.hosts]
    return f"it lacks the host {lacking[0]}" if lacking else ""


def _authority(directory: Path, file: str) -> generate.Signed | None:
    """Return a CA, or None if its key is away. One without a certificate gets a new one, not yet saved."""
    certificate, key = generate.paths_of(directory, file)
    if os.path.lexists(certificate):  # a link to a disk that is not mounted counts too
        return generate.load(directory, file)
    # With the same name and key, whatever the CA has signed stays valid.
    return generate.authority(CA_NAMES[file], generate.load_key(key) if os.path.lexists(key) else None)


def clients_in(directory: Path) -> list[str]:
    """Return the clients that have a certificate in a directory, with or without their keys."""
    return [
        path.stem
        for path in sorted(directory.glob("*.pem"))
        if path.stem not in RESERVED_NAMES
        and any(one.subject.rfc4514_string() == f"CN={path.stem}" for one in generate.certificates_in(path))
    ]


def signer_of(file: str) -> str:
    """Return the CA that signs a member's or a client's certificate."""
    return PEER_CA if file == "peer" else CLIENT_CA


def is_trusted(directory: Path, file: str) -> bool:
    """Return whether a CA in the directory has signed a certificate. A CA's file may hold several."""
    return any(
        generate.is_signed_by(certificate, issuer)
        for certificate in generate.certificates_in(directory / f"{file}.pem")
        for issuer in generate.certificates_in(directory / f"{signer_of(file)}.pem")
    )


def _requests(hosts: Sequence[str], clients: Sequence[str]) -> list[CertificateRequest]:
    """Return the certificates to issue: one server and one peer certificate, and one for each client."""
    here = [*dict.fromkeys((*LOOPBACK_HOSTS, socket.gethostname(), *hosts))]
    both = (generate.SERVER, generate.CLIENT)  # etcd connects to itself with its server certificate
    return [
        CertificateRequest("server", "raftkv", CLIENT_CA, here, both),
        CertificateRequest("peer", "raftkv-peer", PEER_CA, here, both),
        *(CertificateRequest(name, name, CLIENT_CA, (), (generate.CLIENT,)) for name in clients),
    ]
