"""The command itself: its words, help, exit codes and the time it takes to start."""

import json
import platform
import re
import subprocess
import sys

import pytest

import raftkv
from raftkv import errors
from raftkv.cli.admin.flags import FLAGS
from raftkv.cli.exits import Exit, exit_for
from raftkv.cli.output import format_duration, print_table
from raftkv.cli.parser import build_parser
from raftkv.client import LeaseNotFound, OutcomeUnknown, Refused
from raftkv.lab.cluster import errors as local_errors
from tests.cli.command import SECONDS, Command, environment

VERBS = ["up", "down", "ps", "status", "clean", "top", "doctor", "demo"]
VERBS += ["logs", "kill", "stop", "restart", "pause", "resume", "leader", "add", "remove"]
VERBS += ["partition", "slow", "drop", "heal", "clock", "disk"]
VERBS += ["put", "get", "del", "txn", "watch", "history", "diff", "export", "import", "make-mirror", "lock"]
VERBS += ["elect", "lease", "member", "endpoint", "compaction", "defrag", "move-leader", "alarm"]
VERBS += ["auth", "user", "role", "snapshot", "check", "wal", "serve", "certs", "sim", "chaos", "learn"]
VERBS += ["grade", "shell", "completion", "manual", "version", "sbom"]


def test_version_names_raftkv_the_api_and_python(command: Command) -> None:
    text = f"raftkv {raftkv.__version__} (etcd API 3.5.1, Python {platform.python_version()})\n"
    assert command("version").stdout == text
    assert command.json("version") == {
        "raftkv": raftkv.__version__,
        "api": "3.5.1",
        "python": platform.python_version(),
    }
    assert command("--version").stdout == f"raftkv {raftkv.__version__}\n"


def test_the_help_lists_every_verb_and_the_exit_codes(command: Command) -> None:
    done = command("--help")
    assert done.returncode == Exit.OK
    assert [line.split()[0] for line in done.stdout.splitlines() if re.match(r"    \S", line)] == VERBS
    assert "7 unknown outcome" in done.stdout


