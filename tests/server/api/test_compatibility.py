"""The tables in docs/reference/compatibility.md match the routes and the declared messages."""

import dataclasses
import re
from pathlib import Path
from typing import NamedTuple

import pytest

from raftkv.schema import auth, cluster, election, kv, lease, lock, maintenance, watch
from raftkv.schema.base import fields_of
from raftkv.server import api
from raftkv.server.api.http.body import BodyBudget, Budgets
from raftkv.server.api.http.gateway import JsonGateway
from raftkv.server.api.routes import Routes
from tests.server.api.http.client import call
from tests.server.service.fake_node import FakeNode

PAGE = Path(__file__).parents[3] / "docs" / "reference" / "compatibility.md"
MODULES = (auth, cluster, election, kv, lease, lock, maintenance, watch)
NOT_FOR_CLIENTS = {"LeaseCheckpoint", "LeaseCheckpointRequest", "LeaseCheckpointResponse"}
"""Messages that occur only in the Raft log."""

STATES = ("same", "differs", "not there")


class RouteRow(NamedTuple):
    path: str
    method: str
    state: str
    note: str


class MessageRow(NamedTuple):
    name: str
    fields: str
    differs: str
    note: str


def rows(heading: str) -> list[list[str]]:
    """Return the cells of the table below a heading, without its two lines of headers."""
    section = PAGE.read_text(encoding="utf-8").split(f"\n## {heading}\n")[1].split("\n## ")[0]
    lines = [line for line in section.splitlines() if line.startswith("|")]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines[2:]]


ROUTES = [RouteRow(path.strip("`"), method.strip("`"), *more) for path, method, *more in rows("Routes")]
MESSAGES = [MessageRow(*cells) for cells in rows("Messages and fields")]


@pytest.fixture
async def gateway(node: FakeNode) -> JsonGateway:
    budget = BodyBudget(1 << 20)
    return JsonGateway(node, Routes(node, lambda: 1e9), Budgets(budget, budget))  # type: ignore[arg-type]


async def test_table_lists_exactly_the_routes_that_exist(gateway: JsonGateway) -> None:
    there = {row.path for row in ROUTES if row.state != "not there"}
    assert there == gateway.routes.by_path.keys()
    assert len(ROUTES) == len({row.path for row in ROUTES}) > 50


async def test_grpc_has_the_same_calls_plus_the_health_service(node: FakeNode) -> None:
    methods = api.Router(node, lambda: 1e9).grpc.methods  # type: ignore[arg-type]
    there = {f"/{row.method}" for row in ROUTES if row.state != "not there"}
    assert there == {method for method in methods if "health" not in method}


async def test_route_listed_as_missing_is_not_served(port: int) -> None:
    for row in ROUTES:
        if row.state == "not there":
            assert (await call(port, row.path, b"{}")).status.endswith("404 Not Found"), row.path


def test_every_row_has_a_valid_state_and_differences_are_explained() -> None:
    for row in ROUTES:
        assert row.state in STATES, row
        assert row.note or row.state != "differs", row
    for message in MESSAGES:
        assert message.note or not message.differs, message


def declared() -> dict[str, dict[str, int]]:
    """Return the fields of every message that clients see, with their numbers."""
    classes = [
        cls
        for module in MODULES
        for cls in vars(module).values()
        if isinstance(cls, type) and dataclasses.is_dataclass(cls) and cls.__module__ == module.__name__
    ]
    return {
        cls.__name__: {spec.name: spec.number for spec in fields_of(cls)}
        for cls in classes
        if cls.__name__ not in NOT_FOR_CLIENTS
    }


def test_every_message_has_the_fields_of_the_table_and_no_others() -> None:
    table = {
        row.name: {name: int(number) for name, number in re.findall(r"(\w+)=(\d+)", row.fields)}
        for row in MESSAGES
    }
    assert table == declared()
    assert all(set(row.differs.split()) <= table[row.name].keys() for row in MESSAGES)
