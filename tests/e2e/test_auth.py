"""Users are replicated and survive restarts and snapshots, and etcdctl can log in."""

import json
import subprocess
import urllib.request
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cli.command import SECONDS
from tests.e2e.members import ETCD, RAFTKV, Place, post, running, text, wait_healthy

pytestmark = pytest.mark.e2e

ETCDCTL = str(Path(ETCD[0]).with_name("etcdctl"))
FLAGS = {"bcrypt_cost": "4", "snapshot_count": "20"}


def etcdctl(place: Place, *words: str, user: str = "") -> str:
    """Run etcdctl against one member; return what it prints, or the last line of its error."""
    login = ("--user", user) if user else ()
    command = [ETCDCTL, "--endpoints", place.client_url, *login, *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=SECONDS)
    return done.stdout if done.returncode == 0 else done.stderr.splitlines()[-1]


def put_as(token: str, place: Place, number: int) -> None:
    """Write the key b with a token that another member issued."""
    body = {"key": text(b"b"), "value": text(b"%d" % number)}
    request = urllib.request.Request(
        f"{place.client_url}/v3/kv/put", json.dumps(body).encode(), {"Authorization": token}
    )
    with urllib.request.urlopen(request, timeout=SECONDS) as reply:
        assert reply.status == 200


def test_users_reach_all_members_and_survive_restarts_and_snapshots(tmp_path: Path) -> None:
    places = [Place.free(tmp_path, f"n{number}") for number in (1, 2, 3)]
    one, two, three = places
    with ExitStack() as stack:
        for place in (one, two):
            stack.enter_context(running(RAFTKV, place, places, **FLAGS))
        wait_healthy(one, two)
        for words in (
            ("user", "add", "root:r"),
            ("user", "grant-role", "root", "root"),
            ("role", "add", "reader"),
            ("role", "grant-permission", "reader", "read", "a", "c"),
            ("user", "add", "ann:a"),
            ("user", "grant-role", "ann", "reader"),
            ("put", "a", "1"),
            ("auth", "enable"),
        ):
            assert "Error" not in etcdctl(one, *words)
        assert "user name is empty" in etcdctl(two, "get", "a")
        assert etcdctl(two, "get", "a", user="ann:a") == "a\n1\n"
        assert "permission denied" in etcdctl(two, "put", "a", "2", user="ann:a")
        assert "invalid user ID or password" in etcdctl(two, "get", "a", user="ann:b")
        token = post(one, "/v3/auth/authenticate", {"name": "root", "password": "r"}).body["token"]
        for number in range(30):  # enough that the third member needs a snapshot
            put_as(token, two, number)
        with running(RAFTKV, three, places, **FLAGS):
            wait_healthy(three)
            assert "user name is empty" in etcdctl(three, "get", "a")
            assert etcdctl(three, "get", "a", user="ann:a") == "a\n1\n"
        with running(RAFTKV, three, places, **FLAGS):
            wait_healthy(three)
            assert post(three, "/v3/kv/range", {"key": "YQ=="}).status == 400
            assert etcdctl(three, "get", "b", user="root:r") == "b\n29\n"
