"""Uses Schemathesis to test every operation in a member's OpenAPI document.

Half of the requests conform to the document and half violate it. Each response must have a documented status,
content type and body, and must not be an internal error. The status alone does not reveal a bug, because
etcd's gateway answers many client mistakes with 500.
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
"""A timeout for every call, because watches never end and a lock may be held."""

ANSWER_SECONDS = 30.0
MAX_MEMORY_MIB = 400
LAST = ("/v3/maintenance/alarm",)
"""Paths tested last, because most other calls are refused once an alarm is raised."""

UNTRIED = ("/raftkv/v1/trace", "/raftkv/v1/live")
"""Endpoints that stream forever."""

INTERNAL = 13
"""The gRPC code INTERNAL, used for errors that have no etcd equivalent."""

schemathesis.openapi.format("int64", st.integers(-(2**63), 2**63 - 1).map(str))
schemathesis.openapi.format("uint64", st.integers(0, 2**64 - 1).map(str))


class CheckFailed(AssertionError):
    """A response, or the member's state, failed a check."""


def exercise_api(url: str, count: int, number: int = 0) -> Counter[int]:
    """Send about ``count`` requests, divided among the operations; return the counts of each status.

    GET endpoints have few distinct requests, so the POST calls share the remainder. ``number`` is the seed.
    Raises Wrong or a Schemathesis error, which shows the request as a curl command.
    """
    with requests.Session() as session:
        session.trust_env = False  # otherwise every request rereads the environment
        document = session.get(f"{url}/openapi.json", timeout=ANSWER_SECONDS).json()
        operations = list(operations_of(document))
        statuses = Counter[int]()
        for place, operation in enumerate(operations):
            share = (count - statuses.total()) // (len(operations) - place)
            statuses += ask(session, url, operation, max(1, share), number)
        check_member(session.get(f"{url}/metrics", timeout=ANSWER_SECONDS).text)
    return statuses


def operations_of(document: dict[str, Any]) -> Iterator[Any]:
    """Yield the operations in test order: GET endpoints, then POST calls."""
    found = [one.ok() for one in schemathesis.openapi.from_dict(document).get_all_operations()]
    tried = (one for one in found if one.path not in UNTRIED)
    yield from sorted(tried, key=lambda one: (one.path in LAST, one.method == "post"))


def ask(session: requests.Session, url: str, operation: Any, count: int, number: int) -> Counter[int]:
    """Send ``count`` requests for one operation; return the counts of each status."""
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
    """Check a response against the document."""
    checks = [status_code_conformance, content_type_conformance]
    streamed = case.operation.definition.raw["responses"]["200"]["description"].startswith("A stream")
    if streamed and response.status_code == 200:
        for line in response.content.splitlines():
            if not {*json.loads(line)} <= {"result", "error"}:
                raise CheckFailed(f"{case.as_curl_command()}\n{line[:200]!r}")
    else:
        checks.append(response_schema_conformance)
    case.validate_response(response, checks=checks)
    if response.status_code >= 500 and is_internal_error(response.content):
        raise CheckFailed(f"{case.as_curl_command()}\n{response.status_code} {response.content[:500]!r}")


def check_member(metrics: str) -> None:
    """Check from its metrics that the member is still leader and within ``MAX_MEMORY_MIB``."""
    if "\netcd_server_is_leader 1" not in metrics:
        raise CheckFailed("the member is no longer the leader")
    found = re.search(r"^process_resident_memory_bytes (\S+)", metrics, re.MULTILINE)
    if found is not None and float(found[1]) > MAX_MEMORY_MIB << 20:
        raise CheckFailed(f"the member uses {float(found[1]) / (1 << 20):.0f} MiB")


def is_internal_error(body: bytes) -> bool:
    """Return whether an error response is an internal error."""
    try:
        told = json.loads(body)
    except ValueError:
        return not body.startswith(b"[")  # health endpoints report failed checks as plain text
    error = told.get("error")
    code = error.get("grpc_code") if isinstance(error, dict) else told.get("code")
    return bool(code == INTERNAL)
