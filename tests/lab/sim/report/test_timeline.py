"""Timelines of simulated runs: the document's content, and that recording does not change the run."""

from typing import Any

import pytest

from raftkv.lab.invariants.ledger import Event, Received, Started, Step, Ticked
from raftkv.lab.invariants.rules import RULES, Violation, at_index
from raftkv.lab.mutants.catalogue import mutant_named
from raftkv.lab.mutants.mutant import installed
from raftkv.lab.rafttest.cluster import LongestTimeouts
from raftkv.lab.sim.report.timeline import RunTimeline, Swimlane, record_timeline
from raftkv.lab.sim.run import Result, run_scenario
from raftkv.lab.sim.scenario import Scenario, parse_scenario
from raftkv.lab.sim.search.campaign import Job
from raftkv.lab.workloads import kv
from raftkv.raft import Consensus, Entry, EntryKind, HardState, Message, bootstrap_entry, make_core
from raftkv.raft.core import Raft
from raftkv.raft.messages import AppendEntries, Heartbeat
from raftkv.schema.kv import RangeRequest
from raftkv.viewer import render
from tests.lab.sim.cluster import light
from tests.viewer.replay import states_after

pytestmark = pytest.mark.slow

SCRIPT = """# raftkv scenario 1
nodes 3
seed 7
network 1ms..2ms
at 3 c1 via n1 put k1 v1
at 3.1 crash n2 nothing
at 3.5 start n2
at 4 cut n1>n3 n3>n1 for 0.5
at 5 pause n3 for 0.2
at 5.5 slow-disk n1 10 for 0.25
at 6 c2 via n2 get k1
heal at 7 with n1 n2 n3
"""


@pytest.fixture(scope="module")
def document() -> dict[str, Any]:
    result, document = record_timeline(parse_scenario(SCRIPT))
    assert result.passed, result.detail
    return document


class IgnoresLogs(Raft):
    """A core that votes for a candidate with any log."""

    def log_is_up_to_date(self, last_log_index: int, last_log_term: int) -> bool:
        return True


def make_lax(*arguments: Any, **options: Any) -> Consensus:
    return IgnoresLogs(*arguments, **options)


def failing_run() -> tuple[Scenario, Any, dict[str, Any]]:
    """Return a scenario in which that core violates an invariant, with its result and document."""
    lines = "at 1 transfer n1; at 1.5 hold n1>n2 append for 1; at 1.6 c1 via n1 put k1 v; at 2 kill n1"
    scenario = parse_scenario(f"# raftkv scenario 1\n{lines}".replace("; ", "\n"))
    return scenario, *record_timeline(scenario, make_lax)


@pytest.fixture(scope="module")
def recorded() -> tuple[Result, dict[str, Any], dict[int, Consensus]]:
    """A run with crashes, losses, snapshot installations and truncations: its result, document and cores."""
    cores: dict[int, Consensus] = {}

    def make(node_id: int, *arguments: Any, **options: Any) -> Consensus:
        cores[node_id] = Raft(node_id, *arguments, **options)
        return cores[node_id]

    return *record_timeline(light(24), make), cores


def test_recording_a_timeline_does_not_change_the_run(recorded) -> None:
    assert recorded[0].digest == run_scenario(light(24)).digest


def test_two_timelines_of_one_scenario_are_equal(document: dict[str, Any]) -> None:
    assert record_timeline(parse_scenario(SCRIPT))[1] == document


# ---------------------------------------------------------------- the scripted scenario


def test_timeline_notes_that_no_majority_could_be_healed() -> None:
    lines = [f"at 2 kill n{number}\nat 2.1 damage n{number} wal gone" for number in (1, 2, 3)]
    text = "\n".join(("# raftkv scenario 1", "beyond repair", *lines, "heal at 3 with n1 n2 n3"))
    result, document = record_timeline(parse_scenario(text))
    assert result.passed and ["note", result.note] in document["facts"]
    texts = [one["text"] for one in document["steps"]]
    assert "damage n1 wal gone" in texts and "no member can be healed" in texts


def test_faults_appear_at_their_times(document: dict[str, Any]) -> None:
    faults = ("power", "starts", "cut", "is paused", "resumes", "slow-disk", "n1 n2 n3")
    steps = [one for one in document["steps"] if one["t"] > 3 and one["text"].startswith(faults)]
    found = [(one["t"], one["lane"], one["text"], one.get("set", {}).get("state")) for one in steps]
    assert [one for one in found if not one[2].startswith("starts in")] == [
        (3.1, 1, "power loss: unsynced data is lost", "down"),
        (3.5, 1, "starts", "up"),
        (4.0, None, "cut n1->n3 n3->n1 for 0.5 s", None),
        (5.0, 2, "is paused", "paused"),
        (5.2, 2, "resumes", "up"),
        (5.5, 0, "slow-disk n1 10 for 0.25 s", None),
        (7.0, None, "n1 n2 n3 are healed", None),
    ]


