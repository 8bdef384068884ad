"""Telling a member started with ``--chaos`` which faults to have: the asking side of ``raftkv.lab.faults``.

``GET /raftkv/v1/chaos`` (``look``) and each ``POST`` (``order``) answer with the same document::

    {"member": "n1",
     "disk": {"log": {"slow_fsync_ms": 50.0, "fail_fsyncs": 0, "full": false, "seconds_left": 9.5,
                      "effects": {"fsyncs_delayed": 3, "delayed_ms": 150.0, "fsyncs_failed": 0,
                                  "refused": 0}},
              "snapshots": {...}},
     "links": [{"from": "n1", "to": "n2", "cut": true, "delay_ms": 0.0, "jitter_ms": 0.0, "drop": 0.0,
                "duplicate": 0.0, "seconds_left": null,
                "effects": {"dropped": 7, "held": 0, "delayed": 0, "duplicated": 0, "requests_failed": 1}}],
     "clock": {"jump_ms": 0.0, "drift_ppm": 0.0, "seconds_left": null, "offset_ms": 0.0,
               "effects": {"reads": 0, "largest_offset_ms": 0.0}}}

Zeros are no fault. ``seconds_left`` is null while there is none, or none that ends by itself. Effects are
counted since the member started, with two exceptions: ``held`` is what waits now on a delayed link, and
``largest_offset_ms`` the largest that a read saw. ``links`` has those that were ever told a fault, each as
seen from this end. ``refused`` counts writes and reservations that did not fit.

``POST /raftkv/v1/chaos/snapshot`` (``snapshot``) takes a snapshot, gives up the log before it and answers
with ``{"index": 120, "term": 3, "bytes": 4096}``.
"""

from typing import Any, Final

import aiohttp

from raftkv._moved import renamed
from raftkv.lab.cluster.errors import LocalError
from raftkv.lab.cluster.faults import PATH
from raftkv.lab.faults.spec import FaultSpec, encode

SNAPSHOT_PATH: Final = f"{PATH}/snapshot"
SECONDS: Final = 5.0
SNAPSHOT_SECONDS: Final = 60.0


class FaultRefused(LocalError):
    """A member rejected a request. ``status`` is 400 (bad value), 401 (bad token) or 404 (no ``--chaos``)."""

    def __init__(self, url: str, status: int, reason: str) -> None:
        super().__init__(f"{url}: {status}: {reason}")
        self.status = status


class FaultClient:
    """Asynchronous client for the fault endpoint of one member. ``url`` is its client URL, not a proxy's.

    Every method raises ``FaultRefused`` if the member rejects the request. It raises ``aiohttp.ClientError``
    or ``TimeoutError`` if the member does not respond, and the outcome is then unknown.
    """

    def __init__(self, session: aiohttp.ClientSession, url: str, token: str) -> None:
        self._session = session
        self._url = url
        self._headers = {"Authorization": f"Bearer {token}"}

    async def look(self) -> dict[str, Any]:
        """Return the active faults and their effects so far."""
        return await self._call("GET", PATH, b"", SECONDS)

    async def order(self, orders: FaultSpec) -> dict[str, Any]:
        """Apply a fault specification atomically, and return the resulting state as ``look`` does."""
        return await self._call("POST", PATH, encode(orders), SECONDS)

    async def heal(self) -> dict[str, Any]:
        """Clear all faults, and return the resulting state as ``look`` does."""
        return await self.order(FaultSpec(heal=True))

    async def snapshot(self) -> dict[str, Any]:
        """Make the member take a snapshot, and return its index, term and size in bytes."""
        return await self._call("POST", SNAPSHOT_PATH, b"", SNAPSHOT_SECONDS)

    async def _call(self, method: str, path: str, body: bytes, seconds: float) -> dict[str, Any]:
        async with self._session.request(
            method,
            self._url + path,
            data=body or None,
            headers=self._headers,
            timeout=aiohttp.ClientTimeout(seconds),
            allow_redirects=False,
        ) as reply:
            try:
                answer = await reply.json(content_type=None)
            except ValueError:
                answer = {"error": await reply.text()}
            if reply.status != 200 or not isinstance(answer, dict):
                reason = answer.get("error", "") if isinstance(answer, dict) else "not an object"
                raise FaultRefused(self._url, reply.status, str(reason).strip())
            return answer


__getattr__ = renamed(__name__)
