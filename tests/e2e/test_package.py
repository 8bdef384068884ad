"""Packaging: both distributions build, and the installed wheel serves from its own environment."""

import re
import sys
import tarfile
import tomllib
import venv
import zipfile
from email.parser import BytesParser
from pathlib import Path

import pytest

import raftkv
from raftkv.classroom.grading.wheel import WHEEL_NAME, build_wheel
from tests.cli.command import ROOT
from tests.e2e.members import Place, running, wait_healthy
from tests.e2e.package import NAME, Built, run
from tests.e2e.package import built as built

pytestmark = pytest.mark.e2e

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
EXTRA_OF = {"cryptography": "certs", "distributed": "dask", "jwt": "jwt", "pytest": "dev"}
"""Optional module -> the extra that installs it."""

CALLED = {"bs4": "beautifulsoup4", "markdown_it": "markdown-it-py", "jwt": "pyjwt", "yaml": "pyyaml"}
"""Module -> its distribution, where the names differ."""

BROUGHT_BY = {"multidict": "aiohttp", "yarl": "aiohttp"}
"""Module -> the dependency that exposes its types, and therefore always installs it."""

NOT_COPIED = {"RECORD", "WHEEL", "top_level.txt", "raftkv.1"}
"""The files in which raftkv's archive of itself differs from the wheel that setuptools builds."""


def files_of_the_package() -> set[str]:
    found = (path for path in (ROOT / "raftkv").rglob("*") if path.is_file())
    return {str(path.relative_to(ROOT)) for path in found if "__pycache__" not in path.parts}


def test_distributions_contain_every_file(built: Built, long: bool) -> None:
    with zipfile.ZipFile(built.wheel) as wheel:
        assert wheel.testzip() is None
        names = set(wheel.namelist())
        metadata = BytesParser().parsebytes(wheel.read(f"{NAME}.dist-info/METADATA"))
    assert {name for name in names if name.startswith("raftkv/")} == files_of_the_package()
    assert f"{NAME}.data/data/share/man/man1/raftkv.1" in names
    assert {name.partition("/")[0] for name in names} == {"raftkv", f"{NAME}.dist-info", f"{NAME}.data"}
    assert metadata["License-Expression"] == "Apache-2.0"
    assert metadata["License-File"] == "LICENSE"
    extras = {"certs", "dask", "dev", "docs", "jwt", "test"}
    assert set(metadata.get_all("Provides-Extra", ())) == extras
    with tarfile.open(built.source) as source:
        folders = {name.split("/")[1] for name in source.getnames() if "/" in name}
    wanted = {
        "raftkv",
        "docs",
        "cluster.sh",
        "constraints.txt",
        "requirements.txt",
        "mkdocs.yml",
        "pyproject.toml",
        "README.md",
        "LICENSE",
    }
    assert wanted | ({"tests", "bench"} if long else set()) <= folders


def test_the_wheel_serves_from_an_environment_of_its_own(built: Built, tmp_path: Path) -> None:
    """Dependencies are borrowed from this environment, so no package index is needed."""
    home = tmp_path / "venv"
    python = install(built.wheel, home)
    command = home / "bin" / "raftkv"
    assert run(command, "--version") == f"raftkv {raftkv.__version__}\n"
    assert (home / "share" / "man" / "man1" / "raftkv.1").is_file()
    check_serving(command, tmp_path)

    # An installed raftkv archives itself, for a site or a kit.
    own = tmp_path / WHEEL_NAME
    write = f"from {build_wheel.__module__} import *; open(WHEEL_NAME, 'wb').write(build_wheel())"
    run(python, "-c", write, cwd=tmp_path)
    with zipfile.ZipFile(own) as copy, zipfile.ZipFile(built.wheel) as original:
        same = {name for name in copy.namelist() if copy.read(name) == original.read(name)}
        assert {Path(name).name for name in set(original.namelist()) - same} == NOT_COPIED
    install(own, tmp_path / "second")
    assert run(tmp_path / "second/bin/raftkv", "--version") == f"raftkv {raftkv.__version__}\n"


