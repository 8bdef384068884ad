"""Core-only schedules: what they reach, and that their failures replay and shrink."""

import json
import re
import shlex
from collections import Counter

import pytest

from raftkv.cli.main import main
from raftkv.cli.parser import build_parser
from raftkv.errors import ConfigError
from raftkv.lab.mutants.catalogue import mutant_named
from raftkv.lab.mutants.mutant import installed
from raftkv.lab.rafttest.playback import LIMITS
from raftkv.lab.rafttest.schedule_file import format_schedule, is_schedule_file, parse_schedule, read_schedule
from raftkv.lab.rafttest.script import ATTRIBUTES
from raftkv.lab.sim.report.explain import explain_schedule
from raftkv.lab.sim.search.campaign import Job, run_seed
from raftkv.lab.sim.search.core_tier import LIVENESS, run_batch, run_commands
from raftkv.lab.sim.world import limits
from raftkv.raft import ChangeKind, make_core, progress
from raftkv.raft.core import Raft
from raftkv.raft.messages import AppendEntries, AppendEntriesReply, Heartbeat

pytestmark = pytest.mark.slow

BROKEN = "tests.raft.overrides:AnswersAtOnce"
ELECTED = "cluster 3 chance 0; timeout n1; stabilize"


def run(script, make=make_core):
    return run_commands(parse_schedule(script.replace(";", "\n")), make)


def test_schedules_pass_reach_deep_states_and_replay_from_their_text(monkeypatch, long):
    calls = Counter()

    def count(name):
        method = getattr(Raft, name)
        monkeypatch.setattr(Raft, name, lambda *args: (calls.update([name]), method(*args))[1])

    deep = ("truncate_from", "install_snapshot", "update_progress", "on_lower_term")
    for name in deep:
        count(name)
    for seed in range(300 if long else 4):
        result, commands = run_batch(seed)
        assert result.passed, f"seed {seed}: {result.check}: {result.detail}"
        assert run_commands(parse_schedule(format_schedule(commands)))[1] == commands
    assert all(calls[name] >= 5 for name in deep), calls


@pytest.mark.parametrize(
    "core",
    [
        "raftkv.raft.figure2:Figure2",
        pytest.param("raftkv.classroom.exercises.ex14_cluster.solution:MyRaft", marks=pytest.mark.long),
    ],
)
def test_core_without_optional_parts_passes(core, long):
    for seed in range(50 if long else 1):
        result = run_seed(Job("core", core=core), seed)
        assert result.passed, f"seed {seed}: {result.check}: {result.detail}"


def test_held_message_arrives_after_a_restart_and_a_later_term(monkeypatch):
    script = f"""{ELECTED}; propose n1 x; deliver n1->n2 all; hold old n2->n1; crash n1; restart n1
        partition n2 | n1 n3; stand n1; stabilize; release old"""
    stale, on_lower_term = [], Raft.on_lower_term
    monkeypatch.setattr(Raft, "on_lower_term", lambda *args: (stale.append(args[1]), on_lower_term(*args))[1])
    result, commands = run(script)
    assert result.passed and commands[-1] == "release old"
    assert (type(stale[-1]), stale[-1].source, stale[-1].term) == (AppendEntriesReply, 2, 2)


def test_batch_is_handled_in_one_write():
    sent = "cluster 3 slow disks chance 0; timeout n1; stabilize; propose n1 x; propose n1 y"
    for command, two_writes in (("deliver n1->n2 all", True), ("batch n2", False)):
        assert (run(f"{sent}; {command}; persist n2 2")[1][-1] == "persist n2 2") is two_writes


def test_limit_applies_during_the_schedule_only():
    script = f"{ELECTED}; limit in-flight-appends 1; propose n1 x; propose n1 y; drop n1->n2 2"
    before = progress.MAX_IN_FLIGHT
    assert run(script)[1][-1] == "propose n1 y", "only one message is in flight"
    assert before == progress.MAX_IN_FLIGHT
    assert run(script.replace("appends 1", "appends 2"))[1][-1] == "drop n1->n2 2"
    assert all(limits.LIMITS[name].constants for name in LIMITS.keys() - ATTRIBUTES.keys())


def test_lost_snapshot_that_is_never_resent_fails_liveness():
    script = f"""{ELECTED}; partition n3 | n1 n2; propose n1 x; stabilize; snapshot n1
        unreachable n1 n3; settle without hints"""
    assert run(script)[0].passed
    with installed(mutant_named("B3")):
        assert run(script)[0].check == LIVENESS


def test_commands_that_would_break_a_lease_are_skipped():
    result, commands = run(
        "cluster 3 lease reads chance 0; tick n1 30; stand n2; ahead n1; ahead n1; pause n2; read n2; settle"
    )
    assert commands[1:] == ["ahead n1", "pause n2", "settle"]
    assert result.passed and result.note.startswith("skipped 4 of 8 commands")
    assert result.note.endswith(": tick n1 30, stand n2, ahead n1, read n2")


