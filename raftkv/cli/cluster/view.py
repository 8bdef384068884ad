"""Status of the local cluster as a table and as JSON: Raft state, processes and connectivity."""

from pathlib import Path
from typing import Any

from raftkv.cli.output import print_table
from raftkv.lab.cluster import ClusterView, LocalCluster, MemberProcess, MemberView
from raftkv.lab.cluster.errors import command_hint
from raftkv.lab.cluster.fault_text import in_one_line
from raftkv.lab.cluster.kube import ApiServer
from raftkv.lab.cluster.status import ClusterDetails, fetch_details
lazy from raftkv.lab.cluster.quorum import explain_failure

POLL_TIMEOUT_SECONDS = 2.0


class ClusterStatus:
    """The result of polling all members once, optionally including connectivity and injected faults.

    ``cores`` lists the members that run a custom consensus core.
    """

    def __init__(self, cluster: LocalCluster, *, with_connectivity: bool) -> None:
        self.view: ClusterView = cluster.look()
        self.waiting = {member.name: member.wait for member in self.view.members if member.wait}
        self._layout = cluster.layout
        self.processes = cluster.processes()
        self._without_data = [one.name for one in cluster.layout.members if cluster.layout.has_lost_data(one)]
        self._api_server = cluster.api_server
        self._core = Path(cluster.layout.core).name
        self.cores = [member.name for member in cluster.layout.members if cluster.layout.core_of(member)]
        silent = [member.name for member in self.view.members if not member.member_id]
        self.sight: ClusterDetails | None = (
            fetch_details(cluster.layout, silent, POLL_TIMEOUT_SECONDS, cluster.clients)
            if with_connectivity
            else None
        )

    def health(self, member: MemberView) -> str:
        """Return the text of the HEALTH column: "healthy", or a short reason."""
        if member.name in self._without_data:
            return f"{member.reason or 'running'}, no data"
        return member.reason or "healthy"

    def print(self) -> None:
        """Print the member table, then any custom core, active faults, waiting members and API server."""
        header = ["NAME", "ROLE", "TERM", "COMMIT", "APPLIED", "LAG", "HEALTH"]
        header += ["SEES"] if self.sight is not None else []
        rows = []
        for member, process in zip(self.view.members, self.processes, strict=True):
            known = bool(member.member_id)
            row: list[object] = [member.name, role_text(member)]
            row += [member.term, member.commit, member.applied] if known else [None] * 3
            row += [self.view.lag(member), self.health(member)]
            if self.sight is not None:
                sees = self.sight.members[member.name].sees
                row.append("?" if known and sees is None else " ".join(sees or ()))
            rows.append([*row, member.client_url, process.pid, process.data])
        print_table([*header, "CLIENT URL", "PID", "DATA"], rows)
        if self.cores:
            print(f"core: {', '.join(self.cores)} {'runs' if len(self.cores) == 1 else 'run'} {self._core}")
        if self.sight is not None and self.sight.faults:
            print(f"faults: {in_one_line(self.sight.faults)}")
        if self.waiting and (explanation := explain_failure(self._layout, list(self.waiting))):
            print(explanation)
        if server := _api_server_json(self._api_server):
            state = "ready" if server["ready"] else f"not ready, {server['reason']}"
            running = f"{server['url']} (pid {server['pid']}) is {state}"
            stopped = f"not running; start it with: {command_hint('kube up')}"
            print(f"kube-apiserver: {running if server['pid'] else stopped}")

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
        if server := _api_server_json(self._api_server):
            whole["api_server"] = server
        return whole if self.sight is None else {**whole, "faults": list(self.sight.faults)}


def role_text(member: MemberView) -> str:
    """Return the text of the ROLE column, in which "-" is only for a member that did not answer."""
    return "no leader" if member.member_id and member.role == "-" else member.role


def _api_server_json(server: ApiServer) -> dict[str, Any] | None:
    """Return the state of the API server, or None if the cluster never had one."""
    settings, process = server.settings(), server.process()
    if settings is None:
        return None
    reason = "not running" if process is None else server.why_not_ready(settings)
    return {
        "pid": None if process is None else process.pid,
        "url": settings.url,
        "ready": not reason,
        "reason": reason,
        "kubeconfig": str(server.kubeconfig),
        "log": str(server.log),
    }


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
