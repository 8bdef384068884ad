"""Checks against the running cluster before a member starts with an empty data directory.

A member that joins a cluster was added to it earlier, and finds its own id by its peer URLs.

A member that lost its data directory has forgotten its vote and the entries that it acknowledged. Under its
old id it could help elect a leader that lacks committed entries, so it refuses to start, as etcd does ("has
already been bootstrapped"). If no other member is reachable, this check cannot detect the loss.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import aclosing
from typing import Any, Final, NamedTuple

import aiohttp

from raftkv.errors import ConfigError, DataDirMismatch
from raftkv.server.config import Config
from raftkv.server.node.transport import REJOIN
from raftkv.server.peer.context import DEFAULT_TIMING, client_ssl
from raftkv.server.peer.dialer import Dialer
from raftkv.server.peer.handshake import printable
from raftkv.server.state.cluster_version import FIRST_LEVEL, SUPPORTED_LEVEL
from raftkv.text.urls import uses_tls
from raftkv.tls.config import TlsContexts
from raftkv.tls.trust import handshake_failure

ETCD_CLUSTER_HEADER: Final = "X-Etcd-Cluster-Id"
"""The header with the cluster id in the response to GET /members, as in etcd."""

CLUSTER_LEVEL_HEADER: Final = "Raftkv-Cluster-Level"
"""The header with the feature level that a joining member must support."""

Tls = Callable[[], TlsContexts] | None
"""Returns the current TLS contexts for https peers; None without TLS."""

ADVICE: Final = (
    "add this member first (raftkv member add), then give --initial-cluster exactly the members of the "
    "cluster, this one included, with the peer URLs that raftkv member list shows"
)


class JoinIds(NamedTuple):
    """The cluster id and member id of a joining member."""

    cluster_id: int
    member_id: int


class MembersResponse(NamedTuple):
    """A peer's response to GET /members: the cluster id (0 if unknown), its members as JSON, and its level.

    ``tls_error`` is set if the peer is up but one side rejected the other's certificate.
    """

    cluster_id: int
    members: list[Any]
    level: int = FIRST_LEVEL
    tls_error: str = ""


async def started_before(
    member_id: int,
    others: Mapping[int, Sequence[str]],
    tls: Tls = None,
    seconds: float = DEFAULT_TIMING.connect,
) -> bool:
    """Return whether one of ``others`` (peer URLs by id) lists the member with a published name.

    Raises ConfigError if no peer responded and at least one failed only because of a certificate.
    Certificates can be renewed while members run, and a wiped member could then vote as if it had never
    voted.
    """
    responses = await _query_peers([url for peer_urls in others.values() for url in peer_urls], tls, seconds)
    tls_errors = [response.tls_error for response in responses if response.tls_error]
    if tls_errors and not any(response.members for response in responses):
        raise ConfigError(
            f"the data directory is empty, and no member can confirm that this one has not been started "
            f"before; fix the certificates first: {tls_errors[0]}"
        )
    return any(
        isinstance(member, dict) and member.get("id") == member_id and bool(member.get("name"))
        for response in responses
        for member in response.members
    )


async def discover_ids(config: Config, tls: Tls = None) -> JoinIds:
    """Get the cluster id and this member's id from the members in ``--initial-cluster``, as etcd does.

    Raises ConfigError if the flags do not describe the running cluster, or DataDirMismatch if this member has
    been started before.
    """
    others = {name: urls for name, urls in config.initial_cluster.items() if name != config.name}
    urls = [url for peer_urls in others.values() for url in peer_urls]
    answers = await _query_peers(urls, tls, config.peer_connect_timeout)
    responses = {
        url: response
        for url, response in zip(urls, answers, strict=True)
        if response.members and response.cluster_id
    }
    if not responses:
        where = ", ".join(urls) or "none, --initial-cluster names no other member"
        raise ConfigError(
            f"--initial-cluster-state existing: no member of a running cluster answered (tried: {where}). "
            f"Start this member while the cluster runs, and give --initial-cluster the peer URLs that raftkv "
            f"member list shows. Only the founders of a new cluster use --initial-cluster-state new"
        )
    if len({response.cluster_id for response in responses.values()}) > 1:
        found = ", ".join(f"{url} to {response.cluster_id:x}" for url, response in responses.items())
        raise ConfigError(
            f"--initial-cluster-state existing: the other members belong to different clusters: {found}. "
            f"Check these URLs in --initial-cluster. If they are right, stop the members that were wiped or "
            f"are left from an earlier cluster"
        )
    level = max(response.level for response in responses.values())
    if level > SUPPORTED_LEVEL:
        raise ConfigError(
            f"the cluster is at level {level}, "
            f"and this version of raftkv understands levels up to {SUPPORTED_LEVEL}: "
            f"start this member with the version of the others"
        )
    ids = [_ids_in(response, config) for response in responses.values()]
    if len(set(ids)) > 1:
        raise ConfigError(
            "--initial-cluster-state existing: the members do not agree on this member's id; if it was "
            "added just now, try again in a moment"
        )
    return ids[0]


def _ids_in(response: MembersResponse, config: Config) -> JoinIds:
    """Find this member in one peer's member list. Raises as ``discover_ids`` does."""
    named = {tuple(sorted(urls)): name for name, urls in config.initial_cluster.items()}
    own: Any = next((one for one in response.members if named.get(_peer_urls(one)) == config.name), {})
    # Only a member that has run has a name in the list. Check that before comparing the lists: a wiped
    # member's --initial-cluster is often out of date too, and advice to correct the flag would mislead.
    if own.get("name"):
        raise DataDirMismatch(
            f"member {config.name!r} has been started before, but {config.data_folder} is empty: a member "
            f"that forgot its votes and its log could lose acknowledged writes. Put its own directory back. "
            f"{REJOIN}"
        )
    if len(response.members) != len(named):
        raise ConfigError(
            f"--initial-cluster names {len(named)} members, and the cluster has {len(response.members)}: "
            f"{ADVICE}"
        )
    for urls in map(_peer_urls, response.members):
        if urls not in named:
            raise ConfigError(
                f"--initial-cluster has no member at {printable(','.join(urls), 200)}, where the cluster has "
                f"one: {ADVICE}"
            )
    return JoinIds(response.cluster_id, _id_of(own))


