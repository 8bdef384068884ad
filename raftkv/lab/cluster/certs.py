"""Generates all certificates for a lab, a class or a local cluster in one directory.

There are two CAs, one for clients and one for peers, so a client certificate cannot be used to join the
cluster. NAME.pem is a certificate and NAME-key.pem its key, for ``ca``, ``server``, ``peer-ca``, ``peer`` and
each client.
"""

import socket
from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path
from typing import Final, NamedTuple

from raftkv.tls import generate
from raftkv.tls.contexts import utc_now

LOCAL: Final = ("localhost", "127.0.0.1", "::1")
CLIENTS: Final = "ca"
MEMBERS: Final = "peer-ca"
TAKEN: Final = frozenset({CLIENTS, MEMBERS, "server", "peer"})
"""File names that are not available for client certificates."""


class Wanted(NamedTuple):
    """A certificate to issue: its file name, common name (CN), signing CA, hosts and key usages."""

    file: str
    name: str
    signer: str
    hosts: Sequence[str]
    uses: Sequence[generate.Use]


def make(
    folder: Path,
    hosts: Sequence[str],
    clients: Sequence[str],
    days: int,
    *,
    renews: bool = False,
    leeway: int = 0,
) -> list[str]:
    """Create the missing certificates and return their paths. Raises ConfigError or OSError.

    ``hosts`` are the members' addresses besides this machine's; adding one reissues the members'
    certificates. A certificate that expires within ``leeway`` days is also reissued, and ``renews`` reissues
    all except the CAs. Existing keys are kept.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    made = []
    signers = {}
    for file, title in ((CLIENTS, "raftkv clients"), (MEMBERS, "raftkv members")):
        found = generate.load(folder, file)
        if found is None:
            found = generate.authority(title)
            made.append(generate.save(folder, file, found))
        signers[file] = found
    end = utc_now() + timedelta(days=days)
    for wanted in _wanted(hosts, clients):
        old = generate.load(folder, wanted.file)
        known = [] if old is None else old.hosts
        ends = old is not None and old.certificate.not_valid_after_utc < utc_now() + timedelta(days=leeway)
        if old is None or renews or ends or not {*wanted.hosts} <= {*known}:
            names = [*dict.fromkeys((*known, *wanted.hosts))]
            key = None if old is None else old.key
            new = generate.signed(wanted.name, names, wanted.uses, signers[wanted.signer], end=end, key=key)
            made.append(generate.save(folder, wanted.file, new))
    return made


def _wanted(hosts: Sequence[str], clients: Sequence[str]) -> list[Wanted]:
    here = [*dict.fromkeys((*LOCAL, socket.gethostname(), *hosts))]
    both = (generate.SERVER, generate.CLIENT)  # etcd connects to itself with its server certificate
    return [
        Wanted("server", "raftkv", CLIENTS, here, both),
        Wanted("peer", "raftkv-peer", MEMBERS, here, both),
        *(Wanted(name, name, CLIENTS, (), (generate.CLIENT,)) for name in clients),
    ]
