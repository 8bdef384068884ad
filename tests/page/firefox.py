"""Drives the system's Firefox through its Marionette protocol. Playwright can drive only its own build."""

import json
import os
import socket
import subprocess
from contextlib import contextmanager

from raftkv.lab.cluster import free_ports
from tests.programs import require

TIMEOUT_SECONDS = 300


class Firefox:
    """A session. Looking for an element waits until it is there."""

    def __init__(self, stream):
        self._stream = stream
        self._receive()  # the greeting
        self.send("WebDriver:NewSession", timeouts={"implicit": TIMEOUT_SECONDS * 1000})

    def _receive(self):
        length = b"".join(iter(lambda: self._stream.read(1) or b":", b":"))
        return json.loads(self._stream.read(int(length)))

    def send(self, command, **parameters):
        request = json.dumps([0, 1, command, parameters]).encode()
        self._stream.write(b"%d:%s" % (len(request), request))
        self._stream.flush()
        _, _, error, result = self._receive()
        assert error is None, f"{command} {parameters}: {error['message']}"
        return result

    def find(self, xpath):
        (element,) = self.send("WebDriver:FindElement", using="xpath", value=xpath)["value"].values()
        return element

    def click(self, xpath):
        self.send("WebDriver:ElementClick", id=self.find(xpath))

    def evaluate(self, expression):
        return self.send("WebDriver:ExecuteScript", script=f"return {expression}", args=[])["value"]


@contextmanager
def firefox(profile, site_port):
    """Start Firefox. The site's server is its proxy, so that no request reaches another host."""
    (port,) = free_ports(1)
    preferences = {"marionette.port": port, "network.proxy.type": 1, "network.proxy.failover_direct": False}
    for scheme in ("http", "ssl"):
        preferences |= {f"network.proxy.{scheme}": "127.0.0.1", f"network.proxy.{scheme}_port": site_port}
    lines = [f"user_pref({json.dumps(name)}, {json.dumps(value)});\n" for name, value in preferences.items()]
    (profile / "user.js").write_text("".join(lines))
    command = [require("firefox-esr"), "--headless", "--marionette", "--no-remote", "--profile", profile]
    environment = os.environ | {"HOME": str(profile)}
    with subprocess.Popen(
        command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as process:
        try:
            assert any(b"Listening on port" in line for line in process.stdout), "Firefox did not start"
            with (
                socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS) as connection,
                connection.makefile("rwb") as stream,
            ):
                yield Firefox(stream)
        finally:
            process.terminate()
