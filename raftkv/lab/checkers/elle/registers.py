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
from collections.abc import Container, Hashable, Iterator, Sequence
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

_Read = tuple[int, Hashable]
"""A transaction, and a key that it reads."""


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
        self._first_returns: dict[Hashable, dict[int, float]] = defaultdict(dict)
        """Key -> version -> the first return of the transactions that have it."""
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

        This updates the first and the last version of the key that the transaction used, and the earliest
        return among the transactions that used the version.
        """
        self._first[number].setdefault(key, version)
        self._last[number][key] = version
        if version != _INITIAL:
            first_returns = self._first_returns[key]
            first_returns[version] = min(first_returns.get(version, inf), self._end_of(number))

    def _end_of(self, number: int) -> float:
        return returned(self._transactions.operations[number])

    def _value(self, key: Hashable, version: int) -> Hashable:
        return None if version == _INITIAL else self._transactions.writes[version][key][-1]

    def add_edges(self, graph: Graph, stale: Container[_Read] = ()) -> None:
        """Add the WR edges, and edges from each version's writer and readers to the later writers.

        A version of a key is identified by the number of the transaction that wrote it, so it is also a node
        of the graph. Its writer gets WW edges, and its readers get RW edges. A read in ``stale`` does not
        show that its version is later than another.
        """
        for writer, edge in self._observed:
            graph[writer].append(edge)
        # (key, version, Edge.order) -> the writers of later versions, with their values
        later: dict[tuple[Hashable, int, int], dict[int, Hashable]] = defaultdict(dict)
        for (key, before, after, order), (first, second) in self._pairs():
            is_distrusted = first != second and (second, key) in stale
            if before != after and _INITIAL not in (before, after) and not is_distrusted:
                later[key, before, order][after] = self._value(key, after)
        for (key, version, order), writers in later.items():
            value = self._value(key, version)
            for writer, later_value in writers.items():
                graph[version].append(Edge(writer, WW, key, (value, later_value), order))
            if readers := self._readers[key].get(version):
                targets = Targets(graph, key, writers)
                for reader in readers:
                    targets.lead(reader, RW, value, order=order)
        for key in self._first_returns:
            self._add_by_time(graph, key, stale)

    def open_versions(self) -> Versions:
        """Return key -> writer -> the readers of its value, for the search that orders the writes."""
        return {
            key: {version: self._readers[key].get(version, ()) for version in versions}
            for key, versions in self._first_returns.items()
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

    def _add_by_time(self, graph: Graph, key: Hashable, stale: Container[_Read]) -> None:
        """Add the RW edges from reads of the initial state, and those that real time proves.

        Version b is later than a if some transaction that used a returned before one that used b was called.
        With the versions sorted by the latest such call, the later ones are those from an index on.
        """
        first_returns, operations = self._first_returns[key], self._transactions.operations
        last_call_of = {
            version: max(
                operations[one].call
                for one in self._users(key, version)
                if one == version or (one, key) not in stale
            )
            for version in first_returns
        }
        versions = sorted(first_returns, key=last_call_of.__getitem__)
        last_calls = [last_call_of[version] for version in versions]
        targets = Targets(graph, key, {version: self._value(key, version) for version in versions})
        for version, readers in self._readers[key].items():
            if version == _INITIAL:  # all versions are later
                start, order = 0, _NO_ORDER
            else:
                start, order = bisect_right(last_calls, first_returns[version]), REALTIME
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
        version = self._transactions.writers[edge.key][source_value]
        before, after = map(show, edge.elements)
        start = ": " if edge.kind == WW else f", which followed {labels.label(version)}'s write of {before}: "
        first, second = self._proof(edge)
        if first == second:
            return f"{start}{labels.label(first)} read {before} and then wrote {after}"
        earlier = self._use(first, version, before, labels)
        later = self._use(second, edge.target, after, labels)
        end = "; only this order could explain that stale read" if self.rests_on_stale_read(edge) else ""
        if edge.order == REALTIME:
            return f"{start}{earlier} and had returned before {later}{end}"
        if edge.order == PROCESS:
            return f"{start}{earlier}, and then on the same process {later}{end}"
        return f"{start}{earlier}, and {later} and also observed a write of {labels.label(first)}{end}"

    def rests_on_stale_read(self, edge: Edge) -> bool:
        """Return whether only a stale read shows that an edge's target wrote the later value."""
        if edge.kind not in (WW, RW) or edge.elements[0] is None:
            return False
        _first, second = self._proof(edge)
        return second != edge.target and (second, edge.key) in self.stale_reads

    def _proof(self, edge: Edge) -> tuple[int, int]:
        """Return the two transactions that order an edge's values. A stale read is the last choice."""
        key, operations = edge.key, self._transactions.operations
        version = self._transactions.writers[key][edge.elements[0]]
        if edge.order != REALTIME:
            return self._proofs[key, version, edge.target, edge.order]
        first = min(self._users(key, version), key=self._end_of)
        later = [one for one in self._users(key, edge.target) if operations[one].call > self._end_of(first)]
        if edge.target in later:
            return first, edge.target
        return first, min(later, key=lambda one: ((one, key) in self.stale_reads, self._end_of(one)))

    @cached_property
    def stale_reads(self) -> set[_Read]:
        """The reads of a version that earlier replies show to be overwritten. They decide no verdict."""
        operations = self._transactions.operations
        stale: set[_Read] = set()
        current: dict[Hashable, set[int]] = defaultdict(set)  # the versions not known to be overwritten
        overwritten_at: dict[tuple[Hashable, int], float] = {}  # for the others, the reply that showed it
        for number in sorted(range(len(operations)), key=self._end_of):
            for key, first in self._first[number].items():
                last = self._last[number][key]
                if first not in (number, _INITIAL):  # it reads another transaction's write
                    is_old = overwritten_at.get((key, first), inf) < operations[number].call
                    writers = (one for one in self._sources[number] if key in self._transactions.writes[one])
                    if is_old or any(self._supersedes(writer, key, first) for writer in writers):
                        stale.add((number, key))
                if last == _INITIAL or (last != number and (number, key) in stale):
                    continue
                current[key] |= {
                    one for one in {first, last} - {_INITIAL} if (key, one) not in overwritten_at
                }
                for older in [one for one in current[key] if self._supersedes(number, key, one)]:
                    current[key].remove(older)
                    overwritten_at[key, older] = self._end_of(number)
        return stale

    def _supersedes(self, number: int, key: Hashable, version: int) -> bool:
        """Return whether a transaction ends with a later version, by its own read or by real time."""
        is_later = self._first_returns[key][version] < self._transactions.operations[number].call
        return self._last[number][key] != version and (is_later or self._first[number][key] == version)

    def _users(self, key: Hashable, version: int) -> list[int]:
        return [version, *self._readers[key].get(version, ())]

    def _use(self, number: int, version: int, value: str, labels: Labels) -> str:
        return f"{labels.label(number)} {'wrote' if number == version else 'read'} {value}"

    @cached_property
    def _proofs(self) -> dict[_Pair, tuple[int, int]]:
        """The two transactions that prove each pair of versions. A stale read is the last choice."""

        def uses_stale_read(fact: tuple[_Pair, tuple[int, int]]) -> bool:
            (key, _before, after, _order), (_first, second) = fact
            return second != after and (second, key) in self.stale_reads

        return dict(reversed(sorted(self._pairs(), key=uses_stale_read)))
