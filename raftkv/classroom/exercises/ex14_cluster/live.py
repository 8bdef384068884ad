"""The same core in three real processes, under faults; what clients were told has to be linearizable."""

import asyncio
import shutil
from pathlib import Path
from tempfile import mkdtemp

from raftkv.classroom.answer import Answer
from raftkv.classroom.card import Card
from raftkv.classroom.claims import Claim
from raftkv.lab.chaos.options import Order, carry_out
from raftkv.lab.chaos.report.record import Record, RunVerdict
from raftkv.lab.chaos.runner import State
from raftkv.lab.checkers.verdict import Validity

SECONDS = 60.0
"""How long clients work."""

CLIENTS = 6
"""Few: it is about order, not speed."""

LEAST = 20
"""Operations that clients have to be told to be done, so that the run says anything."""


def check_live(answer: Answer, seed: int, claim: Claim) -> Card | None:
    """Run a cluster of the answer's cores. Unlike in all other checks, no two runs are the same.

    ``claim``: what is broken if anything is wrong.
    """
    folder = Path(mkdtemp(prefix="raftkv-learn-"))
    order = Order(
        "raftkv",
        3,
        "register",
        "kill,pause,partition",
        SECONDS,
        seed,
        folder / "run",
        clients=CLIENTS,
        core=f"{answer.path}:MyRaft",
    )
    record = asyncio.run(carry_out(order, _unheard))
    if record.verdict in (RunVerdict.PASSED, RunVerdict.WEAK) and _done(record) >= LEAST:
        shutil.rmtree(folder)
        return None
    return Card(claim, _wrong(record), answer.path.name, origin=f"the report: {order.out / 'report.html'}")


def _unheard(state: State) -> None:
    """Tell nobody how far it is."""


def _done(record: Record) -> int:
    return sum(done.outcome == "ok" for done in record.operations)


def _wrong(record: Record) -> str:
    found = [one for one in record.findings if one.verdict.validity is Validity.INVALID]
    if found:
        return f"{found[0].model}: {found[0].verdict.reason}"
    return record.error or f"only {_done(record)} operations were done; {LEAST} are asked for."
