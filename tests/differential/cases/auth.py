"""Cases for users, roles and tokens."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jwt

from raftkv.schema.methods import BY_PATH
from tests.differential.calls import (
    ALL,
    b64,
    call,
    compare,
    delete,
    op_delete,
    op_put,
    op_range,
    op_txn,
    put,
    range_,
    txn,
)
from tests.differential.cases.watch import create, watching
from tests.differential.steps import FRESH, Call, Case, Drop, End, Open, Read, Step, Until
from tests.server.api.auth_matrix import BODIES

LINES = "4.11.management 4.11.tokens 4.11.permissions 4.11.root"
FLAGS = (("bcrypt_cost", "4"),)
DIFFERS = "raftkv follows later versions of etcd"
SECRET = b"a secret that both know, of many bytes, for it signs tokens here"


def as_user(step: Call, caller: str = "") -> Call:
    """Return the call with this user's token."""
    return step._replace(headers=(("Authorization", f"@{{{caller}}}"),)) if caller else step


def auth(path: str, caller: str = "", **fields: Any) -> Call:
    return as_user(call(f"auth/{path}", fields), caller)


def login(name: str, password: str) -> Call:
    return call("auth/authenticate", {"name": name, "password": password}, saves=((name, "token"),))


def allowed(key: str, range_end: str = "", kind: str = "READ") -> dict[str, str]:
    return {"permType": kind, "key": b64(key), "range_end": b64(range_end)}


MANAGEMENT = (
    auth("status"),
    auth("enable"),
    auth("authenticate", name="root", password="r"),
    auth("user/add"),
    auth("user/add", name="root", password="r"),
    auth("user/add", name="root", password="r"),
    auth("enable"),
    auth("user/grant", user="root", role="root"),
    auth("user/grant", user="root", role="root"),
    auth("user/grant", user="nobody", role="root"),
    auth("user/grant", user="root", role="none"),
    auth("user/get", name="root"),
    auth("user/get", name="nobody"),
    auth("role/add"),
    auth("role/add", name="r"),
    auth("role/add", name="r"),
    auth("role/get", role="r"),
    auth("role/get", role="none"),
    auth("role/grant", name="r"),
    auth("role/grant", name="none", perm=allowed("a")),
    auth("role/grant", name="r", perm=allowed("k", "m")),
    auth("role/grant", name="r", perm=allowed("a", kind="WRITE")),
    auth("role/grant", name="r", perm=allowed("a", kind="READWRITE")),
    auth("role/grant", name="r", perm=allowed("x", ALL)),
    auth("role/get", role="r"),
    auth("role/revoke", role="r", key=b64("k")),
    auth("role/revoke", role="r", key=b64("k"), range_end=b64("m")),
    auth("role/revoke", role="none", key=b64("k")),
    auth("role/get", role="r"),
    auth("role/list"),
    auth("user/add", name="ann", password="a"),
    auth("user/add", name="cert", options={"no_password": True}),
    auth("user/grant", user="ann", role="r"),
    auth("user/get", name="ann"),
    auth("user/revoke", name="ann", role="none"),
    auth("user/revoke", name="nobody", role="r"),
    auth("user/revoke", name="ann", role="r"),
    auth("user/grant", user="ann", role="r"),
    auth("role/delete", role="r"),
    auth("role/delete", role="r"),
    auth("user/get", name="ann"),
    auth("user/list"),
    auth("user/delete", name="nobody"),
    auth("user/changepw", name="nobody", password="x"),
    auth("status"),
    auth("enable"),
    auth("authenticate", name="root", password="wrong"),
    auth("authenticate", name="nobody", password="x"),
    auth("authenticate", name="cert", password=""),
    login("root", "r"),
    login("ann", "a"),
    auth("status", "root"),
    auth("user/delete", "root", name="root"),
    auth("role/delete", "root", role="root"),
    auth("user/revoke", "root", name="root", role="root"),
    auth("user/list"),
    auth("user/list", "ann"),
    auth("user/get", "ann", name="ann"),
    auth("user/get", "ann", name="root"),
    auth("role/list", "ann"),
    auth("user/add", "ann", name="more", password="x"),
    auth("enable", "root"),
    auth("user/changepw", "root", name="ann", password="b"),
    as_user(range_("a"), "ann"),
    login("ann", "b"),
    as_user(range_("a"), "ann"),
    auth("user/delete", "root", name="ann"),
    as_user(range_("a"), "ann"),
    auth("disable", "root"),
    auth("disable"),
    range_("a"),
)

