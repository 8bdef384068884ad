"""The front page's cluster. A click crashes or restarts a server, and the client then tries to write."""

from collections.abc import Collection, Sequence
from typing import Any

from raftkv.classroom.site.scene import Scene
from raftkv.lab.rafttest.describe import name
from raftkv.lab.rafttest.script import member

SERVERS = ("n1", "n2", "n3")

TICKS_WITHOUT_MAJORITY = 3
"""The time that passes after a click that leaves fewer than two servers. More would change no answer."""


class FrontCluster:
    """Three servers on the paper's core, after one write. ``unknown`` are the words that it must avoid."""

    def __init__(self, unknown: Collection[str]) -> None:
        self.scene = Scene("paper", ["cluster 3 chance 2", "timeout n1", "wait"], unknown)
        self._reported_frames = 0
        self._write()
        self.opening = self._new_film()

    def click(self, server: str) -> dict[str, Any]:
        """Crash or restart a server. Return what the ``film`` gains, and sentences about it."""
        scene = self.scene
        leaders_before = scene.moment.leaders
        was_up = member(server) in scene.group.running()
        scene.require(f"{'crash' if was_up else 'restart'} {server}")
        self._let_time_pass()
        if was_up or not scene.requests[-1].answer:
            self._write()
        request = scene.requests[-1]
        outcome = [f"{name(node)} takes over." for node in scene.moment.leaders if node not in leaders_before]
        if request.answer:
            outcome.append(f"The cluster carries on: {request.command} has its OK.")
        else:
            outcome.append(f"The cluster stops: {request.command} gets no OK.")
        return {
            "film": self._new_film(),
            "event": f"{server} {'crashes' if was_up else 'restarts'}.",
            "outcome": " ".join(outcome),
            "isAnswered": bool(request.answer),
        }

    def _write(self) -> None:
        """Let the client send its next write, repeat one that it has given up, or go on waiting."""
        requests = self.scene.requests
        if not requests or requests[-1].answer:
            self.scene.require("write")
        elif requests[-1].is_abandoned:
            self.scene.require("retry")
        self._let_time_pass()

    def _let_time_pass(self) -> None:
        if len(self.scene.group.running()) > 1:
            self.scene.require("wait")
            while not self.scene.moment.leaders:  # split votes can outlast a wait
                self.scene.require("wait")
        else:
            self.scene.play(f"tick all {TICKS_WITHOUT_MAJORITY}")
            self.scene.play("deliver all")

    def _new_film(self) -> dict[str, Any]:
        """Return the run since the last call. Frames without news are left out, except for the last."""
        *frames, last = (shot.frame for shot in self.scene.shots[self._reported_frames :])
        self._reported_frames = len(self.scene.shots)
        return self.scene.playground.update() | {"frames": [*(one for one in frames if one["news"]), last]}


def play_clicks(servers: Sequence[str], unknown: Collection[str]) -> list[dict[str, Any]]:
    """Click these servers of a new cluster, and return the result of each click."""
    cluster = FrontCluster(unknown)
    return [cluster.click(server) for server in servers]
