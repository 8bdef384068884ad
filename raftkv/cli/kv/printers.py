"""Printers for the responses to ``get``, ``put``, ``del`` and ``txn``."""

import argparse
from collections.abc import Iterable
from typing import Any

from raftkv.cli.encoding import HEADER, Field, Pair, header_fields, header_json, revision_of, shown
from raftkv.cli.output import Answer, Table


class Pairs:
    """Printer for a range response, or any other list of key-value pairs."""

    def __init__(self, answer: dict[str, Any], arguments: argparse.Namespace) -> None:
        self.pairs = [Pair.read(raw) for raw in answer.get("kvs", [])]
        self._answer = answer
        self._count = int(answer.get("count", 0))
        self._more = bool(answer.get("more", False))
        self._hex = arguments.hex
        self._keys_only = getattr(arguments, "keys_only", False)
        self._count_only = getattr(arguments, "count_only", False)
        self._value_only = getattr(arguments, "print_value_only", False)

    def simple(self) -> Iterable[bytes]:
        """See ``Answer``."""
        if self._count_only:
            return [str(self._count).encode("ascii")]
        return (
            line
            for pair in self.pairs
            for line in pair.simple(hexadecimal=self._hex, value_only=self._value_only)
        )

    def fields(self) -> Iterable[Field]:
        """See ``Answer``."""
        pairs = (field for pair in self.pairs for field in pair.fields())
        return [*header_fields(self._answer), *pairs, ("More", self._more), ("Count", self._count)]

    def as_json(self) -> dict[str, object]:
        """See ``Answer``. Omits what --keys-only and --count-only exclude."""
        kvs = [pair.as_json() for pair in self.pairs]
        for pair in kvs if self._keys_only else ():
            del pair["value"]
        header = header_json(self._answer)
        if self._count_only:
            return {"header": header, "count": self._count}
        return {"header": header, "kvs": kvs, "count": self._count, "more": self._more}

    def table(self) -> Table:
        """See ``Answer``."""
        if self._count_only:
            return Table(("COUNT",), [(self._count,)])
        return Table(HEADER, [pair.row() for pair in self.pairs])


class Written:
    """Printer for a put response."""

    def __init__(self, answer: dict[str, Any], arguments: argparse.Namespace) -> None:
        self._answer = answer
        self._previous = Pair.read(answer["prev_kv"]) if "prev_kv" in answer else None
        self._hex = arguments.hex

    def simple(self) -> Iterable[bytes]:
        """See ``Answer``."""
        return [b"OK", *(self._previous.simple(hexadecimal=self._hex) if self._previous else ())]

    def fields(self) -> Iterable[Field]:
        """See ``Answer``."""
        return [*header_fields(self._answer), *(self._previous.fields("Prev") if self._previous else ())]

    def as_json(self) -> dict[str, object]:
        """See ``Answer``."""
        previous = {"prev_kv": self._previous.as_json()} if self._previous else {}
        return {"header": header_json(self._answer), **previous}

    def table(self) -> Table:
        """See ``Answer``."""
        value = shown(self._previous.value) if self._previous else None
        return Table(("REVISION", "PREVIOUS VALUE"), [(revision_of(self._answer), value)])


class Deleted:
    """Printer for a delete-range response."""

    def __init__(self, answer: dict[str, Any], arguments: argparse.Namespace) -> None:
        self.count = int(answer.get("deleted", 0))
        self._answer = answer
        self._previous = [Pair.read(raw) for raw in answer.get("prev_kvs", [])]
        self._hex = arguments.hex

    def simple(self) -> Iterable[bytes]:
        """See ``Answer``."""
        pairs = (line for pair in self._previous for line in pair.simple(hexadecimal=self._hex))
        return [str(self.count).encode("ascii"), *pairs]

    def fields(self) -> Iterable[Field]:
        """See ``Answer``."""
        pairs = (field for pair in self._previous for field in pair.fields("Prev"))
        return [*header_fields(self._answer), ("Deleted", self.count), *pairs]

    def as_json(self) -> dict[str, object]:
        """See ``Answer``."""
        previous = [pair.as_json() for pair in self._previous]
        return {"header": header_json(self._answer), "deleted": self.count, "prev_kvs": previous}

    def table(self) -> Table:
        """See ``Answer``."""
        if self._previous:
            return Table(HEADER, [pair.row() for pair in self._previous])
        return Table(("DELETED", "REVISION"), [(self.count, revision_of(self._answer))])


class Committed:
    """Printer for a txn response, which holds one response per operation."""

    def __init__(self, answer: dict[str, Any], arguments: argparse.Namespace) -> None:
        self.succeeded = bool(answer.get("succeeded", False))
        self._answer = answer
        self._parts = [_part(response, arguments) for response in answer.get("responses", [])]

    def simple(self) -> Iterable[bytes]:
        """See ``Answer``."""
        yield b"SUCCESS" if self.succeeded else b"FAILURE"
        for _, part in self._parts:
            yield b""
            yield from part.simple()

    def fields(self) -> Iterable[Field]:
        """See ``Answer``."""
        yield from header_fields(self._answer)
        yield "Succeeded", self.succeeded
        for _, part in self._parts:
            yield from part.fields()

    def as_json(self) -> dict[str, object]:
        """See ``Answer``."""
        parts = [{name: part.as_json()} for name, part in self._parts]
        return {"header": header_json(self._answer), "succeeded": self.succeeded, "responses": parts}

    def table(self) -> Table:
        """See ``Answer``."""
        rows = [(name, shown(b"; ".join(part.simple()))) for name, part in self._parts]
        return Table(("SUCCESS" if self.succeeded else "FAILURE", "ANSWER"), rows)


def _part(response: dict[str, Any], arguments: argparse.Namespace) -> tuple[str, Answer]:
    kinds: dict[str, Any] = {
        "response_range": Pairs,
        "response_put": Written,
        "response_delete_range": Deleted,
        "response_txn": Committed,
    }
    name, answer = next(iter(response.items()))
    return name, kinds[name](answer, arguments)
