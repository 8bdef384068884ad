"""Tokens and permissions on a running member."""

from pathlib import Path

import pytest

from raftkv.errors import InvalidAuthToken, PermissionDenied, UserEmpty
from raftkv.schema.auth import AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest
from raftkv.schema.kv import PutRequest
from raftkv.server.node.node import Node
from raftkv.server.state.auth.store import ANONYMOUS, MEMBER, Principal
from raftkv.server.state.commands import GrantToken
from tests.server.node.loopback import LoopbackCluster


async def with_auth(cluster: LoopbackCluster) -> Node:
    """Enable auth on the only member and return it. The users are root, and ann, who has no roles."""
    node = cluster.node(1)
    await node.read_barrier()
    for request in (
        AuthUserAddRequest("root", hashedPassword="r"),
        AuthUserGrantRoleRequest("root", "root"),
        AuthUserAddRequest("ann", hashedPassword="a"),
        AuthEnableRequest(),
    ):
        await node.propose(request, MEMBER)
    return node


async def test_a_restart_expires_all_earlier_tokens(tmp_path: Path) -> None:
    async with LoopbackCluster(tmp_path, size=1) as cluster:
        node = await with_auth(cluster)
        root = Principal("root", node.machine.auth.revision)
        old = (await node.propose(GrantToken("root", "abc"), root)).token
        assert node.tokens.principal_of(old, root.revision) == root
        await cluster.stop(1)
        node = await cluster.start(1)
        await node.read_barrier()
        for _ in range(2):
            with pytest.raises(InvalidAuthToken):
                node.tokens.principal_of(old, root.revision)
            node.tokens.tick()
        new = (await node.propose(GrantToken("root", "abc"), root)).token
        assert node.tokens.principal_of(new, root.revision) == root
        assert list(node.machine.auth.tokens) == [new]


async def test_an_unauthorized_write_does_not_reach_the_log(tmp_path: Path) -> None:
    async with LoopbackCluster(tmp_path, size=1) as cluster:
        node = await with_auth(cluster)
        last = node.status().log.last_index
        with pytest.raises(UserEmpty):
            await node.propose(PutRequest(b"a", b"much"), ANONYMOUS)
        with pytest.raises(PermissionDenied):
            await node.propose(PutRequest(b"a", b"much"), Principal("ann", node.machine.auth.revision))
        assert node.status().log.last_index == last
