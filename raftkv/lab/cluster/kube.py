"""A real kube-apiserver that stores its objects in the local cluster.

It listens on the loopback interface and accepts only its admin's token and service account tokens. Its files
are in one subdirectory of the cluster's directory::

    kube-apiserver/
        settings.json       marker: the port, the admin's token and the extra flags of the last start
        process.json, log   as for a member
        kubeconfig          the admin's credentials, for kubectl and client libraries
        tokens.csv, certs/  read by the API server
"""

import base64
import http.client
import json
import os
import re
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple
lazy import secrets
lazy import shutil

from raftkv.lab.cluster import processes
from raftkv.lab.cluster.errors import (
    LocalError,
    NotHealthy,
    NotOurs,
    PortsInUse,
    WrongArguments,
    command_hint,
)
from raftkv.lab.cluster.layout import (
    API_SERVER,
    CERTIFICATE_DAYS,
    HOST,
    RENEW_WITHIN_DAYS,
    Layout,
    check_unused,
)
from raftkv.platform import files
from raftkv.platform.processes import ProcessTree, start, wait_until
lazy from raftkv.lab.cluster import certs, launcher
lazy from raftkv.lab.cluster.ports import is_free, owner
lazy from raftkv.lab.cluster.removal import remove_if_empty
lazy from raftkv.platform.generated import GeneratedFiles
lazy from raftkv.platform.signals import uninterrupted

DEFAULT_PORT = 6443
START_SECONDS = 120.0
"""Seconds that the API server gets to become ready. On an idle machine it needs about five."""
_PROBE_SECONDS = 5.0
_STOP_SECONDS = 10.0
_SIGNING_KEY = "service-accounts"

_HOW_TO_INSTALL = """\
kube-apiserver is neither in $KUBEBUILDER_ASSETS nor on PATH. Get it, with kubectl, from conda-forge:
  micromamba create -y -p ~/kubernetes -c conda-forge kubernetes-server kubernetes-client
  export PATH=~/kubernetes/bin:$PATH
or with controller-runtime's setup-envtest, which also has builds for macOS:
  export KUBEBUILDER_ASSETS="$(setup-envtest use -p path)\""""


def find_program(name: str, environ: Mapping[str, str]) -> str | None:
    """Return the absolute path of a Kubernetes program in ``KUBEBUILDER_ASSETS`` or on ``PATH``, or None."""
    assets = environ.get("KUBEBUILDER_ASSETS", "")
    found = shutil.which(Path(assets).absolute() / name) if assets else None
    found = found or shutil.which(name, path=environ.get("PATH"))
    return None if found is None else str(Path(found).absolute())


class Settings(NamedTuple):
    """The API server's port, its admin's bearer token, and the flags that the user added."""

    port: int
    token: str
    flags: tuple[str, ...]

    @property
    def url(self) -> str:
        """URL that clients use."""
        return f"https://{HOST}:{self.port}"


