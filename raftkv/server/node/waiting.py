"""The reason why a member cannot serve requests yet, for its log, the live page and the commands."""

from raftkv.server.node.node import Node
from raftkv.text.waits import CATCHING_UP, DISK_FULL, Wait


def wait_of(node: Node) -> Wait | None:
    """Return what the member waits for, or None if it has a leader and has caught up since its start."""
    if not node.catch_up.is_complete and not node.wal.has_space:
        return DISK_FULL
    if node.has_leader:
        return None if node.catch_up.is_complete else CATCHING_UP
    voters = node.status().configuration.voters
    if not voters:
        urls = ",".join(node.config.initial_advertise_peer_urls)
        return Wait("no leader", f"the leader to contact it at {urls}")
    reached = sum(voter == node.member_id or node.connected_for(voter) is not None for voter in voters)
    if 2 * reached > len(voters):
        return Wait("no leader", "the election of a leader")
    return Wait("no majority", f"a majority: it reaches {reached} of {len(voters)} voters")


def wait_json(node: Node) -> dict[str, object]:
    """Return whether the member has ``caught_up`` since its start, and its ``wait`` or None."""
    wait = wait_of(node)
    return {"caught_up": node.catch_up.is_complete, "wait": wait and wait._asdict()}
