"""Sequences of faults that follow events, so that the nodes' logs differ when they elect a leader.

If each cut heals before the next one, every election finds equal logs. Here one cut turns into the next: each
step cuts off the leader just as the nodes that were cut off return. It also directs the clients, and goes on
when they or the nodes show that a state is reached. The seed draws the steps and their variants.

A step only arranges faults and requests, and judges nothing. So a wrong guess, such as that of the leader,
can waste time, but cannot fail a correct system.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from random import Random

from raftkv.lab import partitions
from raftkv.lab.chaos.checks.coverage import RECOVERY_SECONDS
from raftkv.lab.chaos.clients.traffic import IDLE_SECONDS, Traffic, Work
from raftkv.lab.chaos.errors import NotApplicable
from raftkv.lab.chaos.fault_log import FaultLog
from raftkv.lab.chaos.interface import (
    BETWEEN_SIDES,
    LEADERS_DEPOSED,
    STALE_NODES_RETURNED,
    Capability,
    System,
)
from raftkv.lab.chaos.nemesis import targets
from raftkv.lab.chaos.nemesis.catalogue import ELECTION_SECONDS
from raftkv.lab.chaos.nemesis.links import RESET_SHARE
from raftkv.lab.chaos.nemesis.processes import Kill
from raftkv.lab.chaos.nemesis.steps import Purpose, Step
from raftkv.lab.chaos.record import LeaderChange, StepRecord
from raftkv.lab.proxy.link import LinkId

POLL_SECONDS, STATUS_POLL_SECONDS = 0.005, 0.05

REQUEST_SECONDS = 1.0
"""Seconds that a step waits for some requests, beyond what their rate needs. Then it goes on without them."""

DELIVERY_SECONDS = 0.15
"""Seconds for the requests in flight to get as far as the links allow, which nothing shows from outside."""

READ_BACKS = 6
"""Reads that a new leader serves. With those of its followers, they reach back about three terms."""

LONG_TAIL = 5
"""Writes that make a deposed leader's log longer than that of a successor who gets only one."""

PROMPT_POLLS, PROMPT_FAILOVERS, PROMPT_SHARE = 2, 6, 0.8
"""A system has no leader if the others served within two polls after six cuts of a supposed leader, and
after this share of all such cuts. An election takes longer, and the rest allows for a busy machine.
"""


class Stalled(Exception):
    """The event that a step waits for has not come in time. The text names that event."""


class _OutOfTime(Exception):
    """The sequence has reached its deadline."""