RIGHTS = (
    auth("user/add", name="root", password="r"),
    auth("user/grant", user="root", role="root"),
    auth("user/add", name="ann", password="a"),
    auth("role/add", name="r"),
    auth("role/add", name="w"),
    auth("user/grant", user="ann", role="r"),
    auth("user/grant", user="ann", role="w"),
    auth("role/grant", name="r", perm=allowed("a", "c")),
    auth("role/grant", name="w", perm=allowed("c", "e", "READWRITE")),
    auth("role/grant", name="w", perm=allowed("p", kind="WRITE")),
    call("lease/grant", {"TTL": 100, "ID": 7}),
    put("secret", "1", lease=7),
    auth("enable"),
    login("root", "r"),
    login("ann", "a"),
    range_("a"),
    put("a"),
    *(
        as_user(step, "ann")
        for step in (
            range_("a"),
            range_("a", "b"),
            range_("a", "e"),
            range_("a", "f"),
            range_("0", "b"),
            range_("a", ALL),
            range_("p"),
            range_("c", "c"),
            put("a"),
            put("c", "1"),
            put("c", "2", prev_kv=True),
            put("p", "1"),
            put("p", "2", prev_kv=True),
            put("c", "1", lease=7),
            delete("c", "d"),
            delete("c", "f"),
            delete("p"),
            delete("p", prev_kv=True),
            txn(compare("a", version=0), then=(op_put("c"),)),
            txn(compare("x", version=0), then=(op_put("c"),)),
            txn(then=(op_put("c"),), other=(op_put("x"),)),
            txn(then=(op_range("x"),)),
            txn(then=(op_range("a"), op_range("d"))),
            txn(then=(op_delete("c", "e"),)),
            call("lease/revoke", {"ID": 7}),
            call("lease/timetolive", {"ID": 7, "keys": True}),
            call("maintenance/hash"),
            call("maintenance/defragment"),
            call("cluster/member/add", {"peerURLs": ["http://127.0.0.1:1"]}),
        )
    ),
    as_user(range_("secret"), "root"),
    as_user(range_("a", ALL), "root"),
    auth("role/get", "ann", role="r"),
    auth("role/get", "ann", role="root"),
    Open("w", as_user(watching(create("a", "c")), "ann"), 1),
    Drop("w"),
    Open("w", as_user(watching(create("a", "f")), "ann"), 1),
    Drop("w"),
    Open("w", watching(create("a", "c")), 1),
    Drop("w"),
    Call("/v3/kv/range", '{"key":"YQ=="}', headers=(("Authorization", "junk"),)),
    Call("/v3/kv/range", '{"key":"YQ=="}', headers=(("Grpc-Metadata-token", "@{ann}"),)),
    auth("role/revoke", "root", role="r", key=b64("a"), range_end=b64("c")),
    as_user(range_("a"), "ann"),
    as_user(range_("c"), "ann"),
)

EDGES = (
    *RIGHTS[: RIGHTS.index(login("ann", "a")) + 1],
    *(
        as_user(step, "ann")
        for step in (
            range_("a", "e\0"),
            range_("b", "d"),
            range_("x", count_only=True),
            range_("x", serializable=True),
            range_("x", revision=9999),
            put("x", lease=9999),
            put("p", ignore_value=True),
            txn(compare("a", range_end="d", version=0), then=(op_range("a"),)),
            txn(compare("a", range_end="f", version=0), then=(op_range("a"),)),
            txn(then=(op_txn(then=(op_range("a"),)),)),
            txn(then=(op_delete("p", prev_kv=True),)),
            txn(),
        )
    ),
)
"""Requests at the boundaries of a user's permissions."""

