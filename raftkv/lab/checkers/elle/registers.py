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
from math import inf

from raftkv.lab.checkers.elle.dependencies import PROCESS, REALTIME, RW, WR, WW, Edge, Graph, Targets
from raftkv.lab.checkers.elle.transactions import Transactions, describe_transaction
from raftkv.lab.checkers.elle.write_orders import Versions
from raftkv.lab.checkers.history import Outcome
from raftkv.lab.checkers.values import show

_INITIAL = -1
"""Stands for the initial version. Every other version of a key is named by its writer's number."""


class RegisterOrder:
    """The known part of the order of each register's versions."""

    def __init__(self, found: Transactions, took_part: Sequence[bool]) -> None:
        self._found = found
        self._sources: list[dict[int, None]] = [{} for _ in found.operations]
        self._readers: dict[Hashable, dict[int, list[int]]] = defaultdict(lambda: defaultdict(list))
        self._first: list[dict[Hashable, int]] = [{} for _ in found.operations]
        """Transaction -> key -> the version that it reads, or else writes."""
        self._last: list[dict[Hashable, int]] = [{} for _ in found.operations]
        """Transaction -> key -> the version that it writes, or else reads."""
        self._spans: dict[Hashable, dict[int, tuple[float, float]]] = defaultdict(dict)
        """Key -> version -> the first return and the last call of the transactions that have it."""
        self._observed: list[tuple[int, Edge]] = []
        self._took_part = took_part
        self._index_reads()
        for number, writes in enumerate(found.writes):
            if took_part[number]:
                for key in writes:
                    self._add_use(number, key, number)

    def _index_reads(self) -> None:
        found = self._found
        for key, reads in found.reads.items():
            for reader, elements, _ in reads:
                writer = found.writers.get(key, {}).get(elements[0]) if elements else _INITIAL
                if writer is None or writer == reader or (elements and not self._took_part[writer]):
                    continue
                if elements:
                    self._observed.append((writer, Edge(reader, WR, key, (elements[0], None))))
                    self._sources[reader][writer] = None
                if key in self._first[reader]:
                    continue  # a second, different read is the anomaly "internal", and orders nothing
                if not elements or elements[0] == self._value(key, writer):
                    self._readers[key][writer].append(reader)
                    self._add_use(reader, key, writer)

    def _add_use(self, number: int, key: Hashable, version: int) -> None:
        self._first[number].setdefault(key, version)
        self._last[number][key] = version
        if version != _INITIAL:
            _, call, returned, _, _, outcome = self._found.operations[number]
            end = returned if outcome is Outcome.OK and returned is not None else inf
            first_return, last_call = self._spans[key].get(version, (inf, -inf))
            self._spans[key][version] = min(first_return, end), max(last_call, call)

    def _value(self, key: Hashable, version: int) -> Hashable:
        return None if version == _INITIAL else self._found.writes[version][key][-1]

    def add_edges(self, graph: Graph) -> None:
        """Add the WR edges, and edges from each version's writer and readers to the later writers."""
        for writer, edge in self._observed:
            graph[writer].append(edge)
        later: dict[tuple[Hashable, int, int], dict[int, Hashable]] = defaultdict(dict)
        for _, key, before, after, order in self._pairs():
            if before not in (after, _INITIAL) and after != _INITIAL:
                later[key, before, order][after] = self._value(key, after)
        for (key, version, order), writers in later.items():
            value = self._value(key, version)
            graph[version] += (Edge(writer, WW, key, (value, to), order) for writer, to in writers.items())
            if readers := self._readers[key].get(version):
                targets = Targets(graph, key, writers)
                for reader in readers:
                    targets.lead(reader, RW, value, order=order)
        for key, spans in self._spans.items():
            self._add_by_time(graph, key, spans)

    def open_versions(self) -> Versions:
        """Return the versions of each register, with their readers."""
        return {
            key: {version: self._readers[key].get(version, ()) for version in spans}
            for key, spans in self._spans.items()
        }

    def follows_read(self, source: int, edge: Edge) -> bool:
        """Return whether a WW edge's target first reads what ``source`` wrote, and then overwrites it."""
        steps = self._found.operations[edge.target].input[1]
        first_step = next(name for name, key, _ in steps if key == edge.key)
        return not edge.order and first_step == "r" and self._first[edge.target][edge.key] == source

    def _pairs(self) -> Iterator[tuple[int, Hashable, int, int, int]]:
        """Yield a transaction, a key, two versions whose order it proves, and the order that this needs."""
        latest: dict[tuple[int, Hashable], int] = {}
        for number, operation in enumerate(self._found.operations):
            first = self._first[number]
            for source in self._sources[number]:
                last = self._last[source]
                for key in min(first, last, key=len):
                    if key in first and key in last:
                        yield number, key, last[key], first[key], 0
            for key, version in self._last[number].items():
                yield number, key, first[key], version, 0
                yield number, key, latest.get((operation.process, key), _INITIAL), first[key], PROCESS
                if operation.outcome is Outcome.OK:
                    latest[operation.process, key] = version

    def _add_by_time(self, graph: Graph, key: Hashable, spans: dict[int, tuple[float, float]]) -> None:
        """Add the RW edges from reads of the initial state, and those that real time proves."""
        last_call_of = {version: last_call for version, (_, last_call) in spans.items()}
        versions = sorted(spans, key=last_call_of.__getitem__)
        last_calls = [last_call_of[version] for version in versions]
        targets = Targets(graph, key, {version: self._value(key, version) for version in versions})
        for version, readers in self._readers[key].items():
            start, order = 0, 0
            if version != _INITIAL:
                first_return, _ = spans[version]
                start, order = bisect_right(last_calls, first_return), REALTIME
            for reader in readers:
                targets.lead(reader, RW, self._value(key, version), order=order, start=start, skip=version)

    def explain(self, edge: Edge) -> str:
        """Return why the write that an edge leads to is later than the value at its source."""
        if edge.kind == WW:
            pair = edge.key, self._found.writers[edge.key][edge.elements[0]], edge.target, edge.order
            number = next(one[0] for one in self._pairs() if one[1:] == pair)
            return f", judging by {describe_transaction(self._found.operations[number])}"
        if edge.kind != RW or edge.elements[0] is None:
            return ""
        before, after = map(show, edge.elements)
        if edge.order == REALTIME:
            spans, writers = self._spans[edge.key], self._found.writers[edge.key]
            returned, _ = spans[writers[edge.elements[0]]]
            _, called = spans[edge.target]
            first = f"a transaction with {before} returned at {returned}"
            return f", which is later: {first}, and one with {after} was called at {called}"
        if edge.order == PROCESS:
            return f", which is later: one client saw {before} and then {after}"
        return f", which is later: a transaction with {after} read from one with {before}"
