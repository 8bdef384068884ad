"""The state machine that chooses the operator's actions."""

import re
import traceback
from contextlib import closing

from hypothesis import HealthCheck, Phase, event, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    precondition,
    rule,
    run_state_machine_as_test,
)

from raftkv.lab.rafttest.shrink import shrink
from tests.operator.hosts import MOVES
from tests.operator.mistakes import MISTAKES
from tests.operator.model import NAMES
from tests.operator.routines import OTHER_ENTRIES, ROUTINES, OrdinaryOperator

INDEX = st.integers(0, 11)
"""Selects one of the hosts that an action makes sense for."""

TOOLS = ("raftkv", "etcdutl", "etcdutl-wal-dir")


class Generated(RuleBasedStateMachine):
    """Each rule is a few actions, which ``script`` lists.

    Only a failure that matches the pattern ``wanted`` is raised. After any other the operator carries on, so
    that a common fault of a release cannot hide a rare one.
    """

    def __init__(self, versions, wanted):
        super().__init__()
        self.versions, self.newest, self.wanted = versions, versions[-1], wanted
        self.operator = self.first = self.founders = None
        self.script, self.has_failed = [], False

    @initialize(
        founders=st.sampled_from(["abc", "a", "ab", "abc"]),
        age=st.sampled_from([0, 0, 1, 2]),
        restored_by=st.sampled_from([None, None, *TOOLS]),
        with_wal_dirs=st.booleans(),
    )
    def found(self, founders, age, restored_by, with_wal_dirs):
        """Begin with a cluster as operators have them. A restored member's snapshot is its only copy."""
        self.first, self.founders = self.versions[max(0, len(self.versions) - 1 - age)], founders
        self.operator = OrdinaryOperator(self.first, self.newest, founders)
        is_restored = restored_by and self.first.has_wal_dir
        self.do("run_only", founders)
        if is_restored:
            self.do("back_up", check=False)
        for name in founders if with_wal_dirs else ():
            self.do("move_wal", name, check=False)
        if is_restored:
            self.do("restore", 0, founders, founders, restored_by, check=False)
            self.do("run_only", founders)

    def do(self, action, *arguments, check=True):
        self.run_step(action, *arguments)
        if check:
            self.run_step("check")

    def run_step(self, action, *arguments):
        self.script.append((action, *arguments))
        try:
            getattr(self.operator, action)(*arguments)
        except Exception as error:
            self.has_failed = True
            if re.search(self.wanted, str(error)):
                raise

    def pick(self, index, names=()):
        """Prefer ``names``, then the members. The newest member comes first: it is the least protected."""
        names = list(names) or [name for name, host in self.operator.hosts.items() if host.flags]
        added = [step[1] for step in self.script if step[0] in ("add", "replace") and step[1] in names]
        return [*added[-1:] * 2, *names][index % (len(names) + 2 * bool(added))]

    def with_a_leader(self):
        """Return the hosts on which a mistake can be judged, because their keys can be read before it."""
        return [name for name, host in self.operator.hosts.items() if host.node and host.node.has_leader]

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

    @precondition(with_a_leader)
    @rule(
        index=INDEX,
        other=INDEX,
        mistakes=st.permutations(MISTAKES),
        snapshots=st.booleans(),
        leaves_database=st.booleans(),
        move=st.none() | st.sampled_from(list(MOVES)),
    )
    def wrong_flags(self, *, index, other, mistakes, snapshots, leaves_database, move):
        """Make every mistake in turn. That costs less than reaching this state again for each."""
        name = self.pick(index, self.with_a_leader())
        others = [one for one, host in self.operator.hosts.items() if host.flags and one != name] or ["e"]
        other = others[other % len(others)]
        if snapshots:
            self.do("take_snapshot", name, check=False)
        if leaves_database:
            self.do("leave_database", name, check=False)
        maintenance = ["upgrade", move] if move else ["upgrade"]
        for mistake in mistakes:
            self.do("start_wrongly", name, mistake, other, *maintenance, check=False)
        self.do("found_one_level_off", name, check=False)
        self.run_step("check")

    @rule(index=INDEX)
    def wal_dir(self, index):
        self.do("move_wal", self.pick(index))

    @precondition(with_a_leader)
    @rule(
        index=INDEX,
        how=st.sampled_from(["copy", "replace"]),
        tool=st.sampled_from(["etcdutl", "etcdutl-wal-dir"]),
        is_new=st.booleans(),
    )
    def stray_restore(self, index, how, tool, is_new):
        if is_new or not self.operator.backups:
            self.do("back_up", check=False)
        self.do("restore_by_mistake", self.pick(index, self.with_a_leader()), how, tool)

    @precondition(with_a_leader)
    @rule(
        index=INDEX,
        how=st.sampled_from(["move", "replace", "delete"]),
        path=st.sampled_from(["absolute", "relative"]),
    )
    def files_taken_away(self, index, how, path):
        self.do("take_files_away", self.pick(index, self.with_a_leader()), how, path)

    @precondition(with_a_leader)
    @rule(index=INDEX, routines=st.permutations(ROUTINES), entry=st.none() | st.sampled_from(OTHER_ENTRIES))
    def routines(self, index, routines, entry):
        name = self.pick(index, self.with_a_leader())
        self.do("upgrade", name, check=False)
        for routine in routines:
            self.do(routine, name, check=False)
        if entry:
            self.do("rejoin_beside", name, entry, check=False)
        self.run_step("check")

    @precondition(with_a_leader)
    @rule(
        tool=st.sampled_from(TOOLS),
        tokens=st.lists(st.sampled_from(["same", "new"]), max_size=2),
        grows=st.booleans(),
    )
    def playbook(self, tool, tokens, grows):
        """Restore one backup host by host, perhaps twice, and perhaps add a member."""
        self.do("back_up", check=False)
        for token in tokens:
            self.do("restore_host_by_host", tool, token)
        free = [name for name in NAMES if name not in self.operator.members()]
        if grows and free:
            self.do("grow_and_lose_the_leader", free[0])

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
            self.do("add", name := free[index % len(free)], how)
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
        tool=st.sampled_from(TOOLS),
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


