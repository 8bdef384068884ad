"""One member's swimlane in a timeline: derives what each step of its core changed."""

from collections.abc import Callable
from typing import Any

from raftkv.lab.invariants.ledger import (
    ChangeProposed,
    Compacted,
    Persisted,
    Proposed,
    ReadAsked,
    Received,
    Reported,
    Started,
    Step,
    Ticked,
    TransferAsked,
)
from raftkv.lab.sim.scenario import member_name
from raftkv.raft import Entry, Message, Status
from raftkv.raft.messages import Heartbeat, HeartbeatReply
from raftkv.server.api.debug.wording import state_of

MAX_PENDING_MESSAGES = 1000
"""Delivered messages remembered until the core steps them. Older ones are assumed to have been dropped."""

KEY_FIELDS = ("role", "term", "vote", "snapshot")
"""A step that changes one of these fields gets the highest weight."""


class Swimlane:
    """One member's row in a timeline, which tracks what each step of its core changes.

    ``number`` is the row's position. ``event_texts`` describes the events since the last step. ``known``
    holds the latest value of each field in the ``set`` objects of the document's steps.
    """

    def __init__(self, number: int) -> None:
        self.number = number
        self.known: dict[str, Any] = {}
        self.event_texts: list[str] = []
        self._log: dict[int, Entry] = {}
        self._last_event: object = None
        self._waiting: list[tuple[Message, int]] = []

    def arrived(self, message: Message, number: int) -> None:
        """Remember a delivered message until the core steps it."""
        self._waiting = [*self._waiting[-MAX_PENDING_MESSAGES:], (message, number)]

    def ended(self) -> None:
        """Reset the lane when the member stops."""
        self._waiting.clear()
        self.event_texts.clear()
        self._last_event = None

    def set(self, **values: Any) -> dict[str, Any]:
        """Update ``known`` and return the values that changed."""
        changed = {name: value for name, value in values.items() if self.known.get(name) != value}
        self.known |= changed
        return changed

    def document_step(self, step: Step, place: Callable[[Entry], int]) -> dict[str, Any] | None:
        """Convert a core step to a document step without a time, or return None if nothing visible happened.

        ``place`` returns an entry's position in the document's list of entries.
        """
        added = self._new_entries(step.after)
        changed = self.set(**state_of(step.after, member_name))
        is_new = step.event is not self._last_event
        self._last_event = step.event
        if not (changed or added or self.event_texts or (is_new and isinstance(step.event, Received))):
            return None
        found: dict[str, Any] = {"lane": self.number, "text": self._text(step)}
        if (weight := _weight(step, changed, event_texts=bool(self.event_texts))) != 1:
            found["weight"] = weight
        if is_new and (number := self._message(step)) is not None:
            found["message"] = number
        if changed:
            found["set"] = changed
        if added:
            found["add"] = [place(entry) for entry in added]
        self.event_texts = []
        return found

    def _new_entries(self, after: Status) -> list[Entry]:
        """Return the new and replaced log entries, and forget truncated ones."""
        log, fresh = after.log, []
        for index in range(log.last_index, log.first_index - 1, -1):
            entry = log.slice(index, index)[0]
            if self._log.get(index) == entry:
                break
            fresh.append(entry)
        for index in range(log.last_index + 1, self.known.get("last", 0) + 1):
            self._log.pop(index, None)
        self._log |= {entry.index: entry for entry in fresh}
        return fresh[::-1]

    def _text(self, step: Step) -> str:
        text = _event_text(step)
        if self.event_texts:
            return f"{text}: {'; '.join(self.event_texts)}"
        return text

    def _message(self, step: Step) -> int | None:
        """Return the number of the message that a step receives, if any, and stop tracking it."""
        if not isinstance(step.event, Received):
            return None
        for place, (message, number) in enumerate(self._waiting):
            if message == step.event.message:
                del self._waiting[place]
                return number
        return None


def _weight(step: Step, changed: dict[str, Any], *, event_texts: bool) -> int:
    if any(name in changed for name in KEY_FIELDS):
        return 2
    beat = isinstance(step.event, Received) and isinstance(step.event.message, Heartbeat | HeartbeatReply)
    quiet = beat or isinstance(step.event, Reported | Ticked)
    return 0 if quiet and not event_texts and not set(changed) - {"applied"} else 1


def _event_text(step: Step) -> str:
    match step.event:
        case Started():
            return f"starts in term {step.after.term} with last index {step.after.log.last_index}"
        case Received(message):
            return f"receives {type(message).__name__} from {member_name(message.source)}"
        case Proposed():
            return "a command is proposed"
        case ReadAsked():
            return "a read index is requested"
        case ChangeProposed(change):
            return f"a membership change is proposed: {change.kind.value} {member_name(change.member)}"
        case TransferAsked(target):
            return f"is asked to transfer leadership to {member_name(target)}"
        case Compacted(snapshot, _):
            return f"has a snapshot at index {snapshot.index}"
        case Reported(peer):
            about = "the restart of" if step.restarted_peer else "the link to"
            return f"gets a report about {about} {member_name(peer)}"
        case Persisted():
            return f"its log is durable up to index {step.after.durable_index}"
        case _:
            return "time passes"
