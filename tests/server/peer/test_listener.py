"""The warning of a peer port that is full."""

import asyncio

from raftkv.server.peer import listener
from tests.server.node.simulated import on_virtual_time


@on_virtual_time
async def test_a_full_port_warns_once_a_minute(monkeypatch):
    monkeypatch.setattr(listener, "connection_limit", lambda: 1)
    warned_at = []
    port = listener.Listener(None, 1.0, emit=lambda _: warned_at.append(asyncio.get_running_loop().time()))
    admitted = port.begin()
    for _ in range(130):
        await asyncio.sleep(1)
        assert port.begin() is None
    assert warned_at == [1, 61, 121]
    port.forget(admitted)
