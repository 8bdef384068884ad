"""A holder, a waiter, two watchers and a live copy through generated changes of authentication and TLS.

They are permitted throughout, so nothing may interrupt them, on raftkv and on etcd. One watcher is etcdctl.
"""

import asyncio
import logging
import shutil
from base64 import b64encode
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from random import Random

import pytest

from raftkv.client import Client, SyncClient, Tls
from raftkv.errors import RaftKvError
from raftkv.lab.cluster.launcher import MemberChild, MemberConfig, bundled_etcd, find_etcd, raftkv_program
from raftkv.platform import clock
from tests.authority import Authority
from tests.client.relays import stop
from tests.waiting import until

TTL = 600
SECONDS = 60
TOKEN_SECONDS = 5
APP = ("app", "secret")
EVENTS = (
    "switch_authentication",
    "add_a_role",
    "set_the_password_again",
    "burst_of_logins",
    "renew_certificates",
    "let_tokens_expire",
    "restart",
    "switch_authentication",
    "switch_authentication",
    "suspend",
    "change_the_ca",
    "restart",
)


class Site:
    def __init__(self, system, tokens, directory):
        self.system, self.directory = system, directory
        self.is_enabled, self.suspended, self.step = False, 0, 0
        self.authority = self._new_authority()
        self.ca = Path(shutil.copy(self.authority.path, directory / "ca.pem"))
        self._issue_certificates()
        config = MemberConfig.on_free_ports("default", directory / "data")
        self.url = config.client_url.replace("http:", "https:")
        self.command = [
            *([bundled_etcd() or find_etcd()] if system == "etcd" else raftkv_program().arguments),
            *(flag.replace(config.client_url, self.url) for flag in config.flags([config])),
            f"--cert-file={directory}/server.pem",
            f"--key-file={directory}/server-key.pem",
            "--bcrypt-cost=4",
            f"--auth-token-ttl={TOKEN_SECONDS}",
        ]
        if tokens == "jwt":
            (directory / "secret").write_text("s" * 32)
            self.command.append(
                f"--auth-token=jwt,priv-key={directory}/secret,sign-method=HS256,ttl={TOKEN_SECONDS}s"
            )
        self.tls = Tls(str(self.ca))
        if system == "raftkv":  # etcd's JSON gateway refuses a certificate with a Common Name
            self.command += [f"--trusted-ca-file={self.ca}", "--client-cert-auth"]
            self.tls = Tls(str(self.ca), f"{directory}/client.pem", f"{directory}/client-key.pem")
        self.operator = SyncClient(self.url, SECONDS, login=("root", "secret"), tls=self.tls)
        self.etcdctl = None

    def _new_authority(self):
        (directory := self.directory / f"ca{self.step}").mkdir()
        return Authority(directory)

    def _issue_certificates(self):
        for name in ("server", "client"):
            files = self.authority.issue(name, "127.0.0.1")
            shutil.copy(files.certificate, self.directory / f"{name}.pem")
            shutil.copy(files.key, self.directory / f"{name}-key.pem")

    def _answers(self):
        with suppress(RaftKvError):
            return self.operator.members()

    def client(self):
        return Client(self.url, login=APP, tls=self.tls, timeout=None)

    async def administer(self, path, **body):
        await asyncio.to_thread(self.operator.write, f"/v3/auth/{path}", body)

    async def start(self):
        self.process = MemberChild(self.system, self.command, self.directory / "log")
        await asyncio.to_thread(self.process.wait_ready, self._answers, SECONDS)

    async def add_users(self):
        for name in ("root", "app"):
            await self.administer("user/add", name=name, password="secret")
            await self.administer("role/add", name=name)
            await self.administer("user/grant", user=name, role=name)
        keys = {"key": b64encode(b"app/").decode(), "range_end": b64encode(b"app0").decode()}
        await self.administer("role/grant", name="app", perm={"permType": "READWRITE", **keys})

    async def start_etcdctl(self, revision):
        program = Path(bundled_etcd() or find_etcd()).with_name("etcdctl")
        flags = [
            f"--{name}={path}" for name in ("cacert", "cert", "key") if (path := getattr(self.tls, name))
        ]
        flags += [f"--endpoints={self.url}", "--user=app:secret", f"--dial-timeout={SECONDS}s"]
        self.etcdctl = await asyncio.create_subprocess_exec(
            program, *flags, "watch", "app/config", f"--rev={revision}", stdout=asyncio.subprocess.PIPE
        )

    async def stop_etcdctl(self):
        if self.etcdctl is not None:
            with suppress(ProcessLookupError):
                self.etcdctl.kill()
            await self.etcdctl.communicate()
            self.etcdctl = None

    # ---------------------------------------------------------------- the events

    async def switch_authentication(self):
        self.is_enabled = not self.is_enabled
        await self.administer("enable" if self.is_enabled else "disable")

    async def add_a_role(self):
        await self.administer("role/add", name=f"role{self.step}")

    async def set_the_password_again(self):
        await self.administer("user/changepw", name="app", password="secret")

    async def let_tokens_expire(self):
        await asyncio.sleep(TOKEN_SECONDS + 2)  # members drop expired tokens once a second

    async def burst_of_logins(self):
        async def read():
            async with self.client() as client:
                await client.get("app/config")

        await asyncio.gather(*(read() for _ in range(10)))

    async def renew_certificates(self):
        self._issue_certificates()

    async def change_the_ca(self):
        """Follow the manual: trust both, issue new certificates, and then trust only the new one."""
        self.authority = self._new_authority()
        new = Path(self.authority.path).read_text()
        self.ca.write_text(self.ca.read_text() + new)
        self._issue_certificates()
        self.ca.write_text(new)
        await self.stop_etcdctl()  # it reads its CA only once

    async def restart(self):
        if self.system == "etcd":  # it denies etcdctl's old token, even while authentication is disabled
            await self.stop_etcdctl()
        self.process.crash()
        await self.start()

    async def suspend(self):
        self.suspended += TTL / 2


