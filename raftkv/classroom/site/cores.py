"""The cores of the playground and the chapters: correct ones, and flawed ones that each lack one rule.

A flawed core is a subclass of a correct one, and overrides the method that has the rule.
"""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple, cast

from raftkv.lab.rafttest.cluster import CoreMaker
from raftkv.raft import NO_NODE, Change, Entry, EntryKind, Ready, Write, make_core
from raftkv.raft.core import Raft
from raftkv.raft.figure2 import Figure2
from raftkv.raft.messages import AppendEntries, RequestVote
from raftkv.raft.quorum import acknowledged_by_majority


class Core(NamedTuple):
    """A choice of core. ``correct`` is the key of the core that has the rule which this one lacks."""

    title: str
    make: CoreMaker
    correct: str = ""
    skips_retries: bool = True
    """Whether the state machine skips a command whose request id it has seen."""

    def state_after(self, applied: Iterable[Entry]) -> dict[str, str]:
        """Return the keys and values after these entries.

        ``x=1`` sets a key, ``x=`` deletes it, and ``x+5`` adds to it. ``#7`` at the end is a request id.
        """
        state: dict[str, str] = {}
        seen_ids: set[str] = set()
        for entry in applied:
            if entry.kind != EntryKind.COMMAND:
                continue
            command, _, request_id = entry.data.decode().partition("#")
            if request_id and request_id in seen_ids and self.skips_retries:
                continue
            seen_ids.add(request_id)
            _apply(command, state)
        return state


def _apply(command: str, state: dict[str, str]) -> None:
    """Apply ``x+5`` if both are numbers. Any other command sets a key, or with an empty value deletes it."""
    key, _, amount = command.partition("+")
    if "=" not in key and amount.isdecimal() and state.get(key, "0").isdecimal():
        state[key] = str(int(state.get(key, "0")) + int(amount))
        return
    key, equals, value = command.partition("=")
    if equals and not value:
        state.pop(key, None)
    else:
        state[key] = value


def state_text(state: dict[str, str]) -> str:
    """Return the keys and values of a state machine in one line."""
    return ", ".join(f"{key}={value}" if value else key for key, value in state.items())


def without_saved_commit(make: CoreMaker) -> CoreMaker:
    """Return a core that saves only what Figure 2 says. ``Figure2`` also saves its commit index, as a hint.

    After a restart, it knows only that the first entry is committed, which every server was started with.
    """
    if not (isinstance(make, type) and issubclass(make, Figure2)):
        return make
    base: Any = make

    def ready(core: Figure2) -> Ready | None:
        """Return the base class's ``Ready``, with 1 as the commit index that it saves."""
        found: Ready | None = base.ready(core)
        if found is None or found.write is None or found.write.hard_state is None:
            return found
        hard_state = found.write.hard_state._replace(commit=1)
        return found._replace(write=found.write._replace(hard_state=hard_state))

    return cast("CoreMaker", type(make.__name__, (make,), {"ready": ready}))


class _Flawed(Figure2):
    """Base of the paper's flawed cores. ``Figure2`` stops rather than overwrite a committed entry."""

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        """Overwrite even a committed entry, to show the harm."""
        commit_index, self.commit_index = self.commit_index, 0
        super().merge_entries(entries)
        self.commit_index = commit_index

    def copies(self) -> dict[int, int]:
        """Return how far each server's log is known to match the leader's."""
        return self.match_index | {self.node_id: self.log.durable_index}

    def commit_if_own_term(self, index: int) -> None:
        if index > self.commit_index and self.log.term(index) == self.current_term:
            self.commit_index = index


class _AnswersAtOnce(_Flawed):
    def advance_commit(self) -> None:
        self.commit_if_own_term(self.log.durable_index)


class _WaitsForAll(_Flawed):
    def advance_commit(self) -> None:
        self.commit_if_own_term(min(self.copies().values()))


class _CountsOldTerms(_Flawed):
    def advance_commit(self) -> None:
        index = acknowledged_by_majority(self.configuration.voters, self.copies().__getitem__)
        self.commit_index = max(self.commit_index, index)


class _VotesTwice(_Flawed):
    def grant_vote(self, message: RequestVote) -> bool:
        return (message.last_log_term, message.last_log_index) >= (self.log.last_term, self.log.last_index)


class _VotesForAnyLog(_Flawed):
    def grant_vote(self, message: RequestVote) -> bool:
        return self.voted_for in (NO_NODE, message.source)


class _EqualTimeouts(_Flawed):
    def _reset_timer(self) -> None:
        self._elapsed, self._timeout = 0, self._election_ticks


class _NeverCompares(_Flawed):
    """Takes whatever entry it has at an index for the leader's."""

    def on_append_entries(self, message: AppendEntries) -> None:
        own_term = self.log.term(message.prev_index)
        super().on_append_entries(message if own_term is None else message._replace(prev_term=own_term))

    def merge_entries(self, entries: Sequence[Entry]) -> None:
        super().merge_entries([entry for entry in entries if entry.index > self.log.last_index])


class _ForgetsVote(_Flawed):
    def _next_write(self) -> Write | None:
        vote, self.voted_for = self.voted_for, NO_NODE
        write = super()._next_write()
        self.voted_for = vote
        return write


class _NoPreVote(Raft):
    def pre_vote(self) -> None:
        self.campaign()

    def hears_leader(self) -> bool:
        return False


class _Plain(_NoPreVote):
    def check_quorum(self) -> None:
        """Go on leading, whoever answers."""


class _ReadsFromMemory(_Plain):
    def may_read_under_lease(self) -> bool:
        return True


class _ChangesOverlap(_Plain):
    def check_change(self, change: Change) -> None:
        """Check the change as if the last one were committed."""
        commit_index = self.commit_index
        if self.may_read():  # it has committed an entry of its own term
            self.commit_index = self.log.last_index
        try:
            super().check_change(change)
        finally:
            self.commit_index = commit_index


CORES = {
    "raftkv": Core("raftkv's, with PreVote", make_core),
    "paper": Core("the paper's Figure 2", Figure2),
    "plain": Core("raftkv's, without PreVote and CheckQuorum", _Plain),
    "answers-at-once": Core("the OK comes before the copies", _AnswersAtOnce, "paper"),
    "waits-for-all": Core("the leader waits for everyone", _WaitsForAll, "paper"),
    "votes-twice": Core("a server votes twice in a term", _VotesTwice, "paper"),
    "equal-timeouts": Core("all timeouts are equal", _EqualTimeouts, "paper"),
    "never-compares": Core("a follower does not compare terms", _NeverCompares, "paper"),
    "votes-for-any-log": Core("a vote ignores the candidate's log", _VotesForAnyLog, "paper"),
    "counts-old-terms": Core("an entry of an old term is counted", _CountsOldTerms, "paper"),
    "forgets-vote": Core("the vote is not saved", _ForgetsVote, "paper"),
    "reads-from-memory": Core("the leader reads from memory", _ReadsFromMemory, "plain"),
    "repeats-retries": Core("a retry is a new command", _Plain, "plain", skips_retries=False),
    "changes-overlap": Core("two members change at once", _ChangesOverlap, "plain"),
    "no-pre-vote": Core("a returning member disrupts", _NoPreVote, "raftkv"),
}
"""The cores by the name that a chapter or a link gives them."""
