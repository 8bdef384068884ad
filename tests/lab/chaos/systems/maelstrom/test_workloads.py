"""The bugs that the workloads of ``--node`` find, and Maelstrom's command line."""

import json
import re
import shlex
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftkv.cli.lab.chaos_options import run_options
from raftkv.cli.main import main
from raftkv.cli.parser import build_parser
from raftkv.lab.chaos.options import run_facts
from raftkv.lab.chaos.recheck import check_again
from raftkv.lab.chaos.systems.maelstrom.clients import NodeClients
from raftkv.lab.chaos.systems.maelstrom.network import MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.protocol import encode
from tests.classroom.project import figure2_node
from tests.lab.chaos.counted import end_runs_on_a_count
from tests.lab.chaos.systems.maelstrom import store_node
from tests.lab.chaos.systems.maelstrom.runs import page_data, python
from tests.waiting import TIMEOUT_SECONDS

pytestmark = pytest.mark.slow

TUTORIAL = (
    "test -w lin-kv --bin {} --node-count 3 --concurrency 4n --rate 30 --time-limit 60 --nemesis partition "
    "--nemesis-interval 10"
)


@pytest.fixture
def counted(monkeypatch):
    """End runs on a count of operations, and wait for each reply however busy the machine is."""
    end_runs_on_a_count(monkeypatch)
    monkeypatch.setattr(NodeClients.call, "__defaults__", (TIMEOUT_SECONDS,))


def store(capsys, out, quirk, *options):
    """Run the store. However slow the machine is, the requests at the end reach ``--min-ops``."""
    words = ["--node", python(store_node.__file__, quirk), "--faults", "none", "--time", "0.3s", *options]
    code = main(["chaos", "run", *words, "--out", str(out)])
    return code, capsys.readouterr().out


@pytest.mark.parametrize(
    ("quirk", "options", "expected"),
    [
        ("talks-first", "", ""),
        ("n0", "--node-count 3", ""),
        ("n0", "--nodes n0,n1,n2", ": register on "),
        ("", "--nodes a,b --latency 5 --latency-dist exponential --availability total", ""),
        ("", "-w append", "satisfies strict-serializable"),
        ("", "-w txn-rw-register --consistency-models read-committed", "satisfies strict-serializable"),
    ],
)
@pytest.mark.usefixtures("counted")
def test_a_node_that_maelstrom_accepts_has_no_violation(quirk, options, expected, tmp_path, capsys):
    code, output = store(capsys, tmp_path, quirk, *options.split())
    assert code == 0, output
    assert expected in output
    assert main(["chaos", "check", str(tmp_path)]) == code


@pytest.mark.usefixtures("counted")
def test_errors_without_a_code_are_named_and_are_no_violation(tmp_path, capsys):
    """They count as indeterminate, so their share decides whether the run is conclusive."""
    _, output = store(capsys, tmp_path, "no-code")
    assert 'had no integer "code"' in output
    assert {one.verdict.validity.value for one in check_again(tmp_path).findings} == {"valid"}


@pytest.mark.parametrize(
    ("quirk", "options", "expected"),
    [
        ("zero-is-missing", "--key-count 1 --clients 24 --min-ops 60", "cas-register: invalid"),
        ("skips-repeats", "--key-count 1 --clients 24 --min-ops 60", "cas-register: invalid"),
        ("loses-writes", "-w txn-list-append --min-ops 40", "the history rules out"),
        ("loses-writes", "-w txn-rw-register --min-ops 40", "the history rules out"),
        ("no-code", "--availability total", "availability: invalid"),
        ("n0", "", "the nodes are n1, n2, n3; for Maelstrom's names, give --nodes n0,n1,n2"),
    ],
)
def test_a_wrong_node_fails(quirk, options, expected, tmp_path, capsys):
    code, output = store(capsys, tmp_path, quirk, *options.split())
    assert (code, expected in output, "    the check: " in output) == (1, True, True), output
    assert (tmp_path / "messages.html").exists()


