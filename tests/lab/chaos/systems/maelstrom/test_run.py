"""``chaos run --node`` with real processes: verdicts, faults, misbehaving nodes and cleanup."""

import asyncio
import json
import shlex
import signal
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock
from xml.etree import ElementTree

import pytest

from raftkv.classroom.project import starter
from raftkv.cli.main import main
from raftkv.lab.chaos.errors import ChaosViolation
from raftkv.lab.chaos.nemesis.catalogue import kinds_for
from raftkv.lab.chaos.recheck import check_again
from raftkv.lab.chaos.record import RunVerdict
from raftkv.lab.chaos.systems.maelstrom import node
from raftkv.lab.chaos.systems.maelstrom.network import MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.run import watched
from raftkv.lab.cluster.processes import command_line, wait_until
from raftkv.lab.proxy.link import Impairment
from tests.classroom.project import figure2_node
from tests.lab.chaos.counted import end_runs_on_a_count
from tests.lab.chaos.records import a_record
from tests.lab.chaos.systems.maelstrom import echo_node
from tests.lab.chaos.systems.maelstrom.runs import page_data, python

pytestmark = pytest.mark.slow


def echo(statement=""):
    return python(echo_node.__file__, statement)


def chaos(capsys, out, command, *options):
    defaults = ("--workload", "echo", "--nodes", "1", "--faults", "none", "--time", "0.3s", "--min-ops", "1")
    code = main(["chaos", "run", "--node", command, "--out", str(out), *defaults, *options])
    return code, capsys.readouterr().out


def test_an_echo_node_is_valid_and_the_report_has_its_stderr(tmp_path, capsys, monkeypatch):
    end_runs_on_a_count(monkeypatch)
    code, output = chaos(capsys, tmp_path, echo(), "--nodes", "2")
    assert code == 0, output
    report = page_data(tmp_path / "report.html")
    assert [(one["model"], one["verdict"]) for one in report["findings"][:1]] == [("echo", "valid")]
    assert [one["text"] for one in report["files"]] == ["n1 is ready", "n2 is ready"]
    assert ["messages per operation", "0.0 between nodes"] in report["facts"]
    assert check_again(tmp_path).verdict.label == output.partition(":")[0]


@pytest.mark.parametrize("flag", ["--log-net-send", "--log-net-recv"])
def test_the_messages_and_stderr_of_a_passed_run_are_written_on_request(flag, tmp_path, capsys, monkeypatch):
    end_runs_on_a_count(monkeypatch)
    code, output = chaos(capsys, tmp_path, echo(), flag)
    lines = [json.loads(line) for line in (tmp_path / "messages.jsonl").read_text().splitlines()]
    assert (code, "messages.jsonl" in output) == (0, True), output
    seen = {line.get("text") or line["message"]["body"]["type"] for line in lines}
    assert seen == {"init", "init_ok", "n1 is ready", "echo", "echo_ok"}


@pytest.mark.parametrize("nodes", ["1", "3"])
def test_a_partition_without_messages_to_cut_is_run_and_named(nodes, tmp_path, capsys):
    _, output = chaos(capsys, tmp_path, echo(), "--nodes", nodes, "--faults", "partition")
    assert "partition faults could have no effect: there was no message between nodes" in output
    assert [reason for reason in check_again(tmp_path).reasons if "fault" in reason] == []


ANSWERS_WITH_A_SURROGATE = r"""
import json, sys
for message in map(json.loads, sys.stdin):
    request = message["body"]
    reply = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"], "value": "\ud800"}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
"""


@pytest.mark.slow
def test_a_lone_surrogate_in_a_reply_is_recorded_and_reported(tmp_path, capsys):
    out, program = tmp_path / "run", tmp_path / "node.py"
    program.write_text(ANSWERS_WITH_A_SURROGATE)
    code, output = chaos(capsys, out, python(program), "--workload", "lin-kv", "--min-ops", "20")
    assert (code, "cas-register: invalid" in output) == (1, True), output
    assert r'"\ud800"' in (out / "history-cas-register.jsonl").read_text()
    assert main(["chaos", "check", str(out)]) == 1


