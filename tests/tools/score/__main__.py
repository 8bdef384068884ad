"""``python -m tests.tools.score``: measure the default campaign, and print its score."""

import argparse
import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.tools.score.report import page, results_in
from tests.tools.score.sample import HALVES, draw, files, mutants_in
from tests.tools.score.search import measure_coverage, search


def search_half(half, arguments):
    """Search for each mutant that has no result yet, and append the results to the half's file."""
    path = arguments.directory / f"{half}.jsonl"
    done = {result["id"] for result in results_in(path)}
    sample = draw([mutant for file in files() for mutant in mutants_in(file)], half)

    def search_and_record(mutant):
        result = {name: getattr(mutant, name) for name in ("id", "path", "line", "function", "change")}
        line = json.dumps(result | {"budget": arguments.seconds} | search(mutant, arguments.seconds))
        with path.open("a", encoding="utf-8") as file:
            file.write(line + "\n")
        print(line, flush=True)  # noqa: T201

    wanted = [one for one in sample if (one.id in arguments.only if arguments.only else one.id not in done)]
    with ThreadPoolExecutor(arguments.jobs) as pool:
        list(pool.map(search_and_record, wanted))


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.tools.score", description=__doc__)
    parser.add_argument("step", choices=["coverage", *HALVES, "report"])
    parser.add_argument("directory", type=Path, help="holds the results; a search resumes from them")
    parser.add_argument("--seconds", type=int, default=60, help="CPU budget of each mutant (default: 60)")
    parser.add_argument("--jobs", type=int, default=1, help="mutants to search for at once (default: 1)")
    parser.add_argument("--only", nargs="+", default=[], metavar="ID", help="search for these mutants again")
    arguments = parser.parse_args()
    arguments.directory = arguments.directory.resolve()
    arguments.directory.mkdir(parents=True, exist_ok=True)
    if arguments.step == "coverage":
        measure_coverage(arguments.directory)
    elif arguments.step == "report":
        print(page(arguments.directory), end="")  # noqa: T201
    else:
        search_half(arguments.step, arguments)


if __name__ == "__main__":
    main()
