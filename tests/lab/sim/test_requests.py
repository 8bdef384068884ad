"""The requests of scripts: what the manual lists, what is refused, and that all the rest passes."""

import re
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from raftkv.errors import ConfigError
from raftkv.lab.sim.api.generate import API_WORKLOADS
from raftkv.lab.sim.requests import FORMS, check_request, foreign_keys, ignored_words
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import FORMAT, Operation, parse_scenario
from raftkv.lab.sim.search.generate import PROFILES, generate_scenario
from raftkv.lab.sim.search.tiers import lightened
from raftkv.lab.workloads import NAMES
from raftkv.lab.workloads.mixed import MixedWorkload

pytestmark = pytest.mark.slow

MANUAL = Path(__file__).parents[3] / "docs/lab/simulator-scripts.md"

SAMPLES = {
    "K": ["x", "k1", "alive", "probe", "\u00fc", "x/y"],
    "RANGE": ["x", "x*", "k*", "alive", "a*b"],
    "V": ["a", "a", "b", "0", "v*30"],
    "TTL": ["-1", "0", "1", "2", "3", "10", "45"],
    "SECONDS": ["0", "0.1", "500ms", "2", "5", "100"],
    "ACCOUNT": ["b1", "b2", "b6"],
}


def typed_request(workload, random, numbers, prefix=""):
    """Return a request as a person might write it, with keys and values that no campaign generates."""
    if workload == "mixed":
        part = random.choice(MixedWorkload.parts)
        return (part, *typed_request(part, random, numbers, "k" if part == "kv" else f"my-{part}-"))

    def argument(found):
        if found[0] not in ("N", "ID"):
            return (prefix if found[0] in ("K", "RANGE") else "") + random.choice(SAMPLES[found[0]])
        if workload == "lease" and verb != "grant":
            return str(random.choice(numbers))
        numbers.append(len(numbers))
        return str(numbers[-1])

    verb, *words = random.choice(FORMS[workload]).split()
    if words and "..." in words[-1]:
        words[-1:] = [words[-1].strip("[.]")] * random.randint(1, 3)
    return (verb, *(re.sub("[A-Z]+", argument, random.choice(word.split("|"))) for word in words))


def typed_scenario(workload, seed):
    """Return the faults of a generated run, with such requests."""
    random, numbers, operations = Random(seed), [0], []
    scenario = generate_scenario(seed, lightened(PROFILES["default"]))
    for _ in range(60):
        words = typed_request(workload, random, numbers)
        try:
            check_request(workload, words)
        except ConfigError as error:
            assert "other than its source" in str(error)
            continue
        at = round(random.uniform(0, scenario.heal.at + 3), 2)
        operations.append(Operation(at, f"c{random.randint(1, 4)}", f"n{random.randint(1, 3)}", words))
    options = scenario.options | {"quota-bytes": "0"}  # most workloads never free any space
    return replace(scenario, workload=workload, operations=tuple(sorted(operations)), options=options)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 20))])
@pytest.mark.parametrize("workload", [name for name in (*FORMS, "mixed") if name != "unfenced"])
def test_a_correct_cluster_passes_any_accepted_requests(workload, seed):
    result = run_scenario(typed_scenario(workload, seed))
    assert result.passed, f"{result.check}: {result.detail}"
    assert result.completed


@pytest.mark.parametrize(
    ("workload", "requests"),
    [("lease", "grant 1 20; put x a 1; get x"), ("api", "grant ID=1 TTL=20; put key=x lease=1; range key=x")],
)
def test_a_fast_clock_may_shorten_a_long_lease_in_proportion(workload, requests):
    lines = [f"at {at} c1 via n1 {one}" for at, one in zip((3, 4, 17), requests.split(";"), strict=True)]
    lines += [f"workload {workload}", "nodes 1", "at 0.5 drift n1 1.5", "heal at 18 with n1"]
    result = run_scenario(parse_scenario("\n".join([FORMAT, *lines])))
    assert result.passed, result.detail


def test_the_unit_of_a_rest_may_follow_a_space():
    assert check_request("lease", ("rest", "500", "ms")) == ("rest", "500ms")
    assert check_request("lease", ("rest", "5", "please")) == ("rest", "5", "please")


def test_a_rest_in_a_script_does_not_count_as_the_end_of_the_faults():
    lines = ["at 1 c1 via n1 rest 0", "at 2 c1 via n1 grant 1 4", "at 3 restart n1 all for 15"]
    lines += ["at 19.5 c1 via n1 ttl 1", "workload lease", "nodes 1", "heal at 20 with n1"]
    result = run_scenario(parse_scenario("\n".join([FORMAT, *lines])))
    assert result.passed, result.detail


@pytest.mark.parametrize("workload", [*NAMES, *API_WORKLOADS])
def test_generated_requests_are_accepted(workload):
    """Otherwise a script from ``sim shrink`` could not be replayed."""
    for seed in range(3):
        scenario = generate_scenario(seed, lightened(PROFILES.get(workload, PROFILES["default"])))
        assert scenario.workload == workload
        for operation in scenario.operations:
            check_request(workload, operation.words)
        assert not [*foreign_keys(scenario), *ignored_words(scenario)]


@pytest.mark.parametrize(
    ("workload", "text", "error"),
    [
        ("kv", "put k1 a*99999999999", "WORD*SIZE to pad it to at most"),
        ("kv", "put k1 v1*many", "WORD*SIZE"),
        ("kv", "move k1 k1 a", "other than its source"),
        ("kv", "scan", "as 'scan K...'"),
        ("rw-register", "txn r:x a:x:1", "as 'txn r:K|w:K:N...'"),
        ("watch", "watch w* soon 1", "RANGE now|first|past|future|resume SECONDS"),
        ("watch", "watch * now 1", "RANGE is a key, or a prefix"),
        ("lease", "grant 1 3601", "TTL is whole seconds up to 3600"),
        ("lease", f"grant {2**63} 2", "ID is a lease's number"),
        ("lock", "update a nan", "SECONDS is a duration"),
        ("append", "txn a:user:1:5", "K is a key without ':'"),
        ("mixed", "chess e4", "write one of kv, watch"),
        ("mixed", "bank", "and then its request"),
        ("api", "put kee=a as=root", "PutRequest has no field 'kee'"),
        ("sessions", "lock 2 1 forget", "release|abandon|lapse"),
    ],
)
def test_invalid_request_is_explained(workload, text, error):
    with pytest.raises(ConfigError, match=re.escape(error)):
        check_request(workload, tuple(text.split()))


@pytest.mark.parametrize(
    ("workload", "typed", "meant"),
    [
        ("watch", "watch W* NOW 1 Prev", "watch W* now 1 prev"),
        ("mixed", "kv PUT kA B", "kv put kA B"),
        ("sessions", "lock 2 inf RELEASE", "lock 2 inf release"),
        ("kv", "put * A", "put * A"),
        ("lease", "grant -1 60", "grant -1 60"),
    ],
)
def test_only_keys_and_values_keep_their_case(workload, typed, meant):
    assert check_request(workload, tuple(typed.split())) == tuple(meant.split())


def test_the_requests_in_the_manual_exist():
    manual = MANUAL.read_text(encoding="utf-8")
    table = manual.partition("| workload | request | meaning |")[2].partition("| `mixed`")[0]
    rows = re.findall(r"^\| (?:`([\w-]+)`[^|]*)?\| (`[^|]+)", table, re.M)
    assert rows
    workload = ""
    for name, requests in rows:
        workload = name or workload
        assert set(re.findall(r"`([a-z-]+)", requests)) <= {form.split()[0] for form in FORMS[workload]}
