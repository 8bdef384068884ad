"""Generates all certificates for a lab, a class or a local cluster in one directory.

There are two CAs, one for clients and one for peers, so a client certificate cannot be used to join the
cluster. NAME.pem is a certificate and NAME-key.pem its key, for ``ca``, ``server``, ``peer-ca``, ``peer`` and
each client.
"""

import os
import socket
from collections.abc import Callable, Collection, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Final, NamedTuple

from raftkv.errors import ConfigError
from raftkv.lab.cluster.errors import command_hint
from raftkv.platform import console
from raftkv.platform.generated import RECORD_FILE, GeneratedFiles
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


class Blocked(NamedTuple):
    """A certificate that is due, and cannot be issued.

    ``missing_key`` is its CA's key, if that is away. ``other_hosts`` are those that only the old one has.
    """

    file: str
    reason: str
    missing_key: str
    in_the_way: Sequence[str]
    other_hosts: Sequence[str]


def make(
    directory: Path,
    hosts: Sequence[str],
    clients: Sequence[str],
    days: int,
    *,
    renews: bool = False,
    leeway: int = 0,
    required: Collection[str] | None = None,
    warn: Callable[[str], None] = lambda _: None,
) -> list[str]:
    """Create the missing certificates and return their paths. Raises ConfigError or OSError.

    ``hosts`` are the members' addresses besides this machine's; adding one reissues the members'
    certificates. A certificate that expires within ``leeway`` days is also reissued, and ``renews`` reissues
    all except the CAs. Existing keys are kept.

    Nothing is written if a CA must sign and its key is away, or if a user's own file is in the way. A caller
    that only starts a server names the certificates that are ``required`` for that. These obstacles are then
    errors only if one of those is missing or has expired. If one is about to expire, this calls ``warn``.
    """
    generated, now = GeneratedFiles(directory), utc_now()
    authorities = {file: _authority(directory, file) for file in CA_NAMES}
    issued = {
        file: authority
        for file, authority in authorities.items()
        if authority and not (directory / f"{file}.pem").exists()
    }
    blocked: list[Blocked] = []
    expiring: list[Blocked] = []
    for request in _requests(hosts, clients):
        old = generate.load(directory, request.file)
        is_users = generated.is_users(f"{request.file}.pem")
        # A user's own certificate need not be valid for this machine.
        wanted = [host for host in request.hosts if host in hosts or not is_users]
        reason = _why_due(directory, request.file, wanted, old, leeway) or ("renewal" if renews else "")
        if not reason:
            continue
        signer, in_the_way = authorities[request.signer], _files_in_the_way(generated, request.file)
        other_hosts = [host for host in (old.hosts if old else ()) if host not in request.hosts]
        if signer and not in_the_way:
            issued[request.file] = _issue(directory, request, other_hosts, signer, days)
            continue
        missing_key = "" if signer else str(generate.paths_of(directory, request.signer)[1])
        failure = Blocked(request.file, reason, missing_key, in_the_way, other_hosts if is_users else [])
        time_left = old.certificate.not_valid_after_utc - now if old else timedelta()
        if required is None or (request.file in required and time_left <= timedelta()):
            blocked.append(failure)
        elif request.file in required and time_left < timedelta(days=leeway):
            expiring.append(failure)
    if blocked:
        raise ConfigError(f"no certificate was written, because {_explain(directory, blocked)}")
    if expiring:
        warn(f"warning: {_explain(directory, expiring)}")
    if issued:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        generate.save(generated, issued)
    return [str(generate.paths_of(directory, file)[0]) for file in issued]


def _issue(
    directory: Path,
    request: CertificateRequest,
    other_hosts: Sequence[str],
    signer: generate.Signed,
    days: int,
) -> generate.Signed:
    """Return a new certificate, for the existing key if there is one."""
    key = generate.load_key(generate.paths_of(directory, request.file)[1])
    hosts, end = [*request.hosts, *other_hosts], utc_now() + timedelta(days=days)
    return generate.signed(request.name, hosts, request.uses, signer, end=end, key=key)


def _files_in_the_way(generated: GeneratedFiles, file: str) -> list[str]:
    """Return the files that issuing a certificate would destroy or misuse."""
    certificate, key = generate.paths_of(generated.directory, file)
    names = list(filter(generated.is_users, (certificate.name, RECORD_FILE)))
    is_new = certificate.name in names or not certificate.exists()
    if is_new and file not in MEMBER_FILES and os.path.lexists(key):
        names.append(key.name)  # a client's old certificate may have been revoked, so its key is not reused
    return names


def _explain(directory: Path, blocked: Sequence[Blocked]) -> str:
    """Say why these certificates are due, and give all steps after which they can be issued."""
    lines = ["raftkv cannot issue " + ", ".join(f"{one.file}.pem ({one.reason})" for one in blocked)]
    if keys := sorted({one.missing_key for one in blocked} - {""}):
        lines.append(f"signing needs a CA's key: bring back {' and '.join(keys)}")
    if names := dict.fromkeys(name for one in blocked for name in one.in_the_way):
        lines.append(
            f"raftkv replaces only the certificates that it has recorded as its own, and gives a client's "
            f"new one a new key: move {', '.join(names)} out of {directory}"
        )
    if hosts := dict.fromkeys(host for one in blocked for host in one.other_hosts):
        command = command_hint(console.join(["certs", str(directory), "--host", ",".join(hosts)]))
        lines.append(f"then, so that they keep their other hosts, run: {command}")
    return "\n".join(lines)


def remove(directory: Path) -> None:
    """Delete the certificates and keys that raftkv has generated, except those that a user's file needs."""
    generated = GeneratedFiles(directory)
    pairs = {
        file: [path.name for path in generate.paths_of(directory, file)]
        for file in {name.removesuffix(".pem").removesuffix("-key") for name in generated.recorded}
    }
    kept = {file for file, names in pairs.items() if any(map(generated.is_users, names))}
    kept |= set(map(signer_of, kept.intersection(MEMBER_FILES)))  # or the next cluster would not trust them
    generated.remove(name for file in pairs.keys() - kept for name in pairs[file])


def _why_due(
    directory: Path, file: str, hosts: Sequence[str], old: generate.Signed | None, leeway: int
) -> str:
    """Return why a certificate for ``hosts`` must be issued, or "" if the ``old`` one will do."""
    if old is None:
        certificate, key = generate.paths_of(directory, file)
        return f"its {key.name} is missing" if certificate.exists() else "new"
    if old.certificate.not_valid_after_utc < utc_now() + timedelta(days=leeway):
        return f"valid only until {old.certificate.not_valid_after_utc.date()}"
    lacking = [host for host in hosts if host not in old.hosts]
    return f"it lacks the host {lacking[0]}" if lacking else ""


def _authority(directory: Path, file: str) -> generate.Signed | None:
    """Return a CA, or None if its key is away. One without a certificate gets a new one, not yet saved."""
    certificate, key = generate.paths_of(directory, file)
    if os.path.lexists(certificate):  # a link to a disk that is not mounted counts too
        return generate.load(directory, file)
    # With the same name and key, whatever the CA has signed stays valid.
    return generate.authority(CA_NAMES[file], generate.load_key(key))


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
