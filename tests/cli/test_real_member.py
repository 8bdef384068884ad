"""Client subcommands against one real member: those that etcdctl lacks, and the long-running ones."""

import io
import json
import os
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from raftkv.cli.exits import Exit
from raftkv.cli.main import main
from raftkv.client import SyncClient
from raftkv.lab.cluster import free_ports
from raftkv.lab.cluster.processes import wait_until
from tests.cli.command import SECONDS, Command, environment, ports_text

pytestmark = pytest.mark.e2e

Output = pytest.CaptureFixture[str]
_numbers = count()


@pytest.fixture(scope="module")
def single(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Command]:
    """The command in a directory with a running one-member cluster."""
    command = Command(tmp_path_factory.mktemp("alone"))
    started = command("up", "--ports", ports_text(free_ports(2)))
    assert started.returncode == 0, started.stderr
    yield command
    command.end()


@pytest.fixture(autouse=True)
def here(single: Command, monkeypatch: pytest.MonkeyPatch):
    """Point ``main`` at that cluster."""
    monkeypatch.setattr(os, "environ", environment(RAFTKV_DATA=str(single.root)))


@pytest.fixture
def name() -> str:
    """A key prefix that is unique to the test."""
    return f"test-{next(_numbers)}/"


def url_of(command: Command) -> str:
    return str(command.json("ps")[0]["client_url"])


def run(*words: str) -> None:
    assert main(words) == Exit.OK


def run_json(capsys: Output, *words: str, code: int = Exit.OK) -> Any:
    """Run a subcommand in this process and return its parsed JSON output."""
    capsys.readouterr()
    assert main([*words, "--json"]) == code
    return json.loads(capsys.readouterr().out)


def revision(capsys: Output) -> int:
    return int(run_json(capsys, "get", "x", "--prefix", "--count-only")["header"]["revision"])


# ---------------------------------------------------------------- history and diff


def test_history_shows_each_value_with_its_revision(name: str, capsys: Output) -> None:
    first = revision(capsys) + 1
    for words in (("put", name, "red"), ("put", f"{name}b", "x"), ("put", name, "blue\n"), ("del", name)):
        run(*words)
    capsys.readouterr()
    run("history", name)
    lines = [f"revision {first}: red", f"revision {first + 2}: blue\\n", f"revision {first + 3}: deleted"]
    assert capsys.readouterr().out.splitlines() == lines
    run("put", name, "green")
    changes = run_json(capsys, "history", name)["changes"]
    assert [change["type"] for change in changes] == ["PUT", "PUT", "DELETE", "PUT"]
    assert run_json(capsys, "history", name, "--limit", "1")["changes"] == changes[-1:]
    assert run_json(capsys, "history", f"{name}never", code=Exit.NOT_FOUND)["changes"] == []


def test_history_works_for_a_key_named_check(capsys: Output) -> None:
    run("put", "check", "mate")
    capsys.readouterr()
    run("history", "--", "check")
    assert capsys.readouterr().out.endswith(": mate\n")


def test_diff_shows_changes_and_ignores_rewrites_of_the_same_value(name: str, capsys: Output) -> None:
    for key, value in (("a", "1"), ("b", "2"), ("c", "3")):
        run("put", f"{name}{key}", value)
    before = revision(capsys)
    for words in (
        ("put", f"{name}a", "1"),
        ("put", f"{name}b", "two"),
        ("del", f"{name}c"),
        ("put", f"{name}d", ""),
    ):
        run(*words)
    capsys.readouterr()
    run("diff", str(before), "--prefix", name)
    assert capsys.readouterr().out.splitlines() == [
        f"--- revision {before}",
        f"+++ revision {before + 4}",
        f"-{name}b: 2",
        f"+{name}b: two",
        f"-{name}c: 3",
        f"+{name}d: ",
    ]
    changes = run_json(capsys, "diff", str(before), str(before + 1), "--prefix", name)["changes"]
    assert changes == []
    result = run_json(capsys, "diff", str(before + 1), str(before + 3), "--prefix", name)
    assert [(one["key"], one["before"], one["after"]) for one in result["changes"]] == [
        (f"{name}b", "2", "two"),
        (f"{name}c", "3", None),
    ]


# ---------------------------------------------------------------- export and import


