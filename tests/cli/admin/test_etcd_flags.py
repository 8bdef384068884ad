"""The table of etcd's flags, and the values that etcd takes."""

import re
from pathlib import Path

import pytest

from raftkv.cli.admin.etcd_flags import (
    ALL_FLAGS,
    ETCD_FLAGS,
    FEATURE_GATES,
    HONOURED,
    NOTICE,
    TABLE,
    config_fields,
    flags_in,
    usable_config,
)
from raftkv.cli.admin.flags import ALLOW_LISTS, FLAGS, settings
from raftkv.cli.etcd import parse_flags
from raftkv.cli.parser import build_parser
from raftkv.errors import ConfigError
from raftkv.server.api.limits import limits_of
from raftkv.server.runtime.metrics import Metrics
from tests.cli.command import ROOT

DEFINED = [
    line
    for line in Path(__file__).with_name("etcd_flags.txt").read_text(encoding="utf-8").splitlines()
    if not line.startswith("#")
]
TLS = "--cert-file c --key-file k"


def configured(line):
    """Return the configuration and the notices for a command line."""
    notices = []
    return usable_config(config_fields(parse_flags(line.split()), notices.append), notices.append), notices


def test_the_table_has_every_flag_of_etcd_once_and_invents_none():
    listed = [
        name + "?" * flag.is_switch
        for row in TABLE
        for flag in flags_in(row)
        for name in flag.names
        if "obsolete" not in row.note
    ]
    assert sorted(listed) == sorted(DEFINED)


@pytest.mark.parametrize(
    ("advertised", "is_same"),
    [
        ("http://127.0.0.1:1", True),
        ("http://LOCALHOST:1", True),
        ("http://127.0.0.2:1", False),
        ("http://localhost:2", False),
    ],
)
def test_the_initial_cluster_may_name_a_member_by_another_name_for_its_address(advertised, is_same):
    listed = "http://localhost:1"
    config, notices = configured(
        f"--initial-cluster default={listed} --initial-advertise-peer-urls {advertised}"
    )
    assert (config.initial_advertise_peer_urls, len(notices)) == (
        (listed if is_same else advertised,),
        is_same,
    )


def test_the_default_initial_cluster_follows_the_name_even_if_it_is_written_out():
    config, _ = configured("--name a --initial-cluster default=http://localhost:2380 --log-level INFO")
    assert (config.initial_cluster, config.log_level) == ({"a": ("http://localhost:2380",)}, "info")


def test_obsolete_cipher_suites_are_dropped_unless_no_other_is_listed():
    obsolete, good = "TLS_RSA_WITH_3DES_EDE_CBC_SHA,TLS_RSA_WITH_RC4_128_SHA", "TLS_RSA_WITH_AES_128_CBC_SHA"
    config, notices = configured(f"--cipher-suites {obsolete},{good}")
    assert (config.cipher_suites, len(notices)) == ((good,), 1)
    with pytest.raises(ConfigError, match="is unknown"):
        configured(f"--cipher-suites {obsolete},")


def test_honoured_flags_are_fields_of_the_configuration():
    honoured = {flag.name for flag in ETCD_FLAGS.values() if flag.row.treatment is HONOURED}
    own = {flag.name for flag in FLAGS}
    assert honoured - own == {"config-file", "feature-gates", "version"}
    assert own & ETCD_FLAGS.keys() <= honoured
    assert all(ALL_FLAGS[flag.name].is_switch is bool(flag.implied) for flag in FLAGS)


def test_no_flag_that_asks_for_security_or_durability_gets_only_a_notice():
    pattern = "tls|cert|key|crl|cipher|auth|verif|cors|whitelist|sync|-dir|force-|password"
    ignored = {name for name, flag in ETCD_FLAGS.items() if flag.row.treatment is NOTICE}
    assert {name for name in ignored if re.search(pattern, name)} == {
        *("client-cert-file", "client-key-file"),  # for a connection that raftkv does not make
        *("peer-skip-client-san-verification", "experimental-peer-skip-client-san-verification"),  # less
        *("discovery-insecure-skip-tls-verify", "cluster-sync-interval"),
        *(
            "discovery-cert",
            "discovery-key",
            "discovery-cacert",
            "discovery-password",
        ),  # discovery is refused
    }


