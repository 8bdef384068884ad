"""etcdctl's variables, and its flags for connections, revision filters and the destination of a mirror."""

import json
import socket

import pytest

from raftkv.cli.connection import connect_to_destination, connection_options, endpoints, select_destination
from raftkv.cli.encoding import format_lease_id
from raftkv.cli.exits import Exit
from raftkv.cli.kv.keys import parse_lease_id
from raftkv.cli.parser import build_parser, walk
from raftkv.cli.transport import Connection, parse_endpoint
from raftkv.client import SyncClient
from raftkv.lab.cluster import free_ports
from raftkv.lab.cluster.processes import wait_until
from tests.authority import Authority
from tests.cli.command import SECONDS, Command, Here


def parsed(*words):
    return build_parser().parse_args(words)


def test_etcdctls_variables_get_one_warning_that_names_the_endpoint(tmp_path, json_member):
    used, other = json_member({"deleted": "1"}), json_member({})
    variables = {"ETCDCTL_ENDPOINTS": other.url, "ETCDCTL_PASSWORD": "secret", "ETCDCTL_API": "3"}
    done = Here(tmp_path)("del", "a", RAFTKV_ENDPOINTS=used.url, **variables)
    assert done.stderr == (
        "raftkv: warning: ignoring ETCDCTL_ENDPOINTS, ETCDCTL_PASSWORD (raftkv reads RAFTKV_* variables); "
        f"using {used.url}\n"
    )
    assert (len(used.requests), other.requests) == (1, [])
    assert Here(tmp_path)("del", "a", RAFTKV_ENDPOINTS=used.url, ETCDCTL_API="3").stderr == ""


@pytest.mark.parametrize(
    ("words", "scheme"),
    [
        (["--insecure-transport", "get", "k"], "http"),
        (["get", "--insecure-transport=true", "k", "--insecure-discovery=false"], "http"),
        (["--insecure-transport=false", "get", "k"], "https"),
        (["get", "--insecure-transport=false", "k"], "https"),
    ],
)
def test_insecure_transport_selects_the_scheme(tmp_path, monkeypatch, words, scheme):
    monkeypatch.delenv("RAFTKV_ENDPOINTS", raising=False)
    monkeypatch.setattr("raftkv.lab.cluster.advice.doubt_about_usual_port", lambda root: "")
    monkeypatch.setenv("RAFTKV_DATA", str(tmp_path))
    assert endpoints(parsed(*words)) == [f"{scheme}://127.0.0.1:2379"]


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("get k --discovery-srv example.com", "list the members in --endpoints"),
        ("get k --auth-jwt-token t --user a:b", "choose one"),
        ("get k --keepalive-time soon", "--keepalive-time soon: use a duration"),
        ("get k --prefix --stream --order DESCEND", "ascending order"),
        ("put k value --max-request-bytes 10", "more than --max-request-bytes 10"),
        ("user add a --new-user-password p --no-password", "choose one"),
        ("make-mirror localhost:1 --dest-password p", "--dest-password needs --dest-user"),
    ],
)
def test_usage_errors_send_nothing(tmp_path, json_member, line, text):
    member = json_member({})
    done = Here(tmp_path)(*line.split(), RAFTKV_ENDPOINTS=member.url)
    assert (done.returncode, member.requests) == (Exit.USAGE, [])
    assert text in done.stderr


def test_a_response_above_the_limit_is_refused(tmp_path, json_member):
    url = json_member({"kvs": [{"key": "aw==", "value": "A" * 400}]}).url
    assert (
        "more than --max-recv-bytes 100"
        in Here(tmp_path)("get", "k", "--max-recv-bytes=100", RAFTKV_ENDPOINTS=url).stderr
    )
    assert Here(tmp_path)("get", "k", "--max-recv-bytes=0", RAFTKV_ENDPOINTS=url).returncode == Exit.OK


