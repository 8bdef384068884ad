"""Isolation levels on lists and registers, against a search over all executions of small histories."""

import json
import random
from collections import Counter
from itertools import combinations, permutations

import pytest

from raftkv.cli.main import main
from raftkv.lab.checkers import HistoryError, Operation, Outcome, check_list_append, check_rw_register
from raftkv.lab.checkers.elle.check import find_anomalies
from raftkv.lab.checkers.elle.levels import LEVELS, STRICT, describe_levels, level_named, ruled_out
from raftkv.lab.checkers.formats.records import write_records
from tests.examples import scaled
from tests.lab.checkers.lists import txns

KEYS = "xy"


def as_registers(history):
    """Turn appends into writes, and reads into those of the last element."""

    def steps(old):
        return tuple(
            ("w", key, value) if name == "append" else (name, key, value[-1] if value else None)
            for name, key, value in old
        )

    return [
        one._replace(input=("txn", steps(one.input[1])), output=one.output and steps(one.output))
        for one in history
    ]


def written(operations, key):
    return tuple(v for one in operations for name, on, v in one.input[1] if name != "r" and on == key)


def generate(rng, *, most_steps, final_read):
    """Return a history whose reads see whole transactions, often stale ones, in any order of the writes."""
    history, free = [], {}
    for number in range(rng.randint(2, 4)):
        process = rng.randrange(3)
        call = free.get(process, 0) + rng.randrange(1, 4)
        free[process] = call + rng.randrange(6)
        names = rng.choices(["append", "r"], k=rng.randint(1, most_steps))
        steps = tuple(
            (name, rng.choice(KEYS), None if name == "r" else 10 * number + at + 1)
            for at, name in enumerate(names)
        )
        outcome = rng.choices(list(Outcome), [12, 1, 2])[0]
        history.append(Operation(process, call, free[process], ("txn", steps), None, outcome))
    if final_read:
        history.append(Operation(9, 50, 51, ("txn", tuple(("r", key, None) for key in KEYS))))
    applied = [
        one
        for one in history[: -1 if final_read else None]
        if one.outcome is Outcome.OK or rng.random() < 0.4
    ]
    common = sorted(applied, key=lambda one: one.call + rng.gauss(0, 3))
    orders = {key: common if rng.random() < 0.9 else rng.sample(common, len(common)) for key in KEYS}
    return [answered(rng, one, orders) if one.outcome is Outcome.OK else one for one in history]


def answered(rng, operation, orders):
    lag, own, output = rng.choice([0, 0, 1, 2]), dict.fromkeys(KEYS, ()), []
    for name, key, element in operation.input[1]:
        order = orders[key]
        if name == "append":
            own[key] += (element,)
            output.append((name, key, element))
            continue
        if operation not in order:
            seen = order
        elif own[key]:
            seen = order[: order.index(operation)]
        elif rng.random() < 0.15:
            seen = [one for one in order[: rng.randint(0, len(order))] if one is not operation]
        else:
            seen = order[: max(0, order.index(operation) - lag)]
        output.append((name, key, written(seen, key) + own[key]))
    return operation._replace(output=tuple(output))


def fits(operation, before, states, registers):
    """Return whether each read sees one of these states of its key, or its own writes on ``before``."""
    own = dict.fromkeys(KEYS, ())
    for name, key, value in operation.output or ():
        if name != "r":
            own[key] += (value,)
            continue
        lists = [before[key] + own[key]] if own[key] else [state[key] for state in states]
        if value not in ([one[-1] if one else None for one in lists] if registers else lists):
            return False
    return True