def test_serve_parses_every_flag_as_raftkv_etcd_does():
    parser = build_parser("serve")
    for name, flag in ALL_FLAGS.items():
        for words in ([f"--{name}=x"], [f"-{name}"] if flag.is_switch else [f"-{name}", "x"]):
            arguments = parser.parse_args(["serve", *words])
            fields = {field.replace("_", "-"): value for field, value in settings(arguments, {}).items()}
            assert fields | arguments.etcd_flags == parse_flags(words), words


def test_a_flag_without_effect_gets_one_line_and_changes_nothing():
    for name, flag in ETCD_FLAGS.items():
        if flag.row.treatment is NOTICE:
            notices = []
            assert config_fields(parse_flags([f"--{name}=1"]), notices.append) == {}
            assert notices == [f"--{flag.names[-1]} has no effect: {flag.row.note}"]


@pytest.mark.parametrize(
    ("line", "field", "value"),
    [
        ("--log-level warn", "log_level", "warning"),
        ("--log-level fatal", "log_level", "error"),
        ("--log-level panic", "log_level", "error"),
        ("--log-format console", "log_format", "text"),
        *((f"--auto-tls={text}", "auto_tls", True) for text in ("1", "t", "T", "TRUE", "True")),
        *(
            (f"--strict-reconfig-check={text}", "strict_reconfig_check", False)
            for text in ("0", "F", "False")
        ),
        ("--snapshot-count 0", "snapshot_count", 100_000),
        ("--quota-backend-bytes 0x100", "quota_backend_bytes", 256),
        ("--quota-backend-bytes -1", "quota_backend_bytes", -1),
        ("--watch-progress-notify-interval 0s", "progress_interval", 600),
        ("--auto-compaction-mode=", "auto_compaction_mode", "periodic"),
        ("--initial-cluster=a=http://h:1,", "initial_cluster", {"a": ("http://h:1",)}),
        ("--name a --initial-cluster=", "initial_cluster", {"a": ("http://localhost:2380",)}),
        ("--listen-client-urls http://h:1,http://h:1/", "listen_client_urls", ("http://h:1",)),
        ("--advertise-client-urls https://proxy:443", "advertise_client_urls", ("https://proxy:443",)),
        ("--advertise-client-urls unix:///run/e.sock", "advertise_client_urls", ("unix:///run/e.sock",)),
        ("--max-learners 3", "max_learners", 3),
        ("--name a --name b --", "name", "b"),
        ("--feature-gates InitialCorruptCheck=true", "experimental_initial_corrupt_check", True),
        (
            "--feature-gates LeaseCheckpoint=true --feature-gates LeaseCheckpointPersist=true",
            "experimental_enable_lease_checkpoint",
            True,
        ),
        (
            f"{TLS} --client-cert-auth --listen-client-urls https://h:1,http://127.0.0.1:2",
            "client_cert_auth",
            True,
        ),
        ("--wal-dir= --discovery= --proxy off --pre-vote --enable-grpc-gateway=1", "name", "default"),
    ],
)
def test_values_that_etcd_takes(line, field, value):
    assert getattr(configured(line)[0], field) == value


@pytest.mark.parametrize("flag", ["interval", "timeout"])
def test_a_keepalive_time_of_zero_turns_pings_off(flag):
    config, _ = configured(f"--grpc-keepalive-{flag} 0")
    assert limits_of(config, Metrics(lambda: 0.0), None).keepalive.interval == float("inf")


@pytest.mark.parametrize(
    ("line", "field", "value"),
    [
        ("--max-request-bytes 52428800", "max_request_bytes", 32 << 20),
        ("--auto-compaction-mode revision --auto-compaction-retention 5m", "auto_compaction_retention", "0"),
        ("--bcrypt-cost 99", "bcrypt_cost", 10),
        ("--metrics all", "metrics", "basic"),
    ],
)
def test_a_value_that_only_etcd_takes_is_replaced_with_one_notice(line, field, value):
    config, notices = configured(line)
    assert (getattr(config, field), len(notices)) == (value, 1)


@pytest.mark.parametrize(
    ("line", "is_on"),
    [
        ("--feature-gates AllAlpha=true", True),
        ("--feature-gates AllAlpha=false,AllBeta=true", False),
        ("--feature-gates InitialCorruptCheck=false,AllAlpha=true", False),
        ("--feature-gates AllAlpha=false,InitialCorruptCheck=true", True),
        ("--feature-gates AllAlpha=true --experimental-initial-corrupt-check=false", False),
    ],
)
def test_the_gate_for_all_alpha_features_sets_those_that_are_not_given(line, is_on):
    assert configured(line)[0].experimental_initial_corrupt_check is is_on


