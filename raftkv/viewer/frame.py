"""Assembly of one HTML file from a template, styles, scripts and a document.

The page's content security policy allows no other script to run. ``@@NAME@@`` in a template is a placeholder.
"""

import base64
import hashlib
import html
import json
from collections.abc import Mapping
from importlib.resources import files
from typing import Any


def asset(package: str, name: str) -> str:
    """Return the text of an ASCII file in a package."""
    return files(package).joinpath(name).read_text(encoding="ascii")


def to_json(document: dict[str, Any]) -> str:
    """Return a document as ASCII JSON that is safe inside an HTML script element."""
    data = json.dumps(document, separators=(",", ":"), allow_nan=False)
    return data.replace("<", "\\u003c").replace(">", "\\u003e").replace("&", "\\u0026")


def fill(frame: str, style: str, script: str, title: str, data: str) -> str:
    """Fill a template with a style, a script, a title and the JSON text ``data``."""
    values = {
        "TITLE": html.escape(title).encode("ascii", "xmlcharrefreplace").decode(),
        "STYLE": style,
        "STYLE_HASH": csp_hash(style),
        "SCRIPT": script,
        "SCRIPT_HASH": csp_hash(script),
        "DATA": data,
    }
    return substitute(frame, values)


def substitute(frame: str, values: Mapping[str, str]) -> str:
    """Replace the placeholders named in ``values``. Inserted text is not searched for placeholders again."""
    pieces = frame.split("@@")
    return "".join(
        values.get(piece, f"@@{piece}@@") if number % 2 else piece for number, piece in enumerate(pieces)
    )


def csp_hash(text: str) -> str:
    """Return the hash by which a content security policy allows this script or style."""
    return "sha256-" + base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()
