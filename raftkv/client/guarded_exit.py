"""An ``__exit__`` that cleans up even if Ctrl-C prevents or interrupts its call.

A signal handler can raise KeyboardInterrupt before the first line of ``__exit__``, where no ``try`` helps. A
lock would then stay held for as long as its client lives. ``GuardedExit`` relies on two facts instead:

1. A ``with`` statement looks up ``__exit__`` before it calls ``__enter__``.
2. It drops the result of that lookup when the block is left, however that happens.

So each lookup returns a new object, and a finalizer on that object runs after the block.
"""

import weakref
from collections.abc import Callable
from functools import partial


class GuardedExit[Manager, Block]:
    """A descriptor to assign to ``__exit__``. The arguments are methods of the context manager.

    ``announce`` is called before ``__enter__``, and returns the state of one ``with`` block. ``leave`` is the
    ordinary exit. ``abandon`` is called once the block is over, whether or not ``leave`` ran.
    """

    def __init__(
        self,
        announce: Callable[[Manager], Block],
        leave: Callable[[Manager, Block | None], None],
        abandon: Callable[[Manager, Block], None],
    ) -> None:
        self._announce = announce
        self._leave = leave
        self._abandon = abandon

    def __get__(self, manager: Manager | None, _: type) -> Callable[..., None]:
        if manager is None:  # ExitStack looks the method up on the class, so there is no block to guard
            leave = self._leave
            return lambda self, *_: leave(self, None)
        block = self._announce(manager)
        bound = partial(self._exit, block, manager)
        weakref.finalize(bound, self._abandon, manager, block).atexit = False
        return bound

    def _exit(self, block: Block | None, manager: Manager, *_exception: object) -> None:
        self._leave(manager, block)
