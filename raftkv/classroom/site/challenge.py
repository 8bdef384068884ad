"""A challenge: the moves that a reader may make, and their attempt at its goal."""

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Any, NamedTuple

from raftkv.classroom.site.advice import dead_end, near_miss, overlooked_move
from raftkv.classroom.site.client import PAYMENT, Place
from raftkv.classroom.site.cores import CORES
from raftkv.classroom.site.goals import GOALS
from raftkv.classroom.site.moment import caption
from raftkv.classroom.site.playground import messages_in_flight
from raftkv.classroom.site.scene import Scene, Shot
from raftkv.errors import ConfigError
from raftkv.lab.rafttest.describe import name
from raftkv.raft import Role

KINDS_OF_MOVES = (
    "write",
    "read",
    "pay",
    "crash",
    "crash-one",
    "timeout",
    "cut",
    "messages",
    "remove",
    "wait",
)
"""The kinds of moves that a challenge can allow.

Unless ``messages`` is allowed, all messages are delivered after each move. If ``wait`` and ``timeout`` are
not allowed either, time also passes after each move.
"""

MAX_MOVES = 40
"""An attempt with more moves is refused."""


class Challenge(NamedTuple):
    """A prepared cluster and a goal. ``unknown`` are the words that the reader does not know yet.

    ``correct_start`` replaces ``start`` when the moves are repeated on the correct core.
    """

    core: str
    start: Sequence[str]
    correct_start: Sequence[str]
    goal: str
    allowed: Sequence[str]
    unknown: Sequence[str]


TOOLBAR = ""
"""The target of a move that belongs to no part of the picture."""


class Offer(NamedTuple):
    """A move that the reader can make. ``target`` is a server, a link, a message, or ``TOOLBAR``."""

    target: str
    label: str
    move: str
    is_possible: bool = True


