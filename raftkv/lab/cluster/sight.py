"""What members show on raftkv's own pages: who reaches whom, and how much each holds."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from raftkv.client import SyncClient
from raftkv.errors import RaftKvError
from raftkv.lab.cluster.clients import Clients
from raftkv.lab.cluster.errors import LocalError
from raftkv.lab.cluster.faults import Faults, in_words
from raftkv.lab.cluster.layout import Layout

PAGE = "/raftkv/v1/status"


class MemberSight(NamedTuple):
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


class Sight(NamedTuple):
    """The details of all members by name, and a description of each active fault."""

    members: Mapping[str, MemberSight]
    faults: tuple[str, ...]


def see(layout: Layout, silent: Sequence[str], timeout: float, clients: Clients) -> Sight:
    """Fetch the details of all members except the ``unreachable`` ones. With authentication, this needs root.

    A sees B if B responds and reports that its stream to A is up, so no member's claim about another member
    is trusted.
    """
    asked = [member for member in layout.members if member.name not in silent]
    with ThreadPoolExecutor(max(1, len(asked))) as pool:
        found = pool.map(_page, [clients.of([member], timeout) for member in asked])
        pages = {member.name: page for member, page in zip(asked, found, strict=True) if page is not None}
    members = {member.name: _member(pages.get(member.name), pages) for member in layout.members}
    return Sight(members, tuple(in_words(_faults(layout, silent))))


def _faults(layout: Layout, silent: Sequence[str]) -> dict[str, dict[str, Any] | None]:
    if not layout.chaos:
        return {}
    try:
        return Faults(layout, silent).look()
    except (LocalError, OSError):  # the token file is missing, so faults can be neither set nor read
        return {}


def _page(client: SyncClient) -> dict[str, Any] | None:
    try:
        page = client.get_json(PAGE)
    except RaftKvError:
        return None
    return page if "connected" in page else None


def _member(page: Mapping[str, Any] | None, pages: Mapping[str, Mapping[str, Any]]) -> MemberSight:
    """Extract a member's details from its status, and find the members that report a stream to it."""
    if page is None:
        return MemberSight()
    sees = [name for name, other in pages.items() if page["member_id"] in other["connected"]]
    store = page["store"]
    return MemberSight(
        tuple(sees),
        page["last_index"],
        page["snapshot_index"],
        store["revision"],
        store["keys"],
        store["bytes"],
    )
