"""Every flag of etcd 3.5 and 3.6, and what raftkv does with it.

If etcd starts, raftkv starts: a flag or a value that it cannot honour gets a notice. It is refused, with
advice, only if going on would endanger data or security.
"""

import argparse
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Any, NamedTuple
lazy import socket
lazy from dataclasses import replace
lazy from urllib.parse import SplitResult, urlsplit

from raftkv.cli.admin.flags import ALLOW_LISTS, FLAGS
from raftkv.errors import ConfigError
from raftkv.text.switches import parse_switch
from raftkv.text.urls import unix_path, uses_tls
lazy from raftkv.server.config import MAX_REQUEST_BYTES, Config

Warn = Callable[[str], None]
"""Receives one line for the operator."""


class Treatment(StrEnum):
    """The three ways in which raftkv treats a flag."""

    HONOURED = "honoured"
    NOTICE = "notice"
    REFUSED = "refused"


class Row(NamedTuple):
    """Flags that are treated alike.

    In ``flags``, the suffix ``?`` marks a boolean, and the prefix ``+`` a flag that etcd has both with and
    without ``experimental-``. ``note`` is the notice, or the advice of a refusal. A refused flag is accepted
    if its value is empty or ``harmless``.
    """

    treatment: Treatment
    flags: str
    note: str = ""
    harmless: str = ""


HONOURED, NOTICE, REFUSED = Treatment

TABLE = (
    Row(HONOURED, "name data-dir wal-dir config-file version? feature-gates"),
    Row(
        HONOURED,
        "listen-client-urls listen-client-http-urls advertise-client-urls listen-peer-urls "
        "initial-advertise-peer-urls listen-metrics-urls cors host-whitelist",
    ),
    Row(
        HONOURED,
        "initial-cluster initial-cluster-state initial-cluster-token force-new-cluster? "
        "strict-reconfig-check? max-learners heartbeat-interval election-timeout",
    ),
    Row(
        HONOURED,
        "cert-file key-file trusted-ca-file client-cert-auth? client-cert-allowed-hostname client-crl-file "
        "auto-tls? self-signed-cert-validity cipher-suites tls-min-version tls-max-version",
    ),
    Row(
        HONOURED,
        "peer-cert-file peer-key-file peer-client-cert-file peer-client-key-file peer-trusted-ca-file "
        "peer-client-cert-auth? peer-cert-allowed-cn peer-cert-allowed-hostname peer-crl-file peer-auto-tls?",
    ),
    Row(HONOURED, "auth-token auth-token-ttl bcrypt-cost"),
    Row(
        HONOURED,
        "snapshot-count quota-backend-bytes auto-compaction-mode auto-compaction-retention unsafe-no-fsync? "
        "+corrupt-check-time experimental-initial-corrupt-check? experimental-enable-lease-checkpoint? "
        "experimental-enable-lease-checkpoint-persist?",
    ),
    Row(
        HONOURED,
        "max-txn-ops max-request-bytes max-concurrent-streams grpc-keepalive-min-time "
        "grpc-keepalive-interval grpc-keepalive-timeout +watch-progress-notify-interval",
    ),
    Row(HONOURED, "metrics log-level log-format log-outputs"),
    Row(
        NOTICE,
        "backend-batch-interval backend-batch-limit backend-bbolt-freelist-type +memory-mlock? "
        "+bootstrap-defrag-threshold-megabytes experimental-stop-grpc-service-on-defrag? "
        "experimental-txn-mode-write-with-shared-buffer?",
        "it tunes etcd's bbolt database, and raftkv keeps its data in memory",
    ),
    Row(
        NOTICE,
        "max-snapshots max-wals",
        "raftkv deletes the snapshots and WAL segments that it no longer needs",
    ),
    Row(NOTICE, "+snapshot-catchup-entries", "raftkv decides how much of the log to keep for slow followers"),
    Row(NOTICE, "+compaction-batch-limit +compaction-sleep-interval", "raftkv paces a compaction by itself"),
    Row(
        NOTICE,
        "experimental-compact-hash-check-enabled? +compact-hash-check-time",
        "use --corrupt-check-time to compare the members' data periodically",
    ),
    Row(NOTICE, "raft-read-timeout raft-write-timeout", "raftkv's peer connections have their own timeouts"),
    Row(
        NOTICE,
        "socket-reuse-address? socket-reuse-port?",
        "raftkv always sets SO_REUSEADDR, and never SO_REUSEPORT",
    ),
    Row(
        NOTICE,
        "client-cert-file client-key-file",
        "etcd's JSON gateway presents this certificate to etcd itself, and raftkv makes no such connection",
    ),
    Row(
        NOTICE,
        "+peer-skip-client-san-verification?",
        "raftkv never compares a connecting peer's address with its certificate; "
        "restrict peers with --peer-cert-allowed-cn or --peer-cert-allowed-hostname",
    ),
    Row(NOTICE, "logger", "raftkv has one logger; see --log-format"),
    Row(
        NOTICE,
        "enable-log-rotation? log-rotation-config-json",
        "raftkv does not rotate its log; use the journal, or logrotate with copytruncate",
    ),
    Row(
        NOTICE,
        "+warning-apply-duration +warning-unary-request-duration",
        "raftkv does not log slow requests; use --metrics extensive",
    ),
    Row(
        NOTICE,
        "enable-pprof? +enable-distributed-tracing? +distributed-tracing-address "
        "+distributed-tracing-service-name +distributed-tracing-instance-id "
        "+distributed-tracing-sampling-rate",
        "raftkv has neither Go's profiler nor OpenTelemetry tracing",
    ),
    Row(NOTICE, "+downgrade-check-time", "raftkv has no downgrades to check"),
    Row(NOTICE, "enable-v2? experimental-enable-v2v3 v2-deprecation", "raftkv serves only the v3 API"),
    Row(
        NOTICE,
        "proxy-failure-wait proxy-refresh-interval proxy-dial-timeout proxy-write-timeout proxy-read-timeout",
        "raftkv has no v2 proxy",
    ),
    Row(
        NOTICE,
        "discovery-fallback discovery-dial-timeout discovery-request-timeout discovery-keepalive-time "
        "discovery-keepalive-timeout discovery-insecure-transport? discovery-insecure-skip-tls-verify? "
        "discovery-proxy discovery-srv-name discovery-token discovery-cert discovery-key discovery-cacert "
        "discovery-user discovery-password",
        "raftkv has no discovery",
    ),
    Row(
        NOTICE,
        "cluster-active-size? cluster-remove-delay? cluster-sync-interval? config? force? max-result-buffer? "
        "max-retry-attempts? peer-heartbeat-interval? peer-election-timeout? retry-interval? "
        "snapshot? v? vv?",
        "it is obsolete, and etcd ignores it too",
    ),
    Row(
        NOTICE,
        "pre-vote? initial-election-tick-advance?",
        "raftkv always uses pre-vote, which keeps a restarted member from disrupting the leader",
    ),
    Row(
        NOTICE,
        "enable-grpc-gateway?",
        "raftkv always serves JSON, with the same authentication as gRPC; to keep it from other machines, "
        "give --listen-client-http-urls a loopback URL",
    ),
    Row(
        REFUSED,
        "discovery discovery-srv discovery-endpoints",
        "raftkv has no discovery, so each member would found a cluster of its own; "
        "list the members in --initial-cluster",
    ),
    Row(REFUSED, "proxy", "raftkv has no v2 proxy; give clients the members' URLs", "off"),
)

