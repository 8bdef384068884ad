"""An operator's actions on a cluster, and the invariants that must hold after them.

``Operator.check`` runs after every action. It excuses only the limits that
docs/deployment/disaster-recovery.md lists, and counts them in ``Operator.seen``. ``Operator.recover`` follows
that page until the cluster is healthy.
"""

import asyncio
import re
import shutil
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import mkdtemp

import pytest

from tests.operator.hosts import CURRENT, ELECTION_SECONDS, HEARTBEAT_SECONDS, Host, new_loop

NAMES = ("a", "b", "c", "d", "e")

ELECTIONS_SECONDS = 8 * ELECTION_SECONDS
"""Time in which a cluster that can elect a leader has done so, even after split votes."""

HEALTHY_SECONDS = 5.5
"""The manual's pause before a membership change that failed with "unhealthy cluster" is repeated."""


@dataclass(eq=False)
class Cluster:
    """A cluster that the operator founded, restored or forced on purpose.

    ``writes`` has the directories that have held each key that it must keep. It ``is_protected`` once every
    founder's directory holds the record of all of them, and ``is_exposed`` if one was lost before that.
    """

    writes: dict = field(default_factory=dict)
    founders: dict = field(default_factory=dict)  # name -> its first directory, or None until it has one
    storage_ids: dict = field(default_factory=dict)  # member id -> the storage id that its log names
    id: int = 0
    is_protected: bool = False
    is_exposed: bool = False


@dataclass(eq=False)
class Directory:
    """A data directory. One that ``is_mistake`` founds ``cluster`` a second time.

    ``exclusion`` is that of the first process on it that must never serve again; see ``Host``.
    """

    cluster: Cluster
    has_data: bool
    member_id: int = 0
    storage_id: int = 0
    is_mistake: bool = False
    is_restored: bool = False
    is_lost: bool = False
    is_named: bool = False
    has_top_level: bool = False
    exclusion: str = ""


def is_majority(part, whole):
    return 2 * len(part) > len(whole)


