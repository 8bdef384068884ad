"""Renders a failure report as a self-contained HTML page, with the two implementations side by side."""

from collections.abc import Sequence
from html import escape

from raftkv.classroom.card import Card, CardStep
from raftkv.classroom.claims import cite
from raftkv.viewer import Document, render

STYLE = """\
body { font: 15px/1.5 system-ui, sans-serif; margin: 2em auto; max-width: 62em; padding: 0 1em; }
h1 { font-size: 1.3em; } li { margin: .7em 0; } li > b { font-family: ui-monospace, monospace; }
pre { margin: 0; white-space: pre-wrap; } .code { color: #0550ae; font-weight: 600; }
.drawings { display: flex; flex-wrap: wrap; gap: 1em; margin: 2em calc(50% - 48vw); }
.drawings > * { flex: 1 1 40em; } iframe { border: 1px solid #8885; height: 46em; width: 100%; }
.two { display: grid; grid-template-columns: 1fr 1fr; gap: 1em; } .two > * { padding: .4em .8em; }
.yours { background: #ffebe9; } .own { background: #dafbe1; } .broken { color: #a40e26; font-weight: 600; }
@media (prefers-color-scheme: dark) {
  body { background: #0d1117; color: #e6edf3; } .code { color: #79c0ff; } .broken { color: #ff9492; }
  .yours { background: #3c1618; } .own { background: #12261e; }
}
"""


def page(card: Card, title: str, drawings: Sequence[Document] = ()) -> str:
    """Return the HTML page for a report, with the timelines of its runs side by side."""
    drawn = "\n".join(map(_drawing, drawings))
    beside = f"<div class=drawings>\n{drawn}\n</div>" if drawings else ""
    steps = "\n".join(map(_step, card.steps))
    place = f"<p>Look at <span class=code>{escape(card.place)}</span>.</p>" if card.place else ""
    broken = "<p class=broken>The check fails here.</p>" if card.steps else ""
    return f"""\
<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>{escape(title)}</title>
<style>{STYLE}</style>
<h1>{escape(card.claim.name)} ({escape(cite(card.claim.section))})</h1>
<p>Required: {escape(card.claim.text)}</p>
<p>Observed: {escape(card.detail)}</p>
{place}
<ol>
{steps}
</ol>
{broken}
<p>{escape(card.origin)}</p>
{beside}
</html>
"""


def _drawing(document: Document) -> str:
    """Embed a timeline in an iframe. The arrow keys step through it."""
    return f'<iframe title="{escape(document["title"])}" srcdoc="{escape(render(document))}"></iframe>'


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
