"""Whatever an operator does, no write is lost, no second cluster serves, and the manual leads out.

``OPERATE=0.2.0 pytest tests/operator --long`` runs a release in place of this version.
"""

import os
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

from tests.operator.hosts import CURRENT, Version
from tests.operator.model import NAMES, Operator
from tests.release import RELEASES

pytestmark = pytest.mark.slow

INDEX = st.integers(0, 11)
"""Selects one of the hosts that an action makes sense for."""


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    try:
        return Version.released("0.2.0", tmp_path_factory.mktemp("released"))
    except subprocess.CalledProcessError:  # ALLOWED_SKIP in tests/conftest.py
        pytest.skip(f"git does not have commit {RELEASES['0.2.0']}")


@pytest.fixture(scope="module")
def newest(released):
    return {"": CURRENT, "0.2.0": released}[os.environ.get("OPERATE", "")]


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
        self.operator = Operator(self.released if old else self.newest, self.newest, founders)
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
        grows=st.integers(0, 2),
    )
    def start_over(self, *, backup, index, founders, left_out, others_stop, grows):
        """Restore a backup on some or all hosts, or force a new cluster; then add members to it."""
        before, names = self.operator.cluster, "".join(name for name in founders if name not in left_out)
        if backup == "force":
            self.do("force", names := self.pick(index), check=False)
        elif backup != "old":
            self.do("back_up", check=False)
        if backup in ("new", "old") and names and (saved := len(self.operator.backups)):
            self.do("restore", index % saved if backup == "old" else saved - 1, founders, names, check=False)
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
        play(Operator(released, released, founders), script)
    play(Operator(CURRENT, CURRENT, founders), script)


def test_an_upgraded_cluster_is_protected(released):
    founders, script, _ = next(iter(FOUND.values()))
    operator = Operator(released, CURRENT, founders)
    play(operator, f"run_only abc, upgrade a, upgrade b, upgrade c, {script}")
    assert operator.cluster.is_protected and not operator.cluster.is_exposed
