"""CPU time and peak memory of `raftkv history check` for N and for 10 N operations of every model.

    .venv/bin/python bench/history_scaling.py [--operations N] [--runs N] [CASE ...]

Each check runs in its own process. The CPU time is the one the command reports, which includes reading the
file but not Python's start; of several runs the fastest counts. Ten clients work concurrently, and 2 % of
their operations are indeterminate. The exit code is 1 if a case takes more than 15 times as long for 10 times
the operations, or if a register takes more than 300 MB.
"""

import argparse
import json
import os
import random
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from raftkv.lab import checkers
from raftkv.lab.checkers import Change, Operation, Outcome, write_history, write_records
from raftkv.lab.checkers.linearizability.mvcc_kv import apply

CLIENTS = 10
INDETERMINATE = 0.02
SET_READS = 20
"""Reads in a set history. Each returns the whole set, so more reads would make the file itself quadratic."""
LISTS, LENGTH = 10, 64
"""The lists that transactions work on at a time, and the length at which a list is retired."""
MAX_RATIO = 15
MAX_REGISTER_MB = 300

Lists = dict[int, tuple[int, ...]]
Request = tuple[Any, ...]
Step = Callable[[random.Random, int, Any], tuple[Request, Any, Any]]
"""Takes the number of an operation and the state. Returns the request, its result and the next state."""


def concurrent(count: int, state: Any, step: Step) -> list[Operation]:
    """Return a linearizable history. Half of the indeterminate operations take effect."""
    rng, history = random.Random(1), []
    processes = list(range(CLIENTS))
    for number in range(count):
        request, output, after = step(rng, number, state)
        call, returned = (number + sign * rng.random() * CLIENTS / 2 for sign in (-1, 1))
        process, fate = processes[number % CLIENTS], rng.random()
        if fate < INDETERMINATE:
            history.append(Operation(process, call, None, request, None, Outcome.UNKNOWN))
            processes[number % CLIENTS] += CLIENTS
        else:
            history.append(Operation(process, call, returned, request, output))
        state = state if fate < INDETERMINATE / 2 else after
    return history


def register(count: int, *, values: int | None = None, stale: bool = False) -> Iterable[str]:
    def step(rng: random.Random, number: int, held: Any) -> tuple[Request, Any, Any]:
        kind, new = rng.random(), number if values is None else rng.randrange(values)
        if kind < 0.4:
            return ("read", None), held, held
        if kind < 0.7:
            return ("write", None, new), None, new
        old = held if kind < 0.85 else rng.randrange(values or number + 1)
        return ("cas", None, old, new), old == held, new if old == held else held

    history = concurrent(count, None, step)
    if stale:
        history.append(Operation(-1, 2 * count, 2 * count + 1, ("read", None), None))
    return write_history(history, checkers.CasRegister())


def register_in_edn(count: int) -> Iterable[str]:
    """Write the first case in the notation of Jepsen's history.edn."""
    for line in register(count):
        yield re.sub(r'"(\w+)":', r":\1 ", line).replace("null", "nil")


def strings(count: int) -> Iterable[str]:
    def step(rng: random.Random, number: int, held: str) -> tuple[Request, Any, Any]:
        kind, value = rng.random(), f"<{number}>"
        if kind < 0.45:
            return ("get", "k"), held, held
        if kind < 0.5:
            return ("put", "k", value), None, value
        return ("append", "k", value), None, held + value

    return write_history(concurrent(count, "", step), checkers.KvAppend())


def store(count: int) -> Iterable[str]:
    def step(rng: random.Random, number: int, held: Any) -> tuple[Request, Any, Any]:
        (keys, revision), key = held, f"k{rng.randrange(6)}"
        modified = keys[key].mod_revision if keys.get(key) and rng.random() < 0.7 else 0
        txn = "txn", ((key, modified),), (("put", key, number),), (("get", key),)
        (request,) = rng.choices([("get", key), ("put", key, number), ("delete", key), txn], (9, 6, 2, 3))
        changes, result = apply(keys.get, revision + 1, request)
        revision += bool(changes)
        return request, (revision, result), (keys | dict(changes), revision)

    return write_history(concurrent(count, ({}, 1), step), checkers.MvccKv())


