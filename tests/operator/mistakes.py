"""An operator's slips with flags and files, and what must hold after them.

- A start that is refused changes no file.
- After a mistaken start, the right start serves everything that the member had. If the operator has left
  files in its way, it may be refused once, and then the refusal's advice must work.
- A restore over a member's files is never ignored.
- Data one level away from ``--data-dir`` is never passed over in silence.
- A member whose files are taken away stops within seconds.
- A supervisor cannot bring back a member that was removed, or refused after a wipe.
  ``Operator.start`` checks that.
"""

import shutil
from contextlib import chdir, nullcontext

from tests.operator.advice import follow_advice
from tests.operator.hosts import CURRENT, HEARTBEAT_SECONDS, Host
from tests.operator.model import Operator
from tests.refused_start import assert_unchanged, describe_files

MISTAKES = (
    *("other-data", "other-wal", "foreign-wal", "old-wal", "empty-wal", "empty-data"),
    *("other-name", "other-url", "other-token", "forced-on-a-busy-port"),
)

NOTICE_SECONDS = 3


def _is_undetectable(mistake, host, other):
    """Return whether nothing in the data directory can show the mistake.

    That directory has no record yet, its link to its WAL is broken, and its snapshots do not tell either.
    """
    used = other if mistake == "other-data" else host
    directory = used.member_directory
    if (directory / "snap/identity.json").exists() or (directory / "wal").exists():
        return False
    if mistake in ("other-data", "other-wal"):
        return not used.snapshots or bool(host.snapshots & other.snapshots)
    return mistake == "old-wal" or (mistake == "foreign-wal" and not used.snapshots)


