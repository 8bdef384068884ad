"""Flags of ``raftkv serve``, with etcd's names and defaults, and their ``RAFTKV_*`` variables."""

import argparse
from collections.abc import Mapping
from typing import NamedTuple

from raftkv.cli.args import CLIENT_VARIABLES
from raftkv.errors import ConfigError

PREFIX = "RAFTKV_"
OTHER_VARIABLES = frozenset({"RAFTKV_DATA", "RAFTKV_PORTS", "RAFTKV_PROGRAM"}) | CLIENT_VARIABLES
"""Variables of the local cluster and client subcommands. ``serve`` ignores them without a warning."""

CHAOS_TOKEN = "RAFTKV_CHAOS_TOKEN"  # noqa: S105 - the variable's name, not a secret
"""This variable has no flag, because every user of the machine can see a command line."""


ETCD_FLAG_VARIABLES = {"config-file": "RAFTKV_CONFIG_FILE", "feature-gates": "RAFTKV_FEATURE_GATES"}
"""Variables of the flags that set other flags, and so are not in ``FLAGS``."""


class Flag(NamedTuple):
    """A flag of ``serve``. ``default`` is only the text for the help; ``Config`` holds the real default."""

    name: str
    default: str
    help: str
    implied: str | None = None
    """The value used when the flag is given without one. None means that a value is required."""

    @property
    def field(self) -> str:
        """Name of the ``Config`` field."""
        return self.name.replace("-", "_")

    @property
    def option_strings(self) -> list[str]:
        """The option strings.

        Flags that etcd 3.5 calls experimental are also accepted without that prefix.
        """
        return [f"--{name}" for name in dict.fromkeys((self.name, self.name.removeprefix("experimental-")))]

    @property
    def metavar(self) -> str:
        """Placeholder for the value in the help."""
        if self.implied is not None:
            return "true|false"
        suffix = self.name.rpartition("-")[2]
        return {"file": "FILE", "dir": "DIR", "urls": "URL,..."}.get(suffix, "VALUE")

    @property
    def variable(self) -> str:
        """Name of the environment variable."""
        return PREFIX + self.field.upper()


