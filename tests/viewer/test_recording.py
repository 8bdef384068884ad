"""The order of the live page's steps. The script runs in Node.js, with a simulated clock."""

import json
import subprocess

import pytest

from tests.checkout import ROOT
from tests.programs import require

pytestmark = pytest.mark.extra

FIRST_FRAME_IN_FLIGHT = """
const recording = new Recording();
recording.addFrame("n1", { t: 0 }); // members on one machine share this clock
for (const [name, state] of [["n2", "down"], ["n3", "paused"]]) {
  time += 5;
  recording.markUnreachable(name, state, "");
  recording.addFrame(name, { t: time - 0.1 });
  recording.addFrame(name, { t: time });
}
const { lanes, steps } = recording.trace;
console.log(JSON.stringify(steps.map((step) => [lanes[step.lane], step.set.state])));
"""


def test_a_new_member_is_up_although_it_was_marked_unreachable_after_its_first_frame_was_sent():
    require("npm")  # which needs Node.js
    clock = "let time = 0; const performance = { now: () => time * 1000 };"
    source = (ROOT / "raftkv/viewer/recording.js").read_text(encoding="utf-8")
    program = "\n".join(("{", clock, source, FIRST_FRAME_IN_FLIGHT, "}"))
    done = subprocess.run(
        ["node"], input=program, capture_output=True, encoding="utf-8", timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == [
        ["n1", "up"],
        ["n2", "down"],
        ["n2", "up"],
        ["n3", "paused"],
        ["n3", "up"],
    ]