def install(wheel: Path, home: Path) -> Path:
    """Install a wheel into a new environment, and return its Python."""
    venv.create(home, symlinks=True)
    python = home / "bin" / "python"
    pip = (sys.executable, "-m", "pip", "--disable-pip-version-check", "--python", python)
    run(*pip, "install", "--no-index", "--no-deps", "--no-compile", wheel)
    own = Path(run(python, "-c", "import sysconfig; print(sysconfig.get_path('purelib'))").strip())
    borrowed = [path for path in sys.path if path.endswith(("site-packages", "dist-packages"))]
    (own / "borrowed.pth").write_text("\n".join(borrowed), encoding="utf-8")
    assert run(python, "-c", "import raftkv; print(raftkv.__file__)", cwd=home).startswith(str(own))
    return python


def check_serving(command: Path, directory: Path) -> None:
    """Run a member with the installed command, and put and get a key with it."""
    place = Place.free(directory)
    with running((str(command), "serve"), place, [place], code=directory):
        wait_healthy(place)
        run(command, "put", "greeting", "hello", "--endpoint", place.client_url, cwd=directory)
        assert "hello" in run(command, "get", "greeting", "--endpoint", place.client_url, cwd=directory)


@pytest.mark.long
def test_common_installers_accept_the_wheel(built: Built, tmp_path: Path) -> None:
    """The installers need a package index."""
    tools = tmp_path / "tools"
    venv.create(tools, with_pip=True, symlinks=True)
    run(tools / "bin" / "pip", "install", "--quiet", "pipx", "uv")
    folders = {"PIPX_HOME": str(tmp_path / "pipx"), "PIPX_BIN_DIR": str(tmp_path / "bin")}
    folders |= {"PIPX_MAN_DIR": str(tmp_path / "man"), "UV_CACHE_DIR": str(tmp_path / "uv")}
    run(tools / "bin" / "pipx", "install", built.wheel, env=folders)
    assert (tmp_path / "man" / "man1" / "raftkv.1").exists()
    check_serving(tmp_path / "bin" / "raftkv", tmp_path)
    version = run(tools / "bin" / "uvx", "--from", built.wheel, "raftkv", "--version", env=folders)
    assert version == f"raftkv {raftkv.__version__}\n"


def imported() -> set[str]:
    """Return the third-party packages that raftkv imports."""
    lines = re.compile(r"^\s*(?:lazy )?(?:from (\w+)[\w.]* import |import (\w+))", re.M)
    texts = (path.read_text(encoding="utf-8") for path in (ROOT / "raftkv").rglob("*.py"))
    found = {found[1] or found[2] for text in texts for found in lines.finditer(text)}
    return found - sys.stdlib_module_names - {"raftkv"}


def test_everything_that_is_imported_is_a_dependency_or_in_an_extra() -> None:
    def name(requirement: str) -> str:
        return re.split(r"[^\w-]", requirement)[0]

    needed = {name(one) for one in PROJECT["project"]["dependencies"]}
    extras = PROJECT["project"]["optional-dependencies"]
    used = {module for module in imported() if CALLED.get(module, module) in needed}
    assert len(used) == len(needed)
    assert imported() - used - BROUGHT_BY.keys() == EXTRA_OF.keys()
    assert set(BROUGHT_BY.values()) <= needed
    assert all(
        CALLED.get(package, package) in map(name, extras[extra]) for package, extra in EXTRA_OF.items()
    )


def test_the_extra_for_tests_includes_the_smaller_sets() -> None:
    extras = PROJECT["project"]["optional-dependencies"]
    groups = PROJECT["dependency-groups"]
    beyond_quick = [one for one in groups["default"] if one != {"include-group": "quick"}]
    assert groups["dev"] == [{"include-group": "default"}]
    assert {*groups["quick"], *beyond_quick} == set(extras["dev"])
    assert {*extras["docs"], "raftkv[dev]"} <= set(extras["test"])