def test_cuts_and_spans_have_a_begin_and_an_end(document: dict[str, Any]) -> None:
    assert document["cuts"] == [
        {"from": 0, "to": 2, "begin": 4.0, "end": 4.5},
        {"from": 2, "to": 0, "begin": 4.0, "end": 4.5},
    ]
    assert document["spans"] == [
        {"lane": 0, "kind": "slow-disk", "text": "slow-disk n1 10 for 0.25 s", "begin": 5.5, "end": 5.75}
    ]


def test_requests_have_an_outcome_and_an_answer(document: dict[str, Any]) -> None:
    asked = [
        (one["client"], one["lane"], one["text"], one["begin"], one["outcome"], one["answer"])
        for one in document["operations"][:2]
    ]
    assert asked == [
        ("c1", 0, "put k1 v1", 3.0, "ok", "ok, at revision 2"),
        ("c2", 1, "get k1", 6.0, "ok", "ok, at revision 2, k1 is v1 since revision 2"),
    ]
    assert all(one["end"] > one["begin"] for one in document["operations"])


def test_document_describes_the_run_and_has_no_failure(document: dict[str, Any]) -> None:
    assert document["format"] == 1
    assert document["title"] == "raftkv simulation, seed 7"
    assert document["lanes"] == ["n1", "n2", "n3"]
    assert document["failure"] is None
    assert ["members", "3"] in document["facts"]


def test_entries_have_readable_descriptions(document: dict[str, Any]) -> None:
    assert document["entries"][0] == [1, 1, "configuration", "voters n1 n2 n3"]
    told = [(kind, text) for _, _, kind, text in document["entries"]]
    assert ("no-op", "") in told
    assert ("command", "put k1 v1") in told


def test_nothing_reaches_a_member_while_it_is_down_or_cut_off(document: dict[str, Any]) -> None:
    arrived = [one for one in document["messages"] if "arrived" in one]
    assert not [one for one in arrived if one["to"] == 1 and 3.1 < one["arrived"] < 3.5]
    assert not [one for one in arrived if {one["from"], one["to"]} == {0, 2} and 4 < one["arrived"] < 4.5]
    lost = [(one["to"], one["why"]) for one in document["messages"] if "lost" in one]
    assert (1, "member is down") in lost or (1, "unreachable") in lost


def test_a_paused_member_takes_no_step(document: dict[str, Any]) -> None:
    assert not [step for step in document["steps"] if step["lane"] == 2 and 5 < step["t"] < 5.2]


def test_member_still_paused_at_healing_is_resumed() -> None:
    script = "# raftkv scenario 1\nseed 7\nat 2.5 pause n3 for 9\nheal at 3 with n1 n2 n3"
    steps = record_timeline(parse_scenario(script))[1]["steps"]
    states = [
        (one["t"], one["set"]["state"]) for one in steps if one["lane"] == 2 and "state" in one.get("set", {})
    ]
    assert states == [(0.0, "up"), (2.5, "paused"), (3.0, "up")]


# ---------------------------------------------------------------- generated scenarios


def test_steps_add_up_to_the_final_state_of_each_core(recorded) -> None:
    _, document, cores = recorded
    states = states_after(document, len(document["steps"]))
    up = [place for place, state in enumerate(states) if state["state"] == "up"]
    assert len(up) >= 2
    for place in up:
        status, state = cores[int(document["lanes"][place][1:])].status(), states[place]
        log = status.log
        held = {entry.index: entry.term for entry in log.slice(log.first_index, log.last_index)}
        assert {index: entry[1] for index, entry in state["log"].items()} == held
        assert (state["role"], state["term"]) == (status.role.value, status.term)
        assert state["commit"] == status.commit_index


def test_every_message_is_listed_once_as_arrived_or_lost(recorded) -> None:
    result, document, _ = recorded
    messages = document["messages"]
    assert sum("arrived" in one for one in messages) == result.messages["arrived"]
    lost = [one for one in messages if "lost" in one and one["why"] not in ("held", "handshake failed")]
    assert len(lost) == result.messages["lost"] + result.messages["cut off"]
    assert all(one.get("arrived", one.get("lost", one["sent"])) >= one["sent"] for one in messages)
    assert [one["sent"] for one in messages] == sorted(one["sent"] for one in messages)


def test_steps_are_ordered_and_receive_only_delivered_messages() -> None:
    document = record_timeline(light(5))[1]
    times = [step["t"] for step in document["steps"]]
    assert times == sorted(times)
    taken = [step["message"] for step in document["steps"] if "message" in step]
    assert len(taken) == len(set(taken)) > 500
    for step in document["steps"]:
        if "message" in step:
            message = document["messages"][step["message"]]
            assert message["to"] == step["lane"]
            assert message["arrived"] <= step["t"]