class FaultSequence:
    """The sequences of one run. They use partitions, and other faults only if those are among ``groups``."""

    share = 1 / 4
    """The share of a minute, or of a shorter run, in which one sequence begins steps."""

    def __init__(
        self, system: System, traffic: Traffic, log: FaultLog, groups: Collection[str], random: Random
    ) -> None:
        self.has_deposed_a_leader = False
        self._failovers = self._prompt_failovers = 0
        self._system = system
        self._traffic = traffic
        self._log = log
        self._groups = groups
        self._random = random
        self._clock = system.clock
        self._steps = self._draw_steps()
        self._leader = ""
        self._minority: Sequence[str] = ()  # the nodes that are cut off
        self._end_cut: Callable[[], None] = lambda: None
        self._deadline = 0.0

    @property
    def needs_no_leader(self) -> bool:
        """Whether the system has gone on without an election, whichever node was cut off."""
        return self._prompt_failovers >= max(PROMPT_FAILOVERS, PROMPT_SHARE * self._failovers)

    async def run(self, until: float, deadline: float) -> None:
        """Begin steps ``until`` a time, break off the last one at ``deadline``, and heal the network."""
        self._deadline, self._leader = deadline, ""
        self._log.reached.setdefault(LEADERS_DEPOSED, 0)
        while self._clock() < min(until, deadline) and not (self.needs_no_leader and "kill" in self._groups):
            try:
                if not self._leader:
                    await self._reunite()
                await self._run_step(next(self._steps))
            except Stalled, _OutOfTime:
                self._leader = ""
        self._cut_off(())
        self._traffic.release()

    async def _run_step(self, step: Step) -> None:
        """Run a step, and record how it ended."""
        (purpose, run), now = step, self._clock()
        record = StepRecord(
            name=purpose.title, tests=purpose.tests, begun=now, ended=now, is_complete=False, missed=""
        )
        self._log.steps.append(record)
        try:
            await run()
            record["is_complete"] = True
        except NotApplicable:
            self._log.steps.pop()
        except Stalled as event:
            record["missed"] = str(event)
            raise
        finally:
            record["ended"] = self._clock()

    def _draw_steps(self) -> Iterator[Step]:
        while True:
            for deck in self._decks():
                yield from self._random.sample(deck, len(deck))

    def _decks(self) -> list[list[Step]]:
        """Return the steps, in lists that are shuffled separately. A short run gets only to the first."""
        hide_commit = Purpose.HIDE_COMMIT, self._hide_commit
        return [
            [hide_commit, (Purpose.SWAP_LEADERS, self._swap_leaders)],
            [(Purpose.IDLE_LEADER, self._probe_idle_leaders)],
            [
                hide_commit,
                (Purpose.LEAVE_BEHIND, self._leave_behind),
                (Purpose.STALE_CANDIDATE, self._favour_stale_log),
                (Purpose.RESTART_VOTERS, self._restart_voters),
            ],
        ]

    # ---------------------------------------------------------------- steps

    async def _strand_leader(self) -> None:
        """Cut off the leader just after it has acknowledged a write, and give it entries of its own."""
        await self._commit()
        await self._depose()

    async def _swap_leaders(self) -> None:
        """Depose two leaders in a row, so that the first takes part in an election with the longest log."""
        await self._commit()
        self._cut_off_leader()
        await self._strand_writes(LONG_TAIL)
        await self._find_leader_with_shorter_log()
        await self._depose_again()

    async def _leave_behind(self) -> None:
        """Let a minority miss a write of the current term, and return as the leader is cut off."""
        await self._cut_off_followers()
        await self._strand_leader()
        if "kill" in self._groups:  # its recovery must not take the stranded writes for committed
            await self._restart(self._minority[:1])

    async def _hide_commit(self) -> None:
        """Let a busy leader replicate entries, and learn of that only when it can no longer tell anybody."""
        await self._cut_off_followers()
        leader, nodes = self._leader, self._system.nodes
        await self._serve([leader], Work.USUAL, READ_BACKS)
        to_minority = partitions.between(self._minority, self._majority)
        self._cut(
            partitions.deaf(leader, nodes) + to_minority,
            [leader],
            f"{leader} receives nothing",
            keeps_cut=True,
        )
        await self._let_deliver()
        detail = f"the messages of {leader} to other nodes are blocked"
        self._cut(partitions.mute(leader, nodes), [leader], detail)
        await self._let_deliver()
        self._cut_off_leader()
        await self._find_leader()
        await self._depose_again()

    async def _probe_idle_leaders(self) -> None:
        """For each kind of probe, cut off an idle leader, and probe it while the others write."""
        traffic = self._traffic
        for probe in traffic.probes:
            traffic.direct({})
            await self._sleep(IDLE_SECONDS)
            traffic.probe, probed = probe, {self._leader: Work.PROBE}
            returning = dict.fromkeys(self._minority, Work.USUAL)
            self._cut_off_leader("partition-idle-leader")
            await self._find_leader(returning | probed)
            traffic.direct(dict.fromkeys(self._majority, Work.USUAL) | probed)
            await self._await_requests(lambda: traffic.served.total() >= 3 * READ_BACKS, 3 * READ_BACKS)
            await self._let_deliver()

    async def _favour_stale_log(self) -> None:
        """Let a stale node reach the voters, whom the leader keeps from campaigning until that node does."""
        if not self._minority:
            await self._strand_leader()
        await self._commit()
        stale, leader = self._minority[0], self._leader
        detail = f"{stale} is stale, and reaches the followers of {leader}"
        self._cut(partitions.between([leader], self._minority), self._minority, detail)
        await self._await_campaign(stale)
        await self._depose()

    async def _restart_voters(self) -> None:
        """Restart a node just after a bare majority has stored a write, and cut off the rest of them.

        That is done to a follower and to a leader, which save their entries in different places.
        """
        if "kill" not in self._groups:
            raise NotApplicable("kills were not chosen")
        if not self._minority:
            await self._cut_off_followers()
        for restarts_leader in self._random.sample([False, True], 2):
            await self._commit()
            voter = self._leader if restarts_leader else self._random.choice(self._followers)
            self._cut_off([node for node in self._majority if node != voter][: self._largest_minority])
            await self._restart([voter])
            await self._elect()

    # ---------------------------------------------------------------- parts of steps

    async def _reunite(self) -> None:
        """Heal the network, and let the clients work until the stale nodes have had time to catch up."""
        if self._minority and (seconds := min(self._log.seconds_owed(), ELECTION_SECONDS)):
            self._traffic.direct(dict.fromkeys(self._majority, Work.USUAL))
            await self._sleep(seconds)
        self._cut_off(())
        await self._find_leader()
        await self._serve(self._majority, Work.USUAL, min(3 * READ_BACKS, self._traffic.rate / 3))
        await self._find_leader()  # a node that returned may have caused an election

    async def _cut_off_followers(self) -> None:
        """Leave the leader with a bare majority."""
        if self._minority:
            await self._reunite()
        await self._commit()  # meanwhile the followers answer their clients, who would be stuck otherwise
        self._cut_off(self._random.sample(self._followers, self._largest_minority))

    async def _commit(self) -> None:
        """Let the leader acknowledge a write, while the other nodes get no requests."""
        self._traffic.direct({self._leader: Work.WRITE}, limit=self._traffic.burst)
        await self._await_requests(lambda: self._traffic.served[self._leader] > 0, 1)

    async def _depose(self) -> None:
        self._cut_off_leader()
        await self._strand_writes(self._random.randint(1, LONG_TAIL))
        await self._elect()

    async def _depose_again(self) -> None:
        """Give the nodes that return writes, and the leader reads: it may soon notice that it is cut off."""
        if self._random.random() < 0.5:
            await self._commit()
        returning = dict.fromkeys(self._minority, Work.USUAL)
        self._cut_off_leader()
        await self._find_leader(returning | {self._leader: Work.READ})
        await self._let_deliver()
        await self._elect()

    async def _strand_writes(self, count: int) -> None:
        """Give the leader that is cut off some writes, but not so many that the run becomes inconclusive."""
        wanted = count * self._traffic.burst
        await self._send(self._minority[0], Work.WRITE, min(wanted, self._traffic.indeterminate_budget))

    async def _elect(self) -> None:
        """Wait for a new leader, and compare the two sides: each reads what the other has acknowledged."""
        await self._find_leader({self._minority[0]: Work.READ})
        await self._read_back()
        await self._commit()
        await self._send(self._minority[0], Work.READ, 2 * self._traffic.burst)

    async def _read_back(self) -> None:
        """Let the reads go on until the leader has served enough, also to make up for stranded writes."""
        traffic, wanted = self._traffic, min(READ_BACKS, self._traffic.rate / 2)
        await self._await_requests(
            lambda: traffic.served[self._leader] >= wanted and traffic.indeterminate_budget > 1,
            2 * READ_BACKS,
        )

    async def _find_leader(self, other_work: Mapping[str, Work] = {}) -> None:
        """Send reads to the majority until it serves them and has a leader. Raises ``Stalled``."""
        traffic, majority = self._traffic, self._majority
        traffic.forget_read_backs()
        traffic.direct(dict.fromkeys(majority, Work.READ) | dict(other_work))
        give_up = self._clock() + RECOVERY_SECONDS + self._system.election_seconds
        polls = 0
        while self._clock() < give_up:
            if any(traffic.served[node] for node in majority):
                with suppress(NotApplicable):
                    busiest_first = sorted(majority, key=lambda node: -traffic.served[node])
                    leader = await self._system.leader_among(busiest_first)
                    if self._leader in self._minority:
                        self._failovers += 1
                        self._prompt_failovers += polls <= PROMPT_POLLS
                    self._note_leader(leader)
                    return
            polls += 1
            await self._sleep(STATUS_POLL_SECONDS)
        raise Stalled("an answer from a new leader")

    async def _find_leader_with_shorter_log(self) -> None:
        """Also give the stale leader as many reads as the new one has served, in case they enter the log."""
        traffic, stale = self._traffic, self._minority[0]
        await self._find_leader({stale: Work.READ})
        if self._system.has_no_status:  # other clients would be stuck in such reads for seconds
            await self._sleep(STATUS_POLL_SECONDS)  # the answers come in a batch
            await self._send(stale, Work.READ, traffic.served.total() + 2 - traffic.sent[stale])

    def _note_leader(self, leader: str) -> None:
        if self._leader in self._minority:
            self.has_deposed_a_leader = True
            self._log.reached[LEADERS_DEPOSED] += 1
        if leader != self._leader and self._system.has_no_status:
            self._log.guessed_leaders.append(LeaderChange(time=self._clock(), node=leader, term=0))
        self._leader = leader

    async def _await_campaign(self, node: str) -> None:
        """Wait until a node is a candidate, if its role shows that within the time of an election."""
        give_up = self._clock() + ELECTION_SECONDS
        while self._clock() < give_up:
            if any(one.name == node and one.role == "candidate" for one in await self._system.poll()):
                return
            await self._sleep(STATUS_POLL_SECONDS)

    # ---------------------------------------------------------------- faults

    @property
    def _majority(self) -> list[str]:
        return [node for node in self._system.nodes if node not in self._minority]

    @property
    def _followers(self) -> list[str]:
        return [node for node in self._majority if node != self._leader]

    @property
    def _largest_minority(self) -> int:
        return (len(self._system.nodes) - 1) // 2

    def _cut_off_leader(self, kind: str = "partition-leader") -> None:
        """Cut off the leader, with as many followers as leave a bare majority. All other nodes return."""
        if self._minority:
            self._log.reached[STALE_NODES_RETURNED] += len(self._minority)
        self._cut_off([self._leader, *self._random.sample(self._followers, self._largest_minority - 1)], kind)

    def _cut_off(self, minority: Sequence[str], kind: str = "partition-step") -> None:
        self._minority = minority
        detail = ", ".join(minority) + BETWEEN_SIDES + ", ".join(self._majority)
        # TCP would deliver all that the cut has held, so that no node ever missed a message.
        reset = Capability.CONNECTIONS in self._system.capabilities and self._random.random() < RESET_SHARE
        self._cut(partitions.between(minority, self._majority), minority, detail, kind, reset=reset)

    def _cut(
        self,
        links: Sequence[LinkId],
        nodes: Sequence[str],
        detail: str,
        kind: str = "partition-step",
        *,
        keeps_cut: bool = False,
        reset: bool = False,
    ) -> None:
        """Replace the cut. The new one comes first, so that no message slips through in between."""
        end_previous, self._end_cut = self._end_cut, lambda: None
        if links:
            entry = self._log.begin(kind, "partition", nodes, detail, keeps_cut=keeps_cut)
            undo = self._system.block(list(dict.fromkeys(links)), reset=reset)
            self._end_cut = lambda: self._log.end(entry, undo)
        end_previous()

    async def _restart(self, nodes: Sequence[str], while_down: Callable[[], None] = lambda: None) -> None:
        async def hold(_: Sequence[str]) -> None:
            while_down()
            await asyncio.sleep(0)

        if self._clock() + ELECTION_SECONDS > self._deadline:
            return  # they might not be back in time
        kill = Kill(targets.named(*nodes))
        if await self._log.inject("kill-step", "kill", kill, self._random, hold):
            self._log.reached["nodes restarted"] += len(nodes)

    # ---------------------------------------------------------------- waiting

    async def _send(self, node: str, work: Work, count: int) -> None:
        """Send requests to one node, which need not answer them."""
        self._traffic.direct({node: work}, limit=count)
        seconds = DELIVERY_SECONDS * (1 + count / self._traffic.burst)
        await self._await_requests(lambda: self._traffic.sent[node] >= count, count, seconds)

    async def _serve(self, nodes: Sequence[str], work: Work, count: float) -> None:
        """Send requests to some nodes, and wait until they have served ``count``. The requests go on."""
        self._traffic.direct(dict.fromkeys(nodes, work))
        await self._await_requests(lambda: self._traffic.served.total() >= count, count)

    async def _await_requests(
        self, condition: Callable[[], bool], count: float, seconds: float = REQUEST_SECONDS
    ) -> None:
        await self._until(condition, seconds + 2 * count / self._traffic.rate)

    async def _let_deliver(self) -> None:
        await self._sleep(DELIVERY_SECONDS)

    async def _sleep(self, seconds: float) -> None:
        """Sleep. Raises ``_OutOfTime`` at the deadline."""
        await asyncio.sleep(max(0.0, min(seconds, self._deadline - self._clock())))
        if self._clock() >= self._deadline:
            raise _OutOfTime

    async def _until(self, condition: Callable[[], object], seconds: float) -> bool:
        """Wait at most ``seconds`` for a condition, and return whether it holds."""
        give_up = self._clock() + seconds
        while not condition() and self._clock() < give_up:
            await self._sleep(POLL_SECONDS)
        return bool(condition())
