"""Sends generated requests for every operation in ``/openapi.json`` to a temporary member.

    python -m tests.tools.openapi [--requests N] [--seed N] [--json]

N is 50,000 by default, divided among the operations; half are valid and half invalid. The run fails, printing
the request, if a response's status, content type or body contradicts the document, or reports an unexpected
error. It also fails if the member exits, loses leadership or uses too much memory.
"""

import argparse
import asyncio
import json
import sys
from time import perf_counter

from tests.tools.openapi.member import with_a_member
from tests.tools.openapi.requests import exercise_api


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.tools.openapi", description="Test a member's API.")
    parser.add_argument("--requests", type=int, default=50_000, metavar="N")
    parser.add_argument("--seed", type=int, default=0, metavar="N")
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    begin = perf_counter()
    statuses = asyncio.run(with_a_member(lambda url: exercise_api(url, arguments.requests, arguments.seed)))
    seconds = round(perf_counter() - begin, 1)
    told = {"requests": statuses.total(), "seconds": seconds, "statuses": dict(sorted(statuses.items()))}
    line = (
        json.dumps(told)
        if arguments.json
        else f"{told['requests']:,} requests in {seconds} s: {told['statuses']}"
    )
    sys.stdout.write(f"{line}\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