# ---------------------------------------------------------------- failures


def test_violation_is_marked_at_its_step_and_member() -> None:
    scenario, result, document = failing_run()
    failure = document["failure"]
    step = document["steps"][failure["step"]]
    name = document["lanes"][step["lane"]]
    assert result.detail.startswith(f"{name}: {failure['source']}: {failure['rule']}")
    assert result.detail.endswith(failure["detail"])
    assert step["text"] == f"violates an invariant: {failure['detail']}"
    before = document["steps"][failure["step"] - 1]
    assert (before["t"], before["lane"]) == (step["t"], step["lane"])
    stop = next(s for s in document["steps"][failure["step"] :] if s["text"].startswith("stops: "))
    assert stop["lane"] == step["lane"]
    page = render(record_timeline(scenario, make_lax)[1])
    assert page == render(document)
    assert len(page) <= 2_000_000


class ForgetsToApply(Raft):
    """A core that never commits."""

    def advance_commit(self) -> None:
        """Do nothing."""


def test_a_failed_check_is_a_step_at_its_time_with_its_member_and_entry() -> None:
    result, document = record_timeline(
        parse_scenario("# raftkv scenario 1\nseed 2\nheal at 3 with n1 n2 n3"), ForgetsToApply
    )
    assert result.check == "liveness of replication"
    step = document["steps"][document["failure"]["step"]]
    assert document["failure"] == {
        "step": document["steps"].index(step),
        "lane": step["lane"],
        "index": result.facts.log_index,
        "check": "liveness of replication",
        "headline": "A healthy member stopped catching up with its leader's log.",
        "rule": "",
        "source": "",
        "detail": result.detail,
    }
    assert (step["t"], step["lane"] + 1) == (round(result.failed_at, 6), *result.facts.members)


@pytest.mark.parametrize("mutant", ["E2", "E11"])
def test_a_violation_has_one_time_although_its_member_stops_later(mutant: str) -> None:
    with installed(mutant_named(mutant)):
        runs = (record_timeline(Job("kv").scenario(seed)) for seed in range(60))
        result, document = next(run for run in runs if not run[0].passed)
    assert document["steps"][document["failure"]["step"]]["t"] == round(result.failed_at, 6)


STALE_READS = """# raftkv scenario 1
nodes 3
seed 7
at 7.9 cut n3>n1 n3>n2 n1>n3 n2>n3 for 2
at 8 c1 via n1 put k1 v1
at 8.1 c2 via n3 get k1
at 8.2 c1 via n1 put k1 v2
at 8.3 c3 via n3 get k1
heal at 13 with n1 n2 n3
"""


def test_the_page_opens_at_the_first_wrong_answer_and_marks_it(monkeypatch: pytest.MonkeyPatch) -> None:
    to_message = kv.to_message

    def reading_locally(request: Any) -> Any:
        is_get = request == ("get", "k1")
        return RangeRequest(key=b"k1", serializable=True) if is_get else to_message(request)

    monkeypatch.setattr(kv, "to_message", reading_locally)
    result, document = record_timeline(parse_scenario(STALE_READS))
    [wrong] = [one for one in document["operations"] if one.get("wrong")]
    step = document["steps"][document["failure"]["step"]]
    assert (result.check, wrong["client"]) == ("linearizability", "c2")
    assert (step["t"], step["lane"]) == (wrong["end"], wrong["lane"])
    assert step["t"] == round(result.failed_at, 6)
    assert [one["t"] for one in document["steps"]] == sorted(one["t"] for one in document["steps"])


class Stumbles(Raft):
    """A core that fails an assertion when it becomes leader."""

    def become_leader(self) -> None:
        """Fail."""
        raise AssertionError("stumbled")


def test_member_that_stops_with_an_error_is_the_failing_step() -> None:
    result, document = record_timeline(parse_scenario(SCRIPT), Stumbles)
    step = document["steps"][document["failure"]["step"]]
    assert result.check == "AssertionError in Stumbles.become_leader"
    assert step["text"] == "stops: an assertion failed: stumbled"
    assert result.detail.startswith(document["lanes"][step["lane"]])


FIRST = bootstrap_entry((1, 2, 3), b"")


class Member:
    """A follower, its swimlane, and the entries listed in the document so far."""

    def __init__(self) -> None:
        self.core = make_core(1, [FIRST], HardState(term=1, commit=1), rng=LongestTimeouts())
        self.lane = Swimlane(0)
        self.entries: list[Entry] = []

    def show(self, event: Event) -> dict[str, Any] | None:
        """Return the document step for an event that the core has processed."""
        return self.lane.document_step(Step(1, None, event, self.core.status(), (), ()), self.place)

    def place(self, entry: Entry) -> int:
        if entry not in self.entries:
            self.entries.append(entry)
        return self.entries.index(entry)

    def take(self, message: Message, number: int) -> dict[str, Any] | None:
        """Deliver a message to the core and return its document step."""
        self.lane.arrived(message, number)
        self.core.step(message)
        return self.show(Received(message))


