"""The peer handshake: the HTTP headers that both sides send, and the reasons to refuse a peer.

The sender states its cluster id, its own member id, the id of the member that it wants to reach, and its
protocol version. The receiver responds with the same about itself. Ids are hexadecimal, as in etcd's headers.
"""

from collections.abc import Mapping
from hashlib import sha256
from typing import Final, NamedTuple

from raftkv import __version__
from raftkv.errors import ConfigError
from raftkv.server.config import check_url
from raftkv.server.node.transport import REJOIN, Introduction
from raftkv.server.state.cluster_version import SUPPORTED_LEVEL

STREAM_PATH: Final = "/raftkv/peer/stream/v1"
PROTOCOL: Final = 1
"""Version of the stream protocol, which covers the framing and the meaning of the messages."""

UPGRADE_HEADER: Final = "Upgrade"
UPGRADE: Final = {"Connection": UPGRADE_HEADER, UPGRADE_HEADER: "tcp"}
"""Headers that both sides send to switch the connection from HTTP to frames (RFC 9110 §7.8)."""

CLUSTER_HEADER: Final = "Raftkv-Cluster-Id"
SOURCE_HEADER: Final = "Raftkv-Source-Id"
TARGET_HEADER: Final = "Raftkv-Target-Id"
PROTOCOL_HEADER: Final = "Raftkv-Protocol"
VERSION_HEADER: Final = "Raftkv-Version"
URLS_HEADER: Final = "Raftkv-Peer-Urls"
LEVEL_HEADER: Final = "Raftkv-Level"
STORAGE_HEADER: Final = "Raftkv-Storage-Id"
STARTED_HEADER: Final = "Raftkv-Started"
LAST_INDEX_HEADER: Final = "Raftkv-Last-Index"
TARGET_STORAGE_HEADER: Final = "Raftkv-Target-Storage-Id"
TARGET_NAME_HEADER: Final = "Raftkv-Target-Name"
TOKEN_HEADER: Final = "Raftkv-Token"  # noqa: S105 - a header's name
OTHER_CLUSTER_HEADER: Final = "Raftkv-Other-Cluster"
"""In the refusal of a stream: 1 if the cause is that the two members belong to different clusters, else 0."""

WRONG_STORAGE: Final = 409
"""The HTTP status for a peer whose storage id is not the recorded one."""

OTHER_ORIGIN: Final = (
    "Their histories have different origins: if the cluster is being restored or replaced, do that on the "
    "other hosts too, and start this member again. Otherwise one was restored from a backup, started with "
    f"--force-new-cluster, or bootstrapped with other --initial-* flags. {REJOIN}"
)

_OPTIONAL_HEADERS: Final = (TARGET_STORAGE_HEADER, TARGET_NAME_HEADER, TOKEN_HEADER)
_INTRODUCTION_HEADERS: Final = (STORAGE_HEADER, STARTED_HEADER, LAST_INDEX_HEADER)
_MAX_ID: Final = 2**64 - 1
_MAX_URLS_CHARS: Final = 2048


class Refused(Exception):
    """A refusal of a peer, with the HTTP status, the reason and the peer's member id (0 if it sent none)."""

    def __init__(self, status: int, reason: str, peer: int = 0) -> None:
        super().__init__(reason)
        self.status = status
        self.reason = reason
        self.peer = peer


class OtherCluster(Refused):
    """A refusal of a member of another cluster."""


def refusal_headers(refused: Refused) -> dict[str, str]:
    """Return the headers that tell a peer the cause of a refusal."""
    return {OTHER_CLUSTER_HEADER: "1" if isinstance(refused, OtherCluster) else "0"}


def rejects_data(status: int, headers: Mapping[str, str]) -> bool:
    """Return whether a refusal is about the sender's data directory, so that no retry can succeed."""
    return status == WRONG_STORAGE or headers.get(OTHER_CLUSTER_HEADER) == "1"


