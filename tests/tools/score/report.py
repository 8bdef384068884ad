"""Formats the results of a measurement as Markdown."""

import json
import tomllib
from pathlib import Path
from statistics import median

from tests.tools.score.sample import HALVES, NOT_SIMULATED, PACKAGES

LABELS = Path(__file__).with_name("labels.toml")
TEMPLATE = Path(__file__).with_name("template.txt")


def results_in(path):
    """Return the latest result of each mutant in a file of JSON lines."""
    lines = path.read_text(encoding="utf-8").splitlines() if path.exists() else []
    return list({result["id"]: result for result in map(json.loads, lines)}.values())


def page(directory):
    """Return the page. Raises KeyError for a survivor without a label."""
    labels = tomllib.loads(LABELS.read_text(encoding="utf-8"))
    halves = {half: results_in(directory / f"{half}.jsonl") for half in reversed(HALVES)}
    covered = json.loads((directory / "coverage.json").read_text(encoding="utf-8"))["files"]
    return TEMPLATE.read_text(encoding="utf-8").format(
        excluded=", ".join(f"`{_short(path)}`" for path in NOT_SIMULATED),
        scores="\n".join(_score(half, results, labels) for half, results in halves.items()),
        survivors="\n\n".join(_survivors(half, results, labels) for half, results in halves.items()),
        coverage="\n".join(_coverage(package, covered) for package in PACKAGES),
        guards="\n".join(_row(*guard) for guard in labels["guards"].items()),
    )


def _score(half, results, labels):
    found = [result for result in results if result["check"]]
    harmful = sum(not result["check"] and result["id"] in labels["harmful"] for result in results)
    crashes = sum("Error in " in result["check"] for result in found)
    seconds = f"{median(result['seconds'] for result in found):.1f}"
    counts = (len(results), len(found), crashes, seconds, len(results) - len(found) - harmful, harmful)
    return _row(half, *counts, _percent(len(found) / (len(found) + harmful)))


def _survivors(half, results, labels):
    reasons = labels["harmless"] | labels["harmful"]
    survivors = [result for result in results if not result["check"]]
    survivors.sort(key=lambda result: (result["id"] not in labels["harmful"], result["path"], result["line"]))
    rows = [
        _row(
            f"`{_short(result['path'])}`, `{result['function']}`",
            f"`{result['change']}`",
            result["budget"],
            "yes" if result["id"] in labels["harmful"] else "no",
            reasons[result["id"]],
        )
        for result in survivors
    ]
    head = [
        f"### Survivors of the {half} half",
        "",
        "| place | change | searched, s | harmful | reason |",
        "|---|---|---:|---|---|",
    ]
    return "\n".join(head + rows)


def _coverage(package, covered):
    summaries = [file["summary"] for path, file in covered.items() if path.startswith(package + "/")]

    def share(part, whole):
        return _percent(sum(one[part] for one in summaries) / sum(one[whole] for one in summaries))

    statements, branches = share("covered_lines", "num_statements"), share("covered_branches", "num_branches")
    return _row(f"`{_short(package)}`", statements, branches)


def _short(path):
    return path.removeprefix("raftkv/").removeprefix("server/")


def _percent(share):
    return f"{100 * share:.0f} %"


def _row(*cells):
    return "| " + " | ".join(str(cell).replace("|", "\\|") for cell in cells) + " |"