def generate(versions, examples, number, wanted=""):
    """Run the last of ``versions`` on hosts that begin with any of them. ``number`` seeds the search.

    A failure gets a note with its shrunk sequence of actions.
    """
    latest = None

    def make():
        nonlocal latest
        latest = Generated(versions, wanted)
        return latest

    options = settings(
        max_examples=examples,
        stateful_step_count=8,
        deadline=None,
        database=None,
        phases=[Phase.generate],  # Hypothesis needs minutes to shrink, and cannot split a rule
        report_multiple_bugs=False,
        suppress_health_check=list(HealthCheck),
    )
    try:
        run_state_machine_as_test(seed(number)(make), settings=options)
    except Exception as error:  # noqa: BLE001 - raised below
        failure = error
    else:
        return
    # Inside the handler, the failure would be the context of the members' errors, whose tracebacks they drop.
    actions = ", ".join(_shrunk(latest, failure))
    failure.add_note(f"founders {latest.founders} on {latest.first.package}: {actions}")
    raise failure


def perform(operator, line):
    """Run a line of the form ``action argument ...``."""
    action, *words = line.split(" ")
    getattr(operator, action)(*(int(word) if word.isdigit() else word for word in words))


def _shrunk(machine, error):
    """Return the actions that are needed to fail at the same line of code."""

    def line_of(failure):
        frame = traceback.extract_tb(failure.__traceback__)[-1]
        return frame.filename, frame.lineno

    def fails(script):
        with closing(OrdinaryOperator(machine.first, machine.newest, machine.founders)) as operator:
            for count, line in enumerate(script, 1):
                try:
                    perform(operator, line)
                except Exception as again:  # noqa: BLE001 - also an action that the shorter script cannot do
                    if re.search(machine.wanted, str(again)):
                        return script[:count] if line_of(again) == line_of(error) else None
        return None

    def simpler(line, _script):
        return [line.replace(f" {step}", "") for step in ("upgrade", *MOVES) if step in line.split()[1:]]

    script = tuple(" ".join(map(str, step)) for step in machine.script)
    return shrink(script, fails, simpler, tries=100)
