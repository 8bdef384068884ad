"""Renders a failure report as a self-contained HTML page, with the two implementations side by side."""

import re
from collections.abc import Sequence
from html import escape

from raftkv.classroom.card import Card, CardStep
from raftkv.classroom.claims import cite
from raftkv.viewer import Document, joined, render

STYLE = """\
#report { margin: 8px 12px; font-size: 15px; } #report li { margin: .7em 0; }
#report li > b { font-family: ui-monospace, monospace; } #report pre { margin: 0; white-space: pre-wrap; }
.code { color: var(--accent); font-weight: 600; } .broken { color: var(--alarm); font-weight: 600; }
.two { display: grid; grid-template-columns: 1fr 1fr; gap: 1em; } .two > * { padding: .4em .8em; }
.yours { background: var(--alarm-back); } .own { background: var(--good-back); }
.plain { max-width: 70em; margin: 0 auto; padding: 8px 12px; } .plain :is(h1, h2) { font-size: 17px; }
"""


def page(card: Card, title: str, drawings: Sequence[Document] = (), source: str = "") -> str:
    """Return the HTML page for a report. ``source`` is the text of the student's file.

    With ``drawings`` (the student's run and the reference run), the page opens on their cluster views.
    """
    code = _line_at(card.place, source)
    if drawings:
        yours, own = drawings
        document = {**yours, "title": title, "failure": {**yours["failure"], "code": code}, "reference": own}
        return render(document, html=_steps(card), css=STYLE)
    line = code and f" <code>{escape(code)}</code>"
    place = card.place and f"<p>Look at {escape(card.place)}{line}</p>"
    return f"""\
<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>{escape(title)}</title>
<style>{joined(["theme.css"])}{STYLE}</style>
<main class=plain>
<h1>{escape(title)}</h1>
<div id=verdict class=failed>
<p><strong>Violated: {escape(card.claim.text)}</strong>
({escape(card.claim.name)}, {escape(cite(card.claim.section))})</p>
<p>Observed: {escape(card.detail)}</p>
{place}
</div>
{_steps(card)}
</main>
</html>
"""


def _line_at(place: str, source: str) -> str:
    """Return the line of ``source`` that a place such as ``file.py:12 name`` refers to, or ""."""
    found, lines = re.search(r"\.py:(\d+)", place), source.split("\n")
    return lines[int(found[1]) - 1].strip() if found and 0 < int(found[1]) <= len(lines) else ""


def _steps(card: Card) -> str:
    steps = "\n".join(map(_step, card.steps))
    listed = steps and f"<h2>Steps</h2>\n<ol>\n{steps}\n</ol>\n<p class=broken>The check fails here.</p>\n"
    return f"<section id=report>\n{listed}<p>{escape(card.origin)}</p>\n</section>\n"


def _step(step: CardStep) -> str:
    lines = "\n".join(
        f"<span class=code>{escape(line.text)}</span>" if line.is_code else escape(line.text)
        for line in step.lines
    )
    output = f"<pre>{lines}</pre>"
    if step.instead:
        own = escape("\n".join(step.instead))
        output = (
            f"<div class=two><div class=yours>your code{output}</div>"
            f"<div class=own>reference implementation<pre>{own}</pre></div></div>"
        )
    return f"<li><b>{escape(step.command)}</b>{output}</li>"
