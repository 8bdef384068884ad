"""Scenarios with three members get the same responses from etcd and from raftkv."""

from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.differential.calls import everything, put, range_
from tests.differential.cases.lease import grant, keep, left, revoke
from tests.differential.cases.members import LIST, STATUS, add, remove
from tests.differential.cases.services import move
from tests.differential.scenario import Exchange, Scenario, by_role, check_matches_etcd
from tests.e2e.members import Place, running, wait_healthy

pytestmark = pytest.mark.e2e

LINES = "3.unhealthy 4.8.connected 1.members-order 3.not-leader 4.8.move 4.7.new-leader"
NEW = "http://127.0.0.1:1"


def transfer_and_removal(program: Sequence[str], directory: Path) -> list[Exchange]:
    directory.mkdir()
    places = [Place.free(directory, name) for name in ("n1", "n2", "n3")]
    with ExitStack() as stack:
        processes = [stack.enter_context(running(program, place, places)) for place in places]
        wait_healthy(*places)
        scenario = Scenario(places)
        stack.callback(scenario.close)
        ids = scenario.learn_ids()
        names = {number: name for name, number in ids.items()}
        listed = [int(member["ID"]) for member in scenario.peek("n1", LIST)["members"]]
        assert listed == sorted(listed)
        before = names[scenario.peek("n1", STATUS)["leader"]]
        others = [name for name in ids if name != before]
        scenario.ask(before, put("a", "1"))
        for target in (ids[before], "5"):
            scenario.ask(others[0], move(target))
            scenario.ask(before, move(target))
        scenario.ask(before, move(ids[others[0]]))
        scenario.until(before, STATUS, lambda found: found.get("leader") == ids[others[0]])
        scenario.ask(before, everything())
        scenario.ask(others[1], range_("a"))
        gone = processes[places.index(next(place for place in places if place.name == others[1]))]
        gone.kill()
        gone.wait()
        scenario.ask(before, add(NEW, isLearner=True))
        scenario.ask(before, put("a", "2"))
        scenario.ask_until(before, remove(ids[others[1]]), 200)
        scenario.until(others[0], LIST, lambda found: len(found["members"]) == 2)
        scenario.ask(before, put("a", "3"))
        return by_role(scenario.told, dict(zip((before, *others), ("OLD", "NEXT", "GONE"), strict=True)))


def lease_scenario(program: Sequence[str], directory: Path) -> list[Exchange]:
    """Any member grants, renews and revokes leases, and a new leader resets their TTLs."""
    directory.mkdir()
    places = [Place.free(directory, name) for name in ("n1", "n2", "n3")]
    with ExitStack() as stack:
        for place in places:
            stack.enter_context(running(program, place, places))
        wait_healthy(*places)
        scenario = Scenario(places)
        stack.callback(scenario.close)
        ids = scenario.learn_ids()
        names = {number: name for name, number in ids.items()}
        before = names[scenario.peek("n1", STATUS)["leader"]]
        others = [name for name in ids if name != before]
        for lease, name in enumerate((before, *others), start=7):
            scenario.ask(name, grant(lease, 60))
            scenario.ask(name, put(f"k{lease}", "1", lease=lease))
        for name in (before, *others):
            scenario.peek(name, everything())  # a linearizable read brings the member up to date
            scenario.ask(name, keep('{"ID":"7"}{"ID":"8"}{"ID":"9"}{"ID":"10"}'))
        scenario.until(others[0], left(7), lambda found: int(found["TTL"]) < 58)
        scenario.ask(before, move(ids[others[0]]))
        scenario.until(before, left(7), lambda found: int(found["TTL"]) >= 59)
        for name in (before, *others):
            scenario.ask(name, keep('{"ID":"7"}'))
        scenario.ask(before, revoke(7))
        scenario.ask(others[1], revoke(8))
        for name in (before, *others):
            scenario.ask(name, everything())
            scenario.ask(name, keep('{"ID":"7"}'))
            scenario.ask(name, left(7))
        return by_role(scenario.told, dict(zip((before, *others), ("OLD", "NEXT", "THIRD"), strict=True)))


def test_leases_across_three_members_match_etcd(tmp_path: Path) -> None:
    check_matches_etcd(lease_scenario, tmp_path)


def test_leadership_transfer_and_member_removal_match_etcd(tmp_path: Path) -> None:
    check_matches_etcd(transfer_and_removal, tmp_path)
