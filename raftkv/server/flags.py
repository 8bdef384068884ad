"""The declaration of each flag of ``raftkv serve``. Names and defaults are etcd's.

``Config`` makes them its fields and validates them. They are apart from it, because most commands need only
the declarations, and even ``dataclasses`` would be a noticeable part of their start.
"""

# ruff: noqa: FBT003 - the first argument of ``flag`` is a default of any type

from collections.abc import Mapping
from typing import Any, Literal, NamedTuple, dataclass_transform


class Declaration(NamedTuple):
    """The properties of a flag besides its name and type.

    ``shown`` is the default in the help, if its value would not explain it. A number with a ``unit`` can also
    be given as a duration. ``default_if`` is a value that means the default, as it does in etcd for all
    flags but those of the tokens.
    """

    default: object
    help: str
    shown: str = ""
    unit: str = ""
    is_positive: bool = False
    default_if: Literal["empty", "zero"] | None = None


def flag(default: object, text: str, **options: Any) -> Any:
    """Return a flag's ``Declaration``, typed so that it fits the annotation of the flag's value."""
    return Declaration(default, text, **options)


@dataclass_transform(kw_only_default=True, frozen_default=True)
class _TypedAsDataclass:
    """Tells type checkers that the attributes of a subclass are the fields of a dataclass."""