IDLE_LEADER = f"""
import sys
sys.path.append({str(Path(figure2_node.__file__).parent)!r})
import figure2_node

class Node(figure2_node.Node):
    def on_request(self, client, request):
        if request["type"] == "read" and self.role == "leader" and not self.log[self.applied + 1 :]:
            self.send(client, in_reply_to=request["msg_id"], **self.execute(request))
        else:
            super().on_request(client, request)

figure2_node.Node = Node
figure2_node.main()
"""
"""A Raft whose leader reads locally if it has applied its whole log, as a public one does."""


@pytest.mark.parametrize(
    "options",
    ["--faults partition --nemesis-interval 1", "--faults partition"],
)
def test_an_idle_leader_that_reads_locally_fails(options, tmp_path, capsys):
    """The search stops at the first violation. A run misses it only if the leader changes just then."""
    (tmp_path / "node.py").write_text(IDLE_LEADER)
    words = [
        "--node",
        python(tmp_path / "node.py"),
        *options.split(),
        "--test-count",
        "3",
        "--out",
        str(tmp_path),
    ]
    assert main(["chaos", "run", *words]) == 1
    output = capsys.readouterr().out
    assert "s  wrong answer: " in output
    assert "is cut off from" in output
    roles = {
        one[2] for lane in page_data(tmp_path / "run-1" / "report.html")["lanes"] for one in lane["stretches"]
    }
    assert roles <= {"running", "paused"}


@pytest.mark.parametrize(
    "options",
    ["--faults partition --nemesis-interval 1", "--faults partition"],
)
def test_an_idle_leader_that_refuses_a_cas_locally_fails(options, tmp_path, capsys):
    node = f"{python(figure2_node.__file__)} idle-leader-refuses-cas"
    assert (
        main(["chaos", "run", "--node", node, *options.split(), "--test-count", "3", "--out", str(tmp_path)])
        == 1
    )
    assert re.search(r"(?s)to change key .*: it does not have that value", capsys.readouterr().out)


def options_of(line):
    return run_options(build_parser().parse_args(shlex.split(line)), Path())


def test_the_tutorials_command_line_is_understood_and_can_be_repeated():
    options = options_of(TUTORIAL.format(sys.executable) + " -- -I node.py")
    assert options[1:5] == (3, "lin-kv", "partition", 60)
    assert (options.node_names, options.clients) == (["n0", "n1", "n2"], 12)
    assert (options.rate, options.nemesis_interval) == (30, 10)
    assert shlex.split(options.node) == [sys.executable, "-I", "node.py"]
    assert options_of(shlex.join(options.command()[1:])) == options


@pytest.mark.parametrize(
    ("name", "alias"),
    [("register", "lin-kv"), ("append", "txn-list-append"), ("rw-register", "txn-rw-register")],
)
def test_maelstroms_name_of_a_workload_is_an_alias_that_stays_in_the_files(name, alias):
    options = options_of(f"chaos run --node cat -w {name}")
    assert options == options_of(f"chaos run --node cat -w {alias}")
    assert run_facts(options)["workload"] == alias
    assert name in options.command()


def test_help_of_chaos_run_leaves_maelstroms_spellings_to_the_alias():
    commands = build_parser().subcommands()
    for flag in ("--bin", "--node-count", "--concurrency", "--time-limit", "--log-stderr"):
        assert flag in commands["test"].format_help()
        assert flag not in commands["chaos"].subcommands()["run"].format_help()


def test_bin_selects_maelstroms_defaults():
    options = options_of(f"test --bin {sys.executable} --log-stderr")
    assert (options.nodes, options.clients, options.rate, options.faults) == (5, 5, 5, "none")


@pytest.mark.parametrize(
    ("flags", "interval"), [("", 0), ("--availability 0.5", 10), ("--nemesis-interval 3", 3)]
)
def test_bin_spaces_its_faults_if_a_flag_depends_on_their_pace(flags, interval):
    assert options_of(f"test --bin {sys.executable} --nemesis partition {flags}").nemesis_interval == interval