def test_member_list_takes_a_consistency_level(tmp_path, json_member):
    member = json_member({})
    for level in "ls":
        Here(tmp_path)("member", "list", "--consistency", level, RAFTKV_ENDPOINTS=member.url)
    assert [body["linearizable"] for _, body in member.requests] == [True, False]


def test_keepalive_times_reach_the_socket(json_member):
    options = connection_options(parsed("get", "k", "--keepalive-time=3s", "--keepalive-timeout=7s"))
    connection = Connection(parse_endpoint(json_member({}).url, "http"), SECONDS, None, options)
    connection.connect()
    with connection.sock as connected:
        idle = getattr(socket, "TCP_KEEPIDLE", None) or socket.TCP_KEEPALIVE
        assert [connected.getsockopt(socket.IPPROTO_TCP, n) for n in (idle, socket.TCP_KEEPINTVL)] == [3, 7]


def test_the_destination_gets_only_its_own_credentials(json_member, monkeypatch):
    monkeypatch.setenv("RAFTKV_PASSWORD", "secret")
    for more, expected in (
        ([], {"key": "aw==", "value": "dg=="}),
        (["--dest-user", "other", "--dest-password", "p"], {"name": "other", "password": "p"}),
    ):
        member = json_member({})
        connect_to_destination(parsed("make-mirror", member.url, "--user", "source", *more)).put(b"k", b"v")
        assert member.requests[0][1] == expected
    arguments = parsed("make-mirror", "a:1", "--cacert", "ca", "--cert", "cert", "--key", "key")
    select_destination(arguments)
    assert (arguments.cacert, arguments.cert, arguments.cert_key) == ("ca", "", "")


@pytest.mark.slow
def test_a_destination_that_needs_a_login_names_its_own_flag(command, json_member):
    source = json_member({"header": {"revision": "2"}, "kvs": [{"key": "YQ=="}]})
    destination = json_member({"code": 3, "message": "etcdserver: user name is empty"}, 400)
    assert "give --dest-user" in command("make-mirror", destination.url, "--endpoints", source.url).stderr


def test_every_switch_takes_gos_spellings():
    parser = build_parser()
    for subcommand in walk(parser):
        for action in subcommand.options:
            flag = action.option_strings[0].partition("=")[0]
            if action.nargs == 0 and action.dest != "version":
                rewrite = subcommand.parser._with_values_as_in_go
                for spellings in (("true", "True", "1", "T"), ("false", "FALSE", "0", "f")):
                    (option,) = {rewrite([f"{flag}={text}"])[0] for text in spellings}
                    assert option in subcommand.parser._option_string_actions, (subcommand.path, flag)


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("user add a --interactive=False", "interactive", "false"),
        ("user passwd a --interactive=T", "interactive", "true"),
        ("up --chaos=False", "chaos", False),
        ("up --no-chaos=0", "chaos", True),
        ("get k --insecure-transport=False", "secure_transport", True),
        ("make-mirror u --dest-insecure-transport=0", "dest_tls", True),
        ("make-mirror u --dest-insecure-transport=True", "dest_tls", False),
        ("user add a --new-user-password -Xk3q", "new_user_password", "-Xk3q"),
        ("--password --x=1 get k", "password", "--x=1"),
        ("member --password -w9 list", "password", "-w9"),
        ("status --password -Xk3q", "password", "-Xk3q"),
        ("export --prefix -a", "prefix", "-a"),
    ],
)
def test_values_are_read_as_in_go(line, name, value):
    assert getattr(parsed(*line.split()), name) == value


def test_a_forgotten_value_does_not_swallow_the_next_flag(capsys):
    with pytest.raises(SystemExit):
        parsed("up", "--data", "--chaos")
    assert "expected one argument" in capsys.readouterr().err


