"""Programs written against the release keep working: its public surface only grows."""

import json
from importlib.metadata import distribution
from itertools import pairwise

import pytest

import raftkv.client
from raftkv.raft.core import Raft
from tests.release import FIXTURES, RELEASES, surface, surface_file


def released(part, version):
    return json.loads(surface_file(part, version).read_text(encoding="utf-8"))


@pytest.mark.parametrize("part", ["python", "commands", "network"])
def test_no_release_keeps_a_copy_of_the_previous_surface(part):
    for previous, version in pairwise(RELEASES):
        if surface_file(part, version) != surface_file(part, previous):
            assert released(part, version) != released(part, previous), version


def test_a_release_without_its_own_surface_is_tested_against_the_newest_earlier_one():
    assert surface_file("network", "0.6.0") == FIXTURES / "0.4.0" / "surface-network.json"
    assert surface_file("python", "0.6.0") == FIXTURES / "0.6.0" / "surface-python.json"


@pytest.mark.parametrize("version", RELEASES)
def test_python_names_parameters_and_overridable_methods(version):
    assert list(surface.python_breaks(released("python", version))) == []


@pytest.mark.parametrize("version", RELEASES)
def test_subcommands_flags_defaults_and_typed_names(version):
    assert list(surface.command_breaks(released("commands", version), surface.describe_commands())) == []


@pytest.mark.e2e
@pytest.mark.smoke
def test_routes_metrics_and_json_keys(tmp_path):
    never_served = ["client POST /v3/kv/none", "peer GET /none", "grpc /etcdserverpb.KV/None"]
    routes = {key: {} for version in RELEASES for key in released("network", version)}
    breaks = surface.network_breaks(routes | dict.fromkeys(never_served), tmp_path)
    assert breaks == [f"{route}: is gone" for route in sorted(never_served)]


def test_entry_points_and_extras():
    package = distribution("raftkv")
    entry_points = {(one.group, one.name) for one in package.entry_points}
    scripts = {("console_scripts", "raftkv"), ("console_scripts", "raftkv-etcd")}
    assert entry_points >= {*scripts, ("pytest11", "raftkv.testing.plugin")}
    assert set(package.metadata.get_all("Provides-Extra")) >= {
        "certs",
        "dask",
        "docs",
        "jwt",
        "test",
        "uvloop",
    }


def test_submodules_of_the_client_import_by_name():
    from raftkv.client import compare, ops

    assert (compare.exists, ops.put) == (
        surface.resolve("raftkv.client.compare:exists"),
        raftkv.client.ops.put,
    )


@pytest.mark.parametrize(
    ("parameters", "compatible"),
    [
        (["key", "value=b''", ".lease=0"], True),
        (["key", "value=b''", "more=1", ".lease=0", ".other=None"], True),
        (["key=None", "value=b''", "lease=0"], True),
        (["name", "value=b''", ".lease=0"], False),
        (["key", "more=1", "value=b''", ".lease=0"], False),
        (["key", ".value=b''", ".lease=0"], False),
        (["key", "value", ".lease=0"], False),
        (["key", "value=b''", ".lease=1"], False),
        (["key", "value=b''"], False),
        (["key", "value=b''", ".lease=0", ".other"], False),
    ],
)
def test_only_compatible_changes_of_parameters_pass(parameters, compatible):
    assert (not list(surface.parameter_breaks(["key", "value=b''", ".lease=0"], parameters))) is compatible


def test_a_removed_name_is_reported(monkeypatch):
    monkeypatch.delattr(type(raftkv.client.Client(["http://127.0.0.1:9370"]).txn()), "commit")
    entries = {
        key: facts for key, facts in released("python", "0.1.0").items() if key.startswith("raftkv.client:")
    }
    problems = [problem.partition(": is gone")[0] for problem in surface.python_breaks(entries)]
    assert "raftkv.client:Client.txn->0 commit" in problems
    assert all("commit" in problem for problem in problems)


def test_renaming_an_overridable_method_passes_only_if_old_overrides_take_effect():
    class Renamed:
        def step(self):
            return self.new()

        def new(self):
            return True

        old = new

    class Forwarding(Renamed):
        def __init_subclass__(cls):
            if "old" in vars(cls):
                cls.new = cls.old

    assert surface.override_is_called(Raft, "grant_vote")
    assert not surface.override_is_called(Renamed, "old")
    assert surface.override_is_called(Forwarding, "old")


@pytest.mark.parametrize(
    ("change", "compatible"),
    [
        ({"get --new": {"default": 1}, "new": {}, "new #1": {"required": True}}, True),
        ({"get --order": {"default": "up", "choices": ["up", "down", "none"]}}, True),
        ({"get #1": {"nargs": "?", "default": ""}}, True),
        ({"get --order": {"default": "down", "choices": ["up", "down"]}}, False),
        ({"get --order": {"default": "up", "choices": ["up"]}}, False),
        ({"get #1": {"required": True, "nargs": 2}}, False),
        ({"get #2": {"required": True}}, False),
    ],
)
def test_only_compatible_changes_of_arguments_pass(change, compatible):
    before = {
        "get": {},
        "get #1": {"required": True},
        "get --order": {"default": "up", "choices": ["up", "down"]},
    }
    assert (not list(surface.command_breaks(before, before | change))) is compatible


def test_names_of_the_first_release_that_its_recorded_surface_lacks():
    from raftkv.raft.recorded import Records, Result
    from raftkv.stories.schedules import Schedule

    assert (Result.__name__, Records.add.__name__) == ("Result", "add")
    assert hasattr(Schedule, "group")
    assert Schedule(3, slow_disks=False).group.running() == [1, 2, 3]


def test_a_fault_specification_is_encoded_under_the_parameter_name_of_either_release():
    from raftkv.faults.orders import Orders, encode

    heal = Orders(heal=True)
    assert encode(heal) == encode(orders=heal) == encode(spec=heal) == b'{"heal": true}'