def test_feature_gates_without_effect_get_a_notice():
    notices = configured("--feature-gates CompactHashCheck=true,SetMemberLocalAddr=false")[1]
    assert [line.split()[1] for line in notices] == ["CompactHashCheck", "SetMemberLocalAddr"]


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("--discovery-srv example.com", "list the members in --initial-cluster"),
        ("--discovery https://h/secret", "^--discovery is not supported"),
        ("--proxy on", "--proxy=on is not supported"),
        ("--max-txn-ops many", "it must be a whole number"),
        ("--feature-gates Nope=true", "'Nope' is unknown; choose from InitialCorruptCheck"),
        ("--feature-gates LeaseCheckpoint", "write LeaseCheckpoint=true or"),
        ("--feature-gates InitialCorruptCheck=false --experimental-initial-corrupt-check", "contradicts"),
        ("--tls-min-version TLS1.1", "use TLS1.2 or TLS1.3"),
        ("--tls-min-version TLS1.3 --tls-max-version TLS1.2", "is above"),
        ("--tls-max-version TLS1.2 --cipher-suites TLS_AES_128_GCM_SHA256", "no suite of that version"),
        ("--peer-client-cert-file c", "must be given together"),
        ("--listen-peer-urls tcp://localhost:1", "it must be http://HOST:PORT"),
        ("--listen-client-urls unix://", "it must be http://HOST:PORT"),
        ("--listen-client-urls unixs://s", "unixs needs --cert-file"),
        ("--max-learners -1", "0 or more"),
        ("--auto-tls=yes", "use true or false"),
        (
            f"{TLS} --client-cert-auth --listen-client-urls https://h:1,http://h:2",
            "http://h:2 cannot present",
        ),
        (
            f"{TLS} --client-cert-auth --listen-client-urls https://h:1 --listen-client-http-urls http://h:2",
            "http://h:2 cannot present",
        ),
    ],
)
def test_refusals_say_what_to_do(line, text):
    with pytest.raises(ConfigError, match=text):
        configured(line)


def test_the_manual_names_the_honoured_feature_gates():
    page = (ROOT / "docs" / "replace-etcd.md").read_text(encoding="utf-8")
    named = {gate for gate in FEATURE_GATES if f"`{gate}`" in page}
    rows = {gate: ETCD_FLAGS[flag].row for gate, flag in FEATURE_GATES.items() if flag}
    assert named == {gate for gate, row in rows.items() if row.treatment is HONOURED} | {"AllAlpha"}


CLIENT_TLS = "--auto-tls --listen-client-urls=https://127.0.0.1:1"
PEER_TLS = "--peer-auto-tls --listen-peer-urls=https://127.0.0.1:2"


@pytest.mark.parametrize("name", ALLOW_LISTS)
@pytest.mark.parametrize("value", ["", ","])
def test_an_empty_allow_list_gets_a_warning(name, value):
    _, (notice,) = configured(f"{CLIENT_TLS},http://127.0.0.1:3 {PEER_TLS} --{name}={value}")
    assert notice.startswith(f"--{name} is empty")


@pytest.mark.parametrize(
    "line",
    [
        f"{PEER_TLS} --cert-file= --client-cert-allowed-cn= --client-cert-allowed-hostname=",
        f"{CLIENT_TLS} --peer-cert-file= --peer-cert-allowed-cn= --peer-cert-allowed-hostname=",
        f"{CLIENT_TLS} --host-whitelist=",
        "--cipher-suites=",
    ],
)
def test_an_empty_allow_list_that_applies_to_no_connection_gets_no_warning(line):
    assert configured(line)[1] == []


def test_an_empty_kind_of_token_gets_a_warning():
    config, (notice,) = configured("--auth-token=")
    assert config.auth_token == "simple" and notice.startswith("--auth-token is empty")


@pytest.mark.parametrize("name", [*ALLOW_LISTS, "auth-token"])
def test_an_empty_variable_gets_a_warning_only_if_it_allows_more_than_the_default(name):
    variable = f"RAFTKV_{name.upper().replace('-', '_')}"
    notices = []
    config = usable_config(settings(build_parser().parse_args(["serve"]), {variable: ""}), notices.append)
    assert bool(notices) is (config != configured("")[0])
