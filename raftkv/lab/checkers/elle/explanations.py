"""Explanations of cycles that a reader can verify: a reason for each edge, and every transaction it needs."""

from collections.abc import Hashable, Sequence

from raftkv.lab.checkers.elle.cycles import Cycle, without_helpers
from raftkv.lab.checkers.elle.dependencies import PROCESS, RW, WR, WW, Edge
from raftkv.lab.checkers.elle.levels import NO_SNAPSHOT_ORDER
from raftkv.lab.checkers.elle.lists import ListOrder
from raftkv.lab.checkers.elle.registers import RegisterOrder
from raftkv.lab.checkers.elle.transactions import Labels, TransactionAnomaly, Transactions, anomaly
from raftkv.lab.checkers.elle.write_orders import Choice, Conflict, WriteOrderSearch
from raftkv.lab.checkers.history import NEVER, Operation, Outcome
from raftkv.lab.checkers.values import show, show_name
from raftkv.lab.checkers.verdict import Anomaly

MAX_CASES = 8
"""The number of cycles that the explanation of a failed search shows. It lists the transactions of all."""

_ASSUMED = -1
"""The ``order`` of an edge that follows from the assumption of a case."""


class CycleAnomaly(TransactionAnomaly):
    """A cycle of transactions. ``reasons[i]`` says why ``operations[i]`` must precede the next one."""

    reasons: Sequence[str] = ()
    since = -NEVER
    """No transaction that was called before this time is on any cycle."""

    @property
    def evidence(self) -> Sequence[Operation]:
        """The further transactions that the reasons name, in the order of their labels."""
        return self.listed[len(set(self.operations)) :]


