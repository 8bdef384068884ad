"""The message tap shows messages to its observers, for as long as they are registered."""

from collections.abc import Sequence
from typing import Any, cast

from raftkv.raft import Message
from raftkv.raft.messages import TimeoutNow
from raftkv.server.api.debug.message_tap import MessageTap
from raftkv.server.node.transport import PeerAccess, Receiver, Transport


class FakeTransportAndNode:
    """Plays both the wrapped transport and the node."""

    def __init__(self) -> None:
        self.sent: list[Message] = []
        self.received: list[Message] = []
        self.receiver: Any = None

    def start(self, receiver: Receiver) -> None:
        self.receiver = receiver

    def send(self, messages: Sequence[Message]) -> None:
        self.sent.extend(messages)

    def receive(self, message: Message) -> None:
        self.received.append(message)

    handshake = None

    def stream_opened(self, *_: Any) -> None: ...

    def peer_event(self, *_: Any) -> None: ...

    def peer_access(self, peer: int) -> PeerAccess:
        return PeerAccess.MEMBER

    async def serve_snapshot(self, *_: Any) -> None: ...

    async def serve_rpc(self, question: bytes) -> bytes:
        return question[::-1]


async def test_messages_always_pass_and_are_shown_while_observed() -> None:
    behind = FakeTransportAndNode()
    transport = MessageTap(cast("Transport", behind))
    transport.start(cast("Receiver", behind))
    leaves, arrives = TimeoutNow(1, 2, 3), TimeoutNow(2, 1, 3)

    def pass_both() -> None:
        transport.send((leaves,))
        behind.receiver.receive(arrives)

    one: list[Message] = []
    other: list[Message] = []
    pass_both()
    with transport.observed_by(one.append):
        with transport.observed_by(other.append):
            pass_both()
        pass_both()
    pass_both()
    assert (one, other) == ([leaves, arrives] * 2, [leaves, arrives])
    assert (behind.sent, behind.received) == ([leaves] * 4, [arrives] * 4)
    assert await behind.receiver.serve_rpc(b"ab") == b"ba"
