"""SVG and HTML elements. All text passes through ``escaped``, so values from a history stay text."""

import html
from unicodedata import east_asian_width

from raftkv.lab.junit import printable

RED, BLUE, AMBER, GREY = "#e5484d", "#3b82f6", "#d99a00", "#8b949e"
CHAR_WIDTH = 7.3
"""Pixels per character of the pictures' 12-pixel monospace font."""


def escaped(text: str) -> str:
    """Return text as ASCII that is safe in an element or a quoted attribute."""
    return html.escape(printable(text)).encode("ascii", "xmlcharrefreplace").decode()


def tag(name: str, *children: str, **attributes: object) -> str:
    """Return an element around markup. An underscore in an attribute's name becomes a hyphen."""
    pairs = "".join(
        f' {key.strip("_").replace("_", "-")}="{escaped(str(value))}"' for key, value in attributes.items()
    )
    return f"<{name}{pairs}>{''.join(children)}</{name}>"


def text(name: str, content: str, **attributes: object) -> str:
    """Return an element around plain text."""
    return tag(name, escaped(content), **attributes)


def shortened(content: str, limit: int) -> str:
    """Cut text off after ``limit`` characters."""
    content = printable(content[: limit + 1])
    return content if len(content) <= limit else f"{content[: limit - 1]}…"


def width_of(content: str) -> int:
    """Estimate the width of text in pixels."""
    return round(CHAR_WIDTH * sum(2 if east_asian_width(one) in "WF" else 1 for one in content))


def box(x: int, y: int, width: int, height: int, color: str, **attributes: object) -> str:
    """Return a translucent rectangle with an outline."""
    size = {"x": x, "y": y, "width": width, "height": height, "rx": 4}
    return tag("rect", **size, fill=color, fill_opacity=0.2, stroke=color, **attributes)


def figure(label: str, width: int, height: int, shapes: list[str], scale: float = 1) -> str:
    """Return an SVG picture in a region that scrolls if the page is narrower."""
    font = {"font_family": "ui-monospace, monospace", "font_size": 12, "fill": "currentColor"}
    size = {
        "width": round(width * scale),
        "height": round(height * scale),
        "viewBox": f"0 0 {width} {height}",
    }
    svg = tag("svg", *shapes, **size, role="img", aria_label=label, **font)
    return tag("div", svg, class_="scroll", tabindex=0, role="group", aria_label=label)
