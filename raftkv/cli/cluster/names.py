"""Members of the local cluster as a command line names them: ``n2``, ``2`` or ``leader``."""

from collections.abc import Sequence

from raftkv.cli.progress import StatusLine
from raftkv.errors import NoLeader
from raftkv.lab.cluster import LocalCluster, advice
from raftkv.lab.cluster.quorum import explain_failure
from raftkv.lab.cluster.routing import serving_first

LEADER = "leader"


def split_names(words: Sequence[str]) -> list[str]:
    """Return the names in arguments such as ``n2 n3`` or ``n2,n3``."""
    return [name.strip() for word in words for name in word.rstrip(",").split(",")]


def named_members(cluster: LocalCluster, words: Sequence[str], *, takes_leader: bool = True) -> list[str]:
    """Return the full name of each member that the words name, once. Raises UnknownMember and NoLeader."""
    names = (
        current_leader(cluster) if takes_leader and name == LEADER else cluster.layout.member(name).name
        for name in split_names(words)
    )
    return list(dict.fromkeys(names))


def current_leader(cluster: LocalCluster) -> str:
    """Return the leader's name, after any election in progress. Raises NoLeader."""
    wait_for_election(cluster)
    if leader := cluster.roles().leader:
        return leader
    reason = advice.for_stopped_cluster(cluster.layout) or explain_failure(cluster.layout, ())
    raise NoLeader(f"no member leads now\n  {reason}".rstrip())


def wait_for_election(cluster: LocalCluster) -> None:
    """Give a majority that has no leader the time to elect one."""
    serving_first(cluster.layout, note=StatusLine())
