"""Lists of messages that are still the tuples in which they are stored.

Building a message and encoding it takes ten times as long as finding its tuple. So the encoders read such
tuples directly, and protobuf's keeps its latest results. Any other reader sees a sequence of messages.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import repeat
from typing import Any, Final, NamedTuple

type Row = tuple[Any, ...]
type EncodeRun = Callable[[list[Row]], bytes]

RUN_BYTES: Final = 16 * 1024
"""Rows are encoded and cached in runs. A run ends once it reaches this size."""

ROW_OVERHEAD_BYTES: Final = 64
"""Size of a row in a run, in addition to its key and value."""

RUN_OVERHEAD_BYTES: Final = 400
"""Memory of a cached run, in addition to its encoding and a pointer for each row."""


class Layout(NamedTuple):
    """The form of a row. ``columns`` names the message's field at each position, if there is one."""

    to_message: Callable[[Any], Any]
    columns: tuple[str, ...]


def source_of(name: str, layout: Layout | None) -> str:
    """Return the source of an expression for a field of ``message``, which is a row if it has a layout."""
    if layout is None:
        return f"message.{name}"
    return f"message[{layout.columns.index(name)}]" if name in layout.columns else "None"


class EncodingCache:
    """The encodings of the latest runs, in at most ``max_bytes``. The oldest make way for new ones.

    An encoding is used only for rows that equal those that it was made from, so it is never out of date.
    """

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._runs: OrderedDict[object, tuple[list[Row], bytes]] = OrderedDict()
        self._bytes = 0

    def find(self, run: list[Row], encode_run: EncodeRun) -> bytes | None:
        """Return the encoding of a run if it is cached."""
        known, data = self._runs.get((id(run[0]), len(run), encode_run), (None, None))
        return data if known == run else None

    def encode(self, run: list[Row], encode_run: EncodeRun) -> bytes:
        """Return the encoding of a run, which must not be changed afterwards."""
        if data := self.find(run, encode_run):
            return data
        key, data = (id(run[0]), len(run), encode_run), encode_run(run)
        if key in self._runs:
            self._bytes -= _memory_of(*self._runs.pop(key))
        self._runs[key] = run, data
        self._bytes += _memory_of(run, data)
        while self._bytes > self._max_bytes:
            self._bytes -= _memory_of(*self._runs.popitem(last=False)[1])
        return data

    def close(self) -> None:
        """Release all rows and encodings, and keep none from now on."""
        self._runs.clear()
        self._bytes = self._max_bytes = 0


def _memory_of(run: list[Row], data: bytes) -> int:
    return RUN_OVERHEAD_BYTES + 8 * len(run) + len(data)


class Rows(Sequence[Any]):
    """A list of key-value pairs, each of which is built when it is read."""

    __slots__ = ("cache", "layout", "rows")
    __hash__ = None  # type: ignore[assignment]

    def __init__(self, layout: Layout, rows: list[Any], cache: EncodingCache) -> None:
        self.layout = layout
        self.rows = rows
        self.cache = cache

    def __len__(self) -> int:
        return len(self.rows)

    def __iter__(self) -> Iterator[Any]:
        return map(self.layout.to_message, self.rows)

    def __getitem__(self, index: Any) -> Any:
        to_message, found = self.layout.to_message, self.rows[index]
        return list(map(to_message, found)) if isinstance(index, slice) else to_message(found)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Rows | list) and list(self) == list(other)

    def __repr__(self) -> str:
        return repr(list(self))

    def content_bytes(self) -> int:
        """Return the size of all keys and values."""
        columns = self.layout.columns
        places = [columns.index(name) for name in ("key", "value") if name in columns]
        return sum([len(row[place]) for place in places for row in self.rows])

    def runs(self) -> Iterator[list[Row]]:
        """Yield the rows in runs."""
        return self._cut(self.rows)

    def drain(self) -> Iterator[list[Row]]:
        """Like ``runs``, and remove each run from this list."""
        self.rows.reverse()
        return self._cut(map(list.pop, repeat(self.rows, len(self.rows))))

    def _cut(self, rows: Iterable[Row]) -> Iterator[list[Row]]:
        columns = self.layout.columns
        key, value = columns.index("key"), columns.index("value") if "value" in columns else None
        run: list[Row] = []
        size = 0
        for row in rows:
            run.append(row)
            size += ROW_OVERHEAD_BYTES + len(row[key]) + (0 if value is None else len(row[value]))
            if size >= RUN_BYTES:
                yield run
                run, size = [], 0
        if run:
            yield run
