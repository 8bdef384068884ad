"""Advice for members that are not running: how to start them, replace them, or recover without a majority.

``up``, ``restart`` and ``doctor`` share it, so that they never disagree. The commands can be pasted as they
stand, so they first start the members that the later ones need. They move a member's data aside, and never
delete it.
"""

from collections.abc import Callable, Sequence
from pathlib import Path

from raftkv.lab.cluster.advice import commands, commands_for, deleting, moving_aside, unused_path, with_login
from raftkv.lab.cluster.diagnosis import Diagnosis
from raftkv.lab.cluster.errors import command_hint, first_sentence
from raftkv.lab.cluster.launcher import log_excerpt, tail
from raftkv.lab.cluster.layout import Layout, MemberPlace, names_of
from raftkv.lab.cluster.status import ListedMember, needs_login
from raftkv.platform import console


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
    advise = _choose(diagnosis, member)
    # The other cases advise a start with flags, which may be the very command that has failed.
    if member in diagnosis.causes and advise not in (_for_added_member, _for_lost_majority):
        return f"{reason}\n{advise(diagnosis, member)}"
    return f"{reason}\nsee: {command_hint(f'logs {member.name}')}"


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
    return _choose(diagnosis, member)(diagnosis, member)


def _choose(diagnosis: Diagnosis, member: MemberPlace) -> Callable[[Diagnosis, MemberPlace], str]:
    """Return the advice of the first case that applies."""
    layout, causes = diagnosis.layout, diagnosis.causes
    all_data_is_lost = layout.has_lost_data(member) and not any(map(layout.has_data, layout.members))
    is_stopped = not diagnosis.running
    cannot_start = member in causes
    is_awaited = cannot_start and diagnosis.is_awaited(member)
    # A stopped cluster gets one advice for all members. If another must be replaced, so is this one.
    can_simply_join = not layout.has_data(member) and (not is_stopped or len(causes) == 1)
    unexplained = _unexplained_failures(diagnosis)
    cases = (
        (all_data_is_lost, _for_lost_data),
        (diagnosis.misplaced, _for_misplaced_data),
        (diagnosis.rival_clusters, _for_rival_clusters),
        (is_awaited and (can_simply_join or not diagnosis.has_majority), _for_added_member),
        (not diagnosis.has_majority, _for_lost_majority),
        # No advice may start a member whose start has just failed, and a replacement would.
        (member in unexplained or (unexplained and cannot_start), _for_unknown_cause),
        (unexplained, _for_restart),
        (cannot_start or (causes and is_stopped), _for_replacement),
        (is_stopped, _for_up),
    )
    return next((advise for applies, advise in cases if applies), _for_restart)


def _unexplained_failures(diagnosis: Diagnosis) -> list[MemberPlace]:
    """Return the stopped members whose last start failed, although their data looks sound."""
    layout = diagnosis.layout
    return [one for one in layout.members if layout.start_failure(one) and one not in diagnosis.running]


def for_unstarted_member(diagnosis: Diagnosis, member: ListedMember) -> str:
    """Return what to do about a member that was added at an address of its own, and has never run."""
    starting = (
        "start it with the settings that `member add` printed; if it is running, the other members' logs say "
        "why they cannot reach it"
    )
    if not diagnosis.has_majority:
        return f"{starting}\nwithout it, {_for_lost_majority(diagnosis, None)}"
    removal = _with_login_if_needed(diagnosis, [f"member remove {member.member_id:x}"])
    steps = [*_starting(diagnosis, without=list(diagnosis.causes)), *removal]
    return f"{starting}\nor remove it:{commands(steps)}"


def _for_up(_diagnosis: Diagnosis, _member: MemberPlace) -> str:
    return f"start the cluster with: {command_hint('up')}"


def _for_restart(_diagnosis: Diagnosis, member: MemberPlace) -> str:
    return f"start it with: {command_hint(f'restart {member.name}')}"


def _for_lost_data(_diagnosis: Diagnosis, _member: MemberPlace) -> str:
    return f"restore a backup for each member first, or else {command_hint('up')} starts an empty cluster"


def _for_misplaced_data(diagnosis: Diagnosis, _member: MemberPlace) -> str:
    data = diagnosis.layout.data
    moves = [f"  {data(holder)} to {data(owner)}" for holder, owner in diagnosis.misplaced.items()]
    return "\n".join(["move each member's data back, and then start the cluster again:", *moves])


def _for_rival_clusters(diagnosis: Diagnosis, _member: MemberPlace) -> str:
    clusters = " and ".join(map(names_of, diagnosis.rival_clusters))
    return (
        f"the members have the data of different clusters: {clusters}\n"
        f"stop them, and move the data directories that belong to another cluster out of "
        f"{diagnosis.layout.root}; then see: {command_hint('doctor')}"
    )


