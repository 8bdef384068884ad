"""Speed of the checkers on histories the size of an hour under load.

    .venv/bin/python bench/long_histories.py [--transactions N] [--operations N] [--json]

Times are CPU time on one core, for checking and for parsing. In the list-append histories, 10 clients work on
10 lists at a time, each growing to 64 elements, and 2 % of transactions are indeterminate. There are three: a
serializable one, one with snapshot isolation (no lost updates, but write skew), and the first with one stale
read. The MVCC history is that of bench/checkers.py, also 2 % indeterminate. The goals are 10,000 transactions
in 2 s and 100,000 operations in 5 s.
"""

import argparse
import json
import random
import sys
import time
from collections.abc import Callable
from typing import Any

from checkers import generate_history

from raftkv.lab.checkers import (
    MvccKv,
    Operation,
    Outcome,
    Validity,
    Verdict,
    check,
    check_list_append,
    parse_history,
    parse_records,
    write_history,
    write_records,
)

CLIENTS = 10
LISTS = 10
LENGTH = 64
UNKNOWN = 0.02
Lists = dict[int, tuple[int, ...]]
Figures = dict[str, float]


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
        lost = rng.random() < UNKNOWN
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


def measure(name: str, judge: Callable[[], Verdict], wanted: Validity) -> Figures:
    start = time.process_time()
    verdict = judge()
    seconds = time.process_time() - start
    if verdict.validity is not wanted:
        sys.exit(f"{name}: {verdict.validity.value} {verdict.reason}")
    return {f"{name}: check, s": seconds}


def measure_reading(name: str, lines: list[str], read: Callable[[str], Any]) -> Figures:
    text = "\n".join(lines)
    start = time.process_time()
    read(text)
    return {f"{name}: read, s": time.process_time() - start, f"{name}: file, MB": len(text) / 1e6}


def measure_all(transactions: int, operations: int) -> Figures:
    right = make_transactions(transactions, snapshots=False)
    skewed = make_transactions(transactions, snapshots=True)
    name = f"{transactions:,} list-append transactions"
    figures = measure(f"{name}, right", lambda: check_list_append(right), Validity.VALID)
    figures |= measure(f"{name}, write skew", lambda: check_list_append(skewed), Validity.INVALID)
    stale = with_stale_read(right)
    figures |= measure(f"{name}, a stale read", lambda: check_list_append(stale), Validity.INVALID)
    lines = list(write_records(right, "list-append"))
    figures |= measure_reading(name, lines, lambda text: parse_records(text, "list-append"))
    store = generate_history(1, MvccKv(), UNKNOWN, clients=CLIENTS, count=operations)
    name = f"{operations:,} operations with revisions"
    figures |= measure(name, lambda: check(store, MvccKv()), Validity.VALID)
    lines = list(write_history(store, MvccKv()))
    return figures | measure_reading(name, lines, lambda text: parse_history(text, "mvcc-kv"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--transactions", type=int, default=10_000, help="default %(default)s")
    parser.add_argument("--operations", type=int, default=100_000, help="default %(default)s")
    parser.add_argument("--json", action="store_true", help="print the figures as one JSON object")
    options = parser.parse_args()
    figures = measure_all(options.transactions, options.operations)
    if options.json:
        print(json.dumps(figures, indent=1))
    else:
        print("\n".join(f"{name:60} {value:9,.2f}" for name, value in figures.items()))


if __name__ == "__main__":
    main()
