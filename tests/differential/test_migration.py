"""Data goes from a real etcd to raftkv and back through backups, and clients see no change."""

import json
import subprocess
import urllib.request
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from tests.cli.command import SECONDS, environment
from tests.differential.reference import ETCD
from tests.e2e.members import RAFTKV, Place, running, text, wait_healthy

pytestmark = pytest.mark.e2e

ETCDCTL, ETCDUTL = ([str(Path(ETCD[0]).with_name(name))] for name in ("etcdctl", "etcdutl"))
COMMAND = list(RAFTKV[:-1])
EVERYTHING = {"key": text(b"\0"), "range_end": text(b"\0")}
LEASES = (7, 2**62)
COMPACTED = 8


class Api:
    """A client of one member's JSON API."""

    def __init__(self, place):
        self.url = place.client_url
        self._headers = {}

    def _open(self, path, body):
        request = urllib.request.Request(f"{self.url}/v3/{path}", json.dumps(body).encode(), self._headers)
        return urllib.request.urlopen(request, timeout=SECONDS)

    def __call__(self, path, **body):
        """Return the response without its header, or the message of an error."""
        try:
            with self._open(path, body) as reply:
                response = json.load(reply)
        except urllib.error.HTTPError as error:
            with error:
                return json.load(error)["message"]
        self.revision = int(response.pop("header", {}).get("revision", 0))
        return response

    def do(self, path, **body):
        response = self(path, **body)
        assert isinstance(response, dict), response
        return response

    def log_in(self, name, password):
        self._headers = {}
        self._headers = {"Authorization": self.do("auth/authenticate", name=name, password=password)["token"]}

    def events(self, first, last):
        """Return the events of these revisions."""
        events = []
        with self._open("watch", {"create_request": {**EVERYTHING, "start_revision": first}}) as stream:
            while not events or int(events[-1]["kv"]["mod_revision"]) < last:
                events += json.loads(stream.readline())["result"].get("events", [])
        return events


