"""Tests the deployment files in docs/: settings, systemd units, alerts and dashboard.

Three members run locally with the unit's command; each address in the settings is mapped to a free port.
"""

import json
import re
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import promql_parser
import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from raftkv.lab.cluster import free_ports
from raftkv.lab.cluster.processes import wait_until
from tests.cli.command import SECONDS, Here, environment, must
from tests.e2e.deployment import (
    DEPLOYMENT,
    INSTALLED,
    MONITORING,
    SIZE,
    Hosts,
    command_of,
    parse,
    started,
)
from tests.e2e.members import Place, post, put, text, wait_healthy

pytestmark = pytest.mark.e2e


OF_PROMETHEUS = {"up"}
"""Metrics that Prometheus generates itself."""


def names_in(expression: str) -> set[str]:
    """Return the metric names in an expression. Raises ValueError for invalid PromQL."""
    for variable, value in {"$__rate_interval": "5m", "$job": "raftkv"}.items():
        expression = expression.replace(variable, value)
    names: set[str] = set()

    def look(node: Any) -> None:
        if isinstance(node, promql_parser.VectorSelector):
            names.add(node.name)

    promql_parser.walk(promql_parser.parse(expression), pre_visit=look)
    return names


def alert_expressions() -> list[str]:
    groups = yaml.safe_load((MONITORING / "alerts.yml").read_text(encoding="utf-8"))["groups"]
    return [rule["expr"] for group in groups for rule in group["rules"]]


def dashboard_expressions() -> list[str]:
    dashboard = json.loads((MONITORING / "dashboard.json").read_text(encoding="utf-8"))
    variables = (one["query"]["query"] for one in dashboard["templating"]["list"] if one["type"] == "query")
    listed = [found[1] for query in variables if (found := re.fullmatch(r"label_values\((.+), \w+\)", query))]
    return listed + [target["expr"] for panel in dashboard["panels"] for target in panel.get("targets", ())]


class Host(NamedTuple):
    """A member, and the process that its unit started."""

    place: Place
    process: subprocess.Popen[bytes]


@contextmanager
def cluster(hosts: Hosts) -> Iterator[list[Host]]:
    """Run the members as their units do."""
    places = [hosts.place(number + 1) for number in range(SIZE)]
    running = []
    with ExitStack() as stack:
        for number, place in enumerate(places, 1):
            place.folder.parent.mkdir(parents=True, exist_ok=True)
            command = command_of("raftkv.service", hosts, number)
            log = hosts.folder / f"{place.name}.log"
            process = stack.enter_context(started(command, hosts.settings(number), log))
            running.append(Host(place, process))
        wait_healthy(*places)
        yield running


def test_documented_cluster_runs_exports_metrics_and_restores_from_backup(tmp_path: Path) -> None:
    hosts = Hosts(tmp_path)
    with cluster(hosts) as (first, second, third):
        assert put(first.place, b"k", b"v").status == 200
        for host in (first, second, third):
            wait_healthy(host.place)  # it has applied the put
            check_monitored_metrics_exist(host.place)
        first.process.kill()
        saved = back_up(hosts)
        backup = saved.move_into(tmp_path)  # off the host, as the manual advises
        second.process.kill()
        second.process.wait()
        with pytest.raises(AssertionError, match="no majority confirms"):
            run(command_of("raftkv-backup.service", hosts, SIZE))
        assert list(saved.parent.iterdir()) == []
    for number, host in enumerate((first, second, third), 1):
        shutil.rmtree(host.place.folder)
        restore(hosts, number, backup)
    with cluster(hosts) as (_, _, third):
        found = post(third.place, "/v3/kv/range", {"key": text(b"k")})
        assert [pair["value"] for pair in found.body["kvs"]] == [text(b"v")]


def test_hourly_backup_works_with_tls_and_users(tmp_path: Path) -> None:
    hosts, command = Hosts(tmp_path), Here(tmp_path)
    client_port, peer_port = free_ports(2)

    def variables_on(page: str) -> dict[str, str]:
        lines = "\n".join(re.findall("^RAFTKV_.*", (DEPLOYMENT / page).read_text(encoding="utf-8"), re.M))
        return parse(lines.replace("/etc/raftkv", str(tmp_path)).replace(":2379", f":{client_port}"))

    assert "\nEnvironmentFile=-/etc/raftkv/backup.env\n" in (DEPLOYMENT / "raftkv-backup.service").read_text()
    (certs,) = re.findall(r"^\$ ./cluster.sh (certs .*)", (DEPLOYMENT / "tls.md").read_text(), re.M)
    must(command, *certs.split())
    client = variables_on("disaster-recovery.md")
    member = variables_on("tls.md") | {
        "RAFTKV_DATA_DIR": str(tmp_path / "host3"),
        "RAFTKV_LISTEN_CLIENT_URLS": client["RAFTKV_ENDPOINTS"],
        "RAFTKV_ADVERTISE_CLIENT_URLS": client["RAFTKV_ENDPOINTS"],
        "RAFTKV_LISTEN_PEER_URLS": f"https://127.0.0.1:{peer_port}",
    }
    with started(command_of("raftkv.service", hosts, SIZE), member, tmp_path / "log"):
        assert wait_until(lambda: command("endpoint", "health", **client).returncode == 0, SECONDS)
        for line in ("put k v", "user add root:PASSWORD", "auth enable"):
            must(command, *line.split(), "--command-timeout", "30s", **client)
        backup = back_up(hosts, **client)
    assert command.json("snapshot", "status", str(backup))["totalKey"] == 1


def check_monitored_metrics_exist(place: Place) -> None:
    with urllib.request.urlopen(f"{place.client_url}/metrics", timeout=SECONDS) as reply:
        families = text_string_to_metric_families(reply.read().decode())
    shown = {sample.name for family in families for sample in family.samples}
    for expression in alert_expressions() + dashboard_expressions():
        assert names_in(expression) - OF_PROMETHEUS <= shown, expression


def back_up(hosts: Hosts, **variables: str) -> Path:
    """Run the backup unit on the third host and return the backup's path."""
    directory = hosts.folder / "host3" / "raftkv-backups"
    directory.mkdir()
    run(command_of("raftkv-backup.service", hosts, SIZE), **variables)
    (backup,) = directory.iterdir()
    assert re.fullmatch(r"\d{8}T\d{6}Z\.snap", backup.name)
    return backup


def restore(hosts: Hosts, number: int, backup: Path) -> None:
    """Run the restore script with one host's settings."""
    settings = hosts.folder / f"host{number}" / "raftkv.env"
    lines = (f"{name}={value}\n" for name, value in hosts.settings(number).items())
    settings.write_text("".join(lines), encoding="utf-8")
    script = (DEPLOYMENT / "restore.sh").read_text(encoding="utf-8")
    script = script.replace("/etc/raftkv/raftkv.env", str(settings))
    script = script.replace(INSTALLED, f"{sys.executable} -m raftkv")
    run(["/bin/sh", "-c", script, "restore.sh", str(backup)])


def run(command: list[str], **variables: str) -> None:
    done = subprocess.run(
        command, env=environment(**variables), capture_output=True, text=True, timeout=SECONDS, check=False
    )
    assert done.returncode == 0, done.stderr


def test_promql_helper_finds_metric_names_and_rejects_invalid_syntax() -> None:
    assert names_in("sum by (job) (rate(a_total{x='$job'}[$__rate_interval])) / (b > 0)") == {"a_total", "b"}
    with pytest.raises(ValueError, match=r"."):
        names_in("sum(")
    assert len(alert_expressions()) >= 10
    assert len(dashboard_expressions()) >= 20
