"""Checks the invariants in a cluster that uses the documented messages, and follows each node's state."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from enum import Enum
from typing import Any

from raftkv.lab.chaos.record import LeaderChange, Record
from raftkv.lab.chaos.systems.maelstrom.network import MessageNetwork
from raftkv.lab.chaos.systems.maelstrom.protocol import Message
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import (
    VOTE,
    Append,
    Dialect,
    Log,
    Place,
    Reply,
    RequestVote,
    Sent,
    end_of,
    terms,
)
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken
from raftkv.lab.chaos.systems.maelstrom.raft.wire import Wire


class Moment(Enum):
    """A moment at which a fault does the most harm."""

    ELECTED = "a leader has sent its first message"
    REPLICATED = "a follower has stored an entry that its leader has not yet committed"
    VOTED = "a node has granted its vote"


class Observer:
    """The observer of a network. ``broken`` is the first violation, and ``logs`` are as last shown."""

    def __init__(self, dialect: Dialect, network: MessageNetwork) -> None:
        self.wire = Wire(dialect, len(network.nodes))
        self.wire.on_broken = self._keep_first
        self.logs: dict[str, Log] = dict.fromkeys(network.nodes, ())  # as far as the messages show them
        self.broken: Broken | None = None  # the first violation
        self.on_broken: Callable[[], None] = lambda: None
        self._network = network
        self._now = 0.0  # when the latest message was sent, on the run's clock
        self._states: dict[str, dict[str, Any]] = {name: {} for name in network.nodes}  # as in the diagram
        self._awaited: dict[Moment, asyncio.Future[str]] = {}  # each gets a node's name; see await_moment

    def see(self, sender: str, message: Message) -> None:
        """Record a message between nodes, up to the first violation, which becomes the diagram's failure."""
        sent = self.wire.dialect.read(sender, message.dest, message.body)
        if sent.rpc is None or self.broken:
            return
        if error := self.observe(sent._replace(time=self._network.uptime())):
            place = {"index": self.wire.dialect.number(error.index)} if error.index else {}
            lane, rule = self._network.nodes.index(sender), error.rule
            self._network.trace.failure = {
                "lane": lane,
                "rule": rule.text,
                "source": f"paper {rule.section}",
                **place,
            }
            self.on_broken()

    def observe(self, sent: Sent) -> Broken | None:
        """Record a documented message, even after a violation. Return the first violation so far."""
        self._now = sent.time - self._network.startup_seconds
        self.wire.observe(sent)
        self._follow(sent)
        return self.broken

    def _keep_first(self, broken: Broken) -> None:
        self.broken = self.broken or broken

    def leader(self, among: Sequence[str]) -> str | None:
        """Return the one of these nodes that has led the highest term."""
        leaders = (leader.first.src for _, leader in sorted(self.wire.leaders.items(), reverse=True))
        return next((name for name in leaders if name in among), None)

    def conclude(self, record: Record) -> None:
        """Add the leaders to the facts of a run."""
        startup = self._network.startup_seconds
        record.facts["leaders"] = [
            LeaderChange(time=leader.first.time - startup, node=leader.first.src, term=term)
            for term, leader in self.wire.leaders.items()
        ]

    async def await_moment(self, moment: Moment, seconds: float) -> str | None:
        """Return the leader or voter of the next such moment, or None if the time is up first."""
        self._awaited[moment] = asyncio.get_running_loop().create_future()
        with suppress(TimeoutError):
            return await asyncio.wait_for(self._awaited[moment], seconds)
        return None

    def describe_logs(self) -> list[str]:
        """Return a line for each node's log."""
        lines = [
            f"  {name}, term {self._states[name].get('term', 0)}: [{terms(log)}]"
            for name, log in self.logs.items()
        ]
        return ["the terms in each log, as far as the messages show them:", *lines]

    def _reach(self, moment: Moment, node: str) -> None:
        if (waiting := self._awaited.pop(moment, None)) and not waiting.done():
            waiting.set_result(node)

    def _follow(self, sent: Sent) -> None:
        """Update the sender's state from what a message reveals, and signal the moment that it marks."""
        rpc, node = sent.rpc, sent.src
        assert rpc is not None, "only documented messages are followed"
        if isinstance(rpc, RequestVote):
            log = self._log_to(node, rpc.last) if self.wire.dialect.knows_last_index else self.logs[node]
            self._show(node, rpc.term, log, role="candidate", vote=node, leader="")
        elif isinstance(rpc, Append):
            if self.wire.leaders[rpc.term].first is sent:
                self._reach(Moment.ELECTED, node)
            commit = self.wire.dialect.number(rpc.commit)
            self._show(node, rpc.term, self._after(node, rpc), role="leader", leader=node, commit=commit)
        else:
            self._follow_reply(sent, rpc)

    def _follow_reply(self, sent: Sent, reply: Reply) -> None:
        node = sent.src
        if reply.ok and sent.body["type"] == VOTE:
            self._reach(Moment.VOTED, node)
            self._show(node, reply.term, self.logs[node], role="follower", vote=sent.dest)
            return
        request = self.wire.request_of(sent) if reply.ok else None
        if request is None or not isinstance(request.rpc, Append):  # the reply reveals only the node's term
            self._show(node, reply.term, self.logs[node])
            return
        append = request.rpc
        if append.end > max(append.commit, len(self.wire.committed)):
            self._reach(Moment.REPLICATED, sent.dest)
        learned_commit = self.wire.dialect.number(min(append.commit, append.end))
        commit = max(self._states[node].get("commit", 0), learned_commit)
        self._show(
            node, reply.term, self._after(node, append), role="follower", leader=sent.dest, commit=commit
        )

    def _log_to(self, node: str, last: Place) -> Log:
        """Return a node's log that ends at ``last``, or its former log if some of the entries are unknown."""
        log = self.logs[node]
        if end_of(log[: last.index]) == last:
            return log[: last.index]
        known = self.wire.log_to(last)
        return tuple(known.values()) if len(known) == last.index else log

    def _after(self, node: str, rpc: Append) -> Log:
        """Return the log of a node that has sent or accepted an AppendEntries, as far as it is known."""
        log = self.logs[node] if rpc.matches(self.logs[node]) else self._log_to(node, rpc.previous)
        return rpc.applied_to(log) if rpc.matches(log) else log

    def _show(self, node: str, term: int, log: Log, **fields: Any) -> None:
        """Record a node's state, and add a step to the report's diagram if it has changed.

        ``fields`` are what a message tells of the node's role, vote, leader and commit index.
        """
        state, old_log = self._states[node], self.logs[node]
        if term < state.get("term", 0):
            return
        if term > state.get("term", 0):  # a new term resets whatever the message does not tell
            fields = {"role": "follower", "vote": "", "leader": ""} | fields
        number = self.wire.dialect.number  # converts an index to the program's own numbering
        fields |= {"term": term, "first": number(1), "last": number(len(log))}
        if log is old_log and fields.items() <= state.items():
            return
        state |= fields
        self.logs[node] = log
        unchanged = min(len(old_log), len(log))
        while unchanged and old_log[unchanged - 1].term != log[unchanged - 1].term:  # Log Matching
            unchanged -= 1
        added = [
            [number(index), entry.term, "command" if entry.requests else "noop", ", ".join(entry.requests)]
            for index, entry in enumerate(log[unchanged:], unchanged + 1)
        ]
        text = f"{node} is {state.get('role', 'follower')} in term {term}; its log ends at {number(len(log))}"
        step = {"t": self._now, "lane": self._network.nodes.index(node), "text": text}
        self._network.trace.annotations.append(step | {"set": dict(state), "entries": added, "weight": 0})
