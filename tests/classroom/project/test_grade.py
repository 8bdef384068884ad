"""The Raft project: correct nodes pass every stage, and each bug fails the stage that is meant for it."""

import asyncio
import json
import re
import time
from contextlib import asynccontextmanager, nullcontext
from functools import partialmethod
from pathlib import Path
from xml.etree import ElementTree

import pytest

from raftkv.classroom.project import rule_stage, starter, task
from raftkv.classroom.project.errors import NoVerdict
from raftkv.classroom.project.grade import Grader, Submission
from raftkv.classroom.project.peers import Interrupted, Program, Suspected
from raftkv.classroom.project.situations import Situation
from raftkv.classroom.project.stages import STAGES, ClusterStage
from raftkv.classroom.project.trial import Trial
from raftkv.cli.main import main
from raftkv.lab.chaos.errors import ChaosViolation
from raftkv.lab.chaos.systems.maelstrom.clients import NodeClients
from raftkv.lab.chaos.systems.maelstrom.network import MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import EMPTY, Append, Entry
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule
from raftkv.lab.chaos.systems.maelstrom.run import watched
from raftkv.platform import console
from tests.classroom.project import figure2_node, threaded_node
from tests.classroom.project.command import command, learn_project
from tests.classroom.project.figure2_node import BUGS

pytestmark = pytest.mark.slow

CLUSTER_STAGES = [number for number, stage in STAGES.items() if isinstance(stage, ClusterStage)]
RULE_STAGES = sorted(STAGES.keys() - CLUSTER_STAGES)

CORRECT = {
    "plain": (figure2_node,),
    "with options": (figure2_node, "no-op", "small-batches", "sticky", "null-reads"),
    "threaded": (threaded_node,),
    "one struct": (figure2_node, "all-fields", "read-index"),
    "checksums": (figure2_node, "checksums"),
    "hash chain": (figure2_node, "hash-chain", "lease", "sticky"),
}

FROM_OUTSIDE = {
    "early-commit": 2,
    "any-log-wins": 3,
    "last-term-only": 3,
    "only-leader-applies": 3,
    "local-reads": 4,
    "idle-leader-refuses-cas": 4,
    "idle-leader-misses-cas-key": 4,
    "no-deduplication": 5,
    "log-not-saved": 6,
    "longest-log-wins": 12,
    "no-prev-term-check": 12,
    "never-truncates": 12,
    "stale-append-accepted": 12,
    "leader-stays": 12,
    "match-from-log-end": 12,
    "replies-by-index": 12,
    "commits-old-terms": 12,
    "votes-twice": 13,
    "counts-refusals": 13,
    "counts-duplicate-votes": 13,
    "counts-stale-votes": 13,
    "vote-not-saved": 14,
    "always-truncates": 14,
    "term-not-saved": 14,
    "leader-log-not-saved": 14,
}
"""The cluster stage that exposes a bug in a node with messages of its own."""


async def run(out, node, stages, seed=0, seconds=30):
    """Run stages, two at a time, and return their results."""
    slots = asyncio.Semaphore(2)

    async def in_turn(number):
        async with slots:
            return await grader.run(number)

    async with watched() as watchdog:
        grader = Grader(Submission(command(*node), out, seed, seconds), watchdog)
        return await asyncio.gather(*map(in_turn, stages))


def failures(results):
    return [str(one) for one in results if one.status != "passed"]


# ---------------------------------------------------------------- correct nodes


async def test_a_node_with_many_choices_of_its_own_passes_the_rule_stages(tmp_path):
    assert failures(await run(tmp_path, CORRECT["threaded"], RULE_STAGES)) == []


@pytest.mark.parametrize(
    ("options", "stages"),
    [
        ("commit-plus-1 last-from-0", [2, 7]),
        ("all-fields read-index", [10]),
        ("checksums", [11]),
        pytest.param("ranked-timeouts previous-plus-1", [8], marks=pytest.mark.long),
        pytest.param("ignores-stale", [9], marks=pytest.mark.long),
    ],
)
async def test_a_node_with_other_conventions_is_not_blamed(options, stages, tmp_path):
    assert failures(await run(tmp_path, (figure2_node, *options.split()), stages)) == []