def levels_of_order(order, registers):
    """Yield the levels, from read committed upwards, that allow commits in this order."""
    states = [{key: written(order[:count], key) for key in KEYS} for count in range(len(order) + 1)]
    for prefix in ("", "strong-session-", "strong-"):
        committed = snapshot = serial = True
        for place, one in enumerate(order):
            must_see = [
                at + 1
                for at, other in enumerate(order)
                if prefix
                and other.outcome is Outcome.OK
                and other.returned < one.call
                and (prefix == "strong-" or other.process == one.process)
            ]
            if max(must_see, default=0) > place:
                return
            snapshots = [
                count
                for count in range(max(must_see, default=0), place + 1)
                if all(states[count][key] == states[place][key] for key in KEYS if written([one], key))
                and fits(one, states[count], [states[count]], registers)
            ]
            committed &= fits(one, states[place], states[: place + 1], registers)
            snapshot &= bool(snapshots)
            serial &= place in snapshots
            if not committed:
                return
        for name, holds in (
            ("read-committed", True),
            ("snapshot-isolation", snapshot),
            ("serializable", serial),
        ):
            if holds:
                yield level_named(prefix + name).name


def possible_levels(history, registers):
    certain = [one for one in history if one.outcome is Outcome.OK]
    unknown = [one for one in history if one.outcome is Outcome.UNKNOWN]
    return {
        level
        for count in range(len(unknown) + 1)
        for chosen in combinations(unknown, count)
        for order in permutations([*certain, *chosen])
        for level in levels_of_order(order, registers)
    }


SEARCHED = {name for name in LEVELS if "uncommitted" not in name and name != "repeatable-read"}


def compare(count, *, registers, most_steps=3, final_read=True):
    """Assert that no possible level is ruled out. Count the violations by level, and the missed ones."""
    violated, missed = Counter(), Counter()
    for seed in range(count):
        history = generate(random.Random(seed), most_steps=most_steps, final_read=final_read)
        history = as_registers(history) if registers else history
        verdict = find_anomalies(history, "write" if registers else "append")
        broken = set(ruled_out([one.name for one in verdict.anomalies]))
        possible = possible_levels(history, registers)
        assert not broken & possible, (seed, verdict.reason)
        violated.update(SEARCHED - possible)
        missed.update(SEARCHED - possible - broken)
    assert set(violated) == SEARCHED
    return violated, missed


def test_lists_with_a_final_read_get_exactly_the_possible_levels():
    violated, missed = compare(scaled(1200), registers=False)
    assert not missed
    assert violated["read-committed"] < violated["snapshot-isolation"] < violated["serializable"]


def test_without_a_final_read_only_snapshot_isolation_is_inexact():
    _, missed = compare(scaled(1200), registers=False, final_read=False)
    assert all("snapshot" in name for name in missed)


def test_registers_never_rule_out_a_possible_level_and_find_most_violations():
    violated, missed = compare(scaled(1200), registers=True)
    assert not any("committed" in name for name in missed)
    assert missed.total() < violated.total() / 25  # the inference is incomplete, and misses about 2 %


def test_single_steps_on_registers_are_checked_exactly_for_linearizability():
    _, missed = compare(scaled(1200), registers=True, most_steps=1)
    assert STRICT not in missed


@pytest.mark.parametrize(
    ("lines", "weakest"),
    [
        (["0 0-9 x+1 y+1", "1 0-9 x+2 y+2", "2 0-9 x=1,2 y=2"], "read-uncommitted (G0)"),
        (["0 0-! x+1", "1 0-9 x=1"], "read-committed (G1a)"),
        (["0 0-9 x=1 x+1"], "read-committed (future-read)"),
        (["0 0-1 x+1", "0 2-9 x+2", "1 0-9 x=2,1"], "strong-session-read-uncommitted (G0-process)"),
        (["0 0-9 x= x+1", "1 0-9 x= x+2"], "snapshot-isolation (lost-update)"),
        (["0 0-9 x= y+1", "1 0-9 y= x+2"], "repeatable-read (G2-item)"),
        (
            ["0 0-1 x= y+1", "1 2-9 y= x+2"],
            "repeatable-read (G2-item), strong-snapshot-isolation (G-single-realtime)",
        ),
    ],
)
def test_the_weakest_levels_that_are_ruled_out(lines, weakest):
    names = [one.name for one in check_list_append(txns(*lines)).anomalies]
    assert list(describe_levels(names))[-1] == f"rules out {weakest} and every stronger level"


def test_a_lost_append_names_the_read_that_lacks_it():
    [found] = check_list_append(txns("0 0-1 x+1", "1 2-3 x+2", "2 4-5 x=2")).anomalies
    assert "or was lost: process 2 read [2], called at 4" in found.text