@pytest.mark.parametrize("number", [5, -5, (1 << 63) - 1, -(1 << 63)])
def test_a_lease_id_is_read_as_either_program_lists_it(number):
    for text in (format_lease_id(number), f"{number:016x}"):
        assert parse_lease_id(parsed("lease", "revoke", text).lease) == number


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    """A member with an http URL, and an https URL that needs a certificate."""
    directory = tmp_path_factory.mktemp("member")
    authority = Authority(directory)
    files = authority.issue("member", "127.0.0.1")
    plain, secure = (
        f"{s}://127.0.0.1:{port}" for s, port in zip(("http", "https"), free_ports(2), strict=True)
    )
    with Command(directory).started(
        *("serve", "--listen-client-urls", f"{plain},{secure}", "--listen-peer-urls", "http://127.0.0.1:0"),
        *("--cert-file", files.certificate, "--key-file", files.key, "--trusted-ca-file", authority.path),
        "--bcrypt-cost=4",
    ) as serve:
        serve.wait_for("clients at")

        def raftkv(*words, **more):
            return Here(directory)("--endpoints", plain, "--command-timeout=40s", *words, **more)

        raftkv.plain, raftkv.secure, raftkv.files = plain, secure, files
        yield raftkv


@pytest.mark.e2e
def test_revision_filters_and_range_deletion(member):
    a, b, a_again = (
        json.loads(member("put", key, "v", "-w", "json").stdout)["header"]["revision"]
        for key in ("f/a", "f/b", "f/a")
    )
    for flag, revision, keys in (
        ("--min-mod-rev", a_again, ["f/a"]),
        ("--max-mod-rev", b, ["f/b"]),
        ("--min-create-rev", b, ["f/b"]),
        ("--max-create-rev", a, ["f/a"]),
    ):
        assert member("get", "f/", "--prefix", "--keys-only", flag, str(revision)).stdout.split() == keys
    assert member("del", "f/a", "f/c", "--range").stdout == "2\n"


@pytest.mark.e2e
def test_a_streamed_get_prints_the_same_as_a_plain_one(member, monkeypatch):
    monkeypatch.setattr("raftkv.cli.kv.ranges.PAGE_KEYS", 2)
    for number in range(5):
        member("put", f"s/{number}", "v")
    for words in ("s/ --prefix", "s/ --prefix --limit 3", "s/ --prefix --count-only", "s/1", "s/9"):
        for form in ("simple", "json"):
            line = ["get", *words.split(), "-w", form]
            assert member(*line, "--stream").stdout == member(*line).stdout, line


@pytest.mark.e2e
def test_mirror_to_a_destination_with_its_own_certificates(member, tmp_path):
    member("put", "m/k", "mirrored")
    certificate, key, authority, *_ = member.files
    with Command(tmp_path).started(
        *("make-mirror", member.secure.removeprefix("https://"), "--endpoints", member.plain),
        *("--prefix", "m/", "--dest-prefix", "copy/", "--command-timeout=40s", "--dial-timeout=40s"),
        *("--dest-cacert", authority, "--dest-cert", certificate, "--dest-key", key),
    ) as mirror:
        client = SyncClient([member.plain], SECONDS)
        assert wait_until(lambda: client.get(b"copy/k") == b"mirrored", SECONDS), mirror.text()


@pytest.mark.e2e
def test_a_token_authenticates_also_in_the_shell(member):
    assert member("user", "add", "root", "--new-user-password", "p:w").returncode == Exit.OK
    assert member("auth", "enable").returncode == Exit.OK
    try:
        login = {"name": "root", "password": "p:w"}
        token = SyncClient([member.plain], SECONDS).post_json("/v3/auth/authenticate", login)["token"]
        assert member("put", "t", "v").returncode != Exit.OK
        assert member("put", "t", "v", "--auth-jwt-token", token).stdout == "OK\n"
        assert member("shell", "--auth-jwt-token", token, stdin="get t\n").stdout == "t\nv\n"
    finally:
        member("auth", "disable", "--user", "root:p:w")
