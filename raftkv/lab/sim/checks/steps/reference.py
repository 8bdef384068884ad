"""The state and the changes that the committed log implies, computed only when a step check needs them."""

from bisect import bisect_left

from raftkv.lab.invariants.ledger import Ledger
from raftkv.lab.sim.checks.final import Replay
from raftkv.lab.workloads.port import Change
from raftkv.server.state.machine import Machine


class Reference:
    """Replays of the committed log.

    A replay cannot go back, so one that is past the wanted index is kept for later and another is started.
    Snapshots are restored in nearly ascending order, so a run needs few.
    """

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._replays: list[Replay] = []
        self._newest = self._new_replay()

    def _new_replay(self) -> Replay:
        return Replay(self._ledger.committed, self._ledger.configuration_at)

    def state_at(self, index: int) -> Machine:
        """Return the state after the committed entry at ``index``. It is valid until the next call."""
        usable = [replay for replay in self._replays if replay.index <= index]
        if not usable:
            usable.append(self._new_replay())
            self._replays += usable
        replay = max(usable, key=lambda replay: replay.index)
        replay.run(end=index)
        return replay.machine

    def changes(self, first: int, last: int) -> list[Change]:
        """Return the committed changes from revision ``first`` to ``last`` inclusive, in order."""
        if self._newest.machine.store.revision < last:
            self._newest.run()
        changes = self._newest.changes
        begin = bisect_left(changes, first, key=lambda change: change.revision)
        return changes[begin : bisect_left(changes, last + 1, key=lambda change: change.revision)]
