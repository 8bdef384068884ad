"""Size reduction for documents: full detail around the failure or the end, and less elsewhere."""

import math
from collections.abc import Iterator
from typing import Any, NamedTuple

Document = dict[str, Any]
Item = dict[str, Any]

DETAIL_SECONDS = (20.0, 10.0, 5.0, 3.0, 2.0, 1.0, 0.5, 0.2)
"""Seconds kept in full on each side of the failure. The values are tried in turn until the page fits."""

MAX_EARLIER_ENTRIES = 200
"""Log entries kept from before the detailed interval, at the strongest reduction."""


class Interval(NamedTuple):
    """The interval that is kept in full detail, in seconds."""

    since: float
    until: float

    def overlaps(self, begin: float, end: float) -> bool:
        """Return whether the interval overlaps the one from ``begin`` to ``end``."""
        return begin <= self.until and end >= self.since


def thinned(document: Document) -> Iterator[Document]:
    """Yield the document, then smaller and smaller versions, each with a note on what it omits.

    The smaller versions have no chapters and no reference run, because those refer to step numbers.
    """
    yield document
    document = {key: value for key, value in document.items() if key not in ("chapters", "reference")}
    for min_weight in (2, 3):
        for seconds in DETAIL_SECONDS:
            middle, begin, end = _focus_time(document), document["begin"], document["end"]
            full = Interval(max(begin, middle - seconds), min(end, middle + seconds))
            if full != (begin, end):
                yield _thin(document, full, min_weight)


def _focus_time(document: Document) -> float:
    """Return the time of the failure, or the end of the run if there is none."""
    failure = document["failure"]
    when: float = document["steps"][failure["step"]]["t"] if failure else document["end"]
    return when


def _thin(document: Document, full: Interval, min_weight: int) -> Document:
    """Keep the interval ``full``, and outside it only items of at least ``min_weight`` (3 keeps none)."""
    messages, places = _choose(
        document["messages"],
        [
            full.overlaps(one["sent"], _ends(one)) or one.get("weight", 1) >= min_weight
            for one in document["messages"]
        ],
    )
    steps, failure = _steps(document, full, min_weight, places)
    smaller = {**document, "messages": messages, "steps": steps, "failure": failure}
    smaller["operations"] = [
        one for one in document["operations"] if full.overlaps(one["begin"], _or_never(one["end"]))
    ]
    if min_weight > 2:
        for kind in ("cuts", "spans"):
            smaller[kind] = [one for one in document[kind] if full.overlaps(one["begin"], one["end"])]
        smaller["begin"], smaller["end"] = full
    smaller["notes"] = [*document["notes"], _note(full, min_weight)]
    return _without_unused_entries(smaller)


def _note(full: Interval, min_weight: int) -> str:
    what = (
        "only role changes, crashes, elections and faults are shown"
        if min_weight == 2
        else "nothing is shown"
    )
    note = (
        f"The run is too long for one page. It is shown in full from {full.since:.3f} s to "
        f"{full.until:.3f} s. Outside that interval, {what}."
    )
    if min_weight > 2:
        note += f" Each log keeps its last {MAX_EARLIER_ENTRIES} entries from before that interval."
    return note


def _ends(message: Item) -> float:
    when: Any = message.get("arrived", message.get("lost"))
    return _or_never(when)


def _or_never(end: float | None) -> float:
    return math.inf if end is None else end


def _choose(items: list[Item], keep: list[bool]) -> tuple[list[Item], dict[int, int]]:
    """Return the kept items, and a map from their old positions to the new ones."""
    chosen = [number for number, kept in enumerate(keep) if kept]
    return [items[number] for number in chosen], {number: place for place, number in enumerate(chosen)}


def _steps(
    document: Document, full: Interval, min_weight: int, messages: dict[int, int]
) -> tuple[list[Item], Item | None]:
    """Return the kept steps and the failure. Changes of dropped steps are merged into the next kept step."""
    kept: list[Item] = []
    pending: dict[int | None, Item] = {}
    place, arrived = 0, False
    for number, step in enumerate(document["steps"]):
        if not arrived and step["t"] >= full.since:
            arrived = True
            kept += _summaries(pending, full.since, min_weight)
        if not full.overlaps(step["t"], step["t"]) and step.get("weight", 1) < min_weight:
            pending[step["lane"]] = _merged(pending.get(step["lane"]), step)
            continue
        if document["failure"] and document["failure"]["step"] == number:
            place = len(kept)
        kept.append(_renumbered(_merged(pending.pop(step["lane"], None), step), messages))
    failure = {**document["failure"], "step": place} if document["failure"] else None
    return kept, failure


def _merged(before: Item | None, step: Item) -> Item:
    """Return ``step`` merged with the changes of an earlier step in the same lane."""
    if before is None:
        return step
    joined = dict(step)
    if "set" in before:
        joined["set"] = before["set"] | step.get("set", {})
    if "add" in before:
        joined["add"] = [*before["add"], *step.get("add", ())]
    return joined


def _summaries(pending: dict[int | None, Item], since: float, min_weight: int) -> Iterator[Item]:
    """Yield a summary step for each lane that has pending changes."""
    for lane, step in list(pending.items()):
        if lane is not None and ("set" in step or "add" in step):
            summary: Item = {"t": since, "lane": lane, "text": "changes made by omitted steps"}
            summary |= {key: step[key] for key in ("set", "add") if key in step}
            if min_weight > 2 and "add" in summary:
                summary["add"] = summary["add"][-MAX_EARLIER_ENTRIES:]
            yield summary
    pending.clear()


def _renumbered(step: Item, messages: dict[int, int]) -> Item:
    if "message" not in step:
        return step
    renumbered = {key: value for key, value in step.items() if key != "message"}
    if step["message"] in messages:
        renumbered["message"] = messages[step["message"]]
    return renumbered


def _without_unused_entries(document: Document) -> Document:
    """Drop the entries that no remaining step refers to."""
    named = sorted({number for step in document["steps"] for number in step.get("add", ())})
    place = {number: position for position, number in enumerate(named)}
    document["entries"] = [document["entries"][number] for number in named]
    document["steps"] = [
        {**step, "add": [place[number] for number in step["add"]]} if "add" in step else step
        for step in document["steps"]
    ]
    return document