class ListStore:
    """A transactional store of lists. A list that reaches ``LENGTH`` is retired for a new one."""

    def __init__(self, rng: random.Random) -> None:
        self.lists: Lists = {}
        self._rng = rng
        self._keys = list(range(LISTS))

    def generate(self, element: int) -> tuple[Any, ...]:
        """Generate the steps of a transaction; its elements count up from ``element``."""
        steps = []
        for number in range(self._rng.randint(1, 4)):
            place = self._rng.randrange(LISTS)
            key = self._keys[place]
            if self._rng.random() < 0.5:
                steps.append(("append", key, element + number))
                if len(self.lists.get(key, ())) >= LENGTH:
                    self._keys[place] = max(self._keys) + 1
            else:
                steps.append(("r", key, None))
        return tuple(steps)

    def do(self, steps: tuple[Any, ...], view: Lists) -> tuple[Any, ...] | None:
        """Run a transaction on the snapshot ``view``; return None on a write conflict."""
        if any(name == "append" and view.get(key) != self.lists.get(key) for name, key, _ in steps):
            return None
        results, view = [], dict(view)
        for name, key, element in steps:
            if name == "append":
                view[key] = self.lists[key] = (*view.get(key, ()), element)
            results.append((name, key, element if name == "append" else view.get(key, ())))
        return tuple(results)


def make_transactions(count: int, *, snapshots: bool) -> list[Operation]:
    """Generate a history. With ``snapshots``, each transaction reads the state as of its start."""
    rng = random.Random(count)
    store, moments, process = ListStore(rng), [], CLIENTS
    free = dict.fromkeys(range(CLIENTS), 0.0)
    for number in range(count):
        client = min(free, key=lambda one: free[one])
        call = free.pop(client) + 0.01 + rng.random() * 0.2
        start = call + rng.random() * 0.2
        commit = start + rng.random() * 0.4
        returned = commit + rng.random() * 0.2
        lost = rng.random() < INDETERMINATE
        moments += [(start, number, False, (client, call, returned, lost)), (commit, number, True, ())]
        client, process = (process, process + 1) if lost else (client, process)
        free[client] = returned
    history: list[Operation] = []
    begun: dict[int, Any] = {}
    for _, number, commits, drawn in sorted(moments):
        if not commits:
            begun[number] = (store.generate(10 * number), dict(store.lists), drawn)
            continue
        steps, view, (client, call, returned, lost) = begun.pop(number)
        results = store.do(steps, view if snapshots else store.lists)
        known = Outcome.FAIL if results is None else Outcome.OK
        outcome = Outcome.UNKNOWN if lost else known
        answer = results if outcome is Outcome.OK else None
        history.append(Operation(client, call, None if lost else returned, ("txn", steps), answer, outcome))
    return history