FLAGS = (
    Flag("name", "default", "this member's name"),
    Flag("data-dir", "NAME.raftkv", "data directory for the WAL and snapshots; one per member"),
    Flag("wal-dir", "(in the data directory)", "directory for the WAL, such as one on a disk of its own"),
    Flag(
        "listen-client-urls",
        "http://localhost:2379",
        "comma-separated URLs to listen on for clients: http(s)://HOST:PORT or unix(s)://PATH",
    ),
    Flag(
        "listen-client-http-urls",
        "(none)",
        "URLs for JSON and all other HTTP requests; --listen-client-urls then serves only gRPC",
    ),
    Flag("advertise-client-urls", "http://localhost:2379", "client URLs to publish in the member list"),
    Flag("cert-file", "(none)", "server certificate and its chain, for https:// client URLs"),
    Flag("key-file", "(none)", "private key for --cert-file"),
    Flag("trusted-ca-file", "(none)", "CA certificates used to verify client certificates"),
    Flag(
        "client-cert-auth",
        "false",
        "require a client certificate; its Common Name identifies the user",
        implied="true",
    ),
    Flag("client-cert-allowed-cn", "(all)", "Common Names allowed in client certificates"),
    Flag(
        "client-cert-allowed-hostname",
        "(all)",
        "host names, one of which a client certificate must be valid for",
    ),
    Flag(
        "client-crl-file", "(none)", "certificate revocation lists (CRLs) for client certificates, one per CA"
    ),
    Flag(
        "allow-expired-crl",
        "false",
        "keep using a client or peer CRL that is past its date, instead of refusing every certificate",
    ),
    Flag(
        "auto-tls",
        "false",
        "serve clients with a generated self-signed certificate, which encrypts but proves no identity",
        implied="true",
    ),
    Flag(
        "listen-peer-urls",
        "http://localhost:2380",
        "comma-separated URLs to listen on for peers, written as for clients",
    ),
    Flag(
        "peer-cert-file",
        "(none)",
        "certificate for https:// peer URLs; also presented when connecting to peers",
    ),
    Flag("peer-key-file", "(none)", "private key for --peer-cert-file"),
    Flag("peer-client-cert-file", "(none)", "separate certificate to present when connecting to peers"),
    Flag("peer-client-key-file", "(none)", "private key for --peer-client-cert-file"),
    Flag("peer-trusted-ca-file", "(none)", "CA certificates used to verify peer certificates"),
    Flag("peer-client-cert-auth", "false", "require peers to present a certificate", implied="true"),
    Flag("peer-cert-allowed-cn", "(all)", "Common Names allowed in peer certificates"),
    Flag(
        "peer-cert-allowed-hostname", "(all)", "host names, one of which a peer certificate must be valid for"
    ),
    Flag("peer-crl-file", "(none)", "certificate revocation lists (CRLs) for peer certificates, one per CA"),
    Flag(
        "peer-auto-tls",
        "false",
        "use a generated self-signed certificate with peers, which encrypts but proves no identity",
        implied="true",
    ),
    Flag("self-signed-cert-validity", "1", "validity in years of generated self-signed certificates"),
    Flag("cipher-suites", "(all secure ones)", "comma-separated TLS 1.2 cipher suites, by their Go names"),
    Flag("tls-min-version", "TLS1.2", "oldest TLS version for clients and peers: TLS1.2 or TLS1.3"),
    Flag("tls-max-version", "(none)", "newest TLS version for clients and peers: TLS1.2 or TLS1.3"),
    Flag(
        "initial-advertise-peer-urls",
        "http://localhost:2380",
        "peer URLs at which other members reach this one",
    ),
    Flag(
        "initial-cluster",
        "NAME=http://localhost:2380",
        "all members, as n1=URL,n2=URL,...; used only at this member's first start",
    ),
    Flag("initial-cluster-state", "new", "new to bootstrap a cluster, existing to join a running one"),
    Flag(
        "initial-cluster-token",
        "etcd-cluster",
        "input to the cluster and member IDs; use a different one for each cluster",
    ),
    Flag(
        "force-new-cluster",
        "false",
        "after a loss of quorum, turn this member's data into a new one-member cluster",
        implied="true",
    ),
    Flag(
        "strict-reconfig-check",
        "true",
        "reject membership changes that could cause a loss of quorum",
        implied="true",
    ),
    Flag("max-learners", "1", "maximum number of learners in the cluster"),
    Flag(
        "unsafe-no-fsync",
        "false",
        "never sync files, so that a power failure can lose or corrupt the data; for tests only",
        implied="true",
    ),
    Flag("heartbeat-interval", "100", "milliseconds between the leader's heartbeats"),
    Flag("election-timeout", "1000", "milliseconds without contact from a leader before an election"),
    Flag("max-txn-ops", "128", "maximum number of operations in a txn"),
    Flag("max-request-bytes", "1572864", "maximum request size in bytes"),
    Flag("max-concurrent-streams", "10000", "maximum number of concurrent gRPC calls on one connection"),
    Flag("max-calls", "30000", "maximum number of concurrent gRPC calls over all connections"),
    Flag("max-streams", "20000", "maximum number of open streams (watch, keep-alive, ...) over all clients"),
    Flag("max-connections", "0", "maximum number of client connections; 0: as the open-file limit allows"),
    Flag("max-header-bytes", "65536", "maximum size of a request's headers in bytes"),
    Flag("max-header-seconds", "20", "timeout in seconds for receiving a request's headers"),
    Flag("max-message-seconds", "60", "timeout in seconds for receiving a request, from its first byte"),
    Flag("max-write-seconds", "60", "timeout in seconds for a client that has stopped reading its response"),
    Flag("max-watch-bytes", "268435456", "maximum memory of all watches; each takes 1 KiB and its keys"),
    Flag(
        "max-watch-queue-bytes",
        "4194304",
        "maximum bytes of events queued on each watch stream of a slow client",
    ),
    Flag("max-uncommitted-bytes", "134217728", "maximum total bytes of client writes in flight"),
    Flag("max-pending-writes", "10000", "maximum number of client writes in flight"),
    Flag("max-unfinished-bytes", "268435456", "maximum total bytes of partly received or queued requests"),
    Flag(
        "max-stream-bytes", "67108864", "maximum total bytes of partly received or queued requests on streams"
    ),
    Flag("max-backups", "4", "maximum number of backups sent concurrently"),
    Flag(
        "max-waiting-logins",
        "100",
        "maximum number of different passwords queued per user and client address",
    ),
    Flag("max-leases", "1000000", "maximum number of leases"),
    Flag("grpc-keepalive-min-time", "5s", "minimum interval that a gRPC client must leave between pings"),
    Flag("grpc-keepalive-interval", "2h", "idle time after which the server pings a gRPC client; 0: never"),
    Flag(
        "grpc-keepalive-timeout",
        "20s",
        "time to wait for the reply to that ping before closing the connection",
    ),
    Flag("snapshot-count", "100000", "number of applied entries that triggers a snapshot and log compaction"),
    Flag("quota-backend-bytes", "0", "storage quota in bytes; 0: 2 GiB, negative: no limit"),
    Flag(
        "auto-compaction-mode",
        "periodic",
        "retain history by time (periodic) or by revision count (revision)",
    ),
    Flag(
        "auto-compaction-retention",
        "0",
        "history to retain: hours, a duration (30m) or a number of revisions; 0: all",
    ),
    Flag("metrics", "basic", "basic, or extensive to add request latency histograms"),
    Flag("listen-metrics-urls", "(none)", "additional URLs that serve only the metrics and health endpoints"),
    Flag("cors", "own", "origins (http://HOST[:PORT],...) allowed for CORS; own: the members' URLs; *: any"),
    Flag(
        "host-whitelist",
        "own",
        "Host header values accepted without TLS; own: from browsers only the members' hosts; *: any",
    ),
    Flag(
        "enable-raftkv-api",
        "true",
        "serve the debug endpoints under /raftkv/v1/, which expose stored data",
        implied="true",
    ),
    Flag(
        "experimental-watch-progress-notify-interval",
        "10m",
        "interval between progress notifications on an idle watch",
    ),
    Flag(
        "experimental-enable-lease-checkpoint",
        "false",
        "replicate remaining lease TTLs every five minutes, so that a new leader does not reset them",
        implied="true",
    ),
    Flag(
        "experimental-enable-lease-checkpoint-persist",
        "false",
        "accepted for compatibility with etcd; lease checkpoints always survive restarts",
        implied="true",
    ),
    Flag(
        "experimental-initial-corrupt-check",
        "false",
        "at start-up, serve clients only if this member's data matches that of most other members",
        implied="true",
    ),
    Flag(
        "experimental-corrupt-check-time",
        "0s",
        "interval between checks that all members have the same data; 0s: disabled",
    ),
    Flag(
        "auth-token",
        "simple",
        "token type: simple, or jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m",
    ),
    Flag("auth-token-ttl", "300", "seconds after which an unused simple token expires"),
    Flag("bcrypt-cost", "10", "bcrypt cost factor for password hashes, 4 to 31; each step doubles the time"),
    Flag(
        "lease-reads",
        "false",
        "serve reads under a leader lease, which relies on clocks, instead of ReadIndex",
        implied="true",
    ),
    Flag(
        "check-rules",
        "false",
        "check Raft's invariants after every step; slow, for debugging",
        implied="true",
    ),
    Flag("core", "(none)", "FILE.py:CLASS, a consensus core to run instead of the built-in one"),
    Flag(
        "record-core", "(none)", "record every call to the core in this new file, for `sim replay --record`"
    ),
    Flag(
        "chaos",
        "false",
        "enable the fault-injection API (see docs/reference/api.md); for tests only",
        implied="true",
    ),
    Flag("chaos-token-file", "(none)", "file with the token for --chaos; must be readable only by its owner"),
    Flag("log-level", "info", "debug, info, warning or error"),
    Flag("log-format", "text", "text, json, or zap for JSON with etcd's keys"),
    Flag("log-outputs", "stderr", "comma-separated log destinations: stderr, stdout or files to append to"),
)


