"""Measuring and encoding of a large protobuf message in steps, between which other tasks can run."""

from collections.abc import Callable, Generator, Iterator
from functools import cache
from typing import Any

from raftkv.schema.base import FieldSpec, Kind, fields_of, is_flat
from raftkv.schema.codegen import link, make_function
from raftkv.schema.protobuf import encode, encoder_of, run_encoder_of, tag_of, varint
from raftkv.schema.rows import Rows
from raftkv.schema.size import encoded_size, sizer_of, varint_size

STEP_ITEMS = 2000
"""List elements measured before yielding to the event loop: about 1 ms."""

STEP_MESSAGES = 100
"""Sub-messages with nested content, such as the operations of txns, measured in one step."""

SHORT_LIST_ITEMS = 16
"""A sub-message with a longer list is measured and encoded in steps too, like one above ``PIECE_BYTES``."""

PIECE_BYTES = 16 * 1024
"""Approximate size of each piece that ``encode_pieces`` yields."""

OWN_PIECE_BYTES = 2 * 1024
"""Size from which a sub-message with nested content is a piece of its own.

It would otherwise overfill a piece, which a client that does not read keeps in memory.
"""


def size_in_steps(message: Any, sizes: dict[int, int]) -> Generator[None, None, int]:
    """Compute the encoded size of a large message, yielding regularly so that other tasks can run.

    The sizes of large sub-messages are stored in ``sizes`` by ``id()``, for ``encode_pieces``.
    """
    measuring = _measure(message, sizes)
    work = 0
    while True:
        try:
            work += next(measuring)
        except StopIteration as end:
            size: int = end.value
            return size
        if work >= STEP_ITEMS:
            work = 0
            yield


def _measure(message: Any, sizes: dict[int, int]) -> Generator[int, None, int]:
    """Compute a message's size. Yield the work that each part has taken, counted in list elements."""
    total = 0
    for spec in fields_of(message.__class__):
        value = getattr(message, spec.name)
        if not value:
            continue
        if spec.kind is Kind.MESSAGE and not is_flat(spec.of):
            size_of, has_short_lists, tag = sizer_of(spec.of), _short_lists_test(spec.of), len(tag_of(spec))
            for item in value if spec.repeated else (value,):
                # A single sub-message is what has made its parent large, so it needs no test.
                may_be_small = spec.repeated and has_short_lists(item)
                size = size_of(item) if may_be_small else None
                if size is None or size > PIECE_BYTES:
                    size = sizes[id(item)] = yield from _measure(item, sizes)
                total += tag + varint_size(size) + size
                yield STEP_ITEMS // STEP_MESSAGES
        elif type(value) is Rows:
            total += yield from _measure_rows(spec, value)
        elif spec.kind is Kind.MESSAGE and spec.repeated:
            for start in range(0, len(value), STEP_ITEMS):
                items = value[start : start + STEP_ITEMS]
                total += encoded_size(_with_only(message, spec, items))
                yield len(items)
        else:
            total += encoded_size(_with_only(message, spec, value))
    return total


def _measure_rows(spec: FieldSpec, rows: Rows) -> Generator[int, None, int]:
    total, tag = 0, tag_of(spec)
    encode_run, size_of = run_encoder_of(spec.of, rows.layout, tag), sizer_of(spec.of, rows.layout)
    for run in rows.runs():
        if data := rows.cache.find(run, encode_run):
            total += len(data)
        else:
            sizes = list(map(size_of, run))
            total += len(tag) * len(run) + sum(map(len, map(varint, sizes))) + sum(sizes)
        yield len(run)
    return total


@cache
def _short_lists_test(cls: type) -> Callable[[Any], bool]:
    """Generate the function that tells whether a message's lists are all short, and hold only flat items."""
    namespace: dict[str, Any] = {}
    conditions = []
    for index, spec in enumerate(fields_of(cls)):
        field, is_nested = f"message.{spec.name}", spec.kind is Kind.MESSAGE and not is_flat(spec.of)
        if spec.repeated:
            conditions.append(f"len({field}) <= {0 if is_nested else SHORT_LIST_ITEMS}")
        elif is_nested:
            link(namespace, f"test{index}", _short_lists_test, spec.of)
            conditions.append(f"({field} is None or test{index}({field}))")
    line = f"return {' and '.join(conditions) or True}"
    test: Callable[[Any], bool] = make_function(
        f"{cls.__name__}_has_short_lists", "message", [line], namespace
    )
    return test


def encode_pieces(message: Any, sizes: dict[int, int]) -> Iterator[bytes]:
    """Encode a message lazily in pieces, so that a slow reader does not cost a second copy in memory.

    ``sizes`` comes from ``size_in_steps``. This consumes the message: its lists of sub-messages are emptied
    along the way, because freeing a million pairs in one step takes 30 ms.
    """
    piece = bytearray()
    yield from _encode_into(piece, message, sizes)
    if piece:
        yield _take(piece)


def _encode_into(piece: bytearray, message: Any, sizes: dict[int, int]) -> Iterator[bytes]:
    """Append a message to ``piece``. Whenever that is full, empty it and yield its content."""
    for spec in fields_of(message.__class__):
        value = getattr(message, spec.name)
        if not value:
            continue
        if spec.kind is not Kind.MESSAGE:
            piece += encode(_with_only(message, spec, value))
        elif type(value) is Rows:
            yield _take(piece)
            encode_run = run_encoder_of(spec.of, value.layout, tag_of(spec))
            for run in value.drain():
                yield value.cache.encode(run, encode_run)
        else:
            yield from _encode_items(piece, spec, value if spec.repeated else [value], sizes)


def _encode_items(
    piece: bytearray, spec: FieldSpec, items: list[Any], sizes: dict[int, int]
) -> Iterator[bytes]:
    encode_item, tag = encoder_of(spec.of), tag_of(spec)
    own_piece_bytes = PIECE_BYTES if is_flat(spec.of) else OWN_PIECE_BYTES
    items.reverse()
    while items:
        item = items.pop()
        piece += tag
        if sizes and id(item) in sizes:
            piece += varint(sizes[id(item)])
            yield from _encode_into(piece, item, sizes)
        else:
            data = encode_item(item)
            piece += varint(len(data))
            if len(data) < own_piece_bytes:
                piece += data
            else:  # a piece of its own saves two copies
                yield _take(piece)
                yield data
        if len(piece) >= PIECE_BYTES:
            yield _take(piece)


def _take(piece: bytearray) -> bytes:
    content = bytes(piece)
    piece.clear()
    return content


def _with_only(message: Any, spec: FieldSpec, value: Any) -> Any:
    return message.__class__(**{spec.name: value})
