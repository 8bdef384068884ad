"""Isolation levels on lists and registers, against a search over all executions of small histories."""

import json
import random
import re
from collections import Counter
from functools import cache
from itertools import combinations, permutations

import pytest

from raftkv.cli.main import main
from raftkv.lab.checkers import HistoryError, Operation, Outcome, check_list_append, check_rw_register
from raftkv.lab.checkers.elle.check import MAX_STEPS, find_anomalies
from raftkv.lab.checkers.elle.levels import LEVELS, STRICT, describe_levels, level_named, ruled_out
from raftkv.lab.checkers.elle.witness import is_commit_order, is_witness
from raftkv.lab.checkers.formats.records import write_records
from tests.examples import scaled
from tests.lab.checkers.explanations import Explained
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


def verify_explanations(history, verb, anomalies):
    """Verify each sentence, and that the listed transactions alone rule out the same levels."""
    for anomaly in anomalies:
        explained = Explained(anomaly, history)
        explained.verify()
        if "each must come before the next" in anomaly.text:
            alone = find_anomalies(explained.alone(), verb, writes_follow_reads=anomaly.name.startswith("G0"))
            broken = ruled_out([one.name for one in alone.anomalies])
            assert set(broken) >= set(ruled_out([anomaly.name])), anomaly.text


def compare(count, *, registers, most_steps=3, final_read=True):
    """Assert that no possible level is ruled out. Count the violations by level, and the missed ones."""
    violated, missed = Counter(), Counter()
    for seed in range(count):
        history = generate(random.Random(seed), most_steps=most_steps, final_read=final_read)
        history = as_registers(history) if registers else history
        verdict = find_anomalies(history, "write" if registers else "append")
        broken = set(ruled_out([one.name for one in verdict.anomalies]))
        possible = possible_levels(history, registers)
        assert not broken & possible, seed
        assert not verdict.undecided, seed
        verify_explanations(history, "write" if registers else "append", verdict.anomalies)
        violated.update(SEARCHED - possible)
        missed.update(SEARCHED - possible - broken)
    assert set(violated) == SEARCHED
    return violated, missed


@pytest.mark.slow
def test_lists_with_a_final_read_get_exactly_the_possible_levels():
    violated, missed = compare(scaled(1200), registers=False)
    assert not missed
    assert violated["read-committed"] < violated["snapshot-isolation"] < violated["serializable"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("registers", "most_steps", "final_read"),
    [(False, 3, False), (True, 3, True), (True, 3, False), (True, 1, True)],
)
def test_open_write_orders_are_decided_exactly(registers, most_steps, final_read):
    _, missed = compare(scaled(1200), registers=registers, most_steps=most_steps, final_read=final_read)
    assert not missed


def untimed(rng, count, keys, *, stale):
    """Return concurrent transactions that only write or only read. This share of the reads is outdated."""
    history, versions = [], {key: [None, None] for key in range(keys)}
    for number in range(count):
        chosen = rng.sample(range(keys), 2)
        if rng.random() < 0.5:
            steps = results = tuple(("w", key, number) for key in chosen)
            for key in chosen:
                versions[key].append(number)
        else:
            steps = tuple(("r", key, None) for key in chosen)
            results = tuple(("r", key, versions[key][-2 if rng.random() < stale else -1]) for key in chosen)
        history.append(Operation(number, rng.random(), 1 + rng.random(), ("txn", steps), results))
    return history


def has_serial_order(history):
    """Try every order of the writers of an ``untimed`` history. A reader runs as soon as it can."""

    @cache
    def can_finish(writers, readers, state):
        values = dict(state)
        readers = tuple(one for one in readers if any(values.get(key) != value for _, key, value in one))
        needed = {(key, value) for one in readers for _, key, value in one}
        for writer in writers:
            after = values | {key: value for _, key, value in writer}
            loses_nothing = all((key, values.get(key)) not in needed for _, key, _ in writer)
            if loses_nothing and can_finish(writers - {writer}, readers, frozenset(after.items())):
                return True
        return not readers

    writers = frozenset(one.output for one in history if one.output[0][0] == "w")
    return can_finish(writers, tuple(one.output for one in history if one.output not in writers), frozenset())


@pytest.mark.slow
def test_a_search_that_has_to_backtrack_agrees_with_trying_every_order():
    verdicts = Counter()
    for seed in range(scaled(600)):
        history = untimed(random.Random(seed), 20, 4, stale=0.1)
        checked = check_rw_register(history, "serializable")
        verify_explanations(history, "write", checked.anomalies)
        verdict = checked.validity.value
        assert verdict == ("valid" if has_serial_order(history) else "invalid"), seed
        verdicts[verdict] += 1
    assert len(verdicts) == 2


