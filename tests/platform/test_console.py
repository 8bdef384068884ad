"""Commands that the user can paste."""

import sys

from raftkv.platform.console import pip_install, split


def test_an_environment_with_pip_is_told_to_use_it(tmp_path, monkeypatch):
    (tmp_path / "pip.py").touch()
    monkeypatch.syspath_prepend(tmp_path)
    assert split(pip_install("raftkv[jwt]")) == [sys.executable, "-m", "pip", "install", "raftkv[jwt]"]


def test_an_environment_without_pip_is_told_to_use_uv_if_it_has_that(monkeypatch):
    monkeypatch.setitem(sys.modules, "pip", None)
    monkeypatch.setattr("shutil.which", lambda name: None)
    assert split(pip_install("raftkv[jwt]"))[:3] == [sys.executable, "-m", "pip"]
    monkeypatch.setattr("shutil.which", lambda name: f"/bin/{name}")
    command = ["uv", "pip", "install", "--python", sys.executable, "raftkv[jwt]"]
    assert split(pip_install("raftkv[jwt]")) == command
