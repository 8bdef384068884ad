"""Formatting of Raft state, messages, log entries and trace events for display.

These are the short texts that ``raftkv.viewer`` shows, for a live cluster and for the simulator. The ``name``
arguments map a member id to a name, and id 0 to the empty string.
"""

from collections.abc import Callable
from typing import Any

from raftkv.errors import PeerProtocolError
from raftkv.raft import Entry, EntryKind, Message, Role, Status, decode_configuration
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
    RequestPreVote,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)
from raftkv.trace import (
    Event,
    LeaderChanged,
    LogTruncated,
    PeerDown,
    PeerUp,
    RoleChanged,
    SlowStep,
    SnapshotInstalled,
    SnapshotTaken,
    VoteCast,
)

NameOf = Callable[[int], str]

MAX_TEXT_CHARS = 80
"""A longer text is truncated and ends in "..."."""

MAX_COMMANDS = 4
"""Commands shown for one message; the rest are only counted."""

MAX_DECODED_BYTES = 16 * 1024
"""A larger entry is shown by its size, without being decoded."""

_KIND_NAMES: dict[int, str] = {
    EntryKind.COMMAND: "command",
    EntryKind.CONFIGURATION: "configuration",
    EntryKind.NOOP: "no-op",
}


def shortened(text: str, max_chars: int = MAX_TEXT_CHARS) -> str:
    """Return ``text``, truncated to ``max_chars`` characters."""
    return text if len(text) <= max_chars else text[: max_chars - 3] + "..."


def state_of(status: Status, name: NameOf) -> dict[str, Any]:
    """Return a core's state as the ``set`` object of a step in a viewer document."""
    elapsed, timeout = (0, 0) if status.role is Role.LEADER else status.election_timer
    return {
        "role": status.role.value,
        "term": status.term,
        "vote": name(status.vote),
        "leader": name(status.leader),
        "commit": status.commit_index,
        "applied": status.applied_index,
        "durable": status.durable_index,
        "first": status.log.first_index,
        "last": status.log.last_index,
        "snapshot": status.snapshot.index if status.snapshot is not None else 0,
        "voters": " ".join(map(name, status.configuration.voters)),
        "learners": " ".join(map(name, status.configuration.learners)),
        "elapsed": elapsed,
        "timeout": timeout,
        "progress": {name(peer): [one.match_index, one.next_index] for peer, one in status.peers.items()},
    }


# ---------------------------------------------------------------- messages


def message_text(message: Message) -> str:
    """Describe a Raft message's fields other than its type, source and target."""
    return f"term {message.term}{_content(message)}"


def _content(message: Message) -> str:
    match message:
        case RequestPreVote() | RequestVote():
            return f", log ends at {message.last_log_index} of term {message.last_log_term}"
        case PreVoteReply() | RequestVoteReply():
            return ", granted" if message.granted else ", refused"
        case AppendEntries() | AppendEntriesReply() | InstallSnapshot():
            return _replication(message)
        case _:
            return _confirmation(message)


def _replication(message: AppendEntries | AppendEntriesReply | InstallSnapshot) -> str:
    match message:
        case AppendEntries():
            what = f"{_range(message.entries)} after" if message.entries else "nothing new after"
            return f", {what} {message.prev_index} of term {message.prev_term}, commit {message.commit}"
        case AppendEntriesReply(success=True):
            return f", equal up to {message.index}"
        case AppendEntriesReply():
            hint = f"{message.hint_index} of term {message.hint_term}"
            return f", no match at {message.index}, perhaps at {hint}"
        case InstallSnapshot():
            return f", snapshot at {message.snapshot.index} of term {message.snapshot.term}"


def _confirmation(message: Message) -> str:
    match message:
        case Heartbeat():
            return f", commit {message.commit}, round {message.round}"
        case HeartbeatReply():
            return f", round {message.round}"
        case ForwardProposals():
            commands = "; ".join(_command(one)[1] for one in message.commands[:MAX_COMMANDS])
            more = len(message.commands) - MAX_COMMANDS
            return f", {shortened(commands)}" + (f" and {more} more" if more > 0 else "")
        case ReadIndex():
            return f", {len(message.contexts)} reads"
        case ReadIndexReply():
            return f", {len(message.contexts)} reads at {message.index}"
        case _:
            return ""


def message_weight(message: Message) -> int:
    """Return a message's weight in the viewer: 0 for heartbeats, 2 for elections and snapshots, else 1."""
    if isinstance(message, Heartbeat | HeartbeatReply):
        return 0
    elections = RequestPreVote | PreVoteReply | RequestVote | RequestVoteReply | TimeoutNow | InstallSnapshot
    return 2 if isinstance(message, elections) else 1