def test_export_can_be_imported_repeatedly(name: str, capsys: Output, tmp_path: Path) -> None:
    lease = run_json(capsys, "lease", "grant", "600")["id"]
    run("put", f"{name}text", "ä\n")
    run("put", f"{name}leased", "x", "--lease", lease)
    SyncClient([run_json(capsys, "endpoint", "status")[0]["endpoint"]]).put(f"{name}bytes".encode(), b"\xff")
    capsys.readouterr()
    run("export", "--prefix", name)
    text = capsys.readouterr().out
    head, *lines = map(json.loads, text.splitlines())
    assert (head["format"], head["prefix"], head["keys"], len(lines)) == ("raftkv-export/1", name, 3, 3)
    assert lines[0] == {"key": f"{name}bytes", "value": {"base64": "/w=="}}
    file = tmp_path / "keys.jsonl"
    file.write_text(text, encoding="utf-8")
    assert run_json(capsys, "import", str(file)) == {
        "written": 0,
        "unchanged": 2,
        "leased": 1,
        "different": 0,
    }
    run("del", name, "--prefix")
    assert run_json(capsys, "import", str(file), "--prefix", f"{name}t")["written"] == 1
    assert run_json(capsys, "import", str(file), "--leased") == {
        "written": 2,
        "unchanged": 1,
        "leased": 0,
        "different": 0,
    }
    assert run_json(capsys, "get", name, "--prefix")["count"] == 3

    file.write_text("".join(text.splitlines(keepends=True)[:-1]), encoding="utf-8")
    run("del", name, "--prefix")
    assert run_json(capsys, "import", str(file), code=Exit.FAILED)["error"].startswith(
        f"{file}, line 3: the file ends after 2 of 3"
    )
    assert run_json(capsys, "get", name, "--prefix")["count"] == 1  # the other one was leased
    for line in (b"{}", b"\xff", b"[" * 100_000, b'{"format":"raftkv-export/1","keys":1e999}'):
        file.write_bytes(line + b"\n")
        assert f"{file}, line 1: " in run_json(capsys, "import", str(file), code=Exit.FAILED)["error"]


def test_import_keeps_values_written_after_the_export(name: str, capsys: Output, tmp_path: Path) -> None:
    file = tmp_path / "keys.jsonl"
    run("put", f"{name}k", "old")
    capsys.readouterr()
    run("export", "--prefix", name)
    file.write_text(capsys.readouterr().out, encoding="utf-8")
    run("put", f"{name}k", "new")
    capsys.readouterr()
    assert run_json(capsys, "import", str(file)) == {
        "written": 0,
        "unchanged": 1,
        "leased": 0,
        "different": 1,
    }
    assert run_json(capsys, "get", f"{name}k")["kvs"][0]["value"] == "new"


def test_import_and_export_handle_more_keys_than_one_txn(name: str, capsys: Output, tmp_path: Path) -> None:
    file = tmp_path / "keys.jsonl"
    lines = [{"format": "raftkv-export/1", "keys": 1200}]
    lines += [{"key": f"{name}{number:04}", "value": "v"} for number in range(1200)]
    file.write_text("".join(f"{json.dumps(line)}\n" for line in lines), encoding="utf-8")
    assert run_json(capsys, "import", str(file))["written"] == 1200
    capsys.readouterr()
    run("export", "--prefix", name)
    assert len(capsys.readouterr().out.splitlines()) == 1201


# ---------------------------------------------------------------- watches


def test_watch_prints_events_and_runs_a_command_for_each(single: Command, name: str, capsys: Output) -> None:
    start = str(revision(capsys) + 1)
    run("put", f"{name}a", "1")
    run("del", f"{name}a")
    capsys.readouterr()
    run("watch", name, "--prefix", "--rev", start, "--prev-kv", "--limit", "2")
    assert capsys.readouterr().out == f"PUT\n{name}a\n1\nDELETE\n{name}a\n1\n{name}a\n\n"
    script = 'echo "$ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE"'
    done = single("watch", f"{name}a", "--rev", start, "--limit", "1", "--", "sh", "-c", script)
    assert (done.returncode, done.stdout) == (0, f'PUT\n{name}a\n1\n"PUT" "{name}a" "1"\n')
    script = "echo $ETCD_WATCH_REVISION"
    done = single("watch", f"{name}a", "--rev", start, "--limit", "2", "--", "sh", "-c", script)
    assert done.stdout.split()[-2:] == [start, str(int(start) + 1)], "both events are in one response"
    failing = single("watch", f"{name}a", "--rev", start, "--", "false")
    assert (failing.returncode, failing.stderr) == (1, "raftkv: false exited with code 1\n")


