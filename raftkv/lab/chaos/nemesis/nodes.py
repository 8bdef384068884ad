"""What faults have in common that are busy with whole nodes."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from random import Random

from raftkv.errors import RaftKvError
from raftkv.lab.chaos.cluster import Cluster
from raftkv.lab.chaos.nemesis.targets import Choose, claim, release
from raftkv.lab.chaos.system import Effect


class NodeFault(ABC):
    """Base class for faults that claim whole nodes, which other faults must then leave alone."""

    def __init__(self, choose: Choose) -> None:
        self._choose = choose

    async def begin(self, system: Cluster, random: Random) -> tuple[tuple[str, ...], str]:
        """See ``Fault``. If the injection fails partway, undo it and raise the error."""
        self._cluster = system
        self._names = await self._choose(system, random)
        claim(system, self._names)
        try:
            return tuple(self._names), await self._inject(random)
        except RaftKvError:
            await self.end()
            raise

    async def end(self) -> Sequence[Effect]:
        """See ``Fault``."""
        try:
            return await self._recover()
        finally:
            release(self._cluster, self._names)

    @abstractmethod
    async def _inject(self, random: Random) -> str:
        """Inject the fault into the nodes in ``_names``, and describe what was done."""

    @abstractmethod
    async def _recover(self) -> Sequence[Effect]:
        """Recover the nodes and return the effects. Also called if ``_inject`` failed."""
