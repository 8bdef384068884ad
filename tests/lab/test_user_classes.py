"""A user's class can import the files beside its own."""

import sys

from raftkv.lab.user_classes import load_instance

SOURCE = """
import colorsys, beside_early

class Mine:
    def values(self):
        import beside_late
        return beside_early.VALUE, beside_late.VALUE, hasattr(colorsys, "VALUE")
"""


def test_files_beside_it_are_found_but_replace_no_standard_module(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.delitem(sys.modules, "colorsys", raising=False)
    for value, name in enumerate(("beside_early", "beside_late", "colorsys")):
        (tmp_path / f"{name}.py").write_text(f"VALUE = {value}", encoding="utf-8")
    (tmp_path / "mine.py").write_text(SOURCE, encoding="utf-8")
    assert load_instance("--model", f"{tmp_path / 'mine.py'}:Mine").values() == (0, 1, False)