def _for_added_member(diagnosis: Diagnosis, member: MemberPlace) -> str:
    layout, listed = diagnosis.layout, diagnosis.listed
    names = {one.peer_url: one.name for one in layout.members}
    # One command starts them all, because the others alone may have no leader. They ignore these flags.
    starting = [*_stopped(diagnosis, without=list(diagnosis.causes)), member.name]
    words = f"restart {' '.join(starting)} --initial-cluster-state existing"
    if names.keys() != {one.peer_url for one in listed}:
        peers = [
            f"{names.get(one.peer_url) or one.name or f'{one.member_id:x}'}={one.peer_url}" for one in listed
        ]
        words += f" --initial-cluster {','.join(sorted(peers))}"
    steps = [*_keeping_data(layout, [member]), words]
    return f"the cluster is waiting for {member.name}, so let it join:{commands(steps)}"


def _for_replacement(diagnosis: Diagnosis, _member: MemberPlace) -> str:
    return _replacement(diagnosis, list(diagnosis.causes))


def _replacement(diagnosis: Diagnosis, members: Sequence[MemberPlace]) -> str:
    # ``add`` needs every voter to be connected.
    changes = [f"member remove {one.member_id:x}" for one in diagnosis.unstarted] + _replacing(members)
    steps = [
        *_starting(diagnosis, without=members),
        *_keeping_data(diagnosis.layout, members),
        *_with_login_if_needed(diagnosis, changes),
    ]
    return f"replace {names_of(members)}:{commands(steps)}\nto go on with fewer members, leave out `add`"


def _for_unknown_cause(diagnosis: Diagnosis, member: MemberPlace) -> str:
    layout, unexplained = diagnosis.layout, _unexplained_failures(diagnosis)
    member = member if member in unexplained else unexplained[0]
    logs = command_hint(f"logs {member.name}")
    advice = f"find out why {member.name} exited before you start it again; see: {logs}"
    failed = [one for one in layout.members if one in diagnosis.causes or layout.start_failure(one)]
    # A student's core fails for reasons of its own, and a new member would run it too.
    if layout.core_of(member) or 2 * len(failed) >= len(layout.members):
        return advice
    return f"{advice}\nor {_replacement(diagnosis, failed)}"


def _for_lost_majority(diagnosis: Diagnosis, _member: MemberPlace | None) -> str:
    """Return how to recover from the newest log. Any member with data may have it, even a learner."""
    layout, newest = diagnosis.layout, diagnosis.newest()
    lines = ["too few voters can start for a majority"]
    for member, problem in diagnosis.unreadable.items():
        if newest is None or member != newest.member:
            lines.append(f"cannot read the data of {member.name}, which may be the newest: {problem}")
    if lost := [member for member in layout.members if not layout.has_data(member)]:
        lines.append(f"if you are restoring a backup, restore it for {names_of(lost)} too, and stop here")
    if newest is None:
        lines.append("no member's data can be read: repair it, or restore a backup for each")
        lines.append(f"or give up all data, and delete the cluster:{commands_for(layout, deleting(layout))}")
        return "\n".join(lines)

    name = newest.member.name
    if newest.damaged_file:
        lines.append(f"{name} has the newest log, and can do without the damaged {newest.damaged_file}")
    lines.append(f"a new cluster has only the log of {name}, so acknowledged writes may be lost")
    forcing = commands([f"restart {name} --force-new-cluster"])
    lines.append(f"if the missing data will not come back, make {name} a new cluster:{forcing}")
    if others := [member for member in layout.members if member != newest.member]:
        changes = with_login(_replacing(others)) if newest.needs_login else _replacing(others)
        lines.append(
            f"then replace {names_of(others)}:{commands([*_keeping_data(layout, others), *changes])}"
        )
    return "\n".join(lines)


def for_lost_marker(layout: Layout) -> str:
    """Return how to keep the keys of a cluster without its marker file; see ``members_with_data``."""
    newest = Diagnosis(layout, []).newest()
    if newest is None or newest.damaged_file:
        return f"put that file back, or move {layout.root} away"
    backup = str(unused_path(Path("raftkv.backup")))
    steps = [
        console.join(["snapshot", "save", backup, "--data-dir", str(layout.data(newest.member))]),
        moving_aside(layout.root, layout.root),
        console.join(["up", "--restore", backup]),
    ]
    return (
        f"put that file back, or make a new cluster from the data of {newest.member.name}:{commands(steps)}"
    )


def _stopped(diagnosis: Diagnosis, without: Sequence[MemberPlace]) -> list[str]:
    return [one.name for one in diagnosis.layout.members if one not in (*diagnosis.running, *without)]


def _starting(diagnosis: Diagnosis, without: Sequence[MemberPlace]) -> list[str]:
    """Return the subcommand that starts the other stopped members, if there are any."""
    stopped = _stopped(diagnosis, without)
    return [f"restart {' '.join(stopped)}"] if stopped else []


def _keeping_data(layout: Layout, members: Sequence[MemberPlace]) -> list[str]:
    """Return the steps that move these members' data out of their directories, which ``remove`` deletes."""
    return [moving_aside(layout.data(one), layout.folder(one)) for one in members if layout.has_data(one)]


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
