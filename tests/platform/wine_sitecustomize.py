"""Workarounds for three faults of Wine 8. The tests' Windows Python imports this file as ``sitecustomize``.

Wine refuses a non-blocking ``send`` while another thread's ``send`` on that socket has not returned, even if
the other thread's bytes have already been read. Threads wake an asyncio loop by sending a byte to a socket
pair, and asyncio takes a refusal to mean that unread bytes will wake the loop anyway. So a loop without
timers, such as that of a member which starts or stops, would sleep forever.

Wine closes a process's socket to ``wineserver`` just before the process exits. A thread that is still
starting then fails to use that socket, and prints "wine client error: sendmsg". A child of ``isolation.run``
can exit at such a moment, because every restart of ``faulthandler``'s timer starts a thread.

Wine crashes when the module ``platform`` asks WMI about the system. Without ``_wmi``, it asks in other ways.
"""

import _winapi
import os
import socket
import sys
import threading

_socketpair = socket.socketpair


class SerialSocket(socket.socket):
    """A socket on which only one thread sends at a time."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._sending = threading.RLock()  # reentrant, because a signal handler may send

    def send(self, *arguments):
        with self._sending:
            return super().send(*arguments)


def serial_socketpair(*arguments, **options):
    pair = _socketpair(*arguments, **options)
    return tuple(SerialSocket(end.family, end.type, end.proto, end.detach()) for end in pair)


def terminate(code):
    """End this process as ``os._exit`` does, but without first closing the socket to ``wineserver``."""
    _winapi.TerminateProcess(_winapi.GetCurrentProcess(), code)


socket.socketpair = serial_socketpair
os._exit = terminate
sys.modules["_wmi"] = None
