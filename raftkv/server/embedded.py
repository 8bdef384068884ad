"""A member that runs inside another Python program.

It has its own thread and event loop, so that its disk writes never block the application and a busy
application loop does not delay its heartbeats. Unlike ``raftkv serve`` it leaves the process alone: no signal
handlers, logging configuration, garbage collector tuning or resource limits.
"""

import asyncio
import io
import logging
import os
import shutil
import socket
import tempfile
import weakref
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import fields
from typing import Any, Self

from raftkv.client.arguments import instance, url_list, wrong_type
from raftkv.client.blocking import DualClient
from raftkv.client.loop_thread import LoopThread
from raftkv.errors import ConfigError, MemberRemoved
from raftkv.platform import network
from raftkv.server.config import Config
from raftkv.server.hooks import Hooks
from raftkv.server.logs.events import EventLog, level_of
from raftkv.server.main import Server, build, leaves
from raftkv.server.runtime import gc
from raftkv.tls.trust import Tls
from raftkv.trace import Event, Started, Stopped

HOST = "127.0.0.1"

POLL_SECONDS = 0.005
"""Seconds between checks whether the member has started and, if it has no peers, elected itself."""

NO_PEER_URL = f"http://{HOST}:0"
"""The peer URL of a member without peers. It binds a free port, and stays the same across restarts."""

TEMPORARY_SEGMENT_BYTES = 4 << 20
"""WAL segment size in a temporary directory, which is often in memory. Two segments are preallocated."""

_UNSUPPORTED = {
    **dict.fromkeys(
        ("log_level", "log_format", "log_outputs"), 'configure the logger "raftkv.server" instead'
    ),
    **dict.fromkeys(
        ("chaos", "chaos_token", "chaos_token_file", "check_rules", "core", "record_core"),
        "it needs a member process; see raftkv.testing",
    ),
}

_logger = logging.getLogger("raftkv.server")


