"""Start, stop, kill and inspect the members of a local cluster."""

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raftkv.client import OutcomeUnknown
from raftkv.errors import NoLeader, RaftKvError
from raftkv.lab.cluster import layout as layouts
from raftkv.lab.cluster import processes
from raftkv.lab.cluster.clients import Clients
from raftkv.lab.cluster.errors import (
    ClusterRunning,
    DataLost,
    LocalError,
    MemberDied,
    NoCluster,
    NotHealthy,
    NotOurs,
    PortsInUse,
    WrongArguments,
    command_hint,
)
from raftkv.lab.cluster.kube import ApiServer
from raftkv.lab.cluster.layout import API_SERVER, Layout, MemberPlace, names_of
from raftkv.lab.cluster.status import (
    NOT_RUNNING,
    PAUSED,
    ClusterView,
    ListedMember,
    cuts_of,
    fetch_cluster_status,
    fetch_links,
    fetch_member_list,
    fetch_member_status,
    not_listening,
)
from raftkv.platform.processes import Process, start, wait_until
from raftkv.text.switches import parse_switch
lazy from raftkv.lab.cluster import advice, creation, launcher, recovery, removal
lazy from raftkv.lab.cluster.diagnosis import Diagnosis
lazy from raftkv.lab.cluster.fault_client import ClusterFaults
lazy from raftkv.lab.cluster.lock import exclusive
lazy from raftkv.lab.cluster.membership import Membership
lazy from raftkv.lab.cluster.moving import describe_old_files, move, settle_move
lazy from raftkv.lab.cluster.ports import free_ports, turn_to_start
lazy from raftkv.lab.cluster.serving import is_data_in_use, serving_pid
lazy from raftkv.lab.faults.spec import TOKEN_VARIABLE
lazy from raftkv.platform.signals import uninterrupted

STOP_SECONDS = 5.0
START_SECONDS = 30.0
PARTITIONED_SECONDS = 3.0
"""Seconds a restarted member gets to find a leader during a partition, where it may be in the minority."""
_STATUS_SECONDS = 2.0
_POLL_SECONDS = 0.05
_MAX_LOG_BYTES = 16 * 1024 * 1024

Reporter = Callable[[str], None]


def discard(text: str) -> None:
    """Ignore a progress message."""


class MemberProcess(NamedTuple):
    """A member's process. ``pid`` is None if it is not running; ``uptime`` is in seconds."""

    name: str
    pid: int | None
    uptime: float | None
    client_url: str
    peer_url: str
    data: Path
    paused: bool = False


