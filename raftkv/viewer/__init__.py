"""Viewer for a run: the cluster view, and a timeline of each member's steps and messages.

``render(document)`` returns one self-contained HTML page that needs no server and no network. The viewer does
not know where a document comes from. A document is plain JSON::

    {
      "format": 1,
      "title": "seed 42",
      "facts": [["nodes", "3"], ...],              label and text, shown below the title
      "notes": ["..."],                            remarks, for example on what was left out
      "lanes": ["n1", "n2", ...],                  the members, one swimlane each
      "added": [3],                                optional: lanes that are no members until their first step
      "labels": {"n2": "(a)"},                     optional: a further name for a member's log
      "begin": 0.0, "end": 24.0,                   seconds
      "entries": [[index, term, kind, text], ...]  each distinct log entry once
      "steps": [...], "messages": [...], "spans": [...], "cuts": [...], "operations": [...],
      "failure": {...} or null,
      "chapters": [{"step": 7, "text": "..."}],    optional: narration, with the last step that it covers
      "reference": {...},                          optional: a correct run with the same chapters
      "shown": 12,                                 optional: the step at which the page opens
      "checked": false                             optional: nothing was checked, so no verdict is shown
    }

Times are seconds from the start of the run. With ``chapters`` they only space the events, and are not shown.
A *lane* is a position in ``lanes``, an *entry* is a position in ``entries``, and so on. Keys marked with "?"
are optional.

step
    ``t``, ``lane`` (null if it concerns no member) and ``text``. ``weight``? is 2 for an important step such
    as a role change or a crash, 0 for a heartbeat, and 1 by default. ``message``? is the message that the
    step receives. ``set``? has the fields that changed: ``state`` (up, paused, down, unseen, removed),
    ``role``, ``term``, ``vote`` and ``leader`` (names, or "" for none), the indexes ``commit``, ``applied``,
    ``durable``, ``first``, ``snapshot`` and ``last``. It may also have the election timer in ticks
    (``elapsed`` and ``timeout``, which is 0 if unknown), a leader's ``progress`` (name -> [matchIndex,
    nextIndex]), and the ``voters`` and ``learners`` of the member's configuration (names, separated by
    spaces). ``withholdsLog`` is true while a live member sends no entries. The live page's table also
    reads ``sees``, ``revision``, ``disk`` (bytes), ``core``, and the times ``begun`` and ``seen``. ``add``?
    lists entries that are now in the log, each replacing any entry at its index. Entries below ``first`` and
    above ``last`` are removed. ``rule``? describes the Raft rule behind the step. Steps are in the order in
    which they happened.
message
    ``from`` and ``to`` (lanes), ``kind``, ``text``, ``sent``, and ``weight``? as for a step. ``arrived``? or
    ``lost``? is a time; with neither, the message is still in flight at the end. ``why``? gives the reason
    for a loss. Messages are ordered by ``sent``.
span
    ``lane`` (null for all), ``kind``, ``text``, ``begin`` and ``end`` of a lasting fault. Crashes and pauses
    are not spans: a step's ``state`` shows them.
cut
    ``from``, ``to``, ``begin`` and ``end`` of a period in which the link between two lanes is cut.
operation
    ``client`` (a name), ``lane`` (the member that was asked), ``text``, ``begin``, ``end`` (null if never
    answered), ``outcome`` (ok, fail, unknown, or "" while in flight) and ``answer`` (text). ``wrong``?
    marks the one that the failure is about.
failure
    ``step``, ``check`` (the name of the failed check), ``rule`` (the invariant as a sentence, or ""),
    ``source`` (for example a section of the thesis) and ``detail`` (what was observed). ``lane``? and
    ``index``? locate the offending member and log entry. ``place``? is a location in a student's file, and
    ``code``? the line there. ``expected``? is the right result. ``headline``? says in one sentence what
    went wrong.

A page has at most ``MAX_PAGE_BYTES``. A larger document is thinned out, and a note says so.

``live_page()`` returns the page for a running cluster. It shows the same drawing, and builds its document
from the frames that the members stream (``raftkv.server.api.debug``).
"""

import os
from collections.abc import Iterable
from typing import Any, NamedTuple

from raftkv.viewer.frame import asset, csp_hash, fill, substitute, to_json
from raftkv.viewer.thin import thinned

