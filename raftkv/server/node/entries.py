"""Decoding of log entries for display: the debug endpoints, the viewer and ``raftkv wal dump`` share it."""

from typing import NamedTuple

from raftkv.errors import FormatTooNew, PeerProtocolError
from raftkv.raft import Configuration, EntryKind, decode_configuration
from raftkv.server.state.commands import Command, decode_command
from raftkv.server.state.membership import MemberChange, MemberInfo, decode_context

_KIND_NAMES: dict[int, str] = {
    EntryKind.COMMAND: "command",
    EntryKind.CONFIGURATION: "configuration",
    EntryKind.NOOP: "no-op",
}


class DecodedEntry(NamedTuple):
    """The content of a log entry. Parts that it does not have, or that cannot be decoded, are None.

    ``context`` accompanies a configuration: it is the initial members, or the change that led to it.
    ``error`` is the reason why decoding stopped.
    """

    command: Command | None = None
    configuration: Configuration | None = None
    context: list[MemberInfo] | MemberChange | None = None
    error: str | None = None


def kind_name(kind: int) -> str:
    """Return the display name of an entry kind, or its number if it is unknown."""
    return _KIND_NAMES.get(kind, str(kind))


def decode_entry(kind: int, data: bytes) -> DecodedEntry:
    """Decode as much of an entry's data as possible. Corrupt data or a newer format sets ``error``."""
    configuration = None
    try:
        if kind == EntryKind.COMMAND:
            return DecodedEntry(command=decode_command(data))
        if kind == EntryKind.CONFIGURATION:
            configuration, context = decode_configuration(data)
            return DecodedEntry(configuration=configuration, context=decode_context(context))
    except (FormatTooNew, PeerProtocolError, TypeError, ValueError) as error:
        return DecodedEntry(configuration=configuration, error=str(error))
    return DecodedEntry()
