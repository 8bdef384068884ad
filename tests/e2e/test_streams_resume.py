"""etcdctl's watch, lock, elect and keep-alive continue when their member stops or is removed."""

import re
import subprocess
import urllib.request
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from raftkv.lab.cluster.processes import wait_until
from tests.cli.command import SECONDS
from tests.e2e.members import ETCD, RAFTKV, Place, post, put, running, text, wait_healthy

pytestmark = pytest.mark.e2e

ETCDCTL = str(Path(ETCD[0]).with_name("etcdctl"))
"""Version 3.5.1: its gRPC library gives up a stream that is open when a connection closes after a GOAWAY."""

SLOW = {"heartbeat_interval": "100", "election_timeout": "1000"}


@contextmanager
def etcdctl(output, places, *words):
    """Run etcdctl in the background; yield a function that waits until it has printed a text."""
    command = [ETCDCTL, "--endpoints", ",".join(place.client_url for place in places), *words]
    with (
        output.open("w") as file,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file) as process,
    ):

        def prints(wanted, times=1):
            wait_until(
                lambda: output.read_text().count(wanted) >= times or process.poll() is not None, SECONDS
            )
            assert process.poll() is None, output.read_text()
            assert output.read_text().count(wanted) >= times, output.read_text()

        try:
            yield prints
        finally:
            process.kill()


def watch_count(place):
    """Return the number of watches on a member."""
    with urllib.request.urlopen(place.client_url + "/metrics", timeout=SECONDS) as reply:
        return int(re.search(rb"(?m)^etcd_debugging_mvcc_watcher_total (\d+)", reply.read())[1])


def member_id(place):
    return post(place, "/v3/maintenance/status", {}).body["header"]["member_id"]


@pytest.mark.parametrize("ending", ["stop", "removal"])
def test_streams_resume_at_another_member(tmp_path, ending):
    places = first, second, third = [Place.free(tmp_path, name) for name in ("n1", "n2", "n3")]
    with ExitStack() as stack:

        def start(place):
            return stack.enter_context(running(RAFTKV, place, places, **SLOW))

        leaving, _ = start(first), start(third)
        wait_healthy(first, third)
        assert post(third, "/v3/lease/grant", {"ID": 1, "TTL": 15}).status == 200
        put(third, b"lock/0", b"")
        put(third, b"vote/0", b"old leader")
        # the second member is not up yet, so all streams are at the first
        watch, lock, elect, keep_alive = (
            stack.enter_context(etcdctl(tmp_path / words[0], (first, second), *words))
            for words in (
                ("watch", "k"),
                ("lock", "lock"),
                ("elect", "-l", "vote"),
                ("lease", "keep-alive", "1"),
            )
        )
        assert wait_until(lambda: watch_count(first) == 3, SECONDS)
        start(second)
        wait_healthy(second)
        if ending == "stop":
            leaving.terminate()
        else:
            body = {"ID": member_id(first)}
            # a removal is refused until the members have been connected for a while
            assert wait_until(lambda: post(third, "/v3/cluster/member/remove", body).status == 200, SECONDS)
        assert leaving.wait(SECONDS) == 0
        renewals = (tmp_path / "lease").read_text().count("keepalived")
        wait_healthy(second, third)
        put(third, b"k", b"after the end")
        put(third, b"vote/0", b"new leader")
        post(third, "/v3/kv/deleterange", {"key": text(b"lock/0")})
        watch("after the end")
        elect("new leader")
        lock("lock/")
        keep_alive("keepalived", renewals + 1)
