"""The evidence for a verdict as HTML, and the page of ``history check --html``."""

import base64
import hashlib
from collections.abc import Iterator, Sequence
from math import inf

from raftkv.lab.checkers.assumptions import is_observation
from raftkv.lab.checkers.elle.explanations import CycleAnomaly
from raftkv.lab.checkers.elle.transactions import TransactionAnomaly, describe_transaction
from raftkv.lab.checkers.history import Operation, Outcome, returned
from raftkv.lab.checkers.picture.svg import BLUE, RED, box, figure, shortened, tag, text, width_of
from raftkv.lab.checkers.picture.timeline import PictureTimeline, label
from raftkv.lab.checkers.prefixes import PREFIX_MODELS, of_wrong_answer
from raftkv.lab.checkers.report import Report
from raftkv.lab.checkers.verdict import Anomaly, Validity, blamed_by, smallest_first

MAX_BARS = 1000
"""Operations in one timeline. Of a longer history, those nearest to the violation are drawn."""

CLOSE_UP_WIDTH = 1200
"""Pixels into which the close-up of a violation should fit. A narrow one is enlarged."""

MAX_SCALE = 2

MAX_CLOSE_UP = 8
"""Operations of the valid order, and refused ones, in the close-up."""

MAX_TEXT_CHARS = 4000

_STYLE = """
:root { color-scheme: light dark; }
body { margin: 12px 20px; font: 14px/1.4 system-ui, sans-serif; background: Canvas; color: CanvasText; }
h1 { font-size: 18px; margin: 0; } h2 { font-size: 15px; margin: 10px 0 4px; } p { margin: 6px 0; }
h1, p, li, pre { overflow-wrap: anywhere; } pre { white-space: pre-wrap; font-size: 12px; }
header { padding: 6px 12px; border-left: 5px solid #d99a00; background: #8b949e22; }
header.valid { border-color: #2a9148; } header.invalid, header.refused { border-color: #e5484d; }
article { margin-bottom: 28px; } .scroll { overflow-x: auto; } summary { cursor: pointer; margin: 6px 0; }
"""


def page(articles: Sequence[str]) -> str:
    """Return a self-contained page, in ASCII, whose policy forbids scripts and requests."""
    digest = base64.b64encode(hashlib.sha256(_STYLE.encode()).digest()).decode()
    return (
        '<!DOCTYPE html>\n<html lang="en"><head><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        '<meta http-equiv="Content-Security-Policy" '
        f"content=\"default-src 'none'; style-src 'sha256-{digest}'\">"
        f"<title>History check</title><style>{_STYLE}</style></head>\n"
        f"<body>{tag('main', *articles)}</body></html>\n"
    )


def refusal(name: str, reason: str) -> str:
    """Return the part of the page for a file that could not be checked."""
    return tag("article", tag("header", text("h1", f"{name}: refused"), text("p", reason), class_="refused"))


def article(name: str, report: Report) -> str:
    """Return the part of the page for one checked file."""
    verdict = report.examined.verdict
    counts = ", ".join(f"{count} {kind}" for kind, count in report.counts._asdict().items())
    summary = "; ".join(filter(None, [verdict.reason, f"model {report.model}", counts]))
    word = verdict.validity.value
    return tag(
        "article",
        tag("header", text("h1", f"{name}: {word}"), text("p", summary), class_=word),
        evidence(report),
        *(text("p", f"Note: {note}") for note in report.notes),
        text("h2", "Assumptions"),
        tag("ul", *(text("li", one) for one in report.assumptions)),
    )