def with_stale_read(history: list[Operation]) -> list[Operation]:
    """Drop the last two elements from one read in the last quarter of the history."""
    for place in range(len(history) * 3 // 4, len(history)):
        results: Any = history[place].output or ()
        for number, (name, key, elements) in enumerate(results):
            if name == "r" and len(elements) > 2 and len(results) == 1:
                stale = (*results[:number], (name, key, elements[:-2]))
                return [*history[:place], history[place]._replace(output=stale), *history[place + 1 :]]
    sys.exit("no transaction reads one list and nothing else")


def transactions(count: int, *, stale: bool = False) -> Iterable[str]:
    history = make_transactions(count, snapshots=False)
    return write_records(with_stale_read(history) if stale else history, "list-append")


def register_transactions(count: int, *, snapshots: bool) -> Iterable[str]:
    def steps(old: Any) -> Any:
        return tuple(
            ("w", key, value) if name == "append" else (name, key, value[-1] if value else None)
            for name, key, value in old
        )

    history = [
        one._replace(input=("txn", steps(one.input[1])), output=one.output and steps(one.output))
        for one in make_transactions(count, snapshots=snapshots)
    ]
    level = "strong-snapshot-isolation" if snapshots else "strict-serializable"
    return write_records(history, "rw-register", consistency=level)


def snapshot_transactions(count: int) -> Iterable[str]:
    history = make_transactions(count, snapshots=True)
    return write_records(history, "list-append", consistency="strong-snapshot-isolation")


def bank(count: int) -> Iterable[str]:
    def step(rng: random.Random, _number: int, held: dict[str, int]) -> tuple[Request, Any, Any]:
        source, target = rng.sample(sorted(held), 2)
        if rng.random() < 0.5 or not held[source]:
            return ("read",), tuple(held.items()), held
        return (
            ("transfer", source, target, 1),
            None,
            held | {source: held[source] - 1, target: held[target] + 1},
        )

    return write_records(concurrent(count, dict.fromkeys("abcde", 20), step), "bank")


def elements(count: int, *, wiped: bool = False) -> Iterable[str]:
    def step(_rng: random.Random, number: int, held: Any) -> tuple[Request, Any, Any]:
        if wiped and number % 2:
            return ("read",), (), held
        if (number + 1) % (count // SET_READS):
            return ("add", number), None, (number, held)
        found, rest = [], held
        while rest is not None:
            element, rest = rest
            found.append(element)
        return ("read",), tuple(found), held

    return write_records(concurrent(count, None, step), "set")


def counter(count: int) -> Iterable[str]:
    def step(rng: random.Random, _number: int, held: int) -> tuple[Request, Any, Any]:
        return (("read",), held, held) if rng.random() < 0.5 else (("add", 1), None, held + 1)

    return write_records(concurrent(count, 0, step), "counter")


def sequential(requests: Iterable[tuple[Request, Any]]) -> list[Operation]:
    return [Operation(0, at, at + 0.5, request, output) for at, (request, output) in enumerate(requests)]


def watches(count: int) -> Iterable[str]:
    """Write one watch for each ten changes, which it receives one by one."""
    changes = [Change(at + 2, b"k%d" % (at // 10), b"v", at // 10 * 10 + 2) for at in range(count)]
    streams = []
    for first in range(0, count, 10):
        events = [
            checkers.WatchEvent(one.revision, one.key, one.value, one.revision == one.create_revision)
            for one in changes[first : first + 10]
        ]
        replies = [checkers.WatchReply(one.revision, (one,)) for one in events]
        streams.append(checkers.WatchStream(first, events[0].key, replies=replies, prev_kv=False, final=True))
    return checkers.write_watches(checkers.WatchRun(streams, changes))


def leases(count: int) -> Iterable[str]:
    """Each lease gets a key that outlives the run, and one shared key that the client deletes again."""
    changes: list[Change] = []

    def requests() -> Iterator[tuple[Request, Any]]:
        for lease in range(1, count // 5 + 1):
            revision, key = len(changes) + 1, b"k%d" % lease
            yield ("grant", lease, count), (revision, count)
            yield ("keepalive", lease), (revision, count)
            for at, name in enumerate((key, b"shared"), revision + 1):
                changes.append(Change(at, name, b"v", at, 1, lease))
                yield ("put", name, b"v", lease), (at,)
            changes.append(Change(revision + 3, b"shared", None))
            yield ("delete", b"shared"), (revision + 3, 1)

    return checkers.write_leases(checkers.LeaseRun(sequential(requests()), changes, quiet_from=0))


def locks(count: int) -> Iterable[str]:
    changes: list[Change] = []

    def requests() -> Iterator[tuple[Request, Any]]:
        for token in range(2, count, 3):
            key, value = b"l/%d" % token, b"%d" % token
            changes.extend([Change(token, key, b"", token), Change(token + 1, b"r", value, 3)])
            changes.append(Change(token + 2, key, None))
            yield ("acquire", b"l"), (token, key, token)
            yield ("update", b"l", token, b"r", token - 2, value), (token + 1, True)
            yield ("release", b"l", token), (token + 2,)

    return checkers.write_locks(checkers.LockRun(sequential(requests()), fenced=True, changes=changes))


def elections(count: int) -> Iterable[str]:
    """One leader that keeps proclaiming."""
    changes = [Change(at, b"e/1", b"%d" % at, 2) for at in range(2, count // 2 + 2)]
    requests: list[tuple[Request, Any]] = [(("campaign", b"e", b"2"), (b"e/1", 2))]
    for one in changes[1:]:
        requests.append((("proclaim", b"e", 2, one.value), (one.revision, True)))
        requests.append((("leader", b"e"), (one.revision, (one.key, 2, one.revision, one.value))))
    return checkers.write_elections(checkers.ElectionRun(sequential(requests), changes))


CASES: dict[str, tuple[Callable[[int], Iterable[str]], str]] = {
    "register-unique-values": (register, "valid"),
    "register-edn": (register_in_edn, "valid"),
    "register-5-values": (partial(register, values=5), "valid"),
    "register-wiped": (partial(register, stale=True), "invalid"),
    "kv-append": (strings, "valid"),
    "mvcc-kv": (store, "valid"),
    "list-append": (transactions, "valid"),
    "list-append-stale": (partial(transactions, stale=True), "invalid"),
    "list-append-snapshots": (snapshot_transactions, "valid"),
    "rw-register": (partial(register_transactions, snapshots=False), "valid"),
    "rw-register-snapshots": (partial(register_transactions, snapshots=True), "valid"),
    "bank": (bank, "valid"),
    "set": (elements, "valid"),
    "set-wiped": (partial(elements, wiped=True), "invalid"),
    "counter": (counter, "valid"),
    "watch": (watches, "valid"),
    "lease": (leases, "valid"),
    "lock": (locks, "valid"),
    "election": (elections, "valid"),
}
"""Name -> the generator of the file's lines, and the right verdict."""


def measure(file: Path, verdict: str) -> tuple[float, float]:
    """Return the CPU seconds and the peak resident megabytes of one check."""
    command = [sys.executable, "-m", "raftkv", "history", "check", "--json", str(file)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        report = json.loads(process.stdout.read())
        usage = os.wait4(process.pid, 0)[2]
    if report.get("verdict") != verdict:
        sys.exit(f"{file.name}: expected {verdict}, got {str(report)[:300]}")
    return report["seconds"], usage.ru_maxrss * (1 if sys.platform == "darwin" else 1024) / 1e6


def write_case(name: str, count: int, file: Path) -> None:
    with file.open("w", encoding="utf-8") as out:
        out.writelines(f"{line}\n" for line in CASES[name][0](count))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--operations", type=int, default=10_000, help="N, default %(default)s")
    parser.add_argument("--runs", type=int, default=3, help="default %(default)s")
    parser.add_argument("cases", nargs="*", metavar="CASE", help=", ".join(CASES))
    options = parser.parse_args()
    print(f"{'case':24}{'N, s':>8}{'10 N, s':>9}{'ratio':>7}{'10 N, MB':>10}")
    missed = False
    # A child's peak memory starts at its parent's, so the histories are generated in another process.
    with tempfile.TemporaryDirectory() as directory, ProcessPoolExecutor(1) as generator:
        for name in options.cases or CASES:
            file, results = Path(directory, name), []
            for count in (options.operations, 10 * options.operations):
                generator.submit(write_case, name, count, file).result()
                results.append(min(measure(file, CASES[name][1]) for _ in range(options.runs)))
            (small, _), (large, megabytes) = results
            print(f"{name:24}{small:8.2f}{large:9.2f}{large / small:7.1f}{megabytes:10.0f}", flush=True)
            missed |= large > MAX_RATIO * small or (
                name.startswith("register") and megabytes > MAX_REGISTER_MB
            )
    sys.exit(int(missed))


if __name__ == "__main__":
    main()