class Explanation:
    """The explanation of one anomaly."""

    def __init__(self, transactions: Transactions, order: ListOrder | RegisterOrder) -> None:
        self._transactions, self._order = transactions, order
        self._labels = Labels()
        self._sentences: dict[tuple[int, Edge], str] = {}
        self._cited: dict[Hashable, list[Hashable]] = {}

    def of_cycle(self, cycle: Cycle) -> Anomaly:
        """Return a cycle as an anomaly with a sentence for each of its edges."""
        # Transactions are labelled as they are first named. Naming the cycle first makes it T1, T2 and so on.
        conclusion = f"so each must come before the next: {self._arrows(cycle.numbers)}"
        reasons = [
            self._sentence(number, edge) for number, edge in zip(cycle.numbers, cycle.edges, strict=True)
        ]
        plain = self._anomaly(cycle.name, [*reasons, conclusion])
        in_cycle = tuple(self._transactions.operations[number] for number in cycle.numbers)
        explained = CycleAnomaly(cycle.name, plain.text, in_cycle)
        vars(explained).update(
            vars(plain), reasons=reasons, since=self._transactions.operations[cycle.first].call
        )
        return explained

    def of_search(self, name: str, search: WriteOrderSearch, proof: Conflict) -> Anomaly:
        """Return an anomaly whose text proves that every order of the writes gives a cycle.

        The proof is by cases. Each case is a ``Conflict``: some assumed orders of writes, and the cycle that
        follows from them. The text shows at most ``MAX_CASES``, and ends with the final one, ``proof``.
        """
        cases, seen = [proof], {proof}
        for case in cases:  # the list grows: a breadth-first walk to all conflicts on which the proof rests
            causes = [cause for cause in dict.fromkeys(case.causes) if cause not in seen]
            seen.update(causes)
            cases.extend(causes)
        lines = ["every order of the writes gives a cycle, in which each must come before the next:"]
        for case in reversed(cases[:MAX_CASES]):
            lines += self._case(list(search.reasons(case)))
        for case in cases[MAX_CASES:]:
            self._case(list(search.reasons(case)))  # to list its transactions
        if len(cases) > MAX_CASES:
            lines.append(f"and {len(cases) - MAX_CASES:,} more cases")
        if name.startswith(NO_SNAPSHOT_ORDER):
            lines.append("snapshots allow a cycle only if two transactions in a row did not observe the next")
        return self._anomaly(name, lines)

    def _case(self, reasons: list[tuple[int, Edge | Choice]]) -> list[str]:
        """Return the text for one case of a proof: a line "if ...: T1 -> T2 -> T1", and one for each edge.

        ``reasons`` is the cycle: each node, with the known edge or the assumed order of two writes (a
        ``Choice``) that makes it precede the next.
        """
        label, verb = self._labels.label, self._transactions.verb
        start = next(at for at, (_source, reason) in enumerate(reasons) if isinstance(reason, Choice))
        reasons = reasons[start:] + reasons[:start]  # rotate the cycle so that it starts with an assumption
        choices = dict.fromkeys(reason for _source, reason in reasons if isinstance(reason, Choice))
        conditions = " and ".join(
            f"{label(earlier)}'s {verb} to {show_name(key)} precedes {label(later)}'s"
            for key, earlier, later in choices
        )
        numbers, edges = without_helpers([(source, self._edge(source, reason)) for source, reason in reasons])
        lines = [f"if {conditions}: {self._arrows(numbers)}"]
        for source, edge in zip(numbers, edges, strict=True):
            lines.append(f"  {label(source)} -> {label(edge.target)}: {self._sentence(source, edge)}")
        return lines

    def _arrows(self, numbers: list[int]) -> str:
        return " -> ".join(map(self._labels.label, [*numbers, numbers[0]]))

    def _edge(self, source: int, reason: Edge | Choice) -> Edge:
        """Return ``reason`` as an edge from ``source``. It is an edge, or an assumed order of two writes.

        The assumption gives a WW edge if ``source`` is the earlier writer. Otherwise ``source`` read the
        earlier write, and it gives an RW edge.
        """
        if isinstance(reason, Edge):
            return reason
        key, earlier, later = reason
        writes = self._transactions.writes
        last_elements = writes[earlier][key][-1], writes[later][key][-1]
        return Edge(later, WW if source == earlier else RW, key, last_elements, order=_ASSUMED)

    def _sentence(self, number: int, edge: Edge) -> str:
        """Say why a transaction precedes the target of one of its edges."""
        if (number, edge) not in self._sentences:
            self._sentences[number, edge] = self._claim(number, edge) + self._ground(edge)
            if edge.kind in (WW, WR, RW):
                self._cited.setdefault(edge.key, []).extend(one for one in edge.elements if one is not None)
        return self._sentences[number, edge]

    def _claim(self, number: int, edge: Edge) -> str:
        """Return what an edge of a transaction means, such as "T2 observed T1's write of 3 to x"."""
        source, target = self._labels.label(number), self._labels.label(edge.target)
        verb, key = self._transactions.verb, show_name(edge.key)
        before, after = map(show, edge.elements)
        if edge.kind == WW:
            return f"{target}'s {verb} of {after} to {key} followed {source}'s {verb} of {before}"
        if edge.kind == WR:
            return f"{target} observed {source}'s {verb} of {before} to {key}"
        if edge.kind == RW:
            return f"{source} did not observe {target}'s {verb} of {after} to {key}"
        if edge.kind == PROCESS:
            return f"process {self._transactions.operations[number].process} did {source} before {target}"
        return f"{source} had returned before {target} was called"

    def _ground(self, edge: Edge) -> str:
        """Return the end of the sentence on an edge: how it is known, from reads or by assumption."""
        if edge.order != _ASSUMED:
            return self._order.explain(edge, self._labels)
        if edge.kind == WW:
            return ", as assumed"
        # An assumed RW edge: the assumption is that the value read was written before the target's.
        value_read, _ = edge.elements
        writer = self._labels.label(self._transactions.writers[edge.key][value_read])
        return f", which followed {writer}'s write of {show(value_read)}, as assumed"

    def _anomaly(self, name: str, lines: list[str]) -> TransactionAnomaly:
        """Return an anomaly that lists the labelled transactions, and then has these lines.

        An indeterminate transaction may never have happened, so a reader of its writes is listed too.
        """
        transactions, labels = self._transactions, self._labels.by_number
        indeterminate = [
            number for number in labels if transactions.operations[number].outcome is Outcome.UNKNOWN
        ]
        for number in indeterminate:
            sightings = [
                (read.reader, key, element)
                for key, elements in transactions.writes[number].items()
                for element in elements
                for read in transactions.reads.get(key, ())
                if element in read.elements
            ]
            # If no listed transaction saw one of its writes, name the first that did. Labelling lists it.
            if not any(reader in labels for reader, _key, _element in sightings):
                reader, key, element = sightings[0]
                self._cited.setdefault(key, []).append(element)
                seen = f"{labels[number]}'s {transactions.verb} of {show(element)} to {show_name(key)}"
                lines = [f"{self._labels.label(reader)} observed {seen}, so it took effect", *lines]
        return anomaly(name, lines, [transactions.operations[number] for number in labels], self._cited)
