"""Advice for members that are not running: how to start them, replace them, or recover without a majority.

``up``, ``restart`` and ``doctor`` share it, so that they never disagree. Each line of commands can be pasted
as it stands, so it first starts the members that the later commands need.
"""

from collections.abc import Sequence

from raftkv.lab.cluster.advice import commands, commands_for, deleting, with_login
from raftkv.lab.cluster.diagnosis import Diagnosis
from raftkv.lab.cluster.errors import command_hint, first_sentence
from raftkv.lab.cluster.launcher import log_excerpt, tail
from raftkv.lab.cluster.layout import Layout, MemberPlace, names_of
from raftkv.lab.cluster.status import ListedMember, needs_login


def explain_start(diagnosis: Diagnosis, members: Sequence[MemberPlace], *, has_leader: bool) -> str:
    """Return why members did not start, and what to do. Record that they failed."""
    lines = [_record_failure(diagnosis, member) for member in members]
    if any(map(diagnosis.layout.has_lost_data, members)):
        lines.append("a member that has run must not start empty, because it might vote twice")
    running = [
        member for member in diagnosis.running if member not in members and member not in diagnosis.causes
    ]
    if has_leader and running:
        lines.append(f"the cluster is running with {names_of(running)}")
    lines += dict.fromkeys(for_stopped_member(diagnosis, member) for member in members)
    return "\n".join(lines)


def explain_start_with_flags(diagnosis: Diagnosis, member: MemberPlace) -> str:
    """Like ``explain_start``, but the flags may be the cause, so give the member's own reason."""
    reason = _describe_exit(diagnosis.layout, member)
    cure = for_stopped_member(diagnosis, member) if member in diagnosis.causes else ""
    if not cure or f"restart {member.name} --" in cure:  # that may be the very command that has failed
        cure = f"see: {command_hint(f'logs {member.name}')}"
    return f"{reason}\n{cure}"


def _record_failure(diagnosis: Diagnosis, member: MemberPlace) -> str:
    """Return why a member did not start. Store that it failed, so that later advice does not repeat that."""
    layout = diagnosis.layout
    if member in diagnosis.causes:
        if layout.has_data(member):
            layout.failure_file(member).touch()  # without the cause, which no longer holds after a repair
        return diagnosis.causes[member]
    cause = _describe_exit(layout, member)
    layout.failure_file(member).write_text(cause.splitlines()[0], encoding="utf-8")
    return cause


def _describe_exit(layout: Layout, member: MemberPlace) -> str:
    """Return the reason that a member has logged for exiting during its start, or else the end of its log."""
    log = layout.log(member)
    reason = "".join(tail(log, 1).lines).partition(f" {member.name}: stopped: ")[2]
    if reason and not layout.core_of(member):  # the author of a core needs the traceback
        return f"{member.name} exited during startup: {first_sentence(reason)}"
    return f"{member.name} exited during startup\n{log_excerpt(log)}"


def for_stopped_member(diagnosis: Diagnosis, member: MemberPlace) -> str:
    """Return how to bring back a member that is not running."""
    layout = diagnosis.layout
    if not any(map(layout.has_data, layout.members)) and layout.has_lost_data(member):
        return f"restore a backup for each member first, or else {command_hint('up')} starts an empty cluster"
    if cure := _for_mixed_up_data(diagnosis):
        return cure
    if member in diagnosis.causes and diagnosis.is_awaited(member):
        # In a stopped cluster, one line of commands must serve all members, so it replaces this one too.
        is_on_its_own = bool(diagnosis.running) or len(diagnosis.causes) == 1
        if not diagnosis.has_majority or (is_on_its_own and not layout.has_data(member)):
            return _for_added_member(diagnosis, member)
    if not diagnosis.has_majority:
        return _for_lost_majority(diagnosis)
    # Commands that start the other members must not include one whose start has just failed.
    failed = [one for one in layout.members if layout.start_failure(one) and one not in diagnosis.running]
    if member in failed or (failed and member in diagnosis.causes):
        return _for_unknown_cause(diagnosis, member if member in failed else failed[0])
    if member in diagnosis.causes or (diagnosis.causes and not diagnosis.running and not failed):
        return _for_replacement(diagnosis, list(diagnosis.causes))
    if not diagnosis.running and not failed:
        return f"start the cluster with: {command_hint('up')}"
    return f"start it with: {command_hint(f'restart {member.name}')}"


def for_unstarted_member(diagnosis: Diagnosis, member: ListedMember) -> str:
    """Return what to do about a member that was added at an address of its own, and has never run."""
    starting = (
        "start it with the settings that `member add` printed; if it is running, the other members' logs say "
        "why they cannot reach it"
    )
    if not diagnosis.has_majority:
        return f"{starting}\nwithout it, {_for_lost_majority(diagnosis)}"
    removal = _with_login_if_needed(diagnosis, [f"member remove {member.member_id:x}"])
    steps = [*_starting(diagnosis, without=list(diagnosis.causes)), *removal]
    return f"{starting}\nor remove it: {commands(steps)}"