class Hello(NamedTuple):
    """The handshake that ``source`` sends to ``target``.

    ``urls`` are the source's peer URLs, for a target that does not know them yet. ``level`` is the source's
    feature level. ``target_storage_id`` is the storage id that the source has recorded for the target.
    ``target_name`` and ``token`` are fingerprints of the target's name and of the source's
    ``--initial-cluster-token``. These three and the ``introduction`` are sent for streams only.
    """

    cluster_id: int
    source: int
    target: int
    protocol: int = PROTOCOL
    version: str = __version__
    urls: tuple[str, ...] = ()
    level: int = SUPPORTED_LEVEL
    introduction: Introduction | None = None
    target_storage_id: int = 0
    target_name: int = 0
    token: int = 0

    def is_meant_for(self, member_id: int, name: str, token: str) -> bool:
        """Return whether a member of another cluster with this id and these flags may be the target, wiped.

        The id alone does not tell. It is the same for every founder with this URL and token, and it is
        another one after a restore with a new token.
        """
        has_its_name = self.target_name in (0, fingerprint(name))
        return has_its_name and (self.target == member_id or self.token == fingerprint(token))

    def stream_introduction(self) -> Introduction:
        """Return the introduction, which the hello of a stream must have. Raises Refused (400)."""
        if self.introduction is None:
            reason = f"peer {self.source:x} (raftkv {self.version}) has not sent the header {STORAGE_HEADER}"
            raise Refused(400, reason, self.source)
        return self.introduction

    def headers(self) -> dict[str, str]:
        """Return the hello as HTTP headers."""
        numbers = (self.target_storage_id, self.target_name, self.token)
        optional = list(zip(_OPTIONAL_HEADERS, numbers, strict=True))
        if self.introduction is not None:
            optional += zip(_INTRODUCTION_HEADERS, self.introduction, strict=True)
        return {
            CLUSTER_HEADER: f"{self.cluster_id:x}",
            SOURCE_HEADER: f"{self.source:x}",
            TARGET_HEADER: f"{self.target:x}",
            PROTOCOL_HEADER: str(self.protocol),
            VERSION_HEADER: self.version,
            LEVEL_HEADER: str(self.level),
            **({URLS_HEADER: ",".join(self.urls)} if self.urls else {}),
            **{name: f"{number:x}" for name, number in optional if number},
        }


def fingerprint(text: str) -> int:
    """Return a number that stands for any text in a header; 0 for an empty text."""
    return int.from_bytes(sha256(text.encode(errors="replace")).digest()[:8], "big") if text else 0


def read_hello(headers: Mapping[str, str]) -> Hello:
    """Parse the hello in ``headers``. Raises Refused (400) if a header is missing or is not a number."""
    target_storage_id, target_name, token = (_optional_number(headers, name) for name in _OPTIONAL_HEADERS)
    return Hello(
        cluster_id=_number(headers, CLUSTER_HEADER, base=16),
        source=_number(headers, SOURCE_HEADER, base=16),
        target=_number(headers, TARGET_HEADER, base=16),
        protocol=_number(headers, PROTOCOL_HEADER, base=10),
        version=printable(headers.get(VERSION_HEADER, "unknown")),
        level=_number(headers, LEVEL_HEADER, base=10),
        urls=_urls(headers.get(URLS_HEADER, "")),
        introduction=_introduction(headers) if STORAGE_HEADER in headers else None,
        target_storage_id=target_storage_id,
        target_name=target_name,
        token=token,
    )


def check_hello(hello: Hello, cluster_id: int, member_id: int) -> None:
    """Raise Refused (412) unless ``hello`` is from this cluster and is addressed to this member.

    The protocol version is checked first, because the meaning of the rest depends on it.
    """
    if hello.protocol != PROTOCOL:
        raise Refused(
            412,
            f"peer {hello.source:x} (raftkv {hello.version}) speaks version {hello.protocol} of the peer "
            f"protocol, this member (raftkv {__version__}) speaks version {PROTOCOL}",
            hello.source,
        )
    if hello.cluster_id != cluster_id:
        raise OtherCluster(
            412,
            f"peer {hello.source:x} belongs to cluster {hello.cluster_id:x}, this member {member_id:x} to "
            f"cluster {cluster_id:x}. {OTHER_ORIGIN}",
            hello.source,
        )
    if hello.target != member_id:
        raise Refused(
            412,
            f"peer {hello.source:x} expects member {hello.target:x}, this is member {member_id:x}",
            hello.source,
        )
    if hello.source == member_id:
        raise Refused(412, f"another process also claims to be member {member_id:x}", hello.source)


def _introduction(headers: Mapping[str, str]) -> Introduction:
    return Introduction(
        storage_id=_number(headers, STORAGE_HEADER, base=16),
        started=_number(headers, STARTED_HEADER, base=16),
        last_index=_optional_number(headers, LAST_INDEX_HEADER),  # the log of a new member is empty
    )


def _optional_number(headers: Mapping[str, str], name: str) -> int:
    """Return a hexadecimal number whose header is left out if it is 0."""
    return _number(headers, name, base=16) if name in headers else 0


def _number(headers: Mapping[str, str], name: str, base: int) -> int:
    text = headers.get(name)
    if text is None:
        raise Refused(400, f"header {name} is missing: not a raftkv peer")
    try:
        number = int(text, base) if len(text) <= 20 else -1
    except ValueError:
        number = -1
    if not 0 < number <= _MAX_ID:
        raise Refused(400, f"header {name} is not a valid number: {printable(text)}")
    return number


def _urls(text: str) -> tuple[str, ...]:
    """Parse the peer URLs in a header. They are only a hint, so return none if any is invalid."""
    urls = tuple(url for url in text[:_MAX_URLS_CHARS].split(",") if url)
    try:
        for url in urls:
            check_url("peer-urls", url)
    except ConfigError:
        return ()
    return urls


def printable(text: str, limit: int = 40) -> str:
    """Return the first ``limit`` characters of untrusted text, escaped for a log line."""
    return "".join(char if " " <= char <= "~" else ascii(char)[1:-1] for char in text[:limit])
