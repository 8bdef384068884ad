"""Fuzz targets for the peer protocol and for log entries."""

from collections.abc import Iterator
from contextlib import suppress
from random import Random

from multidict import CIMultiDict

from raftkv.errors import FormatTooNew, NotCapable, NotLeader, PeerProtocolError, RaftKvError
from raftkv.raft import ChangeKind, decode_configuration
from raftkv.raft import messages as raft
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration, Entry, Snapshot
from raftkv.schema import auth
from raftkv.server.node.leader_rpc import (
    ChangeMembers,
    HashAt,
    KeepAlive,
    KeepAliveBatch,
    TimeToLive,
    decode_rpc_request,
    decode_rpc_response,
    encode_rpc_error,
    encode_rpc_request,
    encode_rpc_response,
)
from raftkv.server.peer.codec import decode_message, encode_message
from raftkv.server.peer.frames import FrameReader, frame_header
from raftkv.server.peer.handshake import Hello, Refused, check_hello, read_hello
from raftkv.server.peer.snapshots import parse_chunk_request
from raftkv.server.state.commands import (
    CommandRequest,
    GrantToken,
    RequestId,
    decode_command,
    encode_command,
    is_command,
)
from raftkv.server.state.machine import Machine
from raftkv.server.state.membership import (
    MemberChange,
    MemberChangeKind,
    MemberInfo,
    encode_change,
    encode_members,
)
from tests.server.state.snapshots import MEMBERS, Recorded, load, some_request, written
from tests.tools.fuzz.target import Target, joined, pieces, split_in_two

GROUP = Configuration((1, 2, 3), (4,), (9,))
MESSAGES: tuple[raft.Message, ...] = (
    raft.RequestPreVote(1, 2, 3, 10, 3),
    raft.PreVoteReply(1, 2, 3, granted=True),
    raft.RequestVote(1, 2, 3, 10, 3, transfer=False),
    raft.RequestVoteReply(1, 2, 3, granted=False),
    raft.AppendEntries(1, 2, 3, 10, 3, (Entry(3, 11, 0, b"a"), Entry(3, 12, 2, b"")), 10),
    raft.AppendEntries(1, 2, 3, 0, 0, (Entry(3, 1, 1, encode_configuration(GROUP, MEMBERS)),), 0),
    raft.AppendEntriesReply(1, 2, 3, True, 12, 0, 0),
    raft.Heartbeat(1, 2, 300, 70_000, 5),
    raft.HeartbeatReply(1, 2, 3, 5),
    raft.ForwardProposals(1, 2, 3, (b"one", b"two")),
    raft.ReadIndex(1, 2, 3, (7, 2**63)),
    raft.ReadIndexReply(1, 2, 3, (7,), 12),
    raft.InstallSnapshot(1, 2**64 - 1, 3, Snapshot(9, 2, GROUP)),
    raft.TimeoutNow(1, 2, 3),
    raft.RemovedNotice(1, 2, 3),
)

# ---------------------------------------------------------------- on the wire


def check_message(data: bytes) -> None:
    try:
        message = decode_message(data)
    except PeerProtocolError:
        return
    again = decode_message(encode_message(message))
    assert (type(again), again) == (type(message), message)


def check_stream(data: bytes) -> None:
    """Check that splitting a stream in two does not change its frames."""
    first, second = split_in_two(data)
    assert payloads(first, second) == payloads(first + second)


def payloads(*parts: bytes) -> list[bytes]:
    reader, found = FrameReader(), list[bytes]()
    with suppress(PeerProtocolError):
        for part in parts:
            for payload in reader.feed(part):
                found.append(payload)
                check_message(payload)
    return found


def stream_examples() -> Iterator[bytes]:
    framed = [frame_header(len(data)) + data for data in map(encode_message, MESSAGES)]
    for start in range(0, len(framed), 3):
        yield bytes([start * 17]) + bytes(4) + b"".join(framed[start : start + 3])


def check_hello_headers(data: bytes) -> None:
    """Parse a peer's handshake and snapshot request; each piece is one header value."""
    values = [piece.decode("utf-8", "surrogateescape") for piece in pieces(data)]
    headers = CIMultiDict(zip(Hello(1, 2, 3, urls=("http://a:1",)).headers(), values, strict=False))
    with suppress(Refused):
        hello = read_hello(headers)
        assert all(0 < number < 2**64 for number in hello[:3])
        assert hello.version.isprintable()
        check_hello(hello, 0xC1, 0xA2)
    with suppress(Refused):
        wanted = parse_chunk_request((values or [""])[-1], (values or [""])[0])
        assert min(wanted) >= 0


