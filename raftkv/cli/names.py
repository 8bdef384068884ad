"""Members of the local cluster as a command line names them: ``n2``, ``2`` or ``leader``."""

import re
from collections.abc import Sequence

from raftkv.cli.args import LEADER
from raftkv.cli.progress import StatusLine
from raftkv.errors import NoLeader
from raftkv.lab.cluster import LocalCluster, advice
from raftkv.lab.cluster.layout import MemberPlace
from raftkv.lab.cluster.quorum import explain_failure
from raftkv.lab.cluster.routing import serving_first


def split_names(words: Sequence[str]) -> list[str]:
    """Return the names in arguments such as ``n2 n3`` or ``n2,n3``."""
    return [name.strip() for word in words for name in word.rstrip(",").split(",")]


def named_members(cluster: LocalCluster, words: Sequence[str]) -> list[str]:
    """Return the full name of each member that the words name, once. Raises UnknownMember and NoLeader."""
    names = split_names(words)
    if LEADER in names:
        leader = current_leader(cluster)
        names = [leader if name == LEADER else name for name in names]
    return list(dict.fromkeys(cluster.layout.member(name).name for name in names))


def named_member(cluster: LocalCluster, word: str) -> MemberPlace:
    """Return the member that a word names. Raises UnknownMember and NoLeader."""
    return cluster.layout.member(current_leader(cluster) if word == LEADER else word)


def with_leader_named(cluster: LocalCluster, text: str) -> str:
    """Replace the word ``leader`` in a link or a partition with that member's name. Raises NoLeader."""
    word = re.compile(rf"\b{LEADER}\b")
    return word.sub(current_leader(cluster), text) if word.search(text) else text


def current_leader(cluster: LocalCluster, seconds: float | None = None) -> str:
    """Return the leader's name, after waiting up to ``seconds`` for any election. Raises NoLeader."""
    wait_for_election(cluster, seconds)
    if leader := cluster.roles().leader:
        return leader
    reason = advice.for_stopped_cluster(cluster.layout) or explain_failure(cluster.layout, ())
    raise NoLeader(f"no member leads now\n  {reason}".rstrip())


def wait_for_election(cluster: LocalCluster, seconds: float | None = None) -> None:
    """Give a majority that has no leader the time to elect one."""
    serving_first(cluster.layout, seconds, StatusLine())