class Flags(_TypedAsDataclass):
    """An attribute for each flag, in the order of the help."""

    name: str = flag("default", "this member's name")
    data_dir: str = flag("", "data directory for the WAL and snapshots; one per member", shown="NAME.raftkv")
    wal_dir: str = flag(
        "", "directory for the WAL, such as one on a disk of its own", shown="(in the data directory)"
    )
    listen_client_urls: tuple[str, ...] = flag(
        ("http://localhost:2379",),
        "comma-separated URLs to listen on for clients: http(s)://HOST:PORT or unix(s)://PATH",
    )
    listen_client_http_urls: tuple[str, ...] = flag(
        (), "URLs for JSON and all other HTTP requests; --listen-client-urls then serves only gRPC"
    )
    advertise_client_urls: tuple[str, ...] = flag(
        ("http://localhost:2379",), "client URLs to publish in the member list"
    )
    cert_file: str = flag("", "server certificate and its chain, for https:// client URLs")
    key_file: str = flag("", "private key for --cert-file")
    trusted_ca_file: str = flag("", "CA certificates used to verify client certificates")
    client_cert_auth: bool = flag(False, "require a client certificate; its Common Name identifies the user")
    client_cert_allowed_cn: tuple[str, ...] = flag(
        (), "Common Names allowed in client certificates", shown="(all)"
    )
    client_cert_allowed_hostname: tuple[str, ...] = flag(
        (), "host names, one of which a client certificate must be valid for", shown="(all)"
    )
    client_crl_file: str = flag("", "certificate revocation lists (CRLs) for client certificates, one per CA")
    allow_expired_crl: bool = flag(
        False, "keep using a client or peer CRL that is past its date, instead of refusing every certificate"
    )
    auto_tls: bool = flag(
        False, "serve clients with a generated self-signed certificate, which encrypts but proves no identity"
    )
    listen_peer_urls: tuple[str, ...] = flag(
        ("http://localhost:2380",), "comma-separated URLs to listen on for peers, written as for clients"
    )
    peer_cert_file: str = flag(
        "", "certificate for https:// peer URLs; also presented when connecting to peers"
    )
    peer_key_file: str = flag("", "private key for --peer-cert-file")
    peer_client_cert_file: str = flag("", "separate certificate to present when connecting to peers")
    peer_client_key_file: str = flag("", "private key for --peer-client-cert-file")
    peer_trusted_ca_file: str = flag("", "CA certificates used to verify peer certificates")
    peer_client_cert_auth: bool = flag(False, "require peers to present a certificate")
    peer_cert_allowed_cn: tuple[str, ...] = flag(
        (), "Common Names allowed in peer certificates", shown="(all)"
    )
    peer_cert_allowed_hostname: tuple[str, ...] = flag(
        (), "host names, one of which a peer certificate must be valid for", shown="(all)"
    )
    peer_crl_file: str = flag("", "certificate revocation lists (CRLs) for peer certificates, one per CA")
    peer_auto_tls: bool = flag(
        False, "use a generated self-signed certificate with peers, which encrypts but proves no identity"
    )
    self_signed_cert_validity: int = flag(
        1, "validity in years of generated self-signed certificates", is_positive=True
    )
    cipher_suites: tuple[str, ...] = flag(
        (), "comma-separated TLS 1.2 cipher suites, by their Go names", shown="(all secure ones)"
    )
    tls_min_version: str = flag(
        "TLS1.2", "oldest TLS version for clients and peers: TLS1.2 or TLS1.3", default_if="empty"
    )
    tls_max_version: str = flag("", "newest TLS version for clients and peers: TLS1.2 or TLS1.3")
    initial_advertise_peer_urls: tuple[str, ...] = flag(
        ("http://localhost:2380",), "peer URLs at which other members reach this one"
    )
    initial_cluster: Mapping[str, tuple[str, ...]] = flag(
        {"default": ("http://localhost:2380",)},
        "all members, as n1=URL,n2=URL,...; used only at this member's first start",
        shown="NAME=http://localhost:2380",
        default_if="empty",
    )
    initial_cluster_state: str = flag("new", "new to bootstrap a cluster, existing to join a running one")
    initial_cluster_token: str = flag(
        "etcd-cluster", "input to the cluster and member IDs; use a different one for each cluster"
    )
    force_new_cluster: bool = flag(
        False, "after a loss of quorum, turn this member's data into a new one-member cluster"
    )
    strict_reconfig_check: bool = flag(True, "reject membership changes that could cause a loss of quorum")
    max_learners: int = flag(1, "maximum number of learners in the cluster")
    unsafe_no_fsync: bool = flag(
        False, "never sync files, so that a power failure can lose or corrupt the data; for tests only"
    )
    heartbeat_interval: int = flag(100, "milliseconds between the leader's heartbeats", unit="milliseconds")
    election_timeout: int = flag(
        1000, "milliseconds without contact from a leader before an election", unit="milliseconds"
    )
    max_txn_ops: int = flag(128, "maximum number of operations in a txn", is_positive=True)
    max_request_bytes: int = flag(1_572_864, "maximum request size in bytes", is_positive=True)
    max_concurrent_streams: int = flag(
        10_000,
        "maximum number of concurrent gRPC calls on one connection",
        is_positive=True,
        default_if="zero",
    )
    max_calls: int = flag(
        30_000, "maximum number of concurrent gRPC calls over all connections", is_positive=True
    )
    max_streams: int = flag(
        20_000, "maximum number of open streams (watch, keep-alive, ...) over all clients", is_positive=True
    )
    max_connections: int = flag(0, "maximum number of client connections; 0: as the open-file limit allows")
    max_header_bytes: int = flag(65_536, "maximum size of a request's headers in bytes", is_positive=True)
    max_header_seconds: float = flag(
        20, "timeout in seconds for receiving a request's headers", unit="seconds", is_positive=True
    )
    max_message_seconds: float = flag(
        60,
        "timeout in seconds for receiving a request, from its first byte",
        unit="seconds",
        is_positive=True,
    )
    max_write_seconds: float = flag(
        60,
        "timeout in seconds for a client that has stopped reading its response",
        unit="seconds",
        is_positive=True,
    )
    max_watch_bytes: int = flag(
        268_435_456, "maximum memory of all watches; each takes 1 KiB and its keys", is_positive=True
    )
    max_watch_queue_bytes: int = flag(
        4_194_304, "maximum bytes of events queued on each watch stream of a slow client", is_positive=True
    )
    max_uncommitted_bytes: int = flag(
        134_217_728, "maximum total bytes of client writes in flight", is_positive=True
    )
    max_pending_writes: int = flag(10_000, "maximum number of client writes in flight", is_positive=True)
    max_unfinished_bytes: int = flag(
        268_435_456, "maximum total bytes of partly received or queued requests", is_positive=True
    )
    max_stream_bytes: int = flag(
        67_108_864, "maximum total bytes of partly received or queued requests on streams", is_positive=True
    )
    max_backups: int = flag(4, "maximum number of backups sent concurrently", is_positive=True)
    max_waiting_logins: int = flag(
        100, "maximum number of different passwords queued per user and client address", is_positive=True
    )
    max_leases: int = flag(1_000_000, "maximum number of leases", is_positive=True)
    grpc_keepalive_min_time: str = flag("5s", "minimum interval that a gRPC client must leave between pings")
    grpc_keepalive_interval: str = flag(
        "2h", "idle time after which the server pings a gRPC client; 0: never"
    )
    grpc_keepalive_timeout: str = flag(
        "20s", "time to wait for the reply to that ping before closing the connection"
    )
    snapshot_count: int = flag(
        100_000,
        "number of applied entries that triggers a snapshot and log compaction",
        is_positive=True,
        default_if="zero",
    )
    quota_backend_bytes: int = flag(0, "storage quota in bytes; 0: 2 GiB, negative: no limit")
    auto_compaction_mode: str = flag(
        "periodic", "retain history by time (periodic) or by revision count (revision)", default_if="empty"
    )
    auto_compaction_retention: str = flag(
        "0", "history to retain: hours, a duration (30m) or a number of revisions; 0: all", default_if="empty"
    )
    metrics: str = flag("basic", "basic, or extensive to add request latency histograms")
    listen_metrics_urls: tuple[str, ...] = flag(
        (), "additional URLs that serve only the metrics and health endpoints"
    )
    cors: tuple[str, ...] = flag(
        ("own",), "origins (http://HOST[:PORT],...) allowed for CORS; own: the members' URLs; *: any"
    )
    host_whitelist: tuple[str, ...] = flag(
        ("own",),
        "Host header values accepted without TLS; own: from browsers only the members' hosts; *: any",
    )
    enable_raftkv_api: bool = flag(
        True, "serve the debug endpoints under /raftkv/v1/, which expose stored data"
    )
    experimental_watch_progress_notify_interval: str = flag(
        "10m", "interval between progress notifications on an idle watch", default_if="zero"
    )
    experimental_enable_lease_checkpoint: bool = flag(
        False, "replicate remaining lease TTLs every five minutes, so that a new leader does not reset them"
    )
    experimental_enable_lease_checkpoint_persist: bool = flag(
        False, "accepted for compatibility with etcd; lease checkpoints always survive restarts"
    )
    experimental_initial_corrupt_check: bool = flag(
        False, "at start-up, serve clients only if this member's data matches that of most other members"
    )
    experimental_corrupt_check_time: str = flag(
        "0s", "interval between checks that all members have the same data; 0s: disabled"
    )
    auth_token: str = flag(
        "simple",
        "token type: simple, or jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m",
        default_if="empty",
    )
    auth_token_ttl: int = flag(
        300,
        "seconds after which an unused simple token expires",
        unit="seconds",
        is_positive=True,
        default_if="zero",
    )
    bcrypt_cost: int = flag(10, "bcrypt cost factor for password hashes, 4 to 31; each step doubles the time")
    lease_reads: bool = flag(
        False, "serve reads under a leader lease, which relies on clocks, instead of ReadIndex"
    )
    check_rules: bool = flag(False, "check Raft's invariants after every step; slow, for debugging")
    core: str = flag("", "FILE.py:CLASS, a consensus core to run instead of the built-in one")
    record_core: str = flag("", "record every call to the core in this new file, for `sim replay --record`")
    chaos: bool = flag(False, "enable the fault-injection API; for tests only")
    chaos_token_file: str = flag("", "file with the token for --chaos; must be readable only by its owner")
    log_level: str = flag("info", "debug, info, warning or error", default_if="empty")
    log_format: str = flag("text", "text, json, or zap for JSON with etcd's keys", default_if="empty")
    log_outputs: tuple[str, ...] = flag(
        ("stderr",),
        "comma-separated log destinations: stderr, stdout or files to append to",
        default_if="empty",
    )


DECLARATIONS = {name: one for name, one in vars(Flags).items() if isinstance(one, Declaration)}
"""The declarations by field name."""
