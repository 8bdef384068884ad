"""Sends generated requests for every operation in ``/openapi.json`` to a temporary member.

    python -m tests.tools.openapi [--requests N] [--seed N] [--json] [--write]

N is 50,000 by default, divided among the operations. The run fails, printing the request, if a response does
not match the document. It also fails if the member exits or uses too much memory. ``--write`` updates
``docs/reports/security.md``.
"""

import argparse
import asyncio
import json
import sys
from time import perf_counter

from tests.docs.security import REQUESTS, write_part
from tests.tools.openapi.member import with_a_member
from tests.tools.openapi.requests import MAX_MEMORY_MIB, exercise_api

PART = """\
Schemathesis generates requests for every operation in `/openapi.json`, half of them valid and half invalid.
The test fails if a response's status, content type or body contradicts the schema, or reports an unexpected
error. It also fails if the member exits, loses leadership or uses more than {most} MiB.

**{requests:,} requests in {seconds:,.0f} s, 0 failures** (`--requests {wanted} --seed {seed}`).

| status | responses |
|---|---|
"""


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.tools.openapi", description="Test a member's API.")
    parser.add_argument("--requests", type=int, default=50_000, metavar="N")
    parser.add_argument("--seed", type=int, default=0, metavar="N")
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--write", action="store_true", help="update docs/reports/security.md")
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
    if arguments.write:
        text = PART.format(
            most=MAX_MEMORY_MIB,
            requests=statuses.total(),
            seconds=seconds,
            wanted=arguments.requests,
            seed=arguments.seed,
        )
        rows = (f"| {status} | {count:,} |\n" for status, count in sorted(statuses.items()))
        write_part(REQUESTS, text + "".join(rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
