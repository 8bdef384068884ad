"""The Prometheus text exposition format, version 0.0.4.

prometheus_client is not used: it appends ``_total`` to every counter, which three of etcd's lack, and it is
several times slower.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from raftkv.server.runtime.metrics import Histogram

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

Labels = Mapping[str, str]

_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


class Metric(NamedTuple):
    """A metric family. ``lines`` holds its samples, already formatted."""

    name: str
    kind: str
    help: str
    lines: tuple[str, ...]


def gauge(name: str, text: str, value: float, /, **labels: str) -> Metric:
    """Return a gauge with one value."""
    return gauges(name, text, [(labels, value)])


def counter(name: str, text: str, value: float, /, **labels: str) -> Metric:
    """Return a counter with one value."""
    return counters(name, text, [(labels, value)])


def gauges(name: str, text: str, values: Iterable[tuple[Labels, float]]) -> Metric:
    """Return a gauge with a value for each set of labels."""
    return Metric(name, "gauge", text, tuple(_line(name, labels, value) for labels, value in values))


def counters(name: str, text: str, values: Iterable[tuple[Labels, float]]) -> Metric:
    """Return a counter with a value for each set of labels."""
    return Metric(name, "counter", text, tuple(_line(name, labels, value) for labels, value in values))


def histogram(name: str, text: str, found: Histogram, /, **labels: str) -> Metric:
    """Return one histogram."""
    return histograms(name, text, [(labels, found)])


def histograms(name: str, text: str, found: Iterable[tuple[Labels, Histogram]]) -> Metric:
    """Return a histogram for each set of labels."""
    lines: list[str] = []
    for labels, one in found:
        others = f"{_inside(labels)}," if labels else ""
        below, begin = 0, f'{name}_bucket{{{others}le="'
        for bound, count in zip((*one.bounds, float("inf")), one.buckets, strict=True):
            below += count
            lines.append(f'{begin}{_number(bound)}"}} {below}')
        lines.append(_line(f"{name}_sum", labels, one.sum))
        lines.append(_line(f"{name}_count", labels, below))
    return Metric(name, "histogram", text, tuple(lines))


def _line(name: str, labels: Labels, value: float) -> str:
    inside = _inside(labels)
    return f"{name}{{{inside}}} {_number(value)}" if inside else f"{name} {_number(value)}"


def _inside(labels: Labels) -> str:
    """Format labels in alphabetical order, as etcd does: scripts search the text for whole lines."""
    return ",".join([f'{label}="{text.translate(_ESCAPES)}"' for label, text in sorted(labels.items())])


def _number(value: float) -> str:
    if isinstance(value, int):
        return str(value)
    return "+Inf" if value == float("inf") else f"{value:.12g}"


def render(metrics: Iterable[Metric]) -> bytes:
    """Return the exposition text of all metrics that have samples, sorted by name."""
    lines: list[str] = []
    for metric in sorted(metrics):
        if metric.lines:
            lines += (f"# HELP {metric.name} {metric.help}", f"# TYPE {metric.name} {metric.kind}")
            lines += metric.lines
    # a label may come from a header that is not valid UTF-8; one client must not break every scrape
    return "\n".join([*lines, ""]).encode("utf-8", "replace")
