"""The challenges as a reader plays them, the client that their programs get, and a teacher's files."""

import inspect
import re
from contextlib import closing

import pytest

from raftkv import client as real
from raftkv.classroom.site.chapter import CHAPTERS_DIRECTORY, read_chapters
from raftkv.classroom.site.program_recording import challenge_of
from raftkv.classroom.site.programs import client as scheduled
from raftkv.classroom.site.programs.attempts import MAX_ATTEMPT_MOVES, Run, attempt, difference, repeat
from raftkv.classroom.site.programs.world import KINDS_OF_MOVES, Setup
from raftkv.classroom.site.recording import record_chapters
from raftkv.client.lock import Acquisition
from raftkv.errors import ConfigError
from tests.classroom.programs import CHALLENGES
from tests.classroom.programs.unplanned import UNPLANNED
from tests.testing.examples import ROOT


@pytest.mark.parametrize("address", CHALLENGES)
def test_any_way_to_the_goal_counts_and_fails_on_the_repair(address):
    challenge = challenge_of(CHALLENGES[address])
    for moves in (CHALLENGES[address].task.solution, UNPLANNED[address].split("; ")):
        assert len(moves) <= 9
        assert attempt(challenge, moves[:-1])["harm"] is None
        assert attempt(challenge, moves)["harm"]
        repetition = repeat(challenge, moves)
        assert (repetition["harm"], repetition["isOver"]) == (None, True)


@pytest.mark.parametrize(
    ("address", "moves"),
    [
        ("etcd/2", "step Ann; step Ann"),
        ("etcd/4", "run"),
        ("watches/2", "step Cache; step Cache"),
        ("watches/4", "step Admin; step Admin; step Cache; step Admin; step Admin"),
        ("leases/2", "crash Web"),
        ("locks/2", "step Ann; step Ann; step Ann; step Ann"),
        ("controllers/2", "run"),
        ("controllers/3", "step Machine; step Controller; step Controller; step Controller"),
        ("controllers/same-name", "step User"),
    ],
)
def test_an_attempt_that_can_no_longer_succeed_says_so(address, moves):
    assert attempt(challenge_of(CHALLENGES[address]), moves.split("; "))["deadEnd"]


@pytest.mark.slow
@pytest.mark.parametrize("address", CHALLENGES)
def test_no_attempt_on_a_way_to_the_goal_is_called_a_dead_end(address):
    for moves in (CHALLENGES[address].task.solution, UNPLANNED[address].split("; ")):
        for count in range(len(moves) + 1):
            assert not attempt(challenge_of(CHALLENGES[address]), moves[:count])["deadEnd"]


@pytest.mark.parametrize("address", [one for one in CHALLENGES if one != "controllers/own-writes"])
def test_letting_all_run_does_not_win(address):
    """The controller that wakes itself needs no fault and no bad timing."""
    challenge = challenge_of(CHALLENGES[address])
    result = attempt(challenge, [] if attempt(challenge, [])["isOver"] else ["run"])
    assert (result["harm"], result["isOver"]) == (None, True)


def test_an_endless_or_impossible_attempt_is_refused():
    challenge = challenge_of(CHALLENGES["leases/2"])
    with pytest.raises(ConfigError, match="start over"):
        attempt(challenge, ["wait"] * (MAX_ATTEMPT_MOVES + 1))
    with pytest.raises(ConfigError, match="`step Web` is not possible; the possible moves are: cut Web"):
        attempt(challenge, ["step Web"])


def test_the_picture_has_the_line_the_variables_the_history_and_the_watch():
    moves = ["cut Cache", "step Admin", "step Admin", "compact"]
    frame = attempt(challenge_of(CHALLENGES["watches/4"]), moves)["film"]["frames"][-1]
    cache = frame["programs"][0]
    assert (cache["line"], cache["status"]) == (9, "is cut off")
    assert ["cache", "{app/debug: on, app/mode: slow}"] in cache["variables"]
    assert frame["keys"] == [{"key": "app/mode", "value": "fast", "revision": 5, "lease": 0}]
    assert frame["history"][2] == {"revision": 4, "changes": [{"key": "app/debug", "value": None}]}
    assert (frame["compacted"], frame["watches"]) == (5, [{"name": "Cache", "next": 4, "isCut": True}])