async def expect_delivery(site, writer, watch, copy):
    site.step += 1
    value = b"%d" % site.step
    await writer.get("app/config")  # unlike a write, a read may be repeated on a new connection
    written = await writer.put("app/config", value)
    assert (await watch.next()).value == value
    await until(lambda: copy.state.revision >= written.revision and copy.state["app/config"].value == value)
    if site.etcdctl is None:
        await site.start_etcdctl(written.revision)
    assert [await site.etcdctl.stdout.readline() for _ in range(3)] == [
        b"PUT\n",
        b"app/config\n",
        value + b"\n",
    ]


async def expect_renewal(held):
    deadline = held.lease._tenure.deadline
    await until(lambda: held.lease._tenure.deadline > deadline)


@pytest.mark.e2e
@pytest.mark.parametrize("system", ["raftkv", "etcd"])
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 6))])
async def test_permitted_clients_are_never_interrupted(system, seed, tmp_path, monkeypatch):
    site, awake = Site(system, "jwt" if seed % 2 else "simple", tmp_path), clock.now
    monkeypatch.setattr(clock, "now", lambda: awake() + site.suspended)
    monkeypatch.setattr("raftkv.client.tenure.RENEWALS_PER_TTL", 5 * TTL)
    async with AsyncExitStack() as stack:
        stack.callback(lambda: site.process.crash())
        stack.push_async_callback(site.stop_etcdctl)
        await site.start()
        await site.add_users()
        holder, waiter, watcher, writer = [await stack.enter_async_context(site.client()) for _ in range(4)]
        watch = await stack.enter_async_context(watcher.watch("app/config"))
        copy = await stack.enter_async_context(watcher.live_copy("app/config"))
        held = await holder.lock("app/job", ttl=TTL).acquire()
        turn = asyncio.create_task(waiter.lock("app/job", ttl=TTL).acquire())
        stack.push_async_callback(stop, turn)
        await expect_delivery(site, writer, watch, copy)
        for event in Random(seed).sample(EVENTS, len(EVENTS)) if seed else EVENTS:
            logging.getLogger(__name__).warning("event: %s", event)
            async with asyncio.timeout(SECONDS):
                await getattr(site, event)()
                await expect_delivery(site, writer, watch, copy)
                await expect_renewal(held)
            assert not held.lost.is_set() and not turn.done(), f"after {event}"
        await held.release()
        await (await asyncio.wait_for(turn, SECONDS)).release()
