"""One real node, and the grader playing all its peers and clients.

``Peers`` keeps a model of the node's term, vote and log, and judges every reply by Figure 2. The node's timer
is not under its control: if it fires in the middle of a situation, the attempt is void and is repeated.
The played peers are correct: they send only what some run of Figure 2 could have made them send.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import count, groupby
from math import inf
from pathlib import Path
from random import Random
from tempfile import mkdtemp

from raftkv.classroom.project.clients import Call, Clients, Writes, index_of
from raftkv.classroom.project.errors import NoVerdict
from raftkv.classroom.project.lateness import MAX_STALLED_SHARE, Lateness
from raftkv.errors import RaftKvError
from raftkv.lab.chaos.errors import ChaosViolation
from raftkv.lab.chaos.systems.maelstrom import node as process
from raftkv.lab.chaos.systems.maelstrom.protocol import Body, Message, ProtocolError, encode
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import (
    EMPTY,
    Append,
    Dialect,
    Entry,
    Log,
    Place,
    Reply,
    RequestVote,
    Sent,
    end_of,
    shared_length,
    terms,
)
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule
from raftkv.lab.chaos.systems.maelstrom.raft.wire import Wire
from raftkv.lab.cluster.watchdog import Watchdog

TERM_STEP = 10
"""Played terms are multiples of this, so that the node's own elections rarely reach one."""

PATIENCE_SECONDS = 1.0
"""How long to wait for a reply that the node need not send. No failure follows from this limit."""

STEP_SECONDS, NUDGE_SECONDS = 0.005, 0.03

MAX_MESSAGES = 10_000
"""A wait that has not ended after this many messages never will, and fails before its timeout."""

ELECTION_GRACE_SECONDS = 0.1
"""How long a node's request_vote may lag behind its first reply in the term of that election."""

MAX_BATCH_BYTES = 40_000
"""Limit on the entries of one message. Go's line scanner stops at 64 KiB."""

SILENT = -1
"""The ``reach`` of a peer that answers nothing, not even with a refusal."""


class Interrupted(RaftKvError):
    """The node's election timer fired in the middle of a situation."""


class Suspected(Broken):
    """A rule seems broken, but unlucky timing could look the same. It counts if it happens repeatedly."""


@dataclass
class Program:
    """The program under test, the options of its grading, and what all its situations share.

    ``make_entries`` is set if the program verifies its entries; see ``raftkv.classroom.project.entry_maker``.
    """

    command: Sequence[str]
    watchdog: Watchdog
    timeout: float
    seed: int
    dialect: Dialect = field(default_factory=Dialect)
    writes: Writes = field(default_factory=Writes)
    lateness: Lateness = field(default_factory=Lateness)
    make_entries: Callable[[Log, int, int], Awaitable[Log]] | None = None