def test_the_picture_has_the_time_that_a_lease_has_left():
    frames = attempt(challenge_of(CHALLENGES["leases/2"]), ["wait", "cut Web", "wait", "wait"])["film"][
        "frames"
    ]
    leases = [[(lease["left"], lease["renewer"]) for lease in frame["leases"]] for frame in frames]
    assert leases == [[(10, "Web")], [(10, "Web")], [(10, "")], [(1, "")], []]


def test_a_difference_ignores_indentation():
    assert difference("a\nb", "if x:\n    a\nc") == [("+", "if x:"), (" ", "    a"), ("-", "b"), ("+", "c")]


# ---------------------------------------------------------------- the client


@pytest.mark.parametrize(
    ("ours", "theirs"),
    [(scheduled.Watch, real.Watch), (scheduled.Lease, real.Lease), (scheduled.Acquisition, Acquisition)],
)
def test_the_objects_of_the_background_have_the_methods_of_the_real_ones(ours, theirs):
    names = {name for name in dir(theirs) if not name.startswith("_")} - {"unread"}  # for the blocking client
    for name in names:
        if inspect.isfunction(method := getattr(theirs, name)):
            assert list(inspect.signature(getattr(ours, name)).parameters) == list(
                inspect.signature(method).parameters
            )
        else:
            assert hasattr(ours, name)


def run_of(body, moves="run"):
    source = "async def main(client):\n" + "".join(f"    {line}\n" for line in body.split("\n"))
    setup = Setup(source, "", {"A": "main(client)"}, {"k": "1"}, KINDS_OF_MOVES, "")
    with closing(Run(setup, moves.split("; "))) as run:
        process = run.world.processes["A"]
        return process.failure.text if process.failure else process.result, run.frames[-1]


@pytest.mark.parametrize(
    ("body", "result"),
    [
        ("await client.put('k', '2')\nreturn (await client.get('k', revision=2)).value", b"1"),
        (
            "await client.compact(2)\nawait client.get('k', revision=1)",
            "Compacted: etcdserver: mvcc: required",
        ),
        ("await client.put('k', lease=7)", "LeaseNotFound: etcdserver: requested lease not found"),
        ("return (await client.lease(1)).ttl", 2),
        ("lease = await client.lease(10)\nreturn (await lease.time_to_live()).TTL", 9),
        ("await client.put('k', ttl=5)\nawait asyncio.sleep(6)\nreturn await client.get('k')", None),
        ("await client.watch('k').next(timeout=1)", "TimeoutError"),
        ("async with asyncio.timeout(1):\n    await asyncio.sleep(2)", "TimeoutError"),
        (
            "async with asyncio.timeout(1):\n    with suppress(Exception):\n        await asyncio.sleep(2)",
            "TimeoutError",
        ),
        (
            "async with asyncio.timeout(1):\n    with suppress(TimeoutError):\n"
            "        await asyncio.wait_for(asyncio.sleep(3), 2)",
            "TimeoutError",
        ),
        (
            "async with asyncio.timeout(2):\n    with suppress(TimeoutError):\n"
            "        await asyncio.wait_for(asyncio.sleep(3), 1)",
            None,
        ),
        (
            "async with client.lock('l'):\n    with suppress(TimeoutError):\n"
            "        await asyncio.wait_for(client.lock('l').acquire(), 1)\n"
            "    return (await client.get_prefix('l/')).count",
            1,
        ),
        ("async with client.lock('l'), client.lock('l', timeout=1):\n    pass", "LockTimeout: not acquired"),
        (
            "held = await client.lock('l').acquire()\nawait client.delete(held.key)\nawait held.lost.wait()",
            None,
        ),
        (
            "await client.delete('k')\nwatch = client.watch('k', start_revision=3, prev_kv=True)\n"
            "return (await anext(watch)).prev_kv.value",
            b"1",
        ),
    ],
)
def test_a_call_has_the_result_that_the_client_documents(body, result):
    found, frame = run_of(body)
    assert frame["programs"][0]["state"] in ("ended", "failed")
    assert found.startswith(result) if isinstance(result, str) else found == result


