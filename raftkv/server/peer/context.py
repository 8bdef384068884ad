"""The context that all parts of the peer transport share: this member's identity, timeouts and TLS."""

import random
from collections.abc import Callable, Sequence
from ssl import SSLContext
from typing import Final, NamedTuple

from raftkv.server.node.transport import Handshake, Receiver, Standing
from raftkv.server.peer.handshake import WRONG_STORAGE, Hello, Refused
from raftkv.server.peer.outbox import DEFAULT_LIMIT_BYTES
from raftkv.server.runtime.metrics import Traffic
from raftkv.tls.config import TlsContexts
from raftkv.trace import Emit, PeerRefused

MAX_CAUSES: Final = 64

NO_MEMBER: Final = 403
"""The HTTP status for a peer that is not a member."""


class Timing(NamedTuple):
    """The transport's timeouts, in seconds.

    A stream whose writes make no progress for ``stall`` is closed. ``probe`` is the interval between two
    round-trip measurements.
    """

    connect: float = 2.0
    stall: float = 5.0
    backoff_first: float = 0.05
    backoff_most: float = 1.0
    probe: float = 5.0


DEFAULT_TIMING: Final = Timing()


def _nowhere() -> Sequence[str]:
    return ()


def calling(tls: Callable[[], TlsContexts] | None) -> SSLContext | bool:
    """Return aiohttp's ``ssl`` argument for requests to peers. Without ``tls``, aiohttp's default applies."""
    return True if tls is None else tls().client


class Local(NamedTuple):
    """This member as the transport sees it. ``urls()`` and ``tls()`` return its current URLs and contexts."""

    member_id: int
    cluster_id: int
    emit: Emit
    rng: random.Random
    traffic: Traffic
    timing: Timing = DEFAULT_TIMING
    queue_bytes: int = DEFAULT_LIMIT_BYTES
    urls: Callable[[], Sequence[str]] = _nowhere
    tls: Callable[[], TlsContexts] | None = None

    @property
    def calling(self) -> SSLContext | bool:
        """aiohttp's ``ssl`` argument for requests to peers."""
        return calling(self.tls)

    def hello(self, target: int, urls: Sequence[str] = ()) -> Hello:
        """Return this member's hello to ``target``."""
        return Hello(self.cluster_id, self.member_id, target, urls=tuple(urls))

    def stream_hello(self, target: int, handshake: Handshake, urls: Sequence[str] = ()) -> Hello:
        """Return the hello of a stream, which also introduces this member's storage and start."""
        return self.hello(target, urls)._replace(
            introduction=handshake.introduction, target_storage_id=handshake.recorded_storage(target)
        )

    def admit(self, source: int, receiver: Receiver | None, *allowed: Standing) -> Receiver:
        """Return the receiver if ``source`` has one of the ``allowed`` kinds of access.

        Raises Refused: 503 while there is no receiver, otherwise ``NOT_A_MEMBER``.
        """
        if receiver is None:
            raise Refused(503, "this member is starting or stopping", source)
        if receiver.standing(source) not in allowed:
            reason = (
                f"peer {source:x} is not a member of this cluster, as far as member {self.member_id:x} knows"
            )
            raise Refused(NO_MEMBER, reason, source)
        return receiver


def check_storage(hello: Hello, handshake: Handshake) -> None:
    """Raise Refused unless a peer runs on the storage that the cluster recorded for it."""
    if reason := handshake.check_storage(hello.source, hello.introduction.storage_id):
        raise Refused(WRONG_STORAGE, reason, hello.source)


class Refusals:
    """Logs each reason for a refusal once, not at every retry.

    A peer's reasons are forgotten after a successful stream. At most ``MAX_CAUSES`` are logged and
    remembered, because untrusted peers influence the texts.
    """

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._told: set[tuple[int, str]] = set()

    def tell(self, peer: int, reason: str) -> None:
        """Emit PeerRefused if this cause is new."""
        if (peer, reason) not in self._told and len(self._told) < MAX_CAUSES:
            self._told.add((peer, reason))
            self._emit(PeerRefused(peer, reason))

    def forget(self, peer: int) -> None:
        """Forget the reasons logged for a peer that has connected successfully."""
        self._told = {cause for cause in self._told if cause[0] != peer}
