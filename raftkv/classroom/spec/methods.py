"""Builds a subclass of raftkv's core in a given state, and calls one of its methods there."""

from collections.abc import Callable
from copy import deepcopy
from random import Random
from typing import Any

from raftkv.classroom.spec.states import RESULT, State, common_prefix, entries_of
from raftkv.raft import NO_NODE, HardState, Role, Status

ELECTION_TICKS = "election_ticks"
"""The fact that sets the minimum election timeout. The default is 10."""

MATCH_INDEX = "matchIndex"
"""The fact that sets a leader's matchIndex, by peer."""

DURABLE_INDEX = "last fsynced index"
"""The fact that sets ``log.durable_index``. The default is the whole log."""

_RNG = Random(0)
"""Shared by the cores whose timeouts do not matter, because seeding a generator is slow."""


def build(code: Any, state: State, rng: Random = _RNG) -> Any:
    """Return an instance of the class ``code`` with the log, term, role and vote of ``state``."""
    entries, term = entries_of(state.log, state.configurations), state.term
    if state.role is Role.LEADER:  # start just before its election, which ``_advance`` then holds
        entries = entries[: state.log.index(state.term)]
        term -= 1
    disk = HardState(term, state.vote, state.commit)
    core = code(state.node, entries, disk, rng=rng, election_ticks=state.facts.get(ELECTION_TICKS, 10))
    return _advance(core, state)


def _advance(core: Any, state: State) -> Any:
    """Bring a core to a state whose log continues its own.

    A leader is elected by the core's own methods, so that an answer may keep notes in ``become_leader``.
    """
    entries = entries_of(state.log, state.configurations)
    if state.role is Role.LEADER:
        if core.current_term < state.term:
            core.campaign()
        if core.role is not Role.LEADER:
            core.become_leader()
        for entry in entries[core.log.last_index :]:
            before = core.configuration
            core._append(entry.kind, entry.data)  # noqa: SLF001 (a proposal could be refused)
            core.update_progress(before, core.configuration)
    core.role, core.commit_index = state.role, state.commit
    core.log.durable_index = state.facts.get(DURABLE_INDEX, len(entries))
    for peer, index in state.facts.get(MATCH_INDEX, {}).items():
        progress = core.progress[peer]
        progress.match_index, progress.next_index = index, max(progress.next_index, index + 1)
    return core


def _catch_up(core: Any, earlier: State, state: State) -> None:
    """Move a core from ``earlier`` to ``state``: adopt the new term, and merge other leaders' entries.

    If the server leads in ``state``, its election and its own entries are left to ``_advance``.
    """
    leads = state.role is Role.LEADER
    if earlier.term < state.term:
        campaigns = state.role is not Role.FOLLOWER  # which takes it into the next term
        core.become_follower(state.term - 1 if campaigns else state.term, NO_NODE)
    elif leads:  # it has led all along, so no other leader came in between
        return
    inherited = state.log.index(state.term) if leads else len(state.log)
    entries = entries_of(state.log, state.configurations)[common_prefix(earlier.log, state.log) : inherited]
    if entries:
        core.merge_entries(entries)
    if state.role is Role.CANDIDATE:
        core.campaign()
    elif not leads:
        core.voted_for = state.vote


def arrive(code: Any, state: State, method: str, prepare: Callable[[Any], object] = lambda core: None) -> Any:
    """Return an instance of the class ``code`` in ``state``.

    If ``state.earlier`` is set, the instance starts there, ``method`` is called once, and the same instance
    is then moved on to ``state``. So it still has whatever that first call has cached. ``prepare`` gets the
    core before that call.
    """
    if state.earlier is None:
        return build(code, state)
    core = build(code, state.earlier)
    prepare(core)
    getattr(core, method)(*deepcopy([*state.earlier.arguments.values()]))
    _catch_up(core, state.earlier, state)
    return _advance(core, state)


def look(status: Status) -> dict[str, Any]:
    """Return a core's state by the paper's names. The log is the terms of the entries that it still has."""
    log = status.log
    return {
        "role": status.role,
        "currentTerm": status.term,
        "votedFor": status.vote,
        "leader": status.leader,
        "commitIndex": status.commit_index,
        "the log": tuple(entry.term for entry in log.slice(log.first_index, log.last_index)),
        "the first index": log.first_index,
        "the snapshot": status.snapshot,
        MATCH_INDEX: {peer: one.match_index for peer, one in sorted(status.peers.items())},
        "nextIndex": {peer: one.next_index for peer, one in sorted(status.peers.items())},
    }


def act(function: Callable[..., Any], *arguments: Any) -> Any:
    """Make the call under test. ``raftkv.classroom.blame`` ignores the lines that ran before it."""
    return function(*arguments)


def call_method(
    code: Any, state: State, method: str, prepare: Callable[[Any], object] = lambda core: None
) -> dict[str, Any]:
    """Call a method in a state, and return its result and the state afterwards.

    ``prepare`` gets the core first, to set the facts that ``build`` does not know.
    """
    core = arrive(code, state, method)
    prepare(core)
    # Lists are copied, because the answer may change them and the states are reused.
    arguments = (list(value) if isinstance(value, list) else value for value in state.arguments.values())
    result = act(getattr(core, method), *arguments)
    return {RESULT: result if isinstance(result, int | tuple) else None, **look(core.status())}