def _for_mixed_up_data(diagnosis: Diagnosis) -> str:
    """Return which data directories to move, or "". Replacing a member instead would delete intact data."""
    data = diagnosis.layout.data
    if misplaced := diagnosis.misplaced:
        moves = [f"  {data(holder)} to {data(owner)}" for holder, owner in misplaced.items()]
        return "\n".join(["move each member's data back, and then start the cluster again:", *moves])
    if clusters := diagnosis.rival_clusters:
        return (
            f"the members have the data of different clusters: {' and '.join(map(names_of, clusters))}\n"
            f"stop them, and move the data directories that belong to another cluster out of "
            f"{diagnosis.layout.root}; then see: {command_hint('doctor')}"
        )
    return ""


def _for_added_member(diagnosis: Diagnosis, member: MemberPlace) -> str:
    layout, listed = diagnosis.layout, diagnosis.listed
    names = {one.peer_url: one.name for one in layout.members}
    words = f"restart {member.name} --initial-cluster-state existing"
    if names.keys() != {one.peer_url for one in listed}:
        peers = [
            f"{names.get(one.peer_url) or one.name or f'{one.member_id:x}'}={one.peer_url}" for one in listed
        ]
        words += f" --initial-cluster {','.join(sorted(peers))}"
    old_data = f"delete its old data in {layout.data(member)} and " if layout.has_data(member) else ""
    steps = [*_starting(diagnosis, without=list(diagnosis.causes)), words]
    return f"the cluster is waiting for {member.name}, so {old_data}let it join: {commands(steps)}"


def _for_replacement(diagnosis: Diagnosis, members: Sequence[MemberPlace]) -> str:
    # ``add`` needs every voter to be connected.
    changes = [f"member remove {one.member_id:x}" for one in diagnosis.unstarted] + _replacing(members)
    steps = [*_starting(diagnosis, without=members), *_with_login_if_needed(diagnosis, changes)]
    directories = "its directory" if len(members) == 1 else "their directories"
    return (
        f"replace {names_of(members)}: {commands(steps)}\n"
        f"that deletes {directories}; to go on with fewer members, leave out `add`"
    )


def _for_unknown_cause(diagnosis: Diagnosis, member: MemberPlace) -> str:
    """Return the advice for a member whose last start failed, although its data looks sound."""
    layout = diagnosis.layout
    logs = command_hint(f"logs {member.name}")
    advice = f"find out why {member.name} exited before you start it again; see: {logs}"
    failed = [one for one in layout.members if one in diagnosis.causes or layout.start_failure(one)]
    # A student's core fails for reasons of its own, and a new member would run it too.
    if layout.core_of(member) or 2 * len(failed) >= len(layout.members):
        return advice
    directories = ", ".join(str(layout.data(one)) for one in failed if layout.has_data(one))
    copying = f"copy what you need from {directories}, and " if directories else ""
    return f"{advice}\nor {copying}{_for_replacement(diagnosis, failed)}"


def _for_lost_majority(diagnosis: Diagnosis) -> str:
    """Return how to recover from the newest log. Any member with data may have it, even a learner."""
    layout, newest = diagnosis.layout, diagnosis.newest()
    with_data = [member for member in layout.members if layout.has_data(member)]
    lines = ["too few voters can start for a majority"]
    if diagnosis.unreadable:
        lines.append(
            f"cannot read the data of {names_of(list(diagnosis.unreadable))}, which may be the newest"
        )
    if lost := [member for member in layout.members if member not in with_data]:
        lines.append(f"if you are restoring a backup, restore it for {names_of(lost)} too, and stop here")
    if newest is None:
        lines.append("no member's data can be read: repair it, or restore a backup for each")
        lines.append(f"or give up all data, and delete the cluster: {commands_for(layout, deleting(layout))}")
        return "\n".join(lines)

    name = newest.member.name
    others = [member for member in layout.members if member != newest.member]
    lines.append(f"the commands below keep only the log of {name}, so acknowledged writes may be lost")
    # A member ignores the flag unless it has run without it since it was forced or restored.
    steps = [] if newest.member in diagnosis.causes else [f"restart {name}"]
    steps.append(f"restart {name} --force-new-cluster")
    if deleted := [member for member in others if member in with_data]:
        directories = ", ".join(str(layout.data(member)) for member in deleted)
        lines.append(f"they delete the data of {names_of(deleted)}; first copy it elsewhere: {directories}")
        steps.insert(0, f"stop {' '.join(member.name for member in deleted)}")
    steps += with_login(_replacing(others)) if newest.needs_login else _replacing(others)
    lines.append(f"if the missing data will not come back, make {name} a new cluster: {commands(steps)}")
    return "\n".join(lines)


def _starting(diagnosis: Diagnosis, without: Sequence[MemberPlace]) -> list[str]:
    """Return the subcommand that starts the other stopped members, if there are any."""
    stopped = [one.name for one in diagnosis.layout.members if one not in (*diagnosis.running, *without)]
    return [f"restart {' '.join(stopped)}"] if stopped else []


def _replacing(members: Sequence[MemberPlace]) -> list[str]:
    """Return the subcommands that replace members. ``add`` works only once all of them are removed."""
    return [f"remove {member.name}" for member in members] + ["add"] * len(members)


def _with_login_if_needed(diagnosis: Diagnosis, subcommands: list[str]) -> list[str]:
    if diagnosis.running:
        is_needed = needs_login(diagnosis.running)
    else:
        newest = diagnosis.newest()
        is_needed = newest is not None and newest.needs_login
    return with_login(subcommands) if is_needed else subcommands
