"""Whatever an operator does, no write is lost, no second cluster serves, and the manual leads out.

``OPERATE=0.3.0 pytest tests/operator --long`` runs a release in place of this version.
"""

import os
import re
import subprocess
from contextlib import closing

import pytest
from hypothesis import HealthCheck, event, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    rule,
    run_state_machine_as_test,
)

from raftkv.server.api.ops.health import HealthEndpoints
from tests.operator.hosts import CURRENT, Version
from tests.operator.mistakes import MISTAKES, CarelessOperator
from tests.operator.model import NAMES
from tests.release import RELEASES

pytestmark = pytest.mark.slow

INDEX = st.integers(0, 11)
"""Selects one of the hosts that an action makes sense for."""


def unpack(version, directory):
    try:
        return Version.released(version, directory)
    except subprocess.CalledProcessError:  # ALLOWED_SKIP in tests/conftest.py
        pytest.skip(f"git does not have commit {RELEASES[version]}")


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return unpack("0.2.0", tmp_path_factory.mktemp("released"))


@pytest.fixture(scope="module")
def third_release(tmp_path_factory):
    return unpack("0.3.0", tmp_path_factory.mktemp("released"))


@pytest.fixture(scope="module")
def newest(released, third_release):
    return {"": CURRENT, "0.2.0": released, "0.3.0": third_release}[os.environ.get("OPERATE", "")]


