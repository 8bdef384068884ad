"""Detects reads whose result was recorded in another field than ``value``."""

import re
from collections.abc import Mapping
from typing import Any

from raftkv.lab.checkers.history import HistoryError
from raftkv.lab.checkers.values import show

_RESULT = re.compile(
    r"(read.?)?(results?|res|output|out|ret|return|answer|reply|resp|response|data|val|values?)"
)
_METADATA = re.compile(
    r"node|host|server|member|leader|endpoint|client|thread|latency|duration|elapsed|took|time|debug|status"
    r"|attempt|retr|term|rev|version|index|(?<![a-z])id$"
)


class ExtraFields:
    """Collects the fields that no model reads, by the kind of event that has them."""

    def __init__(self) -> None:
        self._with_null: dict[str, tuple[str, Any]] = {}
        self._with_value: set[str] = set()
        self._elsewhere: set[str] = set()
        self._any_value = False

    def add(self, place: str, fields: Mapping[str, Any], results: list[Any]) -> None:
        """Record the extra fields of an event. ``results`` are the values that it read, if any."""
        if not results:
            self._elsewhere.update(fields)
        elif any(one is not None for one in results):
            self._any_value = True
            self._with_value.update(fields)
        else:
            for name, value in fields.items():
                if value is not False and value not in (None, "", "ok", "OK", [], (), {}):
                    self._with_null.setdefault(name, (place, value))

    def check(self) -> None:
        """Raise ``HistoryError`` if a field of a null read may hold its result.

        That is a field with a name such as ``result``, or, if all reads are null, one that only they have.
        """
        for name, (place, value) in self._with_null.items():
            only_here = not (self._any_value or name in self._elsewhere or _METADATA.search(name))
            if only_here or (_RESULT.fullmatch(name) and name not in self._with_value):
                found = f'this read has null in "value", but {show(value)} in {show(name)}'
                raise HistoryError(place, f'{found}; put the result in "value", or remove that field')
