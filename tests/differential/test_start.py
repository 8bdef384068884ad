"""If etcd starts, ``raftkv-etcd`` starts: both get the same flags, variables or configuration file.

A case is one setting in one of the three forms. Where etcd refuses to start, raftkv may do either.
"""

import json
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from raftkv.cli.admin.etcd_flags import ETCD_FLAGS
from raftkv.lab.cluster import free_ports
from raftkv.platform.processes import wait_until
from tests.cli.command import SECONDS, environment
from tests.differential.reference import ETCD

pytestmark = pytest.mark.e2e

RAFTKV_ETCD = (str(Path(sys.executable).with_name("raftkv-etcd")),)
READY = "ready to serve client requests"

ADDRESSES = (
    *("http://localhost:{port}", "http://127.0.0.1:{port}/", "http://[::1]:{port}", "http://:{port}"),
    *("HTTP://127.0.0.1:{port}", " http://127.0.0.1:{port}", "http://127.0.0.1:{port},", "127.0.0.1:{port}"),
    *("http://127.0.0.1:{port},http://127.0.0.2:{port}", "http://127.0.0.1:{port}, http://127.0.0.2:{port}"),
    *("http://127.0.0.1:0", "http://127.0.0.1", "unix://localhost:{port}"),
)
"""The ways in which people write a URL, all on loopback except the empty host, which is only advertised."""

VALUES = {
    "name": ("", "my node", "größe"),
    "data-dir": ("a b/c",),
    "wal-dir": ("wal", "default.etcd/log"),
    "pre-vote": ("false",),
    "initial-election-tick-advance": ("false",),
    "enable-grpc-gateway": ("false",),
    "max-request-bytes": ("52428800", "0"),
    "max-txn-ops": ("10000", "0"),
    "snapshot-count": ("0", "1"),
    "quota-backend-bytes": ("-1", "17179869184"),
    "bcrypt-cost": ("0", "99"),
    "auth-token": ("", "simple"),
    "auth-token-ttl": ("0",),
    "self-signed-cert-validity": ("0",),
    "auto-compaction-mode": ("", "revision", "Periodic"),
    "auto-compaction-retention": ("", "1", "5m", "100ms", "-1", "1000000000"),
    "grpc-keepalive-interval": ("0", "-1s"),
    "grpc-keepalive-min-time": ("-1s",),
    "experimental-watch-progress-notify-interval": ("1ms", "-1s"),
    "experimental-corrupt-check-time": ("-1s", "1h"),
    "metrics": ("", "all"),
    "cors": ("*", "", "https://example.com", "example.com"),
    "host-whitelist": ("", "*"),
    "log-outputs": ("default", "stdout", "stderr,stdout"),
    "log-level": ("INFO",),
    "cipher-suites": ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_3DES_EDE_CBC_SHA",),
    "logger": ("zap", "capnslog"),
    "initial-cluster-token": ("",),
    "force-new-cluster": ("true",),
    "discovery-proxy": ("http://127.0.0.1:1",),
    "discovery-srv-name": ("name",),
    "proxy": ("off", "on"),
    "enable-v2": ("true",),
    "listen-client-urls": tuple(one for one in ADDRESSES if "//:" not in one),
    "listen-peer-urls": tuple(one for one in ADDRESSES if "//:" not in one),
    "advertise-client-urls": ADDRESSES,
    "listen-metrics-urls": ADDRESSES[:3],
}

DIFFERENT = {
    "name=": "an empty name marks a member that has never started",
    "force-new-cluster=true": "an empty directory is then most likely the wrong one",
}
"""Settings with which only etcd starts, and the reasons."""

FORMS = ("flags", "variables", "file")
CASES = [(form, name, value) for name, values in VALUES.items() for value in values for form in FORMS]
QUICK = Random(0).sample(CASES, 6)


def starts(program, directory, form, name, value):
    """Return whether a program gets as far as its ready line, and its log."""
    client, peer, port = free_ports(3)
    urls = {"client": f"http://127.0.0.1:{client}", "peer": f"http://127.0.0.1:{peer}"}
    flags = {f"listen-{side}-urls": url for side, url in urls.items()}
    flags |= {"advertise-client-urls": urls["client"], "heartbeat-interval": "20", "election-timeout": "100"}
    members = f"{value if name == 'name' else 'default'}={urls['peer']}"
    flags |= {"initial-advertise-peer-urls": urls["peer"], "initial-cluster": members}
    flags[name] = value.format(port=port)
    directory.mkdir()
    words, variables = [], {}
    if form == "flags":
        words = [f"--{flag}={text}" for flag, text in flags.items()]
    elif form == "variables":
        variables = {f"ETCD_{flag.upper().replace('-', '_')}": text for flag, text in flags.items()}
    else:
        (directory / "etcd.json").write_text(json.dumps(dict(map(typed, flags.items()))), encoding="utf-8")
        words = ["--config-file=etcd.json"]
    log = directory.with_suffix(".log")
    with (
        log.open("wb") as output,
        subprocess.Popen(
            [*program, *words], cwd=directory, env=environment(**variables), stdout=output, stderr=output
        ) as process,
    ):
        wait_until(lambda: process.poll() is not None or READY in log.read_text(encoding="utf-8"), SECONDS)
        is_running = process.poll() is None
        process.kill()
    text = log.read_text(encoding="utf-8")
    return is_running and READY in text, text


def typed(setting):
    """Return a setting with the type that it has in a configuration file."""
    name, text = setting
    if name in ("log-outputs", "cipher-suites"):
        return name, text.split(",")
    is_number = text.lstrip("-").isdigit() and name != "auto-compaction-retention"
    return name, json.loads(text) if is_number or ETCD_FLAGS[name].is_switch else text


@pytest.mark.parametrize("form", FORMS)
def test_etcd_starts_with_the_settings_that_all_cases_share(tmp_path, form):
    started, log = starts(ETCD, tmp_path / "etcd", form, "name", "n1")
    assert started, log


@pytest.mark.parametrize(
    ("form", "name", "value"),
    [pytest.param(*case, marks=[] if case in QUICK else [pytest.mark.long]) for case in CASES],
)
def test_raftkv_starts_if_etcd_does(tmp_path, form, name, value):
    with_etcd, _ = starts(ETCD, tmp_path / "etcd", form, name, value)
    with_raftkv, log = starts(RAFTKV_ETCD, tmp_path / "raftkv", form, name, value)
    assert "Traceback" not in log
    if with_etcd:
        assert with_raftkv is (f"{name}={value}" not in DIFFERENT), log
