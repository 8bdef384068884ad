"""Plots the results of growth.py (by number of keys) or of compare.py (ratios to etcd).

    python bench/plot.py FIGURES.json PICTURE.png

Only this script needs matplotlib: pip install matplotlib.
"""

import json
import sys
from pathlib import Path
from statistics import median
from typing import Any

COLOURS = {"raftkv": "#1f5fa8", "etcd": "#b0641c"}


def draw(result: dict[str, Any], picture: Path) -> None:
    """Draw throughput, and p99 and worst latency, against the number of keys."""
    import matplotlib as mpl

    mpl.use("Agg")
    from matplotlib import pyplot

    figure, (above, below) = pyplot.subplots(2, 1, figsize=(7, 7), sharex=True, layout="constrained")
    for system, rows in result["sizes"].items():
        keys, style = [row["keys"] for row in rows], {"color": COLOURS[system], "marker": "o"}
        above.plot(keys, [median(row["puts_per_second"]) for row in rows], label=system, **style)
        below.plot(keys, [median(row["p99_ms"]) for row in rows], label=f"{system}, p99", **style)
        worst = [max(row["worst_ms"]) for row in rows]
        below.plot(keys, worst, label=f"{system}, worst", linestyle=":", **style)
    above.set(ylabel="puts a second, 64 connections", title="Three members, 256-byte values")
    rate = f"{result['rate']:,.0f}"
    below.set(ylabel=f"milliseconds at {rate} puts a second", xlabel="keys", xscale="log")
    for axes in (above, below):
        axes.set_ylim(0, 1.1 * axes.dataLim.y1)
        axes.legend()
        axes.grid(alpha=0.3)
    picture.parent.mkdir(parents=True, exist_ok=True)
    figure.savefig(picture, dpi=120)
    pyplot.close(figure)


def draw_ratios(result: dict[str, Any], picture: Path) -> None:
    """Draw raftkv's throughput and latencies as multiples of etcd's."""
    import matplotlib as mpl

    mpl.use("Agg")
    from matplotlib import pyplot

    rows = list(reversed(result["rows"]))
    figure, axes = pyplot.subplots(figsize=(9, 0.42 * len(rows) + 1.5), layout="constrained")
    styles = {"rate": ("o", "requests/s"), "p50": ("|", "median latency"), "p99": ("x", "p99 latency")}
    for name, (marker, label) in styles.items():
        ratios = [row["ratio"][name] for row in rows]
        colour = COLOURS["raftkv"] if name == "rate" else COLOURS["etcd"]
        axes.scatter(ratios, range(len(rows)), marker=marker, label=label, color=colour, s=60)
    axes.axvline(1.0, color="black", linewidth=1)
    axes.set_yticks(range(len(rows)), [row["work"] for row in rows])
    axes.set_xscale("log", base=2)
    axes.xaxis.set_major_formatter(lambda value, _: f"{value:g}")
    axes.set(xlabel="raftkv as a multiple of etcd (JSON gateway), three members each")
    axes.grid(alpha=0.3)
    axes.legend()
    picture.parent.mkdir(parents=True, exist_ok=True)
    figure.savefig(picture, dpi=120)
    pyplot.close(figure)


if __name__ == "__main__":
    figures = json.loads(Path(sys.argv[1]).read_text(encoding="utf-8"))
    (draw if "sizes" in figures else draw_ratios)(figures, Path(sys.argv[2]))
