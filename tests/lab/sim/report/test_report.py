"""Failure reports name the first wrong step, and what led to it."""

import asyncio
import re
from dataclasses import replace

import pytest

from raftkv.cli.main import main
from raftkv.errors import FutureRevision, NoLeader
from raftkv.lab.mutants.catalogue import BY_ID
from raftkv.lab.mutants.mutant import installed
from raftkv.lab.sim.failure import Facts
from raftkv.lab.sim.report.explain import NOT_REPEATABLE, explain, explain_schedule
from raftkv.lab.sim.report.headline import SENTENCES, headline
from raftkv.lab.sim.run import Result, run_scenario
from raftkv.lab.sim.scenario import parse_scenario
from raftkv.lab.sim.search.core_tier import run_batch
from raftkv.raft.core import Raft
from raftkv.server.api.short_calls import ShortCalls
from raftkv.server.node.applier import Applier
from raftkv.server.node.inbox import Inbox
from raftkv.server.node.read_index import ReadBarrier
from raftkv.server.node.tasks.lessor import Lessor
from raftkv.server.service.kv import KvService
from tests.lab.mutation import mutate
from tests.lab.sim.checks.outages import without_step_checks as without_step_checks
from tests.lab.sim.checks.scenarios import REFUSED

pytestmark = pytest.mark.slow

PUTS = "at 2 c1 via n1 put k1 a; at 2.1 c1 via n1 put k1 b; at 2.2 c1 via n1 put k1 c"


def report(lines):
    head = "# raftkv scenario 1\noption election-timeout 500\nat 1 transfer n1\n"
    scenario = parse_scenario(head + lines.replace("; ", "\n"))
    result = run_scenario(scenario)
    assert not result.passed
    return "\n".join(
        [headline(result.check, result.facts), *explain(scenario, replace(result, detail="reworded"))]
    )


def test_state_lost_in_a_snapshot_is_traced_to_the_restart():
    with installed(BY_ID["S5"]):
        text = report(f"{PUTS}; at 3 snapshot n2; at 3.5 kill n2; at 3.6 start n2; heal at 4 with n1 n2 n3")
    assert "first wrong state, at 3.6" in text and "the state of n2 first differs" in text
    assert "state[request ids]" in text and ", expected " in text
    assert "n2 took a snapshot" in text and "n2 restarted in term" in text


def test_skipped_entry_is_named(monkeypatch):
    apply = Applier._apply

    def skipping(self, entry):
        if self._member_id != 3 or b"skipped" not in entry.data:
            apply(self, entry)

    monkeypatch.setattr(Applier, "_apply", skipping)
    text = report(
        f"{PUTS}; at 2.5 c1 via n1 put k2 skipped; at 3 c1 via n1 put k1 d; heal at 4 with n1 n2 n3"
    )
    assert "n3" in text.splitlines()[2]
    assert "skipped" in text.split("it had just applied")[1].splitlines()[0]


def test_stale_read_names_the_member_and_its_role(monkeypatch):
    wait = ReadBarrier.wait

    async def no_wait(self):
        if asyncio.get_running_loop().time() < 2:  # the members catch up after their start
            await wait(self)

    monkeypatch.undo()  # a step check finds it
    monkeypatch.setattr(ReadBarrier, "wait", no_wait)
    text = report(f"at 1.9 cut n1>n3 for 0.45; {PUTS}; at 2.3 c2 via n3 get k1; heal at 3 with n1 n2 n3")
    assert "n3" in text.splitlines()[2] and "follower of n1" in text
    assert "fault: cut n1->n3" in text


def test_write_that_is_reported_as_failed_is_named(monkeypatch):
    put = KvService.put

    async def denying(self, request):
        response = await put(self, request)
        if request.value == b"b":
            raise NoLeader("no leader is known")
        return response

    monkeypatch.setattr(KvService, "put", denying)
    text = report(f"option dedup-window 2; {PUTS}; heal at 3 with n1 n2 n3")
    assert "n1 reported that a write had failed, but it took effect" in text


def test_exception_shows_the_innermost_frames(monkeypatch):
    monkeypatch.setattr(KvService, "put", lambda self, request, put=KvService.put: put(self, None))
    lines = report(f"{PUTS}; heal at 3 with n1 n2 n3").splitlines()
    assert lines[0].startswith("Member n1 raised ")
    assert lines[3].lstrip().startswith("raftkv/") and "lab/sim" not in lines[3]


def test_requests_that_an_exception_ended_are_not_listed_as_its_cause(monkeypatch):
    def check_quorum(self, check=Raft.check_quorum):
        if self.commit_index < self.log.last_index:
            raise KeyError("planted")
        check(self)

    monkeypatch.setattr(Raft, "check_quorum", check_quorum)
    text = report("at 2 isolate n1 in; at 2.01 c1 via n1 put k1 a; heal at 6 with n1 n2 n3")
    assert "planted" in text and "server stopped" not in text


def test_stuck_leader_says_what_it_waits_for():
    with installed(BY_ID["B1"]):
        text = report("at 2 kill n1; at 4 c2 via n2 get k1; heal at 9 with n2 n3")
    assert "committed no entry of its term" in text and "first wrong step" not in text
    assert re.search(r"the request .*k1.* to n2 at 4.00\d s (got no answer|failed with)", text)


def test_elected_leader_is_not_reported_as_missing(monkeypatch):
    receive = Inbox.receive
    monkeypatch.setattr(Inbox, "receive", lambda self, one: one.target == 3 or receive(self, one))
    monkeypatch.setattr("raftkv.lab.sim.run.promises_availability", lambda parts: False)
    assert report("heal at 2 with n1 n2 n3").startswith("A leader was elected, but")


