"""What Jepsen says of clients: in its log, and in EDN or JSON.

What is no event of a client (other log lines, the nemesis) is passed over. The values of
``jepsen.independent``, ``[key value]``, are taken apart. ``:fail`` did not happen, and a read of nil has
observed nothing; but in the log a failed cas without an error has compared unequal, and nil is what was read.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from raftkv.checkers import edn
from raftkv.checkers.history import Event, HistoryError
from raftkv.checkers.json_lines import NEMESIS
from raftkv.checkers.keyed_events import TYPES, compared, keyed_event
from raftkv.checkers.objects import read_objects

_LOG_LINE = re.compile(
    r"(?:^|\bjepsen\.util(?: -|:) )(?P<process>\d+)\s+:(?P<type>invoke|ok|fail|info)\s+(?P<rest>.*)",
    re.MULTILINE,
)


class ClientEvent(NamedTuple):
    """What a history says of a client, with ``f`` and ``value`` as Jepsen has them."""

    place: str
    process: int
    type: str
    f: Any
    key: Any
    value: Any


def is_log(text: str) -> bool:
    """Tell whether a text has a line of Jepsen's log, or of its ``history.txt``, that tells of a client."""
    return _LOG_LINE.search(text) is not None


def log_events(text: str, name: str) -> Iterator[Event]:
    """Read lines ``jepsen.util - PROCESS :TYPE :F VALUE``; in ``history.txt`` the process is first."""
    told: list[ClientEvent] = []
    mistaken: set[str] = set()
    for number, line in enumerate(text.split("\n"), 1):
        if found := _LOG_LINE.search(line):
            place = f"{name}:{number}"
            try:
                values = [value for _, value in edn.Reader(found["rest"]).values()]
            except edn.EdnError as error:
                raise HistoryError(place, str(error)) from None
            if not values:
                raise HistoryError(place, "an event without an operation")
            function, value = (*values, None)[:2]
            told.append(ClientEvent(place, int(found["process"]), found["type"], function, None, value))
            if len(values) > 2:
                mistaken.add(place)
    for event in apart(told):
        made = keyed_event(event.place, event.process, event.type, event[3:])
        yield made if event.place in mistaken else compared(made)


def keyed_events(text: str, name: str) -> Iterator[Event]:
    """Read operations on single keys from EDN, or from JSON without a header."""
    for event in client_events(read_objects(text, name)):
        yield keyed_event(event.place, event.process, event.type, event[3:])


def client_events(objects: Iterable[tuple[str, Any]]) -> list[ClientEvent]:
    """Return what objects tell of clients. Raises ``HistoryError`` for what is no event."""
    told = []
    for place, item in objects:
        if not isinstance(item, dict):
            raise HistoryError(place, f"expected an event, a map: {str(item)[:40]!r}")
        process, kind = item.get("process"), item.get("type")
        if kind not in TYPES or process is None:
            raise HistoryError(place, "an event needs a process and a type of invoke, ok, fail or info")
        if process == NEMESIS:
            continue
        if type(process) is not int:
            raise HistoryError(place, f"a client's process is a whole number: {process!r}")
        told.append(ClientEvent(place, process, str(kind), item.get("f"), item.get("key"), item.get("value")))
    return [_unread(event) for event in apart(told)]


def _unread(event: ClientEvent) -> ClientEvent:
    is_unread = event.type == "ok" and event.f == "read" and event.value is None
    return event._replace(type="fail") if is_unread else event


def apart(events: list[ClientEvent]) -> list[ClientEvent]:
    """Return events with the keys and the values of ``jepsen.independent``, where they are from there."""
    if not _have_keys(events):
        return events
    keys: dict[int, Any] = {}
    found = []
    for event in events:
        match event.value:
            case [key, value]:
                if event.type == "invoke":
                    keys[event.process] = key
            case _ if event.type in ("invoke", "ok"):
                raise HistoryError(event.place, f"no [key value], as others have it: {event.value!r}")
            case _:  # what is said of an error
                key, value = keys.get(event.process), None
        found.append(event._replace(key=key, value=value))
    return found


def _have_keys(events: list[ClientEvent]) -> bool:
    """Tell whether values are ``[key value]``.

    Nothing marks that. It shows in a read, which is called with ``[key nil]`` and else with nil, and without
    reads in a cas, which is called with ``[key [from to]]`` and else with ``[from to]``.
    """
    found = False
    for event in events:
        match event.type, str(event.f).removeprefix(":"), event.value:
            case "invoke", "read", [_, None]:
                return True
            case "invoke", "read", _:
                return False
            case "invoke", "cas", [_, [_, _]]:
                found = True
    return found
