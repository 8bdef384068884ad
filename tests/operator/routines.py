"""The routines of runbooks, charts and start scripts on a healthy cluster. None is a mistake.

They share one invariant: what etcd survives unattended and without loss needs no manual step here. A
supervisor that restarts members counts as unattended.
"""

import errno
from contextlib import suppress
from pathlib import Path

import pytest

from raftkv.errors import RaftKvError
from raftkv.schema.kv import RangeRequest
from raftkv.server.backup import load_backup
from tests.operator.hosts import ELECTION_SECONDS, HEARTBEAT_SECONDS, Host
from tests.operator.mistakes import CarelessOperator
from tests.operator.model import ELECTIONS_SECONDS, NAMES, Cluster
from tests.refused_start import describe_files

OTHER_ENTRIES = (
    "new_member_envs",  # Bitnami's entry script saves the output of ``member add``
    "member_id",
    "config",  # RKE2 and k3s
    "tombstone",
    "snapshot.db",  # ``etcdctl snapshot save``, and its temporary file
    "snapshot.db.part",
    "member.bak/snap/db",  # the previous member, renamed
    "member.bak/wal/0000000000000001.wal",
    "default.etcd/member/snap/db",  # ``etcdutl snapshot restore`` without ``--data-dir``
    "lost+found/#12",
    "member/wal/0.tmp",  # etcd's preallocated segment
    "member/snap/db.tmp.123",  # ``etcdutl defrag``
)

ROUTINES = ("leave_files", "run_as_root", "relocate", "recover_from_database", "call_a_stranger")
"""The actions whose only argument is a host."""


