"""Streams of ``SyncClient``: resumption after a lost connection, and permanent errors."""

import json
import math
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread
from typing import Any

import pytest

from raftkv.cli.kv.lock import _acquired
from raftkv.client import Compacted, NoAnswer, Refused, SyncClient, Unreachable, WatchCanceled
from raftkv.client.sync_streams import Session, watch
from raftkv.server import EmbeddedMember
from tests.cli.fake_member import closed_url

Reply = dict[str, Any]


class Streamer:
    """A fake member that plays the next script on each stream and disconnects. None means silence."""

    def __init__(self, *scripts: list[Reply] | None) -> None:
        self.received: list[Any] = []
        self.released = Event()
        self.freezes = False
        streamer, left = self, list(scripts)

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                if "key" in body:  # the read that precedes a resumption
                    kvs = [{"key": body["key"], "mod_revision": body.get("revision", "0")}]
                    script = None if streamer.freezes else [{"header": {"revision": "90"}, "kvs": kvs}]
                else:
                    streamer.received.append(body)
                    script = left.pop(0) if left else []
                if script is None:
                    streamer.released.wait()
                    return
                self.send_response(200)
                self.end_headers()
                for reply in script:
                    self.wfile.write(json.dumps(reply).encode() + b"\n")
                if streamer.freezes:
                    streamer.released.wait()

            def log_message(self, format: str, *args: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}"

    @contextmanager
    def serving(self) -> Iterator[Streamer]:
        thread = Thread(target=self._server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield self
        finally:
            self.released.set()
            self._server.shutdown()
            thread.join()
            self._server.server_close()


@pytest.fixture
def streamer() -> Iterator[Any]:
    with ExitStack() as stack:
        yield lambda *scripts: stack.enter_context(Streamer(*scripts).serving())


class Pauses:
    """A sleep function that returns immediately, and fails a test that would retry forever."""

    def __init__(self) -> None:
        self._left = 10

    def __call__(self, seconds: float) -> None:
        self._left -= 1
        assert self._left


def created(revision: int) -> Reply:
    return {"result": {"header": {"revision": str(revision)}, "created": True}}


def events(*revisions: int, **more: Any) -> Reply:
    changes = [{"kv": {"key": "aw==", "mod_revision": str(revision)}} for revision in revisions]
    return {"result": {"header": {"revision": "90"}, "events": changes, **more}}


def revisions(replies: Iterator[Reply], count: int) -> list[int]:
    """Return the revisions of at least ``count`` events."""
    found: list[int] = []
    for reply in replies:
        found += [int(event["kv"]["mod_revision"]) for event in reply.get("events", [])]
        if len(found) >= count:
            return found
    raise AssertionError("a watch does not end by itself")


def starts(received: list[Any]) -> list[str]:
    return [body["create_request"].get("start_revision", "0") for body in received]


def test_watch_resumes_on_another_member(streamer: Any) -> None:
    first = streamer([created(5), events(7, 8), events(9, fragment=True)])
    second = streamer([], [created(9), events(9, 10)])
    client = SyncClient([first.url, second.url])
    assert revisions(watch(client, {"key": "aw=="}, Pauses()), 4) == [7, 8, 9, 10]
    assert starts(first.received) == ["0", "9"]
    assert starts(second.received) == ["9", "9"]


def test_watch_without_events_resumes_at_its_start(streamer: Any) -> None:
    member = streamer([created(5)], [created(9), events(6)], [created(9)], [created(9), events(8)])
    client = SyncClient([member.url])
    assert revisions(watch(client, {"key": "aw=="}, Pauses()), 1) == [6]
    assert revisions(watch(client, {"key": "aw==", "start_revision": 3}, Pauses()), 1) == [8]
    assert starts(member.received) == ["0", "6", "3", "3"]


@pytest.mark.parametrize(
    ("reply", "error"),
    [
        ({"result": {"canceled": True, "compact_revision": "12"}}, Compacted),
        ({"result": {"canceled": True, "cancel_reason": "mvcc: watcher range is empty"}}, WatchCanceled),
        ({"error": {"grpc_code": 3, "message": "no"}}, Refused),
    ],
)
def test_permanent_error_ends_a_watch(streamer: Any, reply: Reply, error: type[Exception]) -> None:
    member = streamer([created(5), reply])
    with pytest.raises(error) as raised:
        revisions(watch(SyncClient([member.url]), {"key": "aw=="}, Pauses()), 1)
    assert getattr(raised.value, "revision", 12) == 12
    assert len(member.received) == 1


def test_watch_that_cannot_start_raises() -> None:
    with pytest.raises(Unreachable):
        next(watch(SyncClient([closed_url()]), {"key": "aw=="}, Pauses()))


def test_silent_member_leaves_time_for_the_next(streamer: Any, shorten_attempts) -> None:
    silent, good = streamer(None, None), streamer([{"count": "1"}], [created(5)])
    shorten_attempts(silent.url)
    client = SyncClient([silent.url, good.url], timeout=400)
    assert client.read("/v3/kv/range", {}) == {"count": "1"}
    client = SyncClient([silent.url, good.url], timeout=400)
    assert next(client.stream("/v3/watch", {})) == created(5)["result"]


def test_idle_stream_has_no_timeout_and_reports_a_lost_connection(streamer: Any) -> None:
    member = streamer(None)
    client = SyncClient([member.url], timeout=0.1)
    Thread(target=lambda: (member.released.wait(0.5), member.released.set())).start()
    with pytest.raises(NoAnswer):
        next(client.stream("/v3/election/observe", {}, begins=False))
    assert math.inf > len(member.received) == 1


def test_watch_leaves_a_frozen_member(streamer: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftkv.client.sync.CHECK_SECONDS", 0.01)
    monkeypatch.setattr("raftkv.client.liveness.PROBE_SECONDS", 0.5)
    frozen, healthy = streamer([created(5)]), streamer([created(9), events(6)])
    frozen.freezes = True
    assert revisions(watch(SyncClient([frozen.url, healthy.url]), {"key": "aw=="}, Pauses()), 1) == [6]
    assert starts(healthy.received) == ["6"]


def test_session_is_lost_in_an_outage() -> None:
    with EmbeddedMember() as member, Session(SyncClient(member.url), 2) as session:
        member.close()
        assert session.ended.wait(30)
        assert session.loss.startswith("the lease was not renewed in time")


def test_the_commands_wait_for_a_lock_through_an_outage_once_they_have_reached_the_cluster(monkeypatch):
    monkeypatch.setattr(Session, "_watch_key", lambda *_: None)  # its thread would outlive the member
    grants = []

    def fail_between_the_first_grant_and_the_third(url: str, _: bytes) -> None:
        if url.endswith("/grant"):
            grants.append(url)
            if len(grants) == 1:
                return
        if len(grants) < 3:
            raise Unreachable(url)

    with EmbeddedMember() as member:
        client = SyncClient(member.url, timeout=60, watcher=fail_between_the_first_grant_and_the_third)
        with _acquired(client, "the lock", 600, "/v3/lock/lock", {"name": "YQ=="}) as (session, _):
            assert not session.loss
            assert len(grants) >= 3
