"""The specification of keeping one's own snapshot and of the InstallSnapshot receiver."""

from collections.abc import Iterator
from functools import partial
from typing import Any

from raftkv.classroom.spec import Seen, Spec, State
from raftkv.classroom.spec.methods import act, build, call_method, look
from raftkv.classroom.spec.pasts import and_pasts
from raftkv.classroom.spec.states import Log, common_prefix, log_pairs, term_at
from raftkv.raft import Snapshot

CURRENT = "its snapshot, which has replaced the entries that it covers"


def _snapshot(log: Log, index: int) -> Snapshot:
    return Snapshot(index, log[index - 1], State().configuration)


def observe(method: str, code: Any, state: State) -> dict[str, Any]:
    """Call a method of a server that may already have a snapshot."""

    def prepare(core: Any) -> None:
        core.applied_index = state.commit
        if (snapshot := state.facts[CURRENT]) is not None:
            core.snapshot = snapshot
            core.drop_entries_before(snapshot.index + 1)

    return call_method(code, state, method, prepare)


def own_snapshots() -> Iterator[State]:
    """Yield servers that finish saving a snapshot at ``index``, and must keep the log from ``first`` on.

    ``current`` is the snapshot that a server already has: none, or one at any committed index. A log is the
    tuple of its entries' terms.
    """
    for log in ((1, 2), (1, 2, 2, 2), (1, 2, 3, 3, 3)):
        for commit in range(1, len(log) + 1):
            for current in (None, *(_snapshot(log, index) for index in range(1, commit + 1))):
                for index in range(1, commit + 1):
                    for first in range(index + 1, 0, -1):
                        arguments = {"snapshot": _snapshot(log, index), "first_index": first}
                        yield State(log, term=3, commit=commit, facts={CURRENT: current}, arguments=arguments)


def overtaken_snapshots() -> Iterator[State]:
    """Yield a follower whose own snapshot finishes after the leader has sent it a newer one.

    It has saved a snapshot at index 2 (``earlier``), and then received the leader's at index 4. Now its own
    at index 3 reaches the disk.
    """
    log = (1, 2, 2, 2)
    earlier = State(log[:3], term=3, commit=3, arguments={"snapshot": _snapshot(log, 2), "first_index": 3})
    facts = {CURRENT: _snapshot(log, 4), "that snapshot came from": "the leader"}
    arguments = {"snapshot": _snapshot(log, 3), "first_index": 4}
    yield State(log, term=3, commit=4, facts=facts, arguments=arguments, earlier=earlier)


def overtake(code: Any, state: State) -> dict[str, Any]:
    """Save two snapshots, install the leader's newer one, and then let an older save finish.

    Only the last call is under test, which ``act`` marks. Return the core's state after it.
    """
    assert state.earlier is not None, "see overtaken_snapshots"
    core = build(code, state.earlier)
    core.applied_index = state.earlier.commit
    core.keep_own_snapshot(_snapshot(state.log, index=1), 2)  # the log is kept from index 2 on
    second_save, leaders_snapshot, older_save = state.earlier.arguments, state.facts[CURRENT], state.arguments
    core.keep_own_snapshot(*second_save.values())
    core.take_snapshot(leaders_snapshot)
    act(core.keep_own_snapshot, *older_save.values())
    return look(core.status())


def judge_own(state: State, seen: Seen) -> None:
    """Require the newer of the two snapshots, and the entries from ``first_index`` on.

    ``current`` is the snapshot that the server had before the call. ``seen.expect`` takes the property to
    report, the name of an observed value, and the allowed values.
    """
    current = state.facts[CURRENT]
    snapshot, first_index = state.arguments.values()
    if current:  # the entries that it covers are gone already
        first_index = max(first_index, current.index + 1)
    if current and current.index >= snapshot.index:
        seen.expect("newest_snapshot_stays", "the snapshot", current)
    else:
        seen.expect("newer_own_snapshot_counts", "the snapshot", snapshot)
    claim = "recent_entries_stay" if seen["the first index"] > first_index else "log_gets_shorter"
    seen.expect(claim, "the first index", first_index)


def offers() -> Iterator[State]:
    """Yield every snapshot of a small leader, offered to every small follower.

    ``current`` is the follower's own snapshot, if any. A log is the tuple of its entries' terms.
    """
    known = set()
    for leader, log in log_pairs(4, (2, 3, 4)):
        for commit in range(1, common_prefix(leader, log) + 1):
            for current in (None, *(_snapshot(log, index) for index in sorted({1, commit}))):
                for offered in (_snapshot(leader, index) for index in range(1, len(leader) + 1)):
                    key = log, commit, current, offered  # different leaders can offer the same snapshot
                    if key not in known:
                        known.add(key)
                        yield State(
                            log,
                            term=5,
                            commit=commit,
                            facts={CURRENT: current},
                            arguments={"snapshot": offered},
                        )


def late_offer(earlier: State, _: State) -> State:
    """Offer a snapshot that changes nothing."""
    return earlier._replace(arguments={"snapshot": _snapshot(earlier.log, 1)})


def judge_offer(state: State, seen: Seen) -> None:
    """Require steps 6 and 7 of Figure 13. Whether a matching snapshot advances commitIndex is a choice.

    ``kept`` is the log before the call, without what the server's ``current`` snapshot covers.
    ``seen.expect`` takes the property to report, the name of an observed value, and the allowed values.
    """
    current, snapshot = state.facts[CURRENT], state.arguments["snapshot"]
    kept = state.log[current.index if current else 0 :]
    if snapshot.index <= state.commit:
        seen.expect("late_snapshot_changes_nothing", "the log", kept)
        seen.expect("late_snapshot_changes_nothing", "the snapshot", current)
        seen.expect("late_snapshot_changes_nothing", "commitIndex", state.commit)
    elif term_at(state.log, snapshot.index) == snapshot.term:
        if snapshot.index == len(state.log):  # no entry follows it, so the log may also be discarded
            seen.expect("newer_entries_stay", "the log", kept, ())
        else:
            newer = state.log[snapshot.index :]
            has_newer = seen["the log"][-len(newer) :] == newer
            seen.expect("unapplied_entries_stay" if has_newer else "newer_entries_stay", "the log", kept)
        seen.expect("committed_is_on_majority", "commitIndex", *range(state.commit, snapshot.index + 1))
    else:
        claim = "follower_behind" if snapshot.index > len(state.log) else "conflicting_log_goes"
        seen.expect(claim, "the log", ())
        seen.expect(claim, "the snapshot", snapshot)
        seen.expect(claim, "commitIndex", snapshot.index)


SPECS = (
    Spec("keep_own_snapshot", own_snapshots, judge_own, partial(observe, "keep_own_snapshot")),
    Spec("take_snapshot", and_pasts(offers, late_offer), judge_offer, partial(observe, "take_snapshot")),
    Spec("keep_own_snapshot", overtaken_snapshots, judge_own, overtake),
)