async def _query_peers(urls: Sequence[str], tls: Tls, seconds: float) -> list[MembersResponse]:
    async with aclosing(Dialer()) as dialer:
        return await asyncio.gather(*(_members(dialer, url, tls, seconds) for url in urls))


async def _members(dialer: Dialer, url: str, tls: Tls, seconds: float) -> MembersResponse:
    """Return a peer's response to GET /members; an empty one if the request fails."""
    try:
        async with (
            asyncio.timeout(seconds),
            await dialer.request("GET", url, "/members", ssl=client_ssl(tls)) as response,
        ):
            members = await response.json(content_type=None) if response.status == 200 else []
            cluster = int(response.headers.get(ETCD_CLUSTER_HEADER, "0"), 16)
            level = int(response.headers.get(CLUSTER_LEVEL_HEADER, FIRST_LEVEL))
    except (aiohttp.ClientError, TimeoutError, OSError, ValueError) as error:
        # A peer that does not allow the name in a certificate just disconnects, without a TLS alert.
        hung_up = uses_tls(url) and isinstance(error, aiohttp.ServerDisconnectedError)
        tls_error = f"{url}: {printable(str(error), 200)}" if hung_up or handshake_failure(error) else ""
        return MembersResponse(0, [], tls_error=tls_error)
    return MembersResponse(cluster, members if isinstance(members, list) else [], level)


def _peer_urls(member: Any) -> tuple[str, ...]:
    urls = member.get("peerURLs") if isinstance(member, dict) else None
    return tuple(sorted(str(url) for url in urls)) if isinstance(urls, list) else ()


def _id_of(member: Any) -> int:
    number = member.get("id")
    if not isinstance(number, int) or not 0 < number < 2**64:
        raise ConfigError(
            f"--initial-cluster-state existing: the response has an invalid member id {number!r:.40}"
        )
    return number