class Peers:
    """The peers of the node ``name``.

    ``term`` is the highest term that the node has shown, and ``log`` what its log must be. While it leads,
    each peer is a correct follower with the log ``logs[peer]``. It answers the requests that end at or before
    the index ``reach[peer]``; the others wait in ``held``. ``announced`` is its highest leader_commit.

    A long situation has several rounds. The current one has the number ``round``, and starts at the position
    ``round_start`` of the transcript.
    """

    def __init__(self, program: Program, stderr: process.Log, size: int) -> None:
        self.program, self.dialect = program, program.dialect
        self.random = Random(program.seed)
        self.nodes = [f"n{number}" for number in range(1, size + 1)]
        self.transcript: list[Sent | str] = []  # messages, and notes between them
        self.remarks: list[str] = []
        self.round = self.round_start = 0  # the current round, and where it starts in the transcript
        self.is_last_attempt = False
        self.was_flooded = False  # set if the node sends more messages than a wait allows
        self.was_tested = True  # a situation clears this if the machine is too busy to judge the node
        self.clock = asyncio.get_running_loop().time
        self._stderr = stderr
        self._numbers = count(1)  # for msg_id
        self._entries: dict[Place, Entry] = {}  # all that make_log has made
        self._changed = asyncio.Event()  # wakes ``wait``
        self._failure: Exception | None = None
        self._node: process.NodeProcess | None = None
        self._nudging: asyncio.TimerHandle | None = None  # the timer of ``_nudge``
        self._last_sent: Sent | None = None
        self._pings: set[int] = set()  # the msg_id of each ``_ping``
        self._early_reply: Broken | None = None  # set if the node answers a client before the commit

    # ---------------------------------------------------------------- the process

    async def start(self, name: str = "n1") -> None:
        """Start a node with an empty directory."""
        await self.kill()
        self.name = name
        self.others = [one for one in self.nodes if one != name]
        self.wire = Wire(self.dialect, len(self.nodes), self.others)
        self.clients = Clients(name, self.wire, self.program.writes)
        self.term = self.announced = 0  # the highest term and leader_commit that the node has sent
        self._played = 0  # the highest term that the played peers know
        self._leading = 0  # the term in which the peers answer the node as its followers, or 0
        self._last_election = 0  # the highest term in which the node has asked for votes
        self.log: Log = ()  # what the node's log must be
        self.logs: dict[str, Log] = dict.fromkeys(self.others, ())  # the peers' logs
        # The index up to which each peer answers AppendEntries.
        self.reach: dict[str, float] = dict.fromkeys(self.others, SILENT)
        self.held: list[Sent] = []  # AppendEntries that the peers have not answered yet
        self.appends = Counter[str]()  # the number of AppendEntries to each peer
        self.campaigns: dict[int, dict[str, Sent]] = {}  # the node's RequestVotes, by term and peer
        self._replies: dict[tuple[str, int], Sent] = {}  # the node's replies, by peer and msg_id
        self._directory = Path(mkdtemp(dir=self.program.watchdog.directory))
        await self._boot()

    async def restart(self) -> None:
        """Kill the node, and start it again on its directory."""
        await self.kill()
        self.note(f"{self.name} is killed and started again")
        self.wire.restarted(self.name)
        self.term = self.wire.promised(self.name)
        self.campaigns.clear()
        self.stop_following()
        await self._boot()

    async def kill(self) -> None:
        """End the process."""
        node, self._node = self._node, None
        if node is not None:
            node.kill_now()
            killing = asyncio.create_task(node.kill(self.program.watchdog))
            try:
                await asyncio.shield(killing)
            finally:
                await killing  # also if the situation is cancelled

    async def _boot(self) -> None:
        """Start the process on its directory, and wait until it has answered ``init``."""
        self._may_disregard = True  # it may think that it has a leader, and ignore candidates (§6)
        self._dying = False
        self._kills_at = ""  # the peer to which the next reply gets the node killed
        node = self._node = process.NodeProcess(self.name, self._stderr, self._receive, self._fail)
        await node.start(self.program.command, self._directory, self.program.watchdog)
        call = self.call({"type": "init", "node_id": self.name, "node_ids": self.nodes})
        if not await self.wait(lambda: call.reply is not None, self.program.timeout):
            if self.program.lateness.stalled_share(self.program.timeout) > MAX_STALLED_SHARE:
                raise Interrupted(f"{self.name} did not answer init in time")
            advice = "end each message with a newline, and flush stdout"
            node.fail(f"did not answer init within {self.program.timeout:g} s; {advice}")
        await self.wait(lambda: True, 0)  # raises the failure, if there is one

    def _fail(self, text: str) -> None:
        if not self._dying:
            self._failure = self._failure or ChaosViolation("protocol", text)
            self._changed.set()

    # ---------------------------------------------------------------- messages

    def note(self, text: str) -> None:
        """Add a line to the transcript."""
        self.transcript.append(text)

    def begin_round(self, number: int) -> None:
        """Mark the start of a round. A report leaves out the earlier messages, unless they are evidence."""
        self.round, self.round_start = number, len(self.transcript)

    def exchanged_with(self, peer: str) -> list[Sent]:
        """Return the messages of this round to and from a peer."""
        recent = self.transcript[self.round_start :]
        return [one for one in recent if isinstance(one, Sent) and peer in (one.src, one.dest)]

    def played_requests(self) -> list[Sent | str]:
        """Return the AppendEntries that the node got, and the notes."""
        return [
            one
            for one in self.transcript
            if isinstance(one, str) or (isinstance(one.rpc, Append) and one.dest == self.name)
        ]

    def send(self, sent: Sent) -> None:
        """Give the node a message. Raises ``NoVerdict`` if no correct peer could have sent it."""
        if sent.body["type"] != "init":
            self.transcript.append(sent)
        try:
            self.wire.observe(sent)
        except Broken as error:
            raise NoVerdict(f"a bug in the grader made its own peers break a rule: {error}") from None
        if sent.rpc and sent.rpc.term in self.wire.leaders:
            leader = self.wire.leaders[sent.rpc.term].first.src
            if not self.wire.could_win(leader, sent.rpc.term):
                raise NoVerdict(f"a bug in the grader left {leader} without a majority of the votes")
        self._write(sent)

    def repeat(self, replies: Sequence[Sent]) -> None:
        """Deliver replies twice more, so that one peer's could pass for those of a majority."""
        for reply in [*replies, *replies]:
            self.send(reply._replace(is_repeat=True))

    def _write(self, sent: Sent) -> None:
        """Write a message to the node's stdin.

        A node that buffers its input may overlook replies until more arrives, so ``_nudge`` follows them with
        harmless requests.
        """
        assert self._node is not None
        self._last_sent = sent
        self._node.write(encode(sent.src, sent.dest, sent.body).line)
        if isinstance(sent.rpc, Reply) and self._nudging is None:
            self._nudge(self._node, None, NUDGE_SECONDS)

    def _nudge(self, node: process.NodeProcess, ping: Sent | None, seconds: float) -> None:
        """Follow a burst of replies with stale requests, until the node answers one.

        A node that calls select() on a buffered stdin sees the rest of a burst only when more input arrives.
        Among real nodes, more always does. ``ping`` is the last such request, and ``seconds`` the delay.
        """

        def send() -> None:
            """Send another ping (a stale request) and double the delay, unless the last one was answered."""
            self._nudging = None
            if node is not self._node:  # it was killed meanwhile
                return
            is_answered = ping is not None and self.reply_to(ping) is not None
            if not is_answered and seconds < PATIENCE_SECONDS:
                self._nudge(node, self._ping(), seconds * 2)
            elif ping is not None and self._last_sent is not ping:  # another burst has followed the ping
                self._nudge(node, None, NUDGE_SECONDS)

        self._nudging = asyncio.get_running_loop().call_later(seconds, send)

    def _ping(self) -> Sent:
        """Send a request that changes nothing. The transcript leaves out it and its reply."""
        rpc = RequestVote(max(0, self.term - 1), EMPTY)
        number = next(self._numbers)
        request = self.dialect.request(self.others[-1], self.name, rpc, number)
        self._pings.add(number)
        self._write(request)
        return request

    def _receive(self, message: Message) -> None:
        """Record a message from the node, and pass it to the client or peer that it is for."""
        if self._dying or self._failure:
            return
        sent = self.dialect.read(self.name, message.dest, message.body)
        number = sent.body.get("in_reply_to")
        is_refusal = isinstance(sent.rpc, Reply) and not sent.rpc.ok
        answers_ping = is_refusal and type(number) is int and number in self._pings
        is_to_client = sent.dest in self.clients.calls
        is_routine = answers_ping or sent.body.get("type") == "init_ok"
        if not is_routine and (is_to_client or sent.dest in self.nodes):
            self.transcript.append(sent)
        try:
            if is_to_client:
                self._on_client_reply(sent)
            elif sent.dest == self.name and self._node:
                self._node.write(message.line)
            elif sent.dest in self.others and sent.rpc:
                self._on_rpc(sent)
        except ProtocolError:
            raise
        except Exception as error:  # noqa: BLE001 (``wait`` raises it; the event loop would only log it)
            self._failure = error
        self._changed.set()

    def _on_rpc(self, sent: Sent) -> None:
        """Check a message to a peer, update the model of the node, and answer an AppendEntries if due."""
        rpc = sent.rpc
        assert rpc is not None
        if isinstance(rpc, Reply):
            number = sent.body.get("in_reply_to")
            if type(number) is int:
                self._replies[sent.dest, number] = sent
            if self._node and sent.dest == self._kills_at:
                self._node.kill_now()  # before it can save what it should have saved before this reply
                self._dying = True
        self.wire.observe(sent)
        self.term = max(self.term, rpc.term)
        if isinstance(rpc, RequestVote):
            self.campaigns.setdefault(rpc.term, {})[sent.dest] = sent
            self._last_election = max(self._last_election, rpc.term)
            # If its own timer has fired, it has no leader. With one, it may ignore candidates (§6).
            if rpc.term > self._played:
                self._may_disregard = False
        elif isinstance(rpc, Append):
            self._may_disregard = True
            self.appends[sent.dest] += 1
            self.announced = max(self.announced, rpc.commit)
            if rpc.term == self._leading and rpc.previous.index >= 0:  # the peers follow it in this term
                if rpc.matches(self.log):
                    self.log = rpc.applied_to(self.log)
                self._answer_or_hold(sent)

    async def wait(self, done: Callable[[], object], seconds: float) -> bool:
        """Wait until ``done()`` is true, and return False if the time is up first.

        Raises any failure that the node's messages have shown. A flood of messages ends the wait early.
        """
        limit = len(self.transcript) + MAX_MESSAGES
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not (self._failure or done() or self._early_reply or len(self.transcript) > limit):
                    self._changed.clear()
                    await self._changed.wait()
        if self._early_reply:  # it has answered a client before the commit, which becomes the failure
            await self._await_cause()
        if self._failure:
            raise self._failure
        if len(self.transcript) > limit:
            self.was_flooded = True
        return bool(done())

    async def _await_cause(self) -> None:
        """After an early reply, wait for a leader_commit that shows a wrong commitIndex behind it."""
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_SECONDS):
                while not self._failure:
                    self._changed.clear()
                    await self._changed.wait()
        self._failure = self._failure or self._early_reply

    async def watch(self, done: Callable[[], object], seconds: float) -> list[float]:
        """Wait as ``wait`` does, in short steps. Return their durations, which show the grader's stalls."""
        steps, deadline = [], self.clock() + seconds
        while (before := self.clock()) < deadline and not done():
            await self.wait(done, STEP_SECONDS)
            steps.append(self.clock() - before)
        return steps or [inf]  # without any step, the time of the event is unknown

    async def expect(self, done: Callable[[], object], rule: Rule, what: str) -> None:
        """Wait for the node to do ``what``, which ``rule`` demands."""
        begun = self.clock()
        await self.wait(lambda: done() or self._has_stepped_down(), self.program.timeout)
        if not done():
            self._check_still_leading()
            raise Broken(
                rule, f"{self.name} did not {what} in {self.clock() - begun:.0f} s", check="progress"
            )

    def _has_stepped_down(self) -> bool:
        """Return whether the node has left the term in which the peers follow it."""
        return self._leading != 0 and self.term > self._leading

    def _check_still_leading(self) -> None:
        if self._has_stepped_down():
            raise Interrupted(f"{self.name} gave up its leadership")

    @contextmanager
    def blaming(self, rule: Rule, *others: Rule) -> Iterator[None]:
        """During the block, report a violation of one of ``others`` as a violation of ``rule``.

        Use it once the node has shown that it keeps ``others``, so that ``rule`` is the only explanation.
        """
        try:
            yield
        except Broken as error:
            if error.rule in others:
                error.rule, error.evidence = rule, ()
            raise

    # ---------------------------------------------------------------- playing candidates and leaders

    def new_term(self) -> int:
        """Return a term for a played peer: a multiple of ``TERM_STEP`` well above every term so far."""
        highest = max(self.term, self._played)  # of the node, and of the played peers
        nearest_multiple = (highest + TERM_STEP // 2) // TERM_STEP * TERM_STEP
        self._played = nearest_multiple + TERM_STEP
        return self._played

    @property
    def batch(self) -> int:
        """The number of entries that fit into one message."""
        return max(1, MAX_BATCH_BYTES // max(len(str(one.fields)) for one in self.dialect.writes))

    async def make_log(self, *entry_terms: int, after: Log = ()) -> Log:
        """Return ``after`` extended by one entry for each of these terms.

        The entries are copies of writes that the program itself has encoded. If it rejects copies, they are
        ``genuine``: made by a second node of the program.
        """
        log = list(after)
        for term, run in groupby(entry_terms):
            number = len(list(run))
            genuine = await self._genuine(tuple(log), term, number)
            for offset in range(number):
                original = self.dialect.writes[len(self._entries) % len(self.dialect.writes)]  # each in turn
                new = genuine[offset] if genuine else Entry(term, original.fields)
                # Log Matching: all logs have the same entry at the same index and term.
                log.append(self._entries.setdefault(Place(term, len(log) + 1), new))
        return tuple(log)

    async def _genuine(self, log: Log, term: int, number: int) -> Log:
        """Return the next ``number`` entries of a term after ``log``, as the program itself makes them.

        ``program.make_entries`` gets them from a second node. It is None if the program accepts copied
        entries, and then the result is empty.
        """
        if self.program.make_entries is None:
            return ()
        before = tuple(entry for entry in log if entry.term < term)
        known = len(log) - len(before)  # the entries of this term that ``log`` already has
        # Pause the node, or it would campaign meanwhile, pass the entries' term, and spoil the attempt.
        node = self._node
        assert node is not None
        await asyncio.to_thread(node.pause, paused=True)  # noqa: TID251 (this scans all processes)
        try:
            made = await self.program.make_entries(before, term, known + number)
        finally:
            await asyncio.to_thread(node.pause, paused=False)  # noqa: TID251 (this scans all processes)
        return made[known:]

    def used_keys(self) -> list[int]:
        """Return the keys of the writes in the logs made so far."""
        return sorted({key for entry in self._entries.values() for key in self.program.writes.of(entry)})

    def post(self, src: str, rpc: RequestVote | Append) -> Sent:
        """Send a request without waiting for its reply."""
        sent = self.dialect.request(src, self.name, rpc, next(self._numbers))
        self.send(sent)
        return sent

    def reply_to(self, request: Sent) -> Sent | None:
        """Return the node's reply to a request, if it has come."""
        return self._replies.get((request.src, request.body["msg_id"]))

    async def _ask(self, src: str, rpc: RequestVote | Append, *, is_due: bool, kill: bool) -> Reply | None:
        """Send a request, and check the reply's term. Return None if the node ignores the request.

        Unless a reply ``is_due``, silence is as good as a refusal, and is not waited out.
        With ``kill``, the node is killed right after its reply.
        """
        self._kills_at = src if kill else ""
        term, elections = self.term, len(self.campaigns)  # before the request
        request = self.post(src, rpc)
        if not is_due and not self._leading:  # a silent node will at least start its next election
            await self.wait(
                lambda: self.reply_to(request) or len(self.campaigns) > elections, self.program.timeout
            )
        await self.wait(lambda: self.reply_to(request), self.program.timeout if is_due else PATIENCE_SECONDS)
        if (sent := self.reply_to(request)) is None:
            if is_due and rpc.term <= term and not self.is_last_attempt:
                raise Interrupted(f"{self.name} may have been in a later term when it ignored a request")
            self._played = max(self._played, self.term)
            return None
        reply = sent.rpc
        assert isinstance(reply, Reply)
        if rpc.term < term and reply.ok:
            raise Broken(
                Rule.STALE_TERM, f"{self.name} was in term {term}, but accepted a request of term {rpc.term}"
            )
        # The reply must have the higher of the two terms. But a node that has a leader may refuse a candidate
        # without adopting its term (§6).
        is_disregarded = isinstance(rpc, RequestVote) and self._may_disregard and not reply.ok
        lowest_term = term if is_disregarded else max(term, rpc.term)
        if reply.term < lowest_term:
            rule = Rule.STALE_TERM if rpc.term < term else Rule.HIGHER_TERM
            text = f"{self.name} has seen term {max(term, rpc.term)}, but its reply has term {reply.term}"
            raise Broken(rule, text)
        await self._check_no_election(sent)
        return reply

    async def _check_no_election(self, reply: Sent) -> None:
        """Raise if a reply's term is higher than any that the played peers know.

        If the node's own election explains that, the attempt is void (``Interrupted``). Otherwise the node
        seems to have made the term up (``Suspected``).
        """
        assert reply.rpc is not None
        if (term := reply.rpc.term) <= self._played:
            return
        if await self.wait(lambda: self._last_election >= term, ELECTION_GRACE_SECONDS):
            raise Interrupted(f"{self.name} started an election")
        text = f"{self.name} sent {reply.body['type']} with term {term}, but it has seen only term"
        raise Suspected(Rule.REPLY_TERM, f"{text} {self._played} and has started no election since")

    async def vote(self, src: str, last: Place | None = None, term: int = 0, *, kill: bool = False) -> int:
        """As the candidate ``src``, ask for the node's vote and judge its answer. Return the term.

        ``last`` is the end of the candidate's log, by default the same as the node's. A ``term`` of 0 means a
        new one. With ``kill``, the node is killed right after its reply. A node that has just heard from a
        leader may disregard a candidate (§6), and is then asked again later.
        """
        own_last = end_of(self.log)
        rpc = RequestVote(term or self.new_term(), own_last if last is None else last)
        is_stale = rpc.term < self.term
        voted_for = self.wire.vote_of(self.name, rpc.term)
        may_disregard = self._may_disregard
        must_grant = not (may_disregard or is_stale or voted_for or rpc.last < own_last)
        reply = await self._ask(src, rpc, is_due=must_grant, kill=kill)
        both_logs = f"{src}, whose log {self._ends(rpc.last)}; its own log {self._ends(own_last)}"
        # A refusal says nothing about the logs if the candidate's was good enough, or its term was ignored.
        is_inconclusive = rpc.last >= own_last or not reply or reply.term < rpc.term
        if reply and reply.ok:
            if rpc.last < own_last:
                raise Broken(Rule.UP_TO_DATE, f"{self.name} voted for {both_logs}")
        elif may_disregard and not term and is_inconclusive:
            if kill:
                await self.restart()
            else:
                await self.campaign()  # after its timeout, the node has no leader to be loyal to
            return await self.vote(src, last, kill=False)
        elif voted_for == src and not is_stale:
            self.remarks.append(
                f"{self.name} refuses a repeated request of the candidate that it voted for. That is safe, "
                "but Figure 2 grants it, in case the first reply was lost."
            )
        elif must_grant:
            verb = "refused" if reply else "ignored"
            text = f"{self.name} had not voted in term {rpc.term}, but {verb} {both_logs}"
            raise Broken(Rule.GRANT_VOTE, text, check="progress")
        return rpc.term

    def _ends(self, last: Place) -> str:
        index = last.index + self.dialect.empty_vote.index + self.dialect.vote_shift
        return f"ends at index {index}, term {last.term}" if last.index else "is empty"

    async def append(
        self, src: str, term: int, log: Log, previous: int = 0, commit: int = 0, *, kill: bool = False
    ) -> bool:
        """Send the entries of ``log`` after index ``previous``, and return whether the node accepts them.

        The node must accept them if the term is not stale and its log has the previous entry, and must not
        otherwise. With ``kill``, the node is killed right after its reply.
        """
        rpc = Append(term, end_of(log[:previous]), log[previous:], commit)
        is_stale = term < self.term and term < self._played  # _played is the peers' highest term
        matches = rpc.matches(self.log)
        self._played = max(self._played, term)
        if not is_stale:
            self.stop_following()
            self._may_disregard = True  # it now has a leader, and may ignore candidates (§6)
        reply = await self._ask(src, rpc, is_due=not is_stale, kill=kill)
        if is_stale:
            return False
        if matches and reply and not reply.ok and not kill:  # as a node may while it changes its role
            reply = await self._ask(src, rpc, is_due=True, kill=False)
        if reply is None:
            raise Broken(Rule.PREVIOUS_ENTRY, f"{self.name} did not answer append_entries", check="progress")
        if reply.ok != matches:
            verb, has = ("accepted", "lacks") if reply.ok else ("refused", "has")
            wanted = self.dialect.name(rpc.previous) if previous else "the start of every log"
            text = f"{self.name} {verb} append_entries, although its log [{terms(self.log)}] {has} {wanted}"
            raise Broken(Rule.PREVIOUS_ENTRY, text)
        if matches:
            self.log = rpc.applied_to(self.log)
        return matches

    async def load(self, log: Log, src: str = "n2", commit: int = 0) -> int:
        """Send a whole log as the leader of a new term, and return that term."""
        term = self.new_term()
        await self.append(src, term, log, previous=0, commit=commit)
        return term

    # ---------------------------------------------------------------- playing voters

    async def campaign(self, above: int | None = None) -> int:
        """Wait until the node has asked every peer for its vote in a new term, and return that term."""
        self.stop_following()
        floor = self.term if above is None else above

        def newest() -> int:
            return max(
                (term for term, asked in self.campaigns.items() if len(asked) == len(self.others)), default=0
            )

        what = f"ask every peer for its vote in a term above {floor}"
        await self.expect(lambda: newest() > floor, Rule.ELECTION_TIMEOUT, what)
        self._played = max(self._played, newest())
        return newest()

    async def check_log(self, rule: Rule) -> None:
        """Wait for an election, whose requests show where the node's log ends."""
        term = await self.campaign()
        request = self.campaigns[term][self.others[0]].rpc
        assert isinstance(request, RequestVote)
        shown, right = request.last, end_of(self.log)
        if shown == right:
            return
        if shown.index and all(place.term != shown.term for place in self.wire.links):
            rule = Rule.LAST_ENTRY  # it never got an entry of that term, so the mistake is in the request
        text = f"{self.name} should have the log [{terms(self.log)}], which {self._ends(right)}"
        raise Broken(rule, f"{text}, but its request_vote says that its log {self._ends(shown)}")

    def ballot(self, term: int, voter: str, *, ok: bool = True, reply_term: int = 0) -> Sent:
        """Return a peer's answer to the node's request for its vote in a term, without sending it."""
        return self.dialect.reply(self.campaigns[term][voter], Reply(reply_term or term, ok))

    def send_late_ballots(self, term: int, *, ok: bool) -> None:
        """Deliver the answers of the peers whose votes the node did not need to win a term."""
        for peer in self.others:
            if self.wire.vote_of(peer, term) is None:
                self.send(self.ballot(term, peer, ok=ok))

    async def elect(
        self,
        reach: float = inf,
        logs: Sequence[Log] = (),
        *,
        unanimous: bool = False,
        above: int | None = None,
    ) -> int:
        """Give the node a bare majority of votes, and return its term.

        Its followers then answer the requests that end at or before the index ``reach``. They have ``logs``,
        by default the node's own. With ``unanimous``, all vote that may. The term is higher than ``above``.
        """
        deadline = self.clock() + self.program.timeout
        self.logs = dict(zip(self.others, logs or [self.log] * len(self.others), strict=True))
        voters = [peer for peer, log in self.logs.items() if end_of(log) <= end_of(self.log)]
        if not unanimous:
            voters = voters[: len(self.nodes) // 2]
        while self.clock() < deadline:
            term = await self.campaign(above)
            above = term  # if it does not lead this term, wait for the next
            self.reach, self._leading = dict.fromkeys(self.others, reach), term
            for voter in voters:
                self.send(self.ballot(term, voter))
            await self.wait(lambda: term in self.wire.leaders or self.term > term, deadline - self.clock())  # noqa: B023
            if term in self.wire.leaders:
                return term
        text = f"{self.name} got the votes of {' and '.join(voters)}, but sent no append_entries"
        raise Broken(Rule.WIN_ELECTION, f"{text} in {self.program.timeout:g} s", check="progress")

    async def settle(self) -> None:
        """Wait until the node has acted on everything so far: for two heartbeats, or for an election."""
        await self.catch_up()
        before, term = self.appends.copy(), self.term

        def is_settled() -> bool:
            new_appends = self.appends - before  # by peer
            return self.term > term or any(number >= 2 for number in new_appends.values())

        await self.wait(is_settled, self.program.timeout)

    async def catch_up(self, *, briefly: bool = False) -> None:
        """Wait until the node has read everything so far, by sending a stale request after it.

        A node may ignore that request. Then a leader's next two heartbeats end the wait if it is ``briefly``.
        """
        peer = self.others[-1]
        request, before = self._ping(), self.appends[peer]

        def is_done() -> bool:
            has_sent_two_heartbeats = self.appends[peer] >= before + 2
            return self.reply_to(request) is not None or (briefly and has_sent_two_heartbeats)

        await self.wait(is_done, PATIENCE_SECONDS)
        if reply := self.reply_to(request):
            await self._check_no_election(reply)

    # ---------------------------------------------------------------- playing followers

    def stop_following(self) -> None:
        """Stop answering the node as its followers."""
        self._leading = 0
        self.held = []

    def let(self, reach: float, *peers: str) -> None:
        """Let peers acknowledge the node's log up to the index ``reach``, and answer what that releases.

        With ``inf`` they answer every request, and with ``SILENT`` none.
        """
        self.reach |= dict.fromkeys(peers, reach)
        waiting, self.held = self.held, []
        for request in waiting:
            self._answer_or_hold(request)

    def _answer_or_hold(self, request: Sent) -> None:
        """Answer an AppendEntries as its follower, or keep it in ``held`` for later.

        A follower answers if the request ends at or before the index ``reach``, or if it must refuse the
        request. A ``SILENT`` one answers nothing.
        """
        assert isinstance(request.rpc, Append)
        reach = self.reach[request.dest]
        is_refused = reach > SILENT and not request.rpc.matches(self.logs[request.dest])
        is_due = is_refused or request.rpc.end <= reach
        if is_due and not self._early_reply:  # an answer would hide that a client got its reply too early
            self.answer(request)
        else:
            self.held.append(request)

    def answer(self, request: Sent) -> None:
        """Answer an AppendEntries as a correct follower does."""
        self.send(self.handle(request))

    def handle(self, request: Sent) -> Sent:
        """Let a follower handle an AppendEntries, and return its reply without sending it."""
        rpc, peer = request.rpc, request.dest
        assert isinstance(rpc, Append)
        log = self.logs[peer]
        ok = rpc.matches(log)
        if ok:
            log = self.logs[peer] = rpc.applied_to(log)
        else:  # its hints are those of a follower that has dropped its conflicting entries
            before_refused = log[: rpc.previous.index - 1]
            log = log[: shared_length(before_refused, self.log)]
        return self.dialect.reply(request, Reply(rpc.term, ok), end_of(log))

    async def held_for(self, peer: str, index: int = 0) -> Sent:
        """Wait for an unanswered AppendEntries to a peer that reaches ``index``, and return the newest."""

        def found() -> list[Sent]:
            to_peer = [sent for sent in self.held if sent.dest == peer]
            return [sent for sent in to_peer if isinstance(sent.rpc, Append) and sent.rpc.end >= index]

        what = f"entry {self.dialect.number(index)}" if index else "append_entries"
        await self.expect(found, Rule.REPLICATE, f"send {what} to {peer}")
        return found()[-1]

    # ---------------------------------------------------------------- playing clients

    def call(self, request: Body) -> Call:
        """Send a request from a new client."""
        client = self.program.writes.new_client()
        call = self.clients.calls[client] = Call(request, self.clients.acknowledged)
        sent = Sent(client, self.name, request | {"msg_id": 1})
        call.messages.append(sent)
        self.send(sent)
        return call

    def new_write(self, key: int | None = None) -> Body:
        """Return a request that writes a new value, by default to a new key."""
        return self.program.writes.new(key)

    def _on_client_reply(self, sent: Sent) -> None:
        """Check a reply to a client.

        If a leader answers before its entry is committed, keep the error instead of raising it.
        ``_await_cause`` then gives the node time to show the cause, a wrong leader_commit.
        """
        try:
            self.clients.on_reply(sent, self.log)
        except Broken as error:
            if self._early_reply:
                return
            if not error.index or self._leading not in self.wire.leaders:
                raise
            text = f"{error}: {self.wire.support(self._leading, error.index)}"
            evidence = [*self.transcript[self.round_start :]]
            self._early_reply = Broken(error.rule, text, evidence)

    async def propose(self) -> int:
        """Send the leader a write, and return its index once the leader has sent it to any peer."""
        write = self.call(self.new_write()).request
        what = f"replicate the write of {write['value']}"
        await self.expect(lambda: index_of(write, self.log), Rule.REPLICATE, what)
        return index_of(write, self.log)

    async def serve(self, request: Body, rule: Rule = Rule.COMMIT) -> None:
        """Send the leader a request until it answers. A new leader may refuse or drop it for a while."""
        calls: list[Call] = []
        deadline = self.clock() + self.program.timeout
        while self.clock() < deadline:
            calls.append(self.call(request))
            if await self.wait(lambda: any(call.is_served for call in calls), PATIENCE_SECONDS / 4):
                return
            self._check_still_leading()
        have = [peer for peer, log in self.logs.items() if end_of(log) == end_of(self.log)]
        text = f"{self.name} did not answer a {request['type']} in {self.program.timeout:g} s"
        text += f"; the followers with its whole log are: {', '.join(have) or 'none'}"
        raise Broken(rule, text, check="progress")


@asynccontextmanager
async def playing(program: Program, stderr: process.Log, size: int) -> AsyncIterator[Peers]:
    """Provide the peers of a node that is not started yet, and kill the node at the end."""
    peers = Peers(program, stderr, size)
    try:
        yield peers
    finally:
        await peers.kill()
