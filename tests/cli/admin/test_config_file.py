"""etcd's configuration file, as people write and save it."""

import json

import pytest
import yaml

from raftkv.cli.admin.config_file import read_config_file
from raftkv.errors import ConfigError

FILE = """\
# A comment
name: 010
data-dir: /var/lib/etcd
wal-dir:
proxy: off
quota-backend-bytes: 8589934592
initial-cluster-token: café
strict-reconfig-check: no
grpc-keepalive-interval: 30000000000
watch-progress-notify-interval: 5s
log-outputs: [stderr, etcd.log]
client-transport-security:
  cert-file: c.pem
  key-file:
  client-cert-auth: True
peer-transport-security:
  cert-file: p.pem
  allowed-cn:
    - a
    - b
"""
FLAGS = {
    "name": "010",
    "data-dir": "/var/lib/etcd",
    "proxy": "off",
    "quota-backend-bytes": "8589934592",
    "initial-cluster-token": "café",
    "strict-reconfig-check": "false",
    "grpc-keepalive-interval": "30000000000ns",
    "experimental-watch-progress-notify-interval": "5s",
    "log-outputs": "stderr,etcd.log",
    "cert-file": "c.pem",
    "client-cert-auth": "true",
    "peer-cert-file": "p.pem",
    "peer-cert-allowed-cn": "a,b",
}


@pytest.fixture
def read(tmp_path):
    def read(content):
        path, warnings = tmp_path / "etcd.yml", []
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return read_config_file(str(path), warnings.append)[0], warnings

    return read


@pytest.mark.parametrize(
    "content",
    [
        FILE,
        FILE.replace("\n", "\r\n").encode("utf-8-sig"),
        FILE.encode("utf-16"),
        f"---\n{FILE}---\n",
        FILE.replace("data-dir", "Data-Dir"),
        FILE.replace("8589934592", "8.589934592e+09"),
        FILE + "name: 010\n",
        json.dumps(yaml.load(FILE, yaml.BaseLoader), indent=2),
    ],
    ids=["plain", "CRLF", "UTF-16", "markers", "case", "float", "same twice", "JSON strings"],
)
def test_the_same_settings_in_other_forms(read, content):
    assert read(content) == (FLAGS, [])


def test_a_code_page_is_read_with_a_warning(read):
    flags, (warning,) = read(FILE.encode("cp1252"))
    assert flags == FLAGS
    assert "was read as Windows-1252" in warning


def test_a_list_of_urls_may_be_folded_over_lines(read):
    flags, _ = read("initial-cluster: a=http://a:1,\n  b=http://b:1\n")
    assert flags == {"initial-cluster": "a=http://a:1,b=http://b:1"}


def test_tls_flags_at_the_top_level_are_honoured_although_etcd_ignores_them(read):
    assert read("client-crl-file: r.pem\n")[0] == {"client-crl-file": "r.pem"}


@pytest.mark.parametrize(
    "keys",
    [
        "ca-file: ''\n  peer-client-cert-auth: false",
        "ca-file: c\n  peer-client-cert-auth: true\n  trusted-ca-file: c",
    ],
)
def test_keys_of_older_sample_files_get_a_warning_if_they_add_nothing(read, keys):
    flags, warnings = read(f"name: a\npeer-transport-security:\n  {keys}\n")
    assert flags.keys() <= {"name", "peer-trusted-ca-file"}
    assert [warning.partition("ignoring ")[2] for warning in warnings] == [
        "ca-file, as etcd does",
        "peer-client-cert-auth, as etcd does",
    ]


def test_a_harmless_unknown_key_and_an_empty_file_get_a_warning(read):
    flags, (warning,) = read("name: a\nsnapshot_count: 5\n")
    assert flags == {"name": "a"}
    assert warning.endswith("line 2: ignoring the unknown key 'snapshot_count'; did you mean snapshot-count?")
    assert "sets nothing" in read("# nothing\n")[1][0]


