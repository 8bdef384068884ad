"""The state of a chapter's cluster and its client at one moment, and plain sentences about what has changed.

The sentences use only the words that the reader knows. ``unknown`` are those that a later screen defines.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from raftkv.lab.rafttest.describe import name
from raftkv.raft import NO_NODE, Entry, EntryKind, Message, Role, decode_configuration
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    PreVoteReply,
    RequestPreVote,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from raftkv.raft.quorum import majority

READ = "read x"
"""The command of every read."""

MISLED = "The client has been misled."
"""The sentence that ends the caption of a move which has made an answer false."""

MAX_CAPTION_CHARACTERS = 140
"""The room beside the Next button, which is three lines. A longer caption loses some of its sentences."""


class Server(NamedTuple):
    """One server as drawn. If it is down, it has only the term and the log, from its disk."""

    role: Role | None
    term: int
    vote: int
    log: tuple[Entry, ...]
    commit: int
    data: dict[str, str]

    def has(self, index: int, term: int) -> bool:
        """Return whether it has this entry. An index that a snapshot covers counts."""
        first = self.log[0].index if self.log else self.commit + 1
        return index < first or any((entry.index, entry.term) == (index, term) for entry in self.log)

    @property
    def last(self) -> tuple[int, int]:
        """The term and index of the last entry. The greater pair is more up-to-date."""
        return (self.log[-1].term, self.log[-1].index) if self.log else (0, 0)


class Request(NamedTuple):
    """A request of the client. ``server`` is NO_NODE while the client has not found a leader.

    ``position`` is the index of a write's entry, or the context of a read. ``fresh_from`` is the index of the
    last write that was answered before this request began. ``answered_at`` is the index that the server had
    applied when it answered a read, and ``answer_term`` its term when it answered a write.
    """

    command: str
    fresh_from: int = 0
    server: int = NO_NODE
    term: int = 0
    position: int = 0
    answer: str = ""
    answered_at: int = 0
    answer_term: int = 0
    refusal: str = ""
    client: str = ""
    """The name of its client, on a screen that has several."""
    is_abandoned: bool = False
    """Whether its server crashed, refused it or stopped leading, so that the client may retry."""
    is_pending: bool = False
    """Whether its server remembers it. A write is answered if it is applied, even after a step-down."""

    @property
    def is_payment(self) -> bool:
        """Whether it adds to x."""
        return self.command.startswith("x+")

    @property
    def is_waiting(self) -> bool:
        """Whether the client expects an answer."""
        return not self.answer and not self.is_abandoned


class Moment(NamedTuple):
    """The servers by id, and the client's requests so far."""

    servers: dict[int, Server]
    requests: tuple[Request, ...]

    @property
    def leaders(self) -> list[int]:
        """The servers that believe that they lead. The one of the highest term is the last."""
        leaders = [node for node, server in self.servers.items() if server.role is Role.LEADER]
        return sorted(leaders, key=lambda node: self.servers[node].term)

    @property
    def payments(self) -> int:
        """The number of payments that the client has asked for. A retry is not another one."""
        return len({request.command for request in self.requests if request.is_payment})

    def is_safe(self, entry: Entry) -> bool:
        """Return whether a majority has an entry, and every other log is less up-to-date than that entry.

        Then only a server that has the entry can win an election, and no such leader's repairs change that.
        """
        others = [server for server in self.servers.values() if not server.has(entry.index, entry.term)]
        is_on_majority = len(self.servers) - len(others) >= majority(list(self.servers))
        return is_on_majority and all(server.last < (entry.term, entry.index) for server in others)


_VOTE = re.compile(r"n(\d) (votes|does not vote|would vote|would not vote) for n(\d)(?: in term (\d+))?")
_REFUSAL = "refused: "
_ROUTINE = re.compile(r" (stores?|apply|applies|commits? the no-op) ")


def caption(sentences: Sequence[str]) -> str:
    """Join a move's sentences. If they are too long, leave out routine replication, and then the oldest."""
    kept = sorted(sentences, key=lambda sentence: sentence == MISLED)  # MISLED goes last, and so is kept
    ellipsis = ""
    while len(kept) > 1 and len(" ".join(kept)) > MAX_CAPTION_CHARACTERS:
        if routine := [sentence for sentence in kept if _ROUTINE.search(sentence)]:
            kept.remove(routine[0])
        else:
            del kept[0]
            ellipsis = "… "
    return ellipsis + " ".join(kept)


def narrate(before: Moment, after: Moment, output: Sequence[str], unknown: Collection[str]) -> list[str]:
    """Return sentences about what happened between two moments. ``output`` is that of the commands."""
    events: list[tuple[int, str]] = []  # a server, and what it does: (2, "crashes")
    if "vote" not in unknown:
        for line in output:
            if vote := _VOTE.match(line):
                voter, verb, candidate, term = vote.groups()
                text = f"{verb} for n{candidate}"
                if verb == "does not vote":
                    text += _why_no_vote(after, int(voter), int(candidate), int(term), unknown)
                events.append((int(voter), text))
    for node, server in after.servers.items():
        earlier = before.servers.get(node, server)
        events += [(node, text) for text in _role_events(earlier, server, unknown)]
        if earlier.role is not None and server.role is not None:
            events += [(node, text) for text in _log_events(earlier, server, unknown)]
    subjects: dict[str, list[int]] = {}  # servers that do the same share a sentence
    for node, predicate in events:
        subjects.setdefault(predicate, []).append(node)
    sentences = [_sentence(sorted(set(nodes)), predicate) for predicate, nodes in subjects.items()]
    sentences += [f"Refused: {line.removeprefix(_REFUSAL)}." for line in output if line.startswith(_REFUSAL)]
    for request in after.requests:
        if request.answer and request not in before.requests:
            sentences.append(f"{name(request.server)} answers {request.command} with “{request.answer}”.")
    return sentences


