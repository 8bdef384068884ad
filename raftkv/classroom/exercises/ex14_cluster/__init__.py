"""Exercise 14: a complete core, checked in a simulated cluster and then in three real processes."""

from functools import partial

from raftkv.classroom.answer import Answer
from raftkv.classroom.card import Card
from raftkv.classroom.claims import Claim
from raftkv.classroom.exercise import Effort, Exercise
from raftkv.classroom.exercises.ex14_cluster.engine import RaftWithoutRules
from raftkv.classroom.exercises.ex14_cluster.twists import (
    backup_fields,
    terms_in_turn,
    weighted_votes,
    witness,
)
from raftkv.classroom.exercises.ex14_cluster.whole_core import WholeCore

__all__ = ["RaftWithoutRules"]

CHECK = WholeCore()

LINEARIZABLE = Claim(
    "linearizable", "§6.3", "Clients observe a linearizable history, as if from a single machine."
)


def check(core: WholeCore, answer: Answer, effort: Effort) -> Card | None:
    """Check the core in a simulated cluster, and with ``--long`` in a real one as well."""
    card = core(answer, effort)
    if card is not None or not effort.long:
        return card
    from raftkv.classroom.exercises.ex14_cluster.live import check_live

    return check_live(answer, effort, LINEARIZABLE)


TWISTS = (weighted_votes, witness, terms_in_turn, backup_fields)

EXERCISE = Exercise(
    "A complete Raft core",
    seam="all of Figure 2",
    minutes=480,
    check=partial(check, CHECK),
    claims=(*CHECK.claims, LINEARIZABLE, *(twist.claim for twist in TWISTS)),
    debug=CHECK.debug,
)
EXERCISE = EXERCISE._replace(
    twists={
        twist.claim.name: EXERCISE._replace(
            title=f"{EXERCISE.title} ({twist.claim.name})",
            check=partial(check, twist),
            debug=twist.debug,
            changes=twist.own,
        )
        for twist in TWISTS
    }
)
