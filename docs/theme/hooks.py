"""mkdocs hooks for this site; see ``hooks`` in mkdocs.yml.

- Mermaid sequence diagrams are rendered to SVG, so that readers need not load three megabytes of Mermaid from
  another host.
- A pattern in the navigation expands to the matching pages, sorted by name.
- A pipe inside code in a table is escaped for GitHub; the backslash is removed here.
- Links to files outside ``docs`` work only in a checkout, so only their text is kept.
"""

import re
import textwrap
from collections.abc import Iterator
from html import escape
from pathlib import Path
from typing import Any, NamedTuple

WRAP = 20
"""Characters per line of a label. Function names are never broken."""

CHARACTER, LINE, PAD = 6.2, 15, 14
"""Character width, line height and padding, in SVG units."""


TIP = (
    '<marker id="tip" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="7" markerHeight="7" orient="auto">'
    '<path d="M0 0 8 4 0 8z"/></marker>'
)
"""The head of an arrow."""


class Message(NamedTuple):
    """An arrow from one column to another, or to itself."""

    source: int
    target: int
    lines: list[str]
    dashed: bool


class Note(NamedTuple):
    """A text over some columns."""

    first: int
    last: int
    lines: list[str]


class Diagram(NamedTuple):
    """A parsed diagram: the names of its columns, and its arrows and notes from top to bottom."""

    columns: list[str]
    steps: list[Message | Note]


# ---------------------------------------------------------------- reading


def parse(text: str) -> Diagram:
    """Parse a ``sequenceDiagram``. Raises ValueError with the line that cannot be parsed."""
    first, *lines = [line.strip() for line in text.strip().splitlines() if line.strip()]
    if first != "sequenceDiagram":
        raise ValueError(f"a diagram of another kind: {first!r}")
    names: dict[str, str] = {}
    steps: list[Message | Note] = []
    order = list(names)
    for line in lines:
        if found := re.fullmatch(r"participant (\w+)(?: as (.+))?", line):
            names[found[1]] = found[2] or found[1]
            order = list(names)
        elif found := re.fullmatch(r"(\w+)(--?>>)(\w+): (.+)", line):
            ends = order.index(found[1]), order.index(found[3])
            steps.append(Message(*ends, wrap(found[4]), dashed=found[2] == "-->>"))
        elif found := re.fullmatch(r"Note over (\w+)(?:, ?(\w+))?: (.+)", line):
            columns = sorted(order.index(name) for name in (found[1], found[2] or found[1]))
            steps.append(Note(columns[0], columns[-1], wrap(found[3], 2 * WRAP)))
        else:
            raise ValueError(f"a line of a diagram that is not understood: {line!r}")
    return Diagram(list(names.values()), steps)


def wrap(text: str, width: int = WRAP) -> list[str]:
    """Break a text into lines."""
    return textwrap.wrap(text, width, break_long_words=False, break_on_hyphens=False)


# ---------------------------------------------------------------- drawing


def width_of(lines: list[str]) -> float:
    """Estimate the width of a text."""
    return max(len(line) for line in lines) * CHARACTER


def places(diagram: Diagram) -> list[float]:
    """Return the x position of each column, leaving room for the labels, and the drawing's width."""
    heads = [width_of([name]) + 2 * PAD for name in diagram.columns]
    places = [heads[0] / 2 + PAD]
    messages = [step for step in diagram.steps if isinstance(step, Message)]
    for column in range(1, len(heads) + 1):
        last = column == len(heads)
        least = [places[-1] + (heads[-1] / 2 if last else (heads[column - 1] + heads[column]) / 2 + PAD)]
        for source, target, lines, _ in messages:
            room = width_of(lines) + 2 * PAD
            if source == target == column - 1:
                least.append(places[-1] + room + PAD)
            elif max(source, target) == column != min(source, target):
                least.append(places[min(source, target)] + room)
        places.append(max(least))
    return places


def draw(text: str) -> str:
    """Return a sequence diagram as SVG, in one line, so that Markdown leaves it alone."""
    diagram = parse(text)
    *columns, end = places(diagram)
    top = LINE + 2 * PAD
    parts, y = [], top + PAD
    for step in diagram.steps:
        if isinstance(step, Note):
            y, drawn = draw_note(step, columns, y)
        else:
            y, drawn = draw_message(step, columns, y)
        parts += drawn
    heads = [part for name, x in zip(diagram.columns, columns, strict=True) for part in head(name, x, top, y)]
    label = escape("; ".join(" ".join(step.lines) for step in diagram.steps), quote=True)
    size = f'viewBox="0 0 {end + PAD:.0f} {y + PAD:.0f}" style="min-width: {end * 0.75:.0f}px"'
    content = f'<svg {size} role="img" aria-label="{label}">{TIP}{"".join(heads + parts)}</svg>'
    return f'<figure class="sequence">{content}</figure>'