@pytest.mark.parametrize(
    ("content", "text"),
    [
        ("name: a\ndata_dir: /d\n", "line 2: unknown key 'data_dir'; did you mean data-dir?"),
        ("client-transport-securty:\n  cert-file: c\n", "did you mean client-transport-security?"),
        ("peer-transport-security:\n  ca-file: c\n", "line 2: peer-transport-security has no key 'ca-file'"),
        ("peer-transport-security:\n  peer-client-cert-auth: true\n", "has no key 'peer-client-cert-auth'"),
        ("peer-transport-security: c\n", "must hold lines of the form"),
        (
            "peer-transport-security:\npeer-transport-security:\n",
            "line 2: peer-transport-security appears twice",
        ),
        ("etcd:\n  name: a\n", "move its keys to the top level"),
        ("name: a\nname: b\n", "line 2: name already has another value at line 1"),
        ("name:\n  data-dir: d\n", "check the indentation"),
        ("grpc-keepalive-timeout: 20\n", "reads 20 as nanoseconds; add a unit, such as 20s"),
        ("name: \u201ca\u201d\n", "typographic character U+201C"),
        ("name:\u00a0a\ndata-dir: d\n", "no-break space"),
        ("peer-transport-security:\n\tauto-tls: true\n", "line 2: not valid YAML"),
        ("```yaml\nname: a\n```\n", "remove the Markdown fences"),
        ("name: 'a\n", "at line 1"),
        ('data-dir: "my\\backup"\n', "put a backslash in single quotes"),
        ('name: "\\UFFFFFFFF"\n', "out of range"),
        ("name: a\x01\n" + "# a comment\n" * 20, "control character U+0001"),
        ("name: !!python/name:os.system\n", "is not supported"),
        ("name: !env NAME\n", "tag !env is not supported"),
        ("<<: {name: a}\n", "write merged keys out"),
        ("name: a\n---\nname: b\n", "line 3: a second YAML document"),
        ('ETCD_NAME="a"\nETCD_DATA_DIR="d"\n', "load ETCD_* variables into the environment"),
        ("name: " + "[" * 2000, "nested too deeply"),
        (f"name: &a {'x' * 20_000}\ncors: [{'*a,' * 10}]\n", "too long"),
        ("cors: &a [a]\n" + "cors: *a\n" * 400, "line 22: more than 20 aliases"),
        ("cors:\n" + "- a\n" * 501, "the list of cors is too long"),
        (f"? {'x' * 1000}\n: 1\n", "line 1: this key is too long"),
        ("etcd:\n  client-transport-security:\n    client-cert-auth: true\n", "unknown section 'etcd'"),
        ("ssl:\n  cert_file: c\n", "unknown section 'ssl'"),
        ("#" * 200_000, "larger than 128 KiB"),
        (b"\x1f\x8b\x08\x00", "this is binary data"),
    ],
    ids=lambda value: ascii(value)[:30],
)
def test_mistakes_are_refused_with_the_place_and_a_remedy(read, content, text):
    with pytest.raises(ConfigError) as refused:
        read(content)
    assert "etcd.yml" in str(refused.value)
    assert text in str(refused.value)


def test_a_missing_file_is_named(tmp_path):
    with pytest.raises(ConfigError, match=r"--config-file .*absent: No such file"):
        read_config_file(str(tmp_path / "absent"), print)


@pytest.mark.parametrize("path", [r"C:\new\table", r"c:\Users\Zoë Ann\n1", r".\raft\n1", "D:\\"])
def test_a_windows_path_is_read_as_written_with_any_quotes(read, path):
    for text in (f'"{path}"', f"'{path}'", path, json.dumps(path)):
        assert read(f"data-dir: {text}\r\nname: a\r\n") == ({"data-dir": path, "name": "a"}, [])


@pytest.mark.parametrize(("value", "is_set"), [('[""]', True), ("\n  -", True), ("[]", False), ("", False)])
def test_an_allow_list_of_one_empty_name_is_set(read, value, is_set):
    flags, _ = read(f"name: n1\npeer-transport-security:\n  allowed-cn: {value}\n")
    assert flags.get("peer-cert-allowed-cn") == ("" if is_set else None)


def test_a_list_of_one_empty_host_keeps_the_default_which_allows_less(read):
    flags, (warning,) = read('name: n1\nhost-whitelist: [""]\n')
    assert flags == {"name": "n1"} and "line 2: --host-whitelist" in warning


@pytest.mark.parametrize("order", [list, reversed])
def test_an_empty_allow_list_contradicts_no_other_line(read, order):
    lines = order(["peer-cert-allowed-cn: a", 'peer-transport-security: {allowed-cn: [""]}'])
    assert read("\n".join(lines)) == ({"peer-cert-allowed-cn": "a"}, [])


@pytest.mark.parametrize(("value", "is_set"), [('""', True), ("", False)])
def test_an_empty_string_as_the_kind_of_token_is_set(read, value, is_set):
    flags, _ = read(f"name: n1\nauth-token: {value}\n")
    assert flags.get("auth-token") == ("" if is_set else None)
