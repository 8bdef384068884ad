"""A thread pool for members and clients that outlive the main thread of their program."""

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor


class ThreadPool(ThreadPoolExecutor):
    """A ``ThreadPoolExecutor`` that runs calls on the caller's thread once the main thread has ended.

    Python then refuses work in all pools, although other threads and ``atexit`` functions are still running.
    """

    _is_closed = False

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Start a call. It never overtakes earlier ones."""
        try:
            return super().submit(fn, *args, **kwargs)
        except RuntimeError as error:
            # After the other error, a thread that failed to start, the call is already queued.
            if self._is_closed or "cannot schedule new futures" not in str(error):
                raise
        super().shutdown()  # waits for the queued calls
        future: Future[T] = Future()
        try:
            future.set_result(fn(*args, **kwargs))
        except Exception as error:  # noqa: BLE001 - the future raises it
            future.set_exception(error)
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002
        """Refuse further calls and end the threads."""
        self._is_closed = True
        super().shutdown(wait, cancel_futures=cancel_futures)
