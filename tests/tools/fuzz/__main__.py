"""Fuzzes one decoder or all of them. Needs atheris (``pip install --group fuzz``).

    python -m tests.tools.fuzz TARGET ...|all [--inputs N] [--time SECONDS] [--jobs N] [--corpus DIR] [--json]

A decoder must return a value or raise its declared error, and the value must survive being encoded and
decoded again. No input may take more than 0.1 s plus 0.2 ms per byte, or more than 48 MiB. Checksums are
disabled where they would stop mutated inputs from reaching the decoder.

Each decoder gets N inputs (default 10,000), or as many as fit in the time limit. A failing input makes the
exit status 1 and is saved in ``tests/tools/fuzz/regressions``, where the default tests replay it.
``--corpus`` keeps the inputs that reached new code and resumes from them, so a campaign can be split.
"""

import argparse
import json
import sys
from pathlib import Path

from tests.tools.fuzz.campaign import Limits, Result, fuzz
from tests.tools.fuzz.catalogue import TARGETS


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.tools.fuzz", description="Fuzz raftkv's decoders.")
    parser.add_argument(
        "targets", nargs="+", choices=[*TARGETS, "all"], metavar="TARGET", help=f"{', '.join(TARGETS)} or all"
    )
    parser.add_argument("--inputs", type=int, default=10_000, metavar="N", help="for each; 0: no limit")
    parser.add_argument("--time", type=int, default=0, metavar="SECONDS", help="for each; 0: no limit")
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="decoders to fuzz in parallel")
    parser.add_argument(
        "--corpus", type=Path, metavar="DIR", help="keep the corpus in this directory, and resume from it"
    )
    parser.add_argument("--json", action="store_true", help="print a line of JSON for each")
    arguments = parser.parse_args()
    if not arguments.inputs and not arguments.time:
        parser.error("--inputs needs a limit, or give --time")
    names = TARGETS if "all" in arguments.targets else dict.fromkeys(arguments.targets)
    failed = 0
    limits = Limits(arguments.inputs, arguments.time)
    for result in fuzz(map(TARGETS.__getitem__, names), limits, arguments.jobs, arguments.corpus):
        sys.stdout.write((json.dumps(result._asdict()) if arguments.json else format_result(result)) + "\n")
        sys.stdout.flush()
        failed += bool(result.why)
    return int(failed > 0)


def format_result(result: Result) -> str:
    """Format a result as a line, followed by the reason if it failed."""
    line = (
        f"{result.target:<14} {result.inputs:>9,} inputs  {result.seconds:>7.1f} s  {result.peak_mib:>4} MiB"
    )
    return f"{line}  FAILED: {result.finding}\n{result.why}" if result.why else f"{line}  ok"


if __name__ == "__main__":
    sys.exit(main())
