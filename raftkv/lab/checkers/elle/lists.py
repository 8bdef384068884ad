"""Dependencies between transactions that append unique elements to lists: Elle's list-append.

Lists only grow, so the longest read of a list gives the order of its elements, and every other read must be a
prefix of it. Elements that no read observed follow all observed elements, in any order.
"""

from collections import Counter
from collections.abc import Hashable, Sequence
from itertools import pairwise

from raftkv.lab.checkers.elle.dependencies import RW, WR, WW, Edge, Graph, Targets
from raftkv.lab.checkers.elle.transactions import Labels, Read, Transactions, first_difference, format_list
from raftkv.lab.checkers.elle.write_orders import Versions
from raftkv.lab.checkers.values import show, show_name


class ListOrder:
    """The order of each list's elements. Reports the reads that no order explains."""

    def __init__(self, transactions: Transactions, took_part: Sequence[bool]) -> None:
        self._transactions, self._took_part = transactions, took_part
        self._longest = {
            key: max(reads, key=lambda read: len(read.elements)) for key, reads in transactions.reads.items()
        }

    def add_edges(self, graph: Graph) -> None:
        """Add the WW, WR and RW edges that follow from the reads, and report reads that fit no order."""
        for key, longest in self._longest.items():
            prefixes: list[Read] = []
            strays: list[Read] = []
            for read in self._transactions.reads[key]:
                if longest.elements[: len(read.elements)] == read.elements:
                    prefixes.append(read)
                else:
                    strays.append(read)
            if strays:
                stray = strays[0]
                cited = first_difference(stray.elements, longest.elements)
                text = f"T1 read {show_name(key)} as {format_list(stray.elements, cited)}, "
                text += f"T2 as {format_list(longest.elements, cited)}: neither is a prefix of the other"
                readers = stray.reader, longest.reader
                self._transactions.report("incompatible-order", text, *readers, cited={key: cited})
            if self._check_unique(key, longest):
                self._check_own_order(key, longest)
                self._add_key(graph, key, prefixes, strays)
            for read in strays:
                self._check_unique(key, read)

    def open_versions(self) -> Versions:
        """Return, for each key, the writers whose order is unknown because no read saw their elements.

        Each writer maps to its readers, of which there are none.
        """
        versions: dict[Hashable, dict[int, Sequence[int]]] = {}
        for key, writers in self._transactions.writers.items():
            seen = set(self._longest[key].elements if key in self._longest else ())
            versions[key] = {
                writer: ()
                for element, writer in writers.items()
                if self._took_part[writer] and element not in seen
            }
        return versions

    def _check_unique(self, key: Hashable, read: Read) -> bool:
        """Return whether a read has no element twice, and report it otherwise."""
        if len(set(read.elements)) == len(read.elements):
            return True
        [(twice, _)] = Counter(read.elements).most_common(1)
        text = f"T1 read {show(twice)} twice in {show_name(key)}: {format_list(read.elements, [twice])}"
        self._transactions.report("duplicate-elements", text, read.reader, cited={key: [twice]})
        return False

    def _check_own_order(self, key: Hashable, longest: Read) -> None:
        """Report a transaction whose appends to a key were reordered."""
        appends_seen: Counter[int] = Counter()  # by writer
        writers = self._transactions.writers.get(key, {})
        for element in longest.elements:
            if element not in writers:
                continue
            writer = writers[element]
            own_appends = self._transactions.writes[writer][key]
            wanted = own_appends[appends_seen[writer]]
            appends_seen[writer] += 1
            if wanted != element:
                text = f"T1 appended {show(wanted)} to {show_name(key)} before {show(element)}"
                cited = {key: [wanted, element]}
                text += f", but T2 read {format_list(longest.elements, cited[key])}"
                self._transactions.report("incompatible-order", text, writer, longest.reader, cited=cited)
                return

    def _add_key(self, graph: Graph, key: Hashable, prefixes: list[Read], strays: list[Read]) -> None:
        """Add one list's edges. The longest read gives the order of its elements.

        ``prefixes`` are the reads that are a prefix of the longest, and ``strays`` the rest.
        """
        longest = self._longest[key].elements
        all_writers = self._transactions.writers.get(key, {})
        writers = {element: writer for element, writer in all_writers.items() if self._took_part[writer]}
        seen = set(longest).union(*(read.elements for read in strays))
        # In reverse, so that a writer of several unseen elements keeps its first one.
        first_unseen = {
            writer: element for element, writer in reversed(writers.items()) if element not in seen
        }
        # ``unseen_writers.lead(source, ...)`` makes ``source`` precede all of these writers.
        unseen_writers = Targets(graph, key, first_unseen)
        # WW: each append precedes the next one in the list, and the last precedes all that no read saw.
        committed = [element for element in longest if element in writers]
        for before, after in pairwise(committed):
            if writers[before] != writers[after]:
                graph[writers[before]].append(Edge(writers[after], WW, key, (before, after)))
        if committed:
            unseen_writers.lead(writers[committed[-1]], WW, committed[-1])
        _add_wr_edges(graph, key, [*prefixes, *strays], writers)
        # RW: a read precedes the append of the first element that it lacks.
        for reader, elements, own in prefixes:
            # A read that ends with the reader's own appends is already ordered by the WW edges.
            if own:
                continue
            if len(elements) == len(longest):
                unseen_writers.lead(reader, RW, element=None)
                continue
            missed = longest[len(elements)]
            if missed in writers and writers[missed] != reader:
                graph[reader].append(Edge(writers[missed], RW, key, (None, missed)))

    def explain(self, edge: Edge, labels: Labels) -> str:
        """Return the end of the sentence on a WW edge: the read that shows the order of its two appends.

        That is the shortest read with both elements or, if the longest read lacks the later one, that read.
        Other kinds of edge need no explanation, and get "".
        """
        if edge.kind != WW:
            return ""
        longest = self._longest[edge.key]
        _earlier, later = edge.elements
        if later not in longest.elements:
            shown = format_list(longest.elements, edge.elements)
            return f", or was lost: {labels.label(longest.reader)} read {shown}"
        up_to_later = longest.elements[: longest.elements.index(later) + 1]
        reads = sorted(self._transactions.reads[edge.key], key=lambda read: len(read.elements))
        shortest = next(read for read in reads if read.elements[: len(up_to_later)] == up_to_later)
        return f": {labels.label(shortest.reader)} read {format_list(shortest.elements, edge.elements)}"


def _add_wr_edges(graph: Graph, key: Hashable, reads: list[Read], writers: dict[Hashable, int]) -> None:
    """Add a WR edge to each reader from the transaction that appended the last element it read.

    A read that ends with ``own`` appends of the reader needs none: the WW edges already give that order.
    """
    for reader, elements, own in reads:
        if elements and not own:
            writer = writers.get(elements[-1])
            if writer is not None and writer != reader:
                graph[writer].append(Edge(reader, WR, key, (elements[-1], None)))
