"""A check that the steps of a viewer document are in an order that Raft allows."""

import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from tests.viewer.replay import states_after

CLAIMS = {"last": r"(\d+) after", "durable": r"equal up to (\d+)", "commit": r", commit (\d+)"}
"""The values that a member must have reached, and where its messages state them."""


def effects_before_causes(document: dict[str, Any]) -> Iterator[str]:
    """Describe each step that precedes its cause. The document must begin with one step per member."""
    lanes, steps = document["lanes"], document["steps"]
    highest = defaultdict(int)  # by lane and name of the value
    votes, created, committed = defaultdict(set), set(), 0
    for number, step in enumerate(steps):
        lane, changes, states = step["lane"], step.get("set", {}), states_after(document, number)
        state, is_first = states[lane], number < len(lanes)
        votes[state["term"], state["vote"]].add(lane)
        for name in CLAIMS:
            highest[lane, name] = max(highest[lane, name], state[name])
        if is_first or state["role"] == "leader":
            created.update(step.get("add", ()))
            committed = max(committed, state["commit"])
        if is_first:
            continue
        copies = sum(other["durable"] >= state["commit"] for other in states)
        voters = len(votes[state["term"], lanes[lane]])
        broken = {
            "no leader has the entry": not created.issuperset(step.get("add", ())),
            "no leader has committed that": state["commit"] > committed,
            "no majority has it on disk": "commit" in changes and 2 * copies <= len(lanes),
            "no majority has voted": changes.get("role") == "leader" and 2 * voters <= len(lanes),
            "its indexes are out of order": not state["applied"] <= state["commit"] <= state["last"],
        }
        if "message" in step:
            message = document["messages"][step["message"]]
            for name, pattern in CLAIMS.items():
                if claim := re.search(pattern, message["text"]):
                    broken[f"the sender's {name} is lower"] = int(claim[1]) > highest[message["from"], name]
        for reason, is_broken in broken.items():
            if is_broken:
                yield f"{step['t']}: {lanes[lane]} {step['text']}, but {reason}"