def test_printed_commands_replay_draw_and_shrink_a_failure(capsys, tmp_path, monkeypatch):
    assert main(["sim", "run", "--profile", "core", "--seeds", "0..9", "--core", BROKEN]) == 1
    output = capsys.readouterr().out
    failure = re.match(r"seed (\d) failed: .*\n  check: (.*), at step \d+ of a core-only schedule\n", output)
    assert failure
    replay, shrink = map(shlex.split, re.findall(r"^  \w+ it: raftkv (.*)$", output, re.M))
    monkeypatch.chdir(tmp_path)
    assert main([*replay, "--html", "seed.html"]) == 1
    assert capsys.readouterr().out.startswith(failure[0])
    assert failure[2] in (tmp_path / "seed.html").read_text()
    assert main(shrink) == 0
    script = tmp_path / f"seed-{failure[1]}.txt"
    assert len(read_schedule(script)) <= 20
    capsys.readouterr()
    assert main(["sim", "replay", script.name, "--core", BROKEN, "--json"]) == 1
    facts = json.loads(capsys.readouterr().out)
    assert (facts["check"], facts["step"]) == (failure[2], len(read_schedule(script)))
    assert main(["sim", "replay", script.name, "--html", "script.html"]) == 7  # inconclusive without its core
    assert main(["sim", "shrink", script.name]) == 2


def test_json_gives_the_tier_and_cpu_time_and_no_progress(capsys, monkeypatch):
    monkeypatch.setattr("raftkv.cli.lab.sim.REPORT_SECONDS", 0.0)
    command = ["sim", "run", "--profile", "core", "--seeds", "0", "--core", BROKEN]
    main([*command, "--json"])
    output, errors = capsys.readouterr()
    seed, summary = map(json.loads, output.splitlines())
    assert (seed["tier"], errors) == ("core", "")
    assert summary["tiers"]["core"] == {"seeds": 1, "failed": 1, "cpu_seconds": seed["cpu_seconds"]}
    main(command)
    assert "1 of " not in capsys.readouterr().err, "the summary follows the last seed"
    main([*command, "--seeds", "0..2"])
    assert capsys.readouterr().err.splitlines()[-1].startswith("1 of 2 seeds")


@pytest.mark.parametrize("words", [["run"], ["run", "--jobs", "auto"], ["mutants"]])
def test_a_campaign_has_one_job_for_each_usable_core(monkeypatch, words):
    monkeypatch.setattr("raftkv.cli.lab.parser.usable_cores", lambda: 3)
    assert build_parser().parse_args(["sim", *words]).jobs == 3


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("", "the schedule is empty"),
        ("heal", "line 1: 'heal': a schedule has one `cluster` command, which comes first"),
        ("cluster 3 chance 0\ncluster 3 chance 0", "line 2: .* which comes first"),
        ("cluster 300 chance 0", "use: cluster SIZE"),
        ("cluster 3 chance 0\n\nexplode n1", "line 3: 'explode n1': unknown command"),
        ("cluster 3 chance 0\ntick n1", "use: tick MEMBER COUNT"),
        ("cluster 3 chance 0\npass 99999999999", "use: pass COUNT"),
        ("cluster 3 chance 0\nlimit speed 1", "use: limit .append-entries"),
    ],
)
def test_invalid_schedule_is_rejected_with_its_line(text, error):
    with pytest.raises(ConfigError, match=error):
        parse_schedule(text)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_schedule_file_is_recognized_in_the_encodings_that_editors_save(encoding, tmp_path):
    path = tmp_path / "schedule.txt"
    path.write_text("# raftkv schedule 1\r\nCluster 3 chance 0  # three\r\n", encoding=encoding)
    assert is_schedule_file(path)
    assert read_schedule(path) == ["cluster 3 chance 0"]


def test_commands_on_unknown_members_are_skipped():
    commands = (
        "read n9; persist n9; persist n9 2; stand n9; ahead n9; batch n9; crash n9; snapshot n9; tick n9 1"
    )
    result, _ = run(f"{ELECTED}; {commands}; transfer n1 n9; change n1 remove n9; hold m n9->n1; settle")
    assert result.passed, result.detail


class NeedsEveryone(Raft):
    """A core that commits only what all of its followers have."""

    def advance_commit(self):
        if all(peer.match_index == self.log.last_index for peer in self.progress.values()):
            super().advance_commit()


def test_a_bare_majority_must_carry_on_before_the_others_return():
    assert run(f"{ELECTED}; settle among 1")[0].passed
    assert run(f"{ELECTED}; settle", NeedsEveryone)[0].passed
    result, commands = run(f"{ELECTED}; settle among 1", NeedsEveryone)
    down = re.match(r"with only (n\d) down: ", result.detail)
    assert result.check == LIVENESS and down
    others = " and ".join(name for name in ("n1", "n2", "n3") if name != down[1])
    line = f"  the command: settle among 1, in which {others} first had to carry on alone"
    assert line in explain_schedule(commands, result, NeedsEveryone)


def test_schedules_often_promote_a_learner(monkeypatch):
    promoted, propose_change = [], Raft.propose_change

    def count(core, change, context):
        propose_change(core, change, context)
        promoted.extend([change] * (change.kind is ChangeKind.PROMOTE))

    monkeypatch.setattr(Raft, "propose_change", count)
    assert all(run_batch(seed)[0].passed for seed in range(3))
    assert len(promoted) >= 5


class IgnoresStaleLeaders(Raft):
    """A core that never tells a leader of its higher term. That matters only after a lost election."""

    def on_lower_term(self, message):
        return not isinstance(message, AppendEntries | Heartbeat) and super().on_lower_term(message)


def test_some_schedules_end_before_a_rare_action_is_repaired():
    results = (run_batch(seed, IgnoresStaleLeaders)[0] for seed in range(20))
    assert next(result for result in results if not result.passed).check == LIVENESS