HOLES = tuple(
    as_user(step, "ann")
    for step in (
        txn(then=(op_txn(then=(op_range("secret"),)),)),
        txn(then=(op_txn(compare("secret", version=1)),)),
        txn(then=(op_txn(other=(op_txn(then=(op_delete("secret"),)),)),)),
        txn(then=(op_put("c", "1", lease=7),)),
        txn(then=(op_put("p", "1", prev_kv=True),)),
        txn(then=(op_txn(then=(op_put("secret", "2"),)),)),
    )
)
"""Requests that etcd 3.5.1 authorizes when sent directly, but allows to anyone inside a txn."""

DENIED = tuple((len(EDGES) + place, "permission denied") for place in range(len(HOLES)))

MEANWHILE = (
    auth("user/add", name="root", password="r"),
    auth("user/grant", user="root", role="root"),
    auth("user/add", name="ann", password="a"),
    auth("role/add", name="r"),
    auth("user/grant", user="ann", role="r"),
    auth("role/grant", name="r", perm=allowed("a", "z", "READWRITE")),
    call("lease/grant", {"TTL": 100, "ID": 7}),
    call("lease/grant", {"TTL": 100, "ID": 8}),
    auth("enable"),
    login("root", "r"),
    login("ann", "a"),
    as_user(call("lock/lock", {"name": b64("l"), "lease": 7}), "ann"),
    Open("lock", as_user(call("lock/lock", {"name": b64("l"), "lease": 8}), "ann")),
    Until(as_user(range_("l/8"), "root"), '"count":"1"'),
    auth("user/add", "root", name="more", password="x"),
    as_user(call("lock/unlock", {"key": b64("l/7")}), "ann"),
    End("lock"),
    Open("watch", as_user(watching(create("a", "c")), "ann"), 1),
    auth("user/delete", "root", name="ann"),
    as_user(put("a", "1"), "root"),
    Read("watch"),
    Drop("watch"),
)

OURS = {
    str(Read("watch")): "permission denied",
    str(as_user(call("lease/timetolive", {"ID": 7, "keys": True}), "ann")): "403",
    str(as_user(call("maintenance/hash"), "ann")): "403",
    str(as_user(call("maintenance/defragment"), "ann")): "403",
    str(Open("w", as_user(watching(create("a", "f")), "ann"), 1)): '"watch_id":"-1"',
    str(Open("w", watching(create("a", "c")), 1)): '"watch_id":"-1"',
}
"""Requests that later versions of etcd refuse, but that 3.5.1 allows or gives no error code.

Also an open watch, which etcd continues after its user is deleted.
"""


def signed(step: Call, **claims: Any) -> Call:
    """Return the call with a JWT that has these claims."""
    token = jwt.encode({"username": "ann", "exp": 1 << 32, **claims}, jwt.Key.load(SECRET, "HS256"))
    return step._replace(headers=(("Authorization", token),))


REVISION = 7
"""The auth store's revision after the steps of ``SIGNED`` up to "enable"."""

# Claims that are missing or of the wrong type are not tested, because they crash etcd 3.5.1.
SIGNED = (
    auth("user/add", name="root", password="r"),
    auth("user/grant", user="root", role="root"),
    auth("user/add", name="ann", password="a"),
    auth("role/add", name="r"),
    auth("user/grant", user="ann", role="r"),
    auth("role/grant", name="r", perm=allowed("a", "c", "READWRITE")),
    auth("enable"),
    login("root", "r"),
    login("ann", "a"),
    auth("status", "root"),
    as_user(range_("a"), "ann"),
    as_user(put("a", "1"), "ann"),
    as_user(put("x", "1"), "ann"),
    signed(range_("a"), revision=REVISION),
    signed(range_("a"), revision=REVISION, exp=1),
    signed(range_("a"), revision=REVISION, nbf=1 << 32),
    signed(range_("a"), revision=REVISION, username="nobody"),
    signed(range_("a"), revision=REVISION, username=""),
    signed(range_("x"), revision=REVISION, username="root"),
    Call("/v3/kv/range", '{"key":"YQ=="}', headers=(("Authorization", "junk"),)),
    auth("user/add", "root", name="more", password="x"),
)

SINCE = (
    as_user(range_("a"), "ann"),
    as_user(put("a", "2"), "ann"),
    auth("user/list", "root"),
    signed(put("a", "2"), revision=REVISION),
    login("ann", "a"),
    as_user(range_("a"), "ann"),
)
OLD = tuple((len(SIGNED) + place, "revision of auth store is old") for place in range(4))
"""Errors for a token older than a change of users. etcd 3.5.1 words them differently, and exempts root."""