@pytest.fixture
def member() -> Member:
    member = Member()
    assert member.show(Started(HardState(term=1, commit=1), [FIRST])) == {
        "lane": 0,
        "text": "starts in term 1 with last index 1",
        "weight": 2,
        "set": {
            "role": "follower",
            "term": 1,
            "vote": "",
            "leader": "",
            "commit": 1,
            "applied": 0,
            "durable": 1,
            "first": 1,
            "last": 1,
            "snapshot": 0,
            "voters": "n1 n2 n3",
            "learners": "",
            "elapsed": 0,
            "timeout": 19,
            "progress": {},
        },
        "add": [0],
    }
    return member


def append(source: int, term: int, prev: tuple[int, int], *terms: int) -> AppendEntries:
    entries = tuple(
        Entry(one, prev[0] + place, EntryKind.NOOP, b"") for place, one in enumerate(terms, start=1)
    )
    return AppendEntries(source, 1, term, prev[0], prev[1], entries, 1)


def test_step_lists_new_entries_and_changed_fields(member: Member) -> None:
    assert member.take(append(2, 2, (1, 1), 2, 2), 7) == {
        "lane": 0,
        "text": "receives AppendEntries from n2",
        "weight": 2,
        "message": 7,
        "set": {"term": 2, "leader": "n2", "last": 3},
        "add": [1, 2],
    }


def test_step_lists_only_the_replaced_entries(member: Member) -> None:
    member.take(append(2, 2, (1, 1), 2, 2, 2), 0)
    found = member.take(append(3, 3, (2, 2), 3), 1)
    assert found is not None
    assert found["set"] == {"term": 3, "leader": "n3", "last": 3}
    assert [member.entries[place] for place in found["add"]] == [Entry(3, 3, EntryKind.NOOP, b"")]


def test_entry_that_returns_after_truncation_is_listed_again(member: Member) -> None:
    member.take(append(2, 2, (1, 1), 2, 2, 2), 0)
    member.take(append(3, 3, (1, 1), 3), 1)
    found = member.take(append(3, 3, (2, 3), 2, 2), 2)
    assert found is not None
    assert [member.entries[place].index for place in found["add"]] == [3, 4]


def test_heartbeat_without_changes_has_the_lowest_weight(member: Member) -> None:
    beat = Heartbeat(2, 1, 1, 1, 1)
    member.take(beat, 0)
    assert member.take(beat, 1) == {
        "lane": 0,
        "text": "receives Heartbeat from n2",
        "weight": 0,
        "message": 1,
    }


def test_repeated_event_without_changes_is_not_a_step(member: Member) -> None:
    beat = Heartbeat(2, 1, 1, 1, 1)
    member.core.step(beat)
    event = Received(beat)
    assert member.show(event) is not None
    assert member.show(event) is None


def test_tick_without_changes_is_not_a_step(member: Member) -> None:
    member.core.tick()
    assert member.show(Ticked()) is None


def test_election_timer_is_recorded_once_a_heartbeat_is_overdue(member: Member) -> None:
    member.core.tick()
    member.core.tick()
    assert member.show(Ticked()) == {"lane": 0, "text": "time passes", "weight": 0, "set": {"elapsed": 2}}


def test_core_events_are_part_of_the_next_step(member: Member) -> None:
    member.lane.event_texts.append("became leader")
    assert member.show(Ticked()) == {"lane": 0, "text": "time passes: became leader"}
    assert member.show(Ticked()) is None


def test_stop_discards_pending_messages_and_events(member: Member) -> None:
    beat = Heartbeat(2, 1, 1, 1, 1)
    member.lane.arrived(beat, 3)
    member.lane.event_texts.append("an unreported event")
    member.lane.ended()
    found = member.show(Received(beat))
    assert found is not None
    assert "message" not in found
    assert found["text"] == "receives Heartbeat from n2"


@pytest.mark.parametrize(
    ("detail", "where"),
    [
        (at_index(3, "in its own log"), {"lane": 0, "index": 3}),
        (at_index(7, "in another log", log_of=2), {"lane": 1, "index": 7}),
        ("entry 3 is only a word here", {"lane": 0}),
        ("voted for 2 and for 3 in term 4", {"lane": 0}),
    ],
)
def test_violation_is_located_in_a_log(detail: str, where: dict[str, int]) -> None:
    timeline = RunTimeline()
    for name in ("n1", "n2"):
        timeline.crashed(int(name[1:]))
    assert timeline.locate(Violation(RULES[0], 1, detail)) == where
