"""Hosts on which ``raftkv serve`` and the ``snapshot`` commands run, in this version or in a release."""

import asyncio
import io
import random
import re
import shutil
import sys
import time
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from importlib import import_module
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory

import aiohttp

from raftkv.lab.sim.world.loop import Incarnation
from tests.operator import etcdutl
from tests.operator.network import Connector, NetworkLoop
from tests.release import check_out_release

SEGMENT_BYTES = 32 << 10
HEARTBEAT_SECONDS, ELECTION_SECONDS = 0.5, 2.5
"""Long, because the cost of a simulated second is its heartbeats."""

MOVES = {
    "mv": shutil.move,
    "cp-r": partial(shutil.copytree, symlinks=True, copy_function=shutil.copy),
    "cp-rL": partial(shutil.copytree, copy_function=shutil.copy),
}
"""Commands that take a stopped member's files to another place. Copies get new modification times."""


class Version:
    """The modules of one version of raftkv, by their paths below the package."""

    def __init__(self, package):
        self.package = package
        self.has_wal_dir = package != "raftkv_0_2_0"
        """Whether it has ``--wal-dir`` and imports."""

    def __call__(self, module):
        return import_module(f"{self.package}.{module}")

    @classmethod
    def released(cls, version, directory):
        """Unpack a release under another package name, so that it can run beside this version."""
        package = f"raftkv_{version.replace('.', '_')}"
        check_out_release(version, directory)
        root = (directory / "raftkv").rename(directory / package)
        for path in root.rglob("*.py"):
            text = re.sub(
                r'(from |import |")raftkv(?=\.\w| import)', rf"\1{package}", path.read_text("utf-8")
            )
            path.write_text(text, "utf-8")
        sys.path.insert(0, str(directory))
        try:
            import_module(package)
        finally:
            sys.path.remove(str(directory))
        return cls(package)


CURRENT = Version("raftkv")


def _run_now(_pool, call, *arguments):
    future = Future()
    try:
        future.set_result(call(*arguments))
    except Exception as error:  # noqa: BLE001 - as a worker thread does
        future.set_exception(error)
    return future


async def _listen_nowhere(*_arguments, **_options):
    """The operator calls the services directly."""


def new_loop(patch, versions):
    """Return a loop, and make everything on it repeatable with ``patch``, a ``pytest.MonkeyPatch``."""
    loop = NetworkLoop()
    patch.setattr("gc.freeze", lambda: None)  # a frozen member would stay in memory after it has stopped
    patch.setattr(aiohttp, "TCPConnector", Connector)
    patch.setattr(random, "_urandom", random.Random(0).randbytes)  # behind SystemRandom and secrets
    patch.setattr(time, "time_ns", lambda: int((1e9 + loop.now) * 1e9))
    for name in ("fsync", "fdatasync"):  # no power fails here
        patch.setattr(f"os.{name}", lambda _: None, raising=False)
    patch.setattr("raftkv.server.runtime.sockets._try_binding", loop.try_binding)
    patch.setattr("raftkv.server.runtime.sockets.bind_unix", lambda path: path)
    for version in versions:
        patch.setattr(version("thread_pool").ThreadPool, "submit", _run_now)
        patch.setattr(version("server.storage.disk"), "MAX_INLINE_BYTES", -1, raising=False)
        patch.setattr(version("server.api.listener").ClientListener, "start", _listen_nowhere)
        patch.setattr(version("server.hooks"), "SEGMENT_BYTES", SEGMENT_BYTES)
        patch.setitem(version("server.storage.wal").Wal.create.__kwdefaults__, "segment_bytes", SEGMENT_BYTES)
    return loop