class EmbeddedMember:
    """A raftkv member in this process, for ``with`` or ``async with``.

    By default it is a one-member cluster on a free loopback port, with temporary data. With ``data_dir`` the
    data is durable. ``peers`` maps the names of all members of a cluster, including ``name``, to their peer
    URLs. ``client_url`` is the address on which to serve clients. ``settings`` are the flags of
    ``raftkv serve`` with underscores, such as ``election_timeout=500``.

    Starting raises ConfigError for an unusable setting or address, and StorageError for an unusable
    directory. A member with peers does not wait for them; clients' calls wait for a leader. If the member
    fails later, it logs the error and stops, and the end of the block raises that error.
    """

    def __init__(
        self,
        data_dir: str | os.PathLike[str] | None = None,
        *,
        name: str = "default",
        client_url: str | None = None,
        peers: Mapping[str, str] | None = None,
        **settings: Any,
    ) -> None:
        instance("name", name, str, "a str")
        self._settings = {"name": name, **_peer_settings(name, peers)}
        if client_url is not None:
            urls = (instance("client_url", client_url, str, "a URL"),)
            self._settings |= {"listen_client_urls": urls, "advertise_client_urls": urls}
        self._settings |= {key: _checked_setting(key, value) for key, value in settings.items()}
        if data_dir is not None:
            self._settings["data_dir"] = _absolute(data_dir)
        elif len(self._settings["initial_cluster"]) > 1:
            raise ConfigError("peers needs a data_dir: a member that forgets its log can lose writes")
        self._running: tuple[_Instance, LoopThread] | None = None

    @property
    def url(self) -> str:
        """The client URL. Raises RuntimeError unless the member has been started."""
        if self._running is None or not self._running[0].url:
            raise RuntimeError("the member is not started: use it in a with block, or call open()")
        return self._running[0].url

    @property
    def is_running(self) -> bool:
        """Whether the member serves clients: it has started, and has not stopped, failed or been removed."""
        return self._running is not None and self._running[0].is_running

    def client(
        self, *, timeout: float | None = 10.0, login: tuple[str, str] | None = None, tls: Tls | None = None
    ) -> DualClient:
        """Return a client of this member: ``async with`` gives a Client, and ``with`` a BlockingClient."""
        return DualClient(self.url, timeout=timeout, login=login, tls=tls)

    def open(self) -> None:
        """Start the member and block until it serves clients. The caller must call ``close``."""
        member, thread = self._launch()
        try:
            thread.run(member.start)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Stop the member and block until everything is released. Safe to call twice."""
        running, self._running = self._running, None
        if running is not None:
            running[1].close()

    def __enter__(self) -> Self:
        self.open()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        member, thread = self._launch()
        try:
            await asyncio.wrap_future(thread.submit(member.start))
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._running is None:
            return
        thread = self._running[1]
        thread.stop()
        try:
            await asyncio.wrap_future(thread.finished)
        finally:
            self.close()  # blocks only if this task was cancelled meanwhile

    def _launch(self) -> tuple[_Instance, LoopThread]:
        if self._running is not None:
            raise RuntimeError("the member is already started")
        member = _Instance(self._settings)
        self._running = member, LoopThread("member", member.stop)
        return self._running


class _Instance:
    """One run of an embedded member. Its methods run on the member's own loop."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self.url = ""
        self._settings = dict(settings)
        self._resources = ExitStack()
        self._lifecycle = asyncio.Lock()  # ``stop`` waits for a cancelled ``start`` to unwind
        self._server: Server | None = None
        self._task: asyncio.Task[BaseException | None] | None = None

    @property
    def is_running(self) -> bool:
        return bool(self.url) and self._task is not None and not self._task.done()

    async def start(self) -> None:
        gc.leave_untuned()
        async with self._lifecycle:
            hooks = Hooks if "data_dir" in self._settings else _TemporaryHooks
            config = self._configure()
            log = _LoggingEventLog(config)
            server = self._server = await build(config, log, hooks)
            asyncio.get_running_loop().set_exception_handler(lambda _, context: server.on_loose_end(context))
            self._task = asyncio.create_task(_serve(server))
            clock = asyncio.get_running_loop().time
            deadline = clock() + config.request_timeout  # on a full disk it serves reads, but cannot publish
            while not log.started or (server.is_about_to_lead() and clock() < deadline):
                await asyncio.wait({self._task}, timeout=POLL_SECONDS)
                if self._task.done():
                    task, self._task = self._task, None
                    raise task.result() or MemberRemoved("this member was removed from its cluster")
            self.url = config.advertise_client_urls[0]

    async def stop(self) -> None:
        async with self._lifecycle:
            with self._resources:
                if self._server is not None and self._task is not None:
                    self._server.stop()
                    if (failure := await self._task) is not None:
                        raise failure

    def _configure(self) -> Config:
        """Return the configuration, with a temporary directory and a free port where none is given."""
        settings = self._settings
        if "data_dir" not in settings:
            path = settings["data_dir"] = tempfile.mkdtemp(prefix="raftkv-")
            self._resources.callback(weakref.finalize(self, _remove_directory, path, os.getpid()))
        if "listen_client_urls" not in settings:
            scheme = "https" if settings.get("cert_file") or settings.get("auto_tls") else "http"
            settings["listen_client_urls"] = (f"{scheme}://{HOST}:0",)
        urls = tuple(map(self._with_port, settings["listen_client_urls"]))
        advertised = settings.get("advertise_client_urls", settings["listen_client_urls"])
        if advertised == settings["listen_client_urls"]:
            advertised = urls
        settings.update(listen_client_urls=urls, advertise_client_urls=advertised)
        return Config(**settings)

    def _with_port(self, url: str) -> str:
        """Replace port 0 with a free port, which the member must know in order to publish its URL."""
        if not url.endswith(":0"):
            return url
        reservation = self._resources.enter_context(socket.socket())
        network.reuse_address(reservation)
        reservation.bind((HOST, 0))
        port = reservation.getsockname()[1]
        if not network.RESERVES_PORTS:
            reservation.close()
        return f"{url.removesuffix(':0')}:{port}"


