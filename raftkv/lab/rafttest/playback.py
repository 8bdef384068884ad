"""Interpreter for the core-only schedules of a campaign: the commands of ``script``, and these.

==========================  ==============================================================================
limit append-entries 2      lower a limit of every core that has it (see ``LIMITS``)
pass 3                      advance all clocks together by three heartbeat intervals
ahead n1                    give n1 the tick of the next interval early
pause n1, resume n1         stop n1 while time passes; it then gets one tick that reports the pause
settle                      end all faults; the cluster must elect a leader, commit, serve reads and converge
settle without hints        the same, but leaders are not told which of their snapshots were lost
settle around 4             the same, but one dispensable member, selected by the number, stays partly cut off
==========================  ==============================================================================

A command that is not possible is skipped, and so is one that would break an assumption of the core, such as
moving a single clock under lease reads. A correct core therefore passes every list of commands, which makes
it safe to shrink a schedule by deleting lines.
"""

from collections.abc import Callable, Sequence
from typing import Any

from raftkv.lab.invariants.own_core import audit
from raftkv.lab.rafttest.cluster import CoreMaker, Impossible, parts_of
from raftkv.lab.rafttest.describe import name
from raftkv.lab.rafttest.schedules import Schedule
from raftkv.lab.rafttest.script import link, member
from raftkv.raft import Consensus, Entry, HardState, Part

LIMITS = {
    "append-entries": (1, 1, 2, 5),
    "append-bytes": (1, 5, 10),
    "in-flight-appends": (1, 2, 3),
    "apply-entries": (1, 2),
    "forward-entries": (1, 2),
    "forward-bytes": (1, 5),
    "uncommitted-bytes": (5, 20),
}
"""The limits that ``limit`` can lower, with the values that generated schedules choose from."""

ATTRIBUTES = {"append-entries": "max_append_entries", "append-bytes": "max_append_bytes"}
"""The limits that are attributes of a core. The others are constants of ``raftkv.raft``."""

REQUIRED_PART = {
    "stand": Part.TRANSFER,
    "transfer": Part.TRANSFER,
    "change": Part.MEMBERSHIP,
    "start": Part.MEMBERSHIP,
    "snapshot": Part.SNAPSHOTS,
    "failed": Part.SNAPSHOTS,
    "restarted": Part.PEER_RESTARTS,
    "read": Part.READ_INDEX,
}
"""The optional part of a core that a command needs."""

BREAK_LEASES = ("tick", "timeout", "stand")
"""The commands that let one member run ahead of the others, which a leader lease assumes cannot happen."""

CATCH_UP_INTERVALS = 200
"""Heartbeat intervals that members get to catch up with a stable leader. After that ``settle`` fails."""


class NotLive(AssertionError):
    """The cluster did not recover after the faults ended."""


