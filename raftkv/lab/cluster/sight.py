"""What members show on raftkv's own pages: who reaches whom, and how much each holds."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from raftkv.client import SyncClient
from raftkv.errors import RaftKvError
from raftkv.lab.cluster.clients import Clients
from raftkv.lab.cluster.errors import LocalError
from raftkv.lab.cluster.faults import ClusterFaults, describe_faults
from raftkv.lab.cluster.layout import Layout

STATUS_PATH = "/raftkv/v1/status"


class MemberDetails(NamedTuple):
    """A member's connectivity and data size.

    ``sees`` names the members whose messages reach it, or is None if it did not respond. ``size`` is in
    bytes.
    """

    sees: tuple[str, ...] | None = None
    last_index: int = 0
    snapshot_index: int = 0
    revision: int = 0
    keys: int = 0
    size: int = 0


class ClusterDetails(NamedTuple):
    """The details of all members by name, and a description of each active fault."""

    members: Mapping[str, MemberDetails]
    faults: tuple[str, ...]


def fetch_details(
    layout: Layout, unreachable: Sequence[str], timeout: float, clients: Clients
) -> ClusterDetails:
    """Fetch the details of all members except the ``unreachable`` ones. With authentication, this needs root.

    A sees B if B responds and reports that its stream to A is up, so no member's claim about another member
    is trusted.
    """
    asked = [member for member in layout.members if member.name not in unreachable]
    with ThreadPoolExecutor(max(1, len(asked))) as pool:
        found = pool.map(_fetch_raftkv_status, [clients.of([member], timeout) for member in asked])
        pages = {member.name: page for member, page in zip(asked, found, strict=True) if page is not None}
    members = {member.name: _member_details(pages.get(member.name), pages) for member in layout.members}
    return ClusterDetails(members, tuple(describe_faults(_faults(layout, unreachable))))


def _faults(layout: Layout, unreachable: Sequence[str]) -> dict[str, dict[str, Any] | None]:
    if not layout.chaos:
        return {}
    try:
        return ClusterFaults(layout, unreachable).look()
    except (LocalError, OSError):  # the token file is missing, so faults can be neither set nor read
        return {}


def _fetch_raftkv_status(client: SyncClient) -> dict[str, Any] | None:
    try:
        page = client.get_json(STATUS_PATH)
    except RaftKvError:
        return None
    return page if "connected" in page else None


def _member_details(page: Mapping[str, Any] | None, pages: Mapping[str, Mapping[str, Any]]) -> MemberDetails:
    """Extract a member's details from its status, and find the members that report a stream to it."""
    if page is None:
        return MemberDetails()
    sees = [name for name, other in pages.items() if page["member_id"] in other["connected"]]
    store = page["store"]
    return MemberDetails(
        tuple(sees),
        page["last_index"],
        page["snapshot_index"],
        store["revision"],
        store["keys"],
        store["bytes"],
    )
