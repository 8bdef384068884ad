"""``raftkv certs``: generate CAs and certificates for a test cluster or a class."""

import argparse
import re
from collections.abc import Iterator
from pathlib import Path

from raftkv.cli.output import Summary, print_result, print_stderr
from raftkv.errors import ConfigError
lazy from raftkv.lab.cluster import certs
lazy from raftkv.tls.generate import certificates_in, paths_of

_CLIENT = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]*")
_HOST = re.compile(r"[A-Za-z0-9*][A-Za-z0-9.-]*|[0-9a-fA-F:.]+")

USAGE_EXAMPLE = """\
start a member, using https://... URLs:
  raftkv serve --cert-file {0}/server.pem --key-file {0}/server-key.pem \\
    --trusted-ca-file {0}/ca.pem --client-cert-auth \\
    --peer-cert-file {0}/peer.pem --peer-key-file {0}/peer-key.pem \\
    --peer-trusted-ca-file {0}/peer-ca.pem --peer-client-cert-auth ...
connect a client:
  raftkv --endpoints https://HOST:2379 --cacert {0}/ca.pem --cert {0}/{1}.pem --key {0}/{1}-key.pem ...
Keep ca-key.pem and peer-ca-key.pem private: they sign new certificates. No member or client needs them."""


def run(arguments: argparse.Namespace) -> int:
    """Generate the missing certificates, then list the new files and show how to use them."""
    clients = arguments.client or ["root"]
    for name in clients:
        if not _CLIENT.fullmatch(name) or name in certs.RESERVED_NAMES or name.endswith("-key"):
            raise ConfigError(
                f"--client {name}: use letters, digits and . _ @ -, avoiding the names of the other files"
            )
    hosts = [host for text in arguments.host or [] for host in text.split(",") if host]
    for host in hosts:
        if not _HOST.fullmatch(host):
            raise ConfigError(f"--host {host}: use a host name or an IP address, without a port")
    directory = Path(arguments.directory)
    existing = set(map(str, directory.glob("*.pem")))
    made = certs.make(directory, hosts, clients, arguments.days, renews=arguments.renew)
    lines = [f"{'reissued' if path in existing else 'created'} {path}" for path in made]
    lines = lines or ["all files exist; --renew reissues the certificates"]
    values = {"folder": str(directory), "made": made}
    print_result(Summary([*lines, USAGE_EXAMPLE.format(directory, clients[0])], values), arguments)
    for warning in _warnings(directory, clients, renews=arguments.renew):
        print_stderr(f"raftkv: warning: {warning}")
    return 0


def _warnings(directory: Path, clients: list[str], *, renews: bool) -> Iterator[str]:
    """Name the certificates that their CA has not signed, and those that ``--renew`` has left out.

    Reissuing them unasked could undo a revocation.
    """
    for name in (*certs.MEMBER_FILES, *filter(_CLIENT.fullmatch, certs.clients_in(directory))):
        path, key = paths_of(directory, name)
        is_client = name not in certs.MEMBER_FILES
        if not certs.is_trusted(directory, name):
            problem = f"is not signed by the current {certs.signer_of(name)}.pem"
        elif renews and is_client and name not in clients:
            end = certificates_in(path)[0].not_valid_after_utc.date()
            problem = f"was not renewed, and is valid until {end}"
        else:
            continue
        flags = f"--renew --client {name}" if is_client else "--renew"
        new_key = "" if key.exists() else " with a new key"
        yield f"{path} {problem}; unless it is revoked, you can reissue it{new_key}: add {flags}"
