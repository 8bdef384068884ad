"""Self-tests: questions about a cluster's state, whose answers a real core or the invariants verify.

Each answer gets a *run* that plays it out: a film, and its steps.
"""

import re
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any

from raftkv.classroom.site.chapter import Choice, Screen
from raftkv.classroom.site.cores import CORES
from raftkv.classroom.site.moment import Moment, caption
from raftkv.classroom.site.scene import Scene
from raftkv.errors import ConfigError
from raftkv.lab.rafttest.describe import name
from raftkv.raft import Entry, Role

LOG_INVARIANTS = ("log_matching", "log_is_ordered")
"""The invariants that depend only on the logs, so that logs which violate one can never occur."""


class Run:
    """A screen's cluster, and the steps that have been played on it."""

    def __init__(self, screen: Screen, unknown: Sequence[str]) -> None:
        self.scene = Scene(screen.core, screen.start, unknown)
        self.steps: list[dict[str, Any]] = []

    def play(self, *moves: str) -> list[str]:
        """Make moves, and return the sentences about them."""
        known = len(self.scene.shots)
        for move in moves:
            self.scene.require(move)
        return [sentence for shot in self.scene.shots[known:] for sentence in shot.frame["news"]]

    def end_step(self, text: str) -> None:
        """End a step with a caption in Markdown."""
        self.steps.append({"caption": text, "end": len(self.scene.shots) - 1})

    def elect(self, node: int) -> bool:
        """Give a server its best chance in an election. Return whether it wins."""
        servers, candidate = self.scene.moment.servers, name(node)
        if servers[node].role is None:
            self.end_step(f"{candidate} is down, so it cannot win.")
            return False
        if servers[node].role is Role.LEADER:  # a leader does not time out
            self.play(f"crash {candidate}", f"restart {candidate}")
        newest_term = max(server.term for server in servers.values())
        for _ in range(newest_term - servers[node].term):  # its first requests would have an old term
            self.play(f"timeout {candidate}", f"drop {candidate}")
        news = self.play(f"timeout {candidate}", "deliver", "deliver")  # its requests, and their replies
        votes = [sentence for sentence in news if "vote" in sentence]
        has_won = self.scene.moment.servers[node].role is Role.LEADER
        outcome = f"Counting its own vote, {candidate} {'wins' if has_won else 'has no majority'}."
        self.end_step(caption([*votes, outcome]))
        return has_won

    def result(self) -> dict[str, Any]:
        """Return the run for the page. The client is left out, because its answers would be a hint."""
        for shot in self.scene.shots:
            shot.frame.update(hasClient=False, requests=[], verdict=None, call=None)
        return {"film": self.scene.film(), "steps": self.steps}


Start = Callable[[], Run]


def record_test(screen: Screen, unknown: Sequence[str]) -> list[dict[str, Any]]:
    """Verify a self-test, and return the run of each answer. Each begins with the state in question."""

    def start() -> Run:
        return Run(screen, unknown)

    if screen.test == "can_occur":
        return _can_occur(screen, start())
    if screen.steps or CORES[screen.core].correct or start().scene.group.busy_links():
        raise ConfigError(f"`test: {screen.test}` needs a correct core, no steps, and no message on its way")
    runs = _can_win(screen, start) if screen.test == "can_win" else _safe_up_to(screen, start)
    return [run.result() for run in runs]


def _verify(choice: Choice, *, is_true: bool, truth: str) -> None:
    """Raise ConfigError if the chapter marks a true answer as wrong, or a false one as right."""
    if choice.is_right != is_true:
        raise ConfigError(f"the answer {choice.text!r} is {'right' if is_true else 'wrong'}: {truth}")


