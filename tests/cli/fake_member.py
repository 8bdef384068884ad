"""A fake member on loopback, for tests that only need a fixed response."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Event, Thread
from typing import Any

from raftkv.lab.cluster import free_ports


class Member:
    """HTTP server that records requests and returns one fixed response.

    A body of None makes it disconnect.
    """

    def __init__(self, status: int, body: bytes | None) -> None:
        self.requests: list[tuple[str, Any]] = []
        self.released = Event()
        self.released.set()
        member = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                content = self.rfile.read(int(self.headers["Content-Length"]))
                member.requests.append((self.path, json.loads(content)))
                member.released.wait()
                if body is not None:
                    self.send_response(status)
                    self.send_header("Content-Length", str(len(body)))
                    self.end_headers()
                    self.wfile.write(body)

            def log_message(self, format: str, *args: object) -> None:
                pass

        self._server = HTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}"

    @contextmanager
    def serving(self) -> Iterator[Member]:
        thread = Thread(target=self._server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield self
        finally:
            self._server.shutdown()
            thread.join()
            self._server.server_close()


def closed_url() -> str:
    return f"http://127.0.0.1:{free_ports(1)[0]}"
