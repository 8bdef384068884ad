"""Version order of each list, inferred from its reads, and the reads that no order explains.

Lists only grow, so the longest read of a list gives the order of its elements, and every other read must be a
prefix of it. The anomalies found here concern one key alone.
"""

from collections.abc import Hashable, Iterator, Sequence
from typing import NamedTuple

from raftkv.lab.checkers.elle.transactions import Elements, Read, Transactions, anomaly, format_list
from raftkv.lab.checkers.history import Operation, Outcome
from raftkv.lab.checkers.values import show, show_name
from raftkv.lab.checkers.verdict import Anomaly


class VersionOrder(NamedTuple):
    """The version order of one key.

    ``reads`` are the reads that are a prefix of it. ``seen`` has every element that any read observed.
    ``sound`` is false if the order contains an element twice.
    """

    key: Hashable
    elements: Elements
    reads: list[Read]
    seen: set[Hashable]
    sound: bool


def orders_of(found: Transactions) -> tuple[list[VersionOrder], list[Anomaly]]:
    """Return each key's version order, and the first example of each read anomaly for each key."""
    orders: list[VersionOrder] = []
    anomalies: list[Anomaly] = []
    for key in found.writers | found.reads:
        order, strays = _order(key, found.reads.get(key, []))
        orders.append(order)
        anomalies += _read_anomalies(found, order, strays)
    return orders, anomalies


def _order(key: Hashable, reads: list[Read]) -> tuple[VersionOrder, list[Read]]:
    """Return a key's version order, and the reads that are not a prefix of it."""
    longest = max(reads, key=lambda read: len(read.elements), default=Read(0, (), 0)).elements
    prefixes: list[Read] = []
    strays: list[Read] = []
    for read in reads:
        elements = read.elements
        (prefixes if longest[: len(elements)] == elements else strays).append(read)
    seen = set(longest).union(*(read.elements for read in strays))
    return VersionOrder(key, longest, prefixes, seen, len(set(longest)) == len(longest)), strays


def _read_anomalies(found: Transactions, order: VersionOrder, strays: list[Read]) -> Iterator[Anomaly]:
    """Yield the anomalies in the reads of one key."""
    key, reads = order.key, found.reads.get(order.key, [])
    if strays:
        yield _incompatible(found, order, strays[0])
    for read in reads if not order.sound else strays:
        if len(set(read.elements)) < len(read.elements):
            twice = show(_duplicate(read.elements))
            text = f"T1 read {twice} twice in {show_name(key)}: {format_list(read.elements)}"
            yield anomaly("duplicate-elements", [text], [found.operations[read.reader]])
            break
    yield from _writers(found, order, reads)
    yield from _intermediate(found, order, reads)
    if order.sound:
        yield from _own_order(found, order)


def _duplicate(elements: Elements) -> Hashable:
    """Return an element that occurs twice."""
    return next(element for place, element in enumerate(elements) if element in elements[:place])


def _reader_of(order: VersionOrder, longest: Sequence[Read]) -> Read:
    """Return the read that the order comes from."""
    return next(read for read in longest if read.elements == order.elements)


def _incompatible(found: Transactions, order: VersionOrder, stray: Read) -> Anomaly:
    longest = _reader_of(order, order.reads)
    text = f"T1 read {show_name(order.key)} as {format_list(stray.elements)}, "
    text += f"T2 as {format_list(order.elements)}: "
    pair = [found.operations[stray.reader], found.operations[longest.reader]]
    return anomaly("incompatible-order", [text + "neither is a prefix of the other"], pair)


def _writers(found: Transactions, order: VersionOrder, reads: Sequence[Read]) -> Iterator[Anomaly]:
    """Yield a read of an element that a failed transaction appended (G1a), and of one that none appended."""
    writers = found.writers.get(order.key, {})
    failed = [one for one in order.seen if one in writers and _has_failed(found, writers[one])]
    garbage = [one for one in order.seen if one not in writers]
    for name, elements in (("G1a", set(failed)), ("garbage-read", set(garbage))):
        if not elements:
            continue
        read = next(read for read in reads if not elements.isdisjoint(read.elements))
        element = next(one for one in read.elements if one in elements)
        reader = found.operations[read.reader]
        if name == "G1a":
            text = f"T2 observed T1's append of {show(element)} to {show_name(order.key)}, but T1 failed"
            yield anomaly(name, [text], [found.operations[writers[element]], reader])
        else:
            text = f"T1 observed {show(element)} in {show_name(order.key)}, which no transaction appended"
            yield anomaly(name, [text], [reader])


def _has_failed(found: Transactions, number: int) -> bool:
    return found.operations[number].outcome is Outcome.FAIL


def _intermediate(found: Transactions, order: VersionOrder, reads: Sequence[Read]) -> Iterator[Anomaly]:
    """Yield a read that observed only some of another transaction's appends (G1b)."""
    key, writers = order.key, found.writers.get(order.key, {})
    for read in reads:
        others = len(read.elements) - read.own
        last = read.elements[others - 1] if others else None
        writer = writers.get(last) if others else None
        if writer is None or writer == read.reader:
            continue
        appended = found.appends[writer][key]
        if appended[-1] != last:
            text = f"T2 observed T1's append of {show(last)} to {show_name(key)}"
            text += f", but not its append of {show(appended[-1])}"
            yield anomaly("G1b", [text], _pair(found, writer, read.reader))
            return


def _pair(found: Transactions, one: int, other: int) -> list[Operation]:
    return [found.operations[one], found.operations[other]]


def _own_order(found: Transactions, order: VersionOrder) -> Iterator[Anomaly]:
    """Yield a transaction whose appends to a key were reordered, or were visible to its own earlier read."""
    key, places = order.key, {element: place for place, element in enumerate(order.elements)}
    latest: dict[int, int] = {}
    writers = found.writers.get(key, {})
    for element in order.elements:
        writer = writers.get(element)
        if writer is None:
            continue
        count = latest[writer] = latest.get(writer, -1) + 1
        wanted = found.appends[writer][key][count]
        if wanted != element:
            text = f"T1 appended {show(wanted)} to {show_name(key)} before {show(element)}"
            text += f", but T2 read {format_list(order.elements)}"
            reader = _reader_of(order, order.reads).reader
            yield anomaly("incompatible-order", [text], _pair(found, writer, reader))
            return
    for read in order.reads:
        before = len(read.elements) - read.own
        for element in found.appends[read.reader].get(key, ()):
            if places.get(element, before) < before:
                text = f"T1 read its own append of {show(element)} to {show_name(key)} before making it"
                yield anomaly("internal", [text], [found.operations[read.reader]])
                return
