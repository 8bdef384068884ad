"""The rewriting of lazy imports for the tests under Wine."""

import subprocess
import sys

from tests.platform.backport import rewrite

PACKAGE = """\
lazy import missing
lazy import xml.dom, xml.sax
lazy from raftkv import part
lazy from raftkv.part import (
    VALUE as OTHER,
)
def names():
    return xml.dom.__name__, xml.sax.__name__, part.VALUE
"""

PROGRAM = """\
import sys, raftkv
print("raftkv.part" in sys.modules, *raftkv.names(), raftkv.OTHER, hasattr(raftkv, "absent"))
"""


def test_a_rewritten_import_runs_at_the_first_use_of_its_name(tmp_path):
    (tmp_path / "raftkv").mkdir()
    (tmp_path / "raftkv/__init__.py").write_text(PACKAGE)
    (tmp_path / "raftkv/part.py").write_text("VALUE = 7\n")
    rewrite(tmp_path)
    assert "lazy " not in (tmp_path / "raftkv/__init__.py").read_text()
    output = subprocess.check_output([sys.executable, "-E", "-S", "-c", PROGRAM], cwd=tmp_path, text=True)
    assert output.split() == ["False", "xml.dom", "xml.sax", "7", "7", "False"]
