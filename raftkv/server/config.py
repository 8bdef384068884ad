"""A member's configuration, validated before anything is written.

The ids are derived as in etcd, so that the same flags give the same ids everywhere: a member's id from its
peer URLs and the cluster token, and the cluster's id from the ids of its initial members.
"""

import hashlib
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, make_dataclass
from ipaddress import ip_address
from math import ceil
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from raftkv.errors import ConfigError
from raftkv.server.auth.jwt import parse_token_options
from raftkv.server.compaction_policy import policy_of
from raftkv.server.flags import DECLARATIONS, Flags
from raftkv.server.state.dedup import WINDOW
from raftkv.text.durations import parse_duration, whole_duration
from raftkv.text.switches import parse_switch
from raftkv.text.urls import unix_path, uses_tls
from raftkv.tls.config import TlsConfig, check_versions
from raftkv.tls.contexts import Allowed, Files
from raftkv.tls.suites import check as check_suites

MAX_ELECTION_TIMEOUT_MS = 50_000
"""Largest ``--election-timeout`` in milliseconds, as in etcd."""

MAX_REQUEST_BYTES = 32 * 1024 * 1024
"""Largest ``--max-request-bytes``: several requests must fit into one frame between members."""

MAX_PENDING_WRITES = WINDOW // 2
"""Largest ``--max-pending-writes``: half the deduplication window, since abandoned requests occupy it too."""

DEFAULT_QUOTA_BYTES = 2 * 1024 * 1024 * 1024
"""The quota in bytes for ``--quota-backend-bytes 0``."""

MIN_PROGRESS_SECONDS = 0.1

ETCD_SPELLINGS = {
    "log_level": {"warn": "warning", "dpanic": "error", "panic": "error", "fatal": "error"},
    "log_format": {"console": "text"},
}
"""etcd's values of a field, and ours with the same meaning."""

OWN = "own"
"""The value of --cors and --host-whitelist that stands for this cluster's own URLs and host names."""

METRICS = ("basic", "extensive")
BCRYPT_COSTS = range(4, 32)
LOG_LEVELS = ("debug", "info", "warning", "error")
LOG_FORMATS = ("text", "json", "zap")


def _field(default: object) -> Any:
    return field(default_factory=default.copy) if isinstance(default, dict) else field(default=default)


if TYPE_CHECKING:
    _FlagFields = Flags
