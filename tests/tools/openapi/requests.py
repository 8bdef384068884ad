"""Schemathesis asks a member for everything that its own document describes.

Half of the requests fit the document, half are made not to. An answer has to have a status, a type and a
content that the document has, and no error may be one that raftkv has no words for: etcd's gateway answers
many of a client's mistakes with status 500, so the status alone does not tell a bug.
"""

import json
import re
from collections import Counter
from collections.abc import Iterator
from typing import Any

import requests
import schemathesis
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st
from schemathesis import GenerationMode
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_schema_conformance,
    status_code_conformance,
)

DEADLINE = {"Grpc-Timeout": "100m"}
"""Watches have no end, and a lock may be somebody else's."""

ANSWER_SECONDS = 30.0
MOST_MIB = 400
LAST = ("/v3/maintenance/alarm",)
"""Asked last: with an alarm raised most other calls are refused."""

UNTRIED = ("/raftkv/v1/trace", "/raftkv/v1/live")
"""Pages that have no end."""

INTERNAL = 13
"""The code of an error that is none of etcd's."""

schemathesis.openapi.format("int64", st.integers(-(2**63), 2**63 - 1).map(str))
schemathesis.openapi.format("uint64", st.integers(0, 2**64 - 1).map(str))


class Wrong(AssertionError):
    """An answer is not as it has to be."""


def ask_everything(url: str, count: int, number: int = 0) -> Counter[int]:
    """Send some ``count`` requests to a member, each operation as many; return the statuses of the answers.

    Of a page there are few requests that differ, so the calls share what pages leave. ``number`` is the seed.
    Raises Wrong, and what Schemathesis raises, with the request as a call of curl.
    """
    with requests.Session() as session:
        session.trust_env = False  # it would read all of the environment again for each request
        document = session.get(f"{url}/openapi.json", timeout=ANSWER_SECONDS).json()
        operations = list(operations_of(document))
        statuses = Counter[int]()
        for place, operation in enumerate(operations):
            share = (count - statuses.total()) // (len(operations) - place)
            statuses += ask(session, url, operation, max(1, share), number)
        check_member(session.get(f"{url}/metrics", timeout=ANSWER_SECONDS).text)
    return statuses


def operations_of(document: dict[str, Any]) -> Iterator[Any]:
    """Yield Schemathesis' operations in the order in which they are asked for: pages, then calls."""
    found = [one.ok() for one in schemathesis.openapi.from_dict(document).get_all_operations()]
    tried = (one for one in found if one.path not in UNTRIED)
    yield from sorted(tried, key=lambda one: (one.path in LAST, one.method == "post"))


def ask(session: requests.Session, url: str, operation: Any, count: int, number: int) -> Counter[int]:
    """Send ``count`` requests of one operation; return the statuses of the answers."""
    statuses = Counter[int]()
    modes = [operation.as_strategy(generation_mode=GenerationMode.POSITIVE)]
    if operation.method == "post":
        modes.append(operation.as_strategy(generation_mode=GenerationMode.NEGATIVE))

    @seed(number)
    @settings(
        max_examples=count,
        database=None,
        deadline=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(st.one_of(modes))
    def ask_once(case: Any) -> None:
        response = case.call(base_url=url, session=session, headers=DEADLINE, timeout=ANSWER_SECONDS)
        statuses[response.status_code] += 1
        check(case, response)

    ask_once()
    return statuses


def check(case: Any, response: Any) -> None:
    """Hold an answer against the document."""
    checks = [status_code_conformance, content_type_conformance]
    streamed = case.operation.definition.raw["responses"]["200"]["description"].startswith("A stream")
    if streamed and response.status_code == 200:
        for line in response.content.splitlines():
            if not {*json.loads(line)} <= {"result", "error"}:
                raise Wrong(f"{case.as_curl_command()}\n{line[:200]!r}")
    else:
        checks.append(response_schema_conformance)
    case.validate_response(response, checks=checks)
    if response.status_code >= 500 and is_unknown(response.content):
        raise Wrong(f"{case.as_curl_command()}\n{response.status_code} {response.content[:500]!r}")


def check_member(metrics: str) -> None:
    """Look whether a member still leads, and hold what it takes against MOST_MIB."""
    if "\netcd_server_is_leader 1" not in metrics:
        raise Wrong("the member no longer leads")
    found = re.search(r"^process_resident_memory_bytes (\S+)", metrics, re.MULTILINE)
    if found is not None and float(found[1]) > MOST_MIB << 20:
        raise Wrong(f"the member takes {float(found[1]) / (1 << 20):.0f} MiB")


def is_unknown(body: bytes) -> bool:
    """Whether an error has no words of etcd's."""
    try:
        told = json.loads(body)
    except ValueError:
        return not body.startswith(b"[")  # a page about health says what is wrong as text
    error = told.get("error")
    code = error.get("grpc_code") if isinstance(error, dict) else told.get("code")
    return bool(code == INTERNAL)