@pytest.mark.slow
def test_a_serial_order_is_found_without_any_help_from_the_times():
    """The problem is NP-complete, so one history in a hundred may need more than the default budget."""
    seeds, hard_seeds = range(scaled(120)), []
    for seed in seeds:
        history = untimed(random.Random(seed), 120, 8, stale=0)
        found = find_anomalies(history, "write")
        if found.undecided and not found.anomalies:
            hard_seeds.append(seed)
            found = find_anomalies(history, "write", max_steps=5 * MAX_STEPS)
        assert (found.anomalies, found.undecided) == ((), []), seed
    assert len(hard_seeds) <= len(seeds) // 100, hard_seeds


def garbled(rng, history):
    """Let some reads return any elements of their key, or what their transaction's earlier steps predict."""
    for operation in history:
        known, output = {}, []
        for name, key, value in operation.output or ():
            result = value
            if name != "r" and key in known:
                known[key] += (value,)
            elif name == "r":
                elements = written(history, key)
                if rng.random() < 0.2:
                    result = tuple(rng.sample(elements, rng.randint(0, len(elements))))
                elif key in known:
                    result = known[key]
                known[key] = result
            output.append((name, key, result))
        yield operation._replace(output=tuple(output) or None)


@pytest.mark.slow
@pytest.mark.parametrize(("verb", "follow"), [("append", False), ("write", False), ("write", True)])
def test_every_level_gets_a_witness_or_an_anomaly_whatever_is_read(verb, follow):
    for seed in range(scaled(4000)):
        rng = random.Random(seed)
        history = list(garbled(rng, generate(rng, most_steps=5, final_read=seed % 2 == 0)))
        history = history if verb == "append" else as_registers(history)
        found = find_anomalies(history, verb, writes_follow_reads=follow)
        assert not found.undecided, seed
        for anomaly in found.anomalies:
            Explained(anomaly, history).verify()


def without_own_writes(rng, history):
    """Let transactions repeat their last step if it is a read, and let some miss their own writes."""
    for operation in history:
        asked, output = operation.input[1], operation.output
        if output and asked[-1][0] == "r":
            asked, output = (*asked, asked[-1]), (*output, output[-1])
        if output and rng.random() < 0.5:
            output = tuple(
                (name, key, tuple(one for one in value if one not in written([operation], key)))
                if name == "r"
                else (name, key, value)
                for name, key, value in output
            )
        yield operation._replace(input=("txn", asked), output=output)


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["append", "write"])
def test_a_transaction_that_misses_its_own_writes_still_reads_committed(verb):
    missed = 0
    for seed in range(scaled(1600)):
        rng = random.Random(seed)
        whole = generate(rng, most_steps=4, final_read=seed % 2 == 0)
        history = list(without_own_writes(rng, whole))
        history = history if verb == "append" else as_registers(history)
        found = find_anomalies(history, verb)
        names = [one.name for one in found.anomalies]
        verify_explanations(history, verb, found.anomalies)
        assert not found.undecided, seed
        if "read-committed" in possible_levels(whole, registers=False):
            assert "read-committed" not in ruled_out(names), seed
            missed += "internal" in names
    assert missed


@pytest.mark.parametrize(
    ("lines", "names"),
    [
        (["0 0-1 x+1 x+2", "1 2-3 x+3 x=1,2 x=1,2"], ["internal"]),
        (["0 0-1 x+1 x+2", "1 2-3 x+3 x=1,2"], ["internal"]),
        (["0 0-9 x+1 x+2", "1 2-3 x=2,1"], ["incompatible-order"]),
    ],
)
def test_a_read_that_has_all_appends_of_a_transaction_is_no_intermediate_read(lines, names):
    found = check_list_append(txns(*lines), "snapshot-isolation").anomalies
    assert [one.name for one in found] == names


def test_a_failed_search_gives_a_reason_for_each_arrow_and_lists_what_they_rest_on():
    history = as_registers(txns("0 0-1 x+1 y+1", "1 2-4 y=1 x+2 z+1", "2 3-5 x=1 y+2 z+2"))
    [found] = check_rw_register(history, "snapshot-isolation").anomalies
    assert (found.name, set(found.operations)) == ("no-snapshot-order", set(history))
    assert "T2 -> T1: T2 did not observe T1's write of 2 to x, which followed T3's write of 1" in found.text
    verify_explanations(history, "write", [found])


