"""All certificates that a lab, a class or a local cluster needs, in one folder.

There are two authorities, one for clients and one for members: nobody who may ask may also vote. NAME.pem is
a certificate and NAME-key.pem its key, of ``ca`` and ``server``, ``peer-ca`` and ``peer``, and each client.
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
"""Files that no client's certificate can have."""


class Wanted(NamedTuple):
    """A certificate: its file, the name (CN) that it is for, who signs it, its hosts and uses."""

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
    """Make what is not there yet; return the paths of the certificates made. Raises ConfigError, OSError.

    ``hosts`` are where members can be reached, besides this machine: a new one makes the members'
    certificates anew. So does what is over within ``leeway`` days, and ``renews`` does so with all but the
    authorities. Keys stay.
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
    both = (generate.SERVER, generate.CLIENT)  # a real etcd calls itself with its server's certificate
    return [
        Wanted("server", "raftkv", CLIENTS, here, both),
        Wanted("peer", "raftkv-peer", MEMBERS, here, both),
        *(Wanted(name, name, CLIENTS, (), (generate.CLIENT,)) for name in clients),
    ]
