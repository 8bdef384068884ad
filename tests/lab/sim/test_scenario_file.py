"""Scenario files as users write them, and the text of the simulator's failures."""

import pytest

from raftkv.cli.exits import Exit
from raftkv.cli.main import main
from raftkv.lab.checkers.history import Operation
from raftkv.lab.checkers.linearizability.mvcc_kv import MvccKv
from raftkv.lab.checkers.verdict import Validity, Verdict
from raftkv.lab.sim.checks.final import anomaly_of
from raftkv.lab.sim.faults.driver import ignored_in
from raftkv.lab.sim.faults.triggers import effect_of
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import FORMAT, Heal, format_scenario, parse_scenario
from raftkv.lab.sim.scenario_file import read_scenario
from raftkv.lab.sim.search.campaign import Job
from raftkv.lab.sim.search.generate import PROFILES
from raftkv.lab.workloads.bank import BankWorkload
from raftkv.lab.workloads.port import Finding, NotSent

PLAIN = f"""{FORMAT}
option lease-reads true
option election-timeout 2000
network 1ms..1000ms
at 0.5 crash n1 all
at 1 cut n1>n2 for 120
at 2 jump n2 90
at 3 c1 via n2 put k1 Köln
heal at 90 with n1 n2
"""
TYPED = """
# A comment above the header
#Raftkv Scenario 1
Option Lease-Reads Yes
option election-timeout 2s

network 1ms..1s
AT 500ms CRASH N1 ALL
at 1s\tcut n1>n2 for 2 min
at 2 jump n2 1m30s
at 3 C1 VIA N2 PUT k1 Köln
heal at 1m30s with n1 n2
"""


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_scenario_is_read_in_any_case_encoding_and_line_ending(encoding, end, tmp_path):
    (tmp_path / "s").write_bytes(TYPED.replace("\n", end).encode(encoding))
    assert read_scenario(tmp_path / "s") == parse_scenario(PLAIN)


@pytest.mark.parametrize(
    "profile", ["light", *(pytest.param(one, marks=pytest.mark.long) for one in PROFILES)]
)
def test_generated_scenarios_are_valid_files(profile, tmp_path, long):
    for seed in range(10 if long else 3):
        scenario = Job(profile, 3).scenario(seed)
        (tmp_path / "s").write_text(format_scenario(scenario))
        assert read_scenario(tmp_path / "s") == scenario


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("nodes 0", "nodes must be from 1"),
        ("workload chess", "there is no workload 'chess'"),
        ("option colour red", "unknown option 'colour'"),
        ("option snapshot-count many", "must be a whole number"),
        ("option lease-reads maybe", "must be 'true' or 'false'"),
        ("network 1ms..2ms loss x%", "is not a percentage"),
        ("at nan kill n1", "'nan' is not a time"),
        ("at 0.1 explode n1", "unknown fault 'explode'"),
        ("at 0.1 crash n1", "use 'at TIME crash MEMBER nothing|all|"),
        ("at 0.1 crash n1 badly", "'badly' is not one of nothing, all"),
        ("at 0.1 kill n9", "n9 is not a member: the scenario has 'nodes 3', and no line adds n9"),
        ("at 0.1 kill n4\nat 0.2 add n4", "n4 is not a member yet"),
        ("at 0.1 cut n1>n9 for 1", "n9 is not a member"),
        ("at 0.1 hold n9>* for 1", "n9 is not a member"),
        ("at 0.1 c1 via n9 get k1", "n9 is not a member"),
        ("at 0.1 when elected on n9 kill it", "n9 is not a member"),
        ("at 0.1 member n9 remove n1", "n9 is not a member"),
        ("heal at 1 with n1 n2 n9", "n9 is not a member"),
        ("at 0.1 kill n1 for", "is not a time"),
        ("at 0.1 slow-disk n1 very", "'very' is not a factor"),
        ("at 0.1 cut n1-n2", "use the form 'n1->n2'"),
        ("at 0.1 leader-cut oen for 1", "'oen' is not one of out, in, both, one"),
        ("at 0.1 coups one 10ms for 1", "'one' is not one of out, in, both"),
        ("at 0.1 weather rain", "such as '1ms..30ms'"),
        ("at 0.1 c1 via n1 fly k1", "'fly' is not a request of workload kv; use get, put"),
        ("at 0.1 c1 via n1 past", "write this request as 'past K'; K is a key"),
        ("at 0.1 alice via n1 get k1", "clients are c1, c2"),
        ("at 0.1 c1 get k1", "'at TIME c1 via n1 REQUEST'"),
        ("at inf c1 via n1 get k1", "would never reach"),
        ("heal at inf with n1", "would never reach"),
        ("at 0.1 jump n1 inf", "would never reach"),
        ("at 0.1 cut n1-->n2", "use the form 'n1->n2'"),
        ("at 0.1 when elected kill peer", "'elected' has no 'peer'"),
        ("option election-timeout 150", "at least 5 times"),
        ("option auto-compaction-seconds -1", "a member refuses the options"),
        ("option max-learners -1\noption election-timeout 900", "--max-learners -1"),
        ("option max-txn-ops 2\nworkload bank\nat 0.1 c1 via n1 read", "too small"),
        ("at 0.1 c901 via n1 read\nworkload bank", "use another client"),
        ("heal at 0 with n1", "to start"),
        ("heal at 1 with n1,n2", "'n1,n2' is not a member name"),
    ],
)
def test_error_names_the_file_the_line_and_the_cause(line, cause, tmp_path, capsys):
    file = tmp_path / "s.txt"
    file.write_text(f"{FORMAT}\nheal at 1 with n1 n2 n3\n{line}\n")
    assert main(["sim", "replay", str(file)]) == Exit.USAGE
    error = capsys.readouterr().err
    assert error.startswith(f"raftkv: {file}: line 3: ")
    assert cause in error


