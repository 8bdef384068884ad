"""The membership API: listing, adding, removing and promoting members."""

from collections.abc import Sequence

from raftkv.client.arguments import flag, instance, integer, url_list
from raftkv.client.endpoint import Endpoint
from raftkv.client.http import Http
from raftkv.schema.cluster import (
    Member,
    MemberAddRequest,
    MemberAddResponse,
    MemberListRequest,
    MemberListResponse,
    MemberPromoteRequest,
    MemberPromoteResponse,
    MemberRemoveRequest,
    MemberRemoveResponse,
    MemberUpdateRequest,
    MemberUpdateResponse,
)
from raftkv.schema.maintenance import StatusRequest, StatusResponse


class Cluster:
    """The type of ``Client.cluster``. Membership changes raise the same errors as writes."""

    def __init__(self, http: Http) -> None:
        self._http = http

    async def members(self, *, linearizable: bool = True) -> list[Member]:
        """Return the members. Unless ``linearizable``, the list is one member's view and may be stale."""
        request = MemberListRequest(linearizable=flag("linearizable", linearizable))
        path = "/v3/cluster/member/list"
        return (await self._http.call(path, request, MemberListResponse, repeatable=True)).members

    async def add(self, peer_urls: str | Sequence[str], *, learner: bool = False) -> Member:
        """Add a member that will listen on ``peer_urls``, and return it. It has no name until it starts."""
        request = MemberAddRequest(
            peerURLs=url_list("peer_urls", peer_urls), isLearner=flag("learner", learner)
        )
        path = "/v3/cluster/member/add"
        reply = await self._http.call(path, request, MemberAddResponse, repeatable=False)
        return reply.member or Member()

    async def remove(self, member_id: int) -> list[Member]:
        """Remove a member permanently, and return the remaining members."""
        request = MemberRemoveRequest(ID=integer("member_id", member_id))
        path = "/v3/cluster/member/remove"
        return (await self._http.call(path, request, MemberRemoveResponse, repeatable=False)).members

    async def update(self, member_id: int, peer_urls: str | Sequence[str]) -> list[Member]:
        """Change a member's peer URLs, and return all members."""
        request = MemberUpdateRequest(
            ID=integer("member_id", member_id), peerURLs=url_list("peer_urls", peer_urls)
        )
        path = "/v3/cluster/member/update"
        return (await self._http.call(path, request, MemberUpdateResponse, repeatable=False)).members

    async def promote(self, member_id: int) -> list[Member]:
        """Promote a learner to a voter, and return all members."""
        request = MemberPromoteRequest(ID=integer("member_id", member_id))
        path = "/v3/cluster/member/promote"
        return (await self._http.call(path, request, MemberPromoteResponse, repeatable=False)).members

    async def status(self, endpoint: str) -> StatusResponse:
        """Return the status of the member at any client URL."""
        where = Endpoint.parse(instance("endpoint", endpoint, str, "a URL"))
        return await self._http.ask(where, "/v3/maintenance/status", StatusRequest(), StatusResponse)
