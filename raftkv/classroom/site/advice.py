"""Why an attempt at a challenge has not reached its goal: it is a near miss, or a dead end."""

from collections.abc import Collection

from raftkv.classroom.site import client
from raftkv.classroom.site.goals import GOALS
from raftkv.classroom.site.moment import READ, Moment, Request
from raftkv.classroom.site.scene import Scene
from raftkv.lab.rafttest.describe import name
from raftkv.raft import Role
from raftkv.raft.quorum import majority


def near_miss(goal: str, scene: Scene) -> str:
    """Return why the reader's moves have not reached the goal, or "" if there is nothing to say yet."""
    moment, start = scene.moment, scene.shots[0].moment
    if scene.playground.stopped:
        return "The damage has made a server stop. Undo a move."
    has_asked = len(moment.requests) > len(start.requests)
    last = moment.requests[-1] if has_asked else Request("")
    is_quiet = not scene.group.busy_links()
    keeps_leader = bool(moment.leaders) and moment.leaders == start.leaders
    match goal:
        case "answered_write_lost" | "answered_write_replaced":
            return _about_writes(scene, last)
        case "one_leader_a_term" if len(moment.leaders) > 1:
            return (
                "These leaders have different terms. The older one gives up as soon as it hears of the newer."
            )
        case "one_leader_a_term" if moment.leaders and is_quiet:
            return "This term has one leader. A server that has heard of this term would start the next one."
        case "no_leader" if keeps_leader and scene.has_waited:
            return "The leader's heartbeats still restart the timers, so no election begins."
        case "stale_read" if last.command == READ and last.answer:
            return "That read was up to date: no newer value had got its OK before it began."
        case "paid_twice" if last.answer:
            return "The payment has counted once. The client has its OK, so it will not retry this one."
        case "healthy_leader_deposed" if start.leaders and not keeps_leader:
            return "It does not count if a leader is replaced while it is cut off from the majority."
    return ""


def _about_writes(scene: Scene, last: Request) -> str:
    """Return why no write that got an OK is lost yet. ``last`` is the reader's last request."""
    if next(client.lost_writes(scene.moment), None):
        return "A new leader lacks a write that got an OK. Now let it put something else in its place."
    if GOALS["committed_is_the_same"](scene):
        return "The servers disagree, but that has not cost the client a write for which it has an OK."
    for write, server, harm in client.missing_writes(scene.moment):
        if server.role is Role.LEADER:
            return (
                f"{name(harm.place.node)} lacks {write.command}, but nothing is lost. It has been replaced, "
                f"and does not know that yet. {name(write.server)} took over later, and stored the write."
            )
    if last.command == READ or not last.position:  # it has made no entry
        return ""
    copies = [server.has(last.position, last.term) for server in scene.moment.servers.values()]
    if all(copies):
        return f"Every server has {last.command} now, so it survives whichever one takes over."
    if sum(copies) == 1 and last.answer and not scene.group.busy_links():
        return f"Only one server has {last.command}. Given time, another one may take over."
    if not any(copies) and not last.answer:
        return f"{last.command} is gone, but the client never got an OK for it."
    return ""


def overlooked_move(core: str, allowed: Collection[str], scene: Scene) -> str:
    """Point to a replaced leader that would still answer a write. The button Write goes to the newest one."""
    leaders = scene.moment.leaders
    if core != "answers-at-once" or "write" not in allowed or len(leaders) < 2:
        return ""
    return f"{name(leaders[0])} still takes writes: click it, and write there."


def dead_end(core: str, goal: str, allowed: Collection[str], scene: Scene) -> str:
    """Return why no further moves can reach the goal, or "" if they can, or if that is not known.

    What is out of reach depends on the rules that the core still has.
    """
    if not goal.startswith("answered_write") or scene.group.busy_links():
        return ""
    if core == "counts-old-terms" and {"write", "pay"}.isdisjoint(allowed):
        reasons = [_why_settled(write, scene.moment) for write in scene.requests]
        return reasons[-1] if reasons and all(reasons) else ""
    if core == "changes-overlap" and not scene.group.down() and _are_too_few_left(scene):
        return "At most two members are left, which is too few for separate majorities."
    return ""


def _are_too_few_left(scene: Scene) -> bool:
    """Return whether the newest configuration has at most two voters, and no other one can have a leader."""
    last = {node: scene.moment.servers[node].last for node in scene.group.running()}
    voters = {node: scene.group.members[node].status.configuration.voters for node in last}
    newest = voters[max(last, key=last.__getitem__)]

    def can_win(node: int) -> bool:
        votes = [voter for voter in voters[node] if voter in last and last[voter] <= last[node]]
        return node in voters[node] and len(votes) >= majority(voters[node])

    has_old_leader = any(last[node] < max(last.values()) for node in scene.moment.leaders)
    has_rival = any(can_win(node) for node in last if voters[node] != newest)
    return len(newest) < 3 and not has_old_leader and not has_rival


def _why_settled(write: Request, moment: Moment) -> str:
    """Return why a write can no longer both get an OK and be lost, or "". It assumes correct elections."""
    logs = [server.log for server in moment.servers.values() if server.has(write.position, write.term)]
    if not write.answer and not write.is_pending:
        return f"The server that took {write.command} has forgotten the client, so no OK will come."
    if not write.answer and not logs:
        return f"{write.command} is gone, and the client never got an OK for it."
    if any(entry.index >= write.position and moment.is_safe(entry) for log in logs for entry in log):
        return f"Only a server that has {write.command} can still win an election."
    return ""
