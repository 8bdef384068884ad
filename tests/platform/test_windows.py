"""A student's first hour, from the wheel, on a Windows CPython under Wine."""

import json
import re
import shutil
import subprocess
import sys
import urllib.request
import zipfile
from pathlib import Path

import pytest

from raftkv.classroom.exercise import lessons
from raftkv.cli.main import main
from raftkv.lab.cluster import free_ports
from raftkv.server import EmbeddedMember
from tests.platform import backport, wine
from tests.programs import SKIP_PREFIX, WINDOWS_PYTHON, require

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("wine")]

HERE = Path(__file__).parent


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """The directory in which the wheel is installed, as Windows names it."""
    require("wine")
    require("wine64-preloader")
    if not wine.is_installed():
        pytest.skip(SKIP_PREFIX + WINDOWS_PYTHON)
    directory = tmp_path_factory.mktemp("windows")
    checkout, installed = directory / "checkout", directory / "site packages"
    for name in ("raftkv", "docs/man"):
        shutil.copytree(wine.ROOT / name, checkout / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(wine.ROOT / name, checkout)
    build = [sys.executable, "-m", "build", "--no-isolation", "--wheel", "--outdir", directory, checkout]
    subprocess.run(build, check=True, capture_output=True)
    with zipfile.ZipFile(next(directory.glob("*.whl"))) as wheel:
        wheel.extractall(installed)
    if wine.version() == "3.14":
        backport.rewrite(installed)
    shutil.copy(HERE / "wine_sitecustomize.py", installed / "sitecustomize.py")
    wine.start_server()
    site = wine.windows_path(installed)
    # pip would have compiled the bytecode; without it, a member needs twice as long to start
    code, output = wine.python("-c", "import raftkv.server.main", cwd=directory, PYTHONPATH=site)
    assert code == 0, output
    return site


@pytest.fixture
def home(tmp_path):
    (tmp_path / "Zoë's files").mkdir()
    return tmp_path / "Zoë's files"


@pytest.fixture
def python(site, home):
    def run(*arguments, code=0, cwd=home):
        exit_code, output = wine.python(*arguments, cwd=cwd, PYTHONPATH=site)
        assert exit_code == code and "Traceback" not in output, output
        return output

    return run


@pytest.fixture
def raftkv(python):
    return lambda *arguments, **options: python("-m", "raftkv", *arguments, **options)


def test_an_exit_while_threads_start_prints_nothing(python):
    """Without ``wine_sitecustomize.py``, Wine prints an error in about one of five such exits."""
    program = """
import _thread, os, time
for _ in range(30):
    _thread.start_new_thread(time.sleep, (60,))
os._exit(3)
"""
    for _ in range(20):
        assert python("-c", program, code=3) == ""


def test_a_right_a_wrong_and_an_endless_answer(raftkv, home):
    assert "-m raftkv learn check 2" in raftkv("learn", "start", "2"), "the script raftkv is not on PATH"
    file, right = home / "ex02_vote.py", lessons()[2].answer
    habits = "import csv, os, pathlib\nstr(pathlib.Path(__file__).parent)\nos.path.abspath(__file__)\n"
    file.write_text(f"{habits}os.listdir()\n{right}", encoding="utf-8-sig", newline="\r\n")
    output = raftkv("learn", "check", "2")
    assert output.startswith("RIGHT")
    assert re.findall(r"warning: ex02_vote.py:(\d+)", output) == ["4"], "grading stops only at that line"
    shutil.copy(HERE.parent / "classroom/wrong/02/votes_for_all.py", file)
    assert "Look at ex02_vote.py:" in raftkv("learn", "check", "2", code=1)
    file.write_text(right.replace("free = ", "while True: pass\n        free = "), encoding="utf-8")
    assert raftkv("learn", "check", "2", code=1).startswith("WRONG  returns")


def test_seeds_have_the_same_digests_as_here(raftkv, capsys):
    for seed in ("0", "1"):
        assert main(["sim", "replay", seed]) == 0
        here = capsys.readouterr().out
        assert "digest" in here
        assert raftkv("sim", "replay", seed).splitlines()[-1] == here.splitlines()[-1]


def test_a_history_outside_the_code_page_gets_its_verdict(raftkv, home):
    events = [{"process": 0, "type": kind, "f": "read", "value": "ж"} for kind in ("invoke", "ok")]
    (home / "h.jsonl").write_text("".join(json.dumps(one) + "\r\n" for one in events), encoding="utf-8")
    arguments = ["history", "check", wine.windows_path(home / "h.jsonl"), "--model", "cas-register"]
    assert "ж" in raftkv(*arguments, code=1)


def test_a_killed_cluster_keeps_what_it_acknowledged_and_its_data_moves_between_systems(raftkv, home):
    ports = free_ports(2)
    data, urls = home / ".raftkv/n1/data", [f"http://127.0.0.1:{port}" for port in ports]
    try:
        raftkv("up", "-n", "1", "--ports", ",".join(map(str, ports)))
        raftkv("put", "windows", "one\r\ntwo\x1a")
        with urllib.request.urlopen(urls[0]) as page:
            assert b"<html" in page.read()
        assert "paused n1" in raftkv("pause", "n1")
        assert "killed n1" in raftkv("kill", "n1")
        with EmbeddedMember(data, name="n1", peers={"n1": urls[1]}) as member, member.client() as client:
            assert client.get("windows").value == b"one\r\ntwo\x1a"
            client.put("linux", "three")
        raftkv("restart", "n1")
        assert raftkv("get", "linux").split() == ["linux", "three"]
    finally:
        stopped = raftkv("down")
    assert "stopped n1" in stopped
    assert "stopped: shutdown requested" in (data.parent / "log").read_text(encoding="utf-8")


def test_grade_names_wsl(raftkv):
    assert raftkv("grade", ".", code=2).endswith("on Windows, run it in WSL\n")


def test_the_seam_and_the_fixtures(python, home):
    shutil.copytree(HERE, home / "tests/platform", ignore=shutil.ignore_patterns("__pycache__"))
    (home / "tests/__init__.py").touch()
    names = ("test_files", "test_isolation", "test_trees", "on_windows")
    files = [f"tests/platform/{one}.py" for one in names]
    output = python("-m", "pytest", "-q", "-o", "faulthandler_timeout=120", *files)
    assert "skipped" not in output
