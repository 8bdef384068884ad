"""Status of the local cluster as a table and as JSON: Raft state, processes and connectivity."""

from pathlib import Path
from typing import Any

from raftkv.cli.output import print_table
from raftkv.lab.cluster import ClusterView, LocalCluster, MemberProcess
from raftkv.lab.cluster.status import PAUSED, ClusterDetails, fetch_details

POLL_TIMEOUT_SECONDS = 2.0


class ClusterStatus:
    """The result of polling all members once, optionally including connectivity and injected faults.

    ``cores`` lists the members that run a custom consensus core.
    """

    def __init__(self, cluster: LocalCluster, *, with_connectivity: bool) -> None:
        self.view: ClusterView = cluster.look()
        self.processes = cluster.processes()
        self._core = Path(cluster.layout.core).name
        self.cores = [member.name for member in cluster.layout.members if cluster.layout.core_of(member)]
        silent = [member.name for member in self.view.members if not member.member_id]
        self.sight: ClusterDetails | None = (
            fetch_details(cluster.layout, silent, POLL_TIMEOUT_SECONDS, cluster.clients)
            if with_connectivity
            else None
        )

    def print(self) -> None:
        """Print the member table, then any custom core and active faults."""
        header = ["NAME", "ROLE", "TERM", "COMMIT", "APPLIED", "LAG", "HEALTH"]
        header += ["SEES"] if self.sight is not None else []
        rows = []
        for member, process in zip(self.view.members, self.processes, strict=True):
            known = bool(member.member_id)
            row: list[object] = [member.name, member.role]
            row += [member.term, member.commit, member.applied] if known else [None] * 3
            row += [self.view.lag(member), health(member.reason, process)]
            if self.sight is not None:
                sees = self.sight.members[member.name].sees
                row.append("?" if known and sees is None else " ".join(sees or ()))
            rows.append([*row, member.client_url, process.pid, process.data])
        print_table([*header, "CLIENT URL", "PID", "DATA"], rows)
        if self.cores:
            print(f"core: {', '.join(self.cores)} {'runs' if len(self.cores) == 1 else 'run'} {self._core}")
        if self.sight is not None and self.sight.faults:
            print(f"faults: {'; '.join(self.sight.faults)}")

    def as_json(self) -> dict[str, Any]:
        """Return the status for JSON output."""
        members = []
        for member, process in zip(self.view.members, self.processes, strict=True):
            # IDs are unsigned 64-bit integers, which many JSON parsers round, so they are strings, as in
            # etcd's API.
            fields = {
                **process_json(process),
                "member_id": str(member.member_id),
                "role": member.role,
                "term": member.term,
                "commit": member.commit,
                "applied": member.applied,
                "lag": self.view.lag(member),
                "healthy": member.healthy,
                "reason": member.reason,
            }
            if self.sight is not None:
                sees = self.sight.members[member.name].sees
                fields["sees"] = None if sees is None else list(sees)
            members.append(fields)
        whole: dict[str, Any] = {"leader": self.view.leader, "healthy": self.view.healthy, "members": members}
        return whole if self.sight is None else {**whole, "faults": list(self.sight.faults)}


def health(reason: str, process: MemberProcess) -> str:
    """Return the text of the HEALTH column: "healthy", or a short reason."""
    if not reason:
        return "healthy"
    if not process.pid:
        return "not running"
    return PAUSED if process.paused else reason


def process_json(process: MemberProcess) -> dict[str, Any]:
    """Return a member's process information for JSON output."""
    return {
        "name": process.name,
        "pid": process.pid,
        "paused": process.paused,
        "uptime": process.uptime,
        "client_url": process.client_url,
        "peer_url": process.peer_url,
        "data": str(process.data),
    }
