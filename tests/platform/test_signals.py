"""Waits that Ctrl-C ends."""

import signal
import threading

import pytest

from raftkv.platform import signals


def test_a_signal_that_does_not_wake_the_main_thread_still_ends_its_wait():
    given_up = threading.Event()
    to_another_thread = threading.Timer(0.2, signal.raise_signal, [signal.SIGINT])
    give_up = threading.Timer(10, given_up.set)
    give_up.start()
    with pytest.raises(KeyboardInterrupt):
        to_another_thread.start()
        signals.wait(given_up.wait)
    give_up.cancel()
    assert not given_up.is_set()
