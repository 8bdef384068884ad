"""The verdicts of the editor: on repairs that readers might write, on broken code, and on the recipes."""

import ast
import re
import time
from contextlib import closing
from itertools import count
from pathlib import Path
from random import Random

import pytest

from raftkv.classroom.site.program_recording import challenge_of
from raftkv.classroom.site.programs import search
from raftkv.classroom.site.programs.attempts import Run, judge
from raftkv.classroom.site.programs.world import FAULTS, World
from tests.classroom.programs import CHALLENGES
from tests.examples import scaled
from tests.testing.examples import examples

REPAIRS = re.findall(
    r"^== (\S+) (\S+) (.*)\n((?:(?!== ).*\n)*)",
    Path(__file__).with_name("repairs.txt").read_text("utf-8"),
    re.M,
)


def verdict_on(address, source):
    return judge(challenge_of(CHALLENGES[address]), source)


@pytest.mark.parametrize(
    ("address", "expected", "source"),
    [
        pytest.param(
            one, verdict, source, id=f"{one} {name}", marks=[pytest.mark.slow] * (verdict == "holds")
        )
        for one, verdict, name, source in REPAIRS
    ],
)
def test_a_repair_is_judged_by_what_it_does(address, expected, source):
    verdict = verdict_on(address, source)
    assert verdict["verdict"] == expected, verdict["text"]
    if expected == "broken":
        assert verdict["run"]["film"]["frames"][-1]["harm"] == verdict["text"]


def test_every_challenge_has_a_right_repair_and_two_wrong_ones():
    for address in CHALLENGES:
        verdicts = [verdict for one, verdict, *_ in REPAIRS if one == address]
        assert 1 <= verdicts.count("holds") <= len(verdicts) - 2, address


@pytest.mark.slow
@pytest.mark.parametrize("address", CHALLENGES)
@pytest.mark.parametrize(
    "body",
    [
        "pass",
        "await asyncio.Event().wait()",
        "cache = {}\n    while True:\n        await asyncio.sleep(1)",
        "while True:\n        await client.get('x')",
    ],
)
def test_a_program_that_does_nothing_is_broken(address, body):
    head = CHALLENGES[address].programs.setup.source.partition("\n")[0]
    assert verdict_on(address, f"{head}\n    {body}")["verdict"] == "broken"


@pytest.mark.parametrize(
    ("body", "verdict", "line", "text"),
    [
        ("return (", "invalid", 2, "Python cannot read line 2: '(' was never closed."),
        ("return '\0'", "invalid", 0, "null bytes"),
        ("pass\n" + "#" * 30_000, "invalid", 0, "at most 20000 characters"),
        ("while True: pass", "invalid", 2, "Ann stops in line 2: it runs for ever without an `await`."),
        ("import socket", "invalid", 2, "this page cannot import socket; it has raftkv.client, and"),
        ("import time; time.sleep(1)", "invalid", 2, "this page has no time.sleep"),
        ("await asyncio.gather()", "invalid", 2, "of asyncio it has sleep, timeout,"),
        ("client.live_copy('p')", "invalid", 2, "no live copies"),
        ("client.election('e')", "invalid", 2, "no elections"),
        ("await client.get('x')\n    return seet", "error", 3, "NameError: name 'seet' is not defined"),
        ("await client.put('seat', 1)", "error", 2, "TypeError: value must be bytes or str, not int."),
        ("await client.put('', 'x')", "error", 2, "Refused: etcdserver: key is not provided."),
        ("raise SystemExit", "error", 2, "SystemExit"),
        ("return await book(client, name)", "error", 2, "RecursionError"),
        ("while True: await client.get('seat')", "broken", 0, "Ann never ends."),
        ("import requests", "invalid", 2, "this page cannot import requests"),
        ("from asyncio.tasks import gather", "invalid", 2, "this page cannot import asyncio.tasks"),
        ("[x for x in iter(int, 1) if x]", "invalid", 2, "runs for ever"),
        ("pass\n    def f(n): return n and f(n - 1) + f(n - 1)\n    f(99)", "invalid", 3, "for ever"),
        (
            "while True:\n        with suppress(BaseException):\n            while True: pass",
            "invalid",
            2,
            "for ever",
        ),
        ("pass\n    client.put('seat', name)", "invalid", 3, "line 3: the call of put() lacks its `await`."),
        ("while True:\n        asyncio.sleep(1)", "invalid", 3, "sleep() lacks its `await`"),
        ("seat = client.get('seat')\n    return seat is None", "invalid", 2, "get() lacks its `await`"),
        ("return client.get('seat').value", "invalid", 2, "get() lacks its `await`"),
        ("seat: object = client.get('seat')", "invalid", 2, "get() lacks its `await`"),
        ("async def read(): return client.get('seat')\n    await read()", "invalid", 2, "get() lacks its"),
        ("if client.get('seat'): pass", "invalid", 2, "get() lacks its `await`"),
        ("own = client.lease(9)\n    await client.put('k', lease=own)", "invalid", 2, "lease() lacks its"),
        ("with suppress(Exception):\n        anext(client.watch('k'))", "invalid", 3, "anext() lacks its"),
    ],
    ids=lambda value: str(value)[:24],
)
def test_a_mistake_in_the_code_gets_a_message_with_its_line(body, verdict, line, text):
    found = verdict_on("etcd/2", f"async def book(client, name):\n    {body}")
    assert (found["verdict"], found["line"]) == (verdict, line)
    assert text in found["text"]


