"""With real processes, members join and leave under load and no acknowledged write is lost."""

import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftkv.lab.cluster import free_ports
from raftkv.lab.cluster.processes import wait_until
from tests.cli.command import SECONDS
from tests.e2e.cluster import FAST_HEALTH, Cluster
from tests.e2e.members import Place, post, put, running, text, wait_healthy
from tests.refused_start import changes_nothing

pytestmark = pytest.mark.e2e


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path)
    with cluster.stack:
        yield cluster


class Writer:
    """A thread that writes numbered keys sequentially, through any member that accepts them."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._over = threading.Event()
        self.acknowledged: list[int] = []
        self._thread = threading.Thread(target=self._write)

    def __enter__(self) -> Writer:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()

    def _write(self) -> None:
        number = 0
        while not self._over.is_set():
            for place in list(self._cluster.places.values()):
                try:
                    answer = put(place, b"key-%06d" % number, b"value-%d" % number)
                except OSError:
                    continue
                if answer.status == 200:
                    self.acknowledged.append(number)
                    break
            number += 1

    def more(self, count: int = 20) -> None:
        """Wait until some more writes have been acknowledged."""
        wanted = len(self.acknowledged) + count
        assert wait_until(lambda: len(self.acknowledged) >= wanted, SECONDS)


def keys(place: Place, *, serializable: bool = False) -> Any:
    answer = post(place, "/v3/kv/range", {"key": "AA==", "range_end": "AA==", "serializable": serializable})
    assert answer.status == 200, answer
    return answer.body.get("kvs", [])


@pytest.mark.long
def test_a_cluster_grows_to_five_and_shrinks_to_three_under_load(cluster: Cluster) -> None:
    cluster.new("n1")
    with Writer(cluster) as writer:
        for name in ("n2", "n3", "n4", "n5"):
            cluster.join(name)
            writer.more()
        assert len(cluster.list()) == 5
        for _ in range(2):
            gone = cluster.leader()
            process = cluster.processes[gone]
            cluster.remove(gone)
            assert process.wait(SECONDS) == 0
            assert cluster.log(gone).rstrip().endswith("was removed from the cluster")
            writer.more()
    assert len(cluster.list()) == 3
    expected = {text(b"key-%06d" % number) for number in writer.acknowledged}
    assert len(expected) >= 120
    for place in cluster.places.values():
        assert expected <= {pair["key"] for pair in keys(place)}


def test_dead_member_is_replaced_and_exits_when_restarted(cluster: Cluster) -> None:
    """The member was down when it was removed, so it has to learn of the removal from its peers."""
    cluster.new("n1", "n2", "n3")
    with Writer(cluster) as writer:
        dead, flags = cluster.places["n3"], list(cluster.places.values())
        cluster.processes["n3"].kill()
        cluster.processes["n3"].wait()
        cluster.remove("n3")
        writer.more()
        cluster.join("n4")
        writer.more()
    for place in cluster.places.values():
        assert len(keys(place)) == len(keys(cluster.places["n1"]))
    with running(FAST_HEALTH, dead, flags) as back:
        assert back.wait(SECONDS) == 0
    assert cluster.log("n3").rstrip().endswith("was removed from the cluster")
    with running(FAST_HEALTH, dead, flags, initial_cluster_state="existing") as back:
        assert back.wait(SECONDS) == 0, "once more"


def test_a_learner_catches_up_and_is_promoted(cluster: Cluster) -> None:
    cluster.new("n1", "n2", "n3")
    for number in range(50):
        assert put(cluster.places["n1"], b"%d" % number, b"v").status == 200
    cluster.join("n4", learner=True)
    learner = cluster.places["n4"]
    refused = put(learner, b"k", b"v")
    assert (refused.status, refused.body["message"]) == (503, "etcdserver: rpc not supported for learner")
    assert wait_until(lambda: len(keys(learner, serializable=True)) == 50, SECONDS)
    assert post(learner, "/v3/maintenance/status", {}).body["isLearner"] is True
    cluster.change("promote", {"ID": cluster.ids["n4"]})
    assert wait_until(lambda: put(learner, b"k", b"v").status == 200, SECONDS)
    assert [member.get("isLearner", False) for member in cluster.list()] == [False] * 4


def test_a_removed_member_can_be_added_again_at_once(cluster: Cluster) -> None:
    cluster.new("n1")
    (port,) = free_ports(1)
    request = {"peerURLs": [f"http://127.0.0.1:{port}"], "isLearner": True}
    ids = set()
    for _ in range(10):
        added = post(cluster.places["n1"], "/v3/cluster/member/add", request)
        assert added.status == 200, added
        ids.add(added.body["member"]["ID"])
        cluster.change("remove", {"ID": added.body["member"]["ID"]})
    assert len(ids) == 10


def test_a_member_moves_to_another_peer_port(cluster: Cluster) -> None:
    cluster.new("n1", "n2", "n3")
    cluster.processes["n3"].kill()
    cluster.processes["n3"].wait()
    moved = Place.free(cluster.folder, "n3")
    cluster.places["n3"] = moved
    cluster.change("update", {"ID": cluster.ids["n3"], "peerURLs": [moved.peer_url]})
    cluster.start("n3", initial_cluster_state="existing")
    wait_healthy(moved)
    assert put(moved, b"k", b"v").status == 200
    (shown,) = [member for member in cluster.list() if member["name"] == "n3"]
    assert shown["peerURLs"] == [moved.peer_url]


def refusal(cluster: Cluster, name: str, places: list[Place]) -> str:
    """Start a member that must refuse to run, and return the last line of its log."""
    place = cluster.places[name]
    with (
        changes_nothing(place.folder),
        running(FAST_HEALTH, place, places, initial_cluster_state="existing") as process,
    ):
        assert process.wait(SECONDS) == 1
    return cluster.log(name).splitlines()[-1]


def test_flags_that_do_not_describe_the_running_cluster_are_refused(cluster: Cluster) -> None:
    cluster.new("n1")
    own, other = (Place.free(cluster.folder, name) for name in ("n2", "n3"))
    first = cluster.places["n1"]
    cluster.places["n2"] = own
    assert "names 2 members, and the cluster has 1: add this member first" in refusal(
        cluster, "n2", [first, own]
    )
    cluster.processes["n2"] = cluster.processes["n1"]  # a placeholder: alive() only uses n1
    del cluster.places["n2"]
    cluster.change("add", {"peerURLs": [other.peer_url]})
    cluster.places["n2"] = own
    assert f"has no member at {other.peer_url}, where the cluster has one" in refusal(
        cluster, "n2", [first, own]
    )
    assert "names 3 members, and the cluster has 2" in refusal(cluster, "n2", [first, own, other])
    assert "no member of a running cluster answered" in refusal(cluster, "n2", [own])


@pytest.mark.long
def test_member_that_lost_its_data_directory_cannot_rejoin(cluster: Cluster) -> None:
    cluster.new("n1", "n2", "n3")
    cluster.processes["n3"].kill()
    cluster.processes["n3"].wait()
    cluster.places["n3"].folder.rename(cluster.folder / "lost")
    assert "has been started before, but" in refusal(cluster, "n3", list(cluster.places.values()))
    place = cluster.places["n3"]
    with changes_nothing(place.folder), running(FAST_HEALTH, place, list(cluster.places.values())) as process:
        assert process.wait(SECONDS) == 1
    assert "has been part of this cluster before" in cluster.log("n3").splitlines()[-1]