class Attempt:
    """The reader's moves on the flawed core, or on the correct one. It ends when the goal is reached."""

    def __init__(self, challenge: Challenge, moves: Sequence[str] = (), *, is_correct: bool = False) -> None:
        """Prepare the challenge's cluster, and make the moves. ``is_correct`` uses the correct core."""
        self._core = challenge.core
        self._allowed = challenge.allowed
        self._goal = challenge.goal
        if is_correct:
            core = CORES[challenge.core].correct or challenge.core
            self.scene = Scene(core, challenge.correct_start, challenge.unknown)
        else:
            self.scene = Scene(challenge.core, challenge.start, challenge.unknown)
        self.scene.is_over = self._judge  # checks the goal
        self.scene.playground.halts_at = challenge.goal
        self.harm: Place | None = None
        """Where the goal was reached, if it was."""
        self.moves: list[str] = []
        self.ends = [0]
        """The position of the last frame of the start, and of each move."""
        for move in moves:
            self.play(move)

    def play(self, move: str) -> None:
        """Make a move, and then let happen whatever the reader does not control."""
        if len(self.moves) == MAX_MOVES:
            raise ConfigError(f"an attempt has at most {MAX_MOVES} moves; undo some, or start over")
        self.moves.append(move)
        self.scene.play(move)
        # If the reader controls neither time nor messages, time passes. If only time, messages are delivered.
        if {"messages", "wait", "timeout"}.isdisjoint(self._allowed):
            self.scene.play("wait")
        elif "messages" not in self._allowed and self.scene.group.busy_links():
            self.scene.play("deliver all")
        self.ends.append(len(self.scene.shots) - 1)
        news: list[str] = []  # each frame's caption covers the move so far
        for shot in self.shots_of(len(self.moves)):
            news += shot.frame["news"]
            shot.frame["caption"] = caption(news)

    def _judge(self) -> bool:
        self.harm = GOALS[self._goal](self.scene)
        return self.harm is not None

    def shots_of(self, turn: int) -> list[Shot]:
        """Return the frames of the move with this number, counted from 1."""
        return self.scene.shots[self.ends[turn - 1] + 1 : self.ends[turn] + 1]

    def result(self) -> dict[str, Any]:
        """Return the attempt for the page. Call it only once."""
        return {
            "film": self.scene.film(),
            "moves": self.moves,
            "ends": self.ends,
            "harm": self.harm.for_page() if self.harm else None,
            "nearMiss": "" if self.harm or not self.moves else self._advice(),
            "deadEnd": "" if self.harm else dead_end(self._core, self._goal, self._allowed, self.scene),
            "offers": [offer._asdict() for offer in self.offers()],
        }

    def _advice(self) -> str:
        reason = near_miss(self._goal, self.scene)
        return f"{reason} {overlooked_move(self._core, self._allowed, self.scene)}".strip()

    def offers(self) -> list[Offer]:
        """Return the moves that the reader can make now."""
        if self.harm is not None or self.scene.playground.stopped:
            return []
        offers = list(self._toolbar_offers())
        for node in self.scene.moment.servers:
            offers += self._server_offers(node)
        if "cut" in self._allowed:
            for one, other in combinations(map(name, self.scene.moment.servers), 2):
                offers.append(Offer(f"{one}-{other}", "Cut or restore this link", f"link {one} {other}"))
        if "messages" in self._allowed:
            for address, _ in messages_in_flight(self.scene.group):
                offers.append(Offer(address, "Deliver only this message", f"deliver {address}"))
                offers.append(Offer(address, "Lose this message", f"drop {address}"))
        return offers

    def _toolbar_offers(self) -> Iterator[Offer]:
        scene = self.scene
        if "write" in self._allowed:
            yield Offer(TOOLBAR, f"Write {scene.next_write()}", "write")
        if "pay" in self._allowed:
            yield Offer(TOOLBAR, f"Pay {PAYMENT}", "pay")
            may_retry = bool(scene.requests) and scene.requests[-1].is_abandoned
            yield Offer(TOOLBAR, "Retry", "retry", is_possible=may_retry)
        if "messages" in self._allowed:
            yield Offer(
                TOOLBAR, "Deliver all messages", "deliver all", is_possible=bool(scene.group.busy_links())
            )
        if "wait" in self._allowed:
            yield Offer(TOOLBAR, "Let time pass", "wait")

    def _server_offers(self, node: int) -> Iterator[Offer]:
        """Yield the moves in a server's menu. Its role is None while it is down."""
        allowed, group = self._allowed, self.scene.group
        target = name(node)
        role = self.scene.moment.servers[node].role
        leaders = self.scene.moment.leaders
        if "crash" in allowed or "crash-one" in allowed:
            if role is not None:
                may_crash = "crash" in allowed or not group.down()
                label = "Crash" if may_crash else "Crash (one at a time)"
                yield Offer(target, label, f"crash {target}", may_crash)
            elif node in group.down():
                yield Offer(target, "Restart", f"restart {target}")
        if "timeout" in allowed and role is not None and role is not Role.LEADER:
            is_voter = node in group.members[node].status.configuration.voters
            yield Offer(target, "Time out: start an election", f"timeout {target}", is_voter)
        if "write" in allowed and role is Role.LEADER and len(leaders) > 1:
            yield Offer(target, f"Write {self.scene.next_write()} here", f"write {target}")
        if "read" in allowed and role is not None:
            label = "Read x here" if role is Role.LEADER else "Read x here (only at a leader)"
            yield Offer(target, label, f"read {target}", is_possible=role is Role.LEADER)
        cut_links = sum(source == node for source, _ in group.cut)
        if "cut" in allowed and cut_links < len(group.members) - 1:
            yield Offer(target, "Cut off from the others", f"isolate {target}")
        if "cut" in allowed and cut_links:
            yield Offer(target, "Reconnect", f"reconnect {target}")
        if "remove" in allowed and leaders:
            voters = group.members[leaders[-1]].status.configuration.voters
            is_removable = node in voters and len(voters) > 1
            yield Offer(target, "Remove from the cluster", f"remove {target}", is_removable)