def _why_no_vote(moment: Moment, voter: int, candidate: int, term: int, unknown: Collection[str]) -> str:
    """Return the end of a sentence about a refused vote, or "" if the reader cannot know the reason yet."""
    voting, asking = moment.servers[voter], moment.servers[candidate]
    if voting.term > term:
        return ", whose request has an old term"
    if voting.vote not in (NO_NODE, candidate):
        return ", having voted already"
    if "up-to-date" not in unknown and asking.log and asking.last < voting.last:
        return ", whose log is behind"
    return ""


def _role_events(before: Server, after: Server, unknown: Collection[str]) -> Iterator[str]:
    """Yield what a server's change of role means, such as "crashes". Its role is None while it is down.

    ``unknown`` has the words that the reader has not learned yet.
    """
    knows_elections = "election" not in unknown
    if (before.role, before.term) == (after.role, after.term):
        return
    if after.role is None:
        yield "crashes"
    elif before.role is None:
        yield "restarts"
    elif after.role is Role.LEADER:
        yield f"wins the election for term {after.term}" if knows_elections else "takes over"
    elif after.role is Role.CANDIDATE:
        yield f"starts an election for term {after.term}" if knows_elections else "offers to take over"
    elif after.role is Role.PRE_CANDIDATE:
        yield "asks whether an election could be won"
    elif before.role is Role.LEADER:
        yield "stops leading"


def _log_events(before: Server, after: Server, unknown: Collection[str]) -> Iterator[str]:
    """Yield what a server has done with its entries, such as "stores x=1 and x=2".

    ``unknown`` has the words that the reader has not learned yet.
    """
    snapshot_index = after.log[0].index - 1 if after.log else after.commit
    missing = [entry for entry in before.log if entry not in after.log]
    changes = {
        "deletes": [entry for entry in missing if entry.index > snapshot_index],  # not just compacted
        "stores": [entry for entry in after.log if entry not in before.log],
    }
    committed = [entry for entry in after.log if before.commit < entry.index <= after.commit]
    if "committed" not in unknown:
        if after.role is Role.LEADER:
            changes["commits"] = committed
        elif after.data != before.data:
            changes["applies"] = [entry for entry in committed if entry.kind == EntryKind.COMMAND]
    for verb, entries in changes.items():
        if labels := _labels(entries, unknown):
            yield f"{verb} {labels}"


def _labels(entries: Sequence[Entry], unknown: Collection[str]) -> str:
    """Name entries in a phrase, such as "x=1 and the no-op of term 2".

    Only writes are named while "no-op" is among the ``unknown`` words, which the reader has not learned yet.
    """
    labels = []
    for entry in entries:
        if entry.kind == EntryKind.COMMAND:
            labels.append(entry.data.decode())
        elif "no-op" in unknown:
            continue
        elif entry.kind == EntryKind.NOOP:
            labels.append(f"the no-op of term {entry.term}")
        else:
            configuration, _ = decode_configuration(entry.data)
            voters = ",".join(map(str, configuration.voters))
            labels.append("the configuration {" + voters + "}")
    return _listed(labels)


def _listed(words: Sequence[str]) -> str:
    """Return words as "a, b and c"."""
    if len(words) < 2:
        return "".join(words)
    return f"{', '.join(words[:-1])} and {words[-1]}"


_PLURALS = {"applies": "apply", "crashes": "crash", "does": "do", "would": "would"}


def _sentence(nodes: Sequence[int], predicate: str) -> str:
    """Return a sentence about servers. For 1, 2 and "stores x=1" it is "n1 and n2 store x=1."."""
    verb, *rest = predicate.split()
    if len(nodes) > 1:
        verb = _PLURALS.get(verb, verb.removesuffix("s"))
    return " ".join([_listed([name(node) for node in nodes]), verb, *rest]) + "."


def says(message: Message, unknown: Collection[str]) -> str:  # noqa: C901, PLR0912 (a flat table)
    """Return what a message says, as if its sender were speaking."""
    match message:
        case RequestVote() if "vote" in unknown:
            return "May I take over?"
        case RequestVoteReply() if "vote" in unknown:
            return "Yes, take over." if message.granted else "No, you may not take over."
        case RequestVote():
            return f"Vote for me in term {message.term}."
        case RequestVoteReply():
            return f"You {'have' if message.granted else 'do not get'} my vote in term {message.term}."
        case RequestPreVote():
            return f"Would you vote for me in term {message.term}?"
        case PreVoteReply():
            return f"I would {'' if message.granted else 'not '}vote for you."
        case AppendEntries() if labels := _labels(message.entries, unknown):
            return f"Store {labels}."
        case AppendEntries() | Heartbeat():
            return "I am in charge." if "leader" in unknown else "I am the leader."
        case AppendEntriesReply() if message.success:
            return "I have everything that you sent."
        case AppendEntriesReply():
            return "I cannot accept what you sent."
        case HeartbeatReply():
            return f"I hear you. My term is {message.term}."
        case TimeoutNow():
            return "Start an election now."
        case InstallSnapshot():
            return "Replace your data with this snapshot."
        case _:
            return type(message).__name__
