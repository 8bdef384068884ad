"""A small synchronous client on the standard library, for the command line and for scripts.

Each endpoint is asked at most once, and only while nothing can have happened; see ``raftkv.client.rules``.
"""

import base64
import http.client
import json
import math
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any, TypeVar

from raftkv.client.answers import (
    AUTHENTICATE,
    MAX_REPLY,
    NOT_ENABLED,
    TOKEN_IS_OVER,
    WITH_PASSWORD,
    json_object,
    refusal,
)
from raftkv.client.endpoint import Endpoint, Endpoints
from raftkv.client.outcome import NoAnswer, Refused, Unreachable, WrongAnswer
from raftkv.client.rules import Call
from raftkv.errors import RaftKvError
from raftkv.tls.trust import Tls, handshake_failure

T = TypeVar("T")
_JSON = {"Content-Type": "application/json"}
_LEADER_NEEDED = {"Grpc-Metadata-hasleader": "true"}
"""Without it a member that is cut off from the others would leave a stream open that brings nothing."""


def _no_clock() -> float:
    return 0.0


class SyncClient:
    """Talks to the members in the order given.

    ``timeout`` in seconds bounds each step of a request; ``patience`` in its place the waits for an answer.
    With a ``clock`` (``time.monotonic``) it is all the time that a request has at all members together.
    ``watcher`` is told each request before it is sent, address and body, unless a password is in it.
    ``login``: name and password of the user for whom all is asked. ``tls``: what is shown and trusted at
    https; raises ConfigError for files of no use.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        timeout: float = 10.0,
        patience: float | None = None,
        *,
        clock: Callable[[], float] = _no_clock,
        watcher: Callable[[str, bytes], object] | None = None,
        login: tuple[str, str] | None = None,
        tls: Tls | None = None,
    ) -> None:
        self._endpoints = Endpoints(endpoints, "http" if tls is None else "https")
        is_safe = any(endpoint.scheme == "https" for endpoint in self._endpoints.all)
        self._context = (tls or Tls()).context() if is_safe else None
        self._first = self._endpoints.all[0]
        self._timeout = timeout
        self._patience = patience or timeout
        self._clock = clock
        self._watcher = watcher
        self._login = login
        self._token: str | None = None

    def read(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """Call what changes nothing, so that another member may be asked when one does not answer."""
        return self._answer(self._call(repeatable=True), path, body)

    def write(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """Call what changes something. Raises OutcomeUnknown when it was sent and no answer came."""
        return self._answer(self._call(repeatable=False), path, body)

    def wait(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """Call what is answered when its turn comes, as a lock is: without a limit of time."""
        return self._answer(self._call(repeatable=False), path, body, forever=True)

    def stream(self, path: str, body: dict[str, Any], *, begins: bool = True) -> Iterator[dict[str, Any]]:
        """Yield the messages of a stream, from the first member that begins one.

        ``begins``: its first message comes at once, so a member without it is left. Raises NoAnswer when the
        connection is lost, and what ends the stream otherwise. The next one then begins at another member.
        """
        call = self._call(repeatable=True)
        while True:
            begun = False
            try:
                patience = call.patience(self._clock()) if begins else math.inf
                for answer in self._messages(call.endpoint, path, json.dumps(body).encode(), patience):
                    begun = True
                    yield answer
                self._endpoints.leave(self._endpoints.all.index(call.endpoint))  # it may be about to stop
                return
            except RaftKvError as error:
                call.after(error, self._clock())
                if begun:
                    raise

    def _messages(
        self, endpoint: Endpoint, path: str, body: bytes, patience: float
    ) -> Iterator[dict[str, Any]]:
        self._log_in(endpoint)
        with self._asked(endpoint, "POST", path, body, patience=patience, stream=True) as reply:
            while line := _read(endpoint, lambda: reply.readline(MAX_REPLY)):
                answer = json_object(endpoint, reply.status, line)
                if reply.status != http.client.OK or "error" in answer:
                    raise refusal(reply.status, answer)
                yield answer.get("result") or {}

    def put(self, key: bytes, value: bytes) -> dict[str, Any]:
        """Write one key. ``OutcomeUnknown`` means that the write may or may not take effect."""
        return self.write("/v3/kv/put", {"key": _base64(key), "value": _base64(value)})

    def get(self, key: bytes, *, serializable: bool = False) -> bytes | None:
        """Read one key; None when it is not there. A serializable read may be stale."""
        body = {"key": _base64(key), "serializable": serializable}
        kvs = self.read("/v3/kv/range", body).get("kvs", [])
        return base64.b64decode(kvs[0].get("value", "")) if kvs else None

    def status(self) -> dict[str, Any]:
        """Return the state of the first endpoint itself, as etcd's StatusResponse in JSON."""
        return self._post(self._first, "/v3/maintenance/status", {})

    def health(self) -> tuple[bool, str]:
        """Ask the first endpoint whether it can serve; the text is the reason when it can't."""
        status, body = self._request(self._first, "GET", "/health", None)
        answer = json_object(self._first, status, body)
        return answer.get("health") == "true", str(answer.get("reason", ""))

    def get_json(self, path: str) -> dict[str, Any]:
        """GET a JSON object from the first endpoint."""
        if self._token is None:
            self._log_in(self._first)
        status, body = self._request(self._first, "GET", path, None)
        return json_object(self._first, status, body)

    def get_text(self, path: str) -> str:
        """GET a text from the first endpoint, as its metrics are. Raises WrongAnswer for any other status."""
        status, body = self._request(self._first, "GET", path, None)
        if status != http.client.OK:
            raise WrongAnswer(f"{self._first.url}{path}: HTTP {status}", status)
        return body.decode("utf-8", "replace")

    def post_json(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """POST to the first endpoint; raises ``Refused`` for an error of the API."""
        return self._post(self._first, path, body)

    def compact(self, revision: int, *, physical: bool = False) -> dict[str, Any]:
        """Let history before ``revision`` go; ``physical`` waits until it is gone on that member."""
        return self.write("/v3/kv/compaction", {"revision": revision, "physical": physical})

    def alarms(self) -> list[tuple[int, str]]:
        """Return (member, alarm) of every alarm that is raised."""
        answer = self.read("/v3/maintenance/alarm", {})
        return [(int(a.get("memberID", 0)), str(a.get("alarm", "NONE"))) for a in answer.get("alarms", [])]

    def disarm(self, member: int, alarm: str) -> None:
        """Clear one alarm; nothing happens when it is not raised."""
        body = {"action": "DEACTIVATE", "memberID": str(member), "alarm": alarm}
        self.write("/v3/maintenance/alarm", body)

    def members(self, *, serializable: bool = False) -> list[dict[str, Any]]:
        """Return the members as in etcd's API; a serializable list is what one member knows."""
        body = {"linearizable": not serializable}
        members: list[dict[str, Any]] = self.read("/v3/cluster/member/list", body).get("members", [])
        return members

    def change_members(self, verb: str, body: dict[str, Any]) -> dict[str, Any]:
        """Let the cluster ``add``, ``remove``, ``update`` or ``promote`` a member; see etcd's API."""
        return self.write(f"/v3/cluster/member/{verb}", body)

    def backup(self, write: Callable[[bytes], object]) -> int:
        """Hand a backup of the first endpoint that can be reached to ``write``, piece by piece.

        The last piece is the SHA-256 of those before; it was checked. Return the size of all pieces.
        Raises WrongAnswer when the stream ends early or was changed on its way.
        """
        call = self._call(repeatable=True)
        while True:
            try:
                return self._backup(call.endpoint, write)
            except Unreachable as error:  # any other one may come when pieces were handed over
                call.after(error, 0.0)

    def _backup(self, endpoint: Endpoint, write: Callable[[bytes], object]) -> int:
        from hashlib import sha256  # it takes a while to import, and no other call needs it

        hashed, held, size = sha256(), b"", 0
        self._log_in(endpoint)
        with self._asked(endpoint, "POST", "/v3/maintenance/snapshot", b"{}") as reply:
            while line := _read(endpoint, lambda: reply.readline(MAX_REPLY)):
                answer = json_object(endpoint, reply.status, line)
                if reply.status != http.client.OK or "error" in answer:
                    raise refusal(reply.status, answer)
                hashed.update(held)
                write(held)
                held = _blob(endpoint, answer)
                size += len(held)
        if held != hashed.digest():
            raise WrongAnswer(f"{endpoint.url}: the backup came incomplete or damaged")
        write(held)
        return size

    def _call(self, *, repeatable: bool) -> Call:
        """Each endpoint once, without a wait between them."""
        return Call(self._endpoints, self._clock() + self._patience, repeatable=repeatable, rounds=1)

    def _answer(
        self, call: Call, path: str, body: dict[str, Any], *, forever: bool = False
    ) -> dict[str, Any]:
        while True:
            patience = math.inf if forever else call.patience(self._clock())
            try:
                return self._post(call.endpoint, path, body, patience)
            except RaftKvError as error:
                call.after(error, self._clock())

    def _post(
        self, endpoint: Endpoint, path: str, body: dict[str, Any], patience: float | None = None
    ) -> dict[str, Any]:
        if self._token is None:
            self._log_in(endpoint)
        try:
            return self._post_once(endpoint, path, body, patience)
        except Refused as error:
            if self._login is None or str(error) not in TOKEN_IS_OVER:
                raise
            self._log_in(endpoint)
            return self._post_once(endpoint, path, body, patience)

    def _post_once(
        self, endpoint: Endpoint, path: str, body: dict[str, Any], patience: float | None = None
    ) -> dict[str, Any]:
        status, raw = self._request(endpoint, "POST", path, json.dumps(body).encode(), patience)
        answer = json_object(endpoint, status, raw)
        if status != http.client.OK:
            raise refusal(status, answer)
        return answer

    def _log_in(self, endpoint: Endpoint) -> None:
        """Get a new token for the user, if there is one and the cluster wants tokens. Raises Refused."""
        if self._login is None:
            return
        name, password = self._login
        self._token = None
        try:
            answer = self._post_once(endpoint, AUTHENTICATE, {"name": name, "password": password})
        except NoAnswer as error:  # the request that needs the token was not sent
            raise Unreachable(str(error)) from error
        except Refused as error:
            if str(error) != NOT_ENABLED:
                raise
            answer = {}
        self._token = str(answer.get("token", ""))

    def _request(
        self, endpoint: Endpoint, method: str, path: str, body: bytes | None, patience: float | None = None
    ) -> tuple[int, bytes]:
        with self._asked(endpoint, method, path, body, patience=patience) as reply:
            raw = _read(endpoint, lambda: reply.read(MAX_REPLY + 1))
        if len(raw) > MAX_REPLY:
            raise WrongAnswer(f"{endpoint.url}: the reply is larger than {MAX_REPLY} bytes")
        return reply.status, raw

    @contextmanager
    def _asked(
        self,
        endpoint: Endpoint,
        method: str,
        path: str,
        body: bytes | None,
        *,
        patience: float | None = None,
        stream: bool = False,
    ) -> Iterator[http.client.HTTPResponse]:
        """Send a request and lend its reply; connection and reply are closed at the end.

        ``patience`` in seconds bounds each wait for a part of the answer, of a stream only the first one.
        """
        if self._watcher is not None and path not in WITH_PASSWORD:
            self._watcher(f"{endpoint.url}{path}", body or b"")
        connection = self._connection(endpoint)
        headers = {**_JSON, **(_LEADER_NEEDED if stream else {})}
        if self._token:
            headers["Authorization"] = self._token

        def ask() -> http.client.HTTPResponse:
            connection.request(method, path, body, headers)
            return connection.getresponse()

        with closing(connection):
            try:
                connection.connect()
            except OSError as error:
                reason = handshake_failure(error) if endpoint.scheme == "https" else ""
                raise Unreachable(f"{endpoint.url}: {reason or error.strerror or error}") from error
            connected = connection.sock
            _limit(connected, self._patience if patience is None else patience)
            with closing(_read(endpoint, ask)) as reply:
                if stream:
                    _limit(connected, math.inf)
                yield reply

    def _connection(self, endpoint: Endpoint) -> http.client.HTTPConnection:
        """Return a connection that is not made yet."""
        if endpoint.scheme == "http":
            return http.client.HTTPConnection(endpoint.host, endpoint.port, timeout=self._timeout)
        return http.client.HTTPSConnection(
            endpoint.host, endpoint.port, timeout=self._timeout, context=self._context
        )


def _limit(connected: socket.socket, seconds: float) -> None:
    """Bound each wait on a connection; where there is no bound, the kernel asks whether it still stands."""
    connected.settimeout(None if seconds == math.inf else seconds)
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, seconds == math.inf)


def _read(endpoint: Endpoint, read: Callable[[], T]) -> T:
    """Do something on a connection on which a request was sent: what goes wrong leaves it in doubt."""
    try:
        return read()
    except (OSError, http.client.HTTPException) as error:
        if endpoint.scheme == "https" and (refused := handshake_failure(error)):
            raise Unreachable(f"{endpoint.url}: {refused}") from error
        reason = str(error) or type(error).__name__
        raise NoAnswer(f"{endpoint.url}: no answer ({reason})") from error


def _blob(endpoint: Endpoint, answer: dict[str, Any]) -> bytes:
    try:
        return base64.b64decode(answer["result"].get("blob", ""), validate=True)
    except (KeyError, AttributeError, TypeError, ValueError):
        raise WrongAnswer(f"{endpoint.url}: what came is no backup") from None


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode("ascii")
