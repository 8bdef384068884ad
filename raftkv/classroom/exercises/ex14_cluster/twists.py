"""Twists for exercise 14: each changes one rule of Raft, and has a reference implementation here.

A solution that was copied from elsewhere fails a twist, while a student who understands their own changes a
few lines. To add a twist, write its invariant (``lab/invariants/twists.py``), its reference core (here), its
cases (``NAME.txt``, whose first case a standard core fails) and its description (``## Why NAME`` in
``text.md``).

The classes override only methods that students write, so the sandbox's copy has their bodies removed.
"""

from collections.abc import Iterator
from functools import cached_property, partial
from pathlib import Path
from random import Random
from typing import Any

from raftkv.classroom.claims import claim_of
from raftkv.classroom.core_stage import CoreStage
from raftkv.classroom.exercises.ex14_cluster.engine import Server
from raftkv.classroom.exercises.ex14_cluster.stage import WholeCoreStage
from raftkv.classroom.exercises.ex14_cluster.whole_core import WholeCore
from raftkv.classroom.script import Stage, play
from raftkv.classroom.script_check import Case, read_cases
from raftkv.lab.invariants.rules import Observer
from raftkv.lab.invariants.twists import TWISTS
from raftkv.raft.messages import AppendEntries, AppendEntriesReply, RequestVoteReply
from raftkv.raft.types import Role

ABOUT_MAJORITIES = (
    *("leader_has_majority", "majority_is_enough", "refusal_is_not_the_end", "committed_is_on_majority"),
    *("majority_commits", "newer_ones_may_wait", "earlier_come_along", "as_far_as_possible"),
)
"""The properties that are reported under the twist's name if it changes what a majority is."""


class TwistedCore(WholeCore):
    """The check for the twist ``name``. ``own`` is the reference core with the twist."""

    def __init__(self, name: str, own: type[Server]) -> None:
        super().__init__(name)
        twist = TWISTS[name]
        self.own, self.claim = own, claim_of(twist.rule)
        self._own_cases = read_cases(Path(__file__).with_name(f"{name}.txt"))
        self._declared += (self.claim, *(case.claim for case in self._own_cases))
        self.properties[name] = self.claim
        if twist.instead_of:  # it redefines a majority, so failures about majorities get its name
            self.properties |= dict.fromkeys(ABOUT_MAJORITIES, self.claim)
        self.observer = partial(Observer, twist.rules)

    def stage(self, code: Any, begin: str, *, silent: bool = False) -> CoreStage:
        return WholeCoreStage(code, begin, silent=silent, observer=self.observer)

    def all_cases(self) -> tuple[Case, ...]:
        """Return the standard cases that still hold under the twist, followed by the twist's own."""
        return self._cases

    @cached_property
    def _cases(self) -> tuple[Case, ...]:
        own = partial(self.stage, self.own)
        still_passing = (case for case in super().all_cases() if play(own, case.script, Path()) is None)
        return *still_passing, *self._own_cases


class WeightedVotes(Server):
    """The first voter counts twice."""

    def campaign(self) -> None:
        """Start an election, with the own vote as the first."""
        self.backers = {self.node_id}
        super().campaign()

    def on_vote_reply(self, message: RequestVoteReply) -> None:
        """Become leader on a majority of the total weight, which is the number of voters plus one."""
        if self.role is Role.CANDIDATE and message.granted:
            self.backers.add(message.source)
            voters = self.configuration.voters
            weight = sum(2 if backer == voters[0] else 1 for backer in self.backers)
            if 2 * weight > len(voters) + 1:
                self.become_leader()

    def advance_commit(self) -> None:
        """Count the first voter's replica twice."""
        held = self.match_index | {self.node_id: self.log.durable_index}
        copies = sorted([*held.values(), held[self.configuration.voters[0]]], reverse=True)
        index = copies[len(copies) // 2]
        if index > self.commit_index and self.log.term(index) == self.current_term:
            self.commit_index = index


class Witness(Server):
    """The last voter never starts an election."""

    def campaign(self) -> None:
        """Only restart the timer on the witness, and start an election on any other server."""
        if self.node_id == self.configuration.voters[-1]:
            self.restart_timer()
        else:
            super().campaign()


class TermsInTurn(Server):
    """Each term belongs to one voter."""

    def campaign(self) -> None:
        """Skip the terms of the other voters. The base class adds the final increment."""
        voters = self.configuration.voters
        while voters[(self.current_term - 1) % len(voters)] != self.node_id:
            self.current_term += 1
        super().campaign()


class BackupFields(Server):
    """A rejection carries the conflicting term and its first index."""

    def on_append_entries(self, message: AppendEntries) -> None:
        """On a failed consistency check, reject with the conflicting term and its first index."""
        index, term = message.prev_index, self.log.term(message.prev_index)
        if message.term < self.current_term or term == message.prev_term:
            super().on_append_entries(message)
            return
        self.restart_timer()
        self.take_role(Role.FOLLOWER, message.source)
        first = self.log.last_index + 1 if term is None else index
        while term is not None and self.log.term(first - 1) == term:
            first -= 1
        who = self.node_id, message.source, self.current_term
        self.send(AppendEntriesReply(*who, success=False, index=index, hint_index=first, hint_term=term or 0))

    def on_append_reply(self, message: AppendEntriesReply) -> None:
        """Retry after the leader's last entry of the conflicting term, or before the follower's first."""
        peer = message.source
        if message.success or self.role is not Role.LEADER or message.index != self.next_index[peer] - 1:
            super().on_append_reply(message)
            return
        last = message.hint_index - 1
        for index in range(1, self.log.last_index + 1):
            if self.log.term(index) == message.hint_term:
                last = index
        self.next_index[peer] = max(self.match_index[peer], last) + 1
        self.send_append(peer)


class _WitnessedCore(TwistedCore):
    """The check for the witness twist. Its random schedules never wait for the witness to time out."""

    def draw(self, rng: Random, stage: Stage) -> Iterator[str]:
        assert isinstance(stage, CoreStage), "see stage()"
        never = f"timeout n{stage.schedule.group.voters[-1]}"
        return (command for command in super().draw(rng, stage) if command != never)


weighted_votes = TwistedCore("weighted_votes", WeightedVotes)
witness = _WitnessedCore("witness", Witness)
terms_in_turn = TwistedCore("terms_in_turn", TermsInTurn)
backup_fields = TwistedCore("backup_fields", BackupFields)
