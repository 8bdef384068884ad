"""Puts pieces of the program into docs/guide/put.md: ``python -m tests.docs.walk --write``.

A comment ``<!-- shows FILE Class.function -->`` stands before each piece; what follows it, a link and a
fence, is made anew.
"""

import ast
import re
import sys
import textwrap
from pathlib import Path

ROOT = Path(__file__).parent.parent.parent
PAGE = ROOT / "docs" / "guide" / "put.md"
PIECE = re.compile(r"^<!-- shows (\S+) (\S+) -->\n(?:\n\[[^\n]*\n\n```py\n.*?^```\n)?", re.M | re.S)


def piece(file: str, name: str) -> tuple[int, str]:
    """Return the first line of a function, from 1 on, and its text. Raises KeyError if there is none."""
    source = (ROOT / file).read_text(encoding="utf-8")
    node: ast.AST = ast.parse(source)
    for part in name.split("."):
        inner = {getattr(child, "name", None): child for child in ast.iter_child_nodes(node)}
        node = inner[part]
    assert isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    lines = source.splitlines()[node.lineno - 1 : node.end_lineno]
    return node.lineno, textwrap.dedent("\n".join(lines))


def filled(page: str) -> str:
    """Return the page with the program's text as it is now."""

    def fill(found: re.Match[str]) -> str:
        line, text = piece(found[1], found[2])
        link = f"[`{found[1]}`, line {line}](../{found[1]}#L{line})"
        return f"<!-- shows {found[1]} {found[2]} -->\n\n{link}\n\n```py\n{text}\n```\n"

    return PIECE.sub(fill, page)


if __name__ == "__main__":
    text = filled(PAGE.read_text(encoding="utf-8"))
    if sys.argv[1:] == ["--write"]:
        PAGE.write_text(text, encoding="utf-8")
    else:
        sys.stdout.write(text)
