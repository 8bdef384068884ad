"""Functions that end late or never, in a module that a new Python imports quickly."""

import os
import threading
import time

from raftkv.platform import isolation, timers


class Late(Exception):
    pass


def give_up(frame):
    raise Late(frame.f_code.co_name)


def exit_slowly():
    """Make this process's exit take longer than a period of its watchdog thread, as on a busy machine."""
    exit_now = os._exit
    os._exit = lambda code: (time.sleep(isolation.STUCK_SECONDS / 2), exit_now(code))


def spin():
    while True:
        pass


def spin_in_nested_limits():
    with timers.every(0.1, give_up, cpu=True), timers.every(60, print, cpu=True):
        spin()


def block():
    with timers.every(0.1, give_up):
        threading.Event().wait()


def spin_in_c():
    isolation.STUCK_SECONDS = isolation.STUCK_WALL_SECONDS = 0.4
    threading.Event().wait(0.3)  # until the watching thread has used these values
    sum(iter(int, 1))
