"""A limit on requests in flight that stays useful under overload."""

import asyncio
from collections import OrderedDict


class Slots:
    """A semaphore that admits its newest waiter first while the oldest has waited over ``backlog_seconds``.

    If requests keep arriving faster than they are answered, a strict queue admits each one just before its
    deadline, and then all of them time out. Always admitting the newest would starve some without overload.
    """

    def __init__(self, count: int, backlog_seconds: float) -> None:
        self._free = count
        self._backlog_seconds = backlog_seconds
        self._waiting_since: OrderedDict[asyncio.Future[None], float] = OrderedDict()

    async def __aenter__(self) -> None:
        if self._free:
            self._free -= 1
            return
        loop = asyncio.get_running_loop()
        turn = loop.create_future()
        self._waiting_since[turn] = loop.time()
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():  # it had just been given a slot
                self._release()
            raise
        finally:
            self._waiting_since.pop(turn, None)

    async def __aexit__(self, *_: object) -> None:
        self._release()

    def _release(self) -> None:
        while self._waiting_since:
            oldest, since = next(iter(self._waiting_since.items()))
            is_overloaded = oldest.get_loop().time() - since > self._backlog_seconds
            turn, _ = self._waiting_since.popitem(last=is_overloaded)
            if not turn.cancelled():
                turn.set_result(None)
                return
        self._free += 1