class OrdinaryOperator(CarelessOperator):
    def leave_files(self, name):
        """Put other programs' files beside a member, and restart it."""
        if (had := self._keys_of_guarded(name)) is None:
            return
        self.stop(name)
        left = _create(self.hosts[name].path, OTHER_ENTRIES)
        self._start_again(name, had, "other files were put beside it")
        assert all(path.exists() for path in left), f"{name} has deleted another program's file"
        self.seen["routine: other files"] += 1

    def rejoin_beside(self, name, entry):
        """Remove a member and add it again, with another program's file in its empty data directory."""
        if not self._is_healthy() or len(self.members()) < 3 or not self.replace(name):
            return
        (left,) = _create(self.hosts[name].path, [entry])
        self.start(name)
        self._settle()
        assert self.hosts[name].read() is not None, f"{name} does not join: {self.hosts[name].refusal}"
        assert left.exists(), f"{name} has deleted {entry}"
        self.seen["routine: rejoin"] += 1

    def run_as_root(self, name):
        """Run a member by hand for a moment. The service may then not read the small files of that run."""
        if (had := self._keys_of_guarded(name)) is None:
            return
        host = self.hosts[name]
        self.stop(name)
        before = describe_files(host.home)
        self._run_briefly(host)
        records = [path for path in host.home.rglob("*.json") if path.exists()]
        after = describe_files(host.home)
        of_root = {path: path.stat().st_ino for path in records if before.get(path) != after.get(path)}
        path_open = Path.open

        def open_as_service(path, *arguments, **options):
            if path in of_root and path.stat().st_ino == of_root[path]:
                raise PermissionError(errno.EACCES, "Permission denied")
            return path_open(path, *arguments, **options)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Path, "open", open_as_service)
            self._start_again(name, had, "a run as root")
        self.seen["routine: run as root"] += 1

    def relocate(self, name):
        """Copy a stopped member to a new volume."""
        if (had := self._keys_of_guarded(name)) is None:
            return
        self.stop(name)
        self.hosts[name].move_files("cp-r")
        self._start_again(name, had, "its files were copied to a new volume")
        self.seen["routine: relocate"] += 1

    def recover_from_database(self, name):
        """Read ``member/snap/db``, as etcd's recovery does. If it can be restored, it must be up to date."""
        if (had := self._keys_of_guarded(name)) is None:
            return
        self.stop(name)
        with suppress(OSError, RaftKvError):
            machine = load_backup(self.hosts[name].path / "member/snap/db", skip_hash_check=True)
            keys = {pair.key for pair in machine.store.range(RangeRequest(b"\0", b"\0")).kvs}
            assert keys >= had, f"the database of {name} is restored without {had - keys}"
        self._start_again(name, had, "its database was read")
        self.seen["routine: recover from the database"] += 1

    def call_a_stranger(self, name):
        """While a member is down, one-member clusters with another token or another name have its address."""
        if (had := self._keys_of_guarded(name)) is None:
            return
        self.stop(name)
        strangers = [(name, "another project")]
        hellos_have_names = all(
            host.last_version is self._newest for host in self.hosts.values() if host.is_running
        )
        has_founded_alone = list(self._clusters[0].founders) == [name]  # then even the cluster ids are equal
        if hellos_have_names and not has_founded_alone:
            strangers.append(("stranger", "etcd-cluster"))
        for other_name, token in strangers:
            stranger = Host(other_name, self._loop, self._root / "another project", self._newest)
            stranger.url = self.hosts[name].url
            try:
                stranger.start(initial_cluster={other_name: (stranger.url,)}, initial_cluster_token=token)
                self._wait(2 * ELECTION_SECONDS)
                assert stranger.put(b"own"), f"hellos for {name} have stopped a stranger: {stranger.refusal}"
            finally:
                stranger.stop()
                stranger.erase()
        self._start_again(name, had, "a stranger had its address")
        self.seen["routine: stranger"] += 1

    def restore_host_by_host(self, tool, token):
        """Restore the latest backup on one running host after the other, as a playbook does.

        ``token`` is "new" or "same". With the same token and backup, the cluster's id may stay the same.
        """
        if not self._is_healthy() or not self.backups or not self._newest.has_wal_dir:
            return
        path, keys, _ = self.backups[-1]
        names, cluster = "".join(sorted(self.members())), Cluster({key: set() for key in keys})
        for name in NAMES:
            if name not in names:
                self.kill(name)
        self._found(cluster, names, ())
        for name in names:
            host = self.hosts[name]
            self.wipe(name)
            self._found(cluster, names, name)
            if token == "new":
                host.flags["initial_cluster_token"] = f"restore {len(self._clusters)}"
            host.version = self._newest
            host.restore(path, tool)
            self._add_founder(name, cluster, is_right=True)
            host.start()
            self._wait(ELECTIONS_SECONDS / 2)
            self._restart_exited(names[: names.index(name) + 1])
        self._restart_exited(names)
        self._settle()
        for name in names:
            host = self.hosts[name]
            assert host.read() == keys, f"restored host by host, {name} does not serve: {host.refusal}"
        self.seen[f"routine: restore host by host, {token} token"] += 1

    def grow_and_lose_the_leader(self, name):
        """Add a voter, and kill the leader as soon as the new member passes a health check."""
        if not self._is_healthy() or len(self.members()) < 2 or not self.cluster.is_protected:
            return
        leaders = [host for host in self._serving() if host.node.is_leader()]
        if not self.add(name):
            return
        self.start(name)
        newcomer = self.hosts[name]
        deadline = self._loop.now + ELECTIONS_SECONDS
        while newcomer.node and not newcomer.node.applied_index and self._loop.now < deadline:
            self._wait(HEARTBEAT_SECONDS / 20)
        assert newcomer.call(_read_barrier, ELECTIONS_SECONDS), f"{name} does not join: {newcomer.refusal}"
        for leader in leaders:
            self.kill(leader.name)
        self._settle()
        assert self._serving(), f"{name} was healthy, but the majority with it elects no leader"
        for leader in leaders:
            self.start(leader.name)
        self.seen["routine: grow and lose the leader"] += 1

    def _keys_of_guarded(self, name):
        return self._keys_of(name) if self._guards_files(self.hosts[name].version) else None

    def _is_healthy(self):
        """Return whether all members are voters that serve, and no other host runs."""
        self._settle()
        running = [name for name, host in self.hosts.items() if host.is_running]
        voters = [name for name, member in self.members().items() if not member.is_learner]
        serving = [host.name for host in self._serving()]
        return bool(running) and running == serving == sorted(voters) == sorted(self.members())

    def _restart_exited(self, names):
        """Act as the supervisor. Unlike ``start``, this makes no notes: the old cluster still runs."""
        for name in names:
            if not self.hosts[name].is_running:
                self.hosts[name].check_for_bugs()
                self.hosts[name].start()
        self._wait(4 * HEARTBEAT_SECONDS)


async def _read_barrier(node):
    await node.read_barrier()
    return True


def _create(directory, names):
    """Create files, except in a WAL that is elsewhere or missing. Return their paths."""
    paths = [directory / name for name in names]
    paths = [path for path in paths if not path.parent.is_symlink()]
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("content")
    return paths
