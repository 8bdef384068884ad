"""The guided scenarios do what their narration says, and ``learn show --scenario`` writes them."""

from pathlib import Path

import pytest

from raftkv.classroom.lecture import LECTURES, record_lecture
from raftkv.cli.main import main
from raftkv.viewer.text import states_after

EXPECTED = {
    "write": {
        4: "l2:122/2 f2:122/2 f2:12/2",
        5: "l2:122/3 f2:122/2 f2:12/2",
        6: "l2:122/3 f2:122/2 f2:122/2",
        7: "l2:122/3 f2:122/3 f2:122/3",
        8: "x2:122/3 l3:1223/4",
    },
    "election": {3: "c2:1/1 f1:1/1", 5: "c2:1/1 f2:1/1", 6: "l2:12/1 f2:1/1", 8: "l2:12/2 f2:12/1"},
    "split-vote": {2: "c2:1/1 c2:1/1", 6: "c2:1/1 c2:1/1 f2:1/1 f2:1/1", 9: "l3:13/2 f3:13/1"},
    "log-repair": {
        4: "l8:11144556668/1 f8:111445566/1 f8:1114/1 f8:11144556668/1 f8:11144556668/1 f8:1114444/1",
        8: "l8:11144556668/11" + " f8:11144556668/11" * 6,
    },
    "figure-8": {
        4: "x2:122/2 f2:122/2 f3:12/2 f3:12/2 l3:123/2",
        7: "l4:1224/2 f4:122/2 f4:122/2 f4:12/2 x3:123/2",
        10: "x4:1224/2 f5:1235/4 f5:1235/4 f5:1235/4 l5:1235/4",
    },
    "figure-8e": {
        2: "l4:1224/4 f4:1224/4 f4:1224/4 f4:1224/4 x3:123/2",
        5: "x4:1224/4 f6:12246/5 l6:12246/5 f6:12246/5 f6:12246/5",
    },
    "stale-read": {5: "l2:122/3 l3:12233/5", 8: "f3:12233/5 l3:12233/5"},
    "snapshot": {
        3: "l2:/5 f2:12222/5 x2:12/2",
        6: "l2:2/6 f2:122222/6 f2:/5",
        7: "l2:2/6 f2:122222/6 f2:2/6",
    },
    "membership": {5: "l2:12222/4 f2:12222/4", 6: "l2:12222/5", 8: "f2:122222/6 l3:1222223/7"},
    "partitioned-leader": {6: "l2:1222/3 f2:1222/3 f3:12233/4 l3:12233/5", 8: "f3:12233/5 f3:12233/5"},
}
"""The first members after some steps: role initial (x: down), term, the terms in the log, commit index."""


def summary(state):
    role = state["role"][0] if state["state"] == "up" else "x"
    terms = "".join(str(term) for _, term in sorted(state["terms"].items()))
    return f"{role}{state['term']}:{terms}/{state['commit']} "


@pytest.mark.parametrize(
    ("name", "core"), [*((name, one.core) for name, one in LECTURES.items()), ("figure-8", "raftkv")]
)
def test_scenario_reaches_the_states_that_it_narrates(name, core):
    document = record_lecture(LECTURES[name]._replace(core=core))
    for number, expected in EXPECTED[name].items():
        states = states_after(document, document["chapters"][number - 1]["step"])
        assert "".join(map(summary, states)).startswith(f"{expected} "), number


def test_learn_show_writes_a_scenario_and_rejects_bad_arguments(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert main(["learn", "show", "--scenario", "split-vote"]) == 0
    assert "two votes of four" in Path("scenario-split-vote.html").read_text(encoding="ascii")
    for arguments, error in (
        (["--scenario", "../x"], ", ".join(LECTURES)),
        ([], "give either"),
        (["2", "--scenario", "election"], "give either"),
    ):
        assert main(["learn", "show", *arguments]) == 2
        assert error in capsys.readouterr().err
