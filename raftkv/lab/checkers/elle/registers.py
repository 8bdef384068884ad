"""Dependencies between transactions that write unique values to registers: Elle's rw-register.

A read names the write that it observed, but not the earlier ones. A *version* is the last value that a
transaction writes to a key. Version a is known to precede version b if:

- a is the initial state;
- one transaction reads a and then writes b;
- a transaction that ends with a is read by one that starts with b, on any key;
- a client ends a transaction with a, and its next one on that key starts with b (process order);
- a transaction that has a returns before one that has b is called (real-time order).

These rules hold from snapshot isolation upwards. The weaker levels ignore the RW edges that they yield, and
must be checked without the WW edges. Every cycle is a real anomaly. ``write_orders`` searches the orders
that the rules leave open.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from functools import cached_property
from math import inf

from raftkv.lab.checkers.elle.dependencies import PROCESS, REALTIME, RW, WR, WW, Edge, Graph, Targets
from raftkv.lab.checkers.elle.transactions import Labels, Transactions, requested_steps
from raftkv.lab.checkers.elle.write_orders import Versions
from raftkv.lab.checkers.history import Outcome, returned
from raftkv.lab.checkers.values import show

_INITIAL = -1
"""Stands for the initial version. Every other version of a key is named by its writer's number."""

_NO_ORDER = 0
"""The ``Edge.order`` of a dependency that rests neither on process order nor on real time."""

_Pair = tuple[Hashable, int, int, int]
"""A key, a version, a later version, and the order of transactions on which that rests."""


