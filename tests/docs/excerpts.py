"""Copies source excerpts into the pages of docs/guide: ``python -m tests.docs.excerpts --write``.

A comment ``<!-- shows FILE Class.function -->`` marks each excerpt; the link and the code block after it are
generated. ``without-docstring`` after the name omits the docstring. Without ``--write``, the command lists
the pages that are out of date.
"""

import ast
import re
import sys
import textwrap
from pathlib import Path

ROOT = Path(__file__).parent.parent.parent
GUIDE = ROOT / "docs" / "guide"
PAGES = sorted(GUIDE.glob("*.md"))
EXCERPT = re.compile(
    r"^(<!-- shows (\S+) (\S+)( without-docstring)? -->\n)(?:\n\[[^\n]*\n\n```py\n.*?^```\n)?", re.M | re.S
)


def excerpt(file: str, name: str, *, docstring: bool = True) -> str:
    """Return the text of a function or class. Raises KeyError if it does not exist."""
    source = (ROOT / file).read_text(encoding="utf-8")
    node: ast.AST = ast.parse(source)
    for part in name.split("."):
        inner = {getattr(child, "name", None): child for child in ast.iter_child_nodes(node)}
        node = inner[part]
    assert isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
    lines = source.splitlines()[: node.end_lineno]
    if not docstring:
        assert ast.get_docstring(node), f"{name} has no docstring to omit"
        first, end = node.body[0].lineno - 1, node.body[0].end_lineno
        lines[first:] = "\n".join(lines[end:]).lstrip("\n").splitlines()
    start = min(one.lineno for one in (node, *node.decorator_list))
    return textwrap.dedent("\n".join(lines[start - 1 :]))


def filled(page: str) -> str:
    """Return the page with every excerpt taken from the current source."""

    def fill(found: re.Match[str]) -> str:
        comment, file, name, without_docstring = found.groups()
        text = excerpt(file, name, docstring=not without_docstring)
        return f"{comment}\n[`{file}`](../../{file})\n\n```py\n{text}\n```\n"

    return EXCERPT.sub(fill, page)


if __name__ == "__main__":
    for path in PAGES:
        old = path.read_text(encoding="utf-8")
        if (new := filled(old)) != old:
            sys.stdout.write(f"{path.relative_to(ROOT)}\n")
            if sys.argv[1:] == ["--write"]:
                path.write_text(new, encoding="utf-8")
