"""One-line descriptions of members, entries, messages and events, as they appear in a script's output.

The wording is a stable format: the ``expect`` lines in an exercise's ``cases.txt`` match against it.
"""

from collections.abc import Sequence

from raftkv.raft import (
    NO_NODE,
    Configuration,
    Entry,
    EntryKind,
    Message,
    Role,
    Snapshot,
    Status,
    Write,
    decode_configuration,
)
from raftkv.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    ForwardProposals,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    PreVoteReply,
    ReadIndex,
    ReadIndexReply,
    RemovedNotice,
    RequestPreVote,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from raftkv.trace import Event, LeaderChanged, LogTruncated, RoleChanged, VoteCast

_MAX_COMMAND_BYTES = 12
"""Only this much of a longer command is shown."""


def name(node_id: int) -> str:
    """Return ``n1`` for member 1, and ``nobody`` for NO_NODE."""
    return f"n{node_id}" if node_id != NO_NODE else "nobody"


def describe_configuration(configuration: Configuration) -> str:
    """Return e.g. ``voters n1 n2, learners n3, removed n4``."""
    parts = [
        f"{role} {' '.join(map(name, members))}"
        for role, members in zip(configuration._fields, configuration, strict=True)
        if members
    ]
    return ", ".join(parts) or "no members"


def describe_snapshot(snapshot: Snapshot) -> str:
    """Return e.g. ``snapshot up to 5:2 (voters n1 n2 n3)``."""
    members = describe_configuration(snapshot.configuration)
    return f"snapshot up to {snapshot.index}:{snapshot.term} ({members})"


def describe_entry(entry: Entry) -> str:
    """Return an entry as ``index:term`` and its contents, e.g. ``4:2 x``."""
    kind = EntryKind(entry.kind)
    if kind is EntryKind.COMMAND:
        content = entry.data[:_MAX_COMMAND_BYTES].decode(errors="replace")
        if len(entry.data) > _MAX_COMMAND_BYTES:
            content += f"... ({len(entry.data)} bytes)"
    elif kind is EntryKind.CONFIGURATION and entry.index > 1:  # not the bootstrap entry
        configuration, _context = decode_configuration(entry.data)
        content = describe_configuration(configuration)
    else:
        content = kind.name.lower()
    return f"{entry.index}:{entry.term} {content}".rstrip()


def describe_entries(entries: Sequence[Entry]) -> str:
    """Return entries in brackets, omitting the middle of a long list."""
    shown = [describe_entry(entry) for entry in entries]
    if len(shown) > 6:
        shown = [*shown[:3], "...", *shown[-2:]]
    return f"[{', '.join(shown)}]"


class RoutineLine(str):
    """A line that reports of a failure leave out: a heartbeat, its reply, or a write of nothing."""


class MessageLine(str):
    """A line that describes a message, other than a heartbeat or its reply."""


def describe_message(message: Message, *, is_lost: bool = False) -> str:
    """Return e.g. ``n1 -> n2 RequestVote term 2, last 1:1``. Log positions are ``index:term``."""
    kind = type(message).__name__
    line = f"{name(message.source)} -> {name(message.target)} {kind} {_describe_content(message)}"
    line += " (lost)" if is_lost else ""
    return RoutineLine(line) if isinstance(message, Heartbeat | HeartbeatReply) else MessageLine(line)


def _describe_content(message: Message) -> str:  # noqa: C901 (a flat table)
    text = f"term {message.term}"
    match message:
        case RequestVote() | RequestPreVote():
            wanted = ", for the leader" if isinstance(message, RequestVote) and message.transfer else ""
            return f"{text}, last {message.last_log_index}:{message.last_log_term}{wanted}"
        case RequestVoteReply() | PreVoteReply():
            return f"{text}, {'granted' if message.granted else 'refused'}"
        case AppendEntries():
            previous = f"after {message.prev_index}:{message.prev_term}"
            return f"{text}, {previous} {describe_entries(message.entries)}, commit {message.commit}"
        case AppendEntriesReply():
            refusal = f"refused {message.index}, try {message.hint_index}:{message.hint_term}"
            return f"{text}, {f'holds up to {message.index}' if message.success else refusal}"
        case Heartbeat():
            return f"{text}, commit {message.commit}, round {message.round}"
        case HeartbeatReply():
            return f"{text}, round {message.round}"
        case InstallSnapshot():
            return f"{text}, {describe_snapshot(message.snapshot)}"
        case TimeoutNow() | RemovedNotice():
            return text
        case ForwardProposals():
            return f"{text}, {' '.join(data.decode(errors='replace') for data in message.commands)}"
        case ReadIndex():
            return f"{text}, reads {' '.join(map(str, message.contexts))}"
        case ReadIndexReply():
            return f"{text}, reads {' '.join(map(str, message.contexts))} at {message.index}"


def describe_event(node_id: int, event: Event) -> str:
    """Describe an event at a member, e.g. ``n2 becomes leader of term 3``."""
    member = name(node_id)
    match event:
        case RoleChanged(role="leader"):
            return f"{member} becomes leader of term {event.term}"
        case RoleChanged():
            return f"{member} becomes {event.role} in term {event.term}"
        case LeaderChanged():
            return f"{member} follows {name(event.leader)} in term {event.term}"
        case VoteCast():
            verb = "would vote" if event.pre_vote else "votes"
            if not event.granted:
                verb = "would not vote" if event.pre_vote else "does not vote"
            return f"{member} {verb} for {name(event.candidate)} in term {event.term}"
        case LogTruncated():
            return f"{member} drops its entries from {event.index} on"
        case _:
            return f"{member} {event}"


def describe_write(node_id: int, write: Write) -> str:
    """Describe a Write, e.g. ``n1 writes #2: term 3 vote n1, entries [2:3 noop]``."""
    parts = []
    if write.hard_state is not None:
        parts.append(f"term {write.hard_state.term} vote {name(write.hard_state.vote)}")
    if write.snapshot is not None:
        parts.append(describe_snapshot(write.snapshot))
    if write.truncate_from:
        parts.append(f"cut from {write.truncate_from} on")
    if write.entries:
        parts.append(f"entries {describe_entries(write.entries)}")
    line = f"{name(node_id)} writes #{write.number}: {', '.join(parts) or 'nothing, for the order only'}"
    return line if parts else RoutineLine(line)


def describe_status(status: Status) -> str:
    """Describe a member: its role, its term, the terms in its log, and its durable and commit indexes."""
    who = f"{name(status.node_id)} {status.role.value} in term {status.term}"
    if status.role is not Role.LEADER:
        who += f" of {name(status.leader)}"
    log = status.log
    if log.first_index > 1:
        who += f", begins after {log.first_index - 1}:{log.term(log.first_index - 1)}"
    terms = " ".join(str(log.term(index)) for index in range(log.first_index, log.last_index + 1))
    return f"{who}: log {terms}, durable {status.durable_index}, commit {status.commit_index}"