_NUMBER, _DURATION = r"[+-]?\d+", r"[+-]?(0|([\d.]+(ns|us|µs|ms|s|m|h))+)"
TUNING = {
    **dict.fromkeys(("max-request-bytes", "max-txn-ops", "bcrypt-cost", "self-signed-cert-validity"), r"\d+"),
    **dict.fromkeys(
        ("experimental-watch-progress-notify-interval", "experimental-corrupt-check-time"), _DURATION
    ),
    **dict.fromkeys(
        ("grpc-keepalive-min-time", "grpc-keepalive-interval", "grpc-keepalive-timeout"), _DURATION
    ),
    "auto-compaction-retention": f"{_NUMBER}|{_DURATION}",
    "auto-compaction-mode": ".*",
    "metrics": ".*",
    "cors": ".*",
}
"""Flags whose default endangers nothing, with the values that etcd takes; see ``usable_config``."""

DEFAULT_CLUSTER = "default=http://localhost:2380"

FEATURE_GATES = {
    "InitialCorruptCheck": "experimental-initial-corrupt-check",
    "LeaseCheckpoint": "experimental-enable-lease-checkpoint",
    "LeaseCheckpointPersist": "experimental-enable-lease-checkpoint-persist",
    "CompactHashCheck": "experimental-compact-hash-check-enabled",
    "StopGRPCServiceOnDefrag": "experimental-stop-grpc-service-on-defrag",
    "TxnModeWriteWithSharedBuffer": "experimental-txn-mode-write-with-shared-buffer",
    "SetMemberLocalAddr": "",
    "FastLeaseKeepAlive": "",
    "PriorityRequest": "",
    "AllAlpha": "",
    "AllBeta": "",
}
"""etcd's feature gates, each with the flag that means the same, if there is one."""


