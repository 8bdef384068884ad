"""The reference of the Python API, and the recipes as a user of the wheel runs them."""

import re
import sys
import sysconfig
import venv
from importlib import import_module

import pytest

from tests.e2e.package import built as built
from tests.e2e.package import run
from tests.testing.examples import ROOT, examples

pytestmark = pytest.mark.slow

__all__ = ["built"]


def documented_names():
    """Return the names in the first column of the reference's tables, by the module of their heading."""
    page = (ROOT / "docs" / "reference" / "python.md").read_text("utf-8")
    sections = re.findall(r"^## `([\w.]+)`\n(.*?)(?=^## |\Z)", page, re.M | re.S)
    return {
        module: re.findall(r"`(\w+)", " ".join(re.findall(r"^\| ([^|]*) \|", text, re.M)))
        for module, text in sections
    }


@pytest.mark.parametrize(("module", "names"), documented_names().items(), ids=list(documented_names()))
def test_every_documented_name_imports(module, names):
    assert names
    assert [name for name in names if not hasattr(import_module(module), name)] == []


@pytest.mark.parametrize("module", ["raftkv.client", "raftkv.testing", "raftkv.raft"])
def test_every_export_is_documented(module):
    assert set(import_module(module).__all__) - set(documented_names()[module]) == set()


@pytest.mark.e2e
@pytest.mark.long
def test_recipes_run_and_pass_strict_mypy_with_the_installed_wheel(built, tmp_path):
    venv.create(tmp_path / "venv", symlinks=True)
    python = tmp_path / "venv" / "bin" / "python"
    run(sys.executable, "-m", "pip", "--python", python, "install", "--no-index", "--no-deps", built.wheel)
    [packages] = (tmp_path / "venv").glob("lib/*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"), "utf-8")
    project = tmp_path / "project"
    project.mkdir()
    assert run(python, "-c", "import raftkv; print(raftkv.__file__)", cwd=project).startswith(str(packages))
    pages = ("recipes.md", "testing.md")
    for number, code in enumerate(code for page in pages for code in examples(page)):
        path = project / f"{'test' if 'def test_' in code else 'recipe'}_{number}.py"
        path.write_text(code, "utf-8")
        assert run(python, path, cwd=project).splitlines() == re.findall(r"print\(.*\)  # (.*)", code)
    run(python, "-m", "pytest", "-p", "no:schemathesis", cwd=project)
    (project / "typed.py").write_text(TYPES, "utf-8")
    run(python, "-m", "mypy", "--strict", ".", cwd=project)


TYPES = """
from typing import assert_type
from raftkv.client import BlockingClient, BlockingHeld, KeyValue, SortTarget, ops
from raftkv.server import EmbeddedMember

with EmbeddedMember() as member, member.client() as client, client.try_lock("l") as held:
    assert_type(member.url, str)
    assert_type(client, BlockingClient)
    assert_type(held, BlockingHeld | None)
    assert_type(client.get("k"), KeyValue | None)
    done = client.txn().then(ops.get_prefix("k", sort_target=SortTarget.MOD)).commit()
    assert_type(done.reads[0].kvs, list[KeyValue])
"""
