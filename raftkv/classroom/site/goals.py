"""The goals of challenges. A goal looks only at the cluster, so any moves that reach it count.

A chapter names an invariant of ``raftkv.lab.invariants``, whose violation is then the goal, or one of the
functions here. These judge what no invariant covers: progress, and what the client sees.
"""

from collections.abc import Callable, Iterator
from functools import partial

from raftkv.classroom.site import client
from raftkv.classroom.site.client import Harm, Place
from raftkv.classroom.site.moment import Moment
from raftkv.classroom.site.scene import Scene, Shot
from raftkv.lab.invariants.rules import RULES
from raftkv.raft import Role
from raftkv.raft.quorum import majority

FAILED_ELECTIONS = 3
"""The number of terms in a row that must pass without a leader."""


Goal = Callable[[Scene], Place | None]
"""Returns where the harm is once the goal is reached, and None until then."""


def write_unanswered(scene: Scene) -> Place | None:
    """Check that the client's last write still waits, although the cluster has had time."""
    if scene.has_waited and scene.requests and scene.requests[-1].is_waiting:
        return Place()
    return None


def no_leader(scene: Scene) -> Place | None:
    """Check that several elections in a row have failed, although a majority is up and no link is cut.

    Return a place if this goal is reached, or else None.
    """
    is_healthy = len(scene.group.running()) >= majority(scene.group.voters) and not scene.group.cut
    last_led_term = max(scene.group.observer.ledger.leaders, default=1)
    term = max(server.term for server in scene.moment.servers.values())
    if is_healthy and not scene.group.busy_links() and term - last_led_term >= FAILED_ELECTIONS:
        return Place()  # it marks no server in the picture
    return None


def healthy_leader_deposed(scene: Scene) -> Place | None:
    """Check that a leader has just stepped down, although it could reach a majority all the time."""
    if len(scene.shots) < 2:
        return None
    for node, server in scene.moment.servers.items():
        if server.role is not Role.FOLLOWER:
            continue
        before = scene.shots[-2].moment.servers[node]
        during_its_term = [shot for shot in scene.shots if shot.moment.servers[node].term == before.term]
        if before.role is Role.LEADER and all(_reaches_majority(node, shot) for shot in during_its_term):
            return Place(node)
    return None


def _reaches_majority(leader: int, shot: Shot) -> bool:
    """Return whether a majority, the leader included, is up and gets the leader's messages in a frame."""
    servers = shot.moment.servers
    reached = [
        node
        for node, server in servers.items()
        if server.role is not None and [f"n{leader}", f"n{node}"] not in shot.frame["cut"]
    ]
    return len(reached) >= majority(list(servers))


def _violated(invariant: str, scene: Scene) -> Place | None:
    """Return the server and log index at which an invariant was violated, or None if it has held."""
    for violation in scene.playground.frame["violations"]:
        if violation["name"] == invariant:
            nodes = list(scene.group.members)  # in the order of the viewer's lanes
            return Place(nodes[violation["lane"]], violation.get("index", 0))
    return None


def _first_harm(harms: Callable[[Moment], Iterator[Harm]], scene: Scene) -> Place | None:
    return next((harm.place for harm in harms(scene.moment)), None)


OWN_GOALS: dict[str, Goal] = {
    "write_unanswered": write_unanswered,
    "answered_write_lost": partial(_first_harm, client.lost_writes),
    "answered_write_replaced": partial(_first_harm, client.replaced_writes),
    "no_leader": no_leader,
    "stale_read": partial(_first_harm, client.stale_reads),
    "paid_twice": partial(_first_harm, client.repeated_payments),
    "healthy_leader_deposed": healthy_leader_deposed,
}

GOALS: dict[str, Goal] = OWN_GOALS | {rule.name: partial(_violated, rule.name) for rule in RULES}