def evidence(report: Report) -> str:
    """Return the pictures that show why a history is invalid, or else its operations."""
    verdict = report.examined.verdict
    if verdict.validity is not Validity.INVALID:
        shown = report.history[:MAX_BARS]
        title = f"Operations ({len(shown):,} of {len(report.history):,})"
        if not shown:
            return ""
        return text("h2", title) + PictureTimeline(shown, order={}, wrong=()).draw(title)
    if verdict.anomalies and verdict.refused:
        own, [wrong] = of_wrong_answer(verdict), verdict.refused
        others = verdict.anomalies[len(own) :]
        heading = f"The first wrong answer: process {wrong.process}: {_sentence_label(wrong)}"
        parts = [text("p", heading), *(anomaly_picture(one, report.history) for one in own)]
        parts += [text("p", "Elsewhere in the history:")] if others else []
        return "".join([*parts, *(anomaly_picture(one, report.history) for one in others)])
    if verdict.anomalies:
        anomalies = smallest_first(verdict.anomalies) if report.model in PREFIX_MODELS else verdict.anomalies
        return "".join(anomaly_picture(one, report.history) for one in anomalies)
    if certificate := report.certificate:
        wrong = certificate.wrong
        history = [one for one in report.history if report.model == "mvcc-kv" or one.key == wrong.key]
        return first_wrong_answer(wrong, certificate.others, certificate.claim) + _context(
            history, {}, [wrong]
        )
    return "".join(_dead_end(report))


def first_wrong_answer(wrong: Operation, others: Sequence[Operation], claim: str = "") -> str:
    """Return the picture of a wrong answer and of what it contradicts. ``claim`` is a certificate's."""
    title = "The first wrong answer, and what it contradicts"
    timeline = PictureTimeline([*others, wrong], order={}, wrong=[wrong])
    legend = "Time runs to the right, not to scale. A bar lasts from a call to its response."
    return (
        text("h2", title)
        + text("p", f"Process {wrong.process}: {_sentence_label(wrong)}")
        + timeline.draw(title)
        + text("p", f"{legend} {claim[0].upper()}{claim[1:]}." if claim else legend)
    )


def _dead_end(report: Report) -> Iterator[str]:
    """Yield the end of the valid order, the operations that cannot follow it, and the rest of their key."""
    verdict = report.examined.verdict
    placed, refused = verdict.placed, verdict.refused[:MAX_CLOSE_UP]
    order = {one: number for number, one in enumerate(placed, 1)}
    history = report.history
    if refused and report.model != "mvcc-kv":  # the other models check each key alone
        history = [one for one in history if one.key == refused[0].key]
    yield text(
        "h2", "The operation that fits nowhere" if len(refused) == 1 else "Operations that fit nowhere"
    )
    problem = f"cannot follow {_sentence_label(placed[-1])}" if placed else "has no valid place"
    for one in refused:
        yield text("p", f"Process {one.process}: {_sentence_label(one)} {problem}.")
    # The search looks ahead, so it may stop before it has placed the read that rules out every other order.
    first_call = min((one.call for one in refused), default=-inf)
    unplaced_reads = [one for one in history if one not in order and is_observation(one)]
    earlier = [one for one in unplaced_reads if returned(one) < first_call][:1]
    amber_legend = "Amber: must come before the red one. " if earlier else ""
    for one in earlier:
        reason = "returned before that call, so it must come first"
        yield text("p", f"Process {one.process}: {_sentence_label(one)} {reason}.")
    close_up = _close_up(history, order, refused, earlier)
    scale = max(1, min(MAX_SCALE, CLOSE_UP_WIDTH / close_up.width))
    yield close_up.draw("The end of the valid order, and what cannot follow it", scale)
    yield text(
        "p",
        "Time runs to the right, not to scale. A bar lasts from a call to its response. Blue: the valid "
        "order at which the search stopped, with a numbered point where each operation takes effect. Red: "
        f"cannot come next. {amber_legend}Grey: not ordered.",
    )
    yield _context(history, order, verdict.refused)


def _sentence_label(operation: Operation) -> str:
    return shortened(label(operation), limit=200)


