"""The README's commands outside its blocks. ``tests/test_docs.py`` runs those inside."""

import re
import shlex
import subprocess
from urllib.request import ProxyHandler, build_opener

import pytest

from tests.checkout import ROOT
from tests.test_docs import FENCE, prepare_checkout

pytestmark = pytest.mark.e2e

README = (ROOT / "README.md").read_text(encoding="utf-8")
COMMANDS = re.findall(r"`(\./cluster\.sh [^`]*)`", FENCE.sub("", README))
SERVE = "./cluster.sh learn site my-course --serve"


def test_the_readme_is_short_and_has_no_command_that_nothing_runs():
    assert len(README.split()) < 900
    assert COMMANDS == ["./cluster.sh test", SERVE]  # .ci/run runs the first


@pytest.mark.usefixtures("course_root")  # it has downloaded what the site needs
def test_the_course_is_served(tmp_path):
    prepare_checkout(tmp_path)
    command = [*shlex.split(SERVE), "--port", "0"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as server:
        try:
            address = next(found[1] for line in server.stdout if (found := re.match(r"serving (\S+);", line)))
            with build_opener(ProxyHandler({})).open(address, timeout=60) as response:
                assert response.read() == (tmp_path / "my-course" / "index.html").read_bytes()
        finally:
            server.terminate()
