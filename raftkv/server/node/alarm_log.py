"""Events for the alarms that are raised and cleared."""

from raftkv.schema.maintenance import AlarmType
from raftkv.server.state.machine import Machine
from raftkv.trace import AlarmCleared, AlarmRaised, Emit


class AlarmLog:
    """Reporter of the alarms that are active when it is started, and of every later change.

    Until then it is silent, because a member that replays its log or catches up applies alarms that were
    cleared long ago. The end of the recovery is too early: the commit index on disk may be behind.
    """

    def __init__(self, machine: Machine, emit: Emit) -> None:
        self._machine = machine
        self._emit = emit
        self._is_started = False
        self._reported: set[tuple[int, int]] = set()

    def start(self) -> None:
        """Start reporting. Call this once the member has caught up with the leader."""
        self._is_started = True
        self.follow_state()

    def follow_state(self) -> None:
        """Follow the machine's present alarms. Call this after a snapshot has replaced them."""
        if self._is_started:
            self._machine.alarms.on_change = self._report
            self._report()

    def _report(self) -> None:
        active = set(self._machine.alarms.content())
        for kind, member in sorted(self._reported - active):
            self._emit(AlarmCleared(AlarmType(kind).name, member))
        for kind, member in sorted(active - self._reported):
            self._emit(AlarmRaised(AlarmType(kind).name, member))
        self._reported = active