def hello_examples() -> Iterator[bytes]:
    hello = Hello(0xC1, 0xA1, 0xA2, urls=("http://127.0.0.1:2380", "http://n1.example:80"))
    values = [value.encode() for value in hello.headers().values()]
    yield joined(values)
    yield joined([b"offset=4096", *values[1:-1], b"1f-2"])


def check_question(data: bytes) -> None:
    try:
        question = decode_rpc_request(data)
    except NotCapable, PeerProtocolError:
        return
    assert decode_rpc_request(encode_rpc_request(question)) == question


def check_answer(data: bytes) -> None:
    with suppress(RaftKvError):  # a response may carry any raftkv error
        decode_rpc_response(data)


def question_examples() -> Iterator[bytes]:
    change = ChangeMembers(ChangeKind.ADD_LEARNER, 2**64 - 1, b"\x00\xff")
    leases = (KeepAlive(-(2**63)), KeepAliveBatch([7, 2**63 - 1]), TimeToLive(2**63 - 1))
    return map(encode_rpc_request, (change, *leases, HashAt(300)))


def answer_examples() -> Iterator[bytes]:
    yield from map(encode_rpc_response, (None, 60, [59, 60], {"a": b"b"}))
    yield from (encode_rpc_error(NotLeader(7)), encode_rpc_error(NotCapable("newer")))


# ---------------------------------------------------------------- in the log


ACCESS: tuple[CommandRequest, ...] = (
    auth.AuthUserAddRequest("root", hashedPassword="hash"),
    auth.AuthRoleAddRequest("root"),
    auth.AuthUserGrantRoleRequest("root", "root"),
    auth.AuthRoleGrantPermissionRequest("root", auth.Permission(2, b"a", b"b")),
    auth.AuthEnableRequest(),
    GrantToken("root", "secret"),
    auth.AuthUserDeleteRequest("root"),
)


def check_command(data: bytes) -> None:
    try:
        command = decode_command(data)
    except FormatTooNew, PeerProtocolError:
        return
    assert decode_command(encode_command(command.request_id, command.request, command.principal)) == command


def command_examples() -> Iterator[bytes]:
    return (entry for run in runs() for entry in run.entries)


def runs() -> Iterator[Recorded]:
    """Yield state machines that have applied a mix of all commands."""
    for seed in range(8):
        random, run = Random(seed), Recorded()
        for _ in range(12):
            run.apply(some_request(random, run.machine), boot=random.randrange(1, 4))
        yield run
    run = Recorded()
    for request in ACCESS:
        run.apply(request)
    yield run


def check_apply(data: bytes) -> None:
    """Check that no command that can enter the log crashes the state machine.

    One input in 32 also makes a round trip through a snapshot, which is slow.
    """
    machine = Machine()
    machine.apply_configuration(1, MEMBERS)
    for index, command in enumerate(pieces(data), 2):
        if is_command(command):
            machine.apply_command(index, command, term=index % 3)
    if not len(data) % 32:
        assert load(written(machine)).digest() == machine.digest()


def check_configuration(data: bytes) -> None:
    """Decode and apply a configuration entry, which both the core and the state machine read."""
    try:
        configuration, context = decode_configuration(data)
    except PeerProtocolError:
        return
    assert decode_configuration(encode_configuration(configuration, context)) == (configuration, context)
    machine = Machine()
    with suppress(FormatTooNew, PeerProtocolError):
        machine.apply_configuration(1, context)
        machine.membership.load(encode_members(machine.membership.members()))


def configuration_examples() -> Iterator[bytes]:
    member = MemberInfo(5, "n5", ("http://a:1",), ("http://b:2",), is_learner=True)
    yield encode_configuration(GROUP, MEMBERS)
    for change in MemberChangeKind:
        yield encode_configuration(GROUP, encode_change(MemberChange(RequestId(1, 2, 3), change, member)))


TARGETS = [
    Target("peer-message", "Raft's messages", check_message, lambda: map(encode_message, MESSAGES)),
    Target("peer-stream", "frames between members", check_stream, stream_examples),
    Target("peer-hello", "headers between members", check_hello_headers, hello_examples),
    Target("question", "peer RPC requests", check_question, question_examples),
    Target("answer", "peer RPC responses", check_answer, answer_examples),
    Target("command", "commands in the log", check_command, command_examples),
    Target("apply", "commands being applied", check_apply, lambda: (joined(run.entries) for run in runs())),
    Target("configuration", "membership changes in the log", check_configuration, configuration_examples),
]
