"""A non-member at the peer port of a real member, knowing only its address and the ids from /members.

It presents a member id that does not exist. A sender that presents an existing id is accepted unless peer
certificates are required: see SECURITY.md.
"""

import asyncio
import io
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp

from raftkv.lab.cluster import free_ports
from raftkv.raft import Entry, EntryKind, Message
from raftkv.raft.messages import AppendEntries, ForwardProposals, Heartbeat, RemovedNotice, RequestVote
from raftkv.schema.auth import AuthDisableRequest
from raftkv.schema.kv import PutRequest
from raftkv.server.config import Config
from raftkv.server.main import EventLog, Server, build
from raftkv.server.node.leader_rpc import HashAt, encode_rpc_request
from raftkv.server.peer.codec import encode_message
from raftkv.server.peer.frames import frame_header
from raftkv.server.peer.handshake import STREAM_PATH, UPGRADE, Hello
from raftkv.server.peer.rpc import RPC_PATH
from raftkv.server.peer.snapshots import SNAPSHOT_PATH
from raftkv.server.state.auth.store import MEMBER
from raftkv.server.state.commands import RequestId, encode_command
from tests.server.peer.members import INTRODUCTION

NOBODY = 4711
HIGH = 1000


@asynccontextmanager
async def serving(folder: Path) -> AsyncIterator[tuple[Server, io.StringIO]]:
    """Run a single-member cluster; yield the server and its log."""
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    config = Config.from_flags(
        {
            "name": "n1",
            "data_dir": str(folder / "n1"),
            "listen_client_urls": client,
            "advertise_client_urls": client,
            "listen_peer_urls": peer,
            "initial_advertise_peer_urls": peer,
            "heartbeat_interval": "10",
            "election_timeout": "50",
        }
    )
    lines = io.StringIO()
    server = await build(config, EventLog(config, lines))
    task = asyncio.create_task(server.run())
    try:
        await server.node.propose(PutRequest(key=b"a", value=b"by a client"))
        yield server, lines
    finally:
        server.stop()
        await task


async def guess_hello(url: str) -> Hello:
    """Return the best hello that a non-member can build from the response to GET /members."""
    async with aiohttp.ClientSession() as session, session.get(f"{url}/members") as answer:
        cluster = int(answer.headers["X-Etcd-Cluster-Id"], 16)
        return Hello(cluster, NOBODY, (await answer.json())[0]["id"], introduction=INTRODUCTION)


async def answer_to(url: str, request: str, body: bytes) -> bytes:
    """Send a request and its body without waiting; return the headers of the response."""
    host, port = url.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        writer.write(request.encode() + body)
        return await reader.readuntil(b"\r\n\r\n")
    finally:
        writer.transport.abort()


def commands(member: int) -> Message:
    """Return forwarded proposals that would disable auth and write a key; this once worked."""
    wanted = (AuthDisableRequest(), PutRequest(b"a", b"by a stranger"))
    data = (encode_command(RequestId(NOBODY, 1, i), one, MEMBER) for i, one in enumerate(wanted, 1))
    return ForwardProposals(NOBODY, member, 2, tuple(data))


def entries(member: int) -> Message:
    data = encode_command(RequestId(NOBODY, 1, 1), PutRequest(b"a", b"by a stranger"), MEMBER)
    return AppendEntries(NOBODY, member, HIGH, 1, 1, (Entry(HIGH, 2, EntryKind.COMMAND, data),), 2)


async def test_messages_of_a_non_member_have_no_effect(tmp_path: Path) -> None:
    async with serving(tmp_path) as (server, lines):
        url = server.config.listen_peer_urls[0]
        hello, before = await guess_hello(url), server.node.status()
        head = "".join(f"{name}: {value}\r\n" for name, value in (hello.headers() | UPGRADE).items())
        member = hello.target
        for message in (
            commands(member),
            entries(member),
            RequestVote(NOBODY, member, HIGH, HIGH, HIGH, transfer=True),
            Heartbeat(NOBODY, member, HIGH, 0, 1),
            RemovedNotice(NOBODY, member, HIGH),
        ):
            payload = encode_message(message)
            frame = frame_header(len(payload)) + payload
            answer = await answer_to(url, f"POST {STREAM_PATH} HTTP/1.1\r\nHost: x\r\n{head}\r\n", frame)
            assert answer.startswith(b"HTTP/1.1 403 "), message
        await server.node.propose(PutRequest(key=b"b", value=b"v"))  # still the leader, in the same term
        after = server.node.status()
        assert (after.term, after.vote, after.role) == (before.term, before.vote, before.role)
        assert server.node.machine.store.revision == 3
        reason = f"peer {NOBODY:x} is not a member of this cluster, as far as member {member:x} knows"
        assert lines.getvalue().count(reason) == 1


async def test_rpcs_and_fetches_of_a_non_member_are_refused(tmp_path: Path) -> None:
    async with serving(tmp_path) as (server, lines):
        url = server.config.listen_peer_urls[0]
        hello = await guess_hello(url)
        question = encode_rpc_request(HashAt(2))
        for line, body in ((f"GET {SNAPSHOT_PATH}1-1?offset=0", b""), (f"POST {RPC_PATH}", question)):
            headers = hello.headers() | {"Content-Length": str(len(body))}
            head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
            answer = await answer_to(url, f"{line} HTTP/1.1\r\nHost: x\r\n{head}\r\n", body)
            assert answer.startswith(b"HTTP/1.1 403 "), line
        assert f"rejected peer {NOBODY:x}: peer {NOBODY:x} is not a member" in lines.getvalue()
