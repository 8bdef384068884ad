"""The members' logs in a viewer document, drawn as text for a terminal."""

from typing import Any

Document = dict[str, Any]

MAX_COLUMNS = 12
"""Log indexes shown. A longer log is cut to those around the offending entry, or to its end."""

LEGEND = "Logs: each number is an entry's term, and | is the commit index."


def states_after(document: Document, number: int) -> list[dict[str, Any]]:
    """Return each member's fields after step ``number``, with ``terms``: its log as index -> term."""
    initial = {"state": "", "role": "", "term": 0, "commit": 0, "first": 1, "last": 0}
    states: list[dict[str, Any]] = [{**initial, "terms": {}} for _ in document["lanes"]]
    for step in document["steps"][: number + 1]:
        if step["lane"] is not None:
            states[step["lane"]] |= step.get("set", {})
            states[step["lane"]]["terms"].update(document["entries"][one][:2] for one in step.get("add", ()))
    for state in states:
        state["terms"] = {
            i: term for i, term in state["terms"].items() if state["first"] <= i <= state["last"]
        }
    return states


def failure_logs(document: Document) -> list[str]:
    """Return the lines that show the logs at a document's failure, one row per member as in Figure 7."""
    failure = document["failure"]
    states, marked = states_after(document, failure["step"]), failure.get("index", 0)
    high = max([marked, *(state["last"] for state in states)])
    focus = marked or (states[failure["lane"]]["last"] if "lane" in failure else high)
    high = min(high, max(MAX_COLUMNS, focus + MAX_COLUMNS // 2))
    indexes = range(max(1, high - MAX_COLUMNS + 1), high + 1)
    width = 2 + len(str(max([high, *(term for state in states for term in state["terms"].values())])))
    rows = [("index", "".join(f"{index} ".rjust(width) + " " for index in indexes))]
    for lane, (name, state) in enumerate(zip(document["lanes"], states, strict=True)):
        role = state["role"] if state["state"] == "up" else state["state"] or "not started"
        own_mark = marked if lane == failure.get("lane") else 0
        cells = "".join(_cell(state, index, own_mark, width) for index in indexes)
        if 0 < state["last"] < indexes.start and not own_mark:
            cells = f"(ends at index {state['last']})"
        rows.append((f"{name} {role}, term {state['term']}", cells))
    label_width = max(len(label) for label, _ in rows)
    legend = LEGEND + (" [ ] marks the offending entry." if marked else "")
    return [legend, *(f"  {label:{label_width}} {cells}".rstrip() for label, cells in rows)]


def _cell(state: dict[str, Any], index: int, marked: int, width: int) -> str:
    term = state["terms"].get(index, "S" if index < state["first"] else " ")
    text = f"[{term}]" if index == marked else f"{term} "
    return text.rjust(width) + ("|" if index == state["commit"] else " ")
