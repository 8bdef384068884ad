"""``raftkv doctor``: diagnose problems with the local cluster and this machine, and suggest fixes."""

import argparse
import os
import platform
import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from raftkv import __version__
from raftkv.cli.admin.flags import unknown_variables
from raftkv.cli.cluster.lifecycle import clients_of
from raftkv.cli.cluster.view import ClusterStatus
from raftkv.cli.connection import cluster_directory, credentials, refuse_other_endpoints
from raftkv.cli.encoding import escape_controls, revision_of
from raftkv.cli.exits import Exit, exit_for
from raftkv.cli.output import format_size, print_json
from raftkv.client import Refused
from raftkv.errors import RaftKvError
from raftkv.lab.cluster import LocalCluster, NoCluster, advice
from raftkv.lab.cluster.clients import Clients
from raftkv.lab.cluster.errors import command_hint, first_sentence
from raftkv.lab.cluster.fault_text import in_one_line
from raftkv.lab.cluster.launcher import tail
from raftkv.lab.cluster.layout import MARKER, Layout, MemberPlace, members_with_data, names_of, plan
from raftkv.lab.cluster.serving import serving_pid
from raftkv.lab.cluster.status import needs_login
lazy from raftkv.lab.cluster import recovery
lazy from raftkv.lab.cluster.diagnosis import Diagnosis

MIN_FREE_BYTES = 1_000_000_000
"""Less free disk space than this is a problem. A member's WAL alone preallocates two 64 MiB segments."""

SLOW_FSYNC_SECONDS = 0.05
"""A slower fsync is a problem. This is half the default heartbeat interval."""

FSYNC_SAMPLES = 5
MAX_LAG_ENTRIES = 1000
"""A member that lags by more entries than this is reported."""

LOG_LINES = 200
"""Lines at the end of each member's log that are searched for errors."""


class Finding(NamedTuple):
    """The result of one check. A problem has ``advice``. ``unchecked`` names what could not be checked."""

    text: str
    advice: str = ""
    unchecked: str = ""


def run(arguments: argparse.Namespace) -> int:
    """Run all checks. The exit code is 0 if none found a problem."""
    refuse_other_endpoints(arguments)
    root = cluster_directory(arguments)
    login = credentials(arguments)
    found = list(examine(root, clients_of(arguments), user=login[0] if login else ""))
    problems = [finding for finding in found if finding.advice]
    if arguments.json:
        print_json({"well": not problems, "findings": [finding._asdict() for finding in found]})
        return Exit.FAILED if problems else Exit.OK
    for finding in found:
        label = "BAD" if finding.advice else "?" if finding.unchecked else "ok"
        print(f"{label:4} {escape_controls(finding.text)}")
        for line in finding.advice.splitlines():
            print(f"     {line}")
    summary = f"{len(problems)} of {len(found)} checks found a problem" if problems else "no problems found"
    if unchecked := [finding.unchecked for finding in found if finding.unchecked]:
        summary += f"; could not check {' or '.join(unchecked)}"
    print(f"\n{summary}")
    return Exit.FAILED if problems else Exit.OK


def examine(root: Path, clients: Clients, user: str = "") -> Iterator[Finding]:
    """Check this machine, and the cluster in ``root`` if there is one. ``clients`` log in as ``user``.

    Each cause is one problem, so a symptom is reported only if no cause has been found for it.
    """
    yield from _machine(root)
    try:
        cluster = LocalCluster.open(root, clients=clients)
    except NoCluster:
        if layout := members_with_data(root):
            yield _lost_marker(layout)
            return
        yield Finding(f"no cluster in {root}; start one with: {command_hint('up')}")
        yield from map(Finding, advice.for_missing_cluster().splitlines())
        usual = plan(root, 3)
        if taken := advice.taken_ports(usual.members):
            yield Finding(taken[0], advice.for_ports_of_new_cluster(usual))
        return
    status = ClusterStatus(cluster, with_connectivity=True)
    yield from _processes(cluster, status)
    stopped, listed = cluster.stopped_members(), cluster.member_list()
    explained = [member for member in stopped if cluster.layout.has_failed(member)]
    if stopped or not all(one.name for one in listed):
        diagnosis = Diagnosis(cluster.layout, listed)
        explained += diagnosis.causes
        yield from _absent_members(diagnosis, stopped)
    if len(stopped) < len(cluster.layout.members):
        is_anyone_absent = bool(cluster.silent_members()) or not all(one.name for one in listed)
        yield from _leader(status, is_anyone_absent=is_anyone_absent)
        yield from _alarms(cluster, status, user)
        yield from _replication(status, has_user=bool(user))
    yield from _logs(cluster.layout, [member for member in cluster.layout.members if member not in explained])


