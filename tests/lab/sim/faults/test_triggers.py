"""Triggers: when they fire, whom they hit, and how invalid ones are rejected."""

import re
from collections import Counter
from pathlib import Path

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.sim.faults.trigger_events import EVENTS
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import FORMAT, format_scenario, parse_scenario
from raftkv.lab.sim.scenario_file import read_scenario
from raftkv.lab.sim.search.shrink import shrink
from raftkv.lab.sim.world.handlers import on
from raftkv.lab.sim.world.states import STATES
from raftkv.raft.membership import ConfigurationHistory
from tests.lab.sim.cluster import SimCluster

pytestmark = pytest.mark.slow

PAGE = Path(__file__).parents[4] / "docs" / "lab" / "simulator-scripts.md"


def scenario_of(text):
    return parse_scenario(f"{FORMAT}\n{text}")


@pytest.fixture
def cluster():
    """A cluster that n1 leads. ``injected`` lists its faults, other than the arming of triggers."""
    one = SimCluster()
    one.leader()
    one.play("transfer n1")
    one.run(0.5)
    one.injected = []
    on(one.world.events, "injected", lambda fault: fault.kind == "when" or one.injected.append(fault))
    yield one
    one.close()


def hand_over(cluster, *numbers):
    for number in numbers:
        cluster.play(f"transfer n{number}")
        cluster.run(0.5)
        assert cluster.leaders() == [number]


@pytest.mark.parametrize(
    ("options", "members"),
    [
        ("", ["n2"]),
        ("times 3", ["n2", "n3", "n1"]),
        ("skip 1 times 2", ["n3", "n1"]),
        ("on n2 times 9", ["n2", "n2"]),
        ("within 700ms times 9", ["n2", "n3"]),
    ],
)
def test_options_select_the_events(cluster, options, members):
    cluster.play(f"when elected {options} snapshot it")
    hand_over(cluster, 2, 3, 1, 2)
    assert [fault.words[0] for fault in cluster.injected if fault.kind == "snapshot"] == members


def test_fault_can_name_the_peer_and_come_later(cluster):
    begin = cluster.world.loop.now
    cluster.play("when transferring after 300ms cut it>peer for 2")
    hand_over(cluster, 3)
    fault = cluster.injected[-1]
    assert (fault.words, fault.seconds) == (("n1>n3",), 2) and fault.at == pytest.approx(begin + 0.3)


def test_nested_trigger_waits_for_the_member_of_the_first_event(cluster):
    cluster.play("when deposed when voted on it skip 1 snapshot peer")
    hand_over(cluster, 2, 3)
    assert [fault.words for fault in cluster.injected if fault.kind == "snapshot"] == [("n3",)]


def test_crash_at_a_vote_comes_before_its_fsync(cluster):
    term = cluster.member(3).node.term
    cluster.play("when voted on n3 restart it nothing for 0.1", "transfer n2")
    cluster.wait_for(lambda: cluster.member(3).running is None)
    cluster.play("isolate n3 both")
    cluster.wait_for(lambda: cluster.member(3).node)
    assert cluster.member(3).node.term == term


def test_crash_at_an_fsync_finds_unsynced_data(cluster):
    unsynced = []
    on(cluster.world.events, "going_down", lambda member: unsynced.append(member.disk.is_writing))
    cluster.play("when syncing on n2 restart it torn for 1", "c1 via n1 put k v")
    cluster.run(0.5)
    assert unsynced == [True]


def test_trigger_does_not_fire_after_healing(cluster):
    cluster.play("when elected after 1 kill it", "when deposed skip 1 kill it")
    hand_over(cluster, 2)
    cluster.world.healed_at = cluster.world.loop.now
    hand_over(cluster, 3, 1)
    assert {fault.kind for fault in cluster.injected} == {"transfer"}


def test_fault_for_a_missing_member_or_role_does_nothing(cluster):
    cluster.play("when stopped kill n9", "kill n2", "kill n3", "pause follower", "kill n1", "snapshot leader")
    cluster.run(0.1)
    assert not cluster.world.loop.failures
    assert {fault.kind for fault in cluster.injected} == {"kill"}


def test_every_event_happens():
    armed = "".join(f"at 0 when {event} release n9>n9\n" for event in EVENTS)
    story = """\
workload api
option snapshot-count 1
at 2 transfer n1
at 2.5 hold n1>* append for 0.5
at 2.6 add n4
at 2.8 restart n1 kill for 1
at 6 transfer n2
at 6.5 transfer n1
at 7 isolate n3 both for 2
at 7.1 add n5
at 7.5 c1 via n2 grant ID=7 TTL=2
at 7.6 c1 via n2 keepalive ID=7
at 7.6 c1 via n2 range key=a
at 7.6 c1 via n2 compact revision=1
at 7.6 c1 via n2 role-add name=r
at 10 duplicate n1>n2 for 0.5
at 10.6 release n1>n2
at 11 pause n2 for 0.1
at 11.5 kill n3
at 11.6 wipe n3
at 8.8 snapshot n1
heal at 12 with n1 n2 n3
"""
    result = run_scenario(scenario_of(armed + story), safety_only=True)
    assert result.passed, result.detail
    assert [event for event in EVENTS if f"trigger {event}" not in result.marks] == []