def test_a_read_of_its_own_append_shows_the_order_even_if_it_was_predictable():
    verdict = check_list_append(txns("0 0-9 x= x+1 x=1", "1 0-9 x= x+2 x=2"), "read-committed")
    assert verdict.reason == "not read-committed: incompatible-order"


@pytest.mark.parametrize("on_lists", [True, False])
@pytest.mark.parametrize(
    ("lines", "order", "level", "expected"),
    [
        (["0 0-9 x+1", "1 0-9 x= x=1"], [0, 1], "read-committed", True),
        (["0 0-9 x+1", "1 0-9 x= x=1"], [1, 0], "read-committed", False),
        (["0 0-9 x+1", "1 0-9 x= x=1"], [1, 0], "read-uncommitted", True),
        (["0 0-9 x+1 x+2", "1 0-9 x=1"], [0, 1], "read-committed", False),
        (["0 0-! x+1", "1 0-9 x=1"], [0, 1], "read-committed", False),
        (["0 0-9 x+1", "1 0-9 x=1 x+2 x=1,2"], [1, 0], "read-uncommitted", False),
        (["0 0-1 x+1", "1 2-3 x+2"], [1, 0], "strong-read-uncommitted", False),
        (["0 0-1 x+1", "1 2-3 x+2"], [1], "read-uncommitted", False),
    ],
)
def test_a_commit_order_is_replayed(lines, order, level, expected, on_lists):
    history, initial = (txns(*lines), ()) if on_lists else (as_registers(txns(*lines)), None)
    found = is_commit_order(
        history, order, LEVELS[level], initial, on_lists=on_lists, writes_follow_reads=True
    )
    assert found is expected


TORN = ("0 0-3 x+1 y+1", "1 1-3 x+2 y+2", "2 4-5 x=1", "3 6-7 y=2")


def check_file(tmp_path, capsys, lines, *flags):
    file = tmp_path / "history.jsonl"
    file.write_text("\n".join(write_records(as_registers(txns(*lines)), "rw-register")))
    code = main(["history", "check", "--json", *flags, str(file)])
    return code, json.loads(capsys.readouterr().out)


def test_a_torn_write_is_refuted_in_both_orders(tmp_path, capsys):
    code, report = check_file(tmp_path, capsys, TORN)
    assert (code, report["strict_serializable"], report["serializable"]) == (1, False, True)
    [found] = report["anomalies"]
    assert found["name"] == "no-snapshot-order-realtime"
    assert len(found["operations"]) == 4


def test_a_spent_budget_leaves_the_level_undecided(tmp_path, capsys):
    code, report = check_file(tmp_path, capsys, TORN, "--max-steps", "1")
    assert (code, report["verdict"], report["strict_serializable"]) == (7, "unknown", None)
    assert STRICT in set(report["undecided"]) - {*report["satisfies"], *report["rules_out"]}


@pytest.mark.parametrize(
    ("lines", "name"),
    [
        (["0 0-9 x+1 y=2 y+1", "1 0-9 y+2 x=1 x+2"], "G0"),
        (["0 0-9 x=2 x+1", "1 0-9 x=1 x+2"], "G0"),
    ],
)
def test_writes_that_follow_reads_can_violate_read_uncommitted(lines, name, tmp_path, capsys):
    level = "--consistency-models", "read-uncommitted,read-uncommitted"
    assert check_file(tmp_path, capsys, lines, *level)[0] == 0
    code, report = check_file(tmp_path, capsys, lines, *level, "--writes-follow-reads")
    assert (code, report["reason"]) == (1, f"not read-uncommitted: {name}")


def test_two_different_reads_of_a_register_are_only_internal():
    history = as_registers(txns("0 0-9 x+1", "1 0-9 x+2", "2 0-9 x=1 x=2"))
    assert [one.name for one in check_rw_register(history).anomalies] == ["internal"]


def test_a_register_that_starts_at_zero_gets_a_hint(tmp_path, capsys):
    _, report = check_file(tmp_path, capsys, ["0 0-1 x=0 x+1"])
    assert any("with --initial 0 the history is valid" in note for note in report["notes"])