def test_link_has_an_arrow_and_its_older_spelling_means_the_same():
    text = f"{FORMAT}\nnodes 3\nseed 0\nat 1 c1 via n1 put a->b c>d\nat 2 when elected cut it->n2 n2->it\n"
    scenario = parse_scenario(text)
    assert format_scenario(scenario) == text
    assert parse_scenario(text.replace("it->n2 n2->it", "it>n2 n2>it")) == scenario


def replayed(lines, tmp_path, capsys):
    """Replay a script, by default on one member, and return the exit code and the output."""
    (tmp_path / "s").write_text("\n".join([FORMAT, "nodes 1", "heal at 3 with n1", *lines.split(";")]))
    code = main(["sim", "replay", str(tmp_path / "s")])
    return code, "".join(capsys.readouterr())


@pytest.mark.parametrize(
    "lines",
    [
        "workload bank",
        "workload watch; at 2 c1 via n1 watch x future 0.5",
        "workload watch; at 2 c1 via n1 watch a*b now 0.5",
        "workload watch; at 14 c1 via n1 watch x now 5; at 24 c1 via n1 change x",
        "workload lease; at 0 drift n1 0.89; at 2 c1 via n1 grant 1 100; at 2 c1 via n1 put x v 1",
        "workload lease; at 0 drift n1 0.3; at 2 c1 via n1 grant 1 10; at 2 c1 via n1 put x v 1",
        "workload mixed; at 2 c1 via n1 register write key 1; at 2 c1 via n1 append txn a:x:1",
        "at 2 slow-disk n1 100000; at 2.5 c1 via n1 put x 1",
        "at 0 kill n1",
        "disk 5s..10s",
        "nodes 3; option election-timeout 30s; heal at 3 with n2 n3 others cut",
        "at 2 leader-crash kill for 0.5",
        "at 2 c1 via n1 put k1 v*2000000",
        "workload api; at 2 c1 via n1 put key=a*1048576 value=v*1048576",
        "workload api; at 2 c1 via n1 range key=a*1048576 range_end=b*1048576",
        "nodes 3; heal at 24; at 2 jump n1 -10; at 2 jump n2 -10; at 2 jump n3 -10; at 3 c1 via n1 get k1",
        "workload lease; at 2 c1 via n1 grant +1 -1; at 2 c1 via n1 put x a 1; at 2 jump n1 -1",
        "workload lease; at 2 c1 via n1 grant -9223372036854775808 -9000",
        "workload mixed; at 2 c1 via n1 lease grant 1 -30",
        "workload lease; at 2 c1 via n1 grant 1_000 2; at 2 c1 via n1 grant 2 9000000001",
        "workload lease; at 2 c1 via n1 rest -inf; at 2 c1 via n1 rest Infinity",
        "workload sessions; at 2 c1 via n1 hold 1 INF",
        "workload lock; at 2 c1 via n1 acquire -1",
        "workload election; at 2 c1 via n1 campaign v -1",
        "workload sessions; at 2 c1 via n1 hold -1 1; at 2 c2 via n1 lock -1 1 release",
        pytest.param(";".join(f"at 2 c1 via n1 get k{key}" for key in range(130)), id="130 keys"),
    ],
)
def test_a_correct_cluster_passes(lines, tmp_path, capsys):
    code, output = replayed(lines, tmp_path, capsys)
    assert code == Exit.OK, output


@pytest.mark.parametrize(
    ("workload", "first", "second"),
    [
        ("set", "add 1", "insert 1"),
        ("append", "txn a:x:1", "txn a:y:1 a:x:01"),
        ("mixed", "lease grant 1 2; at 2 c1 via n1 lease revoke 1", "lease grant 1 2"),
    ],
)
def test_a_repeated_number_is_reported_with_its_line(workload, first, second, tmp_path, capsys):
    lines = f"workload {workload}; at 2 c1 via n1 {first}; at 2.5 c1 via n1 {second}"
    code, output = replayed(lines, tmp_path, capsys)
    assert code == Exit.USAGE
    assert f"line {4 + lines.count(';')}: both " in output


