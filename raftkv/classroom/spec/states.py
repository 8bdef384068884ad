"""Small states of a server: their type, their description in the paper's words, and generators."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from enum import Enum
from functools import cache
from itertools import combinations_with_replacement, product
from typing import Any, NamedTuple

from raftkv.errors import ChangeRefused
from raftkv.lab.rafttest.describe import describe_configuration, name
from raftkv.raft import NO_NODE, Change, ChangeKind, Configuration, Entry, EntryKind, Role, Snapshot
from raftkv.raft.membership import changed, encode_configuration

RESULT = "result"
"""The name of a method's return value among the observed values."""

Log = tuple[int, ...]
"""The terms of a log's entries, from index 1."""

Configurations = tuple[tuple[int, Configuration], ...]
"""The configuration entries of a log, with their indexes."""

LONG_RUN = 300
"""The length of a run of entries with one term, for answers that search only a part of the log."""

LONG_LOGS: tuple[Log, ...] = ((1, *[2] * 11), (1, *[2] * LONG_RUN), (1, 12), (1, 300))
"""Logs beyond the small bounds, for answers that work only while indexes and terms are small."""

PAPER_NAMES = {
    "last_log_index": "lastLogIndex",
    "last_log_term": "lastLogTerm",
    "granted": "voteGranted",
    "prev_index": "prevLogIndex",
    "prev_term": "prevLogTerm",
    "commit": "leaderCommit",
}
"""The paper's names for the fields of messages."""

CURRENT, EARLIER, LATER = -1, -2, -3
"""Terms of an input that are relative to its receiver's: the same, the one it had before, and the next."""

RELATIVE_TERMS = {CURRENT: "the current term", EARLIER: "an older term", LATER: "the next term"}


def cluster(size: int, learners: int = 0) -> Configurations:
    """Return the configurations of a cluster that never changed. The learners have the highest ids."""
    ids = tuple(range(1, size + learners + 1))
    return ((1, Configuration(ids[:size], ids[size:])),)


THREE_VOTERS = cluster(3)


class State(NamedTuple):
    """The state of server ``node``, and what it is asked.

    ``facts`` are further values that one specification needs, by the words that a report shows for them.
    ``arguments`` are those of the method, by name. ``inputs`` are what a whole core receives, in order.
    ``earlier`` is a state in which the same object was asked before, which shows if it remembers too much.
    """

    log: Log = (1,)
    term: int = 2
    role: Role = Role.FOLLOWER
    vote: int = NO_NODE
    commit: int = 1
    configurations: Configurations = THREE_VOTERS
    node: int = 1
    facts: Mapping[str, Any] = {}
    arguments: Mapping[str, Any] = {}
    inputs: tuple[Any, ...] = ()
    earlier: State | None = None

    @property
    def configuration(self) -> Configuration:
        """The latest configuration in the log."""
        _, configuration = self.configurations[-1]
        return configuration

    @property
    def configuration_index(self) -> int:
        """The index of the latest configuration's entry."""
        index, _ = self.configurations[-1]
        return index

    @property
    def voters(self) -> tuple[int, ...]:
        """The voters of the latest configuration."""
        return self.configuration.voters

    @property
    def last(self) -> tuple[int, int]:
        """The term and the index of the last entry."""
        return term_at(self.log, len(self.log)) or 0, len(self.log)


def term_at(log: Log, index: int) -> int | None:
    """Return the term of an entry: 0 for index 0, and None beyond the end."""
    return (0, *log)[index] if index <= len(log) else None


@cache
def entries_of(log: Log, configurations: Configurations = THREE_VOTERS) -> tuple[Entry, ...]:
    """Return the entries of a log. Two entries with the same index and term are equal."""
    changes = dict(configurations)
    return tuple(
        Entry(term, index, EntryKind.CONFIGURATION, encode_configuration(changes[index], b""))
        if index in changes
        else Entry(term, index, EntryKind.COMMAND, b"%d.%d" % (index, term))
        for index, term in enumerate(log, 1)
    )


def logs(length: int, terms: Sequence[int]) -> list[Log]:
    """Return all logs of up to ``length`` entries, shortest first. The first entry always has term 1."""
    return [(1, *rest) for count in range(length) for rest in combinations_with_replacement(terms, count)]


def common_prefix(one: Sequence[object], other: Sequence[object]) -> int:
    """Return the number of leading items that two sequences, such as logs, share."""
    for length, (item, other_item) in enumerate(zip(one, other, strict=False)):
        if item != other_item:
            return length
    return min(len(one), len(other))


def log_pairs(length: int, terms: Sequence[int]) -> list[tuple[Log, Log]]:
    """Return all pairs of logs that can exist in one cluster, shortest first.

    A term has one leader, so after the point where two logs diverge they have no term in common.
    """
    pairs = []
    for one, other in product(logs(length, terms), repeat=2):
        shared = common_prefix(one, other)
        if set(one[shared:]).isdisjoint(other[shared:]):
            pairs.append((one, other))
    return sorted(pairs, key=lambda pair: len(pair[0]) + len(pair[1]))


def leader_states(length: int, term: int) -> Iterator[State]:
    """Yield a leader of ``term`` with each log and commitIndex. Its log has an entry of its own term."""
    for log in logs(length, range(2, term + 1)):
        if log[-1] == term:
            for commit in range(1, len(log) + 1):
                yield State(log, term, Role.LEADER, vote=1, commit=commit)


def changes(configuration: Configuration) -> list[Configuration]:
    """Return the result of every single-server change that is valid in a configuration."""
    unused_id = max((*configuration.members, *configuration.removed)) + 1
    found = []
    for member, kind in product((*configuration.members, unused_id), ChangeKind):
        with suppress(ChangeRefused):
            found.append(changed(configuration, Change(kind, member)))
    return list(dict.fromkeys(found))


