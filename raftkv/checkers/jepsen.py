"""What Jepsen says of clients: in its log, and in EDN or JSON.

What is no event of a client (other log lines, the nemesis) is passed over. The values of
``jepsen.independent``, ``[key value]``, are taken apart. ``:fail`` did not happen, and a read of nil has
observed nothing; but in the log a failed cas without an error has compared unequal, and nil is what was read.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, NamedTuple

from raftkv.checkers import edn
from raftkv.checkers.history import Event, HistoryError
from raftkv.checkers.json_lines import NEMESIS
from raftkv.checkers.keyed_events import TYPES, compared, keyed_event
from raftkv.checkers.objects import has_objects, read_objects

_EVENT = r"(?P<process>\d+)[ \t]+:(?P<type>invoke|ok|fail|info)[ \t]+(?P<rest>.*)"
_LOG_LINE = re.compile(r"\bjepsen\.util(?: -|:) " + _EVENT)
_BARE_LINE = re.compile("^" + _EVENT, re.MULTILINE)

_UNEQUAL = (None, ":value-mismatch")
"""The errors with which a cas that failed has compared."""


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
    return not has_objects(text) and bool(_LOG_LINE.search(text) or _BARE_LINE.search(text))


def log_events(text: str, name: str) -> Iterator[Event]:
    """Read lines ``jepsen.util - PROCESS :TYPE :F VALUE``; in ``history.txt`` the process is first."""
    form = _LOG_LINE if _LOG_LINE.search(text) else _BARE_LINE  # a log's report repeats events, bare
    told: list[ClientEvent] = []
    errors = []
    for number, line in enumerate(text.split("\n"), 1):
        if found := form.search(line):
            place = f"{name}:{number}"
            function, value, error = _columns(found["rest"], place)
            told.append(ClientEvent(place, int(found["process"]), found["type"], function, None, value))
            errors.append(value if isinstance(value, edn.Keyword) else error)  # older logs have it there
    for event, error in zip(apart(told), errors, strict=True):
        made = keyed_event(event.place, event.process, event.type, event[3:])
        yield compared(made) if error in _UNEQUAL else made


def _columns(text: str, place: str) -> tuple[Any, ...]:
    """Return operation, value and the beginning of the error, which may be any text."""
    values: list[Any] = []
    try:
        for _, value in islice(edn.Reader(text).values(), 3):
            values.append(value)
    except edn.EdnError as error:
        if len(values) < 2:
            raise HistoryError(place, str(error)) from None
        values.append(text)
    if not values:
        raise HistoryError(place, "an event without an operation")
    return (*values, None, None)[:3]


def keyed_events(text: str, name: str, *, nil_is_read: bool) -> Iterator[Event]:
    """Read operations on single keys from EDN, or from JSON without a header."""
    for event in client_events(read_objects(text, name), nil_is_read=nil_is_read):
        yield keyed_event(event.place, event.process, event.type, event[3:])


def client_events(objects: Iterable[tuple[str, Any]], *, nil_is_read: bool = False) -> list[ClientEvent]:
    """Return what objects tell of clients. Raises ``HistoryError`` for what is no event.

    ``nil_is_read``: nil is a value like any other, and not what a read has that saw nothing.
    """
    told = []
    for place, item in objects:
        if not isinstance(item, dict):
            raise HistoryError(place, f"expected an event, a map: {str(item)[:40]!r}")
        process, kind = item.get("process"), item.get("type")
        if kind not in TYPES or process is None:
            raise HistoryError(place, "an event needs a process and a type of invoke, ok, fail or info")
        if process == NEMESIS or (isinstance(process, str) and kind == "info"):
            continue
        if type(process) is not int:
            raise HistoryError(place, f"a client's process is a whole number: {process!r}")
        told.append(ClientEvent(place, process, str(kind), item.get("f"), item.get("key"), item.get("value")))
    return [event if nil_is_read else _unread(event) for event in apart(told)]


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
            case _ if event.key is not None:
                return False
            case "invoke", "read" | "get", [_, None]:
                return True
            case "invoke", "read" | "get", _:
                return False
            case "invoke", "cas", [int() | str(), [_, _]]:
                found = True
    return found
