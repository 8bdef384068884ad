"""One decoding of a log entry, rendered as JSON and as a row of the viewer."""

import pytest

from raftkv.raft import Entry, EntryKind, bootstrap_entry
from raftkv.raft.messages import AppendEntries, AppendEntriesReply
from raftkv.schema.kv import Compare, CompareTarget, PutRequest, RequestOp, TxnRequest
from raftkv.server.node.display import MessageWeights, entry_row
from raftkv.server.node.display_json import entry_json
from raftkv.server.state.commands import PublishMember, RaiseLevel, RequestId, encode_command

pytestmark = pytest.mark.quick


def name(member: int) -> str:
    return f"n{member}"


def test_command_is_rendered_in_both_forms() -> None:
    entry = Entry(
        index=5,
        term=2,
        kind=EntryKind.COMMAND,
        data=encode_command(RequestId(255, 1, 7), PutRequest(b"k", b"v")),
    )
    assert entry_row(entry, name) == [5, 2, "command", "put k v"]
    assert entry_json(entry) == {
        "index": 5,
        "term": 2,
        "bytes": len(entry.data),
        "kind": "command",
        "request_id": {"member": "ff", "boot": 1, "sequence": 7},
        "command": "PutRequest",
        "request": {"key": "k", "value": "v"},
    }


def test_row_shows_a_configuration_whose_context_cannot_be_decoded() -> None:
    entry = bootstrap_entry([1, 2], b"not members")
    assert entry_row(entry, name)[2:] == ["configuration", "voters n1 n2"]
    assert entry_json(entry)["unknown"].startswith("not a list of members")


@pytest.mark.parametrize("kind", [EntryKind.COMMAND, EntryKind.CONFIGURATION])
def test_corrupt_entry_is_shown_by_its_size(kind: EntryKind) -> None:
    entry = Entry(index=5, term=2, kind=kind, data=b"\xc1\xc1\xc1")
    assert entry_row(entry, name)[3] == "3 bytes"
    assert set(entry_json(entry)) == {"index", "term", "bytes", "kind", "unknown"}


@pytest.mark.parametrize(("kind", "shown"), [(EntryKind.NOOP, "no-op"), (99, "99")])
def test_entry_without_content_has_only_its_kind(kind: EntryKind, shown: str) -> None:
    entry = Entry(index=5, term=2, kind=kind, data=b"")
    assert entry_row(entry, name) == [5, 2, shown, ""]
    assert entry_json(entry) == {"index": 5, "term": 2, "bytes": 0, "kind": shown}


def test_empty_append_entries_and_its_reply_are_heartbeats_when_nothing_is_new() -> None:
    def append(prev: int, commit: int, *entries: Entry) -> AppendEntries:
        fields = {"prev_index": prev, "prev_term": 2, "entries": entries, "commit": commit}
        return AppendEntries(1, 2, 2, **fields)  # type: ignore[arg-type]

    entry, reply = Entry(2, 4, EntryKind.COMMAND, b"x"), AppendEntriesReply(2, 1, 2, True, 4, 0, 0)
    messages = [
        append(3, 3, entry),
        reply,
        append(4, 3),
        reply,
        append(4, 4),
        append(4, 4),
        append(3, 4, entry),
    ]
    assert list(map(MessageWeights().of, messages)) == [1, 1, 0, 0, 1, 0, 1]


def txn(success, failure):
    return TxnRequest([Compare(key=b"k", target=CompareTarget.MOD, mod_revision=5)], success, failure)


def put(value):
    return [RequestOp(request_put=PutRequest(b"k", value))]


@pytest.mark.parametrize(
    ("command", "text"),
    [
        (txn([], put(b"b")), "if k@5: nothing; else: put k b"),
        (txn(put(b"a" * 200), put(b"b")), f"if k@5: put k {'a' * 48}...; else: put k b"),
        (
            txn([RequestOp(request_txn=txn(put(b"a"), []))], put(b"b")),
            "if k@5: (if k@5: put k a); else: put k b",
        ),
    ],
)
def test_a_txn_shows_its_else_branch(command, text):
    entry = Entry(2, 5, EntryKind.COMMAND, encode_command(RequestId(1, 1, 1), command))
    assert entry_row(entry, name)[3] == text


@pytest.mark.parametrize(
    ("request_", "kind"),
    [
        (PublishMember(1, "two words", []), "internal"),
        (RaiseLevel(2, 5), "internal"),
        (PutRequest(b"k"), "command"),
    ],
)
def test_a_row_marks_the_members_own_bookkeeping(request_, kind):
    entry = Entry(5, 2, EntryKind.COMMAND, encode_command(RequestId(255, 1, 7), request_))
    assert entry_row(entry, name)[2] == kind