def add_flags(parser: argparse.ArgumentParser) -> None:
    """Add all flags to ``parser``. An absent flag stays None, so that its variable can supply the value."""
    group = parser.add_argument_group(
        "flags", f"each can also be set as a {PREFIX}* variable, such as {FLAGS[1].variable}"
    )
    for flag in FLAGS:
        text = f"{flag.help} (default: {flag.default})"
        group.add_argument(
            *flag.option_strings,
            dest=flag.field,
            metavar=flag.metavar,
            default=None,
            help=text,
            nargs=None if flag.implied is None else "?",
            const=flag.implied,
        )


ALLOW_LISTS = {
    "client-cert-allowed-cn": "any common name",
    "client-cert-allowed-hostname": "any host name",
    "peer-cert-allowed-cn": "any common name",
    "peer-cert-allowed-hostname": "any host name",
    "host-whitelist": "any host name",
    "cipher-suites": "all of the default suites",
}
"""The flags that list what is allowed, each with what it allows if the list is empty."""

UNSET_IF_EMPTY = {*ALLOW_LISTS, "auth-token"} - {"host-whitelist"}
"""Flags that get no warning for an empty variable, because that means their default, here as in etcd."""


def settings(arguments: argparse.Namespace, environ: Mapping[str, str]) -> dict[str, str]:
    """Return the ``Config`` fields that are set on the command line or in the environment.

    Raises ConfigError if a flag and its variable are both set, as etcd does.
    """
    given: dict[str, str] = {}
    for flag in FLAGS:
        value: str | None = getattr(arguments, flag.field)
        if value is not None and flag.variable in environ:
            raise given_twice(flag.name, flag.variable)
        if value is None:
            value = environ.get(flag.variable)
            if value == "" and flag.name in UNSET_IF_EMPTY:
                continue
        if value is not None:
            given[flag.field] = value
    return given


def given_twice(name: str, variable: str) -> ConfigError:
    """Return the error for a flag whose variable is set too."""
    return ConfigError(f"--{name} is given and {variable} is set in the environment; use one of them")


def unknown_variables(environ: Mapping[str, str]) -> list[str]:
    """Return the ``RAFTKV_*`` variables that raftkv does not read. They are probably misspelt."""
    known = {flag.variable for flag in FLAGS} | OTHER_VARIABLES | {CHAOS_TOKEN, *ETCD_FLAG_VARIABLES.values()}
    return sorted(name for name in environ if name.startswith(PREFIX) and name not in known)