# ---------------------------------------------------------------- this machine


def _machine(root: Path) -> Iterator[Finding]:
    yield Finding(f"raftkv {__version__}, Python {platform.python_version()}, {platform.system()}")
    for name in unknown_variables(os.environ):
        yield Finding(f"{name} is set, but raftkv does not use it", f"check the spelling, or: unset {name}")
    directory = next(path for path in (root, *root.absolute().parents) if path.is_dir())
    free = shutil.disk_usage(directory).free
    space = f"{format_size(free)} free on the disk of {directory}"
    yield Finding(
        space, "" if free >= MIN_FREE_BYTES else "free some space; members refuse writes on a full disk"
    )
    try:
        seconds = _fsync_seconds(directory)
    except OSError as error:
        yield Finding(
            f"cannot write to {directory}: {error.strerror}", "choose another directory with --data"
        )
        return
    slow = seconds > SLOW_FSYNC_SECONDS
    remedy = "every write waits for an fsync; choose a faster disk with --data" if slow else ""
    yield Finding(f"an fsync there takes {seconds * 1000:.1f} ms", remedy)


def _fsync_seconds(directory: Path) -> float:
    """Return the median time of a 4 KiB write followed by an fsync."""
    taken = []
    with tempfile.TemporaryFile(dir=directory) as file:
        for _ in range(FSYNC_SAMPLES):
            begin = time.perf_counter()
            file.write(b"x" * 4096)
            file.flush()
            os.fsync(file.fileno())
            taken.append(time.perf_counter() - begin)
    return sorted(taken)[FSYNC_SAMPLES // 2]


# ---------------------------------------------------------------- the cluster


def _lost_marker(layout: Layout) -> Finding:
    problem = f"{layout.root} has the data of {names_of(layout.members)}, but no {MARKER}"
    if pids := [str(process.pid) for process in LocalCluster(layout).processes() if process.pid]:
        return Finding(
            problem, f"put that file back, or stop the members and ask again: kill {' '.join(pids)}"
        )
    return Finding(problem, recovery.for_lost_marker(layout))


def _processes(cluster: LocalCluster, status: ClusterStatus) -> Iterator[Finding]:
    """Report each member's process."""
    layout, stopped = cluster.layout, cluster.stopped_members()
    for member, process, view in zip(layout.members, status.processes, status.view.members, strict=True):
        if process.paused:
            yield Finding(
                f"{member.name} is paused", f"resume it with: {command_hint(f'resume {member.name}')}"
            )
        elif view.is_learner:
            promote = [f"member promote {member.name}"]
            cure = advice.commands(advice.with_login(promote) if needs_login([member]) else promote)
            yield Finding(f"{member.name} is a learner, which has no vote", f"promote it with:{cure}")
        elif member not in stopped:
            yield Finding(f"{member.name} is running (pid {process.pid or serving_pid(layout, member)})")


def _absent_members(diagnosis: Diagnosis, stopped: Sequence[MemberPlace]) -> Iterator[Finding]:
    """Report the members that are not running. Those that need the same cure share one finding."""
    layout = diagnosis.layout
    problems_by_cure: dict[str, list[str]] = {}
    for member in stopped:
        problem = f"{member.name} is not running"
        if cause := diagnosis.causes.get(member) or layout.start_failure(member):
            problem += f": {cause}"
        if taken := advice.taken_ports([member]):
            problem += f", and {taken[0]}"
            cure = advice.for_ports_of_existing_cluster(layout)
        else:
            cure = recovery.for_stopped_member(diagnosis, member)
        problems_by_cure.setdefault(cure, []).append(problem)
    for one in diagnosis.unstarted:
        problem = f"the member at {one.peer_url} was added but never started, or cannot be reached"
        problem += "" if one.is_learner else "; it counts as a voter"
        problems_by_cure.setdefault(recovery.for_unstarted_member(diagnosis, one), []).append(problem)
    for cure, problems in problems_by_cure.items():
        yield Finding("; ".join(problems), cure)


def _leader(status: ClusterStatus, *, is_anyone_absent: bool) -> Iterator[Finding]:
    assert status.sight is not None, "connectivity was requested"
    faults = status.sight.faults
    if faults:
        yield Finding(f"injected faults: {in_one_line(faults)}", f"clear them with: {command_hint('heal')}")
    waits = [wait.sentence(name) for name, wait in status.waiting.items()]
    if status.view.leader:
        yield Finding(f"{status.view.leader} is the leader")
        if faults and waits:
            yield Finding("; ".join(waits), unchecked=f"the health of {', '.join(status.waiting)}")
    elif faults or is_anyone_absent:
        yield Finding("; ".join(["no leader", *waits]), unchecked="the alarms")
    else:
        cure = f"a majority must be connected to elect one; see: {command_hint('logs')}"
        yield Finding("; ".join(["no leader", *waits]), cure)


def _replication(status: ClusterStatus, *, has_user: bool) -> Iterator[Finding]:
    view, sight = status.view, status.sight
    assert sight is not None, "connectivity was requested"
    answering = [member for member in view.members if member.member_id]
    if untold := [member.name for member in answering if sight.members[member.name].sees is None]:
        needed = "a leader and a login as root" if has_user else "a leader and --user root"
        yield Finding(
            f"no list of connections from {', '.join(untold)}; with authentication, that needs {needed}",
            unchecked="the connections between members",
        )
    if sight.faults or not view.leader:
        return
    broken_links = []
    for member in answering:
        sees = sight.members[member.name].sees
        accounted_for = (member.name, *(sees or ()), *untold)  # only the sender reports a connection
        missing = [other.name for other in answering if other.name not in accounted_for]
        if sees is not None and missing:
            broken_links.append(f"{member.name} receives no messages from {', '.join(missing)}")
        elif member.reason and not member.has_alarm:
            text = member.wait.sentence(member.name) if member.wait else f"{member.name}: {member.reason}"
            yield Finding(text, f"see: {command_hint(f'logs {member.name}')}")
        elif (view.lag(member) or 0) > MAX_LAG_ENTRIES:
            yield Finding(
                f"{member.name} is {view.lag(member)} entries behind",
                "wait for it to catch up; if the lag does not shrink, check its log",
            )
    if broken_links:
        yield Finding("; ".join(broken_links), f"see: {command_hint('logs')}")


def _alarms(cluster: LocalCluster, status: ClusterStatus, user: str) -> Iterator[Finding]:
    """Report each type of alarm once. This is also the check of the login."""
    view = status.view
    if not view.leader:
        return  # alarms cannot be read without one, and that is already reported
    leader = cluster.layout.member(view.leader)
    client = cluster.clients.of([leader], 2.0)
    try:
        alarms, revision = client.alarms(), revision_of(client.status())
    except RaftKvError as error:
        is_login_refused = isinstance(error, Refused) and exit_for(error) != Exit.NO_LEADER
        if is_login_refused and user:
            yield Finding(f"cannot log in as {user}: {error}", "check the user's name and password")
        elif shown := sorted({member.alarm for member in view.members if member.alarm}):
            again = advice.commands(advice.with_login(["doctor"]) if is_login_refused else ["doctor"])
            yield Finding(f"alarm {', '.join(shown)} blocks writes", f"for the cure, see:{again}")
        elif is_login_refused:
            yield Finding("listing alarms needs authentication; give --user root", unchecked="the alarms")
        else:
            yield Finding(f"{view.leader} did not list the alarms: {error}", unchecked="the alarms")
        return
    names = {member.member_id: member.name for member in view.members}
    steps = [f"compaction --physical {revision}", "defrag --cluster", "alarm disarm"]
    comparing = ["endpoint hashkv --cluster"]
    if alarms and needs_login([leader]):
        steps, comparing = advice.with_login(steps), advice.with_login(comparing)
    for kind in sorted({kind for _, kind in alarms}):
        if kind == "NOSPACE":
            cure = f"discard the history, unless you just did, and disarm it:{advice.commands(steps)}"
        else:
            cure = (
                f"compare the members' data:{advice.commands(comparing)}\n"
                f"replace any member whose hash differs, and then disarm it:{advice.commands(steps[-1:])}"
            )
        raisers = sorted(names.get(member, f"{member:x}") for member, alarm in alarms if alarm == kind)
        yield Finding(f"alarm {kind} on {', '.join(raisers)} blocks writes", cure)


def _logs(layout: Layout, members: Sequence[MemberPlace]) -> Iterator[Finding]:
    """Report the last error that each of these members has logged since it last started."""
    for member in members:
        try:
            start = int(layout.log_start_file(member).read_bytes())
        except OSError, ValueError:  # it has not been started since an upgrade
            start = 0
        lines = tail(layout.log(member), LOG_LINES, start).lines
        if errors := [line for line in lines if " error " in line.partition(": ")[0]]:
            logs = command_hint(f"logs {member.name}")
            yield Finding(f"in the log of {member.name}: {first_sentence(errors[-1])}", f"see: {logs}")