def test_watch_runs_until_interrupted(single: Command, name: str) -> None:
    with single.started("watch", "--json", RAFTKV_WATCH_KEY=name) as watching:
        assert wait_until(lambda: writes_until_seen(name, watching.text), SECONDS)
        assert watching.signal(signal.SIGINT) == Exit.INTERRUPTED
    first = json.loads(watching.text().splitlines()[0])
    assert first["events"][0]["kv"]["key"] == name


def writes_until_seen(key: str, text: Any) -> bool:
    """Write the key, and return whether the watch, which may still be starting, has printed it."""
    run("put", key, "x")
    return key in text()


def test_interactive_watch_reads_one_watch_per_line(single: Command, name: str, capsys: Output) -> None:
    start = revision(capsys) + 1
    run("put", f"{name}a", "1")
    run("put", f"{name}b", "2")
    lines = [f"watch {name}{key} --rev {start} --limit 1" for key in "ab"]
    done = single("watch", "-i", stdin="\n".join([*lines, "look", ""]))
    assert done.returncode == Exit.OK
    assert {f"PUT\n{name}a\n1\n", f"PUT\n{name}b\n2\n"} == {*re.findall(r"PUT\n.*\n.*\n", done.stdout)}
    assert "raftkv: look: each line must start with watch" in done.stderr


# ---------------------------------------------------------------- leases, locks, elections


def test_lease_lifecycle(name: str, capsys: Output) -> None:
    lease = run_json(capsys, "lease", "grant", "100")["id"]
    run("put", name, "x", "--lease", lease)
    left = run_json(capsys, "lease", "timetolive", lease, "--keys")
    assert (left["granted_ttl"], left["keys"]) == (100, [name])
    assert run_json(capsys, "lease", "keep-alive", lease, "--once") == {"id": lease, "ttl": 100}
    assert {"id": lease} in run_json(capsys, "lease", "list")
    run("lease", "revoke", lease)
    assert run_json(capsys, "lease", "timetolive", lease, code=Exit.NOT_FOUND)["ttl"] == -1
    assert run_json(capsys, "lease", "revoke", lease, code=Exit.NOT_FOUND)["kind"] == "LeaseNotFound"
    assert main(["lease", "keep-alive", lease]) == Exit.NOT_FOUND
    assert run_json(capsys, "get", name, code=Exit.NOT_FOUND)["kvs"] == []


def test_a_command_runs_under_a_lock(single: Command, name: str) -> None:
    done = single(
        "lock", name, "--ttl", "5", "--", "sh", "-c", 'echo "$ETCD_LOCK_KEY $ETCD_LOCK_REV"; exit 42'
    )
    assert done.returncode == 42
    assert re.fullmatch(rf"{name}/[0-9a-f]+ \d+\n", done.stdout)


def second(single: Command) -> Command:
    """Return the command in a second directory, so that two can run concurrently."""
    (single.directory / "second").mkdir(exist_ok=True)
    return Command(single.directory / "second")


def test_lock_is_held_until_ctrl_c_and_then_passes_to_the_waiter(
    single: Command, name: str, capsys: Output
) -> None:
    with single.started("lock", name) as holding:
        holding.wait_for(f"{name}/")
        with second(single).started("lock", name, "echo", "mine", RAFTKV_DATA=str(single.root)) as waiting:
            assert wait_until(lambda: run_json(capsys, "get", f"{name}/", "--prefix")["count"] == 2, SECONDS)
            assert waiting.text() == ""
            assert holding.signal(signal.SIGINT) == Exit.OK
            assert waiting.process.wait(SECONDS) == Exit.OK
            assert waiting.text() == "mine\n"
    assert run_json(capsys, "get", f"{name}/", "--prefix")["count"] == 0