__all__ = ["FORMAT", "MAX_PAGE_BYTES", "Document", "LivePageText", "live_page", "render", "to_json"]

FORMAT = 1

MAX_PAGE_BYTES = 2_000_000

STYLES = ("theme.css", "style.css", "cluster.css")
RING_SCRIPTS = ("ring.js", "ring-members.js", "ring-links.js", "ring-messages.js", "ring-client.js")
CLUSTER_SCRIPTS = ("common.js", *RING_SCRIPTS, "logs.js", "legend.js", "cluster.js", "replay.js")
PANEL_SCRIPTS = ("head.js", "stage.js", "diagram-layout.js", "diagram.js", "step.js", "tables.js")
SCRIPTS = (*CLUSTER_SCRIPTS, "cursor.js", "playback.js", "controls.js", *PANEL_SCRIPTS, "app.js")
"""Assets of a recorded run. They are joined into one style and one script."""

LIVE_PANEL_SCRIPTS = ("member-table.js", "requests.js", "store.js", "faults.js")
LIVE_SCRIPTS = ("recording.js", "api.js", "members.js", *LIVE_PANEL_SCRIPTS, "live.js")
"""Scripts that the live page adds."""

Document = dict[str, Any]
"""A document in the format that the module's docstring describes."""


def render(document: Document, max_bytes: int = MAX_PAGE_BYTES, *, html: str = "", css: str = "") -> str:
    """Return the page for a document, as at most ``max_bytes`` ASCII characters.

    ``html`` is trusted markup that is placed below the cluster view, and ``css`` is its style.
    Raises ValueError if the document has another format, or cannot be thinned out enough.
    """
    if document.get("format") != FORMAT:
        raise ValueError(f"the page draws documents of format {FORMAT}, not {document.get('format')!r}")
    frame, style, script = _recorded(html), joined(STYLES) + css, joined(SCRIPTS)
    room = max_bytes - len(fill(frame, style, script, document["title"], ""))
    for smaller in thinned(document):
        data = to_json(smaller)
        if len(data) <= room:
            return fill(frame, style, script, document["title"], data)
    raise ValueError(f"the document does not fit into a page of {max_bytes} bytes")


class LivePageText(NamedTuple):
    """The live page and its content security policy, without the ``connect-src`` directive."""

    html: bytes
    policy: str


def live_page() -> LivePageText:
    """Return the page for a running cluster. It can save a recording in the form that ``render`` returns."""
    parts = {
        name: asset(__name__, name) for name in ("cluster.html", "drawing.html", "live.css", *LIVE_SCRIPTS)
    }
    # The page is public, so it gets no path. A checkout has no `raftkv` on its PATH.
    is_checkout = os.environ.get("RAFTKV_PROGRAM", "").endswith("cluster.sh")
    parts["PROGRAM"] = "./cluster.sh" if is_checkout else "raftkv"
    parts |= {"RECORDED_STYLE": joined(STYLES), "RECORDED_SCRIPT": joined(SCRIPTS)}
    hashes = {"STYLE_HASH": csp_hash(joined(STYLES)), "SCRIPT_HASH": csp_hash(joined(SCRIPTS))}
    frame = to_json({"frame": substitute(_recorded(), hashes)})
    styles, scripts = (
        " ".join(f"'{csp_hash(parts[name])}'" for name in names)
        for names in (("RECORDED_STYLE", "live.css"), ("RECORDED_SCRIPT", *LIVE_SCRIPTS))
    )
    policy = (
        f"default-src 'none'; style-src {styles}; script-src {scripts}; img-src data:; "
        f"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
    return LivePageText(
        substitute(asset(__name__, "live.html"), parts | {"FRAME": frame}).encode("ascii"), policy
    )


def joined(names: Iterable[str]) -> str:
    """Return the concatenation of the viewer's assets with these names."""
    return "".join(asset(__name__, name) for name in names)


def _recorded(html: str = "") -> str:
    """Return the HTML template for a recorded run."""
    html = html.replace("@", "&#64;").encode("ascii", "xmlcharrefreplace").decode()  # "@@" is a placeholder
    parts = {"CLUSTER": asset(__name__, "cluster.html") + html, "DRAWING": asset(__name__, "drawing.html")}
    return substitute(asset(__name__, "index.html"), parts)