else:
    _FlagFields = make_dataclass(
        "_FlagFields",
        [(name, Flags.__annotations__[name], _field(one.default)) for name, one in DECLARATIONS.items()],
        namespace={"__module__": __name__},
        frozen=True,
        slots=True,
        kw_only=True,
        init=False,  # ``Config`` has its own methods
        repr=False,
        eq=False,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(_FlagFields):
    """One member's configuration, with a field for each flag of ``raftkv serve``.

    Times are in milliseconds unless the name gives a unit, sizes in bytes, and URLs ``http://host:port``.
    """

    chaos_token: str = field(default="", repr=False)  # from the environment: ps shows a command line

    def __post_init__(self) -> None:
        """Raise ConfigError, naming the flag, for an invalid value or combination."""
        if not self.name:
            raise ConfigError("--name is empty: give each member a unique name")
        if not self.name.isprintable():
            raise ConfigError(f"--name {self.name!a}: use printable characters")
        self._check_urls()
        self._check_cluster()
        self._check_times()
        policy_of(self.auto_compaction_mode, self.auto_compaction_retention)
        if (
            self.experimental_enable_lease_checkpoint_persist
            and not self.experimental_enable_lease_checkpoint
        ):
            raise ConfigError(
                "--experimental-enable-lease-checkpoint-persist needs --experimental-enable-lease-checkpoint"
            )
        self._check_progress_interval()
        self._check_keepalive()
        self._check_chaos()
        parse_token_options(self.auth_token)
        self._check_choices()
        if self.max_request_bytes > MAX_REQUEST_BYTES:
            raise ConfigError(f"--max-request-bytes {self.max_request_bytes}: at most {MAX_REQUEST_BYTES}")
        if self.max_pending_writes > MAX_PENDING_WRITES:
            raise ConfigError(f"--max-pending-writes {self.max_pending_writes}: at most {MAX_PENDING_WRITES}")
        for name, declared in DECLARATIONS.items():
            if declared.is_positive and (value := getattr(self, name)) <= 0:
                raise ConfigError(f"--{name.replace('_', '-')} {value}: it must be above 0")

    @classmethod
    def from_flags(cls, given: Mapping[str, str]) -> Config:
        """Build a configuration from flag values given as text, keyed by field name. Raises ConfigError."""
        values: dict[str, Any] = {}
        for name, text in given.items():
            if name not in cls.__dataclass_fields__:
                raise ConfigError(f"--{name.replace('_', '-')}: there is no such flag")
            if not _means_default(name, text):
                values[name] = _parse_field(name, text)
        if "initial_cluster" not in values:
            default = cls.__dataclass_fields__["initial_advertise_peer_urls"].default
            urls = values.get("initial_advertise_peer_urls", default)
            values["initial_cluster"] = {values.get("name", "default"): urls}
        return cls(**values)

    @property
    def needs_lab(self) -> bool:
        """Whether an option is set that only the hooks of ``raftkv.lab.member`` implement."""
        return bool(self.chaos or self.core or self.check_rules or self.record_core)

    @property
    def all_client_urls(self) -> tuple[str, ...]:
        """Every URL on which clients are served."""
        return (*self.listen_client_urls, *self.listen_client_http_urls)

    @property
    def data_folder(self) -> str:
        """The data directory: ``--data-dir``, by default NAME.raftkv."""
        return self.data_dir or f"{self.name}.raftkv"

    @property
    def quota_bytes(self) -> int:
        """The storage quota in bytes; a negative value means no limit."""
        return self.quota_backend_bytes or DEFAULT_QUOTA_BYTES

    @property
    def progress_interval(self) -> float:
        """Seconds between two progress notifications of a watch; at least 0.1, as in etcd."""
        seconds = parse_duration(self.experimental_watch_progress_notify_interval)
        return max(seconds or 0.0, MIN_PROGRESS_SECONDS)

    @property
    def corrupt_check_interval(self) -> float:
        """Seconds between two corruption checks; 0 disables them."""
        return parse_duration(self.experimental_corrupt_check_time) or 0.0

    @property
    def election_ticks(self) -> int:
        """The minimum election timeout in ticks (heartbeat intervals)."""
        return self.election_timeout // self.heartbeat_interval

    @property
    def min_lease_ttl(self) -> int:
        """The minimum lease TTL in seconds: 1.5 election timeouts, rounded up, as in etcd."""
        return ceil(3 * self.election_ticks // 2 * self.heartbeat_interval / 1000)

    @property
    def request_timeout(self) -> float:
        """The request timeout in seconds: 5 s plus two election timeouts, as in etcd."""
        return 5.0 + 2 * self.election_timeout / 1000

    @property
    def peer_connect_timeout(self) -> float:
        """Seconds for a connection to a peer and its first response: three round trips with TLS."""
        return 1.0 + max(1.0, self.election_timeout / 1000)

    @property
    def handover_timeout(self) -> float:
        """Seconds that a stopping leader waits for its leadership transfer: two or three round trips."""
        return max(1.0, self.election_timeout / 1000) / 2

    def _check_choices(self) -> None:
        for flag, choice, choices in (
            ("metrics", self.metrics, METRICS),
            ("log-level", self.log_level, LOG_LEVELS),
            ("log-format", self.log_format, LOG_FORMATS),
        ):
            if choice not in choices:
                raise ConfigError(f"--{flag} {choice!r}: use one of {', '.join(choices)}")
        if self.bcrypt_cost not in BCRYPT_COSTS:
            raise ConfigError(f"--bcrypt-cost {self.bcrypt_cost}: it must be from 4 to 31")
        if self.max_learners < 0:
            raise ConfigError(f"--max-learners {self.max_learners}: it must be 0 or more")

    def _check_keepalive(self) -> None:
        for flag, text in (
            ("min-time", self.grpc_keepalive_min_time),
            ("interval", self.grpc_keepalive_interval),
            ("timeout", self.grpc_keepalive_timeout),
        ):
            if parse_duration(text) is None:
                raise ConfigError(f"--grpc-keepalive-{flag} {text!r}: use a duration such as 20s")

    def _check_progress_interval(self) -> None:
        if parse_duration(self.experimental_corrupt_check_time) is None:
            raise ConfigError(
                f"--experimental-corrupt-check-time {self.experimental_corrupt_check_time!r}: "
                f"use a duration such as 1h, or 0s"
            )
        interval = self.experimental_watch_progress_notify_interval
        if not parse_duration(interval):
            raise ConfigError(
                f"--experimental-watch-progress-notify-interval {interval!r}: use a duration such as 10m"
            )

    def _check_chaos(self) -> None:
        if self.chaos_token_file and not self.chaos:
            raise ConfigError(f"--chaos-token-file {self.chaos_token_file}: it has no effect without --chaos")
        if self.chaos and not self.enable_raftkv_api:
            raise ConfigError("--chaos needs --enable-raftkv-api: its endpoints are under /raftkv/v1/")

    @property
    def client_side(self) -> TlsConfig:
        """The TLS configuration for client connections."""
        return TlsConfig(
            "",
            Files(self.cert_file, self.key_file, self.trusted_ca_file, self.client_crl_file),
            self.client_cert_auth,
            Allowed(self.client_cert_allowed_cn, self.client_cert_allowed_hostname),
            auto=self.auto_tls and not self.cert_file,
            suites=self.cipher_suites,
            versions=(self.tls_min_version, self.tls_max_version),
            allow_expired_crl=self.allow_expired_crl,
        )

    @property
    def peer_side(self) -> TlsConfig:
        """The TLS configuration for peer connections."""
        files = Files(
            self.peer_cert_file,
            self.peer_key_file,
            self.peer_trusted_ca_file,
            self.peer_crl_file,
            ("--peer-cert-file", "--peer-key-file", "--peer-trusted-ca-file", "--peer-crl-file"),
        )
        return TlsConfig(
            "peer-",
            files,
            self.peer_client_cert_auth,
            Allowed(self.peer_cert_allowed_cn, self.peer_cert_allowed_hostname),
            auto=self.peer_auto_tls and not self.peer_cert_file,
            suites=self.cipher_suites,
            versions=(self.tls_min_version, self.tls_max_version),
            outgoing=(self.peer_client_cert_file, self.peer_client_key_file),
            allow_expired_crl=self.allow_expired_crl,
        )

    def _check_urls(self) -> None:
        check_suites(self.cipher_suites)
        check_versions(self.tls_min_version, self.tls_max_version, self.cipher_suites)
        clients, peers = self.client_side, self.peer_side
        clients.check(self._urls_that_need_tls())
        peers.check(self.listen_peer_urls)
        for flag, urls, side in (
            ("listen-client-urls", self.listen_client_urls, clients),
            ("advertise-client-urls", self.advertise_client_urls, None),  # a proxy may terminate TLS
            ("listen-peer-urls", self.listen_peer_urls, peers),
            # ``snapshot restore`` takes this flag too and has no certificates, so ``serve`` checks those
            ("initial-advertise-peer-urls", self.initial_advertise_peer_urls, None),
        ):
            if not urls:
                raise ConfigError(f"--{flag} is empty: give at least one http://HOST:PORT")
            for url in urls:
                if side is not None:
                    side.check_scheme(flag, url)
                check_url(flag, url)
        for flag, urls in (
            ("listen-client-http-urls", self.listen_client_http_urls),
            ("listen-metrics-urls", self.listen_metrics_urls),
        ):
            for url in urls:
                clients.check_scheme(flag, url)
                check_url(flag, url)
        for url in self.listen_client_urls:
            plain = url.replace("https:", "http:", 1)
            if plain != url and plain in self.listen_client_urls and not url.endswith(":0"):
                raise ConfigError(f"--listen-client-urls has both {url} and {plain}: give each its own port")
        for origin in self.cors:
            check_origin(origin)

    def _urls_that_need_tls(self) -> list[str]:
        """Return the client URLs that certificate checks must cover. A local one beside https is exempt."""
        urls = self.all_client_urls
        has_tls = any(map(uses_tls, urls))
        return [url for url in urls if uses_tls(url) or not (has_tls and is_local_url(url))]

    def _check_cluster(self) -> None:
        if self.initial_cluster_state not in ("new", "existing"):
            raise ConfigError(f"--initial-cluster-state {self.initial_cluster_state!r}: use new or existing")
        for urls in self.initial_cluster.values():
            for url in urls:
                check_url("initial-cluster", url)

    def check_initial_cluster(self) -> None:
        """Raise ConfigError unless a new member can be bootstrapped from these flags.

        An existing member takes its identity from its data directory, so this is not checked on restart.
        """
        owners: dict[str, str] = {}
        for name, urls in self.initial_cluster.items():
            for url in urls:
                if owners.setdefault(url, name) != name:
                    raise ConfigError(
                        f"--initial-cluster has {url} for both {owners[url]} and {name}: "
                        f"give each member its own peer URL"
                    )
        own = self.initial_cluster.get(self.name)
        if own is None:
            names = ", ".join(self.initial_cluster)
            raise ConfigError(
                f"--name {self.name!r} is not in --initial-cluster ({names}): use one of these names, "
                f"or add {self.name}=URL to the list"
            )
        if sorted(own) != sorted(self.initial_advertise_peer_urls):
            raise ConfigError(
                f"--initial-cluster has {','.join(own)} for {self.name}, but "
                f"--initial-advertise-peer-urls is {','.join(self.initial_advertise_peer_urls)}: "
                f"they must be the same"
            )

    def _check_times(self) -> None:
        heartbeat, election = self.heartbeat_interval, self.election_timeout
        if heartbeat <= 0:
            raise ConfigError(f"--heartbeat-interval {heartbeat}: it must be above 0 ms")
        if election < 5 * heartbeat:
            raise ConfigError(
                f"--election-timeout {election}: it must be at least 5 times --heartbeat-interval "
                f"({heartbeat}), or followers would start elections while the leader is healthy"
            )
        if election > MAX_ELECTION_TIMEOUT_MS:
            raise ConfigError(f"--election-timeout {election}: at most {MAX_ELECTION_TIMEOUT_MS} ms")


def _means_default(name: str, text: str) -> bool:
    default_if = DECLARATIONS[name].default_if if name in DECLARATIONS else None
    return (default_if == "empty" and not text) or (default_if == "zero" and parse_duration(text) == 0)


def _parse_field(name: str, text: str) -> object:
    """Parse a flag's text as its field's annotation says. Even a ``float`` is given as a whole number."""
    if name == "initial_cluster":
        return parse_initial_cluster(text)
    if name.endswith("_urls"):
        urls = parse_urls(text)
        return tuple(dict.fromkeys(urls)) if name.startswith("listen_") else urls
    annotation = Config.__dataclass_fields__[name].type
    if annotation == tuple[str, ...]:
        return tuple(part for part in text.split(",") if part)
    if annotation in (int, float):
        return _parse_number(name, text)
    if annotation is bool:
        if (value := parse_switch(text)) is None:
            raise ConfigError(f"--{name.replace('_', '-')} {text!r}: use true or false")
        return value
    if name in ETCD_SPELLINGS:
        return ETCD_SPELLINGS[name].get(text.lower(), text.lower())
    return text


def _parse_number(name: str, text: str) -> int:
    for base in (10, 0):  # 0: also 0x10, as in Go
        with suppress(ValueError):
            return int(text, base)
    wanted = "a whole number"
    if unit := DECLARATIONS[name].unit:
        if (duration := whole_duration(text, unit)) is not None:
            return duration
        wanted += f" of {unit}, or a duration such as 2s or 1m30s"
    raise ConfigError(f"--{name.replace('_', '-')} {text!r}: it must be {wanted}")


def check_url(flag: str, url: str) -> None:
    """Raise ConfigError unless ``url`` is http(s)://HOST:PORT or unix(s)://PATH."""
    path = unix_path(url)
    if not path:
        _check_tcp_url(flag, url)
    elif not (path.isascii() and path.isprintable()) or {"[", "]"} & {*path}:
        raise ConfigError(f"--{flag} {url!r}: use printable ASCII without brackets for the socket's path")


def _check_tcp_url(flag: str, url: str) -> None:
    if "@" in url:  # the message must not show a password
        raise ConfigError(f"--{flag} '...@{url.rpartition('@')[2]}': remove the user, which a member ignores")
    try:
        parts = urlsplit(url)
        fits = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port is not None
    except ValueError:
        fits = False
    else:
        fits = fits and not (parts.path or parts.query or parts.fragment)
    if not fits:
        raise ConfigError(
            f"--{flag} {url!r}: it must be http://HOST:PORT or https://HOST:PORT, without a path"
        )


def check_origin(text: str) -> None:
    """Raise ConfigError unless ``text`` is ``*``, ``own``, or a web origin."""
    try:
        parts = urlsplit(text)
        _ = parts.port  # raises ValueError unless it is a number or missing
        fits = parts.scheme in ("http", "https") and bool(parts.hostname)
    except ValueError:
        fits = False
    else:
        fits = fits and not (parts.path or parts.query or parts.fragment)
    if text not in ("*", OWN) and not fits:
        raise ConfigError(f"--cors {text!r}: it must be *, own, or http(s)://HOST[:PORT], without a path")


def parse_urls(text: str) -> tuple[str, ...]:
    """Return the URLs of a comma-separated list."""
    return tuple(url.strip().rstrip("/") for url in text.split(",") if url.strip())


def parse_initial_cluster(text: str) -> dict[str, tuple[str, ...]]:
    """Parse ``n1=URL,n2=URL,...`` into peer URLs by name. A name may occur several times."""
    cluster: dict[str, tuple[str, ...]] = {}
    for part in text.strip().removesuffix(",").split(","):
        name, equals, url = part.strip().partition("=")
        if not (name and equals and url):
            raise ConfigError(f"--initial-cluster: {part!r} is not NAME=URL")
        cluster[name] = (*cluster.get(name, ()), url.rstrip("/"))
    return cluster


def member_id(peer_urls: Iterable[str], token: str) -> int:
    """Return an initial member's id: the first 8 bytes of the SHA-1 of its sorted peer URLs and the token.

    For a member that is added later, the Unix time to the microsecond replaces the token.
    """
    digest = hashlib.sha1("".join(sorted(peer_urls)).encode() + token.encode(), usedforsecurity=False)
    return int.from_bytes(digest.digest()[:8], "big")


def cluster_id(member_ids: Iterable[int]) -> int:
    """Return the cluster's id: SHA-1 of the sorted ids of its initial members, first 8 bytes."""
    packed = b"".join(member.to_bytes(8, "big") for member in sorted(member_ids))
    return int.from_bytes(hashlib.sha1(packed, usedforsecurity=False).digest()[:8], "big")


def is_loopback(host: str) -> bool:
    """Whether a name or address is always of this machine itself."""
    try:
        address = ip_address(host)
    except ValueError:
        return host.lower() == "localhost"
    mapped = getattr(address, "ipv4_mapped", None)
    return (mapped or address).is_loopback


def is_local_url(url: str) -> bool:
    """Whether only this machine can reach what listens on a URL."""
    try:
        return bool(unix_path(url)) or is_loopback(urlsplit(url).hostname or "")
    except ValueError:
        return False
