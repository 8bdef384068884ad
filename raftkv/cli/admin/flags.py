"""The flags of ``raftkv serve``: etcd's names and defaults, each also as ``RAFTKV_...``."""

import argparse
from collections.abc import Mapping
from typing import NamedTuple

from raftkv.cli.words import CLIENT_VARIABLES
from raftkv.errors import ConfigError

PREFIX = "RAFTKV_"
OTHER_VARIABLES = frozenset({"RAFTKV_DATA", "RAFTKV_PORTS", "RAFTKV_PROGRAM"}) | CLIENT_VARIABLES
"""Variables of the verbs for the local cluster and of clients; ``serve`` does not read them."""

CHAOS_TOKEN = "RAFTKV_CHAOS_TOKEN"  # noqa: S105 - a name, no secret
"""A variable that is no flag, for everybody on the machine sees a command line."""


class Flag(NamedTuple):
    """One flag. ``default`` is the text shown in the help; the value is set by the configuration."""

    name: str
    default: str
    help: str
    alone: str | None = None
    """What the flag means without a value; None: it needs one."""

    @property
    def field(self) -> str:
        """Name of the field in the configuration."""
        return self.name.replace("-", "_")

    @property
    def words(self) -> list[str]:
        """How it is given; what etcd 3.5 calls experimental has a name without that word later."""
        return [f"--{name}" for name in dict.fromkeys((self.name, self.name.removeprefix("experimental-")))]

    @property
    def variable(self) -> str:
        """Name of the environment variable."""
        return PREFIX + self.field.upper()


FLAGS = (
    Flag("name", "default", "this member's name"),
    Flag("data-dir", "NAME.raftkv", "folder of this member's log; nobody else may use it"),
    Flag("listen-client-urls", "http://localhost:2379", "where clients are served, with commas between"),
    Flag("advertise-client-urls", "http://localhost:2379", "client URLs told to others in the member list"),
    Flag("cert-file", "(none)", "certificate, with those that lead to its CA, for https://... client URLs"),
    Flag("key-file", "(none)", "its private key"),
    Flag("trusted-ca-file", "(none)", "whose certificates clients have to show"),
    Flag(
        "client-cert-auth",
        "false",
        "true: clients have to show a certificate, which tells who they are",
        alone="true",
    ),
    Flag("client-cert-allowed-cn", "(all)", "names (CN) of the certificates that clients may show"),
    Flag("client-cert-allowed-hostname", "(all)", "hosts that such a certificate has to be for, one of them"),
    Flag("client-crl-file", "(none)", "which of them were revoked: a list of each authority (CRL)"),
    Flag(
        "auto-tls", "false", "true: make a certificate for clients; it does not say who made it", alone="true"
    ),
    Flag("listen-peer-urls", "http://localhost:2380", "where the other members are served"),
    Flag("peer-cert-file", "(none)", "certificate for https://... peer URLs, shown to members called too"),
    Flag("peer-key-file", "(none)", "its private key"),
    Flag("peer-trusted-ca-file", "(none)", "whose certificates members have to show"),
    Flag("peer-client-cert-auth", "false", "true: members have to show a certificate", alone="true"),
    Flag("peer-cert-allowed-cn", "(all)", "names (CN) of the certificates that members may show"),
    Flag("peer-cert-allowed-hostname", "(all)", "hosts that such a certificate has to be for, one of them"),
    Flag("peer-crl-file", "(none)", "which of them were revoked: a list of each authority (CRL)"),
    Flag("peer-auto-tls", "false", "true: make a certificate for members; anybody can do so", alone="true"),
    Flag("self-signed-cert-validity", "1", "years that certificates are good which a member makes"),
    Flag(
        "cipher-suites", "(all good ones)", "what is spoken with TLS 1.2, by Go's names, with commas between"
    ),
    Flag("initial-advertise-peer-urls", "http://localhost:2380", "this member's peer URLs, for the others"),
    Flag(
        "initial-cluster",
        "NAME=http://localhost:2380",
        "n1=URL,n2=URL,...: all members when this one starts first",
    ),
    Flag("initial-cluster-state", "new", "new, or existing: join the cluster that runs"),
    Flag("initial-cluster-token", "etcd-cluster", "goes into the ids, so that two clusters differ"),
    Flag(
        "force-new-cluster",
        "false",
        "true: after a lost quorum, turn this member's data into a new one-member cluster",
        alone="true",
    ),
    Flag(
        "strict-reconfig-check",
        "true",
        "refuse changes of the members that may lose the quorum",
        alone="true",
    ),
    Flag("heartbeat-interval", "100", "milliseconds between heartbeats of a leader"),
    Flag("election-timeout", "1000", "milliseconds without a leader before an election"),
    Flag("max-txn-ops", "128", "operations allowed in one txn"),
    Flag("max-request-bytes", "1572864", "largest request in bytes"),
    Flag("max-concurrent-streams", "10000", "calls that one connection of gRPC may have open at a time"),
    Flag("max-calls", "30000", "calls over gRPC of all clients together"),
    Flag("max-streams", "20000", "streams (watches, keep-alives, ...) of all clients together"),
    Flag("max-connections", "0", "connections of clients; 0: as many as files may be open, less 512"),
    Flag("max-header-bytes", "65536", "headers of a request in bytes"),
    Flag("max-header-seconds", "20", "seconds in which they have to come"),
    Flag("max-message-seconds", "60", "seconds in which a request has to come whole that was begun"),
    Flag("max-write-seconds", "60", "seconds for which a client may take no byte of its answer"),
    Flag("max-watch-queue-bytes", "4194304", "events that wait for a slow client, on each of its streams"),
    Flag("max-uncommitted-bytes", "134217728", "writes of clients under way, all together"),
    Flag("max-pending-writes", "10000", "writes of clients under way, whatever their size"),
    Flag("max-unfinished-bytes", "268435456", "requests that have not come whole, or wait, all together"),
    Flag("max-stream-bytes", "67108864", "requests on streams that have not come whole, or wait"),
    Flag("max-backups", "4", "backups that are sent at a time"),
    Flag("max-waiting-logins", "100", "logins of one user from one address that wait for their turn"),
    Flag("max-leases", "1000000", "leases that there may be"),
    Flag("grpc-keepalive-min-time", "5s", "time that a client of gRPC leaves between its pings, at least"),
    Flag("grpc-keepalive-interval", "2h", "a client that is silent for so long is asked whether it is there"),
    Flag("grpc-keepalive-timeout", "20s", "and has so long for its answer"),
    Flag("snapshot-count", "100000", "applied entries after which a snapshot is taken and the log cut"),
    Flag("quota-backend-bytes", "0", "how large the data may grow; 0: 2 GiB, negative: no limit"),
    Flag("auto-compaction-mode", "periodic", "periodic (by time) or revision (by number of revisions)"),
    Flag("auto-compaction-retention", "0", "history kept: hours, a duration (30m), or revisions; 0: all"),
    Flag("metrics", "basic", "basic, or extensive: with how long calls took"),
    Flag("listen-metrics-urls", "(none)", "where metrics and health are served too, and nothing else"),
    Flag("cors", "own", "sites (http://HOST:PORT, ...) whose pages may ask; own: the members'; *: all"),
    Flag("host-whitelist", "own", "names (the Host header) under which browsers may call; own, *: as above"),
    Flag(
        "enable-raftkv-api",
        "true",
        "false: no pages under /raftkv/v1/, which show data to all who ask",
        alone="true",
    ),
    Flag("experimental-watch-progress-notify-interval", "10m", "time between two words of an idle watch"),
    Flag(
        "experimental-enable-lease-checkpoint",
        "false",
        "true: every five minutes the leader logs how long leases have left, for the next leader",
        alone="true",
    ),
    Flag(
        "experimental-enable-lease-checkpoint-persist",
        "false",
        "taken for etcd's sake: a checkpoint always outlasts restarts",
        alone="true",
    ),
    Flag(
        "experimental-initial-corrupt-check",
        "false",
        "true: serve no clients unless this member holds what most others do",
        alone="true",
    ),
    Flag(
        "experimental-corrupt-check-time",
        "0s",
        "time between two looks whether all members hold the same; 0s: none",
    ),
    Flag(
        "auth-token",
        "simple",
        "simple, or signed: jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m",
    ),
    Flag("auth-token-ttl", "300", "seconds that a simple token lives which nobody uses"),
    Flag("bcrypt-cost", "10", "how long it takes to look at a password: one more is twice as long; 4 to 31"),
    Flag(
        "lease-reads",
        "false",
        "true: a leader serves reads by its clock; see docs/decisions/005",
        alone="true",
    ),
    Flag(
        "check-rules",
        "false",
        "true: hold every step against the rules of Raft; slow, for finding bugs",
        alone="true",
    ),
    Flag("core", "(none)", "FILE.py:CLASS, a consensus core to run in place of raftkv's own"),
    Flag("record-core", "(none)", "a new file for a record of every call of the core; for finding bugs"),
    Flag("chaos", "false", "true: take orders to have faults, see docs/api.md; for tests only", alone="true"),
    Flag("chaos-token-file", "(none)", "a file with the token for --chaos, which only its owner may read"),
    Flag("log-level", "info", "debug, info, warning or error"),
    Flag("log-format", "text", "text or json"),
)


