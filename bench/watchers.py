"""Opens many watches over HTTP, and measures the events that each receives and their lag.

    python bench/watchers.py URL --watchers N [--each K] [--sampled M] --out FILE

Opens N watches on all keys, K per stream (default 1), and prints "ready" once all are created. It reads until
SIGTERM, and then until the streams are quiet. Events are only counted, except on the first M streams, where
the timestamps written by ``steady.py --stamp`` are decoded. It does as little as possible, so that the server
is the bottleneck.

The result has each stream's event count, the sampled lags in seconds, and the times of the first and last
event.
"""

import argparse
import gc
import json
import selectors
import signal
import socket
import sys
from array import array
from base64 import b64decode
from pathlib import Path
from time import monotonic, monotonic_ns
from urllib.parse import urlsplit

from steady import STAMP_BYTES, request

READ_BYTES = 1 << 20
EVENT = b'"mod_revision":'
VALUE = b'"value":"'
STAMP_CHARACTERS = STAMP_BYTES * 4 // 3
CREATE = '{"create_request":{"key":"AA==","range_end":"AA=="}}'
POLL_SECONDS = 0.2
QUIET_SECONDS = 2.0
START_SECONDS = 60.0


class Stream:
    """One watch stream."""

    def __init__(self, host: str, port: int, watches: int, *, sampled: bool) -> None:
        self.socket = socket.create_connection((host, port))
        self.socket.sendall(request(f"{host}:{port}", "/v3/watch", watches * CREATE))
        self._watches = watches
        self.events = 0
        self.created = False
        self.sampled = sampled
        self._rest = b""

    def read(self, lags: array[float]) -> None:
        """Process the available data. Raises ConnectionError at the end of the stream."""
        data = self.socket.recv(READ_BYTES)
        if not data:
            raise ConnectionError("the server ended a stream")
        if not self.created:
            self._rest += data
            self.created = self._rest.count(b'"created":true') == self._watches
            return
        data = self._rest + data
        # The data may end in the middle of an event, so keep the last partial line.
        end = data.rfind(b"\n") + 1
        self._rest, data = data[end:], data[:end]
        self.events += data.count(EVENT)
        if self.sampled and data:
            now = monotonic_ns()
            for piece in data.split(VALUE)[1:]:
                lags.append((now - int(b64decode(piece[:STAMP_CHARACTERS]))) / 1e9)


def watch(url: str, watchers: int, each: int, sampled: int) -> dict[str, object]:
    parts = urlsplit(url)
    host, port = str(parts.hostname), int(parts.port or 0)
    ended: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, frame: ended.append(number))
    selector = selectors.DefaultSelector()
    streams = [Stream(host, port, each, sampled=number < sampled) for number in range(watchers // each)]
    for stream in streams:
        selector.register(stream.socket, selectors.EVENT_READ, stream)
    lags: array[float] = array("d")
    first = last = 0.0
    waiting, deadline = len(streams), monotonic() + START_SECONDS
    read = monotonic()
    while not ended or monotonic() - read < QUIET_SECONDS:
        for key, _ in selector.select(POLL_SECONDS):
            created, before = key.data.created, key.data.events
            key.data.read(lags)
            read = monotonic()
            if key.data.created and not created:
                waiting -= 1
                if not waiting:
                    print("ready", flush=True)
            if key.data.events > before:
                last = monotonic()
                first = first or last
        if waiting and monotonic() > deadline:
            raise SystemExit(f"watchers.py: {url} did not create {waiting} of {len(streams)} streams")
    events = [stream.events for stream in streams]
    return {"events": events, "lags": lags.tolist(), "first": first, "last": last}


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("url", help="a member's client URL")
    parser.add_argument("--watchers", type=int, required=True, help="how many watches")
    parser.add_argument("--each", type=int, default=1, help="watches on a stream (default %(default)s)")
    parser.add_argument(
        "--sampled", type=int, default=5, help="streams that record lag (default %(default)s)"
    )
    parser.add_argument("--out", type=Path, required=True, help="a file for the result")
    arguments = parser.parse_args()
    gc.disable()
    result = watch(arguments.url, arguments.watchers, arguments.each, arguments.sampled)
    arguments.out.write_text(json.dumps(result), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