@pytest.mark.parametrize(
    ("lines", "events", "level", "expected"),
    [
        (["0 0-9 x= y+1", "1 0-9 y= x+2"], [0, 1, 0, 1], "snapshot-isolation", True),
        (["0 0-9 x= y+1", "1 0-9 y= x+2"], [0, 1, 0, 1], "serializable", False),
        (["0 0-9 x= y+1", "1 0-9 y= x+2"], [0, 0, 1, 1], "snapshot-isolation", False),
        (["0 0-9 x+1", "1 0-9 x+2"], [0, 1, 0, 1], "snapshot-isolation", False),
        (["0 0-9 x+1", "1 0-9 x+2"], [0, 0], "serializable", False),
        (["0 0-1 x+1", "1 2-3 x="], [1, 1, 0, 0], "strong-session-serializable", True),
        (["0 0-1 x+1", "0 2-3 x="], [1, 1, 0, 0], "strong-session-serializable", False),
        (["0 0-1 x+1", "1 2-3 x="], [1, 1, 0, 0], STRICT, False),
    ],
)
def test_a_witness_is_replayed(lines, events, level, expected):
    assert is_witness(txns(*lines), events, LEVELS[level], ()) is expected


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
    assert "T3 is process 2: read x [2]" in found.text and "or was lost: T3 read [2]" in found.text


@pytest.mark.parametrize(
    ("lines", "name", "words"),
    [
        (
            ["0 0-1 x+1", "1 2-3 x+2", "2 4-5 x=1"],
            "G-single-realtime",
            "T3 wrote 1 and had returned before T2 wrote 2",
        ),
        (
            ["0 0-1 x+1", "0 2-3 x+2", "0 4-5 x=1"],
            "G-single-process",
            "T3 wrote 1, and then on the same process T2 wrote 2",
        ),
        (
            ["0 0-9 x+1", "1 0-9 x=1 x+2 y+3", "2 0-9 x=1 y=3"],
            "G-single",
            "T2 read 1 and then wrote 2",
        ),
        (
            ["0 0-9 x+1 y+1", "1 0-9 x+2 y+2", "2 0-9 x=1 y=2"],
            "cyclic-versions",
            "T3 read 1 and also observed a write of",
        ),
        (["0 0-9 x+1 x+2", "1 0-9 x=1"], "G1b", "but not its write of 2"),
        (["0 0-9 x=7"], "garbage-read", "which no transaction wrote"),
        (["0 0-9 x+1 x="], "internal", "had to be 1"),
    ],
)
def test_register_anomalies_are_explained(lines, name, words):
    anomalies = check_rw_register(as_registers(txns(*lines))).anomalies
    assert words in {one.name: one.text for one in anomalies}[name]


@pytest.mark.parametrize(
    "lines",
    [
        ["0 0-1 x+1", "1 2-3 x=1 x+2", "2 4-5 x=2", "3 6-7 x=1"],
        ["0 0-1 x+1", "1 2-3 x+2", "2 4-5 x=2", "3 6-7 x=1", "2 8-9 x=2"],
        ["0 0-3 x+1", "1 0-2 x+2", "2 4-5 x=2", "3 6-7 x=1"],
        ["0 0-1 x+1", "1 2-3 x+2", "3 4-5 x=2", "0 6-7 x=2", "3 8-9 x=1"],
    ],
    ids=["read and overwritten", "a right read follows", "overlapping writes", "on one process"],
)
def test_the_evidence_accuses_the_stale_read_and_keeps_the_order_of_the_writes(lines):
    history = as_registers(txns(*lines))
    [stale] = (one for one in history if one.output == (("r", "x", 1),))
    anomalies = check_rw_register(history).anomalies
    assert anomalies
    for one in anomalies:
        Explained(one, history).verify()
        assert stale in one.operations and not re.search("write of 1.*followed", one.text), one.text


def test_an_order_that_only_a_stale_read_gives_says_so():
    """Sessions ignore real time, so no other cycle rules out their levels."""
    history = as_registers(txns("0 0-1 x= x+1", "1 2-3 x+2", "1 4-5 x=1"))
    [anomaly] = check_rw_register(history, "strong-session-snapshot-isolation").anomalies
    assert "only this order could explain that stale read" in anomaly.text


def test_read_skew_between_blind_writes_rules_out_snapshot_isolation_but_not_read_committed():
    history = as_registers(txns("0 0-1 x+1 y+1", "1 2-9 x+2 y+2", "2 2-9 x=1 y=2"))
    assert check_rw_register(history, "snapshot-isolation").anomalies
    assert not check_rw_register(history, "strong-read-committed").anomalies


def test_a_register_may_start_with_a_value_that_nobody_writes():
    assert not check_rw_register(as_registers(txns("0 0-1 x=0 x+1")), initial=0).anomalies
    with pytest.raises(HistoryError, match="writes the initial value"):
        check_rw_register(as_registers(txns("0 0-1 x+0")), initial=0)


@pytest.mark.slow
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
    assert "satisfies strong-snapshot-isolation and every weaker level\n" in capsys.readouterr().out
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
