"""A real kube-apiserver, started by ``raftkv kube up``, on three members. See docs/replace-etcd.md.

The tests share one API server. Its watch cache is off for secrets, so their lists and watches reach raftkv as
they are; those of config maps go through the cache.
"""

import base64
import http.client
import json
import shlex
import shutil
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http import HTTPStatus
from itertools import count, islice
from pathlib import Path
from urllib.parse import urlencode

import pytest
from prometheus_client.parser import text_string_to_metric_families

from raftkv.lab.cluster import LocalCluster, free_ports
from raftkv.lab.cluster.processes import wait_until
from tests.cli.command import Here, ports_text
from tests.programs import require

pytestmark = pytest.mark.e2e

SECONDS = 90
FLAGS = ("--watch-cache-sizes=secrets#0", "--feature-gates=WatchList=true", "--event-ttl=2s")
COMPACTING = (*FLAGS, "--etcd-compaction-interval=1s")
BOTH_PATHS = pytest.mark.parametrize("resource", ["configmaps", "secrets"])

_numbers = count()


class Kube:
    """The cluster under test, and a client that knows only the kubeconfig."""

    def __init__(self, directory):
        self.command = Here(directory)
        self.flags = None
        self._assets = str(Path(require("kubernetes-server")).parent)
        self._port, *self._member_ports = free_ports(7)

    def run(self, *words):
        done = self.command(*words, KUBEBUILDER_ASSETS=self._assets)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def up(self, flags):
        """Make sure that the API server runs with these flags."""
        if self.flags not in (None, flags):
            self.down()
        ports = ("--ports", ports_text(self._member_ports), "--secure-port", str(self._port))
        (_, assignment) = shlex.split(self.run("kube", "up", *ports, "--", *flags))
        self.flags, self.kubeconfig = flags, Path(assignment.removeprefix("KUBECONFIG="))
        config = json.loads(self.kubeconfig.read_text(encoding="utf-8"))
        authority = base64.b64decode(config["clusters"][0]["cluster"]["certificate-authority-data"])
        self._tls = ssl.create_default_context(cadata=authority.decode())
        self._token = config["users"][0]["user"]["token"]
        self.store = LocalCluster.open(self.command.root)

    def down(self):
        self.run("kube", "down")
        self.flags = None

    @contextmanager
    def open(self, method, path, body=None, token=None, **query):
        token = self._token if token is None else token
        headers = {"Content-Type": "application/json"} | (
            {"Authorization": f"Bearer {token}"} if token else {}
        )
        connection = http.client.HTTPSConnection("127.0.0.1", self._port, timeout=SECONDS, context=self._tls)
        with closing(connection):
            connection.request(method, f"{path}?{urlencode(query)}", body and json.dumps(body), headers)
            with connection.getresponse() as response:
                yield response

    def send(self, method, path, body=None, **query):
        """Return a request's status and its parsed response."""
        with self.open(method, path, body, **query) as response:
            return response.status, json.load(response)

    def call(self, method, path, body=None, **query):
        status, reply = self.send(method, path, body, **query)
        assert status in (HTTPStatus.OK, HTTPStatus.CREATED), reply
        return reply

    def create(self, path, name, **fields):
        return self.call("POST", path, {"metadata": {"name": name}, **fields})

    @contextmanager
    def watch(self, path, **query):
        """Yield an iterator over a watch's events."""
        with self.open("GET", path, watch="true", timeoutSeconds=SECONDS, **query) as response:
            assert response.status == HTTPStatus.OK, response.read()
            yield map(json.loads, response)

    def namespace(self):
        """Create a namespace and return the path of its resources."""
        name = f"test-{next(_numbers)}"
        self.create("/api/v1/namespaces", name)
        return f"/api/v1/namespaces/{name}"

    def counter(self, name, **labels):
        """Return the sum of the API server's samples with this name and these labels."""
        with self.open("GET", "/metrics") as response:
            lines = [line for line in response.read().decode().splitlines() if line.startswith(f"{name}{{")]
        samples = (
            one for family in text_string_to_metric_families("\n".join(lines)) for one in family.samples
        )
        return sum(sample.value for sample in samples if labels.items() <= sample.labels.items())


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    kube = Kube(tmp_path_factory.mktemp("kube with spaces"))
    yield kube
    kube.command.end()


