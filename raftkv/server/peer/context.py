"""What every part of the transport needs to know of this member."""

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
"""The HTTP status for who is none."""


class Timing(NamedTuple):
    """Times in seconds. ``stall``: a stream whose writing makes no progress this long is dead.

    ``probe``: between two measurements of round trips.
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
    """Return what aiohttp needs to call a peer at https; without ``tls`` none is trusted."""
    return True if tls is None else tls().client


class Local(NamedTuple):
    """This member as the transport sees it; ``urls`` tells its peer URLs, ``tls`` what https needs now."""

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
        """What aiohttp needs to call a peer at https."""
        return calling(self.tls)

    def hello(self, target: int, urls: Sequence[str] = ()) -> Hello:
        """Return what this member says to ``target``."""
        return Hello(self.cluster_id, self.member_id, target, urls=tuple(urls))

    def stream_hello(self, target: int, handshake: Handshake, urls: Sequence[str] = ()) -> Hello:
        """Return the hello of a stream, which also introduces this member's storage and start."""
        return self.hello(target, urls)._replace(
            introduction=handshake.introduction, target_storage_id=handshake.recorded_storage(target)
        )

    def admit(self, source: int, receiver: Receiver | None, *allowed: Standing) -> Receiver:
        """Return who takes what ``source`` sends.

        Raises Refused: 503 while there is nobody, ``NO_MEMBER`` if its standing is none of the ``allowed``.
        """
        if receiver is None:
            raise Refused(503, "this member is starting or stopping", source)
        if receiver.standing(source) not in allowed:
            reason = f"peer {source:x} is no member of this cluster that member {self.member_id:x} knows"
            raise Refused(NO_MEMBER, reason, source)
        return receiver


def check_storage(hello: Hello, handshake: Handshake) -> None:
    """Raise Refused unless a peer runs on the storage that the cluster recorded for it."""
    if reason := handshake.check_storage(hello.source, hello.introduction.storage_id):
        raise Refused(WRONG_STORAGE, reason, hello.source)


class Refusals:
    """Tells of each cause of a refusal once, not at each retry.

    A cause is forgotten, and so told again when it comes back, once that peer was fine in between.
    No more than MAX_CAUSES are told without that: strangers choose these texts.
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
        """Forget what was told of a peer that is fine."""
        self._told = {cause for cause in self._told if cause[0] != peer}
