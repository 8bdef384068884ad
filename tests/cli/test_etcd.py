"""``raftkv-etcd``: its command line and variables, and members started as other programs start etcd."""

import json
import os
import re
import socket
import ssl
import subprocess
import sys
import tomllib
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import ProxyHandler, build_opener

import grpc
import pytest

from raftkv.cli.etcd import main, parse_flags, with_environment
from raftkv.cli.main import main as raftkv_main
from raftkv.client import SyncClient, Tls
from raftkv.errors import RaftKvError
from raftkv.lab.cluster import free_ports
from raftkv.server.service.maintenance import ETCD_VERSION
from tests.authority import Authority
from tests.cli.command import ROOT, SECONDS, Here, environment

FAST = ("--heartbeat-interval=20", "--election-timeout=200")


@pytest.fixture(autouse=True)
def clean_environment(monkeypatch, tmp_path):
    for name in list(os.environ):
        if name.startswith(("ETCD", "RAFTKV_", "NOTIFY_SOCKET")):
            monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def short_directory():
    """A directory whose path is short enough for a unix socket."""
    with TemporaryDirectory() as directory:
        yield Path(directory)


@pytest.fixture
def etcd(tmp_path, short_directory):
    """A function that runs the console script, through a link named etcd, until it reports READY=1."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    module, function = project["scripts"]["raftkv-etcd"].split(":")
    script, link, output = tmp_path / "raftkv-etcd", tmp_path / "etcd", tmp_path / "output"
    script.write_text(f"import sys\nfrom {module} import {function}\nsys.exit({function}())\n")
    link.symlink_to(script)

    @contextmanager
    def running(*words, **variables):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd, output.open("w") as log:
            systemd.bind(str(short_directory / "notify"))
            systemd.settimeout(0.1)
            env = environment(NOTIFY_SOCKET=str(short_directory / "notify"), **variables)
            with subprocess.Popen([sys.executable, link, *words], env=env, stdout=log, stderr=log) as process:
                try:
                    assert first_datagram(systemd, process) == b"READY=1", output.read_text()
                    yield
                    process.terminate()
                    assert process.wait(SECONDS) == 0
                finally:
                    process.kill()

    return running


def first_datagram(systemd, process):
    for _ in range(SECONDS * 10):
        try:
            return systemd.recv(100)
        except TimeoutError:
            if process.poll() is not None:
                break
    return None


def get(url):
    with build_opener(ProxyHandler({})).open(url, timeout=SECONDS) as response:
        return response.read().decode()


def check_put_and_get(url, tls=None):
    client = SyncClient([url], SECONDS, tls=tls)
    client.put(b"k", url.encode())
    assert client.get(b"k") == url.encode()


def grpc_status(target):
    """Call Maintenance.Status with grpcio."""
    with grpc.insecure_channel(target, [("grpc.enable_http_proxy", 0)]) as channel:
        return channel.unary_unary("/etcdserverpb.Maintenance/Status")(b"", timeout=SECONDS)


def loopbacks():
    """Return the loopback hosts of this machine, as in a URL."""
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return ["127.0.0.1"]
    return ["127.0.0.1", "[::1]"]


# ---------------------------------------------------------------- the command line


@pytest.mark.parametrize("word", ["--version", "-version"])
def test_version_has_etcds_form(capsys, word):
    assert main([word]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == f"etcd Version: {ETCD_VERSION}"
    assert [line.partition(":")[0] for line in lines[1:]] == ["Git SHA", "Go Version", "Go OS/Arch"]


@pytest.mark.parametrize("word", ["--help", "-help", "-h"])
def test_help_starts_lines_only_with_flags_that_work(capsys, word):
    assert main([word]) == 0
    output, usage = capsys.readouterr()
    assert usage.startswith("Usage:\n\n  etcd [flags]\n")
    offered = set(re.findall(r"^\s*--([\w-]+)", output, re.MULTILINE))  # as envtest searches
    assert {"unsafe-no-fsync", "data-dir", "feature-gates", "watch-progress-notify-interval"} <= offered
    assert not {"discovery", "enable-pprof"} & offered
    assert "  --data-dir '${name}.etcd'\n" in output


@pytest.mark.parametrize(
    ("line", "code", "text"),
    [
        ("--nmae a", 2, "flag provided but not defined: -nmae"),
        ("--data_dir a", 2, "did you mean --data-dir?"),
        ("--name", 2, "flag needs an argument: -name"),
        ("--client-cert-auth false", 2, "'false' is not a valid flag; write --client-cert-auth=false"),
        ("-- --name", 2, "'--name' is not a valid flag"),
        ("grpc-proxy start", 2, "raftkv has no grpc-proxy"),
        ("--discovery-srv w", 1, "--discovery-srv is not supported"),
        ("--election-timeout 1", 1, "at least 5 times"),
        ("--log-outputs absent/log", 1, "--log-outputs absent/log: No such file"),
    ],
)
def test_a_bad_command_line_creates_nothing(capsys, tmp_path, line, code, text):
    assert main(line.split()) == code
    assert text in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


def test_variables_set_flags_and_unknown_ones_are_reported(capsys):
    variables = {"ETCD_DATA_DIR": "d", "ETCD_NAME": "", "ETCD_CORRUPT_CHECK_TIME": "1h"}
    variables |= {"ETCD_VERSION": "v3", "ETCD_ROOT_PASSWORD": "secret", "RAFTKV_NAME": "b"}
    flags, _ = with_environment(parse_flags(["-name", "a"]), variables)
    assert flags == {"name": "a", "data-dir": "d", "experimental-corrupt-check-time": "1h"}
    warnings = capsys.readouterr().err
    assert re.findall(r"(?:ETCD|RAFTKV)_\w+", warnings) == [
        "ETCD_ROOT_PASSWORD",
        "ETCD_VERSION",
        "RAFTKV_NAME",
    ]
    assert "secret" not in warnings


@pytest.mark.parametrize("name", ["corrupt-check-time", "watch-progress-notify-interval"])
@pytest.mark.parametrize("is_flag", [False, True], ids=["a variable", "a flag"])
def test_an_experimental_variable_gives_way_to_the_new_name(capsys, name, is_flag):
    suffix = name.upper().replace("-", "_")
    variables = {f"ETCD_EXPERIMENTAL_{suffix}": "1h"} | ({} if is_flag else {f"ETCD_{suffix}": "2h"})
    flags, _ = with_environment(parse_flags([f"--{name}=2h"] if is_flag else []), variables)
    assert flags == {f"experimental-{name}": "2h"}
    assert f"ignoring ETCD_EXPERIMENTAL_{suffix}" in capsys.readouterr().err


@pytest.mark.parametrize("prefix", ["ETCD", "RAFTKV"])
@pytest.mark.parametrize(
    ("situation", "starts"),
    [("first start", False), ("a file", False), ("complete flags", True), ("later start", True)],
)
def test_ignored_variables_of_member_add_found_no_cluster(capsys, monkeypatch, prefix, situation, starts):
    monkeypatch.setattr("raftkv.server.main.run", lambda config: 0)
    monkeypatch.setenv(f"{prefix}_INITIAL_CLUSTER_STATE", "existing")
    words = ["--data-dir", "data"]
    if situation == "a file":
        Path("etcd.yml").write_text("data-dir: data\n")
        words = ["--config-file", "etcd.yml"]
    elif situation == "complete flags":
        words += ["--name", "a", "--initial-cluster", "a=http://localhost:2380"]
    elif situation == "later start":
        Path("data/member/wal").mkdir(parents=True)
        Path("data/member/wal/0000000000000001.wal").touch()
    code = raftkv_main(["serve", *words]) if prefix == "ETCD" else main(words)
    assert (code == 0, Path("data").exists()) == (starts, situation == "later start")
    assert ("would found a new, empty cluster" in capsys.readouterr().err) != starts


def test_a_flag_and_its_variable_conflict(capsys, monkeypatch):
    monkeypatch.setenv("ETCD_NAME", "a")
    assert main(["--name", "b"]) == 1
    assert "--name is given and ETCD_NAME is set" in capsys.readouterr().err


def test_a_bad_value_is_traced_to_its_variable_or_line(capsys, monkeypatch, tmp_path):
    monkeypatch.setenv("ETCD_LOG_LEVEL", "loud")
    assert main([]) == 1
    assert "raftkv: ETCD_LOG_LEVEL: --log-level 'loud'" in capsys.readouterr().err
    (tmp_path / "etcd.yml").write_text("name: a\nsnapshot-count: many\n")
    monkeypatch.setenv("ETCD_CONFIG_FILE", "etcd.yml")
    assert main(["--name", "b"]) == 1
    error = capsys.readouterr().err
    assert "ignoring --name, ETCD_LOG_LEVEL: as in etcd, etcd.yml replaces all flags" in error
    assert "raftkv: etcd.yml, line 2: --snapshot-count 'many'" in error


def test_notices_and_errors_have_the_format_of_the_log(capsys, monkeypatch, tmp_path):
    monkeypatch.setenv("ETCD_UNKNOWN", "1")
    assert main(["--max-wals=5", "--name="]) == 1
    lines = capsys.readouterr().err.splitlines()
    assert [json.loads(line)["level"] for line in lines] == ["warn", "warn", "error"]
    (tmp_path / "etcd.yml").write_text("# Anna Müller's member\nsnapshot-count: many\n", encoding="cp1252")
    assert main(["--config-file=etcd.yml"]) == 1
    assert "etcd.yml is not Unicode" in json.loads(capsys.readouterr().err.splitlines()[1])["msg"]
    (tmp_path / "etcd.yml").write_text("log-format: console\nsnapshot-count: many\n")
    assert main(["--config-file=etcd.yml"]) == 1
    assert [line.split()[0] for line in capsys.readouterr().err.splitlines()] == ["raftkv:"] * 2


@pytest.mark.e2e
def test_the_log_and_an_expired_crl_have_etcds_defaults(etcd, tmp_path):
    authority, url = Authority(tmp_path), f"https://127.0.0.1:{free_ports(1)[0]}"
    server, alice, bob = (authority.issue(name, "127.0.0.1") for name in ("server", "alice", "bob"))
    with etcd(
        *(f"--listen-client-urls={url}", "--listen-peer-urls=unix://peer:1", "--max-wals=5"),
        *("--cert-file", server.certificate, "--key-file", server.key, "--trusted-ca-file", authority.path),
        f"--client-crl-file={authority.revoke(alice, days=-1)}",
    ):
        check_put_and_get(url, Tls(authority.path, *bob[:2]))
        with pytest.raises(RaftKvError):
            check_put_and_get(url, Tls(authority.path, *alice[:2]))
    lines = [json.loads(line) for line in (tmp_path / "output").read_text().splitlines()]
    assert all(line.keys() >= {"level", "ts", "caller", "msg"} for line in lines)
    assert {"StaleRevocationList", "ReadyToServe", "ClientRefused"} <= {line.get("event") for line in lines}


def test_serve_warns_about_etcds_variables_and_does_not_read_them(tmp_path):
    done = Here(tmp_path)("serve", "--max-wals=5", RAFTKV_NAME="", ETCD_NAME="a", ETCD_WAL_DIR="w")
    assert done.stderr.splitlines() == [
        "raftkv: warning: ignoring ETCD_NAME, ETCD_WAL_DIR: `raftkv serve` reads RAFTKV_* variables, "
        "and `raftkv-etcd` reads ETCD_* variables",
        "raftkv: warning: --max-wals has no effect: raftkv deletes the snapshots and WAL segments that it "
        "no longer needs",
        "raftkv: --name is empty: give each member a unique name",
    ]


def test_serve_reads_a_configuration_file_too(tmp_path):
    (tmp_path / "etcd.yml").write_text("discovery-srv: w\n")
    for done in (
        Here(tmp_path)("serve", "--config-file", "etcd.yml"),
        Here(tmp_path)("serve", RAFTKV_CONFIG_FILE="etcd.yml"),
    ):
        assert done.stderr.startswith("raftkv: etcd.yml, line 1: --discovery-srv is not supported")


@pytest.mark.e2e
def test_etcds_default_data_directory_is_found_and_left_alone(tmp_path):
    (tmp_path / "a.etcd/member/snap").mkdir(parents=True)
    (tmp_path / "a.etcd/member/snap/db").write_bytes(b"bbolt")
    code = "import sys; from raftkv.cli.etcd import main; sys.exit(main())"
    words = [sys.executable, "-c", code, "--name=a", "--log-outputs=a.log"]
    done = subprocess.run(
        words, env=environment(), capture_output=True, text=True, timeout=SECONDS, check=False
    )
    assert done.returncode == 1
    assert "a.etcd holds etcd's data" in done.stderr
    assert "a.etcd holds etcd's data" in (tmp_path / "a.log").read_text()


# ---------------------------------------------------------------- as other programs start etcd


@pytest.mark.e2e
def test_envtests_command_line(etcd, tmp_path):
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    (tmp_path / "data").mkdir()
    words = [f"--advertise-client-urls={url}", "--data-dir=data", f"--listen-client-urls={url}"]
    with etcd(*words, "--listen-peer-urls=http://localhost:0", "--unsafe-no-fsync=true"):
        assert json.loads(get(f"{url}/health"))["health"] == "true"
        check_put_and_get(url)
    assert "--unsafe-no-fsync: a power failure can lose" in (tmp_path / "output").read_text()


@pytest.mark.e2e
def test_kwoks_command_line_listens_on_both_families(etcd):
    port, peer_port = free_ports(2)
    client, peer = f"http://0.0.0.0:{port}", f"http://0.0.0.0:{peer_port}"
    with etcd(
        *("--name=node0", f"--initial-advertise-peer-urls={peer}", f"--listen-peer-urls={peer}"),
        *(f"--advertise-client-urls={client}", f"--listen-client-urls={client}"),
        *(f"--initial-cluster=node0={peer}", "--auto-compaction-retention=1"),
        *("--quota-backend-bytes=8589934592", "--data-dir=data"),
    ):
        for host in loopbacks():
            check_put_and_get(f"http://{host}:{port}")
            assert "etcdserver" in get(f"http://{host}:{peer_port}/version")


@pytest.mark.e2e
def test_kubeadms_command_line(etcd, tmp_path):
    authority = Authority(tmp_path)
    server, peer_files = (authority.issue(name, "127.0.0.1") for name in ("server", "peer"))
    ports = free_ports(3)
    client, peer, metrics = (
        f"{s}://127.0.0.1:{p}" for s, p in zip(("https", "https", "http"), ports, strict=True)
    )
    with etcd(
        *(
            f"--advertise-client-urls={client}",
            f"--cert-file={server.certificate}",
            "--client-cert-auth=true",
        ),
        *("--data-dir=data", "--feature-gates=InitialCorruptCheck=true"),
        *(
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=node={peer}",
            f"--key-file={server.key}",
        ),
        *(f"--listen-client-urls={client},{client}", f"--listen-metrics-urls={metrics}"),
        *(f"--listen-peer-urls={peer}", "--name=node", f"--peer-cert-file={peer_files.certificate}"),
        *("--peer-client-cert-auth=true", f"--peer-key-file={peer_files.key}"),
        *(f"--peer-trusted-ca-file={authority.path}", "--snapshot-count=10000"),
        *(f"--trusted-ca-file={authority.path}", "--watch-progress-notify-interval=5s"),
    ):
        assert get(f"{metrics}/livez").strip() == get(f"{metrics}/readyz").strip() == "ok"
        check_put_and_get(client, Tls(authority.path, *authority.issue("apiserver")[:2]))
        with pytest.raises(RaftKvError):
            check_put_and_get(client, Tls(authority.path))


@pytest.mark.e2e
def test_etcds_systemd_unit(etcd, tmp_path):
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    ports = {"ETCD_LISTEN_CLIENT_URLS": client, "ETCD_LISTEN_PEER_URLS": peer}
    with etcd(ETCD_DATA_DIR=str(tmp_path / "lib"), ETCD_NAME="0123456789abcdef", **ports):
        assert [member["name"] for member in SyncClient([client], SECONDS).members()] == ["0123456789abcdef"]
    assert (tmp_path / "lib/member/wal").is_dir()


@pytest.mark.e2e
def test_a_configuration_file_with_separate_ports_for_grpc_and_http(etcd, tmp_path):
    grpc_port, http_port = free_ports(2)
    (tmp_path / "etcd.yml").write_text(
        f"name: a\nheartbeat-interval: 20\nelection-timeout: 200\nlisten-peer-urls: http://127.0.0.1:0\n"
        f"listen-client-urls: http://127.0.0.1:{grpc_port}\n"
        f"listen-client-http-urls: http://127.0.0.1:{http_port}\n"
        f"log-outputs: [stdout, a.log]\nlog-level: info\nenable-v2: true\ndiscovery-fallback: 'proxy'\n"
    )
    with etcd("--config-file", "etcd.yml"):
        check_put_and_get(f"http://127.0.0.1:{http_port}")
        assert ETCD_VERSION.encode() in grpc_status(f"127.0.0.1:{grpc_port}")
        with pytest.raises(RaftKvError, match="serves only gRPC"):
            check_put_and_get(f"http://127.0.0.1:{grpc_port}")
        with pytest.raises(grpc.RpcError):
            grpc_status(f"127.0.0.1:{http_port}")
    assert (tmp_path / "a.etcd/member/wal").is_dir()
    log = (tmp_path / "a.log").read_text()
    assert json.loads(log.splitlines()[-1])["msg"] == "stopped: shutdown requested"
    assert (tmp_path / "output").read_text().endswith(log)


@pytest.mark.e2e
def test_unix_sockets_and_tls_versions(etcd, tmp_path, short_directory):
    authority = Authority(tmp_path)
    server, user = authority.issue("server", "localhost", "127.0.0.1"), authority.issue("user")
    plain, secure, port = short_directory / "plain", short_directory / "secure", free_ports(1)[0]
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(str(plain))
    tls = ["--cacert", authority.path, "--cert", user.certificate, "--key", user.key]
    raftkv = Here(tmp_path)
    with etcd(
        *FAST,
        f"--listen-client-urls=unix://{plain},unixs://{secure},https://127.0.0.1:{port}",
        *("--listen-peer-urls=http://127.0.0.1:0", "--tls-min-version=TLS1.3", "--client-cert-auth"),
        *("--cert-file", server.certificate, "--key-file", server.key, "--trusted-ca-file", authority.path),
    ):
        assert raftkv("put", "k", "v", f"--endpoints=unix://{plain}").stdout == "OK\n"
        assert raftkv("get", "k", f"--endpoints=unixs://{secure}", *tls).stdout == "k\nv\n"
        assert raftkv("get", "k", f"--endpoints=unixs://{secure}", *tls[:2]).returncode != 0
        assert ETCD_VERSION.encode() in grpc_status(f"unix://{plain}")
        old = authority.calling(user)
        old.maximum_version = ssl.TLSVersion.TLSv1_2
        with (
            socket.create_connection(("127.0.0.1", port)) as raw,
            pytest.raises(ssl.SSLError, match="VERSION"),
        ):
            old.wrap_socket(raw, server_hostname="localhost")
    assert f"clients of unix://{plain} are served without a certificate" in (tmp_path / "output").read_text()
    assert [path.name for path in short_directory.iterdir()] == ["notify"]


@pytest.mark.e2e
@pytest.mark.parametrize("exists", [False, True])
def test_unix_sockets_can_be_inside_a_new_data_directory(etcd, short_directory, exists):
    data = short_directory / "data"
    if exists:
        data.mkdir()
    url = f"unix://{data}/client"
    with etcd(f"--data-dir={data}", f"--listen-client-urls={url}", f"--listen-peer-urls=unix://{data}/peer"):
        assert ETCD_VERSION.encode() in grpc_status(url)
        assert (data / "peer").is_socket()
    assert not any(map(Path.is_socket, data.iterdir()))