class CarelessOperator(Operator):
    def move_wal(self, name):
        """Give a member a WAL directory of its own from now on. This is no mistake."""
        host = self.hosts[name]
        had = self._keys_of(name)
        if host.version.has_wal_dir and not host.wal_dir and had is not None:
            self.stop(name)
            host.wal_dir = host.home / "wal"
            self._start_again(name, had, "its WAL was moved")

    def start_wrongly(self, name, mistake, other, *maintenance):
        """Start a member once with one of ``MISTAKES``, and then rightly. Some need the host ``other``.

        ``maintenance`` is what happens to the stopped members first: "upgrade", or one of ``MOVES``.
        """
        involved = [name, other] if mistake in ("other-data", "other-wal") else [name]
        hosts = [self.hosts[one] for one in involved]
        versions = [self._newest] if "upgrade" in maintenance else [host.version for host in hosts]
        can_be_made = name != other and all(map(self._guards_files, versions))
        had = {one: self._keys_of(one) for one in involved}
        if not can_be_made or None in had.values():
            return
        members = self.members()
        for one in involved:
            self.stop(one)
        host = hosts[0]
        if mistake == "old-wal":
            self._leave_old_copy_of_wal(host)
        for one in hosts:
            self._maintain(one, maintenance)
        flags = self._flags_for(mistake, host, self.hosts[other], is_other_a_member=other in members)
        if _is_undetectable(mistake, host, self.hosts[other]):
            self.seen["limit: a moved directory of an earlier release cannot tell its WAL"] += 1
            flags = None
        homes = [self._root / "foreign", *(one.home for one in hosts)]
        before = after = describe_files(*homes)
        if flags is not None:
            was_refused = not self._run_briefly(host, **flags)
            if "data_dir" in flags:  # then the cluster has not judged the member's own directory
                host.exclusion = ""
            after = describe_files(*homes) if was_refused else before
            self.seen[f"{mistake}: {'refused' if was_refused else 'started'}"] += 1
        for one, keys in had.items():
            event = f"{name} was started with the mistake {mistake}"
            self._start_again(one, keys, event, may_advise="cp-rL" in maintenance)
        assert_unchanged(before, after)
        shutil.rmtree(host.home / "typo", ignore_errors=True)

    def found_one_level_off(self, name):
        """Found a cluster of one, with each ``--data-dir`` that is a level away from a member's files."""
        host = self.hosts[name]
        if host.version is not CURRENT or (had := self._keys_of(name)) is None:
            return
        self.stop(name)
        member, scratch = host.path / "member", self._root / "one level off"
        copies = {scratch / "a": "member/member", scratch / "b": "member.bak"}
        places = {one: shutil.copytree(member, one / below) for one, below in copies.items()}
        for data_dir, place in {member: None, host.home: member, **places}.items():
            founder = Host("founder", self._loop, scratch, CURRENT)
            before = describe_files(host.path)
            flags = {"data_dir": str(data_dir), "initial_cluster": {founder.name: (founder.url,)}}
            has_started = self._run_briefly(founder, **flags)
            assert has_started == bool(place), f"a start in {data_dir}: {founder.refusal or 'not refused'}"
            warnings = [line for line in founder.log.getvalue().splitlines() if " warning " in line]
            assert not place or str(place) in "".join(warnings), f"{place} is passed over in silence"
            assert_unchanged(before, describe_files(host.path))
        shutil.rmtree(scratch)
        shutil.rmtree(host.home / "member")
        self.seen["one level off"] += 1
        self._start_again(name, had, "clusters were founded a level away")

    def restore_by_mistake(self, name, how, tool="etcdutl"):
        """Put an earlier backup's restore into a member's directories, and then keep the member after all.

        ``how`` is "copy" for a copy over the files, or "replace" for one that deletes etcd's files first.
        """
        host = self.hosts[name]
        if not self._guards_files(host.version) or (had := self._keys_of(name)) is None or not self.backups:
            return
        self.stop(name)
        if host.put_restore(self.backups[-1][0], tool, replaces=how == "replace"):
            before = describe_files(host.home)
            assert not self._run_briefly(host), f"{name} ignores a restore over its files"
            assert_unchanged(before, describe_files(host.home))
            self.seen[f"restore by mistake: {how}"] += 1
        self._start_again(name, had, "a restore over its files", may_advise=True)

    def leave_database(self, name):
        """Leave an empty database among a member's snapshots, as etcd's tools do. It must change nothing.

        A directory without a record is spared: there the file can hide a member whose WAL has moved.
        """
        snap = self.hosts[name].member_directory / "snap"
        if (snap / "identity.json").exists():
            (snap / "db").touch()
            self.seen["leftover database"] += 1

    def take_files_away(self, name, how, path="absolute"):
        """Delete a running member's files, move them away and back, or replace them with a copy.

        With a "relative" ``path`` as ``--data-dir``, they are in its working directory.
        """
        host = self.hosts[name]
        if not self._guards_files(host.version) or (had := self._keys_of(name)) is None:
            return
        with chdir(host.home) if path == "relative" else nullcontext():
            if path == "relative":
                self.stop(name)
                host.start(data_dir=host.path.name)
            aside = host.home.rename(host.home.with_suffix(".aside"))
            if how == "replace":
                shutil.copytree(aside, host.home, symlinks=True)
            self._wait(NOTICE_SECONDS)
            shutil.rmtree(host.home, ignore_errors=True)
            aside.rename(host.home)
        assert not host.is_running, f"{name} still runs after its files were taken away"
        host.check_for_bugs()
        if how == "delete":
            self.wipe(name)
        else:
            self._start_again(name, had, "its files were put back")

    def supervise(self):
        """Restart every member that has exited by itself, twice, as ``Restart=always`` does."""
        for _ in range(2):
            for name, host in self.hosts.items():
                if host.has_exited_by_itself:
                    self.start(name)
            self._wait(4 * HEARTBEAT_SECONDS)

    def _keys_of(self, name):
        """Return the keys of a running member on its right directory; None for any other host."""
        if self.hosts[name].read() is None:  # it may have just restarted
            self._settle()
        self._observe(name)
        directory = self._directories.get(name)
        if directory is None or directory.is_mistake or directory.cluster is not self.cluster:
            return None
        return self.hosts[name].read(serializable=True) if self.hosts[name].read() is not None else None

    def _maintain(self, host, steps):
        for step in steps:
            if step == "upgrade":
                host.version = self._newest
            else:
                host.move_files(step)

    def _run_briefly(self, host, **flags):
        """Start a member and stop it again. Return False if the start was refused."""
        host.start(**flags)
        self._wait(4 * HEARTBEAT_SECONDS)
        host.stop()
        host.check_for_bugs()
        return host.last_node is not None

    def _start_again(self, name, had, after, *, may_advise=False):
        host = self.hosts[name]
        self.start(name)
        if may_advise and host.last_node is None and follow_advice(refusal := host.refusal):
            after += f", and the advice '{refusal}' was followed"
            self.seen["advice followed"] += 1
            self.start(name)
        host.call(lambda node: node.recovered(), HEARTBEAT_SECONDS)
        keys = host.read(serializable=True)
        assert keys is not None, f"after {after}, the right start of {name} fails: {host.refusal}"
        assert keys >= had, f"after {after}, {name} has lost {had - keys}"

    def _flags_for(self, mistake, host, other, *, is_other_a_member):
        """Return the wrong flags, or None if the mistake cannot be made now."""
        if mistake == "foreign-wal":
            return {"wal_dir": str(self._foreign_wal(host))}
        typo = str(host.home / "typo")
        has_linked_wal = (host.member_directory / "wal").is_symlink()
        is_protected = self.cluster.is_protected and self._directories[host.name].is_named
        is_possible, flags = {
            "other-data": (True, {"data_dir": str(other.path)}),
            "other-wal": (True, {"wal_dir": str(other.wal)}),
            "old-wal": (True, {"wal_dir": typo}),
            "empty-wal": (has_linked_wal, {"wal_dir": typo}),  # otherwise the WAL is moved there
            "empty-data": (is_protected, {"data_dir": typo}),  # otherwise it is a documented limit
            "other-name": (is_other_a_member, {"name": other.name}),
            "other-url": (is_other_a_member, {"initial_advertise_peer_urls": (other.url,)}),
            "other-token": (True, {"initial_cluster_token": "other"}),
            "forced-on-a-busy-port": (
                other.is_running,
                {"force_new_cluster": True, "listen_peer_urls": (other.url,)},
            ),
        }[mistake]
        return flags if is_possible else None

    def _foreign_wal(self, host):
        """Return the WAL of a member with this host's name in another cluster."""
        stranger = Host(host.name, self._loop, self._root / "foreign", host.version)
        if not stranger.home.exists():
            stranger.url, stranger.wal_dir = "http://foreign:2380", stranger.home / "wal"
            stranger.start(initial_cluster={host.name: (stranger.url,)})
            stranger.stop()
            assert stranger.last_node is not None, stranger.refusal
        return stranger.home / "wal"

    def _leave_old_copy_of_wal(self, host):
        """Copy a stopped member's WAL, and let the member run once more."""
        shutil.copytree(host.wal, host.home / "typo")
        host.start()
        host.stop()