def add_flags(parser: argparse.ArgumentParser) -> None:
    """Add every flag; absent ones stay None, so that the environment can fill them."""
    group = parser.add_argument_group("flags", f"each also as {PREFIX}..., e.g. {FLAGS[1].variable}")
    for flag in FLAGS:
        text = f"{flag.help} (default: {flag.default})"
        group.add_argument(
            *flag.words,
            dest=flag.field,
            metavar="VALUE",
            default=None,
            help=text,
            nargs=None if flag.alone is None else "?",
            const=flag.alone,
        )


def settings(arguments: argparse.Namespace, environ: Mapping[str, str]) -> dict[str, str]:
    """Merge the command line and the environment into the fields that were given.

    Raises ``ConfigError`` when a flag and its variable are both given, as etcd does.
    """
    given: dict[str, str] = {}
    for flag in FLAGS:
        value: str | None = getattr(arguments, flag.field)
        if value is not None and flag.variable in environ:
            raise ConfigError(
                f"--{flag.name} is given and {flag.variable} is set in the environment; use one of them"
            )
        value = environ.get(flag.variable) if value is None else value
        if value is not None:
            given[flag.field] = value
    if CHAOS_TOKEN in environ:
        given["chaos_token"] = environ[CHAOS_TOKEN]
    return given


def unknown_variables(environ: Mapping[str, str]) -> list[str]:
    """Return the ``RAFTKV_...`` variables that mean nothing: probably misspelt."""
    known = {flag.variable for flag in FLAGS} | OTHER_VARIABLES | {CHAOS_TOKEN}
    return sorted(name for name in environ if name.startswith(PREFIX) and name not in known)
