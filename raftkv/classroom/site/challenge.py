"""A challenge: the moves that a reader may make, their attempt, and its repetition on the correct core."""

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Any, NamedTuple

from raftkv.classroom.site.advice import dead_end, near_miss
from raftkv.classroom.site.client import PAYMENT, Place, misled, relief
from raftkv.classroom.site.cores import CORES
from raftkv.classroom.site.goals import GOALS
from raftkv.classroom.site.moment import Moment, caption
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
            "harm": _mark(self.harm) if self.harm else None,
            "nearMiss": "" if self.harm or not self.moves else near_miss(self._goal, self.scene),
            "deadEnd": "" if self.harm else dead_end(self._core, self._goal, self._allowed, self.scene),
            "offers": [offer._asdict() for offer in self.offers()],
        }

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


def repetition(challenge: Challenge, moves: Sequence[str]) -> dict[str, Any]:
    """Repeat the reader's moves on the correct core, and return that attempt for the page.

    Its ``saved`` has the frame and the server at which the rule that the flawed core lacks saves the run.
    """
    flawed = Attempt(challenge, moves)
    correct = Attempt(challenge, moves, is_correct=True)
    if challenge.goal == "write_unanswered":
        position, node = _last_answer(correct)
    else:
        position, node = _divergence(flawed, correct)
    # At the end, the client comments on the first request that has misled it on the flawed core.
    last = correct.scene.shots[-1]
    for number in misled(flawed.scene.moment):
        if number < len(last.moment.requests) and last.frame["verdict"] is None:
            last.frame["verdict"] = {"text": relief(last.moment.requests[number]), "isHarm": False}
    return correct.result() | {"saved": {"position": position, **_mark(Place(node))}}


def _mark(place: Place) -> dict[str, Any]:
    return {"server": name(place.node) if place.node else "", "index": place.log_index}


def _last_answer(attempt: Attempt) -> tuple[int, int]:
    """Return the first frame in which the client's requests are as at the end, and the server asked last.

    The server is 0 if there was no request.
    """
    requests = attempt.scene.moment.requests
    shots = attempt.scene.shots
    position = next(number for number, shot in enumerate(shots) if shot.moment.requests == requests)
    return position, requests[-1].server if requests else 0


def _divergence(flawed: Attempt, correct: Attempt) -> tuple[int, int]:
    """Return the frame at which the runs' latest difference begins, and the server that differs."""
    turn = _diverging_turn(flawed, correct)
    correct_moments = [shot.moment for shot in correct.shots_of(turn)]
    flawed_moments = [shot.moment for shot in flawed.shots_of(turn)]
    if not correct_moments or not flawed_moments:
        return correct.ends[-1], 0
    reached_by_flawed = [_moment_after(flawed, turn - 1), *flawed_moments]
    new_offsets = [number for number, one in enumerate(correct_moments) if one not in reached_by_flawed]
    # A rule that only prevents something leads to no new state. It has acted by the end of the move.
    offset = new_offsets[0] if new_offsets else len(correct_moments) - 1
    position = correct.ends[turn - 1] + 1 + offset
    return position, _differing_server(
        before=correct.scene.shots[position - 1].moment,
        now=correct_moments[offset],
        flawed=flawed_moments[min(offset, len(flawed_moments) - 1)],
    )


def _diverging_turn(flawed: Attempt, correct: Attempt) -> int:
    """Return the number of the move with which the runs' latest difference begins."""
    turn = len(correct.moves)
    # The runs can meet again: a crash wipes out a commit index that only the flawed core had raised.
    while turn > 1 and not _differ_after(flawed, correct, turn):
        turn -= 1
    while turn > 1 and _differ_after(flawed, correct, turn - 1):
        turn -= 1
    return turn


def _differing_server(before: Moment, now: Moment, flawed: Moment) -> int:
    """Return the server that best shows how the correct run, ``now``, differs from the flawed one, or 0."""
    differing = [node for node, server in now.servers.items() if server != flawed.servers.get(node)]
    just_changed = [node for node in differing if now.servers[node] != before.servers[node]]
    asked = [request.server for request in now.requests if request not in flawed.requests]
    candidates = [*just_changed, *differing, *asked]  # the best explanation comes first
    return candidates[0] if candidates else 0


def _differ_after(flawed: Attempt, correct: Attempt, turn: int) -> bool:
    if turn == len(flawed.moves):  # the flawed run stops at the goal, which can be in the middle of this move
        return flawed.scene.moment not in [shot.moment for shot in correct.shots_of(turn)]
    return _moment_after(flawed, turn) != _moment_after(correct, turn)


def _moment_after(attempt: Attempt, turn: int) -> Moment:
    return attempt.scene.shots[attempt.ends[turn]].moment