@pytest.mark.parametrize(
    ("workload", "requests", "note"),
    [
        ("mixed", "kv compact 5", "compact ignores '5'"),
        ("kv", "past k1 3 ago", "past ignores '3 ago'"),
        ("lease", "rest -1 now", "rest ignores 'now'"),
        ("watch", "watch x now 0.5 perv PREV", "watch ignores 'perv'"),
        ("bank", "transfer b9 b1 5", "request refused or failed; line 5: the accounts are b1 to b6"),
        ("mixed", "kv get x", "in a mixed run, keys of kv start with 'k'"),
        ("mixed", "lease get n; at 2 c1 via n1 counter read", "the key 'n' belongs to counter, not to lease"),
    ],
)
def test_a_pass_lists_ignored_words_and_foreign_keys(workload, requests, note, tmp_path, capsys):
    code, output = replayed(f"workload {workload}; at 2 c1 via n1 {requests}", tmp_path, capsys)
    assert code == Exit.OK, output
    assert output.splitlines()[1].strip() == f"line 5: {note}"


@pytest.mark.parametrize(
    ("workload", "requests", "cause"),
    [
        ("bank", "transfer b1 b9 5", "the accounts are b1 to b6"),
        ("mixed", "register write b1 0; at 2.5 c1 via n1 bank read", "'b1' belongs to bank"),
        ("mixed", "kv get x; at 2 c1 via n1 register read b1", "line 6: the key 'b1' belongs to bank"),
        ("mixed", "watch watch s* now 0.1; at 2 c1 via n1 set read", "'s*' belongs to set"),
        ("mixed", "lease put n a 0; at 2.5 c1 via n1 counter read", "'n' belongs to counter"),
    ],
)
def test_a_failure_with_a_foreign_key_is_the_scripts_error(workload, requests, cause, tmp_path, capsys):
    code, output = replayed(f"workload {workload}; at 2 c1 via n1 {requests}", tmp_path, capsys)
    assert code == Exit.USAGE, output
    assert "line 5: " in output
    assert cause in output
    assert "may be why the check " in output


def test_a_foreign_key_does_not_hide_a_violated_invariant(tmp_path):
    (tmp_path / "s").write_text(f"{FORMAT}\nworkload mixed\nat 4 c1 via n1 kv get foo\nheal at 5")
    result = run_scenario(
        read_scenario(tmp_path / "s"),
        on_world=lambda world: world.loop.call_later(1, world.fail, "election safety", "two leaders"),
    )
    assert result.check == "election safety"


def test_a_heal_line_without_members_heals_all():
    assert parse_scenario(f"{FORMAT}\nheal at 10\nnodes 2").heal == Heal(10, ("n1", "n2"))


def test_a_pass_names_the_lines_that_did_less_than_they_say(tmp_path, capsys):
    lines = [
        "workload lock",
        "at 1 c1 via n1 release",
        "at 1 c1 via n1 acquire 9",
        "at 1 c1 via n1 update v 5",
        "at 2 crash n1 all writting for 1",
        "at 2.5 c2 via n1 acquire 1",
        "at 3 kill n1",
        "at 0 when deposed pause it 3",
        "at 2.7 crash n1 all writing",
    ]
    code, output = replayed(";".join(lines), tmp_path, capsys)
    assert code == Exit.OK
    assert output.splitlines()[1].strip().split("; ") == [
        "line 5: request not sent",
        "line 7: request unanswered or cut short",
        "line 8: crash ignores 'writting for 1'",
        "line 9: request refused or failed (n1 is down)",
        "line 10: ignored, since faults end at 3 s",
        "line 11: pause ignores '3'",
    ]


def test_a_cluster_that_never_takes_the_initial_data_fails(tmp_path, capsys, monkeypatch):
    async def refuse(self, port):
        raise NotSent("refused")

    monkeypatch.setattr(BankWorkload, "prepare", refuse)
    code, output = replayed("workload bank; at 1 c1 via n1 read", tmp_path, capsys)
    assert code == Exit.FAILED
    assert "liveness of clients" in output


@pytest.mark.slow
def test_generated_faults_have_no_ignored_words():
    faults = [fault for seed in range(20) for fault in Job("light", 3).scenario(seed).faults]
    assert {ignored_in(effect_of(fault)) for fault in faults} == {""}


def test_faults_happen_in_the_order_of_their_times():
    scenario = parse_scenario(f"{FORMAT}\nat 5 start n1\nat 2 kill n1\nat 2 cut n1>n2")
    assert [fault.kind for fault in scenario.faults] == ["kill", "cut", "start"]


def test_a_history_that_is_not_linearizable_is_reported_in_words():
    read = Operation(3, 1.0, 2.0, ("get", "k1"), (7, None))
    verdict = Verdict(Validity.INVALID, 9, "no order fits", placed=(read,), refused=(read,))
    seen = anomaly_of(Finding(MvccKv.name, verdict, 1), lambda *_: 0)
    assert (
        seen.detail == "invalid: no order fits; cannot be linearized: c3: get k1 -> ok, at revision 7, no k1"
    )
