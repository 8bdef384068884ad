"""What metrics cost: counted and written by raftkv itself, beside Prometheus' own library for Python.

    .venv/bin/python bench/metrics.py

One member's page is read and made again in both ways, from the same values. Counting is measured on objects
that are at hand, as a hot path would have them. Medians of processor times.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import timeit
import urllib.request
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Any

import prometheus_client as library
from prometheus_client.parser import text_string_to_metric_families
from systems import running, unwind_on_signals

from raftkv.server.api.ops import exposition
from raftkv.server.runtime.metrics import Histogram, Metrics

ROUNDS = 15
COUNTS = 200_000

Labels = tuple[tuple[str, str], ...]
Values = Sequence[tuple[Mapping[str, str], Any]]
"""Labels, and a number or a histogram."""


def page_of_a_member() -> str:
    """Return the metrics of a member that shows all it can."""
    with (
        tempfile.TemporaryDirectory() as folder,
        running("raftkv", Path(folder) / "cluster", 1, ("--metrics", "extensive")) as cluster,
        urllib.request.urlopen(f"{cluster.members[0].url}/metrics", timeout=10) as reply,
    ):
        text: str = reply.read().decode()
    return text


def values_of(family: Any) -> Values:
    """Return what a metric of a page says, a histogram for each set of labels of one."""
    if family.type != "histogram":
        return [(sample.labels, sample.value) for sample in family.samples]
    buckets: dict[Labels, list[float]] = {}
    for sample in family.samples:
        labels = tuple(pair for pair in sample.labels.items() if pair[0] != "le")
        buckets.setdefault(labels, []).extend([float(sample.labels["le"])] if "le" in sample.labels else ())
    return [(dict(labels), Histogram(bounds[:-1])) for labels, bounds in buckets.items()]


def written_by_raftkv(metrics: Iterable[tuple[Any, Values]]) -> bytes:
    """Write a page."""
    makers: Mapping[str, Any] = {
        "counter": exposition.counters,
        "gauge": exposition.gauges,
        "histogram": exposition.histograms,
    }
    return exposition.render(
        makers[family.type](family.name, family.documentation, values) for family, values in metrics
    )


def in_the_library(metrics: Iterable[tuple[Any, Values]]) -> library.CollectorRegistry:
    """Return the same metrics as objects of the library."""
    registry = library.CollectorRegistry()
    for family, values in metrics:
        names = sorted({name for labels, _ in values for name in labels})
        more = {"buckets": values[0][1].bounds} if family.type == "histogram" else {}
        kind = getattr(library, family.type.title())
        metric = kind(family.name, family.documentation, names, registry=registry, **more)
        for labels, value in values:
            one = metric.labels(**labels) if names else metric
            if family.type != "histogram":
                one.inc(value)
    return registry


def spent() -> float:
    """Return the processor time of this process and of those that it waited for."""
    return sum(os.times()[:4])


def microseconds(work: Callable[[], object], times: int) -> float:
    """Return the processor time of one call."""
    return median(timeit.repeat(work, number=times, repeat=ROUNDS, timer=spent)) / times * 1e6


def starting(program: str) -> float:
    """Return what a new Python takes to run a line, in microseconds."""
    return microseconds(lambda: subprocess.run([sys.executable, "-c", program], check=True), 5)


def main() -> int:
    """Print the table of the decision."""
    argparse.ArgumentParser(description=__doc__.partition("\n")[0]).parse_args()
    families = list(text_string_to_metric_families(page_of_a_member()))
    metrics = [(family, values_of(family)) for family in families]
    registry = in_the_library(metrics)
    counter, histogram = (
        library.Counter("a", "a"),
        library.Histogram("b", "b", buckets=Metrics(float).saves.bounds),
    )
    tally = Metrics(float)

    def count() -> None:
        tally.events += 1

    rows = {
        "to count": (microseconds(count, COUNTS), microseconds(counter.inc, COUNTS)),
        "to put a time into a histogram": (
            microseconds(lambda: tally.saves.observe(0.003), COUNTS),
            microseconds(lambda: histogram.observe(0.003), COUNTS),
        ),
        f"to write a page of {sum(len(family.samples) for family in families):,} values": (
            microseconds(lambda: written_by_raftkv(metrics), 20),
            microseconds(lambda: library.generate_latest(registry), 20),
        ),
        "to import it": (0.0, starting("import prometheus_client") - starting("pass")),
    }
    print("| µs | raftkv | prometheus_client |\n| --- | ---: | ---: |")
    for name, (ours, theirs) in rows.items():
        print(f"| {name} | {ours:,.2f} | {theirs:,.2f} |")
    return 0


if __name__ == "__main__":
    unwind_on_signals()
    sys.exit(main())
