"""Refuses histories whose reads return values in another shape than they were written in."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any

from raftkv.lab.checkers.elle.transactions import requested_steps
from raftkv.lab.checkers.formats.event_log import ClientEvent
from raftkv.lab.checkers.history import HistoryError, Operation, Outcome
from raftkv.lab.checkers.values import show

_ADVICE = "a read must return a value in the shape in which it is written"


def check_value_shapes(
    model: str, operations: Sequence[Operation], invocations: Sequence[ClientEvent]
) -> None:
    """Raise ``HistoryError`` if the values carry a key or a version that the model would take for data.

    Usually all reads then differ in shape from the writes: for example, 5 is written and ``[12, 5]`` is read,
    or the reverse. Such a history would be reported as invalid for the wrong reason.
    """
    if model not in ("cas-register", "set", "list-append", "rw-register"):
        return
    written = {value for one in operations for value in _written(one)}
    if not written:
        return

    def reads() -> Iterator[tuple[str, Any]]:
        for event, one in zip(invocations, operations, strict=True):
            if one.outcome is Outcome.OK and one.output is not None:
                yield from ((event.place, value) for value in _read(one, model))

    verb = "returns" if model.endswith("register") else "has the element"
    if all(isinstance(value, tuple) for value in written):
        longest = max(map(len, written))
        _check_reads(reads(), lambda value: not isinstance(value, tuple), verb, "lists or maps")
        _check_reads(
            reads(), lambda value: isinstance(value, tuple) and len(value) > longest, verb, "fewer parts"
        )
        _check_read_arguments(invocations, written)
    elif not any(isinstance(value, tuple) for value in written):
        _check_reads(reads(), lambda value: isinstance(value, tuple), verb, "plain values")
    first_write = next((one for one in operations if one.name in ("write", "add")), None)
    template = None if first_write is None else _new_value(first_write)
    if isinstance(template, tuple):
        _check_filled_nulls(reads(), template, written, verb)


def _check_reads(
    reads: Iterator[tuple[str, Any]], differs: Callable[[Any], bool], verb: str, written_shape: str
) -> None:
    """Refuse a history in which every value read differs in shape from the writes.

    ``reads`` yields the place and the value of each read. ``verb`` and ``written_shape`` are for the message.
    """
    first = next(reads, None)
    if first is None:
        return
    place, value = first
    if differs(value) and all(differs(other) for _place, other in reads):
        found = f"this read {verb} {show(value)}, but all writes have {written_shape}"
        raise HistoryError(place, f"{found}; {_ADVICE}")


def _check_filled_nulls(
    reads: Iterator[tuple[str, Any]], template: Any, written: set[Any], verb: str
) -> None:
    """Refuse a read of a written value in which the store has filled in the parts that were null.

    For example, ``[null, 5]`` is written and ``[12, 5]`` is read. ``template`` is one of the written values.
    """
    for place, value in reads:
        if value not in written and (blank := _with_nulls(value, template)) in written:
            found = f"this read {verb} {show(value)}, but writes such as {show(blank)} have null"
            raise HistoryError(place, f"{found}; the model does not know shapes such as [version value]")


def _check_read_arguments(invocations: Sequence[ClientEvent], written: set[Any]) -> None:
    """Refuse a read that is invoked with a bare key, such as 3 instead of ``[3, null]``.

    This is for histories in which all written values are lists, and so may really be ``[key value]``. A read
    with 0 or "" is refused only if that is one of those keys, because it may be a recorder's default value.
    """
    keys = {parts[0] for parts in written if parts}
    for event in invocations:
        value = event.value
        if event.f != "read" or event.key is not None:
            continue
        if isinstance(value, str | int | float) and (value or value in keys):
            found = f"this read is invoked with {show(value)}, which looks like a key"
            raise HistoryError(event.place, f'{found}; invoke it with [key null], or use the field "key"')


def _new_value(write: Operation) -> Any:
    """Return the value of a write, a cas or an add, which is its last argument."""
    return write.input[-1]


def _written(operation: Operation) -> list[Any]:
    if operation.name == "txn":
        return [value for name, _key, value in requested_steps(operation) if name != "r"]
    return [] if operation.name == "read" else [_new_value(operation)]


def _read(operation: Operation, model: str) -> Iterator[Any]:
    """Yield the values that an operation read. Of a list or a set, these are the elements."""
    output: Any = operation.output
    if operation.name == "txn":
        results = [value for name, _key, value in output if name == "r" and value is not None]
    elif operation.name == "read":
        results = [output]
    else:
        return
    for result in results:
        if model in ("list-append", "set"):
            yield from result
        else:
            yield result


def _with_nulls(value: Any, template: Any) -> Any:
    """Return a value with null wherever the template has null."""
    if isinstance(value, tuple) and isinstance(template, tuple) and len(value) == len(template):
        return tuple(map(_with_nulls, value, template, strict=True))
    return None if template is None else value