@pytest.mark.parametrize(
    ("body", "output"),
    [
        ("print('a', b'b', 1, sep='-', flush=True)", ["a-b'b'-1"]),
        ("for n in range(9): print(n)", ["6", "7", "8"]),
        ("import logging\nlogging.getLogger(__name__).info('%d pods', 3)", ["INFO: 3 pods"]),
        (
            "import logging\nlogging.basicConfig(level=logging.INFO, format='%(message)s')\n"
            "logging.debug('a')\ntry: 1 / 0\nexcept Exception: logging.exception('b')",
            ["ERROR: b (ZeroDivisionError('division by zero'))"],
        ),
        (
            "from datetime import UTC, datetime, timedelta\nawait asyncio.sleep(5)\n"
            "print(datetime.now(UTC) + timedelta(days=1))",
            ["1970-01-02 00:00:05+00:00"],
        ),
        ("import dataclasses\n@dataclasses.dataclass\nclass A: x: 'int'\nprint(A(1).x)", ["1"]),
        ("import os.path, sys, textwrap\nprint(os.path.basename('a/b'), file=sys.stderr)", ["b"]),
    ],
)
def test_a_program_has_the_standard_modules_and_its_output_is_shown(body, output):
    assert run_of(f"await client.get('k')\n{body}")[1]["programs"][0]["output"] == output


def test_random_bytes_and_tokens_are_the_same_in_each_run():
    body = "import os, secrets\nawait client.get('k')\nreturn os.urandom(4), *map(secrets.token_hex, (4, 4))"
    first, _ = run_of(body)
    assert len(set(first)) == 3 and run_of(body)[0] == first


def test_a_caption_has_the_output_of_its_move():
    challenge = challenge_of(CHALLENGES["etcd/2"])
    challenge["setup"]["source"] = challenge["setup"]["source"].replace("    if", "    print(seat)\n    if")
    caption = attempt(challenge, ["step Ann"])["film"]["frames"][-1]["caption"]
    assert caption == "Ann reads seat, and finds no such key. Ann prints \u201cNone\u201d."


def test_a_watch_ends_when_nothing_refers_to_it():
    body = "while True:\n    await anext(client.watch('k', start_revision=2))"
    assert len(run_of(body, "step A; step A; step A")[1]["watches"]) == 1


# ---------------------------------------------------------------- a teacher's files

LEASES = (CHAPTERS_DIRECTORY / "14-leases.md").read_text(encoding="utf-8")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_from_windows_reads_like_a_clean_one(tmp_path, encoding):
    (tmp_path / "leases.md").write_bytes(LEASES.replace("\n", " \r\n").encode(encoding))
    assert challenge_of(read_chapters(tmp_path)[0].screens[1]) == challenge_of(CHALLENGES["leases/2"])


@pytest.mark.parametrize(
    ("old", "new", "line", "error"),
    [
        ("lease(10)  # seconds", "lease(10))", "lease(10))", "Python cannot read this line"),
        ("lease(10)  # seconds", "leese(10)", "leese", "Web stops: AttributeError"),
        ("    await asyncio.Event().wait()", "    while True: pass", "while True: pass", "runs for ever"),
        ("```python repaired", "```python", "", "needs a block that begins with ```python repaired"),
        ("```python repaired", "```python program", "", "already has such a block"),
        ("programs: Web = register(client, ", "keys: Web = register(client, ", "", "needs `programs:`"),
        (
            "programs: Web = register",
            "programs: Web = regster",
            "```python program",
            "needs `async def regster`",
        ),
        ("programs: Web =", "programs: My web =", "My web", "use one word"),
        ('"web:80")', '"web:80"', "programs: Web", "is not a call in Python"),
        ("step: crash Web", "keys: x\nstep: crash Web", "keys: x", "expected x = 1"),
        ("step: crash Web", "core: paper\nstep: crash Web", "core: paper", "belongs to a screen without"),
        (
            "step: crash Web",
            "step: crash Wbe",
            "crash Wbe",
            "`crash Wbe` is not possible; the possible moves",
        ),
        ("start: run Web", "start: run Wbe", "run Wbe", "`run Wbe` is not possible"),
        ("allow: cut", "allow: messages", "allow:", "'messages' is unknown; use lose,"),
        ("\nmust: ", "\nhint: ", "## Alive", "needs `must:`"),
        ("def harm_at_rest", "def at_rest", "```python check", "a check defines `harm`"),
        ("run.keys.get", "run.kees.get", "kees", "the check has failed: AttributeError"),
        ("def harm_at_rest", "import jsno\ndef harm_at_rest", "jsno", "the check has failed: ModuleNotFound"),
        ("    address = run", "    while True: pass\n    address = run", "while True: pass", "runs for ever"),
        (', "web:80")', ")", "programs: Web", "Web stops: TypeError: .* 'address'"),
        ("as lease:", "as leese:", "                await client.put", "Web stops: NameError"),
        ("cut Web; wait; wait;", "cut Web;", "## Alive", "the solution does not reach the goal"),
        ("address != ", "address == ", "## Alive", "the goal is reached before the first move"),
        ("lease.lost.wait()  #", "asyncio.Event().wait()  #", "## Alive", "also breaks the repaired program"),
        (
            "suppress(LeaseNotFound, ",
            "suppress(",
            "                await client.put",
            "Web stops after the moves `step Web; cut Web; .*`: LeaseNotFound",
        ),
        (
            "address, lease=lease)\n                await",
            "address)\n                await",
            "```python repaired",
            "the moves `.*crash Web.*` break",
        ),
    ],
    ids=lambda value: value[:25],
)
def test_a_mistake_in_a_chapter_is_named_with_its_place(tmp_path, old, new, line, error):
    assert old in LEASES
    text = LEASES.replace(old, new, 1)
    (tmp_path / "leases.md").write_text(text, encoding="utf-8")
    with pytest.raises(ConfigError, match=error) as raised:
        record_chapters(read_chapters(tmp_path))
    number = re.match(rf"{re.escape(str(tmp_path / 'leases.md'))}:(\d+): ", str(raised.value))[1]
    assert line in text.split("\n")[int(number) - 1]