@pytest.mark.parametrize("option", ["sticky", "ignores-stale"])
async def test_a_follower_that_ignores_a_stale_candidate_is_not_left_to_time_out(
    option, tmp_path, monkeypatch
):
    replaced, committed = (one for one in STAGES[10].situations if "while a write is pending" in one.text)
    monkeypatch.setitem(STAGES, 10, STAGES[10]._replace(situations=[replaced, committed]))
    assert failures(await run(tmp_path, (figure2_node, option), [10])) == []


async def test_a_failed_stage_tells_the_story_with_the_fault_that_it_injected(tmp_path):
    [result] = await run(tmp_path, (figure2_node, "no-deduplication"), [5])
    assert result.status == "failed"
    recorded = json.loads((tmp_path / "stage-5" / "run.json").read_text())
    assert recorded["figures"]["fired"]
    assert all(line in result.observed for line in recorded["story"])
    assert re.search("delivered again.*wrong answer", result.observed, re.DOTALL), result.observed


def test_a_partition_within_another_is_recorded_as_the_cuts_that_were_in_force(tmp_path):
    async def cuts():
        trial = Trial(NodeClients(MessageNetwork(["unused"], 3, tmp_path, seed=0, timeout=1), "lin-kv", 0), 0)
        with trial.split(["n1"]):
            with trial.split(["n2"]):
                assert ("n1", "n3") not in trial.network.cut
            with trial.split(trial.nodes):
                assert not trial.network.cut
            assert ("n1", "n3") in trial.network.cut
        assert not trial.network.cut
        return [one.targets for one in trial.faults.records]

    assert asyncio.run(cuts()) == [("n1",), ("n2",), ("n1",), ("n1",)]


async def test_a_correct_node_passes_the_cluster_stages(tmp_path):
    assert failures(await run(tmp_path, CORRECT["plain"], CLUSTER_STAGES)) == []


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("name", CORRECT)
def test_correct_nodes_pass_everything(name, seed, tmp_path, capsys):
    code, output, found = learn_project(tmp_path, capsys, CORRECT[name], "--seed", str(seed))
    assert (code, found["total"]) == (0, len(STAGES)), output
    assert f"rules that held: all {len(Rule)}" in output


@pytest.mark.long
def test_a_correct_node_with_its_own_messages_still_gets_exit_code_0(tmp_path, capsys):
    code, output, found = learn_project(tmp_path, capsys, (figure2_node, "own-messages"))
    assert (code, [one["stage"] for one in found["stages"]]) == (0, CLUSTER_STAGES), output
    assert f"rules not tested: all {len(Rule)}" in output


@pytest.mark.long
def test_a_node_that_cannot_run_alone_loses_only_that_stage(tmp_path, capsys):
    _, output, found = learn_project(tmp_path, capsys, (figure2_node, "no-single-node"), "--timeout", "15s")
    assert [one["stage"] for one in found["stages"] if one["status"] != "passed"] == [1], output
    assert "its own majority" in output


@asynccontextmanager
async def stalling():
    """Block the grader's event loop most of the time."""

    async def stall():
        while True:
            time.sleep(0.3)  # noqa: ASYNC251
            await asyncio.sleep(0.05)

    task = asyncio.create_task(stall())
    yield
    task.cancel()


async def test_a_stalled_grader_gives_no_verdict_on_progress(tmp_path):
    async with stalling():
        (result,) = await run(tmp_path, (figure2_node, "no-single-node"), [1], seconds=5)
    assert (result.status, "the machine is too busy" in result.observed) == ("error", True)


class Punctual:
    """The measurement of a grader that is never late, whatever this machine does."""

    def stalled_seconds(self, since):
        return 0

    stalled_share = stalled_seconds


ON_TIME = {
    Suspected(Rule.HEARTBEATS, "no heartbeat"): (Suspected, rule_stage.STRIKES),
    Interrupted("n1 started an election"): (ChaosViolation, rule_stage.MAX_INTERRUPTIONS),
    Broken(Rule.COMMIT, "no commit", check="progress"): (Broken, 1),
}
"""The verdict on each failure that depends on time, and its attempts, if the grader is on time."""