def test_response_of_the_wrong_shape_is_not_blamed_on_a_later_request(monkeypatch):
    put = KvService.put

    async def without_header(self, request):
        response = await put(self, request)
        return type(response)() if request.value == b"bad" else response

    monkeypatch.setattr(KvService, "put", without_header)
    text = report("at 2 c1 via n1 put k1 bad; at 2 c2 via n1 put k2 innocent; heal at 3 with n1 n2 n3")
    assert "c1 ran 'put k1 bad'" in text and "innocent" not in text


def test_core_only_failure_names_the_step():
    with installed(BY_ID["E1"]):
        result, commands = next(run for run in map(run_batch, range(50)) if not run[0].passed)
        lines = explain_schedule(commands, result)
    assert lines[0] == f"first wrong step, at step {result.step}:"
    assert "RequestVote" in lines[2]
    assert lines[2].startswith(f"  n{result.facts.members[0]}, ")
    assert re.search(r"vote n\d -> n\d", lines[3]), "the step shows no second vote"


def test_an_election_that_faults_make_impossible_is_blamed_on_them():
    faults = "at 2 drift n5 3; at 2 hold *->n5 vote-reply; at 2 isolate leader both"
    text = f"# raftkv scenario 1; seed 1; nodes 5; {faults}; heal at 36"
    scenario = parse_scenario(text.replace("; ", "\n"))
    result = run_scenario(scenario)
    assert "n5, whose clock runs 3 times as fast" in result.detail
    assert "Raft itself cannot make progress" in result.detail
    assert "fault: hold *->n5 vote-reply" in "\n".join(explain(scenario, result))


def test_a_core_that_uses_the_module_random_is_told_so(tmp_path, capsys):
    (tmp_path / "core.py").write_text(
        "import random\nrandom.random()\nfrom raftkv.raft.figure2 import Figure2\nclass Core(Figure2):\n"
        "    def __init__(self, *disk, rng, **options): super().__init__(*disk, rng=random, **options)\n"
    )
    (tmp_path / "calm.txt").write_text("# raftkv scenario 1\nheal at 0.5")
    for name, is_told in (("Core", True), ("Figure2", False)):  # a draw on import is no part of the run
        main(["sim", "replay", str(tmp_path / "calm.txt"), "--core", f"{tmp_path / 'core.py'}:{name}"])
        assert ("uses the module `random`" in capsys.readouterr().err) is is_told


def test_run_that_does_not_fail_again_is_called_not_repeatable():
    scenario = parse_scenario("# raftkv scenario 1\nheal at 0.5 with n1 n2 n3")
    assert explain(scenario, Result(0, "disruption")) == [NOT_REPEATABLE]


def test_failure_has_its_member_client_request_and_revision(monkeypatch):
    mutate(monkeypatch, KvService, "range", "return response", "response.count += 1; return response")
    lines = ["# raftkv scenario 1", "workload api", "at 2 c1 via n1 put key=a", "heal at 3"]
    result = run_scenario(parse_scenario("\n".join([*lines, "at 2.5 c4 via n2 range key=a range_end=b"])))
    facts = result.facts
    assert (result.check, facts.members, facts.client, facts.revision) == ("model response", (2,), 4, 2)
    assert facts.request.startswith("RangeRequest")


def test_refused_command_is_shown(monkeypatch):
    monkeypatch.undo()  # a step check finds it
    mutate(monkeypatch, Lessor, "_expire", "_timers.set(lease, self._clock.now())", "_timers.drop(lease)")
    text = report(f"{REFUSED}; option election-timeout 1000")
    assert text.startswith("Member n1 has not expired lease 1")
    assert "n1 could not append its own command" in text


def test_half_applied_entry_is_shown(monkeypatch):
    monkeypatch.undo()
    txn = " ".join(f"success{{ request_put{{ key={key} }} }}" for key in "abcdef")
    lines = [
        "workload api",
        "option tail-entries 1",
        "at 1.8 stall-apply n3 for 1.5",
        f"at 1.8 c1 via n1 txn {txn}",
    ]
    lines += ["at 1.9 isolate n3 both for 0.5", *["at 2 c1 via n1 put key=g"] * 3, "at 2.3 snapshot n1"]
    with installed(BY_ID["S10"]):
        text = report("; ".join([*lines, "heal at 4"]))
    assert "n3 began to install a snapshot with unfinished work: it has applied a part of entry" in text


@pytest.mark.parametrize("check", [*SENTENCES, "G-single", "KeyError in Raft.step", "rule unknown"])
def test_headline_is_one_sentence(check):
    sentence = headline(check, Facts(members=(2,)))
    assert sentence[0].isupper() and sentence.endswith(".") and ". " not in sentence


def test_member_that_dies_of_a_request_error_fails_the_run(monkeypatch):
    apply, errors = Applier._apply, [FutureRevision()]

    def failing_once(self, entry):
        if b"fatal" in entry.data and errors:
            raise errors.pop()
        apply(self, entry)

    monkeypatch.setattr(Applier, "_apply", failing_once)
    result = run_scenario(parse_scenario("# raftkv scenario 1\nat 3 c1 via n1 put k1 fatal\nheal at 4"))
    assert result.facts.is_exception and "FutureRevision" in result.detail


def test_report_names_the_client_and_an_old_fault_that_is_still_active(monkeypatch):
    monkeypatch.undo()  # a step check finds it
    barrier = "self._node.read_barrier()"
    ignoring_errors = f"__import__('asyncio').gather({barrier}, return_exceptions=True)"
    mutate(monkeypatch, ShortCalls, "_read_barrier", barrier, ignoring_errors)
    text = report(f"at 1.9 isolate n3 both; {PUTS}; at 5 c2 via n3 get k1; heal at 16")
    assert "fault: isolate n3 both" in text and " from c2 at 5.0" in text