@pytest.mark.parametrize(
    ("change", "line", "warning"),
    [
        (("def harm_at_rest", "def harm(run): pass\ndef at_end"), "at_end", "nothing calls `at_end`"),
        (("def harm_at_rest", "def harm"), "```python check", "a program that does nothing passes"),
        (('return "Web has ended', 'return True # "'), "return True", "see `True`"),
        (('return "Web has ended', 'return run and 1 < 2 # "'), "1 < 2", "see `True`"),
        (("allow: cut", "keys: a = 1, b = 2\nallow: cut"), "keys: a", "a gets the whole value '1, b = 2'"),
    ],
)
def test_a_likely_slip_gets_a_warning_with_its_place(tmp_path, caplog, change, line, warning):
    text = LEASES.replace(*change, 1)
    (tmp_path / "leases.md").write_text(text, encoding="utf-8")
    read_chapters(tmp_path)
    (message,) = [message for message in caplog.messages if warning in message]
    assert line in text.split("\n")[int(re.search(r"leases\.md:(\d+): ", message)[1]) - 1]


def test_the_course_a_helper_and_a_list_with_commas_get_no_warning(tmp_path, caplog):
    text = LEASES.replace("def harm_at_rest(run):", "def harm_at_rest(run): return own(run)\ndef own(run):")
    text = text.replace("allow: cut", "keys: a = 1, 2; b = x=1\nallow: cut")
    (tmp_path / "leases.md").write_text(text, encoding="utf-8")
    read_chapters(tmp_path)
    read_chapters()
    assert caplog.messages == []


def test_a_chapter_may_show_a_program_that_lacks_an_await(tmp_path):
    text = LEASES.replace("    await asyncio.Event()", "    client.lease(5)\n    await asyncio.Event()", 1)
    (tmp_path / "leases.md").write_text(text.partition("## Alive")[0], encoding="utf-8")
    assert record_chapters(read_chapters(tmp_path))[0]["screens"][0]["steps"]


def test_the_example_in_the_manual_builds_and_a_pause_breaks_its_repair(tmp_path):
    page = (ROOT / "docs" / "course" / "chapters.md").read_text(encoding="utf-8")
    blocks = re.findall(r"`(python \w+|script)`[^`|\n]*:\n\n```text\n(.*?)```", page, re.S)
    text = "# Counters\n## Count twice\n" + "".join(f"```{kind}\n{code}```\n" for kind, code in blocks)
    (tmp_path / "counters.md").write_text(text, encoding="utf-8")
    assert record_chapters(read_chapters(tmp_path))[0]["screens"][0]["task"]["solution"]["harm"]
    (tmp_path / "counters.md").write_text(text.replace("goal:", "allow: pause wait\ngoal:"), encoding="utf-8")
    with pytest.raises(ConfigError, match=r"pause Ann; wait; .* break the repaired program: n is 1"):
        record_chapters(read_chapters(tmp_path))