class MessageWeights:
    """Weights for a sequence of messages, which also recognizes the paper's kind of heartbeat.

    That is an empty AppendEntries, or a successful reply, that adds nothing to the previous one on its link.
    """

    def __init__(self) -> None:
        self._previous: dict[tuple[int, int], tuple[int, ...]] = {}

    def of(self, message: Message) -> int:
        """Return the weight of the next message."""
        content: tuple[int, ...]
        match message:
            case AppendEntries():
                content = message.term, message.prev_index + len(message.entries), message.commit
                is_empty = not message.entries
            case AppendEntriesReply(success=True):
                content, is_empty = (message.term, message.index), True
            case _:
                return message_weight(message)
        link = message.source, message.target
        previous, self._previous[link] = self._previous.get(link), content
        return 0 if is_empty and content == previous else 1


def _range(entries: tuple[Entry, ...]) -> str:
    first, last = entries[0].index, entries[-1].index
    return f"entry {first}" if first == last else f"entries {first} to {last}"


# ---------------------------------------------------------------- entries


def kind_name(kind: int) -> str:
    """Return the display name of an entry kind, or its number if it is unknown."""
    return _KIND_NAMES.get(kind, str(kind))


def entry_row(entry: Entry, name: NameOf) -> list[Any]:
    """Return an entry as a row of a viewer document: index, term, kind and text."""
    kind, size = kind_name(entry.kind), len(entry.data)
    if size > MAX_DECODED_BYTES:
        text = f"{size} bytes"
    elif entry.kind == EntryKind.COMMAND:
        kind, text = _command(entry.data)
    else:
        text = entry_text(entry, name)
    return [entry.index, entry.term, kind, text]


def entry_text(entry: Entry, name: NameOf) -> str:
    """Return a one-line summary of an entry."""
    if entry.kind == EntryKind.COMMAND:
        return _command(entry.data)[1]
    if entry.kind != EntryKind.CONFIGURATION:
        return ""
    try:
        configuration, _context = decode_configuration(entry.data)
    except PeerProtocolError, TypeError:
        return f"{len(entry.data)} bytes"
    groups = configuration._asdict().items()
    return ", ".join(f"{group} {' '.join(map(name, members))}" for group, members in groups if members)


def _command(data: bytes) -> tuple[str, str]:
    """Return a command's kind and its text."""
    # This loads the state machine, which is slow in a browser, and which the course's clusters do not have.
    from raftkv.server.node.entries import command_summary

    kind, text = command_summary(data)
    return kind, shortened(text)


# ---------------------------------------------------------------- events


def event_weight(event: Event) -> int:
    """Return an event's importance in the viewer: 1 for routine events, else 2."""
    return 1 if isinstance(event, PeerUp | PeerDown | SlowStep | VoteCast) else 2


def event_state(event: Event, own: str, name: NameOf) -> dict[str, Any]:
    """Return the changes to the viewer's ``set`` object implied by an event of the member named ``own``."""
    match event:
        case RoleChanged():
            also = {"candidate": {"vote": own}, "leader": {"leader": own}}
            return {"role": event.role, "term": event.term, **also.get(event.role, {})}
        case VoteCast(granted=True, pre_vote=False):
            return {"vote": name(event.candidate), "term": event.term}
        case LeaderChanged():
            return {"leader": name(event.leader), "term": event.term}
        case LogTruncated():
            return {"last": event.index - 1}
        case SnapshotTaken():
            return {"snapshot": event.snapshot_index, "first": event.first_index}
        case _:
            return {}


def event_rule(event: Event) -> str:
    """Return the Raft rule that explains an event, with its section in the thesis, or the empty string."""
    match event:
        case RoleChanged():
            return _ROLE_RULES[event.role]
        case VoteCast(pre_vote=True):
            return "A pre-vote is not binding, and is refused while the leader is in contact (thesis §9.6)."
        case VoteCast():
            return "A member votes once per term, and only for a log at least as up to date (thesis §3.6.1)."
        case LogTruncated():
            return "Conflicting entries are replaced by the leader's (thesis §3.5)."
        case SnapshotTaken():
            return "Each member snapshots its committed state independently (thesis §5.1)."
        case SnapshotInstalled():
            return "A follower that needs compacted entries receives the leader's snapshot (thesis §5.1)."
        case _:
            return ""


_ROLE_RULES = {
    "follower": "It saw a leader or a higher term (thesis §3.4), or lost its majority (thesis §6.2).",
    "pre-candidate": "It has no leader, and checks that it could win before starting a term (thesis §9.6).",
    "candidate": "It starts a new term, votes for itself and requests votes (thesis §3.4).",
    "leader": "A majority voted for it, and each member votes once per term (thesis §3.4).",
}
