"""Response headers: the cluster, the responding member, its term and the store's revision."""

from raftkv.schema.kv import ResponseHeader
from raftkv.server.node.node import Node


def fill_header(header: ResponseHeader | None, node: Node) -> None:
    """Add the cluster id, member id and term to a header that already holds its revision."""
    assert header is not None, "every response of the state machine has a header"
    header.cluster_id = node.cluster_id
    header.member_id = node.member_id
    header.raft_term = node.term


def new_header(node: Node, revision: int) -> ResponseHeader:
    """Return a complete header with the given revision."""
    return ResponseHeader(node.cluster_id, node.member_id, revision, node.term)


def current_header(node: Node) -> ResponseHeader:
    """Return a complete header with the store's current revision."""
    return new_header(node, node.machine.store.revision)
