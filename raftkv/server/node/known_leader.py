"""The leader and term that a node has acted on, and what it does when they change."""

from collections.abc import Callable

from raftkv.raft import NO_NODE, Consensus
from raftkv.server.node.observer import Observer, StepObserver
from raftkv.server.node.proposals import Proposals
from raftkv.server.node.read_index import ReadBarrier
from raftkv.server.runtime.metrics import Metrics


class KnownLeader:
    """The core's leader and term as of the last ``update``. ``id`` may be ``NO_NODE``."""

    def __init__(
        self,
        core: Consensus,
        *,
        proposals: Proposals,
        barrier: ReadBarrier,
        wake: Callable[[], None],
        observer: Observer,
        steps: StepObserver,
        metrics: Metrics,
    ) -> None:
        self._core = core
        self._proposals = proposals
        self._barrier = barrier
        self._wake = wake
        self._observer = observer
        self._steps = steps
        self._metrics = metrics
        self._member_id = core.status().node_id
        self.id = NO_NODE
        self.term = core.status().term

    @property
    def is_this_member(self) -> bool:
        """Whether this member is the known leader."""
        return self.id == self._member_id

    @property
    def is_current(self) -> bool:
        """Whether the core still has this leader and term."""
        return self._core.leader == self.id and self._core.current_term == self.term

    def update(self) -> None:
        """Under a new leader, resubmit the proposals and reads that the previous one may have lost."""
        if self.is_current:
            return
        leader, term = self._core.leader, self._core.current_term
        if leader not in (NO_NODE, self.id):
            self._metrics.leader_changes += 1
        self.id, self.term = leader, term
        self._steps.leader_changed(leader, term)
        self._observer.on_leader_change(leader, term)
        if leader != NO_NODE:
            self._proposals.resubmit_all()
            self._barrier.retry_round()
            self._wake()
