"""Records the responses of a multi-member scenario, so that two clusters can be compared.

Ids and URLs depend on the ports, so they are replaced by member names.
"""

import json
import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from raftkv.lab.cluster.processes import wait_until
from tests.differential import normalise
from tests.differential.cases.members import LIST
from tests.differential.reference import ETCD, as_released
from tests.differential.report import TALLY
from tests.differential.steps import Call
from tests.differential.systems import SECONDS, System
from tests.e2e.members import RAFTKV, Place

LOGS = r'"raft\w+":"\d+"|"dbSize\w*":"\d+"|"(?:cluster_id|raft_term)":"\d+"'
NEW = "http://127.0.0.1:1"


Exchange = tuple[str, int, str]
"""The member and the request's path; the status; the body."""


def urls_of(place: Place) -> dict[str, str]:
    return {"initial_advertise_peer_urls": place.peer_url, "advertise_client_urls": place.client_url}


class Scenario:
    """Sends requests to the members of one cluster, and records the responses."""

    def __init__(self, places: Sequence[Place]) -> None:
        self._members = {place.name: System((), place, urls_of(place)) for place in places}
        self._names = {place.client_url: f"<{place.name} client>" for place in places}
        self._names |= {place.peer_url: f"<{place.name} peer>" for place in places}
        self.told: list[Exchange] = []

    def learn_ids(self) -> dict[str, str]:
        """Wait until all members have published their names, and return their ids.

        From now on, names are recorded in place of these ids.
        """
        first = next(iter(self._members))
        self.until(first, LIST, lambda found: all("name" in member for member in found["members"]))
        ids = {member["name"]: member["ID"] for member in self.peek(first, LIST)["members"]}
        self._names |= {number: f"<{name}>" for name, number in ids.items()}
        return ids

    def ask(self, name: str, request: Call) -> None:
        """Send a request to a member and record the response."""
        self.told.append(self._asked(name, request))

    def ask_until(self, name: str, request: Call, status: int) -> None:
        """Repeat a request until it gets this status, and record only that response."""

        def answered() -> bool:
            last = self._asked(name, request)
            if last[1] == status:
                self.told.append(last)
            return last[1] == status

        assert wait_until(answered, SECONDS), self._asked(name, request)

    def _asked(self, name: str, request: Call) -> Exchange:
        status, _, body = self._members[name].ask(request)
        text = re.sub(LOGS, '"#"', as_released(body.decode()))
        text = re.sub(*normalise.PATCH_RELEASE[:2], text)
        for value, told in self._names.items():
            text = text.replace(value, told)
        text = normalise.in_order(re.sub(r'"ID":"\d+"', '"ID":"#"', text))
        return f"{name} {request.path}", status, text

    def peek(self, name: str, request: Call) -> Any:
        """Send a request to a member without recording the response."""
        return json.loads(self._members[name].ask(request)[2])

    def until(self, name: str, request: Call, holds: Callable[[Any], bool]) -> None:
        assert wait_until(lambda: holds(self.peek(name, request)), SECONDS), self.peek(name, request)

    def close(self) -> None:
        for member in self._members.values():
            member.close()


def by_role(told: Sequence[Exchange], roles: dict[str, str]) -> list[Exchange]:
    """Replace member names by their roles in the scenario, because the first leader is random."""

    def renamed(text: str) -> str:
        return re.sub(r"\bn[123]\b", lambda match: roles[match[0]], text)

    return [(renamed(what), status, normalise.in_order(renamed(text))) for what, status, text in told]


def check_matches_etcd(scenario: Callable[[Sequence[str], Path], list[Exchange]], directory: Path) -> None:
    """Run a scenario on etcd and then on raftkv; fail at the first response that differs."""
    TALLY.cases += 1
    wanted = scenario(ETCD, directory / "etcd")
    got = scenario(RAFTKV, directory / "raftkv")
    for theirs, ours in zip(wanted, got, strict=True):
        assert ours == theirs, f"raftkv returned {ours}, etcd {theirs}"
    TALLY.same += 1