def head(name: str, x: float, top: float, bottom: float) -> Iterator[str]:
    """Yield a column: its line and its name."""
    width = width_of([name]) + 2 * PAD
    yield f'<path class="life" d="M{x:.0f} {top:.0f}V{bottom:.0f}"/>'
    box = f'x="{x - width / 2:.0f}" y="{PAD / 2:.0f}" width="{width:.0f}" height="{top - PAD:.0f}"'
    yield f'<rect {box} rx="4"/>'
    yield f'<text class="name" x="{x:.0f}" y="{top / 2 + 4:.0f}">{escape(name)}</text>'


def draw_note(note: Note, columns: list[float], y: float) -> tuple[float, list[str]]:
    """Return the next free y position, and the SVG for a note."""
    middle = (columns[note.first] + columns[note.last]) / 2
    width = max(width_of(note.lines), columns[note.last] - columns[note.first]) + 2 * PAD
    left, height = max(1.0, middle - width / 2), LINE * len(note.lines) + PAD
    box = f'<rect class="note" x="{left:.0f}" y="{y:.0f}" width="{width:.0f}" height="{height:.0f}"/>'
    return y + height + PAD, [box, *write(note.lines, left + width / 2, y + LINE, "over")]


def draw_message(message: Message, columns: list[float], y: float) -> tuple[float, list[str]]:
    """Return the next free y position, and the SVG for an arrow with its label."""
    source, target = columns[message.source], columns[message.target]
    below = y + LINE * len(message.lines)
    kind = "dashed" if message.dashed else "solid"
    if source == target:
        path = f"M{source:.0f} {y:.0f}h{PAD}v{below - y:.0f}h-{PAD - 1}"
        text = write(message.lines, source + PAD + 5, y + LINE - 3, "beside")
    else:
        path = f"M{source:.0f} {below:.0f}H{target + (-1 if target > source else 1):.0f}"
        text = write(message.lines, (source + target) / 2, y + LINE - 5, "over")
    return below + PAD, [f'<path class="{kind}" d="{path}" marker-end="url(#tip)"/>', *text]


def write(lines: list[str], x: float, y: float, kind: str) -> Iterator[str]:
    """Yield the SVG for a multi-line text."""
    for number, line in enumerate(lines):
        yield f'<text class="{kind}" x="{x:.0f}" y="{y + LINE * number:.0f}">{escape(line)}</text>'


# ---------------------------------------------------------------- for mkdocs


def fill(items: list[Any], folder: Path) -> list[Any]:
    """Expand the patterns in a part of the navigation."""
    filled: list[Any] = []
    for item in items:
        if isinstance(item, str) and "*" in item:
            filled += sorted(str(path.relative_to(folder)) for path in folder.glob(item))
        elif isinstance(item, str):
            filled.append(item)
        else:
            (title, inner), *_ = item.items()
            filled.append({title: inner if isinstance(inner, str) else fill(inner, folder)})
    return filled


def on_config(config: Any) -> Any:
    """Fill in the navigation."""
    config["nav"] = fill(config["nav"], Path(config["docs_dir"]))
    return config


def on_page_markdown(markdown: str, **_: Any) -> str:
    """Render diagrams, unescape pipes in tables, and remove links that leave the site."""
    markdown = re.sub(
        r"\[([^]\n]+)\]\((?:\.\./)+(?:raftkv/|tests/|bench/|[A-Z]+\.md)[^)]*\)", r"\1", markdown
    )
    markdown = re.sub(r"^```mermaid\n(.*?)^```$", lambda found: draw(found[1]), markdown, flags=re.M | re.S)
    return re.sub(r"^\|.*\|$", lambda row: re.sub(r"`[^`]+`", unescape, row[0]), markdown, flags=re.M)


def unescape(code: re.Match[str]) -> str:
    """Convert code in a table to HTML, in which a pipe needs no backslash."""
    if r"\|" not in code[0]:
        return code[0]
    return f"<code>{escape(code[0][1:-1]).replace(chr(92) + '|', '&#124;')}</code>"
