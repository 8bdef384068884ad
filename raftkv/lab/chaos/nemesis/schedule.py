"""The fault schedule: which fault runs when and for how long, generated from a seed.

A run opens with a sequence of faults that follow events (``sequence.py``). After that, sequences alternate
with rounds of the kinds that disable nodes, while the other kinds have rounds of their own. A round runs each
kind once, in random order and in concurrent lanes (``Lane``), and divides its time among them.

A system that elects no leader gets sequences of restarts instead (``restart_sequence.py``). Outside the
sequences, the load varies (``load.py``).
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from math import inf
from random import Random

from raftkv.lab.chaos.checks.coverage import FULL_RUN_SECONDS, KILLS_ALL, MIN_OPS, RECOVERY_SECONDS
from raftkv.lab.chaos.clients.traffic import IDLE_SECONDS, Traffic, Work, together
from raftkv.lab.chaos.fault_log import FaultLog
from raftkv.lab.chaos.interface import Capability, System
from raftkv.lab.chaos.nemesis.catalogue import ELECTION_SECONDS, Kind, Lane
from raftkv.lab.chaos.nemesis.load import Load
from raftkv.lab.chaos.nemesis.message_sequence import MessageSequence
from raftkv.lab.chaos.nemesis.restart_sequence import RestartSequence
from raftkv.lab.chaos.nemesis.sequence import FaultSequence

MIN_FAULT_SECONDS, MAX_FAULT_SECONDS, MAX_OUTAGE_SECONDS = 0.8, 6.0, 1.5
"""The range of a fault's duration in a round, unless its kind needs longer."""

SEQUENCE_GRACE = 1.8
"""A sequence's last step is broken off after this multiple of the sequence's time."""

ROUND_SECONDS = 20.0
"""About the time that a round needs for all kinds. The opening's second sequence leaves it that much."""

HEALTHY_SHARE = 0.05
"""The share of a minute, or of a shorter run, in which a system with a leader is busy and has all nodes."""

ACTIVE_SHARE = 0.6
"""Fraction of its time slot for which a fault is active. The rest is for setup, recovery and a pause."""

PAUSE_SHARE = 0.25
"""Length of the pause after a fault, as a fraction of the fault's duration."""

OVERLAP_PROBABILITY = 0.15
"""Probability that a fault which disables nodes does not wait for the nodes that are already disabled."""

FAILOVER_WRITES = 10
"""Writes that a system which ``has_no_status`` has to acknowledge to count as having a new leader."""

POLL_SECONDS = 0.1


def _sequence_class(system: System) -> type[FaultSequence]:
    return MessageSequence if Capability.MESSAGES in system.capabilities else FaultSequence


def seconds_for_sequences(system: System) -> float:
    """Return the length of the shortest run whose sequence has time for an election, or inf if none has."""
    election_seconds = max(ELECTION_SECONDS, system.election_seconds)
    seconds = election_seconds / (SEQUENCE_GRACE * _sequence_class(system).share)
    return seconds if seconds <= FULL_RUN_SECONDS else inf