ROLLED_BACK_CHANGE = """\
at 2 when change-appended isolate it both for 4
at 2.1 remove follower
at 3 when snapshotting pause it for 0.1
heal at 8 with n1 n2 n3
"""


def test_configuration_that_survives_its_truncation_is_found_and_shrunk(monkeypatch):
    scenario = scenario_of(ROLLED_BACK_CHANGE)
    result = run_scenario(scenario)
    assert result.passed and result.coverage["configuration rolled back"] == 1
    monkeypatch.setattr(ConfigurationHistory, "truncate_from", lambda self, index: False)
    assert run_scenario(scenario).check.startswith("rule ")
    shrunk = shrink(scenario)
    assert Counter(fault.kind for fault in shrunk.scenario.faults) == {"when": 1, "remove": 1}
    assert run_scenario(parse_scenario(format_scenario(shrunk.scenario))).digest == shrunk.result.digest


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("when", "unknown event ''"),
        ("when sunset kill it", "unknown event 'sunset'; use one of campaigning"),
        ("when elected", "a trigger needs a fault"),
        ("when elected times 2 times 3 kill it", "each option at most once"),
        ("when elected times 0 kill it", "'0' is not a whole number of at least 1"),
        ("when elected after -1 kill it", "'-1' is not a duration"),
        ("when elected on it kill it", "'it' is not a member name"),
        ("when elected kill peer", "the event 'elected' has no 'peer'"),
        ("when elected restart it", "use 'at TIME restart MEMBER"),
        ("when elected jump it 3", "jump cannot be triggered"),
        ("when elected " * 9 + "kill it", "more than 8 nested triggers"),
        ("kill it", "'it' is not a member name"),
        ("hold n1", "'n1' is not a link"),
        ("hold *>* letters", "'letters' is not one of pre-vote"),
        ("duplicate *>* rpc", "'rpc' is not one of pre-vote"),
        ("release *>* 120%", "'120%' is not between 0% and 100%"),
    ],
)
def test_invalid_line_is_rejected_with_its_number(tmp_path, line, error):
    path = tmp_path / "script.txt"
    path.write_text(f"{FORMAT}\nat 1 {line}\n", encoding="utf-8")
    with pytest.raises(ConfigError, match=f"line 2: .*{error}"):
        read_scenario(path)


def test_unknown_fault_in_a_trigger_is_rejected_before_the_run():
    with pytest.raises(ConfigError, match="line 2: unknown fault 'flood'"):
        run_scenario(scenario_of("at 30 when elected flood it"))


def test_state_fires_a_trigger_on_entry_and_if_it_holds_already():
    lines = "at 0 when founding on n2 pause it for 0.1\nat 2 hung-disk n3 for 1\nat 2 c1 via n1 put k1 v\n"
    lines += "at 2.5 when unsynced on n3 times 5 within 0.4 pause it for 0.01\nheal at 3"
    result = run_scenario(scenario_of(lines), safety_only=True)
    assert result.marks["trigger founding"] == result.marks["trigger unsynced"] == 1
    assert result.pairs["paused while founding"] == result.pairs["paused while unsynced"] == 1


def test_the_error_for_an_unknown_event_lists_every_event_and_state(tmp_path):
    path = tmp_path / "script.txt"
    path.write_text(f"{FORMAT}\nat 1 when sunset kill it\n", encoding="utf-8")
    with pytest.raises(ConfigError) as error:
        read_scenario(path)
    assert str(error.value).partition("use one of ")[2].split(", ") == [*EVENTS, *STATES]


def first_column(heading):
    """Return the code in the first column of the tables in a section of the page."""
    section = PAGE.read_text(encoding="utf-8").partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    found = re.findall(r"`([^`]+)`", "".join(re.findall(r"^\| [^|]+", section, re.M)))
    assert found
    return found


def test_the_events_and_states_on_the_page_exist():
    assert set(first_column("Triggers")) <= {*EVENTS, *STATES}


def test_the_faults_on_the_page_are_valid(tmp_path):
    examples = first_column("Faults")
    path = tmp_path / "script.txt"
    path.write_text("\nat 1 ".join([FORMAT, *examples]), encoding="utf-8")
    assert len(read_scenario(path).faults) == len(examples)


def test_triggers_reach_two_installs_in_a_row_onto_a_longer_log():
    writes = "".join(f"at 2.6 c{number} via n1 put k1 v{number}\n" for number in range(1, 9))
    story = """\
option tail-entries 1
at 2 transfer n1
at 2.5 hold n1>* append for 0.5
at 2.9 restart n1 kill for 2
at 2.9 when elected after 150ms snapshot it
at 3 when installed isolate it in for 1
at 3 when installed after 900ms snapshot leader
at 5.2 transfer n3
at 5.3 c10 via n2 put k2 v2
heal at 9 with n1 n2 n3
"""
    result = run_scenario(scenario_of(story + writes))
    assert result.passed, result.detail
    marks = (
        "snapshot replaced a longer log",
        "snapshot replaced a conflicting log",
        "two snapshots in a row",
    )
    assert [result.coverage.get(mark) for mark in marks] == [1, 1, 1]
