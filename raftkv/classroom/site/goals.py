"""The goals of challenges. A goal looks only at the cluster, so any moves that reach it count.

A chapter names an invariant of ``raftkv.lab.invariants``, whose violation is then the goal, or one of the
functions here. These judge what no invariant covers: progress, and what the client sees.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from raftkv.classroom.site.moment import READ
from raftkv.classroom.site.scene import PAYMENT, Scene, Shot
from raftkv.lab.invariants.rules import RULES
from raftkv.raft import Role
from raftkv.raft.quorum import majority

FAILED_ELECTIONS = 3
"""The number of terms in a row that must pass without a leader."""


class Place(NamedTuple):
    """The place that the picture marks: a server, and an index of its log. Either can be 0."""

    node: int = 0
    log_index: int = 0


Goal = Callable[[Scene], Place | None]
"""Returns where the harm is once the goal is reached, and None until then."""


def write_unanswered(scene: Scene) -> Place | None:
    """Check that the client's last write still waits, although the cluster has had time."""
    if scene.has_waited and scene.requests and scene.requests[-1].is_waiting:
        return Place()
    return None


def answered_write_lost(scene: Scene) -> Place | None:
    """Check that a leader lacks a write which a leader of an earlier term has answered."""
    answered = [request for request in scene.requests if request.answer and request.command != READ]
    for node in scene.moment.leaders:
        status = scene.group.members[node].status
        for write in answered:
            is_in_snapshot = write.position < status.log.first_index
            if (
                status.term > write.term
                and not is_in_snapshot
                and status.log.term(write.position) != write.term
            ):
                return Place(node, write.position)
    return None


def no_leader(scene: Scene) -> Place | None:
    """Check that several elections in a row have failed, although a majority is up and no link is cut."""
    is_healthy = len(scene.group.running()) >= majority(scene.group.voters) and not scene.group.cut
    last_led_term = max(scene.group.observer.ledger.leaders, default=1)
    term = max(server.term for server in scene.moment.servers.values())
    if is_healthy and not scene.group.busy_links() and term - last_led_term >= FAILED_ELECTIONS:
        return Place()
    return None


def stale_read(scene: Scene) -> Place | None:
    """Check that a read has missed a write which was answered before the read began."""
    for request in scene.requests:
        if request.command == READ and request.answer and request.answered_at < request.fresh_from:
            return Place(request.server)
    return None


def paid_twice(scene: Scene) -> Place | None:
    """Check that a server has paid out more than the client asked for."""
    for node, server in scene.moment.servers.items():
        paid = server.data.get("x", "")
        if paid.isdecimal() and int(paid) > PAYMENT * scene.payments():
            return Place(node)
    return None


def healthy_leader_deposed(scene: Scene) -> Place | None:
    """Check that a leader has just stepped down, although it could reach a majority all the time."""
    for node, server in scene.moment.servers.items():
        if server.role is not Role.FOLLOWER or len(scene.shots) < 2:
            continue
        before = scene.shots[-2].moment.servers[node]
        leading = [shot for shot in scene.shots if shot.moment.servers[node].term == before.term]
        if before.role is Role.LEADER and all(_reaches_majority(node, shot) for shot in leading):
            return Place(node)
    return None


def _reaches_majority(leader: int, shot: Shot) -> bool:
    servers = shot.moment.servers
    reached = [
        node
        for node, server in servers.items()
        if server.role is not None and [f"n{leader}", f"n{node}"] not in shot.frame["cut"]
    ]
    return len(reached) >= majority(list(servers))


def _violated(invariant: str, scene: Scene) -> Place | None:
    for violation in scene.playground.frame["violations"]:
        if violation["name"] == invariant:
            return Place(list(scene.group.members)[violation["lane"]], violation.get("index", 0))
    return None


OWN_GOALS: dict[str, Goal] = {
    goal.__name__: goal
    for goal in (
        write_unanswered,
        answered_write_lost,
        no_leader,
        stale_read,
        paid_twice,
        healthy_leader_deposed,
    )
}

GOALS: dict[str, Goal] = OWN_GOALS | {rule.name: partial(_violated, rule.name) for rule in RULES}
