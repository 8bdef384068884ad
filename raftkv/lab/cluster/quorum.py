"""Which members of a local cluster can reach a majority, and the explanation of a request that failed."""

from collections.abc import Sequence
from typing import NamedTuple

from raftkv.lab.cluster.advice import commands
from raftkv.lab.cluster.cluster import LocalCluster
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.fault_text import Ends
from raftkv.lab.cluster.layout import Layout
from raftkv.lab.cluster.status import ClusterView, MemberView, cuts_of, fetch_links, fetch_member_list

ANSWER_SECONDS = 0.5
"""Seconds after which the survey does without a member's view."""


class Quorum(NamedTuple):
    """The voters by name, and what keeps members from talking to each other.

    ``unstarted`` has the peer URLs of voters that ``member add`` has added, and that have never run.
    """

    voters: Sequence[str]
    stopped: Sequence[str] = ()
    paused: Sequence[str] = ()
    cuts: frozenset[Ends] = frozenset()
    has_slow_links: bool = False
    unstarted: Sequence[str] = ()

    @property
    def majority(self) -> int:
        """The size of the smallest majority."""
        return len(self.voters) // 2 + 1

    @property
    def running(self) -> list[str]:
        """The voters that have started, and are neither stopped nor paused."""
        return [name for name in self.voters if name not in (*self.stopped, *self.paused, *self.unstarted)]

    @property
    def is_possible(self) -> bool:
        """Whether any voter could win an election."""
        return any(map(self.reaches_majority, self.running))

    def reaches_majority(self, name: str) -> bool:
        """Return whether a member can exchange messages with a majority, itself included."""
        reached = [other for other in self.running if self.cuts.isdisjoint({(name, other), (other, name)})]
        return len(reached) >= self.majority


def survey(layout: Layout) -> Quorum:
    """Look at the processes, the injected faults and the membership. None of this needs a leader."""
    cluster = LocalCluster(layout)
    stopped = [member.name for member in cluster.stopped_members()]
    paused = [process.name for process in cluster.processes() if process.paused]
    links = fetch_links(layout, [*stopped, *paused])
    has_slow_links = any(link["delay_ms"] or 0 < link["drop"] < 1 for link in links)
    voters = _voters(layout, [*stopped, *paused])
    unstarted = [voter for voter in voters if "://" in voter]  # a member gets its name when it first runs
    return Quorum(voters, stopped, paused, cuts_of(links), has_slow_links, unstarted)


def _voters(layout: Layout, unreachable: Sequence[str]) -> list[str]:
    """Return the voters as a member lists them, or else all members. They differ during a recovery."""
    names = {member.peer_url: member.name for member in layout.members}
    reachable = [member for member in layout.members if member.name not in unreachable]
    listed = fetch_member_list(reachable, ANSWER_SECONDS)
    voters = [names.get(one.peer_url, one.name or one.peer_url) for one in listed if not one.is_learner]
    return sorted(voters or names.values())


def leader_of_majority(layout: Layout, quorum: Quorum) -> str:
    """Return the leader of the highest term if it reaches a majority, or else ""."""
    leader = LocalCluster(layout).roles(ANSWER_SECONDS).leader
    return leader if leader and quorum.reaches_majority(leader) else ""


def explain_failure(layout: Layout, asked: Sequence[str]) -> str:
    """Return why the ``asked`` members cannot serve a request and what helps, or "" if all is well.

    ``status``, ``doctor`` and the errors of commands share this, so that they never disagree.
    """
    quorum = survey(layout)
    if not quorum.is_possible:
        return _why_no_majority(layout, quorum)
    view = LocalCluster(layout).roles(ANSWER_SECONDS)
    lines = [line for name in asked if (line := _why_member_fails(layout, name, quorum, view))]
    if not view.leader or not quorum.reaches_majority(view.leader):
        lines.append(f"the majority has not elected a leader yet; see: {command_hint('status')}")
    elif lines:
        lines.append(f"{view.leader} leads the majority")
    if quorum.has_slow_links:
        lines.append(f"some links delay or drop messages; undo that with: {command_hint('heal')}")
    return "\n".join(lines)


def _why_no_majority(layout: Layout, quorum: Quorum) -> str:
    voters, running = ", ".join(quorum.voters), quorum.running
    if len(running) >= quorum.majority:
        return (
            f"no side of the partition has a majority, which is {quorum.majority} running members of "
            f"{voters}; undo it with: {command_hint('heal')}"
        )
    subject = f"only {', '.join(running)}" if running else "none"
    verb = "are" if len(running) > 1 else "is"
    finding = f"{subject} of {voters} {verb} running, and a majority is {quorum.majority}"
    finding += "".join(f"; {url} was added but never started" for url in quorum.unstarted)
    if any(map(layout.has_failed, layout.members)):
        return f"{finding}; see: {command_hint('doctor')}"
    cures = (("resume", quorum.paused), ("restart", quorum.stopped))
    steps = [" ".join([subcommand, *names]) for subcommand, names in cures if names]
    return f"{finding}; to go on:{commands(steps)}" if steps else finding


def _why_member_fails(layout: Layout, name: str, quorum: Quorum, view: ClusterView) -> str:
    if name in quorum.stopped and layout.has_failed(layout.member(name)):
        return f"{name} is not running, and cannot simply be started; see: {command_hint('doctor')}"
    if name in quorum.stopped:
        return f"{name} is not running; start it with: {command_hint(f'restart {name}')}"
    if name in quorum.paused:
        return f"{name} is paused; resume it with: {command_hint(f'resume {name}')}"
    member = next(member for member in view.members if member.name == name)
    if not quorum.reaches_majority(name):
        return _why_cut_off(member)
    if member.wait and not member.has_caught_up:
        return f"{member.wait.sentence(name)}; see: {command_hint(f'logs {name}')}"
    if view.leader and member.member_id and not member.leader:
        return f"{name} does not hear from the leader"
    return ""


def _why_cut_off(member: MemberView) -> str:
    name, cure = member.name, f"to end the partition: {command_hint('heal')}"
    if not member.has_caught_up:
        return f"{name} is cut off from the majority: it serves no data until it has caught up; {cure}"
    state = "it still claims to lead, but" if member.role == "leader" else "it does not lead now, and"
    return (
        f"{name} is cut off from the majority: {state} can neither commit a write nor confirm a read\n"
        f"to see what is in its log: {command_hint('log')}; to read its own copy of a key: "
        f"{command_hint(f'get KEY --endpoints {name} --consistency s')}; {cure}"
    )