def _close_up(
    history: Sequence[Operation],
    order: dict[Operation, int],
    wrong: Sequence[Operation],
    earlier: Sequence[Operation],
) -> PictureTimeline:
    """Return a timeline of the ``wrong`` operations, and of as much of the end of the valid order as fits.

    ``order`` numbers the operations of that order, and ``earlier`` are reads that must precede the wrong
    ones. For context, the first read outside the order and a few concurrent operations are added. The loop
    shows fewer operations until the picture is narrow enough.
    """
    placed = list(order)
    until = min(map(returned, wrong), default=-inf)
    unordered = [one for one in history if one not in order and one not in wrong]
    next_read = [one for one in unordered if is_observation(one)][:1]
    for count in range(MAX_CLOSE_UP, 1, -1):
        shown = [*placed[-count:], *wrong]
        since = min((one.call for one in shown), default=inf)
        concurrent = [
            one for one in unordered if since <= one.call <= until and one.outcome is not Outcome.FAIL
        ]
        context = [*earlier, *next_read, *concurrent[: count // 2]]
        timeline = PictureTimeline([*shown, *context], order, wrong, earlier)
        if timeline.width <= CLOSE_UP_WIDTH:
            break
    return timeline


def _context(history: Sequence[Operation], order: dict[Operation, int], wrong: Sequence[Operation]) -> str:
    """Return a collapsed timeline of the operations around the wrong ones."""
    if not history or not wrong:
        return ""
    nearest = sorted(history, key=lambda one: abs(one.call - wrong[0].call))[:MAX_BARS]
    title = f"The surrounding operations ({len(nearest):,} of {len(history):,})"
    return tag("details", text("summary", title), PictureTimeline(nearest, order, wrong).draw(title))


def anomaly_picture(anomaly: Anomaly, history: Sequence[Operation] = ()) -> str:
    """Return an anomaly's heading, picture and text, and the operations of ``history`` around it."""
    wrong = blamed_by(anomaly)
    return "".join(_anomaly(anomaly)) + _context(history, {}, [wrong] if wrong else anomaly.operations)


def _anomaly(anomaly: Anomaly) -> Iterator[str]:
    if isinstance(anomaly, CycleAnomaly):
        yield text("h2", f"{anomaly.name}: each transaction must come before the next")
        yield _cycle(anomaly)
        first_number = len(set(anomaly.operations)) + 1  # the labels continue after those of the cycle
        for number, one in enumerate(anomaly.evidence[:MAX_BARS], first_number):
            words = describe_transaction(one, anomaly.cited)
            yield text("p", shortened(f"T{number} is {words}", MAX_TEXT_CHARS))
        yield tag("details", text("summary", "As text"), text("pre", anomaly.text))
    else:
        wrong = blamed_by(anomaly)
        sentence = shortened(anomaly.text.partition("\n")[0], limit=200)
        yield text("h2", f"{anomaly.name}: {sentence}" if wrong else anomaly.name)
        if named := anomaly.operations[:MAX_BARS]:
            timeline = PictureTimeline(named, order={}, wrong=[wrong] if wrong else named)
            yield timeline.draw(f"The operations of the anomaly {anomaly.name}")
        is_proof = isinstance(anomaly, TransactionAnomaly)  # its conclusion comes last
        yield text("pre", anomaly.text if is_proof else shortened(anomaly.text, MAX_TEXT_CHARS))


def _cycle(cycle: CycleAnomaly) -> str:
    """Draw a column of transactions with an arrow for each dependency, the last one back to the top."""
    left, pitch, height = 40, 72, 28  # pixels: the margin, the distance between boxes, and a box's height
    numbers = {one: number for number, one in enumerate(dict.fromkeys(cycle.operations), 1)}
    labels = [f"T{numbers[one]}  {describe_transaction(one, cycle.cited)}" for one in cycle.operations]
    labels = [shortened(one, 150) for one in labels]
    reasons = [shortened(one, 140) for one in cycle.reasons]
    width = max(*map(width_of, labels), *(width_of(one) + 30 for one in reasons)) + 16
    shapes = []
    for number, (name, reason) in enumerate(zip(labels, reasons, strict=True)):
        y = number * pitch + 4
        if number < len(labels) - 1:  # an arrow straight down
            line = f"M{left + 20},{y + height} V{y + pitch - 8}"
            head = f"M{left + 20},{y + pitch} l-5,-9 h10 z"
        else:  # down, up through the margin, and right into the first box
            line = f"M{left + 20},{y + height} v32 H8 V18 H{left - 8}"
            head = f"M{left},18 l-9,-5 v10 z"
        shapes += [
            box(left, y, width, height, BLUE),
            text("text", name, x=left + 8, y=y + 18),
            tag("path", d=line, fill="none", stroke=RED, stroke_width=2),
            tag("path", d=head, fill=RED),
            text("text", reason, x=left + 32, y=y + height + 24),
        ]
    return figure(f"The cycle {cycle.name}", left + width + 2, len(labels) * pitch, shapes)