class LocalCluster:
    """The cluster stored in one directory. Any process may call any method at any time.

    ``say`` receives a message for each completed step. ``note`` repeatedly receives what the cluster is
    waiting for, and "" when the wait ends. ``clients`` carries the credentials for API requests.
    """

    def __init__(
        self,
        layout: Layout,
        say: Reporter = discard,
        note: Reporter = discard,
        clients: Clients | None = None,
    ) -> None:
        self.layout = layout
        self.clients = clients or Clients()
        self.api_server = ApiServer(layout.root)
        self._say = say
        self._note = note
        self._is_behind_link = False
        self._may_start_empty: set[str] = set()  # see ``_prepare_empty_start``

    @classmethod
    def open(
        cls, root: Path, say: Reporter = discard, note: Reporter = discard, clients: Clients | None = None
    ) -> LocalCluster:
        """Open the cluster in ``root``. Raises ``NoCluster``."""
        cluster = cls(layouts.load(root.resolve()), say, note, clients)
        cluster._is_behind_link = root.is_symlink()
        return cluster

    @classmethod
    def open_or_create(
        cls,
        root: Path,
        size: int | None = None,
        ports: Sequence[int] = (),
        flags: Sequence[str] = (),
        say: Reporter = discard,
        *,
        note: Reporter = discard,
        chaos: bool | None = None,
        core: str | None = None,
        core_on: Sequence[str] = (),
        temporary: bool = False,
        tls: bool = False,
        any_ports: bool = False,
        settings: Mapping[str, str] | None = None,
        backup: Path | None = None,
        for_test: bool = False,
    ) -> LocalCluster:
        """Open the cluster in ``root``, or create one there, without starting it.

        ``ports`` lists each member's client port and peer port; the default is etcd's usual ones, or with
        ``any_ports`` free ones. An existing cluster moves to other ports only if its own are taken. With
        ``temporary``, the data lives in a temporary directory and ``down`` deletes it. With ``tls``, a new
        cluster uses TLS with generated certificates. ``core`` runs on the members in ``core_on``, or on all.
        ``settings`` has new values for flags of ``raftkv serve``, by name. With ``backup``, the cluster
        must be new, and gets the content of that file. ``for_test`` is as in ``Layout``.

        Raises ``WrongArguments`` if an existing cluster does not match the arguments, ``ClusterRunning`` if
        ``chaos``, ``core`` or a setting would change while a member is running, and ``UnknownMember`` for an
        unknown name in ``core_on``.
        """
        creation.remove_dangling_link(root)
        try:
            layout = layouts.load(root.resolve())
        except NoCluster:
            directory = layouts.temporary_directory() if temporary else root.resolve()
            layout = layouts.plan(directory, 3 if size is None else size, ports, flags)
            if any_ports:
                layout = layout.with_ports(free_ports(len(layout.ports)))
            link = str(root.absolute()) if temporary else ""
            layout = layout._replace(chaos=bool(chaos), temporary=link, for_test=for_test)
            layout = creation.with_core(layout, core, core_on)
            layout = layout.with_tls() if tls else layout
            layout = creation.create_from_backup(layout, backup, say) if backup else creation.create(layout)
        else:
            if backup:
                has_options = any((size, ports, chaos is not None, core, temporary, tls, settings))
                raise creation.refusal_to_replace(layout, backup, has_options=has_options)
        creation.check_matches(layout, size, temporary=temporary, tls=tls)
        cluster = cls(layout, say, note)
        cluster._is_behind_link = root.is_symlink()
        if any_ports or (ports and tuple(ports) != layout.ports):
            cluster._leave_taken_ports(ports, core, core_on)
        wanted = cluster.layout if chaos is None else cluster.layout._replace(chaos=chaos)
        cluster._change_options(creation.with_core(wanted, core, core_on).with_flags(settings or {}))
        return cluster

    def up(self, seconds: float = START_SECONDS, *, keep_majority: bool = False) -> list[str]:
        """Start the stopped members, wait until all are healthy, and return the names of those started.

        Paused members are resumed. During a partition, members only have to respond. Raises ``PortsInUse``
        before starting anything, and ``DataLost``, ``MemberDied`` or ``NotHealthy`` after stopping the
        members that this call started. With ``keep_majority``, the first two leave a majority running.
        """
        with exclusive(self.layout.root), turn_to_start(self.layout.ports, seconds):
            self._prepare_start()
            for member in self.layout.members:
                if self.resume(member.name):
                    self._say(f"resumed {member.name}, which was paused")
            stopped = self.stopped_members()
            if not stopped:
                return []
            self._check_own_ports(stopped)
            self._prepare_empty_start(stopped)
            lost = self._without_data(stopped)
            if lost and not (keep_majority and self._diagnose().has_majority):
                raise self._failure(lost)
            self._make_certificates()
            started: list[MemberPlace] = []
            try:
                for member in stopped:
                    if member not in lost:
                        started.append(member)
                        self._start(member)
                if started:
                    self._say(f"started {names_of(started)}, waiting for a leader")
                failed = self._wait_until_up(started, lost, seconds, keep_majority=keep_majority)
            except BaseException:
                self._stop_members(started)
                raise
            if failed:
                raise self._failure(failed)
            return [member.name for member in started]

    def up_with_api_server(self, port: int | None = None, flags: Sequence[str] = ()) -> list[str]:
        """Run ``up``, start a kube-apiserver unless one is running, and wait until it is ready.

        Return the names of the processes started. After an error, those are stopped again, unless ``up``
        has left a majority running.
        """
        server, started = self.api_server, self.up(keep_majority=True)
        members = [self.layout.member(name) for name in started]
        try:
            if not wait_until(lambda: bool(self.look().leader), START_SECONDS, _POLL_SECONDS):
                raise NotHealthy(self._why_not_healthy(START_SECONDS))
            with exclusive(self.layout.root):
                settings = server.plan(port, flags)
                if server.process() is None:
                    started.append(API_SERVER)
                    server.start(self.layout, settings, self._say)
                    self._say(f"started {API_SERVER}, waiting until it is ready")
                elif not server.kubeconfig.exists():
                    server.write_kubeconfig(settings)
            server.wait_ready(settings, self._note)
        except BaseException:
            with uninterrupted():
                if API_SERVER in started:
                    server.stop()
                self._stop_members(members)
            raise
        return started

    def down(self) -> list[str]:
        """Stop the API server, if any, and all members. Return the names of those that were running.

        Only temporary data is deleted.
        """
        with exclusive(self.layout.root):
            running = [member for member in self.layout.members if self._process(member) is not None]
            stopped = [API_SERVER] if self.api_server.stop() else []
            self._stop_members(running)
        if self.layout.temporary:
            self.clean()
        return [*stopped, *(member.name for member in running)]

    def pause(self, name: str) -> int | None:
        """Pause a member with SIGSTOP. Return its pid, or None if it was not running."""
        member = self.layout.member(name)
        process = self._process(member)
        if process is None or not process.pause():
            return None
        if not wait_until(process.is_stopped, STOP_SECONDS):
            raise LocalError(f"{member.name} (pid {process.pid}) did not pause")
        return process.pid

    def resume(self, name: str) -> int | None:
        """Resume a paused member. Return its pid, or None if it was not paused."""
        process = self._process(self.layout.member(name))
        if process is None or not process.is_stopped() or not process.resume():
            return None
        return process.pid

    def kill(self, name: str) -> int | None:
        """Crash a member with SIGKILL. Return its pid, or None if it was not running."""
        member = self.layout.member(name)
        with exclusive(self.layout.root):
            process = self._process(member)
            if process is None:
                return None
            process.kill()
            if not process.wait_gone(STOP_SECONDS):
                raise LocalError(f"{name} (pid {process.pid}) did not exit when it was killed")
            return process.pid

    def stop(self, name: str) -> int | None:
        """Stop a member with SIGTERM. Return its pid, or None if it was not running."""
        member = self.layout.member(name)
        with exclusive(self.layout.root):
            process = self._process(member)
            self._stop_members([member])
            return None if process is None else process.pid

    def restart(
        self, name: str, seconds: float = START_SECONDS, flags: Mapping[str, str] | None = None
    ) -> bool:
        """Stop a member if it is running, start it, and wait for it.

        ``flags`` has values for flags of ``raftkv serve``, by name. They apply to this start only.
        With ``force-new-cluster``, the other members are stopped.

        Return True once it is healthy. Return False if it runs without a leader, because too few members are
        running or a partition isolates it.
        """
        member, flags = self.layout.member(name), flags or {}
        with exclusive(self.layout.root):
            self._prepare_start()
            # A joining member asks the cluster, which admits it only if it was removed and added again.
            if flags.get("initial-cluster-state") != "existing":
                self._prepare_empty_start([member])
                if self._without_data([member]):
                    raise self._failure([member])
            is_forced = parse_switch(flags.get("force-new-cluster", ""))
            if is_forced:
                self._check_no_majority_beside(member)
            self._make_certificates()  # if this fails, the member must keep running
            self._stop_members([member])
            if pid := serving_pid(self.layout, member):
                raise PortsInUse(f"{member.name} was started by hand, as pid {pid}; stop that process first")
            self._check_own_ports([member])
            if is_forced:
                self._prepare_forced_start(member, seconds)
            self._start(member, [f"--{flag}={value}" for flag, value in flags.items()])
            try:
                self._wait([member], lambda: _why_not_ready(member, quorum=False), seconds)
                quorum = self.has_quorum(name)
                # An injected partition may keep it from finding a leader, so then wait only briefly.
                if self._restore_partitions([member], seconds):
                    return self.is_healthy_soon(name)
                self._wait([member], lambda: _why_not_ready(member, quorum=quorum), seconds)
            except MemberDied:
                raise self._failure([member], had_flags=bool(flags)) from None
            return quorum

    def is_healthy_soon(self, name: str) -> bool:
        """Return whether a member becomes healthy within ``PARTITIONED_SECONDS``."""
        member = self.layout.member(name)
        return wait_until(
            lambda: fetch_member_status(member, _STATUS_SECONDS).healthy, PARTITIONED_SECONDS, _POLL_SECONDS
        )

    def has_quorum(self, name: str) -> bool:
        """Return whether a majority of a member's voters is running. A forced cluster has fewer of them."""
        listed = fetch_member_list([self.layout.member(name)], _STATUS_SECONDS)
        voters = [one.peer_url for one in listed if not one.is_learner]
        voters = voters or [member.peer_url for member in self.layout.members]
        silent = self.silent_members()
        running = [one for one in self.layout.members if one.name not in silent and one.peer_url in voters]
        return len(running) > len(voters) // 2

    def transfer(self, name: str) -> str:
        """Transfer leadership to a member and return the previous leader's name.

        Raises ``NoLeader``, or the leader's error if it refuses.
        """
        target, view = self.layout.member(name), self.look()
        if not view.leader:
            raise NoLeader(f"there is no leader to transfer leadership from; see: {command_hint('status')}")
        if view.leader != target.name:
            member_id = next(member.member_id for member in view.members if member.name == target.name)
            if not member_id:
                raise NotHealthy(
                    f"{target.name} does not respond, so it cannot lead; see: {command_hint('status')}"
                )
            leader = self.require_running([self.layout.member(view.leader)])
            body = {"targetID": str(member_id)}
            self.clients.of(leader).post_json("/v3/maintenance/transfer-leadership", body)
        return view.leader

    # ---------------------------------------------------------------- membership changes

    def add(self, ports: Sequence[int] = (), seconds: float = START_SECONDS) -> MemberPlace:
        """Add a learner to the running cluster, start it, and promote it once it has caught up.

        ``ports`` are its client port and peer port. A member that fails to start is removed again.
        """
        with exclusive(self.layout.root):
            before = layouts.load(self.layout.root)
            member = layouts.next_member(before, ports)
            if not ports and not (member.client_port and creation.are_free([member])):
                client, peer = free_ports(2)
                member = member._replace(client_port=client, peer_port=peer)
            creation.check_ports([member], lambda: "stop that process, or choose other ports with --ports")
            layouts.check_unused(before.own_paths(member))
            self._make_certificates()
            membership = self._membership(before.members)
            try:
                member_id = membership.add_learner(member)
            except OutcomeUnknown:
                self._undo_add(membership, member)
                raise
            try:
                self._say(f"added {member.name} as a learner; waiting for it to catch up")
                self._save(before._replace(members=(*before.members, member), changed=True))
                self._start(member)
                self._wait([member], lambda: _why_not_ready(member, quorum=False), seconds)
                membership.promote(member_id)
                self._wait([member], lambda: _why_not_ready(member, quorum=True), seconds)
            except BaseException as error:
                is_cut_off = isinstance(error, MemberDied) and self._is_unknown_across_a_cut(member)
                self._undo_add(membership, member)
                if is_cut_off:
                    raise NotHealthy(
                        f"{member.name} could not join, because a member that is cut off has not heard of "
                        f"it; undo the partition with: {command_hint('heal')}"
                    ) from error
                raise
            return member

    def remove(self, name: str) -> None:
        """Remove a member from the running cluster permanently, and delete its files."""
        with exclusive(self.layout.root):
            self.layout = layouts.load(self.layout.root)
            member = self.layout.member(name)
            others = [other for other in self.layout.members if other != member]
            if not others:
                raise WrongArguments(f"{member.name} is the only member; to stop it: {command_hint('down')}")
            self._membership(others).remove(member)
            process = self._process(member)
            if process is not None and not process.wait_gone(STOP_SECONDS):
                self._stop_members([member])  # it has not learned of its removal, or it would have exited
            self._drop(member)

    def _membership(self, members: Sequence[MemberPlace]) -> Membership:
        """Return the membership API of these members, without those that are cut off from the leader.

        A refused change moves on to the next member, and one that is cut off would leave its outcome unknown.
        """
        running = self.require_running(members)
        leader = self.roles().leader
        cuts = cuts_of(fetch_links(self.layout, list(self.silent_members())))
        connected = [one for one in running if cuts.isdisjoint({(one.name, leader), (leader, one.name)})]
        return Membership(connected or running, self._note, self.clients)

    def _is_unknown_across_a_cut(self, added: MemberPlace) -> bool:
        """Return whether there is a partition, and some member does not list one that was just added."""
        silent = self.silent_members()
        if not cuts_of(fetch_links(self.layout, list(silent))):
            return False
        asked = (one for one in self.layout.members if one.name not in silent)
        lists = filter(None, (fetch_member_list([one], _STATUS_SECONDS) for one in asked))
        return any(added.peer_url not in (one.peer_url for one in listed) for listed in lists)

    def _undo_add(self, membership: Membership, member: MemberPlace) -> None:
        """Roll back a failed ``add``.

        The member keeps running until it is removed: once promoted, its vote may be needed to commit its own
        removal. For the same reason, it stays, with its data, if the removal fails.
        """
        try:
            membership.remove(member)
        except RaftKvError as error:
            self._say(
                f"{member.name} may still be in the cluster: {error}; see: {command_hint('member list')}"
            )
            return
        if member in self.layout.members:
            self._stop_members([member])
            self._drop(member)

    def _drop(self, member: MemberPlace) -> None:
        """Drop a member from the layout and delete its files."""
        members = tuple(other for other in self.layout.members if other != member)
        have_run = self.layout.have_run - {member.name}
        self._save(self.layout._replace(members=members, changed=True, have_run=have_run))
        removal.remove_member(self.layout, member)

    def _save(self, layout: Layout) -> None:
        layouts.save(layout)
        self.layout = layout

    # ---------------------------------------------------------------- state and cleanup

    def check_stopped(self, *, to_delete: bool = False) -> None:
        """Raise ``ClusterRunning`` if any member or the API server is running."""
        running = []
        for member in self.layout.members:
            if self._process(member) is not None or is_data_in_use(self.layout, member):
                running.append(member.name)
        if self.api_server.process():
            running.append(API_SERVER)
        if running:
            down = advice.commands_for(self.layout, [["down"]], to_delete=to_delete)
            raise ClusterRunning(f"still running: {', '.join(running)}; stop the cluster first:{down}")

    def clean(self) -> list[Path]:
        """Delete the cluster's data, and return the paths left behind because raftkv did not create them.

        Raises ``ClusterRunning`` if any member is running.
        """
        root = self.layout.root
        with exclusive(root):
            self.check_stopped(to_delete=True)
            removal.remove_cluster(self.layout)
            self.api_server.remove()
            (root / layouts.LOCK).unlink()
        # A temporary cluster is reached through a symbolic link, which goes too.
        link = Path(self.layout.temporary)
        if self.layout.temporary and link.is_symlink() and link.resolve() == root:
            link.unlink()
        left = removal.release_directory(self.layout)
        # A user's link keeps its target, since ``up`` would take a broken link for a missing disk.
        is_needed = self._is_behind_link and not self.layout.temporary
        if self.layout.made_folder and not is_needed:
            removal.remove_if_empty(root)
        return left

    def processes(self) -> list[MemberProcess]:
        """Return the process state of every member."""
        return [self._member_process(member) for member in self.layout.members]

    def look(self, timeout: float = _STATUS_SECONDS) -> ClusterView:
        """Fetch every member's status, waiting at most ``timeout`` seconds for each request."""
        return fetch_cluster_status(self.layout.members, timeout, self.silent_members())

    def roles(self, timeout: float = _STATUS_SECONDS) -> ClusterView:
        """Like ``look``, without the health checks, which hang on a member that has just been cut off."""
        return fetch_cluster_status(self.layout.members, timeout, self.silent_members(), with_health=False)

    def silent_members(self) -> dict[str, str]:
        """Return the members that must not be contacted, by name, each with the reason."""
        # Another program may have taken a stopped member's port.
        silent = {member.name: NOT_RUNNING for member in self.stopped_members()}
        return silent | {process.name: PAUSED for process in self.processes() if process.paused}

    def stopped_members(self) -> list[MemberPlace]:
        """Return the members that have no process, not even one that was started by hand."""
        return [
            member
            for member in self.layout.members
            if self._process(member) is None and serving_pid(self.layout, member) is None
        ]

    def member_list(self) -> list[ListedMember]:
        """Return the membership as the leader knows it, or else another member; none if nobody tells."""
        view = self.look()
        names = [view.leader] if view.leader else [one.name for one in view.members if one.member_id]
        return fetch_member_list([self.layout.member(name) for name in names], _STATUS_SECONDS)

    def faults(self) -> ClusterFaults:
        """Return the fault-injection client. Raises ``WrongArguments`` without ``--chaos``."""
        unreachable = [process.name for process in self.processes() if process.paused or process.pid is None]
        # Another program may have taken a stopped member's port, and must not receive the token.
        return ClusterFaults(self.layout, unreachable)

    def wait_healthy(self, seconds: float = START_SECONDS) -> ClusterView:
        """Wait until all members are healthy and follow one leader. Raises ``NotHealthy``."""
        if not wait_until(lambda: self.look().healthy, seconds, _POLL_SECONDS):
            raise NotHealthy(self._why_not_healthy(seconds))
        return self.look()

    def _process(self, member: MemberPlace) -> Process | None:
        process = processes.load(self.layout.process_file(member))
        return process if process is not None and process.is_alive() else None

    def _member_process(self, member: MemberPlace) -> MemberProcess:
        process = self._process(member)
        pid, uptime = (None, None) if process is None else (process.pid, process.uptime())
        return MemberProcess(
            member.name,
            pid,
            uptime,
            member.client_url,
            member.peer_url,
            self.layout.data(member),
            paused=process is not None and process.is_stopped(),
        )

    def _make_certificates(self) -> None:
        if self.layout.tls:
            layouts.make_certificates(self.layout, self._say)

    def _start(self, member: MemberPlace, flags: Sequence[str] = ()) -> None:
        """Start a member's process and record it, after rotating a large log. Does not wait for it."""
        directory = self.layout.folder(member)
        if directory.is_symlink():
            raise NotOurs(f"{directory} is a symbolic link that raftkv did not create")
        directory.mkdir(mode=0o700, exist_ok=True)
        self.layout.failure_file(member).unlink(missing_ok=True)
        self._may_start_empty.discard(member.name)
        log = self.layout.log(member)
        if log.exists() and log.stat().st_size > _MAX_LOG_BYTES:
            log.replace(log.with_name("log.1"))
        self.layout.log_start_file(member).write_text(str(launcher.tail(log, 0).end), encoding="ascii")
        command = [*member_command(self.layout, member), *flags]  # the last value of a flag counts
        environment = launcher.environment(os.environ)
        if self.layout.chaos:
            self._pass_token(command, environment)
        with uninterrupted():
            # No later command could stop a process that was started but not recorded.
            process = start(command, log, environment)
            processes.save(process, self.layout.process_file(member))

    def _pass_token(self, command: list[str], environment: dict[str, str]) -> None:
        """Give a member the fault-injection token: as a file, or by value if the disk has no file modes."""
        layout = self.layout
        layouts.make_token(layout)
        # The token can be replaced only while no member is running with it.
        is_first = not any(map(self._process, layout.members))
        if is_first and not layouts.is_token_private(layout):  # other users may have read it
            layout.token_file.unlink()
            layouts.make_token(layout)
        if layouts.is_token_private(layout):
            command += ["--chaos-token-file", str(layout.token_file)]
            return
        environment[TOKEN_VARIABLE] = layout.token_file.read_text(encoding="ascii", errors="replace").strip()
        if is_first:
            self._say(
                f"this disk cannot keep {layout.token_file} private, so other users of this machine could "
                f"inject faults; to prevent that, choose a directory on another disk with --data"
            )

    def require_running(self, members: Sequence[MemberPlace]) -> Sequence[MemberPlace]:
        """Return those of ``members`` whose process is running. Raises ``NotHealthy`` if there is none.

        Requests must go only to these, because another cluster may have taken a stopped member's ports.
        """
        stopped = self.stopped_members()
        if running := [member for member in members if member not in stopped]:
            return running
        raise NotHealthy(
            f"{names_of(members)} of the cluster in {self.layout.root} must be running; "
            f"see: {command_hint('ps')}"
        )

    def _without_data(self, members: Sequence[MemberPlace]) -> list[MemberPlace]:
        """Return those of ``members`` that have lost their data while others still have theirs.

        Started empty, such a member could vote twice in one term, and a majority of them would be an empty
        cluster.
        """
        layout = self.layout
        return [one for one in members if layout.has_lost_data(one) and one.name not in self._may_start_empty]

    def _prepare_empty_start(self, members: Sequence[MemberPlace]) -> None:
        """Prepare for a new cluster, if no member has any data.

        Each member may then start empty once, so that they can be restarted one by one. That is not stored:
        before the next command, the user may have put some data back.
        """
        layout = self.layout
        if any(map(layout.has_data, layout.members)):
            return
        self._may_start_empty = {member.name for member in layout.members}
        if any(map(layout.has_lost_data, members)) or layout.changed:
            self._say("the data of all members is missing, so the cluster starts empty")
        if layout.changed:  # there is no cluster left to join, so today's members found one
            self._save(layout._replace(changed=False))

    def _prepare_forced_start(self, member: MemberPlace, seconds: float) -> None:
        """Stop the other members, and make sure that ``--force-new-cluster`` takes effect on this one."""
        if others := [one for one in self.layout.members if self._process(one)]:
            self._stop_members(others)
            self._say(f"stopped {names_of(others)}, which the new cluster leaves out")
        diagnosis = self._diagnose()
        if (survivor := diagnosis.survivor(member)) and survivor.damaged_file:
            kept = advice.unused_path(Path(f"{survivor.damaged_file}.damaged"))
            Path(survivor.damaged_file).rename(kept)
            self._say(f"{member.name} does without a damaged file, which is now {kept}")
            diagnosis = self._diagnose()
        if member not in diagnosis.causes:
            # A member ignores the flag unless it has run without it since it was forced or restored.
            self._start(member)
            try:
                with suppress(MemberDied):  # the forced start may succeed, or else reports the cause
                    self._wait_until_responding([member], seconds)
            finally:
                self._stop_members([member])

    def _check_no_majority_beside(self, forced: MemberPlace) -> None:
        """Raise ``WrongArguments`` if the other members could go on without the one that is to be forced."""
        layout = self.layout
        others = [member for member in layout.members if member != forced and layout.has_data(member)]
        if len(others) > len(layout.members) // 2:
            causes = self._diagnose().causes
            others = [member for member in others if member not in causes]
        if len(others) > len(layout.members) // 2:
            raise WrongArguments(
                f"--force-new-cluster: {names_of(others)} still have their data, and would go on as a "
                f"second cluster. Keep them with {command_hint('up')}; or kill them and delete their data"
            )

    def _diagnose(self) -> Diagnosis:
        return Diagnosis(self.layout, self.member_list())

    def _failure(self, members: Sequence[MemberPlace], *, had_flags: bool = False) -> LocalError:
        """Return the error for members that did not start, with each one's cause and the advice."""
        if had_flags:
            return MemberDied(recovery.explain_start_with_flags(self._diagnose(), members[0]))
        kind = DataLost if any(map(self.layout.has_lost_data, members)) else MemberDied
        return kind(recovery.explain_start(self._diagnose(), members, has_leader=bool(self.roles().leader)))

    def _check_own_ports(self, members: Sequence[MemberPlace]) -> None:
        creation.check_ports(members, lambda: advice.for_ports_of_existing_cluster(self.layout))

    def _leave_taken_ports(self, ports: Sequence[int], core: str | None, core_on: Sequence[str]) -> None:
        """Move the cluster to ``ports``, or to any free ones, if another program has one of its own.

        Raises ``WrongArguments`` if ``ports`` are given and the cluster does not have to move, and
        ``PortsInUse`` if the core that it is about to run could not start after a move.
        """
        with exclusive(self.layout.root):
            layout = self.layout = layouts.load(self.layout.root)
            self._settle_move()
            must_move = not creation.are_free(self.stopped_members())
            if ports and (not must_move or len(ports) != len(layout.ports)):
                difference = f"uses the ports {','.join(map(str, layout.ports))}"
                raise creation.mismatch(layout, difference, "--ports")
            if not must_move:
                return
            self.check_stopped()
            moved = layout.with_ports(ports or free_ports(len(layout.ports)))
            moved = creation.with_core(moved, core, core_on)
            creation.check_ports(
                moved.members, lambda: f"choose free ports with: {command_hint('up --ports auto')}"
            )
            old_files = ""
            if any(map(layout.has_data, layout.members)):
                creation.check_can_move(moved)
                with uninterrupted():
                    move(moved)
                self.layout = layouts.load(layout.root)
                old_files = f"\n{describe_old_files(self.layout)}"
            else:
                self._save(moved)
        self._say(f"the cluster's ports were taken, so it has moved to others, with its data{old_files}")

    def _prepare_start(self) -> None:
        """Catch up with what other commands did before this one got the cluster's lock, which it holds."""
        self._settle_move()
        self.layout = self.layout._replace(have_run=layouts.settle_have_run(self.layout.root))

    def _settle_move(self) -> None:
        """Finish or undo a move to other ports that was interrupted. The caller holds the cluster's lock."""
        if self.layout.unsettled_moves():
            self.layout = layouts.load(self.layout.root)
            settle_move(self.layout)

    def _wait_until_up(
        self,
        started: Sequence[MemberPlace],
        lost: Sequence[MemberPlace],
        seconds: float,
        *,
        keep_majority: bool,
    ) -> list[MemberPlace]:
        """Wait for the members that ``up`` has started. Return those that have exited, and the ``lost`` ones.

        If the others are no majority, stop the started ones.
        """
        alive, failed = list(started), list(lost)
        while alive:
            try:
                if failed:
                    self._wait_until_responding(alive, seconds)
                    if not self.has_quorum(alive[0].name):
                        self._stop_members(alive)
                        break
                if not self._restore_partitions(alive, seconds):
                    self._wait(alive, lambda: not_listening(alive) or self._why_not_up(failed), seconds)
                break
            except MemberDied:
                if not keep_majority:
                    raise
                exited = [member for member in alive if self._process(member) is None]
                self._check_own_ports(exited)  # another program may have taken one just now
                failed.extend(exited)
                alive[:] = [member for member in alive if member not in exited]
        return sorted(failed)

    def _wait_until_responding(self, started: Sequence[MemberPlace], seconds: float) -> None:
        def unresponsive() -> str:
            return ", ".join(filter(None, (_why_not_ready(member, quorum=False) for member in started)))

        self._wait(started, unresponsive, seconds)

    def _wait(self, started: Sequence[MemberPlace], missing: Callable[[], str], seconds: float) -> None:
        """Wait until ``missing`` returns "". Raises ``MemberDied`` if a started member exits."""

        def settled() -> bool:
            """Return whether the wait is over, and report what is still missing. Raises ``MemberDied``."""
            for member in started:
                if self._process(member) is None:
                    excerpt = launcher.log_excerpt(self.layout.log(member))
                    raise MemberDied(f"{member.name} exited during startup\n{excerpt}")
            reason = missing()
            self._note(reason)
            return not reason

        try:
            if not wait_until(settled, seconds, _POLL_SECONDS):
                raise NotHealthy(self._why_not_healthy(seconds))
        finally:
            self._note("")
        # From now on, missing data means that a member has lost it; see ``_without_data``.
        names = {member.name for member in started}
        if not names <= self.layout.have_run:
            # Another command may have changed the layout before this one got the cluster's lock.
            saved = layouts.load(self.layout.root)
            self._save(saved._replace(have_run=saved.have_run | names))

    def _restore_partitions(self, started: Sequence[MemberPlace], seconds: float) -> bool:
        """Reapply active partitions to restarted members, which lost them. Return whether any applies."""
        if not self.layout.chaos:
            return False
        self._wait_until_responding(started, seconds)
        return self.faults().restore_cuts([member.name for member in started])

    def _change_options(self, wanted: Layout) -> None:
        """Save the changed options of ``up``. No member may be running."""
        if wanted != self.layout:
            self.check_stopped()
            with exclusive(self.layout.root):
                self._save(wanted._replace(have_run=layouts.load(wanted.root).have_run))

    def _why_not_up(self, failed: Sequence[MemberPlace]) -> str:
        """Return why the members other than the ``failed`` ones are not ready, or ""."""
        names = {member.name for member in failed}
        view = ClusterView(tuple(member for member in self.look().members if member.name not in names))
        return "" if all(member.has_alarm for member in view.members) else view.missing

    def _why_not_healthy(self, seconds: float) -> str:
        view = self.look()
        lines = [f"  {member.name}: {member.reason}" for member in view.members if member.reason]
        if self.layout.core_on and view.leader and creation.lacks_snapshots(self.layout):
            lines.append(advice.for_core_without_snapshots(self.layout))
        if not view.leader:
            lines.append(f"see: {command_hint('doctor')}")
        problem = f"led by {view.leader}" if view.leader else "without a leader"
        return "\n".join([f"the cluster is {problem} and not healthy after {seconds:g} s", *lines])

    def _stop_members(self, members: Sequence[MemberPlace]) -> None:
        """Send SIGTERM to the members, then SIGKILL to any still running after ``STOP_SECONDS``."""
        running = {member.name: process for member in members if (process := self._process(member))}
        for process in running.values():
            process.terminate()
            process.resume()  # a paused process does not handle SIGTERM
        wait_until(lambda: not any(process.is_alive() for process in running.values()), STOP_SECONDS)
        for name, process in running.items():
            if process.kill():
                self._say(f"{name} (pid {process.pid}) did not exit within {STOP_SECONDS:g} s: killed it")
                process.wait_gone(STOP_SECONDS)


def member_command(layout: Layout, member: MemberPlace) -> list[str]:
    """Return a member's command line, without the token for ``--chaos``."""

    def config(one: MemberPlace) -> launcher.MemberConfig:
        return launcher.MemberConfig(one.name, one.client_url, one.peer_url, layout.data(one))

    command = [*launcher.raftkv_program().arguments, *config(member).flags(map(config, layout.members))]
    command += ["--initial-cluster-token", layout.token]
    # Members have been added or removed since the cluster was created.
    if layout.changed:
        command += ["--initial-cluster-state", "existing"]
    if layout.chaos:
        command += ["--chaos", "true"]
    if layout.tls:
        command += launcher.certificate_flags(layout.certs)
    if core := layout.core_of(member):
        command += ["--core", core, "--check-rules", "true"]
    return [*command, *layout.flags]


def _why_not_ready(member: MemberPlace, *, quorum: bool) -> str:
    """Return why a member is not ready, or "". Without a ``quorum`` it only has to respond."""
    view = fetch_member_status(member, _STATUS_SECONDS)
    responds = view.member_id != 0
    if view.healthy or view.has_alarm or (responds and not quorum):
        return ""
    return f"{member.name}: {view.reason}"