async def attempts_at(error, tmp_path, *, is_late):
    """Play a situation that always ends in an error, and return the verdict's type and the attempts."""
    attempts = []

    async def script(peers):
        attempts.append(peers)
        if is_late:  # for as long as the start of the node took, and more
            time.sleep(0.1 + peers.clock() - begun[-1])  # noqa: ASYNC251
        begun.append(peers.clock())
        raise error

    async with watched() as watchdog:
        program = Program(console.split(command(figure2_node)), watchdog, 30, 0)
        program.lateness = program.lateness if is_late else Punctual()
        begun = [asyncio.get_running_loop().time()]
        with program.lateness.measuring() if is_late else nullcontext():
            outcome = await rule_stage.play(Situation((), "", script, 3), program, tmp_path / "log", 3)
    return type(outcome.error), len(attempts)


@pytest.mark.parametrize("error", ON_TIME, ids=str)
async def test_a_rule_stage_blames_the_node_only_if_the_grader_was_on_time(error, tmp_path):
    assert await attempts_at(error, tmp_path, is_late=False) == ON_TIME[error]
    assert await attempts_at(error, tmp_path, is_late=True) == (rule_stage.Late, 3)


async def test_lateness_does_not_excuse_an_unsafe_reply(tmp_path):
    assert await attempts_at(Broken(Rule.ONE_VOTE, "two votes"), tmp_path, is_late=True) == (Broken, 1)


async def test_a_node_does_not_campaign_while_a_second_one_makes_its_entries(tmp_path):
    async def script(peers):
        async def make_slowly(before, term, number):
            await peers.wait(lambda: False, 0.1)  # reads what the node had already printed
            elections = len(peers.campaigns)
            assert not await peers.wait(lambda: len(peers.campaigns) > elections + 1, 2)
            return (Entry(term, {"op": None}),)

        peers.program.make_entries, peers.dialect.writes = make_slowly, [Entry(0, {})]
        await peers.make_log(1)
        await peers.campaign()

    async with watched() as watchdog:
        program = Program(console.split(command(figure2_node)), watchdog, 30, 0)
        outcome = await rule_stage.play(Situation((), "", script, 3), program, tmp_path / "log")
    assert outcome.error is None


async def test_the_grader_refuses_to_play_a_run_that_correct_peers_cannot_produce(tmp_path):
    async def two_winners(peers):
        term = await peers.campaign()
        peers.post("n2", Append(term, EMPTY))
        peers.send(peers.ballot(term, "n3"))

    async with watched() as watchdog:
        program = Program(console.split(command(figure2_node)), watchdog, 30, 0)
        outcome = await rule_stage.play(Situation((), "", two_winners, 3), program, tmp_path / "log")
    assert type(outcome.error) is NoVerdict and "n2 without a majority" in str(outcome.error)


# ---------------------------------------------------------------- bugs

QUICK_BUGS = (
    "longest-log-wins",
    "no-prev-term-check",
    "half-is-majority",
    "commits-old-terms",
    "term-not-saved",
    "reads-before-no-op",
    "applies-backwards",
    "reply-term-plus-1",
    "match-adds-up",
    "counts-duplicate-votes",
    "idle-leader-refuses-cas",
    "matches-sorted-as-text",
)

CAUSES = {
    "counts-refusals": ["was a refusal"],
    "counts-duplicate-votes": ["arrived more than once", "delivered again"],
    "counts-stale-votes": ["does not count in term"],
    "keeps-old-votes": ["does not count in term"],
    "match-from-log-end": ["The matchIndex of n2 must be"],
    "match-adds-up": ["The matchIndex of n[23] must be"],  # after a stall, n3 answers equal requests too
    "match-survives-election": ["only in an earlier term"],
    "stale-reply-counts": ["answers a request of term"],
    "backs-up-too-far": ["fell below the first index"],
    "long-lease": ["only requests that it sent more than", "append_entries_res"],
    "late-vote-elects-again": ["the remaining votes for n1 arrive", "n4, n5 -> n1: request_vote_res"],
}
"""Patterns that a bug's report must have besides the rule."""