NOBODY, JUNK = "", "junk"
REFUSALS: dict[str, str] = {
    NOBODY: "etcdserver: user name is empty",
    JUNK: "etcdserver: invalid auth token",
    "ann": "etcdserver: permission denied",
}
"""The error that raftkv and later versions of etcd return to each unauthorized caller."""

NOT_ASKED = (
    *("auth/", "watch", "election/observe", "maintenance/snapshot", "kv/lease/"),  # covered by other cases
    "maintenance/hashkv",  # missing in 3.5.1
    "cluster/member/promote",  # 3.5.1 may never answer
)

NOT_FOR_ROOT = (
    "cluster/member/update",  # the two systems refuse it for different reasons
    *("kv/compaction", "lease/leases"),  # etcd's state differs, because it allowed earlier calls
    "maintenance/defragment",
)

CLOSED: dict[str, tuple[str, ...]] = {
    NOBODY: (
        *("kv/compaction", "lease/grant", "lease/keepalive", "lease/timetolive", "lease/leases"),
        *("cluster/member/add", "cluster/member/list", "maintenance/alarm", "maintenance/status"),
        *("maintenance/defragment", "maintenance/hash", "maintenance/transfer-leadership"),
        "maintenance/downgrade",
    ),
    JUNK: (
        *("lease/keepalive", "lease/timetolive", "lease/leases", "cluster/member/add"),
        *("cluster/member/list", "maintenance/status", "maintenance/defragment", "maintenance/hash"),
        *("maintenance/transfer-leadership", "maintenance/downgrade"),
    ),
    "ann": (
        *("kv/compaction", "lease/leases", "cluster/member/add", "maintenance/defragment"),
        *("maintenance/hash", "maintenance/transfer-leadership", "maintenance/downgrade"),
        "lease/keepalive",
    ),
    "root": (),
}
"""Caller -> the calls that raftkv refuses, but that etcd 3.5.1 allows or gives no error code."""


def calls_of(caller: str) -> Iterator[tuple[str, Call]]:
    """Yield the path and the request of each API call, made by this caller."""
    for number, path in enumerate(BY_PATH):
        short = path.removeprefix("/v3/")
        if short.startswith(NOT_ASKED) or (caller == "root" and short in NOT_FOR_ROOT):
            continue
        lease = {"ID": 1000 * (1 + len(caller)) + number} if short == "lease/grant" else {}
        step = call(short, BODIES.get(path, {}) | lease)
        junk = step._replace(headers=(("Authorization", JUNK),))
        yield short, junk if caller == JUNK else as_user(step, caller)


def every_call() -> Case:
    """Return a case in which every caller makes every call."""
    steps = list(RIGHTS[: RIGHTS.index(login("ann", "a")) + 1])
    ours = []
    for caller, closed in CLOSED.items():
        for path, step in calls_of(caller):
            if path in closed:
                ours.append((len(steps), REFUSALS[caller]))
            steps.append(step)
    return Case(LINES, tuple(steps), FRESH, FLAGS, DIFFERS, tuple(ours))


def _plain(steps: tuple[Step, ...]) -> Case:
    ours = tuple((number, OURS[str(step)]) for number, step in enumerate(steps) if str(step) in OURS)
    return Case(LINES, steps, FRESH, FLAGS, DIFFERS, ours)


def cases(directory: Path) -> dict[str, Case]:
    """Return all cases by name. The JWT secret is written to ``directory``."""
    secret = directory / "secret"
    secret.write_bytes(SECRET)
    jwt_flags = (*FLAGS, ("auth_token", f"jwt,sign-method=HS256,priv-key={secret},ttl=10m"))
    return {
        "management": _plain(MANAGEMENT),
        "rights": _plain(RIGHTS),
        "edges of rights": Case(LINES, (*EDGES, *HOLES), FRESH, FLAGS, DIFFERS, DENIED),
        "changes meanwhile": _plain(MEANWHILE),
        "signed tokens": Case(LINES, (*SIGNED, *SINCE), FRESH, jwt_flags, DIFFERS, OLD),
        "every call": every_call(),
    }
