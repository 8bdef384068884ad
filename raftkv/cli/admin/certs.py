"""``raftkv certs``: authorities and certificates for a lab or a class, in a folder."""

import argparse
import re
from pathlib import Path

from raftkv.cli.kv.forms import Facts, show
from raftkv.errors import ConfigError

_CLIENT = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]*")
_HOST = re.compile(r"[A-Za-z0-9*][A-Za-z0-9.-]*|[0-9a-fA-F:.]+")

USE = """\

a member, with https://... as URLs:
  raftkv serve --cert-file {0}/server.pem --key-file {0}/server-key.pem \\
    --trusted-ca-file {0}/ca.pem --client-cert-auth \\
    --peer-cert-file {0}/peer.pem --peer-key-file {0}/peer-key.pem \\
    --peer-trusted-ca-file {0}/peer-ca.pem --peer-client-cert-auth ...
a client:
  raftkv --endpoints https://HOST:2379 --cacert {0}/ca.pem --cert {0}/{1}.pem --key {0}/{1}-key.pem ...

ca-key.pem and peer-ca-key.pem let others in: no member and no client needs them."""


def run(arguments: argparse.Namespace) -> int:
    """Make what is not there yet, and print what was made and how it is used."""
    from raftkv.lab.cluster import certs

    clients = arguments.client or ["root"]
    for name in clients:
        if not _CLIENT.fullmatch(name) or name in certs.RESERVED_NAMES or name.endswith("-key"):
            raise ConfigError(
                f"--client {name}: use letters, digits and . _ @ -, and no name of another file"
            )
    hosts = [host for text in arguments.host or [] for host in text.split(",") if host]
    for host in hosts:
        if not _HOST.fullmatch(host):
            raise ConfigError(f"--host {host}: use a name or an address, without a port")
    folder = Path(arguments.folder)
    made = certs.make(folder, hosts, clients, arguments.days, renews=arguments.renew)
    lines = [f"made {path}" for path in made] or ["all of them are there; --renew makes them anew"]
    facts = {"folder": str(folder), "made": made}
    show(Facts([*lines, USE.format(folder, clients[0])], facts), arguments)
    return 0