@pytest.mark.parametrize(
    ("small", "enough"),
    [
        ("--rate 4", "--rate 5"),
        ("--node-count 2", "--node-count 3"),
        ("--concurrency 4", "--concurrency 5"),
        ("--time-limit 9", "--time-limit 10"),
    ],
)
def test_a_run_that_is_too_small_to_cover_dense_faults_keeps_maelstroms_pace(small, enough):
    command = f"test --bin {sys.executable} --nemesis partition"
    assert options_of(f"{command} {small}").nemesis_interval == 10
    assert options_of(f"{command} {enough}").nemesis_interval == 0


@pytest.mark.parametrize("flags", ["", "--time-limit 60", "--time 60s --rate 0"])
def test_only_a_run_without_a_given_time_has_overtime_and_so_has_its_repetition(flags):
    options = options_of(f"test --bin {sys.executable} {flags}")
    assert (options.seconds, options.overtime) == (60, not flags)
    assert options_of(shlex.join(options.command()[1:])) == options


def test_a_rate_of_zero_and_consistency_models_without_transactions_are_accepted(tmp_path):
    flags = "-w lin-kv --node-count 1 --time-limit 0.1 --rate 0 --consistency-models read-uncommitted"
    assert main(["test", "--bin", store_node.__file__, *flags.split(), "--out", str(tmp_path)]) == 7
    assert check_again(tmp_path).operations == []


def test_test_count_repeats_a_run_with_other_seeds(tmp_path, capsys):
    store(capsys, tmp_path, "", "--test-count", "2", "--nodes", "1", "--seed", "5")
    assert [json.loads(path.read_text())["seed"] for path in sorted(tmp_path.glob("*/run.json"))] == [5, 6]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("test --bin missing", "there is no such file"),
        ("chaos run --node cat stray", "a node's command needs quotes"),
        ("chaos run --node cat -w broadcast", "choose from: register"),
        ("chaos run --node cat --concurrency n", "such as 2n"),
        ("chaos run --node cat --nodes ../a,b", "different names"),
        ("chaos run --node cat --nodes 0", "a positive number"),
        ("chaos run --node cat --node-count 999999999", "at most 25 nodes"),
        ("chaos run --node cat --consistency serializable", "give --workload append or rw-register"),
        ("chaos run -w append --consistency strong", "must be one of read-uncommitted"),
        ("chaos run -w append --consistency strong-read-committed,serializable", "one at a time"),
        ("chaos run --latency 10", "--latency applies only to --node"),
    ],
)
def test_bad_options_are_refused(line, expected, tmp_path, capsys):
    assert main([*line.split(), "--out", str(tmp_path / "run")]) == 2
    assert expected in capsys.readouterr().err
    assert not (tmp_path / "run").exists()


async def test_the_leader_is_recognised_although_its_followers_send_more(tmp_path):
    network = MessageNetwork(["cat"], 3, tmp_path, seed=0, timeout=1)
    network.running = {name: Mock() for name in network.nodes}
    for sender, dest in [("n2", "n1"), ("n2", "n3"), *[("n1", "n2"), ("n3", "n2")] * 5]:
        network._route(sender, encode(sender, dest, {}))
    assert network.likely_leader() == "n2"


@pytest.mark.parametrize(("first_line", "mode"), [("", 0o644), ("", 0o755), ("#!/no/such/python", 0o755)])
def test_a_python_file_that_cannot_be_executed_gets_this_python(first_line, mode, tmp_path, capsys):
    (node := tmp_path / "node.py").write_text(f"{first_line}\n{Path(store_node.__file__).read_text()}")
    node.chmod(mode)
    words = ["--node-count", "1", "--time-limit", "0.1", "--out", str(tmp_path / "run")]
    assert main(["test", "--bin", str(node), *words]) == 7, capsys.readouterr().out  # too short to pass
