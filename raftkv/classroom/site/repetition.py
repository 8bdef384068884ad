"""The repetition of a winning attempt on the correct core, and the frame in which the missing rule acts."""

from collections.abc import Sequence
from typing import Any

from raftkv.classroom.site.challenge import Attempt, Challenge
from raftkv.classroom.site.client import Place, complaints, unharmed_remark
from raftkv.classroom.site.moment import Moment


def repetition(challenge: Challenge, moves: Sequence[str]) -> dict[str, Any]:
    """Repeat the reader's moves on the correct core, and return that attempt for the page.

    Its ``turningPoint`` has the frame and the server at which the missing rule makes the difference.
    """
    flawed = Attempt(challenge, moves)
    correct = Attempt(challenge, moves, is_correct=True)
    if challenge.goal == "write_unanswered":
        position, node = _last_answer(correct)
    elif challenge.goal == "stale_read" and flawed.harm is not None:
        # The runs differ at every read, but only the last move has brought a stale one.
        position, node = correct.ends[-1], flawed.harm.node
    else:
        position, node = _divergence(flawed, correct)
    _add_client_remark(flawed, correct)
    return correct.result() | {"turningPoint": {"position": position, **Place(node).for_page()}}


def _add_client_remark(flawed: Attempt, correct: Attempt) -> None:
    """End the correct run with a remark on the first request that got a false answer in the flawed run."""
    last = correct.scene.shots[-1]
    for number in complaints(flawed.scene.moment):
        if number < len(last.moment.requests) and last.frame["verdict"] is None:
            last.frame["verdict"] = {"text": unharmed_remark(last.moment.requests[number]), "isHarm": False}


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