class Generated(RuleBasedStateMachine):
    """Each rule is one or two actions. A failure lists them."""

    def __init__(self, released, newest):
        super().__init__()
        self.released, self.newest, self.operator = released, newest, None
        self.script, self.has_failed = [], False

    @initialize(
        founders=st.sampled_from(["abc", "a", "ab", "abc"]), old=st.sampled_from([False, False, False, True])
    )
    def found(self, founders, old):
        self.operator = CarelessOperator(self.released if old else self.newest, self.newest, founders)
        self.do("run_only", founders)

    def do(self, action, *arguments, check=True, **options):
        self.script.append((action, *arguments, *options.items()))
        try:
            getattr(self.operator, action)(*arguments, **options)
            if check:
                self.operator.check()
        except BaseException as error:
            self.has_failed = True
            error.add_note(f"actions: {self.script}")
            raise

    def pick(self, index, names=()):
        """Prefer ``names``, then the members. The newest member comes first: it is the least protected."""
        names = list(names) or [name for name, host in self.operator.hosts.items() if host.flags]
        added = [step[1] for step in self.script if step[0] in ("add", "replace") and step[1] in names]
        return [*added[-1:] * 2, *names][index % (len(names) + 2 * bool(added))]

    def teardown(self):
        if self.operator is not None:
            with closing(self.operator):
                if not self.has_failed:
                    self.do("recover", check=False)
            for name in self.operator.seen:
                event(name)

    def run_all_but(self, *indexes, then_lose=None):
        """With ``then_lose``, one disk is lost next, and the others that ran stop as the rest return."""
        configured = [name for name, host in self.operator.hosts.items() if host.flags]
        down = {configured[index % len(configured)] for index in indexes}
        running = [name for name in configured if name not in down]
        self.do("run_only", "".join(running))
        if then_lose is not None and running:
            self.do("wipe", wiped := self.pick(then_lose, running), check=False)
            self.do("run_only", "".join(sorted(down)) + wiped)

    @rule(index=INDEX, action=st.sampled_from(["start", "stop", "kill", "upgrade", "remove", "promote"]))
    def one_member(self, index, action):
        self.do(action, self.pick(index))

    @rule(index=INDEX, other=INDEX, mistake=st.sampled_from(MISTAKES), with_wal_dir=st.booleans())
    def wrong_flag(self, index, other, mistake, with_wal_dir):
        name = self.pick(index)
        if with_wal_dir:
            self.do("move_wal", name, check=False)
        others = [one for one, host in self.operator.hosts.items() if host.flags and one != name] or ["e"]
        self.do("start_wrongly", name, mistake, others[other % len(others)])

    @rule(index=INDEX, how=st.sampled_from(["move", "replace", "delete"]))
    def files_taken_away(self, index, how):
        self.do("take_files_away", self.pick(index), how)

    @rule()
    def supervisor(self):
        self.do("supervise")

    @rule(down=st.lists(INDEX, max_size=2), then_lose=st.none() | INDEX)
    def outage(self, down, then_lose):
        self.run_all_but(*down, then_lose=then_lose)

    @rule(index=INDEX, down=st.none() | INDEX)
    def lose_a_disk(self, index, down):
        self.do("wipe", self.pick(index), check=False)
        self.run_all_but(*[down] * (down is not None))

    @rule(
        how=st.sampled_from(["voter", "replace", "replace", "learner"]),
        first_start=st.sampled_from(
            ["works", "in an outage", "in two outages", "dies", "dies and is wiped", "later"]
        ),
        index=INDEX,
        number=INDEX,
    )
    def add(self, how, first_start, index, number):
        free = [name for name in NAMES if name not in self.operator.members()]
        if how == "replace" or not free:
            self.do("replace", name := self.pick(index))
        else:
            self.do("add", name := free[index % len(free)], learner=how == "learner")
        if first_start == "works":
            self.do("start", name)
        elif "outage" in first_start:
            self.run_all_but(number, then_lose=index if "two" in first_start else None)
        elif first_start != "later" and name in self.operator.newcomers():
            self.do("die_in_first_start", name, number**2 // 4, check=first_start == "dies")
            if first_start != "dies":
                self.do("wipe", name)

    @rule(
        backup=st.sampled_from(["new", "force", "old", "only save"]),
        index=INDEX,
        founders=st.sampled_from(["a", "abc", "bcd", "e"]),
        left_out=st.sampled_from(["", "", "", "a", "bc", "c"]),
        others_stop=st.booleans(),
        tool=st.sampled_from(["raftkv", "etcdutl"]),
        grows=st.integers(0, 2),
    )
    def start_over(self, *, backup, index, founders, left_out, others_stop, tool, grows):
        """Restore a backup on some or all hosts, or force a new cluster; then add members to it."""
        before, names = self.operator.cluster, "".join(name for name in founders if name not in left_out)
        if backup == "force":
            self.do("force", names := self.pick(index), check=False)
        elif backup != "old":
            self.do("back_up", check=False)
        if backup in ("new", "old") and names and (saved := len(self.operator.backups)):
            number = index % saved if backup == "old" else saved - 1
            tool = tool if self.newest.has_wal_dir else "raftkv"
            self.do("restore", number, founders, names, tool, check=False)
        if others_stop and self.operator.cluster is not before:
            self.do("run_only", names)
        else:
            self.run_all_but()
        for _ in range(grows):
            self.add("voter", "works", 0, 0)


def generate(released, newest, examples, number):
    options = settings(
        max_examples=examples,
        stateful_step_count=8,
        deadline=None,
        database=None,
        suppress_health_check=list(HealthCheck),
    )
    run_state_machine_as_test(seed(number)(lambda: Generated(released, newest)), settings=options)


def test_a_generated_operator(released, newest):
    generate(released, newest, 15, 0)


@pytest.mark.long
@pytest.mark.parametrize("number", range(1, 5))
def test_a_generated_operator_for_longer(released, newest, number):
    generate(released, newest, 500, number)


def play(operator, script):
    """Run lines of the form ``action argument ...``, each followed by the checks, and then the recovery."""
    with closing(operator):
        for line in script.split(", "):
            action, *words = line.split()
            getattr(operator, action)(*(int(word) if word.isdigit() else word for word in words))
            operator.check()
        operator.recover()


FOUND = {
    "a replacement is wiped, and a member that missed it returns": (
        "abc",
        "run_only abc, replace c, run_only ac, wipe c, run_only bc",
        "serves without an acknowledged write",
    ),
    "the first start of a second member dies, and is repeated on an empty volume": (
        "a",
        "run_only a, add b, die_in_first_start b 0, wipe b",
        "none of the voters .* lost any data, and they have no quorum",
    ),
    "the founder of a restored cluster is wiped": (
        "a",
        "run_only a, back_up, restore 0 a a, start a, add b, start b, wipe a, start a",
        "a serves a second cluster",
    ),
    "the founder of a forced cluster is wiped": (
        "a",
        "run_only a, force a, add b, start b, wipe a, start a",
        "a serves a second cluster",
    ),
    "two founders of a cluster that has grown are wiped": (
        "abc",
        "run_only abc, add d, start d, add e, start e, run_only de, wipe a, wipe b, run_only abde",
        "serves a second cluster",
    ),
    "the advice to remove a member needs a quorum": (
        "ab",
        "run_only ab, wipe b",
        "the way out is --force-new-cluster",
    ),
}
"""Founders, actions, and how release 0.2.0 fails."""


@pytest.mark.parametrize("name", FOUND)
def test_a_sequence_that_the_release_fails(name, released):
    founders, script, failure = FOUND[name]
    with pytest.raises(AssertionError, match=failure):
        play(CarelessOperator(released, released, founders), script)
    play(CarelessOperator(CURRENT, CURRENT, founders), script)


FOUND_IN_THE_THIRD_RELEASE = {
    "one start with a foreign WAL deletes the only snapshot": (
        "a",
        "run_only a, back_up, restore 0 a a, start a, move_wal a, start_wrongly a foreign-wal e",
        "the right start of a fails",
    ),
    "a supervisor restarts a founder that was refused": (
        "a",
        "run_only a, add b, start b, wipe a, start a, supervise",
        "a serves again after it was refused",
    ),
    "a member's files are moved away": ("a", "run_only a, take_files_away a move", "a still runs"),
    "etcdutl restores into an imported directory": (
        "a",
        "run_only a, back_up, restore 0 a a etcdutl, start a, restore 0 a a etcdutl",
        "a ignores a second restore",
    ),
    "a start that is refused forces a new cluster": (
        "abc",
        "run_only abc, start_wrongly a forced-on-a-busy-port b",
        "a refused start has changed",
    ),
}
"""Founders, actions, and how release 0.3.0 fails."""


@pytest.mark.parametrize("name", FOUND_IN_THE_THIRD_RELEASE)
def test_a_sequence_that_the_third_release_fails(name, third_release):
    founders, script, failure = FOUND_IN_THE_THIRD_RELEASE[name]
    with pytest.raises(AssertionError, match=failure):
        play(CarelessOperator(third_release, third_release, founders), script)
    play(CarelessOperator(CURRENT, CURRENT, founders), script)


@pytest.mark.parametrize("prepare", ["move_wal a", "upgrade a, move_wal a", "upgrade a"])
def test_every_mistake_is_harmless(prepare, third_release):
    """With a WAL that release 0.3.0 or this version has moved, and with one in the data directory."""
    upgrade = "upgrade a, upgrade b, upgrade c"
    mistakes = ", ".join(f"start_wrongly a {mistake} b" for mistake in MISTAKES)
    operator = CarelessOperator(third_release, CURRENT, "abc")
    play(operator, f"run_only abc, {prepare}, {upgrade}, {mistakes}")
    assert sum(count for name, count in operator.seen.items() if name.endswith(": refused")) >= 8


def test_an_upgraded_cluster_is_protected(released):
    founders, script, _ = next(iter(FOUND.values()))
    operator = CarelessOperator(released, CURRENT, founders)
    play(operator, f"run_only abc, upgrade a, upgrade b, upgrade c, {script}")
    assert operator.cluster.is_protected and not operator.cluster.is_exposed


def test_a_dropped_vote_is_explained_once_in_the_log_and_until_an_election_in_health():
    def health(host):
        return host.call(lambda node: HealthEndpoints(node)._failure_reason((), serializable=False), 1)

    with closing(CarelessOperator(CURRENT, CURRENT, "abc")) as operator:
        operator.run_only("abc")
        operator.check()
        operator.replace("c")
        survivor, leader = sorted(
            (operator.hosts[name] for name in "ab"), key=lambda one: one.node.is_leader()
        )
        operator.run_only(survivor.name + "c")
        operator.check()
        explanations = [line for line in survivor.log.getvalue().splitlines() if "is not counted" in line]
        assert len(explanations) == 1 and "--force-new-cluster" in explanations[0]
        assert re.match(
            "RAFT NO LEADER: the vote of .* is not counted.*--force-new-cluster", health(survivor)
        )
        operator.start(leader.name)
        operator.check()
        assert (health(survivor), survivor.node.handshake.dropped_votes) == ("", [])