@pytest.mark.parametrize(
    ("lines", "name", "words"),
    [
        (["0 0-1 x+1", "1 2-3 x+2", "2 4-5 x=1"], "G-single-realtime", "returned at 1, and one with 2 was"),
        (["0 0-1 x+1", "0 2-3 x+2", "0 4-5 x=1"], "G-single-process", "one client saw 1 and then 2"),
        (["0 0-9 x+1", "1 0-9 x=1 x+2 y+3", "2 0-9 x=1 y=3"], "G-single", "with 2 read from one with 1"),
        (["0 0-9 x+1 y+1", "1 0-9 x+2 y+2", "2 0-9 x=1 y=2"], "cyclic-versions", "judging by process 2"),
        (["0 0-9 x+1 x+2", "1 0-9 x=1"], "G1b", "but not its write of 2"),
        (["0 0-9 x=7"], "garbage-read", "which no transaction wrote"),
        (["0 0-9 x+1 x="], "internal", "had to be 1"),
    ],
)
def test_register_anomalies_are_explained(lines, name, words):
    anomalies = check_rw_register(as_registers(txns(*lines))).anomalies
    assert words in {one.name: one.text for one in anomalies}[name]


def test_read_skew_between_blind_writes_rules_out_snapshot_isolation_but_not_read_committed():
    history = as_registers(txns("0 0-1 x+1 y+1", "1 2-9 x+2 y+2", "2 2-9 x=1 y=2"))
    assert check_rw_register(history, "snapshot-isolation").anomalies
    assert not check_rw_register(history, "strong-read-committed").anomalies


def test_a_register_may_start_with_a_value_that_nobody_writes():
    assert not check_rw_register(as_registers(txns("0 0-1 x=0 x+1")), initial=0).anomalies
    with pytest.raises(HistoryError, match="writes the initial value"):
        check_rw_register(as_registers(txns("0 0-1 x+0")), initial=0)


@pytest.mark.parametrize("verb", ["append", "write"])
def test_the_graph_grows_with_the_history_when_all_reads_miss_all_writes(verb):
    def edges(count):
        history = txns(*(f"{at % 7} {2 * at}-{2 * at + 1} x= x+{at + 1}" for at in range(count)))
        return find_anomalies(history if verb == "append" else as_registers(history), verb).steps

    assert edges(2000) < 14 * edges(200)


@pytest.mark.parametrize("model", ["list-append", "rw-register"])
def test_the_command_checks_a_claim_and_reports_all_levels(model, tmp_path, capsys):
    history = txns("0 0-8 x= y+1", "1 1-9 y= x+2")
    lines = write_records(history if model == "list-append" else as_registers(history), model)
    file = tmp_path / "skew.jsonl"
    file.write_text("\n".join(lines).replace(",null]", "]", 2))  # the first reads are invoked without a value
    assert '["r","x"]' in file.read_text()
    assert main(["history", "check", "--consistency", "SNAPSHOT ISOLATION", str(file)]) == 0
    caveat = "\n" if model == "list-append" else ", as far as its reads reveal"
    assert f"satisfies strong-snapshot-isolation and every weaker level{caveat}" in capsys.readouterr().out
    assert main(["history", "check", "--json", "--consistency", "serializable", str(file)]) == 1
    report = json.loads(capsys.readouterr().out)
    assert report["rules_out"] == ["repeatable-read", "serializable", "strong-session-serializable", STRICT]
    assert report["reason"] == "not serializable: G2-item"
    assert main(["history", "check", "--consistency", "causal", str(file)]) == 2
    assert "must be one of read-uncommitted, " in capsys.readouterr().err


def test_the_processes_of_one_client_have_one_name(tmp_path, capsys):
    file = tmp_path / "stale.jsonl"
    history = txns("2 0-? y+5", "1002 1-2 x+1", "3 3-4 x=")
    file.write_text("\n".join(write_records(history, "list-append", process_stride=1000)))
    assert main(["history", "check", str(file)]) == 1
    assert "process c2: append 1 to x" in capsys.readouterr().out