@pytest.mark.parametrize(
    "bug",
    [bug if bug in QUICK_BUGS else pytest.param(bug, marks=pytest.mark.long) for bug in BUGS if BUGS[bug]],
)
async def test_a_rule_stage_names_the_broken_rule(bug, tmp_path):
    stage, rule = BUGS[bug]
    (result,) = await run(tmp_path, (figure2_node, bug), [stage], seconds=15)
    assert (result.status, result.rule) == ("failed", rule), str(result)
    assert len(str(result).splitlines()) < 30
    assert all(re.search(pattern, result.observed) for pattern in CAUSES.get(bug, ())), str(result)
    if bug not in CAUSES:
        assert not re.search("matchIndex|more than once|does not count", result.observed), str(result)
    assert result.observed in Path(result.report).read_text()


async def test_a_cluster_stage_finds_a_bug_from_outside_and_guesses_no_cause(tmp_path, monkeypatch):
    """The isolated leader acknowledges a write at once. A busy machine may need longer than usual."""
    monkeypatch.setattr(Trial, "probe", partialmethod(Trial.probe, seconds=10))
    (result,) = await run(tmp_path, (figure2_node, "early-commit", "own-messages"), [2])
    assert (result.status, result.cause) == ("failed", ""), str(result)
    assert Path(result.report).with_name("messages.html").exists()


@pytest.mark.long
@pytest.mark.parametrize("bug", FROM_OUTSIDE)
async def test_the_cluster_stages_find_each_bug_from_outside(bug, tmp_path):
    """Most of these bugs show only in some orders of events, which a run in real time cannot fix."""
    for seed in range(3):
        (tmp_path / str(seed)).mkdir()
        (result,) = await run(
            tmp_path / str(seed), (figure2_node, bug, "own-messages"), [FROM_OUTSIDE[bug]], seed, 15
        )
        if result.status != "passed":
            break
    assert (result.status, result.cause) == ("failed", ""), str(result)
    assert Path(result.report).with_name("messages.html").exists()


EDITS = {
    "a read uses an old round": (
        "needed = self.round + 1",
        "needed = self.round",
        10,
        "fresh read",
        "elected by now",
    ),
    "a deposed leader refuses its pending writes": (
        "self.lock.wait_for(lambda: self.commit >= index)",
        "self.lock.wait_for(lambda: self.commit >= index or not self.leads(term))\n"
        "        if self.commit < index: return {'type': 'error', 'code': 11}",
        10,
        "client reply",
        "promises no effect",
    ),
    "a replaced write is acknowledged": (
        "self.results[index] if self.term_at(index) == term",
        "{'type': 'write_ok'} if kind == 'put'",
        10,
        "client reply",
        "a later leader has deleted",
    ),
    "a cas compares on arrival": (
        'return self.on_write(src, body, "swap")',
        'is_equal = self.values.get(body["key"]) == body["from"]\n'
        '        reply = self.on_write(src, body, "put" if is_equal else "swap")\n'
        '        return {"type": "cas_ok"} if reply["type"] == "write_ok" else reply',
        10,
        "apply",
        "both swap",
    ),
    "a candidate names its previous term as its last": (
        '"last_log_term": max(0, self.term_at(len(self.log) - 1))',
        '"last_log_term": self.term - 1',
        8,
        "last entry",
        "its request_vote says",
    ),
}
"""Bugs for the threaded node: the old and the new code, the stage, the rule, and words of the report."""


@pytest.mark.long
@pytest.mark.parametrize("bug", EDITS)
async def test_a_rule_stage_names_a_bug_in_a_node_with_threads(bug, tmp_path):
    old, new, stage, rule, words = EDITS[bug]
    source = Path(threaded_node.__file__).read_text()
    assert source.count(old) == 1
    source = source.replace("uniform(1, 2)", "uniform(1, 1.2)")  # well below its limit for CheckQuorum
    (tmp_path / "node.py").write_text(source.replace(old, new))
    (result,) = await run(tmp_path, (tmp_path / "node.py",), [stage])
    assert (result.status, result.rule, words in result.observed) == ("failed", rule, True), str(result)


