"""``docs/reports/security.md``: what the commands about security found last. Each writes its own part."""

import re
from pathlib import Path
from typing import Final

PAGE = Path(__file__).parents[2] / "docs/reports/security.md"

MATRIX, USERS, REQUESTS = "Who gets what", "Users and tokens, beside etcd", "Requests made from the document"
COMMANDS: Final = {
    MATRIX: "tests.server.api.auth_matrix",
    USERS: "tests.differential.users",
    REQUESTS: "tests.tools.openapi",
}
"""The parts in their order, and what writes each of them with ``--write``."""

HEAD: Final = """\
# Security in figures

What was asked of members that have to refuse it or to survive it, and what came of that. What they protect,
and against whom: [SECURITY.md](../SECURITY.md). Other figures have pages of their own: what was
[fuzzed](fuzzing.md) and what that found, members [under attack](attacks.md), and what
[TLS and users cost](performance-api.md#tls-and-users).
"""


def parts_of(page: str) -> dict[str, str]:
    """Return the text of each part by its title, without the line that names its command."""
    found = re.findall(r"^## (.+)\n\nWritten by .+\n\n((?:(?!## ).*\n)*)", page, re.MULTILINE)
    return {title: text.strip() for title, text in found}


def page_of(parts: dict[str, str]) -> str:
    """Return the whole page."""
    found = (
        f"\n## {title}\n\nWritten by `python -m {command} --write`.\n\n{parts[title].strip()}\n"
        for title, command in COMMANDS.items()
        if title in parts
    )
    return HEAD + "".join(found)


def write_part(title: str, text: str) -> None:
    """Put a part in the place of the one before."""
    parts = parts_of(PAGE.read_text(encoding="utf-8")) if PAGE.exists() else {}
    PAGE.write_text(page_of({**parts, title: text}), encoding="utf-8")