class RegisterOrder:
    """The known part of the order of each register's versions."""

    def __init__(self, transactions: Transactions, took_part: Sequence[bool]) -> None:
        self._transactions = transactions
        self._sources: list[dict[int, None]] = [{} for _ in transactions.operations]
        """Transaction -> the transactions whose writes it read, as an ordered set."""
        self._readers: dict[Hashable, dict[int, list[int]]] = defaultdict(lambda: defaultdict(list))
        """Key -> version -> the transactions that read it."""
        self._first: list[dict[Hashable, int]] = [{} for _ in transactions.operations]
        """Transaction -> key -> the version that it reads, or else writes."""
        self._last: list[dict[Hashable, int]] = [{} for _ in transactions.operations]
        """Transaction -> key -> the version that it writes, or else reads."""
        self._spans: dict[Hashable, dict[int, tuple[float, float]]] = defaultdict(dict)
        """Key -> version -> the first return and the last call of the transactions that have it."""
        self._observed: list[tuple[int, Edge]] = []
        """The WR edges, each with its source."""
        self._took_part = took_part
        self._index_reads()
        for number, writes in enumerate(transactions.writes):
            if took_part[number]:
                for key in writes:
                    self._add_use(number, key, version=number)

    def _index_reads(self) -> None:
        """Record each read of the initial state, or of another transaction that took effect."""
        for key, reads in self._transactions.reads.items():
            writers = self._transactions.writers.get(key, {})
            for reader, elements, _own in reads:
                # A read of a register is stored as a list: empty for the initial state, or else one value.
                if not elements:
                    self._add_read(reader, key, _INITIAL)
                    continue
                [value] = elements
                writer = writers.get(value)
                if writer is None or writer == reader or not self._took_part[writer]:
                    continue
                self._observed.append((writer, Edge(reader, WR, key, (value, None))))
                self._sources[reader][writer] = None
                if value == self._value(key, writer):  # a value that its writer overwrote is no version
                    self._add_read(reader, key, writer)

    def _add_read(self, reader: int, key: Hashable, version: int) -> None:
        if key in self._first[reader]:
            return  # a second, different read is the anomaly "internal", and orders nothing
        self._readers[key][version].append(reader)
        self._add_use(reader, key, version)

    def _add_use(self, number: int, key: Hashable, version: int) -> None:
        """Record that transaction ``number`` read or wrote a version. Its read must be recorded first.

        This updates the first and the last version of the key that the transaction used, and the version's
        span: the earliest return and the latest call among the transactions that used it.
        """
        self._first[number].setdefault(key, version)
        self._last[number][key] = version
        if version != _INITIAL:
            call, end = self._transactions.operations[number].call, self._end_of(number)
            first_return, last_call = self._spans[key].get(version, (inf, -inf))
            self._spans[key][version] = min(first_return, end), max(last_call, call)

    def _end_of(self, number: int) -> float:
        return returned(self._transactions.operations[number])

    def _value(self, key: Hashable, version: int) -> Hashable:
        return None if version == _INITIAL else self._transactions.writes[version][key][-1]

    def add_edges(self, graph: Graph) -> None:
        """Add the WR edges, and edges from each version's writer and readers to the later writers.

        A version of a key is identified by the number of the transaction that wrote it, so it is also a node
        of the graph. Its writer gets WW edges, and its readers get RW edges.
        """
        for writer, edge in self._observed:
            graph[writer].append(edge)
        # (key, version, Edge.order) -> the writers of later versions, with their values
        later: dict[tuple[Hashable, int, int], dict[int, Hashable]] = defaultdict(dict)
        for (key, before, after, order), _transactions in self._pairs():
            if before != after and _INITIAL not in (before, after):
                later[key, before, order][after] = self._value(key, after)
        for (key, version, order), writers in later.items():
            value = self._value(key, version)
            for writer, later_value in writers.items():
                graph[version].append(Edge(writer, WW, key, (value, later_value), order))
            if readers := self._readers[key].get(version):
                targets = Targets(graph, key, writers)
                for reader in readers:
                    targets.lead(reader, RW, value, order=order)
        for key, spans in self._spans.items():
            self._add_by_time(graph, key, spans)

    def open_versions(self) -> Versions:
        """Return key -> writer -> the readers of its value, for the search that orders the writes."""
        return {
            key: {version: self._readers[key].get(version, ()) for version in spans}
            for key, spans in self._spans.items()
        }

    def follows_read(self, source: int, edge: Edge) -> bool:
        """Return whether a WW edge's target first reads what ``source`` wrote, and then overwrites it."""
        steps = requested_steps(self._transactions.operations[edge.target])
        first_step = next(name for name, key, _value in steps if key == edge.key)
        return edge.order == _NO_ORDER and first_step == "r" and self._first[edge.target][edge.key] == source

    def _pairs(self) -> Iterator[tuple[_Pair, tuple[int, int]]]:
        """Yield what is known of the order of versions, each fact with the two transactions that prove it.

        A fact (key, a, b, order) says that version a of the key precedes version b. Its order is ``PROCESS``
        if it relies on process order. A transaction *starts with* the version of a key that it reads, and
        *ends with* the one that it writes; if it does only one of these, both are the same.
        """
        # (process, key) -> its last successful transaction
        latest_on_key: dict[tuple[int, Hashable], int] = {}
        for number, operation in enumerate(self._transactions.operations):
            starts_with = self._first[number]
            # What a transaction ends with precedes what its readers start with, on all keys that they share.
            for source in self._sources[number]:
                source_ends_with = self._last[source]
                for key in min(starts_with, source_ends_with, key=len):  # the smaller is quicker to scan
                    if key in starts_with and key in source_ends_with:
                        yield (key, source_ends_with[key], starts_with[key], _NO_ORDER), (source, number)
            for key, ends_with in self._last[number].items():
                # What a transaction reads precedes what it writes.
                yield (key, starts_with[key], ends_with, _NO_ORDER), (number, number)
                # What a client's previous transaction ended with precedes what this one starts with.
                previous = latest_on_key.get((operation.process, key))
                if previous is not None:
                    yield (key, self._last[previous][key], starts_with[key], PROCESS), (previous, number)
                if operation.outcome is Outcome.OK:
                    latest_on_key[operation.process, key] = number

    def _add_by_time(self, graph: Graph, key: Hashable, spans: dict[int, tuple[float, float]]) -> None:
        """Add the RW edges from reads of the initial state, and those that real time proves.

        Version b is later than a if some transaction that used a returned before one that used b was called.
        ``spans`` has each version's earliest such return and latest such call. With the versions sorted by
        that call, the later ones are all those from an index ``start`` on.
        """
        last_call_of = {version: last_call for version, (_, last_call) in spans.items()}
        versions = sorted(spans, key=last_call_of.__getitem__)
        last_calls = [last_call_of[version] for version in versions]
        targets = Targets(graph, key, {version: self._value(key, version) for version in versions})
        for version, readers in self._readers[key].items():
            if version == _INITIAL:  # all versions are later
                start, order = 0, _NO_ORDER
            else:
                first_return, _ = spans[version]
                start, order = bisect_right(last_calls, first_return), REALTIME
            for reader in readers:
                targets.lead(reader, RW, self._value(key, version), order=order, start=start, skip=version)

    def explain(self, edge: Edge, labels: Labels) -> str:
        """Return the end of the sentence on a WW or RW edge: why its target's value is the later one.

        The proof names two transactions: ``first`` read or wrote the earlier value, and ``second`` the later.
        ``edge.order`` says what puts them in that order: real time, their process, or else a read. A version
        is identified by the number of its writer. Edges that need no proof get "".
        """
        source_value, _target_value = edge.elements
        if edge.kind not in (WW, RW) or source_value is None:  # every write follows the initial state
            return ""
        key, version = edge.key, self._transactions.writers[edge.key][source_value]
        before, after = map(show, edge.elements)
        start = ": " if edge.kind == WW else f", which followed {labels.label(version)}'s write of {before}: "
        if edge.order == REALTIME:
            first = min(self._users(key, version), key=self._end_of)
            second = max(
                self._users(key, edge.target), key=lambda one: self._transactions.operations[one].call
            )
        else:
            first, second = self._proofs[key, version, edge.target, edge.order]
        if first == second:
            return f"{start}{labels.label(first)} read {before} and then wrote {after}"
        earlier = self._use(first, version, before, labels)
        later = self._use(second, edge.target, after, labels)
        if edge.order == REALTIME:
            return f"{start}{earlier} and had returned before {later}"
        if edge.order == PROCESS:
            return f"{start}{earlier}, and then on the same process {later}"
        return f"{start}{earlier}, and {later} and also observed a write of {labels.label(first)}"

    def _users(self, key: Hashable, version: int) -> list[int]:
        return [version, *self._readers[key].get(version, ())]

    def _use(self, number: int, version: int, value: str, labels: Labels) -> str:
        return f"{labels.label(number)} {'wrote' if number == version else 'read'} {value}"

    @cached_property
    def _proofs(self) -> dict[_Pair, tuple[int, int]]:
        """The two transactions that prove each pair of versions; of several proofs, the first."""
        return dict(reversed(list(self._pairs())))
