"""The manual's dashboard and alerts, evaluated by a real Prometheus that scrapes a cluster under faults."""

import json
import subprocess
import sys
import urllib.parse
import urllib.request
from contextlib import contextmanager, suppress

import pytest
import yaml

from raftkv.client import Refused, SyncClient
from raftkv.lab.cluster import free_ports
from raftkv.lab.cluster.processes import wait_until
from raftkv.testing import BlockingCluster
from tests.cli.command import SECONDS
from tests.e2e.deployment import MONITORING
from tests.e2e.members import Place, running
from tests.programs import require

pytestmark = [pytest.mark.e2e, pytest.mark.extra]


def target_of(url):
    return urllib.parse.urlsplit(url).netloc


class Prometheus:
    def __init__(self, port):
        self._port = port
        dashboard = json.loads((MONITORING / "dashboard.json").read_text(encoding="utf-8"))
        self.tiles = {panel["title"]: panel for panel in dashboard["panels"] if panel["type"] == "stat"}
        (group,) = yaml.safe_load((MONITORING / "alerts.yml").read_text(encoding="utf-8"))["groups"]
        self._critical = [rule for rule in group["rules"] if rule["labels"]["severity"] == "critical"]

    def _query(self, expression):
        query = urllib.parse.urlencode({"query": expression.replace("$job", "raftkv")})
        url = f"http://127.0.0.1:{self._port}/api/v1/query?{query}"
        with urllib.request.urlopen(url, timeout=SECONDS) as reply:
            return json.load(reply)["data"]["result"]

    def _series(self, title):
        return self._query(self.tiles[title]["targets"][0]["expr"])

    def shown(self):
        """Return the critical alerts whose condition holds, and what the tiles show."""
        shown = {title: [int(one["value"][1]) for one in self._series(title)] for title in self.tiles}
        shown["Leader"] = [one["metric"]["instance"] for one in self._series("Leader")]
        shown["critical"] = [rule["alert"] for rule in self._critical if self._query(rule["expr"])]
        return shown

    def expect(self, *, up, led, leader, critical):
        """Wait until Prometheus shows this. ``leader`` returns its URL, or is None if all are dead."""
        last = {}

        def is_shown():
            try:
                last.update(self.shown())
            except OSError:  # Prometheus is still starting
                return False
            return last == {
                "Members up": [up],
                "Members with a leader": [led],
                "Leader": [target_of(leader())] if leader else [],
                "Alarms": [0] if leader else [],
                "Keys": [1] if leader else [],
                "Revision": [2] if leader else [],
                "critical": critical,
            }

        assert wait_until(is_shown, SECONDS), last


@contextmanager
def scraping(urls, directory):
    (port,) = free_ports(1)
    targets = [{"targets": [target_of(url) for url in urls]}]
    job = {"job_name": "raftkv", "scrape_interval": "1s", "static_configs": targets}
    settings = directory / "prometheus.yml"
    rules = [str(MONITORING / "alerts.yml")]
    settings.write_text(json.dumps({"scrape_configs": [job], "rule_files": rules}), encoding="utf-8")
    flags = [f"--config.file={settings}", f"--storage.tsdb.path={directory / 'tsdb'}"]
    command = [require("prometheus"), *flags, f"--web.listen-address=127.0.0.1:{port}"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield Prometheus(port)
        finally:
            process.kill()


def add_learner(cluster, learner):
    """Add a learner, and return the flags that start it."""
    client = SyncClient(cluster.urls)
    added = {}

    def is_added():  # refused until the voters have been connected for a few seconds
        with suppress(Refused):
            added.update(
                client.write("/v3/cluster/member/add", {"peerURLs": [learner.peer_url], "isLearner": True})
            )
        return bool(added)

    assert wait_until(is_added, SECONDS)
    members = [f"{one.get('name', learner.name)}={one['peerURLs'][0]}" for one in added["members"]]
    return {"initial_cluster": ",".join(members), "initial_cluster_state": "existing"}


def test_the_dashboard_and_the_critical_alerts_follow_the_cluster(tmp_path):
    learner = Place.free(tmp_path, "learner")
    with BlockingCluster() as cluster, scraping([*cluster.urls, learner.client_url], tmp_path) as prometheus:

        def leader():
            return cluster.url(cluster.leader())

        # Over a range of time, Grafana would show the last value of every series, even of a dead member.
        assert all(query["instant"] for tile in prometheus.tiles.values() for query in tile["targets"])
        SyncClient(cluster.urls).put(b"a", b"")
        flags = add_learner(cluster, learner)
        prometheus.expect(up=3, led=3, leader=leader, critical=[])  # the learner has never run

        with running((sys.executable, "-m", "raftkv", "serve"), learner, [learner], **flags):
            prometheus.expect(up=4, led=4, leader=leader, critical=[])
            failed = cluster.leader()
            cluster.kill(failed)  # the learner does not make up for it
            prometheus.expect(up=3, led=3, leader=leader, critical=["RaftkvMajorityAtRisk"])
            cluster.restart(failed)
        prometheus.expect(up=3, led=3, leader=leader, critical=[])

        cluster.partition("n1|n2,n3")
        prometheus.expect(up=3, led=2, leader=leader, critical=["RaftkvMajorityAtRisk"])

        for name in cluster.names:
            cluster.kill(name)
        prometheus.expect(up=0, led=0, leader=None, critical=["RaftkvNoLeader"])
