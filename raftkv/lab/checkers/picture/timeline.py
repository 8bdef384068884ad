"""A timeline in the style of Porcupine: a row for each process and a bar for each operation.

The horizontal axis keeps the order of events but not their distances, so that every label fits its bar.
"""

from collections.abc import Mapping, Sequence
from math import inf

from raftkv.lab.checkers.elle.transactions import is_transaction, transaction_words
from raftkv.lab.checkers.history import Operation, Outcome, returned
from raftkv.lab.checkers.picture.svg import (
    AMBER,
    BLUE,
    GREY,
    RED,
    box,
    figure,
    shortened,
    tag,
    text,
    width_of,
)
from raftkv.lab.checkers.values import show, show_name
from raftkv.lab.checkers.words import answer_words, request_words

ROW, BAR, STEP = 42, 22, 12
"""Pixels: the height of a row and of a bar, and the least distance between two events."""

MAX_LABEL_CHARS, MAX_LONG_LABEL_CHARS = 36, 120
_CALL, _POINT, _RETURN = range(3)


def label(operation: Operation) -> str:
    """Return an operation's request and result."""
    request = request_words(operation) or " ".join(
        show_name(one) for one in operation.input if one is not None
    )
    if is_transaction(operation):
        request = transaction_words(operation, {})
    if operation.outcome is not Outcome.OK:
        return f"{request} ({'failed' if operation.outcome is Outcome.FAIL else 'indeterminate'})"
    if is_transaction(operation):  # its words have the results
        return request
    if answer := answer_words(operation):
        return f"{request} → {answer}"
    has_result = operation.output is not None or operation.name in ("read", "get")
    return f"{request} → {show(operation.output)}" if has_result else request


class PictureTimeline:
    """The layout of some operations. ``order`` numbers those in a valid order, and ``wrong`` are red.

    ``earlier`` are amber: they are not in the order, but must come before the wrong ones.
    """

    def __init__(
        self,
        operations: Sequence[Operation],
        order: Mapping[Operation, int],
        wrong: Sequence[Operation],
        earlier: Sequence[Operation] = (),
    ) -> None:
        self._operations = sorted(dict.fromkeys(operations), key=lambda one: (one.process, one.call))
        self._order = order
        self._placed = sorted((one for one in self._operations if one in order), key=order.__getitem__)
        self._wrong, self._earlier = wrong, earlier
        self._rows: list[str] = []
        self._y: dict[Operation, int] = {}
        self._x: dict[tuple[int, Operation], int] = {}
        self._assign_rows()
        self._assign_columns()

    @property
    def width(self) -> int:
        """The picture's width in pixels."""
        return max(self._x.values(), default=0) + STEP

    def _assign_rows(self) -> None:
        """Give each process a row, and another after an indeterminate operation, whose bar never ends."""
        # The operations are sorted by process, then by call.
        previous = None
        for one in self._operations:
            same_client = previous is not None and str(previous.process) == str(one.process)
            overlaps = previous is not None and returned(previous) > one.call
            if not same_client or overlaps:
                self._rows.append(shortened(f"process {one.process}", limit=20))
            self._y[one] = len(self._rows) * ROW - BAR - 2
            previous = one

    def _assign_columns(self) -> None:
        """Give each call, linearization point and return an x, in time order, with room for the labels.

        The axis is not to scale: each moment is one ``STEP`` right of the previous one, and a return moves
        further if its bar would be too short for the label.
        """
        moments: list[tuple[float, int, int, Operation]] = []  # time, kind, tie-breaker, operation
        for number, one in enumerate(self._operations):
            moments += [(one.call, _CALL, number, one), (returned(one), _RETURN, number, one)]
        # A linearization point goes at the latest call among its operation and those before it in the order.
        earliest = -inf
        for number, one in enumerate(self._placed):
            earliest = max(earliest, one.call)
            moments.append((min(earliest, returned(one)), _POINT, number, one))
        x = max(map(width_of, self._rows), default=0)
        for _time, kind, _tie_breaker, one in sorted(moments):
            x += STEP
            if kind == _RETURN:
                x = max(x, self._x.get((_CALL, one), x) + width_of(_short_label(one)) + STEP)
            self._x[kind, one] = x

    def draw(self, title: str, scale: float = 1) -> str:
        """Return the picture."""
        shapes = [text("text", name, x=0, y=row * ROW - 9) for row, name in enumerate(self._rows, 1)]
        shapes += [*self._lines(), *map(self._bar, self._operations), *map(self._point, self._placed)]
        return figure(title, self.width, len(self._rows) * ROW + 4, shapes, scale)

    def _style_of(self, one: Operation) -> tuple[str, str]:
        """Return the kind of an operation's bar, and its color."""
        if one in self._wrong:
            return "wrong", RED
        if one in self._order:
            return "placed", BLUE
        if one in self._earlier:
            return "earlier", AMBER
        return "other", GREY

    def _bar(self, one: Operation) -> str:
        """Return the SVG for an operation's bar, with label and tooltip. It is dashed if it never ends."""
        left, y = self._x[_CALL, one], self._y[one]
        kind, color = self._style_of(one)
        width = self._x[_RETURN, one] - left
        is_open = returned(one) == inf
        outline = {
            "stroke_width": 2 if kind == "wrong" else 1,
            "stroke_dasharray": "4 3" if is_open else "none",
        }
        end = "never answered" if is_open else f"answered at {one.returned}"
        backdrop = tag("rect", x=left, y=y, width=width, height=BAR, fill="Canvas")  # hides the lines behind
        return tag(
            "g",
            text("title", f"{shortened(label(one), limit=400)}; called at {one.call}, {end}"),
            backdrop,
            box(left, y, width, BAR, color, **outline),
            text("text", _short_label(one), x=left + 6, y=y + 15),
            class_=kind,
        )

    def _point(self, one: Operation) -> str:
        x, y = self._x[_POINT, one], self._y[one]
        number = text("text", str(self._order[one]), x=x + 5, y=y - 4, font_size=11)
        return tag("circle", cx=x, cy=y, r=4, fill=BLUE) + number

    def _lines(self) -> list[str]:
        """Return the line through the linearization points, and a dashed one to each refused operation."""
        points = [(self._x[_POINT, one], self._y[one]) for one in self._placed]
        if not points:
            return []
        path = " ".join(f"{x},{y}" for x, y in points)
        lines = [tag("polyline", points=path, fill="none", stroke=BLUE, stroke_opacity=0.7)]
        last_x, last_y = points[-1]
        wrong_and_shown = [one for one in self._wrong if one in self._y]
        for one in wrong_and_shown:
            # The line ends within the bar, and to the right of the last point if the bar reaches that far.
            x = min(max(last_x, self._x[_CALL, one]) + STEP, self._x[_RETURN, one])
            ends = {"x1": last_x, "y1": last_y, "x2": x, "y2": self._y[one]}
            lines.append(tag("line", **ends, stroke=RED, stroke_width=2, stroke_dasharray="5 3"))
        return lines


def _short_label(operation: Operation) -> str:
    has_parts = is_transaction(operation) or answer_words(operation)
    return shortened(label(operation), MAX_LONG_LABEL_CHARS if has_parts else MAX_LABEL_CHARS)