def test_unreplicated_nodes_fail_with_a_diagram_and_fail_again_when_rechecked(tmp_path, capsys):
    (tmp_path / "node.py").write_text(starter("python"))
    out, options = tmp_path / "run", ("--workload", "lin-kv", "--nodes", "3", "--min-ops", "20")
    code, output = chaos(capsys, out, python(tmp_path / "node.py"), *options)
    assert code == 1
    drawn = page_data(out / "messages.html")
    assert drawn["failure"]["detail"].startswith("wrong answer: ")
    assert f" s  {drawn['failure']['detail']}\n" in output, "the diagram marks the story's last line"
    assert drawn["begin"] <= drawn["steps"][drawn["failure"]["step"]]["t"] <= drawn["end"]
    assert page_data(out / "report.html")["files"][0]["path"] == "messages.html"
    assert [one.verdict.validity.value for one in check_again(out).findings] == ["invalid", "valid"]


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("print('hello', flush=True)", ["n1 printed invalid JSON", "line 2 of its stdout: hello"]),
        ("1 / 0", ["n1 exited with status 1", "ZeroDivisionError"]),
        (r"import sys; sys.exit('panic: ' + 'nil map' + '\n\tmain.go:7' * 30)", ["panic: nil map"]),
        ("import os; os.kill(os.getpid(), 9)", ["n1 was killed by signal 9"]),
        ("send('lin-kv', type='read')", ["n1 called Maelstrom's lin-kv service", "no built-in services"]),
        ("send('n7')", ['n1 printed a message whose "dest" is neither', '"dest": "n7"']),
        ("send(client, type='echo_ok')", ['n1 sent a client a message without an integer "in_reply_to"']),
        ("while True: send(client, in_reply_to=0)", ["n1 floods the network"]),
        ("while True: print('x' * 65536, end='')", ["n1 printed a line of more than 8 MiB"]),
        ("body['echo'] += '!'", ["n1 echoed a different payload"]),
    ],
)
def test_a_misbehaving_node_is_named(statement, expected, tmp_path, capsys):
    code, output = chaos(capsys, tmp_path, echo(statement))
    assert code == 1
    assert [text for text in expected if text not in output] == [], output
    assert len(output) < 3000


def test_an_interrupted_run_prints_its_violation(tmp_path):
    words = ["chaos", "run", "--node", echo("body['echo'] += '!'"), "-w", "echo", "--faults", "none"]
    command = [sys.executable, "-m", "raftkv", *words, "--nodes", "1", "--time", "600s", "--out", tmp_path]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as harness:
        next(line for line in harness.stderr if "run: " in line and "run: 0 ops" not in line)
        harness.terminate()
        output, _ = harness.communicate()
    assert (harness.returncode, "n1 echoed a different payload" in output) == (130, True), output


@pytest.mark.parametrize("flags", [[], ["--json"]], ids=str)
def test_an_interrupted_run_names_its_directory_and_is_an_error_in_junit(flags, tmp_path):
    out, junit = tmp_path / "run", tmp_path / "ci.xml"
    words = ["chaos", "run", "--node", echo(), "-w", "echo", "--faults", "none", "--nodes", "1", *flags]
    command = [sys.executable, "-m", "raftkv", *words, "--time", "600s", "--out", out, "--junit", junit]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as harness:
        next(line for line in harness.stderr if "run: " in line)
        harness.terminate()
        output, _ = harness.communicate()
    assert (harness.returncode, str(out) in output) == (130, True), output
    assert ElementTree.parse(junit).find("testcase/error").text == "interrupted"


def test_a_signal_as_one_run_ends_stops_the_others_and_is_an_error_in_junit(tmp_path, capsys, monkeypatch):
    seeds = []

    async def execute(options, *_):
        seeds.append(options.seed)
        signal.raise_signal(signal.SIGTERM)
        return a_record()

    monkeypatch.setattr("raftkv.cli.lab.chaos.execute", execute)
    code, _ = chaos(capsys, tmp_path, echo(), "--test-count", "3", "--junit", str(tmp_path / "ci.xml"))
    assert (code, len(seeds)) == (130, 1)
    error = ElementTree.parse(tmp_path / "ci.xml").find("testcase/error")
    assert error.text == "interrupted after 1 of 3 runs"


def test_a_later_pass_does_not_replace_an_inconclusive_run_in_junit(tmp_path, capsys, monkeypatch):
    inconclusive, passed = a_record(), a_record()
    inconclusive.reasons, passed.verdict = ["too few"], RunVerdict.PASSED
    monkeypatch.setattr("raftkv.cli.lab.chaos.execute", AsyncMock(side_effect=[inconclusive, passed]))
    code, _ = chaos(capsys, tmp_path, echo(), "--test-count", "2", "--junit", str(tmp_path / "ci.xml"))
    assert (code, ElementTree.parse(tmp_path / "ci.xml").getroot().get("skipped")) == (7, "1")


def test_a_node_that_never_answers_init_is_named(tmp_path, capsys):
    code, output = chaos(capsys, tmp_path, "sleep 600", "--timeout", "0.2s")
    assert code == 1
    assert "n1 did not answer init within 0.2 s" in output


@pytest.mark.long
@pytest.mark.parametrize(
    ("who", "expected"), [("n2", "n2 hangs"), ("n1 n2", "no echo was acknowledged for 10 s after the start")]
)
def test_a_node_that_hangs_is_named(who, expected, tmp_path, capsys):
    command = echo(f"if name in {who!r}: import time; time.sleep(600)")
    code, output = chaos(capsys, tmp_path, command, "--nodes", "2", "--timeout", "10s")
    assert code == 1
    assert expected in output


def test_a_log_keeps_its_start_and_end(tmp_path, monkeypatch):
    monkeypatch.setattr(node, "MAX_LOG_BYTES", 4)
    monkeypatch.setattr(node, "TAIL_BYTES", 3)
    for text, kept in ((b"abcdef", b"abcdef"), (b"abcdefghij", b"abcd\n[3 bytes left out]\nhij")):
        log = node.Log(tmp_path / "log")
        for byte in text:
            log.write(bytes([byte]))
        log.close()
        assert (tmp_path / "log").read_bytes() == kept


