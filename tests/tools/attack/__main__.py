"""Measures how well the leader of a local cluster serves honest clients under denial-of-service load.

    python -m tests.tools.attack [ATTACK ...|all] [--seconds S] [--rounds K] [--json]

Each test starts three members with the default limits, and attacks the leader from a process that is limited
to half a core. Meanwhile 16 honest clients read and write on the leader, reconnecting every 100 calls. Their
share is their throughput relative to a baseline in which another process merely uses as much CPU time as the
attacker; it varies widely on a busy machine.

Each attack runs for K rounds of S seconds (a few need longer rounds), and the baseline as long again. Missed
goals are printed and make the exit status 1.
"""

import argparse
import json
import signal
import sys

from tests.tools.attack.goals import ATTACKS, missed
from tests.tools.attack.measure import CONNECTIONS, Result, max_connections, measure


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.tools.attack", description="Attack a temporary local cluster."
    )
    parser.add_argument(
        "attacks",
        nargs="*",
        default="all",
        choices=[*ATTACKS, "all"],
        metavar="ATTACK",
        help=f"{', '.join(ATTACKS)} or all",
    )
    parser.add_argument("--seconds", type=float, default=3, metavar="S", help="per round (default: 3)")
    parser.add_argument("--rounds", type=int, default=2, metavar="K", help="per attack (default: 2)")
    parser.add_argument("--json", action="store_true", help="print a line of JSON for each")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # unwind, so that the members are stopped too
    if max_connections() < CONNECTIONS:
        sys.stderr.write(f"the open file limit allows only {max_connections()} connections\n")
    failed = 0
    for name in ATTACKS if "all" in arguments.attacks else dict.fromkeys(arguments.attacks):
        result = measure(name, arguments.rounds, arguments.seconds)
        sys.stdout.write((json.dumps(result._asdict()) if arguments.json else format_result(result)) + "\n")
        sys.stdout.flush()
        failed += bool(missed(result))
    return int(failed > 0)


def format_result(result: Result) -> str:
    """Format a result as a line, followed by its missed goals."""
    line = (
        f"{result.attack:<10} {result.rate:>9,.0f}/s with {result.core:.2f} of a core  honest share "
        f"{result.share:.0%} ({result.answers:,}/s)  {result.memory} of {result.bound} MiB"
    )
    return "\n  ".join([line, ATTACKS[result.attack], *missed(result)])


if __name__ == "__main__":
    sys.exit(main())