class FaultSchedule:
    """The faults of one run, which go into ``log``.

    With an ``interval``, faults come one at a time, and they and the pauses between them last that many
    seconds on average. Without ``sequences``, there are only rounds. ``with_delays`` lets busy spells delay
    messages, if ``kinds`` has faults of links.
    """

    def __init__(
        self,
        system: System,
        kinds: Sequence[Kind],
        traffic: Traffic,
        seed: int,
        interval: float = 0.0,
        *,
        sequences: bool = False,
        with_delays: bool = False,
    ) -> None:
        # Faults that disable nodes share one lane if only the clients' progress shows a recovery, or if there
        # are fewer than three nodes, so that each such fault is an outage.
        self._takes_turns = system.has_no_status or len(system.nodes) < 3
        if self._takes_turns:
            kinds = [kind._replace(lane=Lane.LIFECYCLE) if kind.impairs else kind for kind in kinds]
        self.kinds = kinds
        self.log = FaultLog(system)
        self._system = system
        self._traffic = traffic
        self._interval = interval
        self._clock = system.clock
        self._randoms = {lane: Random(f"{seed}:faults:{lane}") for lane in Lane}  # noqa: S311
        self._random = Random(f"{seed}:faults")  # noqa: S311
        self._election_seconds = max(ELECTION_SECONDS, system.election_seconds)
        self._end = 0.0  # no fault may last beyond this time
        self._restart_seconds = 0.0  # how long the last restart took
        self._reservations: dict[Kind, int] = {}  # kinds that need all nodes, each with its starts so far
        groups = {kind.group for kind in kinds}
        load_random = Random(f"{seed}:load")  # noqa: S311
        self._load = Load(
            system, traffic, self.log, load_random, with_delays=with_delays and "links" in groups
        )
        self._sequence: FaultSequence | None = None
        self._restarts: RestartSequence | None = None
        if sequences:
            self._sequence = _sequence_class(system)(system, traffic, self.log, groups, self._random)
        if sequences and "kill" in groups:
            self._restarts = RestartSequence(system, traffic, self.log, groups, self._random, load=self._load)

    def missed(self, since: float = -inf) -> list[Kind]:
        """Return the kinds that have had no effect, or none ``since`` a time."""
        effective = {one.kind for one in self.log.records if one.effects and one.ended >= since}
        return [kind for kind in self.kinds if kind.name not in effective]

    async def run(self, seconds: float) -> None:
        """Inject faults for at most ``seconds``. If cancelled, it heals nothing."""
        self._end = self._clock() + seconds - min(POLL_SECONDS, seconds / 10)  # timers fire a little late
        self._restart_seconds = min(1.0, seconds / 10)  # a guess, until one is measured
        if self._interval:
            await together([self._run_spaced(), self._load.vary(self._end)])
            return
        for kind in self.kinds:
            if kind.group == "transfer":  # it needs a healthy cluster, which later faults rarely leave
                await self._inject(kind, MIN_FAULT_SECONDS)
        begun = self._clock()
        sequences = await self._open(seconds)
        self.log.opening_seconds = self._clock() - begun if self._sequence else 0.0
        await together([self._disable_nodes(sequences, seconds), self._disturb(), self._load.vary(self._end)])

    async def run_kinds(
        self, names: Collection[str], end: float, keep_going: Callable[[], bool] = lambda: True
    ) -> None:
        """Run one more round of faults of these kinds while ``keep_going()``. It ends by ``end``."""
        self._end = end
        kinds = [kind for kind in self.kinds if kind.name in names]
        # A kind that disables no node, such as a transfer, may have had no effect because it was too short.
        longest = MAX_OUTAGE_SECONDS if any(kind.impairs for kind in kinds) else MAX_FAULT_SECONDS
        await self._run_round(kinds[:1] if self._interval else kinds, longest, keep_going)

    async def _run_spaced(self) -> None:
        """Run one fault at a time. Those that depose the leader go first, because only a few may fit."""
        random = self._random
        deck = random.sample(self.kinds, len(self.kinds))
        deck.sort(key=lambda kind: (kind.deposes, kind.idle), reverse=True)
        pause = min(self._interval, self._end - self._clock()) / 2
        while deck and self._clock() + pause < self._end:
            await asyncio.sleep(pause)
            deck.append(kind := deck.pop(0))
            has_run = await self._run_fault(kind, random.uniform(0.7, 1.65) * self._interval)
            pause = random.uniform(0.25, 1.25) * self._interval if has_run else POLL_SECONDS

    async def _open(self, run_seconds: float) -> list[FaultSequence]:
        """Run the opening sequences, and return those that suit the system, to judge by the first one."""
        sequence, restarts = self._sequence, self._restarts
        if sequence is None:
            return []
        share_ends = self._clock() + min(run_seconds, FULL_RUN_SECONDS) * sequence.share
        await self._run_sequence(sequence, run_seconds)
        elects = sequence.has_deposed_a_leader and not sequence.needs_no_leader
        if restarts is None or (elects and not self._system.has_no_roles):
            if self._load.with_delays:  # races need a system that serves, which the rounds rarely leave
                self._load.begin_spell(is_busy=True)
                await self._sleep(min(run_seconds, FULL_RUN_SECONDS) * HEALTHY_SHARE)
            return [sequence] if sequence.has_deposed_a_leader else []
        self.log.skips_elections = sequence.needs_no_leader
        await self._run_sequence(restarts, run_seconds, max(share_ends, self._end - ROUND_SECONDS))
        return [sequence, restarts] if elects else [restarts]

    async def _run_sequence(self, sequence: FaultSequence, run_seconds: float, until: float = inf) -> None:
        """Run a sequence for its share of the run. It begins no step after the time ``until``."""
        begun, seconds = self._clock(), min(run_seconds, FULL_RUN_SECONDS) * sequence.share
        with self._load.reserved():
            await sequence.run(min(until, begun + seconds), min(self._end, begun + SEQUENCE_GRACE * seconds))

    async def _disable_nodes(self, sequences: Sequence[FaultSequence], run_seconds: float) -> None:
        """Alternate between rounds and the sequences, if there are any."""
        # Faults that take turns would fill the minute, so they are kept short in favour of the sequences.
        longest = MIN_FAULT_SECONDS if sequences and self._takes_turns else MAX_FAULT_SECONDS
        while any(kind.impairs for kind in self.kinds) and self._clock() < self._end:
            kinds = self.missed(since=self._clock() - FULL_RUN_SECONDS) if sequences else self.kinds
            await self._run_round([kind for kind in kinds if kind.impairs], longest)
            await self._run_round([kind for kind in self.missed() if kind.impairs], MIN_FAULT_SECONDS)
            if sequences and kinds:
                await self._cover_last_fault()
            for sequence in sequences:
                await self._run_sequence(sequence, run_seconds)

    async def _cover_last_fault(self) -> None:
        """Wait for the operations that cover a fault. A sequence with slow elections would allow too few."""
        needed = len(self._traffic.acknowledged) + MIN_OPS
        await self._wait(lambda: len(self._traffic.acknowledged) >= needed, ELECTION_SECONDS)

    async def _disturb(self) -> None:
        """Run rounds of the kinds that disable no node."""
        kinds = [kind for kind in self.kinds if not kind.impairs]
        while kinds and self._clock() < self._end:
            await self._run_round(kinds, MAX_FAULT_SECONDS)

    # ---------------------------------------------------------------- one round

    async def _run_round(
        self, kinds: Collection[Kind], longest: float, keep_going: Callable[[], bool] = lambda: True
    ) -> None:
        """Run each kind, in its lane. One that cannot start, or at first has no effect, is tried again."""
        last_fault, untried = self._clock(), self.missed()
        end = min(self._end, last_fault + FULL_RUN_SECONDS)
        # A lane with few kinds must not use its time up, because its faults keep the other lanes waiting.
        longest = min(longest, (end - last_fault) / max(1, len(kinds)))

        async def run_lane(lane: Lane) -> None:
            nonlocal last_fault
            deck = [kind for kind in kinds if kind.lane is lane]
            self._randoms[lane].shuffle(deck)
            # First come the kinds that the verdict needs, and those that take long.
            deck.sort(key=lambda kind: (kind in untried, kind.name == KILLS_ALL, kind.is_long), reverse=True)
            while deck and keep_going() and self._clock() < min(end, last_fault + RECOVERY_SECONDS):
                slot_seconds = (end - self._clock()) / len(deck)
                kind = deck.pop(0)
                seconds = slot_seconds * ACTIVE_SHARE - kind.restarts * self._restart_seconds
                # Slow recoveries between short faults would leave too little of the time under faults.
                owed = min(self.log.seconds_owed(), ELECTION_SECONDS)
                if await self._run_when_free(kind, max(min(seconds, longest), owed)):
                    last_fault = self._clock()
                    if kind not in untried or kind not in self.missed():
                        continue
                    untried.remove(kind)
                deck.append(kind)
                await asyncio.sleep(POLL_SECONDS)

        await together(map(run_lane, Lane))
        await asyncio.sleep(POLL_SECONDS)

    async def _run_when_free(self, kind: Kind, seconds: float) -> bool:
        """Run a fault. If it needs all nodes, keep the other lanes from disabling more until it has begun."""
        if kind.impairs and self._randoms[kind.lane].random() >= OVERLAP_PROBABILITY:
            # Or the lanes together would keep a majority disabled for most of the run.
            await self._wait(self._has_spare_node, seconds * PAUSE_SHARE)
        await self._wait(lambda: not self._has_to_yield(kind), RECOVERY_SECONDS)
        if not kind.needs_all or self._reserved is not None:
            return await self._run_fault(kind, seconds)
        self._reservations[kind] = self.log.starts[kind.name]
        give_up = min(self._last_moment(kind), self._clock() + MAX_FAULT_SECONDS)
        while not (has_run := await self._run_fault(kind, seconds)) and self._clock() < give_up:  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)
        del self._reservations[kind]
        return has_run

    @property
    def _reserved(self) -> Kind | None:
        """The kind that has reserved all nodes, and has not begun since."""
        starts = self.log.starts
        return next(
            (kind for kind, before in self._reservations.items() if starts[kind.name] == before), None
        )

    def _has_to_yield(self, kind: Kind) -> bool:
        """Return whether a kind is in the way of the reserved one. A partition hinders only ``members``."""
        if self._reserved is None or not kind.impairs:
            return False
        return kind.group != "partition" or self._reserved.group == "members"

    def _has_spare_node(self) -> bool:
        """Return whether a majority would remain if one more node were disabled."""
        system = self._system
        disabled = system.claims | set(system.cut_off)  # in use by a fault, or isolated
        return len(disabled) < max(1, (len(system.nodes) - 1) // 2)

    # ---------------------------------------------------------------- one fault

    async def _run_fault(self, kind: Kind, seconds: float) -> bool:
        """Run a fault for about ``seconds``, and pause. Return False if it cannot be injected now."""
        traffic = self._traffic
        longest = min(seconds, MAX_OUTAGE_SECONDS) if kind.outage else seconds
        lasting = max(MIN_FAULT_SECONDS, self._randoms[kind.lane].uniform(0.7, 1.0) * longest)
        if kind.deposes:
            lasting = max(lasting, self._election_seconds)
        if self._has_time_to_spare(kind):
            lasting = max(lasting, kind.preferred_seconds)
        if not await (self._inject_when_idle if kind.idle else self._inject)(kind, lasting):
            return False
        if kind.impairs:
            traffic.forget_read_backs()
        recovered = len(traffic.acknowledged) + min(MIN_OPS, traffic.rate / 2)
        await self._sleep(lasting * PAUSE_SHARE)
        if kind.impairs and self._takes_turns:  # or the nodes would never have a leader to lose
            await self._wait(lambda: len(traffic.acknowledged) >= recovered, RECOVERY_SECONDS)
        return True

    def _has_time_to_spare(self, kind: Kind) -> bool:
        """Return whether a fault may have its preferred length, and still leave time for the other kinds."""
        if self._takes_turns or self._interval:
            return False
        needed = kind.preferred_seconds + ELECTION_SECONDS * (len(self.missed()) - 1)
        return self._clock() + needed < self._end

    async def _inject_when_idle(self, kind: Kind, seconds: float) -> bool:
        """Stop the clients, and inject a fault into the idle system, once for each of the clients' probes."""
        traffic, has_begun = self._traffic, False
        for turn, probe in enumerate(traffic.probes):
            if turn:
                await self._sleep(self._election_seconds * PAUSE_SHARE)
            traffic.probe = probe
            traffic.direct({})  # even a read keeps a leader busy if it goes through the log
            await self._sleep(min(IDLE_SECONDS, (self._end - self._clock()) / 2))
            share_of_rest = (self._end - self._clock()) / (len(traffic.probes) - turn)
            has_begun |= await self._inject(kind, min(seconds, max(share_of_rest, self._election_seconds)))
            traffic.release()
            if not has_begun:
                break
        return has_begun

    async def _inject(self, kind: Kind, seconds: float) -> bool:
        """Inject a fault for ``seconds``, or for as long as the run allows. Return whether it began."""
        system, traffic = self._system, self._traffic
        end = held_until = self._last_moment(kind)

        async def hold(targets: Sequence[str]) -> None:
            nonlocal held_until
            if kind.idle:
                traffic.direct(dict.fromkeys(targets, Work.PROBE), others=Work.USUAL)
            failed_over = traffic.writes + min(FAILOVER_WRITES, traffic.rate / 2)
            give_up = min(end, self._clock() + RECOVERY_SECONDS)
            await self._sleep(min(seconds, end - self._clock()))
            if kind.deposes and system.has_no_status and len(system.nodes) > 2:
                # Its elections may be slower than assumed, and the old leader is stale only after one.
                await self._wait(lambda: traffic.writes >= failed_over, give_up - self._clock())
            held_until = self._clock()

        if self._clock() >= end:
            return False
        system.faults_end_at = self._end
        has_begun = await self.log.inject(kind.name, kind.group, kind.make(), self._randoms[kind.lane], hold)
        if has_begun and kind.restarts == 1:
            self._restart_seconds = self._clock() - held_until
        return has_begun

    def _last_moment(self, kind: Kind) -> float:
        """Return when a fault has to be ended, so that its nodes are back by the end of the run."""
        return self._end - kind.restarts * self._restart_seconds

    async def _sleep(self, seconds: float) -> None:
        await asyncio.sleep(max(0.0, min(seconds, self._end - self._clock())))

    async def _wait(self, condition: Callable[[], bool], seconds: float) -> None:
        """Wait for a condition, for at most ``seconds``, and not beyond the end."""
        give_up = min(self._end, self._clock() + seconds)
        while not condition() and self._clock() < give_up:  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS / 2)