class Operator:
    """Runs one cluster on five hosts. Hosts begin with version ``first``; ``upgrade`` installs ``newest``."""

    def __init__(self, first, newest, founders):
        self._patch, self._root = pytest.MonkeyPatch(), Path(mkdtemp(prefix="raftkv-operator-"))
        self._loop, self._newest = new_loop(self._patch, (first, newest)), newest
        self.hosts = {name: Host(name, self._loop, self._root, first) for name in NAMES}
        if first is CURRENT:  # the releases connect to peers only over TCP
            self.hosts["b"].url, self.hosts["d"].url = "unix://b:2380", "unix://d:2380"
        self.backups, self.seen = [], Counter()
        self._directories = {}
        self._meant_for = {}  # the cluster that each host's flags are for
        self._emptied = set()  # hosts that lost data as members of that cluster
        self._clusters, self._restores = [], {}
        self._found(Cluster(), founders)

    def close(self):
        try:
            for host in self.hosts.values():
                host.kill()
            self._wait(10)
        finally:
            self._loop.close()
            self._patch.undo()
            shutil.rmtree(self._root)

    # ---------------------------------------------------------------- processes and directories

    def start(self, name):
        """Start a member with its usual flags, whatever its directory holds."""
        host = self.hosts[name]
        if host.is_running or not host.flags:
            return
        self._observe(name)
        host.start()
        if name in self._directories and self._directories[name].exclusion:
            assert host.read(serializable=True) is None, (
                f"{name} serves again after it was {self._directories[name].exclusion}"
            )
        if name not in self._directories and host.last_node is not None:
            cluster = self._meant_for[name]
            if host.flags["initial_cluster_state"] == "existing":
                same = [one for one in self._clusters if one.id == host.last_node.cluster_id]
                self._directories[name] = Directory(same[-1] if same else cluster, False, is_mistake=not same)
            else:
                self._add_founder(name, cluster, is_right=cluster is self._clusters[0])
        self._observe(name)

    def stop(self, name):
        self.hosts[name].stop()
        self._observe(name)

    def kill(self, name):
        self._observe(name)
        self.hosts[name].kill()

    def run_only(self, names):
        """Kill all other members, and start these. As under systemd, a start that fails is repeated."""
        for name in NAMES:
            if name not in names:
                self.kill(name)
        for name in (*names, *names):
            self.start(name)

    def wipe(self, name):
        self.kill(name)
        self.hosts[name].erase()
        if (directory := self._directories.pop(name, None)) is not None:
            directory.is_lost = True
            if directory.has_data and not directory.is_mistake:
                self._emptied.add(name)
                directory.cluster.is_exposed |= not directory.cluster.is_protected

    def die_in_first_start(self, name, deliveries):
        """Start a newcomer, and kill it this many deliveries after it has heard from a leader."""
        host, left = self.hosts[name], [deliveries]

        def count():
            left[0] -= bool(host.node and host.node.has_leader)
            if left[0] < 0 and not done.done():
                done.set_result(None)

        done = self._loop.create_future()
        self.start(name)
        self._loop.on_delivery = count
        self._loop.run_until_complete(asyncio.wait([done], timeout=ELECTIONS_SECONDS))
        self._loop.on_delivery = lambda: None
        self.kill(name)

    def take_snapshot(self, name):
        self.hosts[name].call(lambda node: node.snapshot_now(), HEARTBEAT_SECONDS)

    def upgrade(self, name):
        was_running = self.hosts[name].is_running
        self.stop(name)
        self.hosts[name].version = self._newest
        if was_running:
            self.start(name)

    # ---------------------------------------------------------------- membership

    def members(self):
        """Return the members by host name, as the running member with the newest log lists them."""
        best = self._best_survivor()
        return {_host_of(member): member for member in best.node.members()} if best else {}

    def newcomers(self):
        return [
            name for name in self.members() if name not in self._directories and name not in self._emptied
        ]

    def add(self, name, role="voter"):
        """Add a member, and prepare its host without starting it."""
        if name in self.members() or not self._serving():
            return False
        self.wipe(name)
        self._change("add", peerURLs=[self.hosts[name].url], isLearner=role == "learner")
        if name not in self.members():
            return False
        self._emptied.discard(name)
        self._prepare_to_join(name)
        return True

    def promote(self, name):
        return name in self.members() and self._change("promote", ID=self.members()[name].id)

    def remove(self, name):
        return name in self.members() and self._change("remove", ID=self.members()[name].id)

    def replace(self, name):
        """Replace a lost member by a voter, without the manual's learner, up to the start of the new one."""
        self.stop(name)
        self._settle()
        return self.remove(name) and self.add(name)

    def _change(self, verb, **fields):
        for pause in (0, HEALTHY_SECONDS):
            self._wait(pause)
            self._settle()
            if not (serving := self._serving()):
                return False
            if serving[0].member(verb, **fields):
                self.seen[verb] += 1
                self._wait(HEARTBEAT_SECONDS)
                return True
        return False

    def _prepare_to_join(self, name):
        urls = {other: member.peer_urls for other, member in self.members().items()}
        self.hosts[name].flags = {"initial_cluster": urls, "initial_cluster_state": "existing"}
        self.hosts[name].version = self._newest
        self._meant_for[name] = self.cluster

    # ---------------------------------------------------------------- new clusters

    def back_up(self):
        for host in self._serving()[:1]:
            path = self._root / f"backup-{len(self.backups)}"
            host.save_backup(path)
            self.backups.append((path, host.read(), host.version))

    def restore(self, backup, founders, names, tool="raftkv", token=""):
        """Restore a backup on the hosts ``names``, as members of ``founders``. Others keep running.

        They get the version that saved the backup, unless that is too old to import. A ``token`` is
        given to the restore alone, and not to the members.
        """
        path, keys, version = self.backups[backup]
        for name in names:
            if tool != "raftkv":
                self._restore_over_an_import(name, path, keys, tool)
            self.wipe(name)
        cluster = self._restores.get((backup, founders, tool, token))
        if not any(directory.cluster is cluster for directory in self._directories.values()):
            cluster = self._restores[backup, founders, tool, token] = Cluster({key: set() for key in keys})
        self._found(cluster, founders, names)
        for name in names:
            self.hosts[name].version = version if version.has_wal_dir else self._newest
            self.hosts[name].restore(path, tool, **({"initial_cluster_token": token} if token else {}))
            self._add_founder(name, cluster, is_right=True)
        self.seen[f"restore with {tool}"] += 1

    def _restore_over_an_import(self, name, path, keys, tool):
        """Replace only ``member/snap`` and ``member/wal``. The member must load the backup, or refuse.

        Peers that are not restored yet may then stop it, as when a backup is restored host by host. If they
        are not protected, they cannot tell it from a member that lags, and send it their log instead.
        """
        host = self.hosts[name]
        if not host.was_imported or not self._guards_files(host.version) or self._directories[name].exclusion:
            return
        self.kill(name)
        cluster = self._directories[name].cluster
        may_be_caught_up = not cluster.is_protected and bool(self._running(cluster))
        host.restore(path, tool)
        host.start()
        loaded = host.last_node and (host.last_keys(), host.last_node.status().log.last_term)
        self._wait(4 * HEARTBEAT_SECONDS)
        if host.last_node is None:
            assert "To serve the new restore" in host.refusal, host.refusal
        elif host.exclusion == "refused" or "voters refuse this member" in host.refusal:
            assert host.last_keys() == keys, f"{name} ignores a second restore"
        elif may_be_caught_up and host.node and host.node.has_leader and not host.node.is_leader():
            assert loaded == (keys, 1), f"{name} ignores a second restore"  # a restored log has only term 1
            self.seen["limit: a restore joined its earlier cluster before all founders were recorded"] += 1
        else:
            assert host.read(serializable=True) == keys, f"{name} ignores a second restore"
        self.seen["restore over an import"] += 1

    def force(self, name):
        """Start a member once with ``--force-new-cluster``. Other hosts keep running."""
        host, old = self.hosts[name], self._directories.get(name)
        if old is None or old.is_mistake:
            return False
        self.stop(name)
        host.bring_wal_home()  # the flag is refused with --wal-dir
        host.start(force_new_cluster=True)
        self._wait(HEARTBEAT_SECONDS)
        host.stop()
        if host.last_node is None or host.last_node.cluster_id == old.cluster.id:
            return False
        old.is_lost = True
        old.cluster.is_exposed |= not old.cluster.is_protected
        cluster = Cluster({key: set() for key, holders in old.cluster.writes.items() if old in holders})
        cluster.is_exposed = old.cluster.is_exposed and old.cluster.is_protected
        self._found(cluster, (name,), ())
        self._meant_for[name] = cluster
        self._add_founder(name, cluster, is_right=True)
        self.start(name)
        self.seen["force"] += 1
        return True

    def _found(self, cluster, founders, names=None):
        """Make ``cluster`` the one that the operator wants, and write its flags on the hosts ``names``."""
        self.cluster = cluster
        if cluster not in self._clusters:
            self._clusters.append(cluster)
            cluster.founders = dict.fromkeys(founders)
        urls = {name: (self.hosts[name].url,) for name in founders}
        for name in founders if names is None else names:
            self.hosts[name].flags = {"initial_cluster": urls, "initial_cluster_state": "new"}
            self._meant_for[name] = cluster

    def _add_founder(self, name, cluster, *, is_right):
        is_first = is_right and cluster.founders.get(name, "taken") is None
        directory = self._directories[name] = Directory(cluster, True, is_mistake=not is_first)
        directory.is_restored = is_right and cluster is not self._clusters[0]
        if is_first:
            cluster.founders[name] = directory
            self._emptied.discard(name)

    # ---------------------------------------------------------------- invariants

    def check(self):
        """Let the cluster settle, write through every member that serves, and read through all of them."""
        self._settle()
        for name, host in self.hosts.items():
            host.check_for_bugs()
            self._observe(name)
        assert self._loop.failures == []
        self._check_second_clusters()
        for name, directory in self._directories.items():
            key = b"%d" % self.seen["writes"]
            if not directory.is_mistake and self.hosts[name].read() is not None:
                self.seen["writes"] += 1
                if self.hosts[name].put(key):
                    directory.cluster.writes[key] = set()
        self._wait(2 * HEARTBEAT_SECONDS)
        for name in self._directories:
            self._observe(name)
        for name, directory in self._directories.items():
            if not directory.is_mistake and (keys := self.hosts[name].read()) is not None:
                self._check_writes(name, directory.cluster, keys)

    def _check_writes(self, name, cluster, keys):
        for key, holders in cluster.writes.items():
            if key in keys:
                continue
            if cluster.is_exposed:
                self.seen["limit: a directory was lost before all founders were recorded"] += 1
            else:
                lost = [directory for directory in holders if directory.is_lost]
                assert is_majority(lost, holders), (
                    f"{name} serves without an acknowledged write, although only {len(lost)} of the "
                    f"{len(holders)} directories that held it were lost"
                )

    def _check_second_clusters(self):
        """A founder that starts over must stop as soon as a member of its former cluster runs."""
        mistakes = [name for name, directory in self._directories.items() if directory.is_mistake]
        serving = [name for name in mistakes if self.hosts[name].read() is not None]
        for name in serving:
            node, cluster = self.hosts[name].node, self._directories[name].cluster
            knowing = [host for host in self._running(cluster) if _has_recorded(host.node, name)]
            can_tell = node.cluster_id == cluster.id or len(node.members()) == 1
            is_new = self.hosts[name].version is self._newest
            assert not (knowing and can_tell and is_new and not cluster.is_exposed), (
                f"{name} serves a second cluster, while {knowing} count it as a member of the first"
            )
            self.seen["limit: founders started over while no member could tell them"] += 1
        for name in mistakes if serving else ():  # the operator notices
            self.wipe(name)

    def _observe(self, name):
        """Note what a directory holds, from its latest node."""
        host, directory = self.hosts[name], self._directories.get(name)
        if directory is not None and self._guards_files(host.last_version):
            is_lasting = host.exclusion == "removed" or not directory.is_restored
            directory.exclusion = directory.exclusion or (host.exclusion if is_lasting else "")
        if directory is None or directory.is_mistake or (node := host.node) is None:
            return
        cluster = directory.cluster
        cluster.id = cluster.id or node.cluster_id
        directory.member_id, directory.storage_id = node.member_id, node.wal.storage_id
        for member in node.members():
            if storage_id := node.machine.storage_ids.of(member.id):
                cluster.storage_ids[member.id] = storage_id
        directory.has_data |= node.member_id in node.status().configuration.members
        directory.is_named |= node.machine.storage_ids.of(node.member_id) == node.wal.storage_id
        directory.has_top_level |= (
            node.cluster_level == self._newest("server.state.cluster_version").SUPPORTED_LEVEL
        )
        for key in host.read(serializable=True) or ():
            cluster.writes.get(key, set()).add(directory)
        members = [self._directories.get(_host_of(member)) for member in node.members()]
        if all(one and one.cluster is cluster and one.is_named and one.has_top_level for one in members):
            cluster.is_protected |= bool(members)

    def _guards_files(self, version):
        """Return whether a version must survive mistakes with its files. Only the one under test must."""
        return version is self._newest and version.has_wal_dir

    def _running(self, cluster):
        return [
            self.hosts[name]
            for name, directory in sorted(self._directories.items())
            if directory.cluster is cluster and not directory.is_mistake and self.hosts[name].node
        ]

    def _serving(self):
        return [host for host in self._running(self.cluster) if host.read() is not None]

    def _best_survivor(self):
        def last_entry(host):
            log = host.node.status().log
            return log.last_term, log.last_index

        survivors = [host for host in self._running(self.cluster) if host.node.members()]
        return max(survivors, key=last_entry, default=None)

    def _wait(self, seconds):
        self._loop.run_until_complete(asyncio.sleep(seconds))

    def _settle(self):
        """Wait until all members have connected and serve, or for as long as elections can take."""
        deadline = self._loop.now + ELECTIONS_SECONDS
        self._wait(4 * HEARTBEAT_SECONDS)
        while self._loop.now < deadline and any(map(self._may_come_to_serve, self.hosts.values())):
            self._wait(2 * HEARTBEAT_SECONDS)

    def _may_come_to_serve(self, host):
        if host.node is None or host.read() is not None:
            return False
        voters = [member for member in host.node.members() if not member.is_learner]
        return not voters or is_majority([one for one in voters if self.hosts[_host_of(one)].node], voters)

    # ---------------------------------------------------------------- the manual

    def recover(self):
        """Follow the manual until every member serves. Each refusal must have named the way out."""
        wanted = [name for name in NAMES if self._meant_for.get(name) is self.cluster]
        self.run_only(wanted)
        self.check()
        self._readmit(wanted)
        for name in self.members():
            if "belong to different clusters" in self.hosts[name].refusal:
                self._stop_mistakes()
                self.start(name)
                self.check()
            is_new = name in self.newcomers() and name not in self.cluster.founders
            if is_new or "that raftkv member list shows" in self.hosts[name].refusal:
                self._prepare_to_join(name)
                self.start(name)
                self.check()
        if self.cluster.is_exposed or not self.members():
            self.seen["nothing to recover from"] += 1
            return
        refusals = {name: self.hosts[name].refusal for name in self.members() if self.hosts[name].refusal}
        way_out = "raftkv member remove"
        if not self._serving():
            self._check_quorum_is_lost()
            way_out, size = "--force-new-cluster", len(self.members())
            survivor = self._best_survivor().name
            self.run_only([])
            assert self.force(survivor), self.hosts[survivor].refusal
            self.check()
            missing = [name for name in NAMES if name != survivor][: size - 1]
        else:
            missing = [name for name in self.members() if self.hosts[name] not in self._serving()]
            for name in missing:
                assert self.remove(name), f"{name} cannot be removed"
        for name, refusal in refusals.items():
            assert way_out in refusal, f"the way out is {way_out}, but {name} said: {refusal}"
        for name, member in self.members().items():  # there can be only one learner at a time
            assert not member.is_learner or self.promote(name), f"{name} cannot be promoted"
        for name in missing:
            assert self.add(name, "learner"), f"{name} cannot be added"
            self.start(name)
            assert self.promote(name), f"{name} cannot be promoted"
            self.check()
        assert sorted(host.name for host in self._serving()) == sorted(self.members())
        self.seen[f"recovered with {way_out}" if missing else "healthy without repair"] += 1

    def _stop_mistakes(self):
        for name, directory in self._directories.items():
            if directory.is_mistake:
                self.stop(name)

    def _readmit(self, names):
        """Follow release 0.4.0's advice for right directories that an earlier cluster has refused."""
        for name in names:
            host, directory = self.hosts[name], self._directories.get(name)
            advice = re.search(r"If the refusal was a mistake, .* delete (.+)", host.refusal)
            if advice and directory is not None and self._is_right_directory(name):
                assert host.version is not self._newest, f"{name} needs a manual step: {host.refusal}"
                Path(advice[1]).unlink()
                directory.exclusion = host.exclusion = ""
                self.seen["readmitted"] += 1
        self.run_only(names)
        self.check()

    def _is_right_directory(self, name):
        """Return False for a mistake, and for a directory that replaces a lost one that the log names.

        A wiped newcomer can begin such a directory through a member that missed its first start.
        """
        directory = self._directories[name]
        named = directory.cluster.storage_ids.get(directory.member_id, directory.storage_id)
        replaces_lost_data = name in self._emptied and named != directory.storage_id
        return not directory.is_mistake and not replaces_lost_data

    def _check_quorum_is_lost(self):
        voters = [name for name, member in self.members().items() if not member.is_learner]
        named = [host for host in self._running(self.cluster) if self._directories[host.name].is_named]
        assert not is_majority([host for host in named if host.name in voters], voters), (
            f"{named} of the voters {voters} are intact, and elect no leader"
        )
        never_restored = [name for name, first in self.cluster.founders.items() if first is None]
        assert set(voters) & {*self._emptied, *never_restored, *self._moved_away()}, (
            f"none of the voters {voters} lost any data, and they have no quorum"
        )

    def _moved_away(self):
        return [name for name, cluster in self._meant_for.items() if cluster is not self.cluster]


def _host_of(member):
    return member.peer_urls[0].partition("://")[2].partition(":")[0]


def _has_recorded(node, name):
    return any(_host_of(one) == name and node.machine.storage_ids.of(one.id) for one in node.members())