class Host:
    """One machine, whose files are below ``home``.

    ``refusal`` is the message with which its last process stopped by itself, or "". ``exclusion`` is
    "removed" if the cluster has removed that process, "refused" if it has told it that it replaces another
    data directory, and otherwise "".
    """

    def __init__(self, name, loop, root, version):
        self.name, self.url, self.home = name, f"http://{name}:2380", root / name
        self.path, self.wal_dir = self.home / "data", None
        self.version = self.last_version = version  # the one that is installed, and that of the last process
        self.flags = {}
        self.refusal = self.exclusion = ""
        self.log = io.StringIO()
        self._loop, self._moves = loop, count(1)
        self._process = self._task = self._server = None

    def __repr__(self):
        return self.name

    @property
    def is_running(self):
        return self._task is not None and not self._task.done()

    @property
    def has_exited_by_itself(self):
        return not self.is_running and bool(self.refusal or self.exclusion)

    @property
    def member_directory(self):
        """The directory of raftkv's member, which may be inside one that etcdutl restored."""
        imported = self.path / "member/raftkv/member"
        return imported if imported.exists() else self.path / "member"

    @property
    def was_imported(self):
        return self.member_directory != self.path / "member" or (self.path / "member/snap.etcd").exists()

    @property
    def wal(self):
        """The directory with the segments. After ``move_files``, the link to it is out of date."""
        if not self.wal_dir or not self.wal_dir.exists():
            return self.member_directory / "wal"
        return self.wal_dir / "raftkv" if (self.wal_dir / "raftkv").exists() else self.wal_dir

    @property
    def snapshots(self):
        return {path.name for path in self.member_directory.glob("snap/*.snap")}

    @property
    def node(self):
        """The running node; None if there is none."""
        return self._server.node if self.is_running and self._server else None

    @property
    def last_node(self):
        """The node of the latest process, even if that has ended; None if it was refused at its start."""
        return self._server and self._server.node

    def config(self, **flags):
        urls = (self.url,)
        usual = {
            "name": self.name,
            "data_dir": str(self.path),
            "listen_peer_urls": urls,
            "initial_advertise_peer_urls": urls,
            "heartbeat_interval": int(HEARTBEAT_SECONDS * 1000),
            "election_timeout": int(ELECTION_SECONDS * 1000),
            **({"wal_dir": str(self.wal_dir)} if self.wal_dir else {}),
        }
        return self.version("server.config").Config(**usual | self.flags | flags)

    def start(self, **flags):
        """Start the process, and return once it has a node or was refused."""
        self.refusal, self._server, self._process = "", None, Incarnation(self.name)
        self.exclusion, self.last_version = "", self.version
        built = self._loop.create_future()
        self._task = self._loop.spawn(self._process, self._serve(self.config(**flags), built), self.name)
        self._loop.run_until_complete(built)

    async def _serve(self, config, built):
        main, errors = self.version("server.main"), self.version("errors")
        try:
            try:
                self._server = await main.build(config, main.EventLog(config, self.log))
            finally:
                built.set_result(None)
            await self._server.run()
        except* errors.MemberRemoved:
            self.exclusion = "removed"
        except* errors.RaftKvError as group:
            self.refusal = "; ".join(map(str, main.leaves(group)))
            is_replacement = re.search("runs on another data directory|whose data it lacks", self.refusal)
            self.exclusion = "refused" if group.subgroup(errors.MemberRefused) and is_replacement else ""

    def check_for_bugs(self):
        """Raise the exception, other than a refusal, that ended the process."""
        if self._task is not None and self._task.done():
            self._task.result()

    def stop(self):
        """Send SIGTERM, and wait for the exit."""
        if self.is_running:
            self._server.stop()
            self._loop.run_until_complete(self._task)

    def kill(self):
        """Send SIGKILL. The process cleans up unplugged, and then its files are put back as they were."""
        if self.is_running:
            self._loop.unplug(self._process)
            copy = shutil.copytree(self.home, self.home.with_suffix(".killed"), symlinks=True)
            self.stop()
            shutil.rmtree(self.home)
            copy.rename(self.home)
            self.refusal = self.exclusion = ""

    def erase(self):
        shutil.rmtree(self.home, ignore_errors=True)
        self.exclusion = ""

    def bring_wal_home(self):
        """Move the WAL back into the data directory by hand, and drop ``--wal-dir``."""
        link = self.member_directory / "wal"
        if link.is_symlink():
            link.unlink()
            self.wal.rename(link)
            shutil.rmtree(self.wal_dir, ignore_errors=True)
        elif self.wal_dir and self.wal_dir.exists() and not link.exists():  # etcd's, before its import
            self.wal_dir.rename(link)
        self.wal_dir = None

    def move_files(self, command):
        """Take all files to a new place with one of ``MOVES``, delete the old ones, and correct the flags."""
        old, self.home = self.home, self.home.with_name(f"{self.name}-{next(self._moves)}")
        MOVES[command](old, self.home)
        shutil.rmtree(old, ignore_errors=True)
        self.path, self.wal_dir = self.home / "data", self.wal_dir and self.home / "wal"

    def call(self, request, seconds):
        """Await ``request(node)`` in the process. Return its result; None after an error or a timeout."""

        async def run():
            with suppress(TimeoutError, self.version("errors").RaftKvError):
                async with asyncio.timeout(seconds):
                    return await request(node)

        node = self.node
        return node and self._loop.run_until_complete(self._loop.spawn(self._process, run(), "request"))

    def put(self, key):
        """Return whether a write was acknowledged."""
        request = self.version("schema.kv").PutRequest(key=key, value=b"v")
        return self.call(lambda node: node.propose(request), HEARTBEAT_SECONDS) is not None

    def read(self, *, serializable=False):
        """Return all keys; None if the member does not serve."""
        if self.node is None or not (serializable or self.node.has_leader):
            return None
        request = self.version("schema.kv").RangeRequest(b"\0", b"\0", serializable=serializable)
        service = self.version("server.service.kv").KvService
        response = self.call(lambda node: service(node).range(request), HEARTBEAT_SECONDS)
        return response and {pair.key for pair in response.kvs}

    def last_keys(self):
        """Return the keys in the store of the latest process, even if that has ended."""
        request = self.version("schema.kv").RangeRequest(b"\0", b"\0")
        return {pair.key for pair in self.last_node.machine.store.range(request).kvs}

    def member(self, verb, **fields):
        """Run ``raftkv member VERB`` against this member; return whether it succeeded."""
        request = getattr(self.version("schema.cluster"), f"Member{verb.title()}Request")(**fields)
        service = self.version("server.service.cluster").ClusterService
        method = getattr(service, f"member_{verb}")
        return self.call(lambda node: method(service(node, self._loop.time), request), 30) is not None

    def save_backup(self, path):
        """Run ``raftkv snapshot save --data-dir`` on a copy of the directory."""
        copy = shutil.copytree(self.path, self.path.with_suffix(".copy"))
        directory = self.version("server.datadir.layout").DataDir(str(copy))
        with path.open("wb") as file:
            self._loop.run_until_complete(
                self.version("server.backup").save_stopped_member(directory, file.write)
            )
        shutil.rmtree(copy)

    def restore(self, path, tool, **flags):
        """Run ``TOOL snapshot restore`` with this host's flags. "etcdutl-wal-dir" also gets ``--wal-dir``."""
        if tool != "raftkv":
            self.put_restore(path, tool, replaces=True, may_destroy=True, **flags)
            return
        backup = self.version("server.backup")
        machine, described = backup.open_backup(path)
        self._loop.run_until_complete(backup.restore(machine, self.config(**flags), described.digest))

    def put_restore(self, path, tool, *, replaces, may_destroy=False, **flags):
        """Copy etcdutl's output into this host's directories. Return whether that was done.

        With ``replaces``, ``member/snap`` and ``member/wal`` are deleted first. Unless ``may_destroy``,
        nothing is done if files of raftkv would be deleted or overwritten, because no program can undo that.
        """
        member = self.path / "member"
        with TemporaryDirectory() as directory:
            output = Path(directory)
            etcdutl.restore_backup(path, self.config(**flags), output)
            holds_raftkv_files = self.member_directory == member and member.exists()
            overwrites = any((member / "snap" / file.name).exists() for file in (output / "snap").iterdir())
            if holds_raftkv_files and (replaces or overwrites) and not may_destroy:
                return False
            wal = self.wal_dir if tool == "etcdutl-wal-dir" and self.wal_dir else member / "wal"
            for name, target in (("snap", member / "snap"), ("wal", wal)):
                if replaces:
                    shutil.rmtree(member / name, ignore_errors=True)
                shutil.copytree(output / name, target, dirs_exist_ok=True, copy_function=shutil.copy)
        return True