class KnownFlag(NamedTuple):
    """One flag. ``names[0]`` is its main name, and ``row`` is None for a flag that only raftkv has."""

    names: tuple[str, ...]
    is_switch: bool
    row: Row | None

    @property
    def name(self) -> str:
        """The main name, without dashes in front."""
        return self.names[0]


def flags_in(row: Row) -> Iterator[KnownFlag]:
    """Yield the flags of a row."""
    for word in row.flags.split():
        name = word.strip("+?")
        names = (f"experimental-{name}", name) if word.startswith("+") else (name,)
        yield KnownFlag(names, word.endswith("?"), row)


ETCD_FLAGS = {name: flag for row in TABLE for flag in flags_in(row) for name in flag.names}
"""etcd's flags, by each of their names."""

ALL_FLAGS = {
    option.removeprefix("--"): ETCD_FLAGS.get(flag.name, KnownFlag((flag.name,), bool(flag.implied), None))
    for flag in FLAGS
    for option in flag.option_strings
} | ETCD_FLAGS
"""etcd's flags and raftkv's own, by each of their names."""


class _Collect(argparse.Action):
    """Adds a flag's main name and value to ``etcd_flags``. Repeated feature gates add up."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: Any,
        option: str | None = None,
    ) -> None:
        name, given = self.option_strings[0].removeprefix("--"), namespace.etcd_flags
        is_repeated = name == "feature-gates" and name in given
        namespace.etcd_flags = {**given, name: f"{given[name]},{values}" if is_repeated else values}


def add_other_flags(parser: argparse.ArgumentParser) -> None:
    """Add etcd's flags that are not ``Config`` fields. Parsing stores them in the mapping ``etcd_flags``."""
    shown = {
        "config-file": ("FILE", "read the flags from etcd's YAML file instead; all others are then ignored"),
        "feature-gates": ("NAME=true|false,...", "etcd 3.6's feature gates, such as InitialCorruptCheck"),
    }
    text = (
        "all other flags of etcd 3.5 and 3.6 are accepted with a notice, or refused; see raftkv-etcd --help"
    )
    group, fields = parser.add_argument_group("more flags of etcd", text), {flag.name for flag in FLAGS}
    for name, flag in ETCD_FLAGS.items():
        if name == flag.name and name not in fields:
            metavar, text = shown.get(name, ("VALUE", argparse.SUPPRESS))
            group.add_argument(
                *(f"--{one}" for one in flag.names),
                action=_Collect,
                dest="etcd_flags",
                default={},
                metavar=metavar,
                help=text,
                nargs="?" if flag.is_switch else None,
                const="true" if flag.is_switch else None,
            )


def config_fields(given: Mapping[str, str], warn: Warn) -> dict[str, str]:
    """Return the ``Config`` fields for flags given by their main names, and report the ignored ones.

    Raises ConfigError for a refused flag.
    """
    given = dict(given)
    _apply_feature_gates(given.pop("feature-gates", ""), given, warn)
    fields = {}
    for name, value in given.items():
        row = ALL_FLAGS[name].row
        if row is None or row.treatment is HONOURED:
            fields[name.replace("-", "_")] = value
            continue
        shown = ALL_FLAGS[name].names[-1]
        if row.treatment is NOTICE:
            warn(f"--{shown} has no effect: {row.note}")
        elif value in (row.harmless, ""):
            if value:
                warn(f"--{shown}={value} has no effect: it is the only value that raftkv supports")
        else:
            # A discovery URL is not shown, since it is a secret.
            raise ConfigError(f"--{shown}{f'={value}' if row.harmless else ''} is not supported: {row.note}")
    return fields


def usable_config(fields: Mapping[str, str], warn: Warn) -> Config:
    """Return the configuration, without the values of ``TUNING`` that only etcd takes. Raises ConfigError."""
    fields = dict(fields)
    if fields.get("initial_cluster") == DEFAULT_CLUSTER and fields.get("name", "default") != "default":
        del fields["initial_cluster"]  # etcd cannot tell it from a flag that is not given
    _drop_obsolete_suites(fields, warn)
    while True:
        try:
            config = _with_listed_peer_urls(Config.from_flags(fields), warn)
        except ConfigError as error:
            name = str(error).removeprefix("--").partition(" ")[0]
            value = fields.pop(name.replace("-", "_"), None)
            if name not in TUNING or value is None or not re.fullmatch(TUNING[name], value):
                raise
            if name == "auto-compaction-mode" and fields.get("auto_compaction_retention", "0") not in (
                "",
                "0",
            ):
                raise  # as in etcd: the retention would have another unit
            if name == "max-request-bytes" and int(value) > MAX_REQUEST_BYTES:
                fields["max_request_bytes"] = str(MAX_REQUEST_BYTES)
                warn(f"{error}; using that")
            else:
                warn(f"{error}; using the default")
        else:
            _warn_of_empty_values(fields, config, warn)
            return config


