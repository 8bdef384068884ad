"""``/version`` and ``/debug/vars``: a member's versions and runtime state, in etcd's formats."""

import json
import sys
from typing import Any

from aiohttp import web

import raftkv
from raftkv.platform.limits import open_file_limit
from raftkv.raft import Role
from raftkv.server.api.http import replies
from raftkv.server.api.http.replies import EndpointHandler, Query
from raftkv.server.node.node import Node
from raftkv.server.node.waiting import wait_json
from raftkv.server.service.maintenance import VERSIONS

NOT_DECIDED = "not_decided"

_GO_STATES = {
    Role.FOLLOWER: "StateFollower",
    Role.PRE_CANDIDATE: "StatePreCandidate",
    Role.CANDIDATE: "StateCandidate",
    Role.LEADER: "StateLeader",
}


class InfoEndpoints:
    """The informational endpoints of one member."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.routes: dict[str, EndpointHandler] = {"/version": self.version, "/debug/vars": self.debug_vars}

    async def version(self, request: web.BaseRequest, query: Query) -> web.Response:
        """Return the versions of the etcd API, the cluster and the storage, and raftkv's own."""
        # the membership comes from the log, which is applied only after a leader has been elected
        cluster = {} if self._node.machine.membership.members() else {"etcdcluster": NOT_DECIDED}
        versions = VERSIONS | cluster | {"raftkv": raftkv.__version__}
        return replies.json(json.dumps(versions, separators=(",", ":")).encode())

    async def debug_vars(self, request: web.BaseRequest, query: Query) -> web.Response:
        """Return the variables that etcd exports, except for Go's memory statistics, and raftkv's own."""
        variables = {
            "cmdline": sys.argv,
            "file_descriptor_limit": open_file_limit(),
            "raft.status": self._raft_status(),
            "raftkv.status": wait_json(self._node),  # here, because a login would need a leader
        }
        response = replies.json(json.dumps(variables).encode())
        response.headers["Content-Type"] = "application/json; charset=utf-8"  # as Go's expvar does
        return response

    def _raft_status(self) -> dict[str, Any]:
        status = self._node.status()
        return {
            "id": f"{status.node_id:x}",
            "term": status.term,
            "vote": f"{status.vote:x}",
            "commit": status.commit_index,
            "lead": f"{status.leader:x}",
            "raftState": _GO_STATES[status.role],
            "applied": self._node.applied_index,
            "progress": {
                f"{member:x}": {
                    "match": peer.match_index,
                    "next": peer.next_index,
                    "state": f"State{peer.state.capitalize()}",
                }
                for member, peer in status.peers.items()
            },
            "leadtransferee": f"{status.transferee:x}",
        }
