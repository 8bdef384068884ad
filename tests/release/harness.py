"""Runs whichever raftkv is importable, released or current, through its public surface only."""

import base64
import json
import os
import re
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
from contextlib import contextmanager, suppress

from raftkv.lab.cluster import free_ports

TIMEOUT_SECONDS = 60
COMMAND = (sys.executable, "-m", "raftkv")
ALL_KEYS = {"key": "AA==", "range_end": "AA=="}


def environment():
    return {name: value for name, value in os.environ.items() if not name.startswith("RAFTKV_")}


def run(directory, *arguments, exit_codes=(0,), stdin=""):
    """Run the raftkv command in a directory and return its output."""
    done = subprocess.run(
        [*COMMAND, *map(str, arguments)],
        cwd=directory,
        env=environment(),
        input=stdin,
        capture_output=True,
        encoding="utf-8",
        timeout=3 * TIMEOUT_SECONDS,
        check=False,
    )
    assert done.returncode in exit_codes, f"{arguments}: {done.stdout}{done.stderr}"
    return done.stdout


def poll(condition):
    """Return the first true result of ``condition``, or its last result after the timeout."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()) and time.monotonic() < deadline:
        time.sleep(0.05)
    return result


def b64(data):
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def free_urls(count):
    return [f"http://127.0.0.1:{port}" for port in free_ports(count)]


class Api:
    """A client of one member's JSON API."""

    def __init__(self, url):
        self.url = url
        self.headers = {}

    def open(self, method, path, body=None):
        """Return the response, whatever its status."""
        request = urllib.request.Request(self.url + path, body, self.headers, method=method)
        try:
            return urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS)
        except urllib.error.HTTPError as error:
            return error

    def get(self, path):
        return self._json(self.open("GET", path))

    def post(self, path, /, **fields):
        return self._json(self.open("POST", f"/v3/{path}", json.dumps(fields).encode()))

    def log_in(self, name, password):
        self.headers = {}
        self.headers = {
            "Authorization": self.post("auth/authenticate", name=name, password=password)["token"]
        }

    def is_healthy(self):
        with suppress(OSError), self.open("GET", "/health?exclude=NOSPACE") as response:
            return response.status == 200
        return False

    @staticmethod
    def _json(response):
        with response:
            body = response.read()
        assert response.status == 200, f"{response.url}: {body}"
        return json.loads(body)


@contextmanager
def serving(directory, *flags, peer_url=None, healthy=True):
    """Run a member, yield its ``Api``, and kill it. Its output goes to ``serve.log``."""
    url, unused = free_urls(2)
    listen = ("--listen-client-urls", url, "--advertise-client-urls", url)
    command = [*COMMAND, "serve", *listen, "--listen-peer-urls", peer_url or unused, *map(str, flags)]
    api, log = Api(url), directory / "serve.log"
    with (
        log.open("ab") as output,
        subprocess.Popen(command, cwd=directory, env=environment(), stdout=output, stderr=output) as process,
    ):
        try:
            if healthy:
                poll(lambda: process.poll() is not None or api.is_healthy())
                assert api.is_healthy(), log.read_text(encoding="utf-8")
            yield api
        finally:
            process.kill()


@contextmanager
def reserved(port):
    """Make concurrent test runs take turns at a fixed TCP port, by holding the UDP port of that number."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as lock:

        def acquire():
            with suppress(OSError):
                lock.bind(("127.0.0.1", port))
                return True
            return False

        assert poll(acquire), f"UDP port {port} stays in use"
        yield


def key_paths(value, prefix):
    """Yield the path of every key in a JSON value, with ``ID`` for member ids."""
    if isinstance(value, list):
        for item in value:
            yield from key_paths(item, prefix)
    elif isinstance(value, dict):
        for key, item in value.items():
            path = f"{prefix}/{re.sub(r'^[0-9a-f]{12,16}$', 'ID', key)}"
            yield path
            yield from key_paths(item, path)


def losses(released, current, where=""):
    """Yield what ``current`` lacks or changes of the JSON value ``released``. Objects may gain keys."""
    if isinstance(released, dict) and isinstance(current, dict):
        for key, value in released.items():
            if key in current:
                yield from losses(value, current[key], f"{where}/{key}")
            else:
                yield f"{where}/{key} is missing"
    elif isinstance(released, list) and isinstance(current, list) and len(released) == len(current):
        for index, (old, new) in enumerate(zip(released, current, strict=True)):
            yield from losses(old, new, f"{where}/{index}")
    elif released != current:
        yield f"{where} was {released!r:.300} and is {current!r:.300}"
