"""An event loop with a virtual clock, so that tests do not depend on the machine's speed."""

import asyncio
from typing import Any


class Clock(asyncio.SelectorEventLoop):
    """An event loop whose time advances only when a test sets ``now`` or all tasks are waiting."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0
        select = self._selector.select  # type: ignore[attr-defined]

        def jump(timeout: float | None) -> list[Any]:
            self.now += timeout or 0.0
            return select(0)  # type: ignore[no-any-return]

        self._selector.select = jump  # type: ignore[attr-defined]

    def time(self) -> float:
        return self.now