class Playback(Schedule):
    """Executes commands on the cluster that ``first``, a ``cluster`` command, creates.

    ``commands`` lists those that were executed, without the steps that ``pass`` and ``settle`` consist of.
    ``set_constant(name, value)`` lowers a limit that is a module constant; the caller restores it afterwards.
    """

    def __init__(self, first: str, make: CoreMaker, set_constant: Callable[[str, str], object]) -> None:
        self._make, self._set_constant = make, set_constant
        self._limits: dict[str, int] = {}
        self._is_nested = False
        self._gives_hints = True
        self._own: dict[str, Callable[[list[str]], None]] = {
            "limit": self._limit,
            "pass": self._pass,
            "ahead": self._ahead,
            "pause": self._pause,
            "resume": self._resume,
            "timeout": self._timeout,
            "stand": self._stand,
            "settle": self._settle,
        }
        words, parts = first.split(), parts_of(make)
        super().__init__(
            int(words[1]),
            slow_disks="slow" in words,
            make=self._make_limited,
            seed=int(words[-1]),
            lease_reads="lease" in words and Part.LEASE_READS in parts,
            parts=parts,
        )

    def _make_limited(
        self, node_id: int, entries: Sequence[Entry], hard_state: HardState, /, **options: Any
    ) -> Consensus:
        core = self._make(node_id, entries, hard_state, **{"snapshot": None, "lease_reads": False, **options})
        audit(core)
        self._set_limits(core)
        return core

    def _set_limits(self, core: Consensus) -> None:
        for attribute, value in self._limits.items():
            if hasattr(core, attribute):
                setattr(core, attribute, value)

    def do(self, command: str) -> None:
        """Execute a command and record it, or skip it if it is not possible now."""
        if self._is_nested:
            self.story.tell(command)
            return
        verb, *words = command.split()
        if not self._is_allowed(verb, words):
            return
        self.commands.append(command)
        self._is_nested = True
        try:
            if verb in self._own:
                self._own[verb](words)
            else:
                self.story.tell(command)
            if verb in ("start", "restart"):
                self.clocks[member(words[0])] = self.now
        except Impossible:
            self.commands.pop()
        finally:
            self._is_nested = False

    def _is_allowed(self, verb: str, words: list[str]) -> bool:
        if verb in REQUIRED_PART and REQUIRED_PART[verb] not in self.parts:
            return False
        if self.lease_reads and verb in BREAK_LEASES:
            return False
        if verb == "persist" and len(words) > 1:
            one = self.group.members.get(member(words[0]))
            if one is None or int(words[1]) > len(one.writes):
                return False
        return not self.paused or self.paused.isdisjoint(self._acting_members(verb, words))

    def _acting_members(self, verb: str, words: list[str]) -> Sequence[int]:
        """Return the members that must not be paused for a command."""
        if verb == "deliver" and words:
            return link(words[0])[1:]
        if verb in ("deliver", "stabilize"):
            return list(self.group.members)
        if verb == "release":
            return [self.group.held[words[0]].target] if words[0] in self.group.held else []
        if verb in ("resume", "partition", "cut", "drop", "duplicate"):
            return []
        return [member(words[0])] if words and words[0].startswith("n") else []

    def _limit(self, words: list[str]) -> None:
        if words[0] not in ATTRIBUTES:
            self._set_constant(*words)
            return
        self._limits[ATTRIBUTES[words[0]]] = int(words[1])
        for node in self.group.running():
            self._set_limits(self.group.members[node].running)

    def _pass(self, words: list[str]) -> None:
        for _ in range(int(words[0])):
            self.pass_interval()

    def _ahead(self, words: list[str]) -> None:
        node = member(words[0])
        if self.clocks.get(node, 0) > self.now:
            raise Impossible(f"{words[0]} is already ahead")
        self.group.tick(node)
        self.clocks[node] = self.now + 1

    def _pause(self, words: list[str]) -> None:
        if member(words[0]) not in self.awake():
            raise Impossible(f"{words[0]} is down")
        self.paused.add(member(words[0]))

    def _resume(self, words: list[str]) -> None:
        node = member(words[0])
        if node not in self.paused:
            raise Impossible(f"{words[0]} is not paused")
        self.paused.remove(node)
        intervals = 1 + self.now - self.clocks.get(node, 0)
        self.clocks[node] = self.now + 1
        if intervals:
            self.group.wake(node, intervals)

    def _timeout(self, words: list[str]) -> None:
        """Tick a member until it campaigns. It may have a reason not to; ``settle`` checks liveness."""
        self.group.tick_until_timeout(member(words[0]))

    def _stand(self, words: list[str]) -> None:
        node = member(words[0])
        if node in self.configuration(node).removed:  # it would answer its own TimeoutNow with RemovedNotice
            raise Impossible(f"{words[0]} was removed")
        self.group.stand(node)

    def _settle(self, words: list[str]) -> None:
        for node in sorted(self.paused):
            self._resume([name(node)])
        try:
            if words[:1] != ["around"]:
                self._gives_hints = not words
                self.settle()
            elif self.parts >= {Part.PRE_VOTE, Part.CHECK_QUORUM}:
                self.settle_around(int(words[1]))
        except AssertionError as error:
            if isinstance(error, Impossible) or _is_raised_by_schedule(error):
                raise NotLive(str(error)) from None
            raise

    def _report_lost_snapshots(self) -> None:
        if self._gives_hints:
            super()._report_lost_snapshots()

    def _check_progress(self) -> None:
        """Check catch-up and reads before anything is proposed, because new entries can hide a stall."""
        for _ in range(CATCH_UP_INTERVALS):
            if not (problem := self._describe_lag()):
                break
            self._run_without_faults(1)
            self._report_lost_snapshots()
        else:
            raise NotLive(f"{problem}, {CATCH_UP_INTERVALS} heartbeat intervals after the cluster settled")
        if Part.READ_INDEX in self.parts:
            self._check_read(self.group.leaders()[0])
        super()._check_progress()

    def _describe_lag(self) -> str:
        """Describe why the members have not all applied the log of a single leader, or return ""."""
        leaders = self.group.leaders()
        if len(leaders) != 1:
            return f"there are {len(leaders)} leaders"
        last = self.group.members[leaders[0]].status.log.last_index
        for node in self.configuration(leaders[0]).members:
            if (applied := len(self.group.members[node].applied)) < last:
                return (
                    f"{name(node)} has applied {applied} of the {last} entries of leader {name(leaders[0])}"
                )
        return ""

    def _check_read(self, leader: int) -> None:
        context = self.group.read(leader)
        for _ in range(CATCH_UP_INTERVALS):
            self.do("stabilize")
            if any(read.context == context for read in self.group.members[leader].reads):
                return
            self.pass_interval()
        raise NotLive(f"leader {name(leader)} does not serve a read while nothing is written")


def _is_raised_by_schedule(error: AssertionError) -> bool:
    """Return whether an assertion is one of the liveness checks of ``Schedule``, and not one of the core."""
    place = error.__traceback__
    while place is not None and place.tb_next is not None:
        place = place.tb_next
    return place is not None and place.tb_frame.f_globals["__name__"] == Schedule.__module__
