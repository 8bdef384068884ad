"""Proposals that wait for their entries."""

import asyncio

from raftkv.schema.kv import PutRequest
from raftkv.server.node.proposals import Waiters
from raftkv.server.state.auth.store import ANONYMOUS
from raftkv.server.state.commands import Command, decode_command, encode_command


async def test_the_command_of_own_bytes_is_known_while_somebody_waits() -> None:
    waiters = Waiters(1, 2, asyncio.get_running_loop(), 60.0)
    requests = [PutRequest(b"a", b"1"), PutRequest(b"b", b"2")]
    opened = []
    for request in requests:
        request_id = waiters.next_id()
        data = encode_command(request_id, request)
        opened.append(waiters.open(request_id, data, Command(request_id, ANONYMOUS, request)))
    for waiter, request in zip(opened, requests, strict=True):
        command = waiters.command_of(waiter.data)
        assert command is not None
        assert command.request is request
        assert command == decode_command(waiter.data)
    waiters.close(opened[0])
    assert waiters.command_of(opened[0].data) is None
    assert waiters.command_of(opened[1].data) is not None
    assert waiters.command_of(bytes(bytearray(opened[1].data))) is None  # as it comes from another member


async def test_what_has_no_data_is_no_command() -> None:
    waiters = Waiters(1, 2, asyncio.get_running_loop(), 60.0)
    first, second = (waiters.open(waiters.next_id(), b"") for _ in range(2))
    waiters.close(first)
    assert waiters.command_of(b"") is None
    waiters.close(second)
    assert waiters.command_of(b"") is None
    assert not waiters.waiting_bytes
