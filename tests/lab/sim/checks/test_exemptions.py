"""An exemption is only as wide as its reason: right code passes at its edge, and a bug there is found."""

import pytest

from raftkv.errors import FormatTooNew, RequestTimedOut, StorageError
from raftkv.lab.mutants.mutant import bug, edit, installed, replace
from raftkv.lab.sim.checks import damaged_copies
from raftkv.lab.sim.run import run_scenario
from raftkv.lab.sim.scenario import parse_scenario
from raftkv.server.node.applier import Applier
from raftkv.server.node.membership import MembershipChanges
from raftkv.server.node.node import Node
from raftkv.server.node.snapshots.retention import LogRetention
from raftkv.server.node.tasks.cluster_version import ClusterVersionMonitor
from raftkv.server.service.kv import KvService
from raftkv.server.service.lease import LeaseService
from raftkv.server.service.maintenance import MaintenanceService
from raftkv.server.storage.snapshots import SnapshotReader
from tests.lab.sim.checks.scenarios import puts, script

pytestmark = pytest.mark.slow


def alone(*lines, end=3):
    return script(*lines, end=end).replace("nodes 3", "nodes 1").replace("n1 n2 n3", "n1")


def failing_backup(_node):
    raise StorageError("no disk call has failed")


async def times_out(_service, _request):
    raise RequestTimedOut("without cause")


TOO_NEW = FormatTooNew("a damaged version number")

STEADY = [f"at {1.5 + n / 7:.2f} c1 via n1 put k1 v{n}" for n in range(20)]

SET_ASIDE = alone(
    *puts(3),
    "at 1.2 snapshot n1",
    "at 1.4 io-error n1 read snapshot 0 eio",
    "at 1.5 kill n1",
    "at 1.6 start n1",
    "at 2 kill n1",
    "at 2.1 start n1",
)

CASES = {
    "a snapshot that a read error has set aside is reinstated": (
        SET_ASIDE,
        edit(SnapshotReader, "wrongly_marked", "if refs else []", "if False else []"),
        "recovered log",
    ),
    "a second voter is confirmed only once it is durable": (
        alone("disk 50ms..50ms", "at 2 c1 via n1 put k1 v", "at 2.01 add n2 voter", end=5),
        edit(MembershipChanges, "complete_second_voter", "<= status.durable_index", "> 0"),
        "apply response",
    ),
    "every command has a result": (
        script(*puts(1)),
        edit(Applier, "_apply", "waiters.resolve(machine.apply_command(", "str(machine.apply_command("),
        "apply response",
    ),
    "a small snapshot does not stretch the limit": (
        alone("option snapshot-log-bytes 32768", "option snapshot-count 3", *STEADY, end=6),
        edit(LogRetention, "_is_long", "factor * self._limit", "6 * self._limit"),
        "housekeeping",
    ),
    "a damaged snapshot is not one of a newer format": (
        alone("option snapshot-count 3", *STEADY, end=5),
        edit(
            damaged_copies, "load_newest", "damaged.append((kept.pop(), found))", "raise error", error=TOO_NEW
        ),
        "damaged copy",
    ),
    "members are recorded under the CORRUPT alarm": (
        script("workload api", "at 1 c1 via n1 alarm action=activate alarm=corrupt"),
        edit(ClusterVersionMonitor, "advance", "for member in members:", "for member in ():"),
        "member records",
    ),
    "a backup fails only with its disk": (
        alone("workload api", "at 1 c1 via n1 backup"),
        replace(Node, "backup", failing_backup),
        "call status",
    ),
    "a transfer to a former leader must take place": (
        script("at 1 transfer n2", "at 1.5 transfer n1", "at 2 move-leader n1 n2"),
        edit(MaintenanceService, "move_leader", ".leader != request.targetID", ".leader == -1"),
        "wrong answer",
    ),
    "a lease query has a deadline although writes may be dropped": (
        alone("workload api", "option uncommitted-bytes 2000", "at 6 c1 via n1 ttl ID=1", end=9),
        replace(LeaseService, "answer_queries", times_out),
        "liveness of requests",
    ),
    "a write has a deadline although expiry is slow": (
        alone("option revokes-per-check 4", "at 6 c1 via n1 put k1 v", end=9),
        replace(KvService, "put", times_out),
        "liveness of requests",
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_right_code_passes_and_the_bug_is_found(name):
    text, change, check = CASES[name]
    scenario = parse_scenario(text)
    right = run_scenario(scenario)
    assert right.passed, f"{right.check}: {right.detail}"
    with installed(bug("X1", name, (), change)):
        wrong = run_scenario(scenario)
    assert wrong.check == check, wrong.detail
    assert wrong.early or check in ("damaged copy", "member records")