@pytest.mark.parametrize(
    "body",
    [
        "call = client.get('k')\n    await client.get('k')\n    await call",
        "calls = [client.get('k'), client.get('k')]\n    for call in calls: await call",
        "call = client.get('k')\n    await asyncio.wait_for(call, timeout=1)",
        "await (client.get('k') if name else client.delete('k'))",
        "def read(): return client.get('k')\n    await read()",
        "lease = client.lease(10)\n    async with lease: pass",
    ],
)
def test_a_call_that_is_awaited_later_lacks_no_await(body):
    assert verdict_on("etcd/2", f"async def book(client, name):\n    {body}")["verdict"] == "broken"


def test_a_program_that_computes_much_gets_fewer_schedules_and_the_same_ones_at_any_speed(monkeypatch):
    monkeypatch.setattr(search, "MAX_STEPS", 500)
    repaired = CHALLENGES["etcd/4"].programs.repaired
    busy = repaired.replace("    while True:", "    for _ in range(5000): pass\n    while True:")
    plain, first = (verdict_on("etcd/4", source)["text"] for source in (repaired, busy))
    assert "tried 5 schedules" in first and "tried 5 schedules" not in plain
    monkeypatch.setattr(time, "perf_counter", count(step=60).__next__)
    assert verdict_on("etcd/4", busy)["text"] == first


@pytest.mark.parametrize("source", ["", "def book(client, name): pass", "async def other(client): pass"])
def test_a_program_needs_the_function_that_is_called(source):
    assert "needs `async def book`, since Ann runs" in verdict_on("etcd/2", source)["text"]


def test_a_crash_ends_a_program_that_catches_everything_and_none_of_its_calls_arrives():
    source = """async def register(client, key, address):
    while True:
        try:
            await client.put(key, address)
        except BaseException:
            pass"""
    setup = CHALLENGES["leases/2"].programs.setup._replace(source=source)
    with closing(Run(setup, ["crash Web"])) as run:
        assert run.world.etcd.changes == []
        assert run.world.is_at_rest


def test_a_search_that_stops_early_says_so(monkeypatch):
    monkeypatch.setattr(search, "MAX_STEPS", 300)
    text = verdict_on("etcd/4", CHALLENGES["etcd/4"].programs.repaired)["text"]
    assert re.search(r"tried \d+ schedules.*and then stopped.*all with up to 1 surprise\b", text)


@pytest.mark.parametrize(("option", "is_stale"), [("", False), ("False", False), ("True", True)])
def test_a_verdict_says_that_it_has_tried_no_stale_reads(option, is_stale):
    read = f'get_prefix("pods/", serializable={option})' if option else 'get_prefix("pods/")'
    source = CHALLENGES["controllers/3"].programs.repaired.replace('get_prefix("pods/")', read)
    verdict = verdict_on("controllers/3", source)
    assert verdict["verdict"] == "holds"
    assert ("`serializable`" in verdict["text"]) == is_stale


def random_run(setup, seed):
    """Make random moves with any number of faults, and then ``run``. Return the world and its moves."""
    random, moves = Random(seed), []
    with World(setup) as world:
        while len(moves) < 30 and not world.harm and not world.failed:
            possible = [move for move, is_possible in world.moves().items() if is_possible and move != "run"]
            if not possible:
                break
            moves += random.choices(possible, [1 if move.startswith(FAULTS) else 3 for move in possible])
            world.play(moves[-1])
        world.play("run")
    return world, moves


@pytest.mark.parametrize("address", CHALLENGES)
def test_longer_schedules_than_the_search_tries_break_the_program_and_never_its_repair(address):
    programs = CHALLENGES[address].programs
    assert any(random_run(programs.setup, seed)[0].harm for seed in range(500))
    for seed in range(scaled(100)):
        world, moves = random_run(programs.setup._replace(source=programs.repaired), seed)
        assert (world.harm, world.failed) == ("", None), moves


@pytest.mark.parametrize(
    ("address", "source"),
    [pytest.param(one, source, id=name) for one, verdict, name, source in REPAIRS if verdict == "holds"],
)
@pytest.mark.slow
def test_random_schedules_agree_with_the_search(address, source):
    """They have none of its shortcuts, such as equal states and faults that end at once."""
    for seed in range(scaled(80)):
        world, moves = random_run(CHALLENGES[address].programs.setup._replace(source=source), seed)
        assert (world.harm, world.failed) == ("", None), moves


def test_the_recipe_for_a_registry_is_the_repaired_program_and_survives_lost_answers():
    (recipe,) = [code for code in examples("recipes.md") if "async def register" in code]
    (function,) = [node for node in ast.parse(recipe).body if getattr(node, "name", "") == "register"]
    programs = CHALLENGES["leases/2"].programs
    assert ast.unparse(function.body[1:]) == ast.unparse(ast.parse(programs.repaired).body[0].body)
    setup = programs.setup._replace(
        source=programs.repaired, allowed=(*programs.setup.allowed, "lose", "delay")
    )
    assert search.search(setup).moves is None