class ApiServer:
    """The API server of the cluster in ``root``. Hold the cluster's lock to start, stop or remove it."""

    def __init__(self, root: Path) -> None:
        self.directory = root / API_SERVER
        self.kubeconfig = self.directory / "kubeconfig"
        self.log = self.directory / "log"
        self._previous_log = self.directory / "log.1"
        self._certs = self.directory / "certs"
        self._settings = self.directory / "settings.json"
        self._process_file = self.directory / "process.json"
        self._tokens = self.directory / "tokens.csv"
        self._state_files = (self._tokens, self.log, self._previous_log, self._process_file, self._settings)

    def settings(self) -> Settings | None:
        """Return the settings of the last start, or None if there was none or they cannot be read."""
        try:
            fields = json.loads(self._settings.read_text(encoding="utf-8"))
            return Settings(int(fields["port"]), str(fields["token"]), tuple(fields["flags"]))
        except OSError, ValueError, KeyError, TypeError:
            return None

    def process(self) -> ProcessTree | None:
        """Return the API server's process, or None if it is not running."""
        process = processes.load(self._process_file) if self.directory.is_dir() else None
        return ProcessTree(*process) if process is not None and process.is_alive() else None

    def plan(self, port: int | None, flags: Sequence[str]) -> Settings:
        """Return the settings to run with, without changing anything. The default port is the last one.

        Raises ``LocalError`` if the API server could not start with them, or is running with others.
        """
        last = self.settings()
        if self.process() is not None:
            # A port or flags that are not given agree with any.
            if last is None or port not in (None, last.port) or tuple(flags) not in ((), last.flags):
                raise WrongArguments(
                    f"{API_SERVER} is already running with another port or other flags; "
                    f"stop it first: {command_hint('kube down')}"
                )
            return last
        _program()  # fails early if it is not installed
        from raftkv.lab.cluster import certs  # noqa: F401, PLC0415 - fails early if cryptography is missing

        if self.directory.is_symlink() or not self.directory.is_dir():
            check_unused([self.directory])
        elif not self._is_ours():  # `clean` may have left it, with a user's files
            check_unused(self._state_files)
        last = last or Settings(DEFAULT_PORT, secrets.token_hex(16), ())
        port = port or last.port
        if not is_free(port):
            raise PortsInUse(
                f"port {port} ({API_SERVER}) is used by {owner(port)}\n"
                f"stop that process, or choose another port with --secure-port"
            )
        settings = Settings(port, last.token, tuple(flags))
        if self._generated().is_users(self.kubeconfig.name) and not self._kubeconfig_works_with(settings):
            raise NotOurs(
                f"{self.kubeconfig} lacks the port or the credentials of this start, and may have changes "
                "of yours; move it away to get a new one"
            )
        return settings

    def start(self, layout: Layout, settings: Settings, warn: Callable[[str], None]) -> None:
        """Write the API server's files and start it, without waiting for it."""
        with uninterrupted():
            self.directory.mkdir(mode=0o700, exist_ok=True)
            files.write_atomically(self._settings, json.dumps(settings._asdict()).encode())
        certs.make(
            self._certs,
            hosts=[],
            clients=[_SIGNING_KEY],
            days=CERTIFICATE_DAYS,
            leeway=RENEW_WITHIN_DAYS,
            required=("server", _SIGNING_KEY),
            warn=warn,
        )
        files.write_atomically(self._tokens, f"{settings.token},admin,admin,system:masters\n".encode())
        self.write_kubeconfig(settings)
        if self.log.exists():
            self.log.replace(self._previous_log)  # an error must not quote an earlier run
        command = [_program(), *self._flags(layout, settings)]
        with uninterrupted():
            process = start(command, self.log, os.environ)
            # Without the command line, the process is still recognised after a version manager's shim execs.
            processes.save(process._replace(command=()), self._process_file)

    def wait_ready(self, settings: Settings, note: Callable[[str], None]) -> None:
        """Wait until the API server is ready. Raises ``LocalError``, which quotes the end of its log."""

        def ready() -> bool:
            if self.process() is None:
                raise LocalError(f"{API_SERVER} exited during startup\n{launcher.log_excerpt(self.log)}")
            reason = self.why_not_ready(settings)
            note(f"{API_SERVER}: {reason}" if reason else "")
            return not reason

        try:
            if not wait_until(ready, START_SECONDS, interval=0.2):
                excerpt = launcher.log_excerpt(self.log)
                raise NotHealthy(f"{API_SERVER} is not ready after {START_SECONDS:g} s\n{excerpt}")
        finally:
            note("")

    def why_not_ready(self, settings: Settings) -> str:
        """Return why the API server is not ready, or "". It creates the default namespace after /readyz."""
        try:
            context = ssl.create_default_context(cafile=self._certs / "ca.pem")
            connection = http.client.HTTPSConnection(
                HOST, settings.port, timeout=_PROBE_SECONDS, context=context
            )
            with closing(connection):
                for path in ("/readyz", "/api/v1/namespaces/default"):
                    connection.request("GET", path, headers={"Authorization": f"Bearer {settings.token}"})
                    response = connection.getresponse()
                    lines = response.read().decode("utf-8", "replace").splitlines()
                    if response.status != 200:
                        # A failed check is a line such as "[-]etcd failed: reason withheld".
                        failed = ", ".join(line[3:].split()[0] for line in lines if line.startswith("[-]"))
                        return f"failed checks: {failed}" if failed else f"{path} returns {response.status}"
        except (OSError, http.client.HTTPException) as error:
            return f"no response ({error})"
        return ""

    def stop(self) -> bool:
        """Kill the API server. Return False if it was not running.

        It has no state of its own, and after SIGTERM it would wait up to a minute for its watchers.
        """
        process = self.process()
        if process is None:
            return False
        process.kill()
        if not process.wait_gone(_STOP_SECONDS):
            raise LocalError(f"{API_SERVER} (pid {process.pid}) did not exit when it was killed")
        return True

    def remove(self) -> None:
        """Delete the stopped API server's files, if raftkv created them. A user's own files stay."""
        if not self._is_ours():
            return
        if self._certs.is_dir() and not self._certs.is_symlink():
            certs.remove(self._certs)
            remove_if_empty(self._certs)
        self._generated().remove([self.kubeconfig.name])
        for file in self._state_files:
            file.unlink(missing_ok=True)
        remove_if_empty(self.directory)

    def write_kubeconfig(self, settings: Settings) -> None:
        """Write a kubeconfig that refers to no other file, unless the user has one. JSON is valid YAML."""
        authority = base64.b64encode((self._certs / "ca.pem").read_bytes()).decode("ascii")
        cluster = {"server": settings.url, "certificate-authority-data": authority}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "raftkv", "cluster": cluster}],
            "users": [{"name": "raftkv-admin", "user": {"token": settings.token}}],
            "contexts": [{"name": "raftkv", "context": {"cluster": "raftkv", "user": "raftkv-admin"}}],
            "current-context": "raftkv",
        }
        generated, name = self._generated(), self.kubeconfig.name
        if not generated.is_users(name):
            generated.write({name: json.dumps(config, indent=2).encode() + b"\n"}, private=[name])

    def _generated(self) -> GeneratedFiles:
        return GeneratedFiles(self.directory)

    def _kubeconfig_works_with(self, settings: Settings) -> bool:
        """Return whether the kubeconfig has this port and token, and the CA will stay the same."""
        content = self.kubeconfig.read_bytes()
        has_settings = re.search(rb":%d\b" % settings.port, content) and settings.token.encode() in content
        return bool(has_settings) and (self._certs / "ca.pem").exists()

    def _is_ours(self) -> bool:
        return not self.directory.is_symlink() and self._settings.is_file()

    def _flags(self, layout: Layout, settings: Settings) -> list[str]:
        return [
            f"--etcd-servers={','.join(member.client_url for member in layout.members)}",
            *([f"--etcd-cafile={layout.certs / 'ca.pem'}"] if layout.tls else []),
            f"--bind-address={HOST}",
            f"--secure-port={settings.port}",
            f"--advertise-address={HOST}",
            "--endpoint-reconciler-type=none",  # the others refuse to advertise a loopback address
            f"--tls-cert-file={self._certs / 'server.pem'}",
            f"--tls-private-key-file={self._certs / 'server-key.pem'}",
            "--anonymous-auth=false",
            f"--token-auth-file={self._tokens}",
            "--authorization-mode=RBAC",
            f"--service-account-issuer={settings.url}",
            f"--service-account-key-file={self._certs / f'{_SIGNING_KEY}.pem'}",
            f"--service-account-signing-key-file={self._certs / f'{_SIGNING_KEY}-key.pem'}",
            "--service-cluster-ip-range=10.0.0.0/24",
            # No controller creates the default service accounts, without which this plugin refuses pods.
            "--disable-admission-plugins=ServiceAccount",
            *settings.flags,
        ]


def _program() -> str:
    found = find_program(API_SERVER, os.environ)
    if found is None:
        raise LocalError(_HOW_TO_INSTALL)
    return found