@pytest.mark.parametrize("number", [pytest.param(15, marks=pytest.mark.long), 9])
def test_no_node_or_child_outlives_a_killed_harness(number, tmp_path):
    pids = tmp_path / "pids"
    script = f"sleep 600 & echo $$ $! > {pids}.new; mv {pids}.new {pids}; kill -STOP $$"
    command = ["chaos", "run", "--node", shlex.join(["sh", "-c", script]), "--nodes", "1", "--timeout", "5m"]
    with subprocess.Popen([sys.executable, "-m", "raftkv", *command, "--out", tmp_path / "run"]) as harness:
        try:
            assert wait_until(pids.exists, 120)
        finally:
            harness.send_signal(number)
    assert wait_until(lambda: not any(command_line(int(pid)) for pid in pids.read_text().split()), 60)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (["--node", " "], "--node is empty"),
        (["--node", "'open"], "no closing quotation"),
        (["--node", "./missing"], "there is no program ./missing"),
        (["--node", __file__], "is not executable"),
        (["--node", "cat", "--workload", "bank"], "choose from: register, append, rw-register, echo"),
        (["--node", "cat", "--faults", "disk"], "does not support the fault group disk"),
        (["--node", "cat", "--nodes", "26"], "at most 25 nodes"),
        (["--node", "cat", "--tls"], "--tls applies only to raftkv and etcd"),
        (["--nodes", "4"], "choose 3 or 5"),
        (["--timeout", "1s"], "applies only to --node"),
    ],
)
def test_bad_options_are_refused_before_anything_is_written(options, expected, tmp_path, capsys):
    assert main(["chaos", "run", *options, "--out", str(tmp_path / "run")]) == 2
    assert expected in capsys.readouterr().err
    assert not (tmp_path / "run").exists()


async def test_kill_is_only_injected_on_request(tmp_path):
    three, one = (MessageNetwork(["cat"], size, tmp_path, seed=0, timeout=1) for size in (3, 1))
    assert {kind.group for kind in kinds_for("all", three)} == {"partition", "links", "pause"}
    assert {kind.group for kind in kinds_for("all,kill", one)} == {"pause", "kill"}


RELAY = """
if client[0] == "c" and name == "n1":
    send("n2", type="echo", msg_id=0, echo=0)
    print(json.dumps({**message, "dest": "n2"}), flush=True)
    name, client = "n1", "c0"
if client[0] == "n":
    client = "c0"
"""
"""n1 sends n2 a message of its own, and passes the request on unchanged, as Maelstrom's demo does."""


@pytest.mark.parametrize(
    ("conditions", "cut", "expected"),
    [
        (Impairment(), (), ["", ""]),
        (Impairment(delay=0.01, reordering=1), (), ["", ""]),
        (Impairment(duplication=1), (), ["", "", ""]),
        (Impairment(loss=1), (), ["packet loss"] * 2),
        (Impairment(), [("n1", "n2")], ["the link is cut"] * 2),
        (Impairment(), [("n2", "n1")], ["", ""]),
    ],
)
async def test_faults_apply_to_the_real_sender_and_never_duplicate_a_request(
    conditions, cut, expected, tmp_path
):
    async def work():
        network.conditions, network.cut = conditions, frozenset(cut)
        replied = asyncio.Event()
        network.request("c1", "n1", {"type": "echo", "echo": "x"}, lambda _: replied.set())
        while len(network.trace.messages) < 2 or any(one.ended is None for one in network.trace.messages):
            await asyncio.sleep(0.01)
        if not expected[0]:
            await replied.wait()

    async with watched() as watchdog:
        network = MessageNetwork(shlex.split(echo(RELAY)), 2, tmp_path, watchdog, seed=0, timeout=60)
        await asyncio.wait_for(network.run(work()), 120)
    assert [one.lost for one in network.trace.messages] == expected


async def test_an_error_in_reply_to_init_ends_the_run(tmp_path):
    reply = json.dumps({"src": "n1", "dest": "c0", "body": {"type": "error", "code": 13, "in_reply_to": 1}})
    async with watched() as watchdog:
        command = ["sh", "-c", f"read line; echo '{reply}'; cat"]
        with pytest.raises(ChaosViolation, match="n1 answered init with an error"):
            await MessageNetwork(command, 1, tmp_path, watchdog, seed=0, timeout=60).run(asyncio.sleep(0))


@pytest.mark.long
def test_a_correct_raft_survives_every_fault(tmp_path, capsys):
    options = ("--workload", "lin-kv", "--nodes", "3", "--faults", "all,kill", "--time", "60s")
    code, output = chaos(capsys, tmp_path, python(figure2_node.__file__), *options)
    assert code in (0, 7), output
    run = json.loads(Path(tmp_path, "run.json").read_text())
    assert {one["group"] for one in run["faults_done"]} == {"partition", "links", "pause", "kill"}
    assert [one.verdict.validity.value for one in check_again(tmp_path).findings] == ["valid", "valid"]
