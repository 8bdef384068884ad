"""Prints which tests catch which mutant of the core: ``python -m tests.tools.matrix [NAME ...]``.

Each mutant of ``tests.raft.mutants`` runs against the claims (the property tests in ``test_paper*.py``), the
scripted scenarios and random schedules. The claim that docs/reports/claims.md names for it is listed first.
Mutants outside the core follow, each with the test that catches it. The exit status is 1 if one survives.

``--claims`` inverts the table: for each claim, it lists the mutants and the faulty overrides of
``tests.raft.overrides`` that fail it, most specific first. One that fails more than a third of all claims
(such as a core that never elects a leader) is not counted. The exit status is 1 if some claim never fails.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from time import perf_counter

from raftkv.lab.rafttest.cluster import CoreMaker
from raftkv.lab.rafttest.schedules import Schedule, play, random_choices
from raftkv.lab.rafttest.script import perform
from tests.raft.claims import ALSO_FOUND_BY, ELSEWHERE, FOUND_BY, claims
from tests.raft.mutants import CATALOGUE, FURTHER
from tests.raft.overrides import OVERRIDES

RAFT_TESTS = Path(__file__).parents[1] / "raft"
SEEDS = 100
PROCESSES = 2
TIMEOUT = 60
"""Seconds for running all claims on one override. Exceeding it is a bug in the tests and raises an error."""
NAMES = {**CATALOGUE, **FURTHER, **OVERRIDES}
FAILED = re.compile(r"^FAILED \S+?::(\w+)", re.M)


def failing_claims(name: str) -> list[str]:
    """Return the claims of the thesis that fail on a mutant or override."""
    file = "overrides.py" if name in OVERRIDES else "mutants.py"
    options = ["-q", "--tb=no", "-rf", "-p", "no:cacheprovider", f"--core={RAFT_TESTS / file}:{name}"]
    files = map(str, sorted(RAFT_TESTS.glob("test_paper*.py")))
    command = [sys.executable, "-m", "pytest", *files, *options]
    root = RAFT_TESTS.parent.parent
    run = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False, timeout=TIMEOUT)
    assert run.returncode in (0, 1), run.stdout + run.stderr
    return list(dict.fromkeys(FAILED.findall(run.stdout)))


def failing_stories(core: CoreMaker) -> Iterator[str]:
    """Yield the scripted scenarios whose output differs, or that violate an invariant, with this core."""
    for path in sorted((RAFT_TESTS / "scenarios").glob("*.txt")):
        text = path.read_text(encoding="utf-8")
        try:
            if perform(text, core) != text:
                yield path.stem
        except (AssertionError, IndexError):  # a violation, or an expected message is missing
            yield path.stem


def failing_schedule(core: CoreMaker, seeds: range = range(SEEDS)) -> str | None:
    """Describe the first random schedule that fails with this core, or return None."""
    for seed in seeds:
        size, lease_reads = 1 + seed % 5, seed % 4 == 3
        schedule = Schedule(size, slow_disks=seed % 3 > 0, seed=seed, make=core, lease_reads=lease_reads)
        try:
            play(schedule, random_choices(Random(seed), 300))
        except AssertionError as error:
            return f"schedule {seed}: {error}"
    return None


def found_by(name: str) -> list[str]:
    """Return the tests that catch a mutant, claims first."""
    core = {**CATALOGUE, **FURTHER}[name]
    schedule = failing_schedule(core)
    named = FOUND_BY.get(name)
    paper = sorted(failing_claims(name), key=lambda claim: claim != named)
    return [*paper, *failing_stories(core), *([schedule] if schedule else [])]


def failed_by(names: list[str]) -> dict[str, list[str]]:
    """Return the mutants that fail each claim, most specific first, without those that fail too many."""
    with ThreadPoolExecutor(PROCESSES) as pool:
        fails = dict(zip(names, pool.map(failing_claims, names), strict=True))
    hits: dict[str, list[str]] = {claim.name: [] for claim in claims()}
    for name in sorted(names, key=lambda name: len(fails[name])):
        for claim in fails[name] if 3 * len(fails[name]) <= len(hits) else []:
            hits[claim].append(name)
    return hits


def main_claims() -> int:
    """Print the mutants that fail each claim; return 1 if some claim never fails."""
    begin = perf_counter()
    hits = failed_by([*NAMES])
    for claim, names in hits.items():
        sys.stdout.write(f"{claim}\n    {len(names):3} {', '.join(names[:6]) or 'NONE'}\n")
    never = sum(not names for names in hits.values())
    idle = sorted(set(NAMES).difference(*hits.values()))
    sys.stdout.write(
        f"{len(hits)} claims, {len(NAMES)} overrides ({len(idle)} that fail no claim, or too many:"
        f" {', '.join(idle)}), never hit: {never}, {perf_counter() - begin:.0f} s\n"
    )
    return 1 if never else 0


def main(names: list[str]) -> int:
    """Print the table; return 1 if a mutant survives."""
    if names == ["--claims"]:
        return main_claims()
    survivors = 0
    for name in names or [*CATALOGUE, *FURTHER]:
        tests = found_by(name)
        survivors += not tests
        doc = {**CATALOGUE, **FURTHER}[name].__doc__
        lines = [f"{name:20} {doc}", f"{'':20} found by {len(tests)}: {tests[0] if tests else 'NONE'}"]
        also = [ALSO_FOUND_BY[name]] if name in ALSO_FOUND_BY else []
        lines += [f"{'':20} {'':10} {test}" for test in [*tests[1:3], *also]]
        sys.stdout.write("\n".join(lines) + "\n")
    for name, what, where in [] if names else ELSEWHERE:
        sys.stdout.write(f"{name:20} {what}\n{'':20} outside the core: {where}\n")
    sys.stdout.write(f"survivors: {survivors}\n")
    return 1 if survivors else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
