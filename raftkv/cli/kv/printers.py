"""Printers for the responses to ``get``, ``put``, ``del`` and ``txn``."""

import argparse
from collections.abc import Iterable
from typing import Any

from raftkv.cli.encoding import (
    KEY_VALUE_COLUMNS,
    Field,
    KeyValue,
    header_fields,
    header_json,
    printable_text,
    revision_of,
)
from raftkv.cli.output import Printable, Table


class RangePrinter:
    """Printer for a range response, or any other list of key-value pairs."""

    def __init__(self, response: dict[str, Any], arguments: argparse.Namespace) -> None:
        self.pairs = [KeyValue.read(raw) for raw in response.get("kvs", [])]
        self._response = response
        self._count = int(response.get("count", 0))
        self._more = bool(response.get("more", False))
        self._hex = arguments.hex
        self._keys_only = getattr(arguments, "keys_only", False)
        self._count_only = getattr(arguments, "count_only", False)
        self._value_only = getattr(arguments, "print_value_only", False)

    def simple(self) -> Iterable[bytes]:
        if self._count_only:
            return [str(self._count).encode("ascii")]
        return (
            line
            for pair in self.pairs
            for line in pair.simple(hexadecimal=self._hex, value_only=self._value_only)
        )

    def fields(self) -> Iterable[Field]:
        pairs = (field for pair in self.pairs for field in pair.fields())
        return [*header_fields(self._response), *pairs, ("More", self._more), ("Count", self._count)]

    def as_json(self) -> dict[str, object]:
        """See ``Printable``. Omits what --keys-only and --count-only exclude."""
        kvs = [pair.as_json() for pair in self.pairs]
        if self._keys_only:
            for pair in kvs:
                del pair["value"]
        header = header_json(self._response)
        if self._count_only:
            return {"header": header, "count": self._count}
        return {"header": header, "kvs": kvs, "count": self._count, "more": self._more}

    def table(self) -> Table:
        if self._count_only:
            return Table(("COUNT",), [(self._count,)])
        return Table(KEY_VALUE_COLUMNS, [pair.row() for pair in self.pairs])


class PutPrinter:
    """Printer for a put response."""

    def __init__(self, response: dict[str, Any], arguments: argparse.Namespace) -> None:
        self._response = response
        self._previous = KeyValue.read(response["prev_kv"]) if "prev_kv" in response else None
        self._hex = arguments.hex

    def simple(self) -> Iterable[bytes]:
        return [b"OK", *(self._previous.simple(hexadecimal=self._hex) if self._previous else ())]

    def fields(self) -> Iterable[Field]:
        return [*header_fields(self._response), *(self._previous.fields("Prev") if self._previous else ())]

    def as_json(self) -> dict[str, object]:
        previous = {"prev_kv": self._previous.as_json()} if self._previous else {}
        return {"header": header_json(self._response), **previous}

    def table(self) -> Table:
        value = printable_text(self._previous.value) if self._previous else None
        return Table(("REVISION", "PREVIOUS VALUE"), [(revision_of(self._response), value)])


class DeletePrinter:
    """Printer for a delete-range response."""

    def __init__(self, response: dict[str, Any], arguments: argparse.Namespace) -> None:
        self.count = int(response.get("deleted", 0))
        self._response = response
        self._previous = [KeyValue.read(raw) for raw in response.get("prev_kvs", [])]
        self._hex = arguments.hex

    def simple(self) -> Iterable[bytes]:
        pairs = (line for pair in self._previous for line in pair.simple(hexadecimal=self._hex))
        return [str(self.count).encode("ascii"), *pairs]

    def fields(self) -> Iterable[Field]:
        pairs = (field for pair in self._previous for field in pair.fields("Prev"))
        return [*header_fields(self._response), ("Deleted", self.count), *pairs]

    def as_json(self) -> dict[str, object]:
        previous = [pair.as_json() for pair in self._previous]
        return {"header": header_json(self._response), "deleted": self.count, "prev_kvs": previous}

    def table(self) -> Table:
        if self._previous:
            return Table(KEY_VALUE_COLUMNS, [pair.row() for pair in self._previous])
        return Table(("DELETED", "REVISION"), [(self.count, revision_of(self._response))])


class TxnPrinter:
    """Printer for a txn response, which holds one response per operation."""

    def __init__(self, response: dict[str, Any], arguments: argparse.Namespace) -> None:
        self.succeeded = bool(response.get("succeeded", False))
        self._response = response
        self._parts = [_part(operation, arguments) for operation in response.get("responses", [])]

    def simple(self) -> Iterable[bytes]:
        yield b"SUCCESS" if self.succeeded else b"FAILURE"
        for _, part in self._parts:
            yield b""
            yield from part.simple()

    def fields(self) -> Iterable[Field]:
        yield from header_fields(self._response)
        yield "Succeeded", self.succeeded
        for _, part in self._parts:
            yield from part.fields()

    def as_json(self) -> dict[str, object]:
        parts = [{name: part.as_json()} for name, part in self._parts]
        return {"header": header_json(self._response), "succeeded": self.succeeded, "responses": parts}

    def table(self) -> Table:
        rows = [(name, printable_text(b"; ".join(part.simple()))) for name, part in self._parts]
        return Table(("SUCCESS" if self.succeeded else "FAILURE", "ANSWER"), rows)


def _part(operation: dict[str, Any], arguments: argparse.Namespace) -> tuple[str, Printable]:
    kinds: dict[str, Any] = {
        "response_range": RangePrinter,
        "response_put": PutPrinter,
        "response_delete_range": DeletePrinter,
        "response_txn": TxnPrinter,
    }
    name, response = next(iter(operation.items()))
    return name, kinds[name](response, arguments)