@pytest.mark.parametrize("cause", ["lease", "key"])
def test_command_is_terminated_when_its_lock_is_lost(
    single: Command, name: str, capsys: Output, cause: str
) -> None:
    with single.started("lock", name, "--ttl", "600", "--", "sh", "-c", "echo began; sleep 600") as holding:
        holding.wait_for("began")
        pair = run_json(capsys, "get", f"{name}/", "--prefix")["kvs"][0]
        run(*(("lease", "revoke", pair["lease"]) if cause == "lease" else ("del", pair["key"])))
        assert holding.process.wait(SECONDS) == Exit.FAILED
    assert f"the lock {name} was lost, so sh was terminated: its key was deleted" in holding.text()


def test_election_listener_sees_the_winner(single: Command, name: str, capsys: Output) -> None:
    with second(single).started("elect", "-l", name, RAFTKV_DATA=str(single.root)) as listening:
        with single.started("elect", name, "alice") as leading:
            leading.wait_for(f"{name}/")
            listening.wait_for("alice")
            assert leading.signal(signal.SIGINT) == Exit.OK
        assert listening.signal(signal.SIGINT) == Exit.INTERRUPTED
    assert run_json(capsys, "get", f"{name}/", "--prefix")["count"] == 0


# ---------------------------------------------------------------- mirrors, checks, endpoints


def test_mirror_copies_existing_keys_and_later_changes(single: Command, name: str, capsys: Output) -> None:
    """The destination is the same cluster, under another prefix."""
    run("put", f"{name}a", "1")
    words = ("make-mirror", url_of(single), "--prefix", f"{name}", "--dest-prefix", f"copy-{name}")
    with single.started(*words) as mirroring:
        assert wait_until(lambda: run_json(capsys, "get", f"copy-{name}", "--prefix")["count"] == 1, SECONDS)
        run("put", f"{name}b", "2")
        run("del", f"{name}a")
        assert wait_until(lambda: keys(capsys, f"copy-{name}") == [f"copy-{name}b"], SECONDS)
        assert mirroring.signal(signal.SIGINT) == Exit.INTERRUPTED


def keys(capsys: Output, prefix: str) -> list[str]:
    return [pair["key"] for pair in run_json(capsys, "get", prefix, "--prefix")["kvs"]]


def test_check_writes_keys_and_deletes_them(single: Command, capsys: Output) -> None:
    done = single("check", "perf", "--time", "1s", "--json")
    answer = json.loads(done.stdout)
    assert answer["errors"] == 0
    assert answer["writes_per_second"] > 0
    assert done.returncode == (Exit.OK if answer["passed"] else Exit.FAILED)
    with single.started("check", "perf") as checking:
        assert wait_until(lambda: run_json(capsys, "get", "/raftkv-check", "--prefix")["count"] > 0, SECONDS)
        assert checking.signal(signal.SIGINT) == Exit.INTERRUPTED
    scale = single("check", "datascale", "--keys", "300", "--auto-compact")
    assert scale.returncode == Exit.OK, scale.stderr
    assert re.fullmatch(r"PASS: Approximate system memory used : -?\d+\.\d\d MB\.\n", scale.stdout)
    assert run_json(capsys, "get", "/raftkv-check", "--prefix")["count"] == 0


def test_endpoint_health_and_status(single: Command, capsys: Output) -> None:
    url = url_of(single)
    [health] = run_json(capsys, "endpoint", "health", "--cluster")
    assert (health["endpoint"], health["health"], health["error"]) == (url, True, "")
    [status] = run_json(capsys, "endpoint", "status")
    assert (status["is_leader"], status["is_learner"], status["lag"]) == (True, False, 0)
    run("endpoint", "status", "-w", "table")
    head, row = capsys.readouterr().out.splitlines()
    assert head.startswith("ENDPOINT ")
    assert " true " in row
    closed = f"http://127.0.0.1:{free_ports(1)[0]}"
    assert main(["endpoint", "health", "--endpoints", f"{url},{closed}"]) == Exit.UNREACHABLE
    printed = capsys.readouterr()
    assert printed.out.startswith(f"{url} is healthy: ")
    assert printed.err.startswith(f"{closed} is unhealthy: ")
    assert main(["endpoint", "status", "--endpoints", f"{url},{closed}"]) == Exit.UNREACHABLE
    printed = capsys.readouterr()
    assert printed.out.startswith(f"{url}, ")
    assert closed in printed.err


# ---------------------------------------------------------------- the shell