def _warn_of_empty_values(fields: Mapping[str, str], config: Config, warn: Warn) -> None:
    """Warn of the flags whose empty value allows nothing in etcd, but much here."""
    for name, allowed in ALLOW_LISTS.items():
        value = fields.get(name.replace("-", "_"))
        if value is not None and not value.strip(",") and _list_applies(name, config):
            warn(f"--{name} is empty, so it allows {allowed}: list those to allow, or remove the flag")
    if fields.get("auth_token") == "":
        warn("--auth-token is empty, so passwords get simple tokens; etcd would refuse every password")


def _list_applies(name: str, config: Config) -> bool:
    """Return whether a member has connections of the kind that one of ``ALLOW_LISTS`` restricts."""
    if name == "host-whitelist":
        return not all(map(uses_tls, config.all_client_urls))
    if name == "cipher-suites":
        return config.client_side.serves or config.peer_side.serves
    side = config.peer_side if name.startswith("peer-") else config.client_side
    return side.serves


def _drop_obsolete_suites(fields: dict[str, str], warn: Warn) -> None:
    """Remove Go's RC4 and 3DES suites from a list that has others too. No list at all would allow more."""
    suites = fields.get("cipher_suites", "").split(",")
    obsolete = [suite for suite in suites if "_WITH_RC4_" in suite or "_WITH_3DES_" in suite]
    if obsolete and (others := [suite for suite in suites if suite and suite not in obsolete]):
        warn(f"--cipher-suites: ignoring {', '.join(obsolete)}, which OpenSSL has dropped")
        fields["cipher_suites"] = ",".join(others)


def _with_listed_peer_urls(config: Config, warn: Warn) -> Config:
    """Advertise the member's URLs in ``--initial-cluster`` if both flags resolve to the same addresses."""
    listed, advertised = config.initial_cluster.get(config.name), config.initial_advertise_peer_urls
    if listed is None or sorted(listed) == sorted(advertised) or not _is_same_place(listed, advertised):
        return config
    warn(f"advertising {','.join(listed)} from --initial-cluster, which resolves like {','.join(advertised)}")
    return replace(config, initial_advertise_peer_urls=listed)


def _is_same_place(some: Sequence[str], others: Sequence[str]) -> bool:
    """Return whether each URL of either list shares scheme, port and an address with one of the other."""
    if any(map(unix_path, (*some, *others))):
        return False
    sides = [[urlsplit(url) for url in urls] for urls in (some, others)]
    ports = [sorted((url.scheme, url.port) for url in side) for side in sides]
    if ports[0] != ports[1]:
        return False
    try:
        left, right = ([_addresses_of(url) for url in side] for side in sides)
    except OSError, UnicodeError:
        return False
    all_left, all_right = set().union(*left), set().union(*right)
    return all(one & all_right for one in left) and all(one & all_left for one in right)


def _addresses_of(url: SplitResult) -> set[tuple[str, object]]:
    """Return the scheme with each socket address that a URL resolves to."""
    return {(url.scheme, address) for *_, address in socket.getaddrinfo(url.hostname, url.port)}


def _apply_feature_gates(text: str, given: dict[str, str], warn: Warn) -> None:
    """Add the flags that ``--feature-gates`` stands for to ``given``."""
    gates = {}
    for part in filter(str.strip, text.split(",")):
        gate, _, value = (piece.strip() for piece in part.partition("="))
        if gate not in FEATURE_GATES:
            raise ConfigError(f"--feature-gates: {gate!r} is unknown; choose from {', '.join(FEATURE_GATES)}")
        gates[gate] = parse_switch(value)
        if gates[gate] is None:
            raise ConfigError(f"--feature-gates {part.strip()!r}: write {gate}=true or {gate}=false")
    are_all_alpha_on = gates.pop("AllAlpha", False)
    for gate, is_on in gates.items():
        name = FEATURE_GATES[gate]
        row = ETCD_FLAGS[name].row if name else None
        if row is None or row.treatment is not HONOURED:
            warn(f"--feature-gates {gate} has no effect: {row.note if row else 'raftkv has no such feature'}")
        elif parse_switch(given.setdefault(name, str(is_on))) is not is_on:
            raise ConfigError(f"--feature-gates {gate} contradicts --{name}; use one of them")
    if are_all_alpha_on:  # every gate that raftkv has is an alpha gate, and is off by default
        for name in filter(None, FEATURE_GATES.values()):
            if (row := ETCD_FLAGS[name].row) and row.treatment is HONOURED:
                given.setdefault(name, "True")