async def _serve(server: Server) -> BaseException | None:
    """Run a member until it stops, log the reason, and return the failure, if it was one."""
    try:
        await server.run()
    except Exception as error:  # noqa: BLE001 - the caller raises it
        errors = list(leaves(error)) if isinstance(error, ExceptionGroup) else [error]
        failed = not all(isinstance(one, MemberRemoved) for one in errors)
        server.log.emit(Stopped("; ".join(map(str, errors)), failed))
        return (errors[0] if len(errors) == 1 else error) if failed else None
    server.log.emit(Stopped("shutdown requested", failed=False))
    return None


def _remove_directory(path: str, owner: int) -> None:
    """Delete temporary data when its member stops or the process exits, but not when a forked child does."""
    if os.getpid() == owner:
        shutil.rmtree(path, ignore_errors=True)


class _TemporaryHooks(Hooks):
    """Hooks for a member whose data is temporary."""

    def __init__(self, config: Config) -> None:
        super().__init__(config)
        self.segment_bytes = TEMPORARY_SEGMENT_BYTES


class _LoggingEventLog(EventLog):
    """Sends a member's events to the logger ``raftkv.server``."""

    def __init__(self, config: Config) -> None:
        super().__init__(config, io.StringIO())
        self.started = False

    def emit(self, event: Event) -> None:
        self.started |= isinstance(event, Started)
        level = logging.getLevelNamesMapping()[level_of(event).upper()]
        if _logger.isEnabledFor(level):
            _logger.log(level, "%s: %s", self._name, self.describe(event))


def _peer_settings(name: str, peers: Mapping[str, str] | None) -> dict[str, Any]:
    if peers is None:
        peers = {name: NO_PEER_URL}
    instance("peers", peers, Mapping, "a dict of member names and peer URLs")  # type: ignore[type-abstract]
    cluster = {key: tuple(url_list(f"peers[{key!r}]", urls)) for key, urls in peers.items()}
    if name not in cluster:
        raise ConfigError(f"name {name!r} is not in peers ({', '.join(cluster)}): list this member there too")
    own = cluster[name]
    return {"initial_cluster": cluster, "initial_advertise_peer_urls": own, "listen_peer_urls": own}


def _absolute(data_dir: object) -> str:
    """Return the data directory as a path that stays valid if the application changes its directory."""
    if not isinstance(data_dir, str | os.PathLike):
        raise wrong_type("data_dir", "a path", data_dir)
    if not os.fspath(data_dir):
        raise ConfigError("data_dir is empty: give a path, or None for temporary data")
    return os.path.abspath(data_dir)  # noqa: PTH100 - symbolic links stay unresolved


def _checked_setting(name: str, value: object) -> object:
    """Return a setting as the type of its field in ``Config``. Raises TypeError."""
    if name in _UNSUPPORTED:
        raise TypeError(f"{name} is not available in an embedded member: {_UNSUPPORTED[name]}")
    if name == "initial_cluster":
        raise TypeError("initial_cluster is not a setting here: pass peers")
    kind = {field.name: field.type for field in fields(Config)}.get(name)
    if kind is None:
        raise TypeError(f"unknown setting {name!r}: settings are the flags of raftkv serve, with underscores")
    if kind is str:
        return instance(name, os.fspath(value) if isinstance(value, os.PathLike) else value, str, "a str")
    if kind is bool:
        return instance(name, value, bool, "a bool")
    if kind in (int, float):
        if isinstance(value, bool) or not isinstance(value, int if kind is int else int | float):
            raise wrong_type(name, "an int" if kind is int else "a number", value)
        return value
    return tuple(url_list(name, value))