def leaders_of_changing_clusters() -> Iterator[State]:
    """Yield a leader of one to five voters, with or without a learner, and then with each change pending."""
    leader = State(log=(1, 2), term=2, role=Role.LEADER, vote=1, commit=2)
    for size, learners in product((3, 1, 2, 4, 5), (0, 1)):
        yield leader._replace(configurations=cluster(size, learners))
    for size, learners in ((3, 0), (4, 0), (2, 0), (2, 1)):
        ((_, old),) = initial = cluster(size, learners)  # a single (index, configuration) pair
        for new in changes(old):
            # The change is an uncommitted entry at index 3 or 4.
            pending_at_3, pending_at_4 = (*initial, (3, new)), (*initial, (4, new))
            yield leader._replace(log=(1, 2, 2), configurations=pending_at_3)
            if size == 3 and len(new.voters) == 4:  # a change that it has inherited
                yield leader._replace(log=(1, 2, 2, 5), term=5, configurations=pending_at_3)
            if size == 3 and leader.node in new.voters:  # one that may have replaced a change of its own
                yield leader._replace(log=(1, 2, 3, 3, 4), term=4, commit=3, configurations=pending_at_4)


def followers(leader: State) -> list[int]:
    """Return the other members of the configurations that a leader has had since its election."""
    elected_at = leader.log.index(leader.term)  # the index of the last entry from an earlier term
    inherited = [configuration for index, configuration in leader.configurations if index <= elected_at]
    appended = [configuration for index, configuration in leader.configurations if index > elected_at]
    return sorted(
        {member for configuration in (inherited[-1], *appended) for member in configuration.members}
        - {leader.node}
    )


def show(value: Any, field: str = "") -> str:
    """Format a value for a report. ``field`` is its name, which tells a server's id from other numbers."""
    match value:
        case None | 0 if field.startswith(("votedFor", "leader")):
            return "null"
        case int() if field.startswith(("votedFor", "leader", "target")):
            return name(value)
        case Enum():
            return str(value.value)
        case Entry():
            return f"(index {value.index}, term {value.term})"
        case Snapshot():
            return f"(lastIncludedIndex {value.index}, lastIncludedTerm {value.term})"
        case tuple() if hasattr(value, "source"):
            return _show_message(value)
        case dict():
            return ", ".join(f"{name(node)}: {show(one)}" for node, one in value.items()) or "empty"
        case tuple() | list() if not hasattr(value, "_fields"):
            items = [show(one) for one in value]
            if len(items) > 12:  # show the first four and the last two
                items = [*items[:4], f"... {len(items) - 6} more ...", *items[-2:]]
            return f"[{', '.join(items)}]"
    return str(value)


def _show_message(message: Any) -> str:
    """Format a message with the paper's names for its fields, leaving out those that do not matter."""
    parts = [RELATIVE_TERMS.get(message.term, f"term {message.term}")]
    for field, value in message._asdict().items():
        is_unused_hint = field.startswith("hint") and (message.success or not value)
        if field not in ("source", "target", "term", "transfer") and not is_unused_hint:
            parts.append(f"{PAPER_NAMES.get(field, field)} {show(value)}")
    route = f"from {name(message.source)} to {name(message.target)}"
    return f"{type(message).__name__} {route}: {', '.join(parts)}"


def describe(state: State, method: str) -> tuple[str, ...]:
    """Describe a state and the call of ``method`` in it, or its inputs, in a few lines."""
    who = f"{name(state.node)} {'starts as' if state.inputs else 'is'} a {state.role.value}"
    vote = show(state.vote, "votedFor")
    first_line = f"{who}: currentTerm {state.term}, votedFor {vote}"
    if not state.inputs:
        first_line += f", commitIndex {state.commit}"
    lines = [first_line, f"terms of its log, from index 1: {show(state.log)}"]
    if state.log:
        for index, configuration in state.configurations:
            where = f" at index {index}" if len(state.configurations) > 1 else ""
            lines.append(f"configuration{where}: {describe_configuration(configuration)}")
    lines += [f"{words}: {show(value, words)}" for words, value in state.facts.items()]
    if state.earlier is not None:
        lines.append(_describe_earlier(state.earlier, state, method))
    if state.inputs:
        lines += [f"then: {words}" for words in _describe_inputs(state.inputs)]
    else:
        lines.append(f"call: {method}({', '.join(state.arguments)})")
        lines += [f"  {words} = {show(value, words)}" for words, value in state.arguments.items()]
    return tuple(lines)


def _describe_earlier(earlier: State, state: State, method: str) -> str:
    """Describe what the same object did in the earlier state: an election, or a call of ``method``."""
    if earlier.inputs:
        event = f"an election began in term {earlier.term + 1}"
    else:
        event = f"{method} was called in term {earlier.term}"
    text = f"before that, {event}, with the log {show(earlier.log)} and commitIndex {earlier.commit}"
    if earlier.voters != state.voters:
        text += f", among the voters {' '.join(map(name, earlier.voters))}"
    return text


def _describe_inputs(inputs: Sequence[Any]) -> list[str]:
    """Describe each input. If two alternate for long after the first, give the pair once with a count."""
    first, *rest = map(show, inputs)
    alternates = rest[:-2] == rest[2:]  # each input equals the one two places later
    if len(rest) > 4 and alternates:
        rest = [*rest[:2], f"the last two are repeated {len(rest) // 2 - 1} times"]
    return [first, *rest]
