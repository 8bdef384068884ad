"""Changes of a local cluster's members through its API, with patience where the cluster asks for it."""

from collections.abc import Callable, Sequence
from typing import Any

from raftkv.client import Refused
from raftkv.lab.cluster.clients import Clients
from raftkv.lab.cluster.errors import NotHealthy, verb
from raftkv.lab.cluster.layout import MemberPlace
from raftkv.lab.cluster.processes import wait_until

PATIENCE_SECONDS = 20.0
"""How long a change is tried: members count as connected five seconds after they are."""

LATER = frozenset(
    {
        "etcdserver: unhealthy cluster",
        "etcdserver: re-configuration failed due to not enough started members",
        "etcdserver: can only promote a learner member which is in sync with leader",
    }
)
"""Refusals after which nothing has changed, and that pass by themselves."""


class Membership:
    """The members as a running cluster has them; ``asked`` are those that can be asked.

    ``note`` is told why a change has to wait. Methods raise what ``SyncClient`` does, and ``NotHealthy``.
    """

    def __init__(self, asked: Sequence[MemberPlace], note: Callable[[str], None], clients: Clients) -> None:
        self._client = clients.of(asked)
        self._note = note

    def add_learner(self, member: MemberPlace) -> int:
        """Add a member that has no vote yet; return its id."""
        answer = self._change("add", {"peerURLs": [member.peer_url], "isLearner": True})
        return int(answer["member"]["ID"])

    def promote(self, number: int) -> None:
        """Let a learner vote, as soon as it has caught up."""
        self._change("promote", {"ID": str(number)})

    def remove(self, member: MemberPlace) -> bool:
        """Take a member out for good; False when it is not in the cluster any more."""
        for known in self._client.members():
            if member.peer_url in known.get("peerURLs", []):
                self._change("remove", {"ID": known["ID"]})
                return True
        return False

    def _change(self, change: str, body: dict[str, Any]) -> dict[str, Any]:
        refusals: list[Refused] = []
        answers: list[dict[str, Any]] = []

        def settled() -> bool:
            try:
                answers.append(self._client.change_members(change, body))
            except Refused as refusal:
                if str(refusal) not in LATER:
                    raise
                refusals.append(refusal)
                self._note(f"not yet: {refusal}")
            return bool(answers)

        try:
            if not wait_until(settled, PATIENCE_SECONDS, 0.2):
                raise NotHealthy(
                    f"members change only while the cluster is well ({refusals[-1]}): all have to run and to "
                    f"be connected; look at: {verb('status')}"
                )
        finally:
            self._note("")
        return answers[0]