def _can_occur(screen: Screen, run: Run) -> list[dict[str, Any]]:
    """Verify the answers to "can these logs occur?", and return the same recording for each answer.

    The screen's steps build the logs. "No" is right if they violate a log invariant. Otherwise "yes" is, and
    the steps must prove it: on a correct core, and without `set`, which makes up a state.
    """
    for step in screen.steps:
        run.play(*step.moves)
        run.end_step(step.caption)
    violated = _rules_against_final_logs(run.scene)
    can_occur = not violated
    is_made_up = any(move.startswith("set ") for move in run.scene.playground.script)
    is_flawed = bool(CORES[screen.core].correct)
    if can_occur and (is_flawed or is_made_up):
        raise ConfigError(
            "the steps must reach these logs on a correct core without `set`, "
            f"or end when they violate {' or '.join(LOG_INVARIANTS)}"
        )
    truth = "these logs can occur" if can_occur else violated[0]
    for choice in screen.choices:
        says_yes = choice.text.lower().startswith("yes")
        _verify(choice, is_true=says_yes == can_occur, truth=truth)
    result = run.result()
    frames = result["film"]["frames"]
    frames.insert(0, frames[-1])  # the question shows the final logs, before the steps that lead to them
    frames[1] = frames[1] | {"move": "start"}
    for recorded in result["steps"]:
        recorded["end"] += 1  # a frame index, shifted by the inserted frame
    return [result] * len(screen.choices)


def _rules_against_final_logs(scene: Scene) -> list[str]:
    """Return the texts of the log invariants that the scene's final logs violate.

    Each frame lists all violations so far. Only those count that are new in a frame with the final logs.
    """
    rules = []
    for before, shot in pairwise(scene.shots):
        if _logs(shot.moment) == _logs(scene.moment):
            new_violations = shot.frame["violations"][len(before.frame["violations"]) :]
            rules += [one["rule"] for one in new_violations if one["name"] in LOG_INVARIANTS]
    return rules


def _logs(moment: Moment) -> list[tuple[Entry, ...]]:
    return [server.log for server in moment.servers.values()]


def _can_win(screen: Screen, start: Start) -> list[Run]:
    """Verify answers that name the servers that can win an election.

    An answer's run is the election of a server that it misjudges. For a right answer it is that of a winner.
    """
    nodes = list(start().scene.moment.servers)
    winners = {node for node in nodes if start().elect(node)}
    runs = []
    for choice in screen.choices:
        named = {int(number) for number in re.findall(r"\bn([1-9])\b", choice.text)}
        truth = f"{', '.join(map(name, sorted(winners))) or 'nobody'} can win"
        _verify(choice, is_true=named == winners, truth=truth)
        misjudged = (named ^ winners) & set(nodes)
        run = start()
        run.elect(max(misjudged or winners or nodes))
        runs.append(run)
    return runs


def _safe_up_to(screen: Screen, start: Start) -> list[Run]:
    """Verify answers that name the last index of n1's log that no future leader can replace.

    Return a run for each answer, in which another server tries to replace one entry. ``start`` returns a
    fresh run in the state of the question.
    """
    moment = start().scene.moment
    log = moment.servers[1].log
    safe = next((entry for entry in reversed(log) if moment.is_safe(entry)), None)
    if safe is None:
        raise ConfigError("n1's log has no safe entry")
    at_risk = next((entry for entry in log if entry.index > safe.index), None)
    runs = []
    for choice in screen.choices:
        numbers = re.findall(r"\b[0-9]{1,4}\b", choice.text)
        claimed = int(numbers[-1]) if numbers else 0
        _verify(choice, is_true=claimed == safe.index, truth=f"n1's log is safe up to index {safe.index}")
        # An answer that is too low sees the safe entry survive. Any other sees the next entry replaced.
        entry = at_risk if at_risk and claimed >= safe.index else safe
        run = start()
        is_replaced = _replace(entry, run)
        should_be_replaced = entry is at_risk
        if is_replaced != should_be_replaced:
            raise ConfigError(f"one election does not decide whether index {entry.index} is safe")
        runs.append(run)
    return runs


def _replace(entry: Entry, run: Run) -> bool:
    """Let the most up-to-date server without an entry try to replace it. Return whether it does."""
    servers = run.scene.moment.servers
    others = [node for node, server in servers.items() if not server.has(entry.index, entry.term)]
    if not others:
        run.end_step(f"Every server has the entry at index {entry.index}, so every future leader has it.")
        return False
    rival = max(others, key=lambda node: servers[node].last)
    run.play("heal", *(f"restart {name(node)}" for node in run.scene.group.down()))
    run.end_step(
        f"Of the servers without n1's entry at index {entry.index}, {name(rival)} is the most up-to-date. "
        "Suppose that it times out."
    )
    if not run.elect(rival):
        return False
    run.play("wait")
    run.end_step(f"{name(rival)} repairs the other logs, and n1's entry at index {entry.index} is gone.")
    return not any(server.has(entry.index, entry.term) for server in run.scene.moment.servers.values())
