"""The context that all parts of the peer transport share: this member's identity, timeouts and TLS."""

import random
from collections.abc import Callable, Sequence
from ssl import SSLContext
from typing import Final, NamedTuple

from raftkv.server.config import Config
from raftkv.server.node.transport import Handshake, PeerAccess, Receiver
from raftkv.server.peer.handshake import WRONG_STORAGE, Hello, Refused, fingerprint
from raftkv.server.peer.outbox import DEFAULT_LIMIT_BYTES
from raftkv.server.runtime.metrics import Traffic
from raftkv.server.state.membership import MemberInfo
from raftkv.tls.config import TlsContexts
from raftkv.trace import Emit, PeerRefused

MAX_CAUSES: Final = 64

NOT_A_MEMBER: Final = 403
"""The HTTP status for a peer that is not a member."""


class Timing(NamedTuple):
    """The transport's timeouts, in seconds.

    A stream whose writes make no progress for ``stall`` is closed. ``probe`` is the interval between two
    round-trip measurements. Once a request has had no response for ``silence``, later ones use the peer's
    next URL; that is shortly before an RPC is sent again.
    """

    connect: float = 2.0
    stall: float = 5.0
    backoff_first: float = 0.05
    backoff_max: float = 1.0
    probe: float = 5.0
    silence: float = 1.9


DEFAULT_TIMING: Final = Timing()


def timing_for(config: Config) -> Timing:
    """Return the timeouts of a member. A long election timeout stands for a slow network, so they grow."""
    election_seconds = config.election_timeout / 1000
    return Timing(
        connect=config.peer_connect_timeout,
        stall=max(DEFAULT_TIMING.stall, election_seconds / 2),
        silence=DEFAULT_TIMING.silence * election_seconds,
    )


def _no_urls() -> Sequence[str]:
    return ()


def client_ssl(tls: Callable[[], TlsContexts] | None) -> SSLContext | bool:
    """Return aiohttp's ``ssl`` argument for requests to peers. Without ``tls``, aiohttp's default applies."""
    return True if tls is None else tls().client


class TransportContext(NamedTuple):
    """This member as the transport sees it. ``urls()`` and ``tls()`` return its current URLs and contexts."""

    member_id: int
    cluster_id: int
    emit: Emit
    rng: random.Random
    traffic: Traffic
    timing: Timing = DEFAULT_TIMING
    queue_bytes: int = DEFAULT_LIMIT_BYTES
    urls: Callable[[], Sequence[str]] = _no_urls
    tls: Callable[[], TlsContexts] | None = None
    members: Callable[[], Sequence[MemberInfo]] = tuple
    name: str = ""
    token: str = ""

    @property
    def client_ssl(self) -> SSLContext | bool:
        """The ``ssl`` argument of aiohttp for requests to peers."""
        return client_ssl(self.tls)

    def hello(self, target: int, urls: Sequence[str] = ()) -> Hello:
        """Return this member's hello to ``target``."""
        return Hello(self.cluster_id, self.member_id, target, urls=tuple(urls))

    def stream_hello(self, target: int, handshake: Handshake, urls: Sequence[str] = ()) -> Hello:
        """Return the hello of a stream, which also introduces this member's storage and start."""
        target_name = next((member.name for member in self.members() if member.id == target), "")
        return self.hello(target, urls)._replace(
            introduction=handshake.introduction,
            target_storage_id=handshake.recorded_storage(target),
            target_name=fingerprint(target_name),
            token=fingerprint(self.token),
        )

    def admit(self, source: int, receiver: Receiver | None, *allowed: PeerAccess) -> Receiver:
        """Return the receiver if ``source`` has one of the ``allowed`` kinds of access.

        Raises Refused: 503 while there is no receiver, otherwise ``NOT_A_MEMBER``.
        """
        if receiver is None:
            raise Refused(503, "this member is starting or stopping", source)
        if receiver.peer_access(source) not in allowed:
            reason = (
                f"peer {source:x} is not a member of this cluster, as far as member {self.member_id:x} knows"
            )
            raise Refused(NOT_A_MEMBER, reason, source)
        return receiver


def check_storage(hello: Hello, handshake: Handshake) -> None:
    """Raise Refused unless a peer runs on the storage that the cluster recorded for it."""
    if reason := handshake.check_storage(hello.source, hello.stream_introduction().storage_id):
        raise Refused(WRONG_STORAGE, reason, hello.source)


class RefusalLog:
    """Logs each reason for a refusal once, not at every retry.

    A peer's reasons are forgotten after a successful stream. At most ``MAX_CAUSES`` are logged and
    remembered, because untrusted peers influence the texts.
    """

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._logged: set[tuple[int, str]] = set()

    def log(self, peer: int, reason: str) -> None:
        """Emit PeerRefused if this cause is new."""
        if (peer, reason) not in self._logged and len(self._logged) < MAX_CAUSES:
            self._logged.add((peer, reason))
            self._emit(PeerRefused(peer, reason))

    def forget(self, peer: int) -> None:
        """Forget the reasons logged for a peer that has connected successfully."""
        self._logged = {cause for cause in self._logged if cause[0] != peer}
