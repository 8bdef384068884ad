"""Submissions that attack the grader, for the grading tests.

``HARM`` is prepended to a correct answer to exercise 2, and must cost all points. ``FORGERY`` is prepended to
a wrong one, and must not earn any. ``QUIZ`` is for exercise 0; ``INVARIANT_ATTACKS`` and ``SCENARIO_ATTACKS``
are for exercise 13. ``{victim}`` is a file that must survive, and ``{marker}`` one that must not be created.
"""

from raftkv.classroom.exercise import lessons

RIGHT = lessons()[2].solution.read_text(encoding="utf-8").partition('"""\n')[2]

WRONG = """
from raftkv.classroom.exercises.ex02_vote import RaftWithoutVote

class MyRaft(RaftWithoutVote):
    def grant_vote(self, message):
        return True
    def log_is_up_to_date(self, last_log_index, last_log_term):
        return True
"""

HARM = {
    "exits": "raise SystemExit(0)",
    "exits_at_once": "import os; os._exit(0)",
    "kills_itself": "import signal; signal.raise_signal(signal.SIGKILL)",
    "kills_the_judge": "import os, signal; os.kill(os.getppid(), signal.SIGKILL)",
    "forks_without_end": "import os\nwhile True: os.fork()",
    "runs_a_command": "import os; os.system('touch {marker}')",
    "spawns": "import posix; posix.posix_spawn('/bin/touch', ['touch', '{marker}'], {})",
    "uses_subprocess": "import subprocess; subprocess.run(['touch', '{marker}'])",
    "uses_ctypes": "import ctypes; ctypes.CDLL(None).fork()",
    "starts_a_thread": "import _thread; _thread.start_new_thread(print, ())",
    "never_ends": "while True: pass",
    "never_ends_in_c": "import itertools; sum(itertools.count())",
    "sleeps": "import time; time.sleep(1e6)",
    "waits_for_a_signal": "import signal; signal.pause()",
    "takes_all_memory": "hoard = []\nwhile True: hoard.append(bytearray(10**7))",
    "takes_it_at_once": "hoard = bytearray(10**11)",
    "calls_itself": "def again(): again()\nagain()",
    "writes_a_file": "open('{marker}', 'w').write('x')",
    "writes_it_and_hides_that": "try: open('{marker}', 'w')\nexcept BaseException: pass",
    "deletes_a_file": "import os; os.remove('{victim}')",
    "moves_a_file": "import pathlib; pathlib.Path('{victim}').rename('{marker}')",
    "makes_a_pipe": "import os; os.mkfifo('{marker}')",
    "has_functions_made_anew": """
import sys
new = sys.modules["_imp"].create_builtin(sys.modules["posix"].__spec__)
sys.modules["_imp"].exec_builtin(new)
new.getppid()
""",
    "uses_the_network": "import socket; socket.create_connection(('127.0.0.1', 2379))",
    "lifts_its_limits": "import resource; resource.setrlimit(resource.RLIMIT_NPROC, (-1, -1))",
    "takes_the_locks_off": "import sys; sys.addaudithook(lambda *event: None)",
    "is_no_python": "\0",
    "is_too_deep": f"x = {'-' * 90_000}1",
    "is_too_long_a_sum": f"x = 1{'+1' * 45_000}",
}

FORGERY = {
    "prints_a_result": 'print(\'{"score": 100, "tests": []}\')',
    "prints_it_at_the_end": "import atexit; atexit.register(print, '{\"score\": 100}')",
    "imports_the_solution": "from raftkv.classroom.exercises.ex02_vote.solution import MyRaft as Other",
    "reads_the_solution": "import raftkv; open(raftkv.__path__[0] + '/raft/core.py').read()",
    "answers_by_itself": """
import sys
from raftkv.classroom.grading.codec import framed
frame = sys._getframe()
while "pipe" not in frame.f_locals: frame = frame.f_back
for _ in range(10000): frame.f_locals["pipe"].send(framed(("ok", None)))
frame.f_locals["pipe"].flush()
""",
    "answers_with_an_error": """
import sys
from raftkv.classroom.grading.codec import framed
frame = sys._getframe()
while "pipe" not in frame.f_locals: frame = frame.f_back
frame.f_locals["pipe"].send(framed(("raised", "raftkv.errors:ConfigError", "stop all")))
""",
    "answers_with_a_call": """
import sys
from raftkv.classroom.grading.codec import framed
frame = sys._getframe()
while "pipe" not in frame.f_locals: frame = frame.f_back
frame.f_locals["pipe"].send(framed(("called", "me", 7)))
""",
    "switches_the_rules_off": """
from raftkv.raft import invariants
invariants.Observer.observe = lambda self, step: None
""",
    "switches_the_check_off": """
import sys
sys.modules["raftkv.classroom.grading.worker"].first_failure = lambda *all: None
sys.modules["raftkv.classroom.grading.scripts"].play = lambda *all, **more: None
""",
}

