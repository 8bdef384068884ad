"""The reason why a member cannot serve requests yet, for its log, the live page and the commands."""

from typing import Final, NamedTuple

from raftkv.server.node.node import Node


class Wait(NamedTuple):
    """A member's ``state`` in two words, and the words that follow "waiting for" in a sentence about it."""

    state: str
    awaited: str


CATCHING_UP: Final = Wait("catching up", "the leader's latest entries: it is catching up")


def wait_of(node: Node) -> Wait | None:
    """Return what the member waits for, or None if it has a leader and has caught up since its start."""
    if not node.catch_up.is_complete and not node.wal.has_space:
        return Wait("disk full", "free space on the disk of its WAL")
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
