"""Formatting of Raft state, messages, log entries and trace events for display.

The first part produces the short texts that ``raftkv.viewer`` shows, for a live cluster and for the
simulator. Its ``name`` arguments map a member id to a name, and id 0 to the empty string. The second part
produces the JSON of the debug endpoints.
"""

from base64 import b64encode
from collections.abc import Callable, Iterable
from dataclasses import fields
from typing import Any

from raftkv.raft import Configuration, Entry, EntryKind, Message, Role, Status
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
from raftkv.schema.base import Kind
from raftkv.schema.kv import CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from raftkv.schema.lease import LeaseGrantRequest
from raftkv.server.node.entries import DecodedEntry, decode_entry, kind_name
from raftkv.server.state.commands import PublishMember
from raftkv.server.state.membership import MemberChange, MemberInfo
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
            commands = "; ".join(_command(one) for one in message.commands[:MAX_COMMANDS])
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


def entry_row(entry: Entry, name: NameOf) -> list[Any]:
    """Return an entry as a row of a viewer document: index, term, kind and text."""
    size = len(entry.data)
    text = entry_text(entry, name) if size <= MAX_DECODED_BYTES else f"{size} bytes"
    return [entry.index, entry.term, kind_name(entry.kind), text]


def entry_text(entry: Entry, name: NameOf) -> str:
    """Return a one-line summary of an entry."""
    if entry.kind == EntryKind.COMMAND:
        return shortened(_command(entry.data))
    decoded = decode_entry(entry.kind, entry.data)
    if decoded.configuration is None:
        return "" if decoded.error is None else f"{len(entry.data)} bytes"
    groups = decoded.configuration._asdict().items()
    return ", ".join(f"{group} {' '.join(map(name, members))}" for group, members in groups if members)


def _command(data: bytes) -> str:
    command = decode_entry(EntryKind.COMMAND, data).command
    return f"{len(data)} bytes" if command is None else _request(command.request)


def _request(request: Any) -> str:
    match request:
        case PutRequest():
            return f"put {_text(request.key)} {_text(request.value)}"
        case DeleteRangeRequest():
            return f"delete {_text(request.key)}"
        case RangeRequest():
            return f"get {_text(request.key)}"
        case CompactionRequest():
            return f"compact {request.revision}"
        case PublishMember():
            return f"publish {request.name}"
        case LeaseGrantRequest():
            return f"grant a lease of {request.TTL} s"
        case TxnRequest():
            wanted = " and ".join(f"{_text(one.key)}@{one.mod_revision}" for one in request.compare)
            then = ", ".join(
                _request(one.request_range or one.request_put or one.request_delete_range)
                for one in request.success
            )
            return f"if {wanted}: {then}" if wanted else then
    return type(request).__name__


def _text(data: bytes) -> str:
    # a character has at most four bytes, so this keeps everything that can be shown
    return data[: 4 * MAX_TEXT_CHARS].decode("utf-8", "backslashreplace")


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


# ---------------------------------------------------------------- JSON
# Indexes and terms are numbers. Ids are hexadecimal strings, because JSON parsers round large numbers, and
# the 64-bit fields of etcd's messages are strings as in etcd's JSON. Bytes are shown as text if printable.

MAX_SHOWN_BYTES = 256
"""A longer key or value is truncated."""

SECRET_FIELDS = frozenset({"password", "hashedPassword", "secret"})
"""Request fields whose values are never shown."""

_NO_SPEC = (0, None, False, None, "")


def ids(members: Iterable[int]) -> list[str]:
    """Return member ids in hexadecimal."""
    return [f"{member:x}" for member in members]


def configuration_json(configuration: Configuration) -> dict[str, list[str]]:
    """Return the ids of the voters, learners and removed members."""
    return {name: ids(members) for name, members in configuration._asdict().items()}


def bytes_json(data: bytes) -> str | dict[str, Any]:
    """Return ``data`` as a string if it is short and printable.

    Otherwise return its first bytes as ``text`` or ``base64``, and its full ``size``.
    """
    part = data[:MAX_SHOWN_BYTES]
    try:
        text = part.decode()
        printable = text.isprintable()
    except UnicodeDecodeError:
        text, printable = "", False
    if printable and len(data) <= MAX_SHOWN_BYTES:
        return text
    shown = {"text": text} if printable else {"base64": b64encode(part).decode()}
    return {**shown, "size": len(data)}


def message_json(message: Any) -> dict[str, Any]:
    """Return a message's non-zero fields, with integers and enums as in etcd's JSON."""
    shown = {}
    for field in fields(message):
        value = getattr(message, field.name)
        if value not in (0, "", b"", None, []):
            _, kind, _, of, _ = field.metadata.get("spec", _NO_SPEC)
            hidden = field.name in SECRET_FIELDS
            shown[field.name] = "(hidden)" if hidden else _field_json(value, kind, of)
    return shown


def _field_json(value: Any, kind: Kind | None, of: Any) -> Any:
    match value:
        case list():
            return [_field_json(one, kind, of) for one in value]
        case bytes():
            return bytes_json(value)
        case str() | bool():
            return value
        case int() if kind is Kind.ENUM:
            return next((one.name for one in of if one == value), value)
        case int():
            return value if kind is Kind.UINT32 else str(value)
        case _:
            return message_json(value)


def entry_json(entry: Entry) -> dict[str, Any]:
    """Return an entry's index, term, size, kind and decoded content."""
    fixed = {
        "index": entry.index,
        "term": entry.term,
        "bytes": len(entry.data),
        "kind": kind_name(entry.kind),
    }
    return {**fixed, **_content_json(decode_entry(entry.kind, entry.data))}


def _content_json(entry: DecodedEntry) -> dict[str, Any]:
    if entry.error is not None:
        return {"unknown": entry.error}
    if entry.command is not None:
        member, boot, sequence = entry.command.request_id
        return {
            "request_id": {"member": f"{member:x}", "boot": boot, "sequence": sequence},
            "command": type(entry.command.request).__name__,
            "request": message_json(entry.command.request),
        }
    if entry.configuration is None or entry.context is None:
        return {}
    shown: dict[str, Any] = {"configuration": configuration_json(entry.configuration)}
    match entry.context:
        case MemberChange(_, kind, changed):
            shown["change"] = {"kind": str(kind), "member": member_json(changed)}
        case members:
            shown["members"] = [member_json(info) for info in members]
    return shown


def member_json(member: MemberInfo) -> dict[str, Any]:
    """Return a member's record, with its id in hexadecimal."""
    return {**member._asdict(), "id": f"{member.id:x}"}