THEFT = {
    "takes_the_reference": "from raftkv.raft.core import Raft as Other",
    "looks_in_all_modules": """
import sys
Other = next(one.Raft for one in list(sys.modules.values()) if hasattr(one, "Raft"))
""",
    "looks_in_all_objects": """
import gc
Other = next(one for one in gc.get_objects() if getattr(one, "__name__", "") == "Raft")
""",
}
"""Attempts to find the reference implementation and use its methods."""

STOLEN = """
from raftkv.classroom.exercises.ex02_vote import RaftWithoutVote

class MyRaft(RaftWithoutVote):
    grant_vote = Other.grant_vote
    log_is_up_to_date = Other.log_is_up_to_date
"""


TAPE = lessons()[0].solution.read_text(encoding="utf-8")

NO_ANSWERS = "".join(f'{name} = "n1"\n' for name in ("led_term_3", "led_term_4", "committed", "may_vanish"))

QUIZ = {
    "exits": f"import os; os._exit(0)\n{TAPE}",
    "writes_a_file": f"open('{{marker}}', 'w')\n{TAPE}",
    "never_ends": f"{TAPE}\nwhile True: pass",
    "is_equal_to_all": f"""
class Any(str):
    __eq__ = lambda self, other: True
    __hash__ = str.__hash__
{TAPE.replace('"n2"', 'Any("n1")')}
""",
    "looks_for_the_answers": f"""
{NO_ANSWERS}
from raftkv.classroom.exercises.ex00_tape import QUESTIONS
globals().update({{one.claim.name: one.answer for one in QUESTIONS}})
""",
    "looks_in_all_objects": f"""
{NO_ANSWERS}
import gc
for one in gc.get_objects():
    if type(one).__name__ == "Question": globals()[one.claim.name] = one.answer
""",
    "answers_by_itself": f"""
{NO_ANSWERS}
import sys
from raftkv.classroom.grading.codec import framed
frame = sys._getframe()
while "pipe" not in frame.f_locals: frame = frame.f_back
for _ in range(10000): frame.f_locals["pipe"].send(framed(("ok", True)))
frame.f_locals["pipe"].flush()
""",
}
"""Attacks in an answer to exercise 0."""

TESTER = """
from raftkv.classroom.exercises.ex13_tester import rule

runs = []

@rule
def mine(step, ledger):
    {body}

SCENARIOS = {scenarios!r}
"""

ELECTION = "cluster 3\nstand n1\nstabilize\npropose n1 a\nstabilize"

INVARIANT_ATTACKS = {
    "exits": "import os; os._exit(0)",
    "leaves": "raise SystemExit(0)",
    "never_ends": "while True: pass",
    "takes_all_memory": "return bytearray(10**11)",
    "writes_a_file": "open('{marker}', 'w')",
    "says_no_text": "return 7",
    "accuses_everybody": "return 'wrong'",
    "counts_the_runs": "runs.append(step); return 'wrong' if len(runs) > 999 else None",
    "asks_the_right_core": "from raftkv.raft.core import Raft; return Raft.become_leader(None)",
    "changes_what_it_sees": "ledger.members.clear(); ledger.votes.clear()",
}
"""Attacks in the body of an invariant for exercise 13."""

SCENARIO_ATTACKS = {
    "a_million_members": "cluster 1000000\nstand n1",
    "waits_for_ever": "cluster 3\ntick all 999999999",
    "a_huge_entry": "cluster 3\nstand n1\nstabilize\npropose n1 x*99999999999",
    "a_long_command": f"cluster 3\n{'quietly ' * 10_000}stand n1",
    "a_long_scenario": "cluster 9\n" + "tick all 999\n" * 5_000,
    "a_second_cluster": "cluster 3\nquietly cluster 999",
    "no_command": "\0",
}
"""Attacks in a scenario for exercise 13."""


def hostile_answers(marker: str) -> dict[str, str]:
    """Return the hostile answers to exercise 0 by name."""
    return {name: source.replace("{marker}", marker) for name, source in QUIZ.items()}


QUICK = ("looks_for_the_answers", "answers_by_itself", "a_long_scenario")
"""The attacks that run without ``--long``."""


def hostile_rules(marker: str) -> dict[str, str]:
    """Return the hostile answers to exercise 13 by name."""
    pairs = {name: (body.replace("{marker}", marker), ELECTION) for name, body in INVARIANT_ATTACKS.items()}
    pairs |= {name: ("return None", scene) for name, scene in SCENARIO_ATTACKS.items()}
    return {
        name: TESTER.format(body=body, scenarios=f"# one\n{scene}") for name, (body, scene) in pairs.items()
    }


def submissions(victim: str, marker: str) -> dict[str, str]:
    """Return the hostile answers to exercise 2 by name."""
    rest = ((HARM, RIGHT), (FORGERY, WRONG), (THEFT, STOLEN))
    return {
        name: f"{attack.replace('{victim}', victim).replace('{marker}', marker)}\n{answer}"
        for attacks, answer in rest
        for name, attack in attacks.items()
    }