def test_shell_runs_each_line_and_continues_after_errors(single: Command, name: str) -> None:
    lines = [
        f"put {name} 'two words'",
        "# a remark",
        f"raftkv get {name} --print-value-only",
        "get",
        "get 'x",
        f"get {name}never",
    ]
    done = single("shell", stdin="\n".join(lines))
    assert done.returncode == Exit.NOT_FOUND
    assert done.stdout == "OK\ntwo words\n"
    for text in ("usage: raftkv get", "No closing quotation", f"there is no key '{name}never'"):
        assert text in done.stderr
    assert single("shell", "-w", "json", stdin=f"get {name}\nexit\nget {name}").stdout.count('"kvs"') == 1


def test_shell_on_a_terminal_has_completion_and_history(single: Command, name: str, tmp_path: Path) -> None:
    run("put", f"{name}long-key", "found it")
    master, slave = os.openpty()
    seen = bytearray()

    def read() -> None:
        while True:
            try:
                seen.extend(os.read(master, 1000))
            except OSError:  # the other end was closed
                return

    threading.Thread(target=read, daemon=True).start()
    process = subprocess.Popen(
        [sys.executable, "-m", "raftkv", "shell"],
        env=environment(RAFTKV_DATA=str(single.root), XDG_STATE_HOME=str(tmp_path), TERM="dumb"),
        stdin=slave,
        stdout=slave,
        stderr=slave,
        start_new_session=True,
    )
    os.close(slave)
    with process:
        assert wait_until(lambda: b"raftkv> " in seen, SECONDS), bytes(seen)
        os.write(master, f"ge\t{name}lo\t--print-va\t\n".encode())
        assert wait_until(lambda: b"found it" in seen, SECONDS), bytes(seen)
        os.write(master, b"\x04")
        assert process.wait(SECONDS) == Exit.OK
    os.close(master)
    typed = (tmp_path / "raftkv" / "history").read_text(encoding="utf-8")
    typed = typed.removeprefix("_HiStOrY_V2_").replace(r"\040", " ")  # the format of libedit
    assert typed.strip() == f"get {name}long-key --print-value-only"


# ---------------------------------------------------------------- users and roles


def type_in(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(text))


def test_auth_enable_enforces_users_and_permissions(
    name: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    run("put", f"{name}colour", "red")
    assert main(["auth", "enable"]) == Exit.FAILED
    assert "raftkv user add root" in capsys.readouterr().err
    run("role", "add", "reader")
    run("role", "grant-permission", "reader", "read", name, "--prefix")
    for user in ("root", "alice"):
        type_in(monkeypatch, f"{user}'s word\n")
        run("user", "add", user)
    run("user", "grant-role", "alice", "reader")
    run("auth", "enable")
    root, alice = ("--user", "root:root's word"), ("--user", "alice:alice's word")
    try:
        assert main(["get", f"{name}colour"]) == Exit.FAILED
        assert run_json(capsys, "get", f"{name}colour", *alice)["count"] == 1
        refused = run_json(capsys, "put", f"{name}colour", "blue", *alice, code=Exit.FAILED)
        assert refused["error"] == "etcdserver: permission denied"
        type_in(monkeypatch, "another\n")
        run("user", "passwd", "alice", *root)
        assert main(["get", f"{name}colour", *alice]) == Exit.FAILED
        assert run_json(capsys, "auth", "status", *root)["enabled"] is True
    finally:
        run("auth", "disable", *root)
    assert run_json(capsys, "user", "get", "alice") == {"user": "alice", "roles": ["reader"]}
    may = {"role": "reader", "permission": "read", "key": name, "range_end": f"{name[:-1]}0"}
    assert (
        run_json(capsys, "role", "get", "reader")
        == run_json(capsys, "user", "get", "alice", "--detail")
        == [may]
    )


@pytest.mark.parametrize(
    ("typed", "problem"),
    [(["a", "b"], "the passwords do not match"), (["", ""], "bob needs a password")],
)
def test_new_password_must_be_confirmed_and_not_empty(
    typed: list[str], problem: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("getpass.getpass", lambda _: typed.pop(0))
    assert main(["user", "add", "bob"]) == Exit.USAGE
    assert problem in capsys.readouterr().err
    assert "bob" not in [user["user"] for user in run_json(capsys, "user", "list")]


def test_debug_shows_no_password(capsys: Output) -> None:
    run("user", "add", "carol:secret", "--debug")
    assert "secret" not in capsys.readouterr().err