@pytest.fixture
def kube(shared):
    shared.up(FLAGS)
    return shared


def name_of(item):
    return item["metadata"]["name"]


def version_of(item):
    return item["metadata"]["resourceVersion"]


def names_in(listed):
    return [name_of(item) for item in listed["items"]]


def summary(event):
    return event["type"], name_of(event["object"]), version_of(event["object"])


def run_program(*words):
    done = subprocess.run(words, capture_output=True, text=True, timeout=SECONDS, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def assert_watch_is_gone(kube, path, version):
    with kube.watch(path, resourceVersion=version) as events:
        event = next(events)
    assert (event["type"], event["object"].get("code")) == ("ERROR", HTTPStatus.GONE), event


def test_kubectl_works_with_the_kubeconfig(kube, tmp_path):
    kubectl = (require("kubernetes-client"), f"--kubeconfig={kube.kubeconfig}", f"--cache-dir={tmp_path}")
    assert run_program(*kubectl, "create", "namespace", "x") == "namespace/x created\n"
    assert run_program(*kubectl, "-n", "x", "run", "web", "--image=web") == "pod/web created\n"
    assert "namespace/x" in run_program(*kubectl, "get", "namespaces", "-o", "name").split()


def test_requests_need_a_token_and_permission(kube):
    for token in ("", "wrong"):
        assert kube.send("GET", "/api/v1/secrets", token=token)[0] == HTTPStatus.UNAUTHORIZED
    accounts = f"{kube.namespace()}/serviceaccounts"
    kube.create(accounts, "operator")
    token = kube.call("POST", f"{accounts}/operator/token", {"spec": {}})["status"]["token"]
    assert kube.send("GET", "/api/v1/secrets", token=token)[0] == HTTPStatus.FORBIDDEN


def test_objects_are_created_updated_and_deleted_with_conflicts(kube):
    path = f"{kube.namespace()}/configmaps"
    first = kube.create(path, "a", data={"k": "1"})
    assert kube.send("POST", path, {"metadata": {"name": "a"}})[1]["reason"] == "AlreadyExists"
    second = kube.call("PUT", f"{path}/a", {**first, "data": {"k": "x" * 1_000_000}})
    assert int(version_of(second)) > int(version_of(first))
    assert kube.send("PUT", f"{path}/a", {**first, "data": {"k": "3"}})[1]["reason"] == "Conflict"
    assert kube.call("GET", f"{path}/a") == second
    kube.call("DELETE", f"{path}/a")
    assert kube.send("GET", f"{path}/a")[0] == HTTPStatus.NOT_FOUND


def test_custom_resources_are_stored_and_deleted_with_their_definition(kube):
    definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"size": {"type": "integer"}}}}
    spec = {
        "group": "example.com",
        "scope": "Cluster",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    kube.create(definitions, "widgets.example.com", spec=spec)
    path = "/apis/example.com/v1/widgets"

    def is_served():
        with kube.open("GET", path) as response:
            return response.status == HTTPStatus.OK

    assert wait_until(is_served, SECONDS, 0.1)
    widget = kube.create(path, "one", apiVersion="example.com/v1", kind="Widget", size=3)
    assert kube.call("GET", path)["items"] == [widget]
    with kube.watch(path, resourceVersion=version_of(widget)) as events:
        kube.call("DELETE", f"{definitions}/widgets.example.com")
        assert summary(next(events))[:2] == ("DELETED", "one")


@BOTH_PATHS
def test_pages_of_a_list_are_of_one_revision(kube, resource):
    path = f"{kube.namespace()}/{resource}"
    for name in "abcdefg":
        kube.create(path, name)
    pages = [kube.call("GET", path, limit=3)]
    assert pages[0]["metadata"]["remainingItemCount"] == 4
    kube.call("DELETE", f"{path}/e")
    kube.create(path, "h")
    while token := pages[-1]["metadata"].get("continue"):
        pages.append(kube.call("GET", path, limit=3, **{"continue": token}))
    assert ["".join(names_in(page)) for page in pages] == ["abc", "def", "g"]
    assert {version_of(page) for page in pages} == {version_of(pages[0])}
    assert "".join(names_in(kube.call("GET", path))) == "abcdfgh"


@BOTH_PATHS
def test_watch_continues_from_a_list(kube, resource):
    path = f"{kube.namespace()}/{resource}"
    kube.create(path, "listed")
    listed = kube.call("GET", path)
    added = kube.create(path, "a")
    with kube.watch(path, resourceVersion=version_of(listed)) as events:
        changed = kube.call("PUT", f"{path}/a", {**added, "data": {"k": "dg=="}})
        kube.call("DELETE", f"{path}/a")
        first, second, third = islice(events, 3)
    assert (first, second) == ({"type": "ADDED", "object": added}, {"type": "MODIFIED", "object": changed})
    assert (third["type"], third["object"]["data"]) == ("DELETED", changed["data"])


def test_watch_list_sends_the_objects_then_a_bookmark_then_changes(kube):
    namespace = kube.namespace()
    path = f"{namespace}/configmaps"
    existing = [kube.create(path, name) for name in "abc"]
    latest = kube.create(f"{namespace}/secrets", "other")  # the cache learns this revision only by asking
    options = {"sendInitialEvents": "true", "allowWatchBookmarks": "true"}
    with kube.watch(path, resourceVersionMatch="NotOlderThan", **options) as events:
        assert sorted(map(summary, islice(events, 3))) == [
            ("ADDED", name_of(item), version_of(item)) for item in existing
        ]
        bookmark = next(events)["object"]
        assert bookmark["metadata"]["annotations"]["k8s.io/initial-events-end"] == "true"
        assert int(version_of(bookmark)) >= int(version_of(latest))
        added = kube.create(path, "d")
        assert next(event for event in events if event["type"] != "BOOKMARK")["object"] == added


def test_consistent_lists_are_served_from_the_cache(kube):
    namespace = kube.namespace()
    path = f"{namespace}/configmaps"
    reads = "apiserver_watch_cache_consistent_read_total"
    before = kube.counter(reads, resource="configmaps", success="true", fallback="false")
    for number in range(5):
        kube.create(path, f"n{number}")
        latest = kube.create(f"{namespace}/secrets", f"n{number}")  # the cache must request watch progress
        listed = kube.call("GET", path)
        assert len(listed["items"]) == number + 1
        assert int(version_of(listed)) >= int(version_of(latest))
    assert kube.counter(reads, resource="configmaps", success="true", fallback="false") >= before + 5


def test_events_expire_with_their_lease(kube):
    path = "/api/v1/namespaces/default/events"
    only = {"fieldSelector": "metadata.name=brief"}
    with kube.watch(path, resourceVersion=version_of(kube.call("GET", path)), **only) as events:
        kube.create(path, "brief", involvedObject={"namespace": "default"})
        assert [event["type"] for event in islice(events, 2)] == ["ADDED", "DELETED"]


def create_despite_failures(kube, path, name):
    """Create an object as a controller does: a server error leaves the outcome unknown, so try again."""

    def exists():
        status, reply = kube.send("POST", path, {"metadata": {"name": name}})
        assert status in (HTTPStatus.CREATED, HTTPStatus.CONFLICT) or status >= 500, reply
        return status < 500

    assert wait_until(exists, SECONDS, 0.1)


def resumed_events(kube, path, version):
    """Yield the events after a version. Like a controller, resume a watch that ends with a server error."""
    for _ in range(1000):
        with kube.watch(path, resourceVersion=version) as events:
            for event in events:
                if event["type"] == "ERROR":
                    assert event["object"]["code"] >= 500, event
                    break
                version = version_of(event["object"])
                yield summary(event)


def test_nothing_is_lost_or_repeated_when_the_leader_is_killed(kube):
    namespace = kube.namespace()
    secrets, maps = f"{namespace}/secrets", f"{namespace}/configmaps"
    names = [f"n{number:02}" for number in range(30)]
    leader = kube.store.wait_healthy().leader

    def write():
        for name in names:
            create_despite_failures(kube, secrets, name)
            create_despite_failures(kube, maps, name)

    events = resumed_events(kube, secrets, version_of(kube.call("GET", secrets)))
    with ThreadPoolExecutor(1) as pool, closing(events):
        writing = pool.submit(write)
        seen = list(islice(events, 5))
        kube.run("kill", leader)
        writing.result()
        create_despite_failures(kube, secrets, "without-the-leader")
        seen += islice(events, len(names) + 1 - len(seen))
    stored = kube.call("GET", secrets)
    assert names_in(stored) == [*names, "without-the-leader"]
    assert seen == [("ADDED", name_of(item), version_of(item)) for item in stored["items"]]
    assert wait_until(
        lambda: kube.send("GET", maps)[0] == HTTPStatus.OK, SECONDS, 0.1
    )  # 429 while it relists
    assert names_in(kube.call("GET", maps)) == names
    assert kube.store.look().leader not in (None, "", leader)


@pytest.mark.long
def test_backup_with_etcdctl_is_restored(kube, tmp_path):
    etcdctl, backup = require("etcd-client"), str(tmp_path / "snapshot.db")
    path = f"{kube.namespace()}/configmaps"
    saved = kube.create(path, "saved", data={"k": "v"})
    layout = kube.store.layout
    run_program(
        etcdctl,
        "--endpoints",
        layout.member(kube.store.wait_healthy().leader).client_url,
        "snapshot",
        "save",
        backup,
    )
    lost = kube.create(path, "lost")

    kube.down()
    for member in layout.members:
        shutil.rmtree(layout.data(member))
        kube.run(
            *("snapshot", "restore", backup, "--name", member.name, "--data-dir", str(layout.data(member))),
            *(
                "--initial-advertise-peer-urls",
                member.peer_url,
                "--initial-cluster",
                layout.initial_cluster(),
            ),
            *("--bump-revision", "1000000000", "--mark-compacted"),
        )
    kube.up(COMPACTING)  # which saves the next test a restart

    assert names_in(kube.call("GET", path)) == ["saved"]
    assert kube.call("GET", f"{path}/saved") == saved
    assert_watch_is_gone(kube, path, version_of(lost))  # so a controller that saw "lost" lists again
    assert int(version_of(kube.create(path, "lost"))) > 1_000_000_000


def test_compacted_revisions_are_gone(shared):
    shared.up(COMPACTING)
    path = f"{shared.namespace()}/secrets"
    for name in "ab":
        shared.create(path, name)
    page = shared.call("GET", path, limit=1)
    shared.create(path, "c")
    latest = version_of(shared.create(path, "d"))
    exact = {"resourceVersion": latest, "resourceVersionMatch": "Exact"}
    assert wait_until(lambda: shared.send("GET", path, **exact)[0] == HTTPStatus.GONE, SECONDS, 0.2)

    for member in shared.store.layout.members:  # a linearizable read waits until the compaction is applied
        shared.run("get", "compact_rev_key", "--endpoints", member.client_url)
    status, reply = shared.send("GET", path, limit=1, **{"continue": page["metadata"]["continue"]})
    assert (status, reply["reason"]) == (HTTPStatus.GONE, "Expired")
    assert_watch_is_gone(shared, path, version_of(page))
    assert names_in(shared.call("GET", path)) == ["a", "b", "c", "d"]