@pytest.mark.parametrize("verb", VERBS)
def test_every_verb_explains_itself(verb: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        build_parser().parse_args([verb, "--help"])
    assert ended.value.code == 0
    assert capsys.readouterr().out.startswith(f"usage: raftkv {verb}")


@pytest.mark.parametrize(
    "words",
    [[], ["start"], ["kill"], ["kill", "n1", "n2"], ["up", "--js"], ["up", "-n", "three"], ["--verbose"]],
)
def test_what_the_command_does_not_know_is_a_usage_error(
    words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        build_parser().parse_args(words)
    assert ended.value.code == Exit.USAGE
    assert "usage: raftkv" in capsys.readouterr().err


def test_up_with_an_impossible_size_is_a_usage_error(command: Command) -> None:
    for size in ("0", "6", "-1"):
        done = command("up", "-n", size)
        assert done.returncode == Exit.USAGE
        assert "1 to 5 members" in done.stderr
    assert not command.root.exists()


def test_verbs_for_the_shell_do_not_load_the_server() -> None:
    """Its packages take longer to import than a verb takes to run."""
    code = (
        "import sys; from raftkv.cli import cluster, keys, main; main.main(['version']); "
        "heavy = {'aiohttp', 'asyncio', 'msgpack', 'uvloop', 'raftkv.server.node', 'raftkv.raft'}; "
        "print(sorted(heavy & {*sys.modules}))"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], env=environment(), capture_output=True, text=True, check=True
    )
    assert done.stdout.splitlines()[-1] == "[]"


def test_a_get_loads_little_beside_the_http_client() -> None:
    """Each of these would add a tenth or more to the time that it takes."""
    code = (
        "import sys; from raftkv.cli import main; main.main(['get', 'k']); "
        "heavy = {'dataclasses', 'inspect', 'subprocess', 'concurrent.futures', 'asyncio', 'shutil', "
        "'raftkv.schema', 'raftkv.lab.cluster.cluster', 'raftkv.cli.admin.flags', 'raftkv.cli.lab.parser'}; "
        "print(sorted(heavy & {*sys.modules}))"
    )
    variables = environment(RAFTKV_ENDPOINTS="http://127.0.0.1:1")
    done = subprocess.run(
        [sys.executable, "-c", code], env=variables, capture_output=True, text=True, check=True
    )
    assert done.stdout.splitlines()[-1] == "[]"


def test_an_endpoint_that_is_none_is_a_usage_error(command: Command) -> None:
    done = command("get", "k", "--endpoint", "127.0.0.1")
    assert (done.returncode, done.stderr) == (
        Exit.USAGE,
        "raftkv: endpoint '127.0.0.1': expected http://HOST:PORT or https://HOST:PORT\n",
    )


def test_without_a_password_and_anybody_to_ask_it_says_what_to_do(command: Command) -> None:
    """It ended with a traceback. The session of its own has no terminal, whatever pytest runs in."""
    done = subprocess.run(
        [sys.executable, "-m", "raftkv", "--user", "alice", "get", "a"],
        env=environment(),
        cwd=command.folder,
        stdin=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
        timeout=SECONDS,
        check=False,
        start_new_session=True,
    )
    assert done.returncode == Exit.USAGE
    assert "Traceback" not in done.stderr
    assert "no password for alice: set RAFTKV_PASSWORD, or give --password" in done.stderr


def test_an_error_is_json_where_json_was_asked_for(command: Command) -> None:
    done = command("status", "--json")
    answer = json.loads(done.stdout)
    assert (answer["kind"], answer["code"], done.returncode) == ("NoCluster", 3, 3)
    assert done.stderr == ""


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (errors.ConfigError("x"), 2),
        (local_errors.WrongArguments("x"), 2),
        (local_errors.UnknownMember("x"), 2),
        (local_errors.PortsInUse("x"), 2),
        (local_errors.ClusterRunning("x"), 2),
        (local_errors.NoCluster("x"), 3),
        (local_errors.NotHealthy("x"), 5),
        (errors.RequestTimedOut("x"), 5),
        (OutcomeUnknown("x"), 7),
        (Refused(400, 3, "x"), 1),
        (Refused(503, 14, "etcdserver: request timed out"), 5),
        (LeaseNotFound(404, 5, "x"), 3),
        (local_errors.MemberDied("x"), 1),
        (PermissionError("x"), 1),
    ],
)
def test_each_error_has_its_exit_code(error: Exception, code: int) -> None:
    assert exit_for(error) == code


def test_every_flag_of_serve_is_a_field_of_the_configuration() -> None:
    from raftkv.server.config import Config

    simulators = {"max_learners"}
    secrets = {"chaos_token"}  # of the environment only: everybody can see a command line
    assert {flag.field for flag in FLAGS} == set(Config.__dataclass_fields__) - simulators - secrets


def test_the_defaults_that_the_help_shows_are_those_of_the_configuration() -> None:
    from raftkv.server.config import Config

    values = [flag for flag in FLAGS if "NAME" not in flag.default and not flag.default.startswith("(")]
    shown = {flag.field: flag.default for flag in values}
    given = Config.from_flags(shown)
    assert given == Config()


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (None, "-"),
        (0.0, "0s"),
        (59.9, "59s"),
        (60, "1m00s"),
        (252, "4m12s"),
        (7500, "2h05m"),
        (273600, "3d04h"),
    ],
)
def test_durations_are_short(seconds: float | None, text: str) -> None:
    assert format_duration(seconds) == text


def test_a_table_is_aligned_and_shows_what_is_missing(capsys: pytest.CaptureFixture[str]) -> None:
    print_table(("A", "LONGER"), [("first", None), ("x", 0)])
    assert capsys.readouterr().out == "A      LONGER\nfirst  -\nx      0\n"