async def test_a_cluster_stage_names_a_broken_invariant_and_draws_the_logs(tmp_path):
    (result,) = await run(tmp_path, (figure2_node, "early-commit"), [2])
    assert (result.status, result.rule) == ("failed", "commit majority"), str(result)
    assert re.search(r"n\d, term \d+: \[\d", result.observed)
    diagram = Path(result.report).with_name("messages.html").read_text()
    assert '"1000=' in diagram
    steps = re.findall(r"n\d is candidate in term \d+; its log ends at 0", diagram)
    assert len(steps) == len(set(steps)) > 0, "only the stage's own observer draws the states"


# ---------------------------------------------------------------- the command


def test_the_starter_passes_only_stage_1_and_autograders_get_every_stage(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert main(["learn", "project", "--starter", "python"]) == 0
    capsys.readouterr()
    assert main(["learn", "project", "--node", command("node.py"), "--json", "--junit", "out.xml"]) == 1
    found = json.loads(capsys.readouterr().out)
    assert [one["status"] for one in found["stages"]] == ["passed", "failed", *["skipped"] * 8]
    assert found == json.loads(Path("project-run-1/results.json").read_text())
    released = {"stage", "title", "status", "seconds", "operations", "check", "observed", "cause", "report"}
    assert released <= found["stages"][0].keys()
    assert {one["status"] for one in found["rules"]} == {"not tested"}
    cases = ElementTree.parse("out.xml").getroot()
    assert [case.find("failure") is None for case in cases] == [True, *[False] * 9]


def test_a_teacher_chooses_stages_and_points(tmp_path, capsys):
    node = (figure2_node, "own-messages", "null-reads")
    code, output, found = learn_project(
        tmp_path, capsys, node, "--stage", "7-8=10", "--stage", "1=2.5", "--seed", "4"
    )
    assert (code, found["score"], found["max_score"]) == (1, 2.5, 22.5)
    assert "1 of 3 stages passed, 2.5 of 22.5 points; seed 4" in output
    assert "not request_vote, but my_request_vote" in found["stages"][1]["observed"]
    assert found["stages"][1]["repeat"].endswith("--stage 7 --seed 4")


@pytest.mark.parametrize("text", ["0", "16", "6-1", "1=", "1=-2", "1=nan", "x", " ", "1,", "1-999"])
def test_a_wrong_choice_of_stages_is_refused(text, tmp_path, capsys):
    assert (
        main(
            [
                "learn",
                "project",
                "--node",
                command(figure2_node),
                f"--stage={text}",
                "--out",
                str(tmp_path / "o"),
            ]
        )
        == 2
    )
    assert "give stages from 1 to 15" in capsys.readouterr().err
    assert not (tmp_path / "o").exists()


def test_stage_1_checks_the_error_codes(tmp_path, capsys):
    (tmp_path / "node.py").write_text(starter("python").replace('"code": 22', '"code": 20'))
    code, output, _ = learn_project(tmp_path, capsys, (tmp_path / "node.py",), "--stage", "1")
    assert (code, "expected error 22" in output) == (1, True)


def test_a_submission_may_have_the_name_of_one_of_the_graders_modules(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("raftkv.py").write_text(starter("python"))
    code, output, _ = learn_project(tmp_path, capsys, ("raftkv.py",), "--stage", "1")
    assert code == 0, output


def test_a_starter_never_overwrites_a_file(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    Path("node.go").write_text("mine")
    assert main(["learn", "project", "--starter", "go"]) == 2
    assert "node.go already exists" in capsys.readouterr().err
    assert Path("node.go").read_text() == "mine"


def test_the_task_describes_every_stage(capsys):
    assert main(["learn", "project"]) == 0
    assert capsys.readouterr().out == task()
    assert all(f"\n{number}. {stage.title.capitalize()}. " in task() for number, stage in STAGES.items())
