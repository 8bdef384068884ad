"""The etcd that raftkv is compared with, and the known differences between releases of etcd 3.5.

The reference is the program named in ``RAFTKV_TEST_ETCD``, or else the packaged 3.5.1. ``etcdctl`` and
``etcdutl`` must be in the same directory. The cases mark where raftkv differs from 3.5.1. Against a later
release, ``FIXED`` removes the marks of what that release has fixed, so those responses must be equal.
"""

import os
import re
import subprocess
import tempfile
from functools import cache
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

from tests.differential.steps import Case
from tests.e2e import members

PACKAGED = members.ETCD
ETCD = (os.environ["RAFTKV_TEST_ETCD"],) if os.environ.get("RAFTKV_TEST_ETCD") else PACKAGED


class Fix(NamedTuple):
    """A behaviour that raftkv shares with etcd from release 3.5.``patch`` on.

    It covers the marks in the cases of ``line`` whose step and expected text match ``pattern``.
    """

    patch: int
    what: str
    line: str
    pattern: str = ""


AUTH = "4.11.permissions"

FIXED = (
    Fix(2, "an outdated token has its own error", AUTH, r"/v3/kv/.*auth store is old"),
    Fix(6, "a refused watch has the id -1, and names a missing token", AUTH, r"/v3/watch"),
    Fix(9, "listing a lease's keys needs permission", AUTH, r"/v3/lease/timetolive.* 403$"),
    Fix(10, "HashKV has a JSON route", "1.hashkv-path"),
    Fix(11, "/livez and /readyz exist", "2.6.livez"),
    Fix(16, "a deletion at the compact revision is kept", "4.6.prev-kv"),
    Fix(24, "a watch from a negative revision is refused", "2.7.watch-negative"),
    Fix(28, "nested txns, and leases and prev_kv in a txn, need permission", AUTH, r"/v3/kv/txn"),
    Fix(
        28,
        "compaction, leases, the member list and maintenance need a token",
        AUTH,
        r"/v3/(kv/compaction|lease/(?!keepalive.*junk)|cluster/member/list"
        r"|maintenance/(alarm|status|transfer-leadership|downgrade)).* etcdserver: ",
    ),
)

STATUS_NEEDS_ROOT = range(28, 32)
"""The releases in which only root may call Status. In the others, and in raftkv, every user may."""

PROGRESS_OVERTAKES_SINCE = 8
"""From this release on, etcd may answer a progress request before an earlier request on the same stream."""

LOSES_RECREATED_KEYS_SINCE = 16
"""From this release on, a compaction at the revision of a txn that deleted a key and put it again loses the
key, and etcd exits at the next read of it (etcd issue 22376)."""


@cache
def version() -> str:
    """Return the reference's version."""
    output = subprocess.run([*ETCD, "--version"], capture_output=True, text=True, check=True).stdout
    found = output.partition("\n")[0].rpartition(" ")[2]
    assert re.fullmatch(r"3\.5\.\d+", found), f"RAFTKV_TEST_ETCD must name an etcd 3.5, not {found}"
    return found


def patch() -> int:
    return int(version().rpartition(".")[2])


def marks(case: Case) -> dict[int, str]:
    """Return the steps at which raftkv differs from the reference, each with a part of raftkv's response."""
    fixes = [fix for fix in FIXED if fix.line in case.lines.split() and fix.patch <= patch()]
    found = {
        number: text
        for number, text in case.ours
        if not any(re.search(fix.pattern, f"{case.steps[number]} {text}") for fix in fixes)
    }
    for number, step in enumerate(case.steps):
        if re.search(r"/v3/maintenance/status.*@\{ann\}", str(step)) and patch() in STATUS_NEEDS_ROOT:
            found[number] = '200 {"header":'
    return found


def with_current_grpc(code: str, text: str) -> tuple[str, str]:
    """Convert the two errors that grpc-go has changed between etcd 3.5.1 and 3.5.30."""
    code = "UNIMPLEMENTED" if text.startswith("malformed method name") else code
    return code, text.replace("the received message ", "the received message: ")


def is_unordered(lines: list[str]) -> bool:
    """Return whether the reference may send these lines of a watch stream in any order."""
    return any(line.endswith('"watch_id":"-1"}}\n') for line in lines) and patch() >= PROGRESS_OVERTAKES_SINCE


# ---------------------------------------------------------------- builds with another JSON gateway
#
# Every release of etcd 3.5 uses grpc-gateway 1.16, and raftkv follows that. Debian builds etcd with version
# 2, which parses and prints JSON differently. The responses of such a build are converted, and the cases
# about the gateway itself run against the packaged etcd.

GATEWAY_LINES = (
    *("1.checkpoint", "1.leases-path", "1.revoke-path", "1.timetolive-path", "3.bad-urls"),
    *("2.1.headers", "2.1.uint32", "2.2.", "2.3.stream-json", "2.4.request"),
    *("2.6.beta", "2.6.method", "2.6.slash", "2.6.unknown"),
)
GATEWAY_HEADERS = ("content-length", "content-type", "transfer-encoding", "www-authenticate")

_STRING = r'"(?:[^"\\]|\\.)*"'
_HTTP_CODES = {3: 400, 4: 504, 5: 404, 7: 403, 8: 429, 9: 400, 11: 400, 14: 503, 16: 401}


@cache
def has_other_gateway() -> bool:
    """Return whether the reference has version 2 of the gateway, whose errors lack the field ``error``."""
    if ETCD == PACKAGED:
        return False
    with tempfile.TemporaryDirectory() as directory:
        place = members.Place.free(Path(directory))
        with members.running(ETCD, place, [place]):
            members.wait_healthy(place)
            return "error" not in members.post(place, "/v3/kv/range", {}).body


def etcd_for(case: Case) -> tuple[str, ...]:
    """Return the etcd that a case is compared with."""
    sends_null = any(getattr(step, "body", "") == "null" for step in case.steps)
    tests_gateway = sends_null or any(line.startswith(GATEWAY_LINES) for line in case.lines.split())
    return PACKAGED if tests_gateway and has_other_gateway() else ETCD


def ignored_headers() -> tuple[str, ...]:
    """Return the names of the headers that cannot be compared with the reference."""
    return GATEWAY_HEADERS if has_other_gateway() else ()


def as_released(body: str) -> str:
    """Convert a response of the reference's gateway to the form that etcd's releases use."""
    if not body.startswith("{") or not has_other_gateway():
        return body
    body = re.sub(rf"({_STRING})|, ", lambda found: found[1] or ",", body)
    body = re.sub(rf'^\{{("code":\d+,"message":({_STRING}))\}}$', r'{"error":\2,\1}', body)
    return re.sub(rf'\{{"error":\{{"code":(\d+),("message":{_STRING})\}}\}}\n', _stream_error, body)


def _stream_error(found: re.Match[str]) -> str:
    status = HTTPStatus(_HTTP_CODES.get(int(found[1]), 500))
    fields = f'"grpc_code":{found[1]},"http_code":{status.value},{found[2]},"http_status":"{status.phrase}"'
    return f'{{"error":{{{fields}}}}}'