def run(*command):
    done = subprocess.run(
        command, env=environment(), capture_output=True, text=True, timeout=SECONDS, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextmanager
def serving(program, place):
    with running(program, place, [place], bcrypt_cost="4"):
        wait_healthy(place)
        yield Api(place)


def restore(tool, backup, directory, name, *flags):
    place = Place.free(directory, name)
    cluster = (
        f"--initial-cluster={name}={place.peer_url}",
        f"--initial-advertise-peer-urls={place.peer_url}",
    )
    run(
        *tool, "snapshot", "restore", backup, f"--name={name}", f"--data-dir={place.folder}", *cluster, *flags
    )
    return place


def fill(api):
    """Write enough for trees of three levels, with history on both sides of a compaction."""
    random = Random(1)

    def put_many(prefix):
        numbers = random.sample(range(150), 120)
        puts = [{"key": text(b"%s%d" % (prefix, n)), "value": text(random.randbytes(1500))} for n in numbers]
        api.do("kv/txn", success=[{"request_put": put} for put in puts])

    for lease in LEASES:
        api.do("lease/grant", ID=lease, TTL=3600 + lease % 1000)
    for prefix in (b"a", b"b", b"a", b"c"):
        put_many(prefix)
    api.do("kv/deleterange", key=text(b"a1"), range_end=text(b"a2"))
    api.do("kv/put", key=text(b"\xff\0large"), value=text(random.randbytes(100_000)), lease=LEASES[0])
    api.do("kv/put", key=text(b"empty"), lease=LEASES[1])
    assert api.revision == COMPACTED
    put_many(b"b")
    api.do("kv/deleterange", key=text(b"c1"), range_end=text(b"c3"))
    put_many(b"c")
    api.do("kv/compaction", revision=COMPACTED, physical=True)
    api.do("auth/role/add", name="reader")
    api.do("auth/role/grant", name="reader", perm={"key": text(b"b"), "range_end": text(b"c")})
    api.do("auth/role/grant", name="reader", perm={"permType": "READWRITE", "key": text(b"own")})
    api.do("auth/user/add", name="certificate", options={"no_password": True})
    for name, role in (("root", "root"), ("änn", "reader")):
        api.do("auth/user/add", name=name, password=f"{name}-password")
        api.do("auth/user/grant", user=name, role=role)
    api.do("auth/enable")


def observe(api):
    """Return everything that a client can learn about the data."""
    api.log_in("änn", "änn-password")
    seen = {"permissions": [api("kv/range", key=text(key), count_only=True) for key in (b"a5", b"b5")]}
    seen["refused"] = [api("auth/authenticate", name=name, password="x") for name in ("root", "certificate")]
    api.log_in("root", "root-password")
    seen["keys"], seen["revision"] = api.do("kv/range", **EVERYTHING), api.revision
    seen["history"] = [api("kv/range", **EVERYTHING, revision=n) for n in range(1, seen["revision"] + 2)]
    seen["events"] = api.events(COMPACTED, seen["revision"])
    seen["lease ids"] = sorted(lease["ID"] for lease in api.do("lease/leases")["leases"])
    seen["leases"] = [api.do("lease/timetolive", ID=lease, keys=True) | {"TTL": None} for lease in LEASES]
    seen["auth"] = api.do("auth/status")
    seen["users"] = {name: api.do("auth/user/get", name=name) for name in api.do("auth/user/list")["users"]}
    seen["roles"] = {name: api.do("auth/role/get", role=name) for name in api.do("auth/role/list")["roles"]}
    return seen


def save(tool, api, path, *flags):
    run(*tool, "snapshot", "save", path, f"--endpoints={api.url}", "--user=root:root-password", *flags)
    return path


def status(tool, path):
    return json.loads(run(*tool, "snapshot", "status", path, "--write-out=json"))


def test_data_goes_from_etcd_to_raftkv_and_back_unchanged(tmp_path):
    with serving(ETCD, Place.free(tmp_path, "first")) as api:
        fill(api)
        original = observe(api)
        from_etcd = save(ETCDCTL, api, tmp_path / "from-etcd.db")
    summary = status(COMMAND, from_etcd)
    assert (summary["revision"], summary["totalKey"]) == (original["revision"], len(original["keys"]["kvs"]))

    with serving(RAFTKV, restore(COMMAND, from_etcd, tmp_path, "second")) as api:
        assert observe(api) == original
        over_grpc = save(ETCDCTL, api, tmp_path / "grpc.db")
        over_json = save(COMMAND, api, tmp_path / "json.db", "--format=etcd")
        api.do("auth/user/changepw", name="änn", password="änn-password")  # now raftkv's own hash
    offline = tmp_path / "offline.db"
    run(*COMMAND, "snapshot", "save", offline, f"--data-dir={tmp_path / 'second'}", "--format=etcd")
    assert over_grpc.read_bytes() == over_json.read_bytes()
    assert status(ETCDUTL, over_grpc)["revision"] == original["revision"]

    with serving(ETCD, restore(ETCDUTL, over_grpc, tmp_path, "third")) as api:
        assert observe(api) == original
    with serving(ETCD, restore(ETCDUTL, offline, tmp_path, "fourth")) as api:
        assert observe(api) | {"auth": None} == original | {"auth": None}
        # etcd can go on changing the trees: this empties nearly all their pages.
        api.do("kv/deleterange", key=text(b"a"), range_end=text(b"d"))
        api.do("kv/compaction", revision=api.revision, physical=True)
        api.do("lease/revoke", ID=LEASES[0])
        assert api.do("kv/range", **EVERYTHING, count_only=True) == {"count": "1"}
        assert api.revision == original["revision"] + 2


def test_the_database_of_a_stopped_etcd_can_be_restored(tmp_path):
    old = Place.free(tmp_path, "old")
    with serving(ETCD, old) as api:
        api.do("kv/put", key=text(b"a"), value=text(b"1"))
        keys = api.do("kv/range", **EVERYTHING)
    database = old.folder / "member/snap/db"
    with pytest.raises(AssertionError, match=r"etcd's data directory.*--skip-hash-check"):
        restore(COMMAND, database, tmp_path, "new")
    with serving(RAFTKV, restore(COMMAND, database, tmp_path, "new", "--skip-hash-check")) as api:
        assert api.do("kv/range", **EVERYTHING) == keys
