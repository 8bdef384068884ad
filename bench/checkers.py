"""Speed of the linearizability checker.

    .venv/bin/python bench/checkers.py [--histories N] [--json]

Times are CPU time on one core. For the recorded histories in tests/lab/checkers/histories, checking and
reading are timed separately. Generated histories come in pairs, one valid and one with a stale read. Those
with revisions have 1,200 operations by 10 clients, like a simulated run of 30 seconds. Those without have
1,700 appends and gets by 50 clients, and need the full search.
"""

import argparse
import json
import random
import statistics
import sys
import time
from pathlib import Path
from typing import Any

from raftkv.lab.checkers import KvAppend, Model, MvccKv, Operation, Outcome, Validity, check, read_history
from raftkv.lab.checkers.linearizability.mvcc_kv import apply

ROOT = Path(__file__).parent.parent
HISTORIES = ROOT / "tests" / "lab" / "checkers" / "histories"
OPERATIONS = 1_200
CLIENTS = 10
KEYS = 6
Figures = dict[str, float]


def measure_recorded(directory: str) -> Figures:
    """Check every history in a directory; exit if a verdict is wrong."""
    reading = checking = 0.0
    count = files = steps = 0
    for known in json.loads((HISTORIES / directory / "verdicts.json").read_text(encoding="utf-8")):
        start = time.process_time()
        operations, model = read_history(HISTORIES / directory / known["file"], known["model"])
        read = time.process_time()
        verdict = check(operations, model)
        checking += time.process_time() - read
        reading += read - start
        count, files, steps = count + len(operations), files + 1, steps + verdict.steps
        if (verdict.validity is Validity.VALID) != known["linearizable"]:
            sys.exit(f"{known['file']}: {verdict.validity.value}")
    return {
        f"{directory}: files": files,
        f"{directory}: operations": count,
        f"{directory}: search steps": steps,
        f"{directory}: check, ms": checking * 1e3,
        f"{directory}: read, ms": reading * 1e3,
    }


class Store:
    """A sequential store that produces the results for generated histories."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.keys: dict[Any, Any] = {}
        self.revision = 1

    def do(self, request: tuple[Any, ...]) -> Any:
        if isinstance(self.model, MvccKv):
            changes, result = apply(self.keys.get, self.revision + 1, request)
            self.keys.update(changes)
            self.revision += bool(changes)
            return self.revision, result
        held = self.keys.get(request[1], "")
        if request[0] != "get":
            self.keys[request[1]] = held + request[2]
        return held if request[0] == "get" else None

    def generate(self, rng: random.Random, number: int) -> tuple[Any, ...]:
        """Generate a random request whose value is unique."""
        key, kind = f"k{rng.randrange(KEYS)}", rng.random()
        if kind < 0.45:
            return ("get", key)
        if not isinstance(self.model, MvccKv):
            return ("append", key, f"x {number} y")
        if kind < 0.75:
            return ("put", key, number)
        if kind < 0.85:
            return ("delete", key)
        held = self.keys.get(key)
        mod = held.mod_revision if held is not None and kind < 0.95 else 0
        return ("txn", ((key, mod),), (("put", key, number),), (("get", key),))


def generate_history(
    seed: int, model: Model, unknown: float, clients: int = CLIENTS, count: int = OPERATIONS
) -> list[Operation]:
    """Generate a linearizable history in which each client has one operation in flight at a time."""
    rng, store, history = random.Random(seed), Store(model), []
    calls = {client: rng.random() for client in range(clients)}
    moments = sorted((calls[client] + rng.random(), client) for client in calls)
    process = clients
    for number in range(count):
        moment, client = moments.pop(0)
        request, returned = store.generate(rng, number), moment + rng.random()
        lost = rng.random() < unknown
        output = None if lost and rng.random() < 0.5 else store.do(request)
        if lost:
            history.append(Operation(client, calls.pop(client), None, request, None, Outcome.UNKNOWN))
            client, process = process, process + 1
        else:
            history.append(Operation(client, calls[client], returned, request, output))
        calls[client] = returned
        moments.append((returned + rng.random(), client))
        moments.sort()
    return history


def with_stale_read(history: list[Operation], rng: random.Random) -> list[Operation]:
    """Make one read stale by giving it the result of a much earlier read of the same key."""
    reads = [
        place for place, one in enumerate(history) if one.input[0] == "get" and one.outcome is Outcome.OK
    ]
    late = rng.choice(reads[len(reads) // 2 :])
    early = next(place for place in reads if history[place].input == history[late].input)
    changed = history[late]._replace(output=history[early].output)
    return [changed if place == late else one for place, one in enumerate(history)]


def measure_generated(name: str, histories: list[list[Operation]], model: Model) -> Figures:
    seconds, verdicts = [], []
    for history in histories:
        start = time.process_time()
        verdicts.append(check(history, model).validity)
        seconds.append(time.process_time() - start)
    operations = sum(map(len, histories))
    return {
        f"{name}: operations/s": operations / sum(seconds),
        f"{name}: median, ms": statistics.median(seconds) * 1e3,
        f"{name}: longest, ms": max(seconds) * 1e3,
        f"{name}: not decided": verdicts.count(Validity.UNKNOWN),
    }


def measure(count: int) -> Figures:
    figures = measure_recorded("porcupine") | measure_recorded("synthetic")
    for unknown in (0.0, 0.02, 0.1):
        right = [generate_history(seed, MvccKv(), unknown) for seed in range(count)]
        wrong = [with_stale_read(history, random.Random(seed)) for seed, history in enumerate(right)]
        figures |= measure_generated(f"mvcc-kv, {unknown:.0%} unanswered, right", right, MvccKv())
        figures |= measure_generated(f"mvcc-kv, {unknown:.0%} unanswered, wrong", wrong, MvccKv())
    appends = [generate_history(seed, KvAppend(), 0.0, clients=50, count=1_700) for seed in range(count)]
    figures |= measure_generated("kv-append, 50 clients, right", appends, KvAppend())
    broken = [with_stale_read(history, random.Random(seed)) for seed, history in enumerate(appends)]
    return figures | measure_generated("kv-append, 50 clients, wrong", broken, KvAppend())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument(
        "--histories", type=int, default=30, help="generated histories of each kind (default %(default)s)"
    )
    parser.add_argument("--json", action="store_true", help="print the figures as one JSON object")
    options = parser.parse_args()
    figures = measure(options.histories)
    if options.json:
        print(json.dumps(figures, indent=1))
    else:
        print("\n".join(f"{name:50} {value:12,.1f}" for name, value in figures.items()))


if __name__ == "__main__":
    main()
