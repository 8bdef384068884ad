"""Swimlanes: each core step shows only what changed, and each message appears once."""

from random import Random
from typing import Any

import pytest

from raftkv.lab.invariants.ledger import Event, Received, Started, Step, Ticked
from raftkv.lab.sim.lane import Swimlane
from raftkv.raft import Entry, EntryKind, HardState, Message, bootstrap_entry, make_core
from raftkv.raft.messages import AppendEntries, Heartbeat

FIRST = bootstrap_entry((1, 2, 3), b"")


class Member:
    """A follower, its swimlane, and the entries listed in the document so far."""

    def __init__(self) -> None:
        self.core = make_core(1, [FIRST], HardState(term=1, commit=1), rng=Random(1))
        self.lane = Swimlane(0)
        self.entries: list[Entry] = []

    def show(self, event: Event) -> dict[str, Any] | None:
        """Return the document step for an event that the core has processed."""
        return self.lane.document_step(Step(1, None, event, self.core.status(), (), ()), self.place)

    def place(self, entry: Entry) -> int:
        if entry not in self.entries:
            self.entries.append(entry)
        return self.entries.index(entry)

    def take(self, message: Message, number: int) -> dict[str, Any] | None:
        """Deliver a message to the core and return its document step."""
        self.lane.arrived(message, number)
        self.core.step(message)
        return self.show(Received(message))


@pytest.fixture
def member() -> Member:
    member = Member()
    assert member.show(Started(HardState(term=1, commit=1), [FIRST])) == {
        "lane": 0,
        "text": "starts in term 1 with last index 1",
        "weight": 2,
        "set": {
            "role": "follower",
            "term": 1,
            "vote": "",
            "leader": "",
            "commit": 1,
            "applied": 0,
            "durable": 1,
            "first": 1,
            "last": 1,
            "snapshot": 0,
        },
        "add": [0],
    }
    return member


def append(source: int, term: int, prev: tuple[int, int], *terms: int) -> AppendEntries:
    entries = tuple(
        Entry(one, prev[0] + place, EntryKind.NOOP, b"") for place, one in enumerate(terms, start=1)
    )
    return AppendEntries(source, 1, term, prev[0], prev[1], entries, 1)


def test_step_lists_new_entries_and_changed_fields(member: Member) -> None:
    assert member.take(append(2, 2, (1, 1), 2, 2), 7) == {
        "lane": 0,
        "text": "receives AppendEntries from n2",
        "weight": 2,
        "message": 7,
        "set": {"term": 2, "leader": "n2", "last": 3},
        "add": [1, 2],
    }


def test_step_lists_only_the_replaced_entries(member: Member) -> None:
    member.take(append(2, 2, (1, 1), 2, 2, 2), 0)
    found = member.take(append(3, 3, (2, 2), 3), 1)
    assert found is not None
    assert found["set"] == {"term": 3, "leader": "n3", "last": 3}
    assert [member.entries[place] for place in found["add"]] == [Entry(3, 3, EntryKind.NOOP, b"")]


def test_entry_that_returns_after_truncation_is_listed_again(member: Member) -> None:
    member.take(append(2, 2, (1, 1), 2, 2, 2), 0)
    member.take(append(3, 3, (1, 1), 3), 1)
    found = member.take(append(3, 3, (2, 3), 2, 2), 2)
    assert found is not None
    assert [member.entries[place].index for place in found["add"]] == [3, 4]


def test_heartbeat_without_changes_has_the_lowest_weight(member: Member) -> None:
    beat = Heartbeat(2, 1, 1, 1, 1)
    member.take(beat, 0)
    assert member.take(beat, 1) == {
        "lane": 0,
        "text": "receives Heartbeat from n2",
        "weight": 0,
        "message": 1,
    }


def test_repeated_event_without_changes_is_not_a_step(member: Member) -> None:
    beat = Heartbeat(2, 1, 1, 1, 1)
    member.core.step(beat)
    event = Received(beat)
    assert member.show(event) is not None
    assert member.show(event) is None


def test_tick_without_changes_is_not_a_step(member: Member) -> None:
    member.core.tick()
    assert member.show(Ticked()) is None


def test_core_events_are_part_of_the_next_step(member: Member) -> None:
    member.lane.event_texts.append("became leader")
    assert member.show(Ticked()) == {"lane": 0, "text": "time passes: became leader"}
    assert member.show(Ticked()) is None


def test_stop_discards_pending_messages_and_events(member: Member) -> None:
    beat = Heartbeat(2, 1, 1, 1, 1)
    member.lane.arrived(beat, 3)
    member.lane.event_texts.append("an unreported event")
    member.lane.ended()
    found = member.show(Received(beat))
    assert found is not None
    assert "message" not in found
    assert found["text"] == "receives Heartbeat from n2"
