"""Bidirectional streams over a WebSocket, with one message per request and per response."""

import json
from typing import Any

import aiohttp
import pytest

from tests.differential import normalise
from tests.differential.calls import compact, delete, put
from tests.differential.cases.lease import grant, revoke
from tests.differential.cases.watch import PROGRESS, cancel, create
from tests.differential.report import TALLY
from tests.differential.steps import Call
from tests.differential.systems import SECONDS, Pair, Run

pytestmark = pytest.mark.e2e

LINES = "2.4.websocket"
type Script = list[dict[str, Any] | Call | int]
"""A dict is a message to send, a Call is a separate request, and an int counts messages to receive."""

WATCH: Script = [
    create("a"),
    1,
    put("a", "1"),
    1,
    create("b", prev_kv=True),
    1,
    put("b", "2"),
    delete("b"),
    2,
    PROGRESS,
    1,
    cancel(0),
    1,
    put("a", "3"),
    create("a", start_revision="@{r+1}", watch_id=7),
    2,
    compact("@{r+4}"),
    create("a", start_revision="@{r+2}"),
    2,
    create("b", "a"),
    1,
]
KEEP_ALIVE: Script = [grant(7), {"ID": 7}, 1, {"ID": 9}, {"ID": "7"}, 2, revoke(7), {"ID": 7}, 1]


async def run_script(run: Run, url: str, script: Script) -> list[str]:
    """Run a script over a WebSocket and return the messages received."""
    seen: list[str] = []
    async with aiohttp.ClientSession() as session, session.ws_connect(url) as socket:
        for step in script:
            if isinstance(step, dict):
                await socket.send_str(run.filled(Call("", json.dumps(step))).body)  # type: ignore[arg-type]
            elif isinstance(step, Call):
                run.take(step)
            else:
                seen += [await socket.receive_str(timeout=SECONDS) for _ in range(step)]
    return [normalise.body(text, run.base, {}) for text in seen]


@pytest.mark.parametrize(
    ("path", "script"),
    [("/v3/watch", WATCH), ("/v3/lease/keepalive", KEEP_ALIVE)],
    ids=["watch", "keepalive"],
)
async def test_websocket_stream_matches_etcd(shared: Pair, path: str, script: Script) -> None:
    """Observing an election is not tested, because etcd waits forever for the end of that request."""
    TALLY.cases += 1
    etcd, raftkv = [
        await run_script(Run(one, fresh=False), one.place.client_url + path, script) for one in shared
    ]
    assert raftkv == etcd
    TALLY.same += 1
