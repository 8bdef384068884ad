"""Workloads: what clients do in the simulator and in chaos runs, and how their histories are checked.

A client performs one operation at a time, and the operation's text fixes every random choice. So each is one
line of a simulator script, and a failing script can be shrunk by deleting lines.
"""

from collections.abc import Callable
from functools import partial
from random import Random

from raftkv.errors import ConfigError
from raftkv.lab.workloads.append import AppendWorkload, RwRegisterWorkload
from raftkv.lab.workloads.bank import BankWorkload
from raftkv.lab.workloads.counter import CounterWorkload
from raftkv.lab.workloads.election import ElectionWorkload
from raftkv.lab.workloads.elements import SetWorkload
from raftkv.lab.workloads.kv import KvWorkload
from raftkv.lab.workloads.lease import LeaseWorkload
from raftkv.lab.workloads.lock import FENCED, UNFENCED, LockWorkload
from raftkv.lab.workloads.mixed import MixedWorkload
from raftkv.lab.workloads.port import ChaosWorkload
from raftkv.lab.workloads.register import RegisterWorkload
from raftkv.lab.workloads.watch import WatchWorkload

_WORKLOADS: dict[str, Callable[[int, Random], ChaosWorkload]] = {
    RegisterWorkload.name: RegisterWorkload.generate,
    AppendWorkload.name: AppendWorkload.generate,
    SetWorkload.name: SetWorkload.generate,
    BankWorkload.name: BankWorkload.generate,
    CounterWorkload.name: CounterWorkload.generate,
    KvWorkload.name: KvWorkload.generate,
    WatchWorkload.name: WatchWorkload.generate,
    LeaseWorkload.name: LeaseWorkload.generate,
    FENCED: LockWorkload.generate,
    UNFENCED: partial(LockWorkload.generate, name=UNFENCED),
    ElectionWorkload.name: ElectionWorkload.generate,
    MixedWorkload.name: MixedWorkload,
    RwRegisterWorkload.name: RwRegisterWorkload.generate,
}

NAMES = tuple(name for name in _WORKLOADS if name != RwRegisterWorkload.name)
"""The workloads of campaigns and matrices. rw-register sends the requests of append, and reveals less."""


def make(name: str, *, clients: int, random: Random) -> ChaosWorkload:
    """Create a workload for this number of clients. Raises ConfigError for an unknown name.

    ``random`` chooses its parameters, such as the number of keys and the size of values. The check depends
    only on the name.
    """
    if name not in _WORKLOADS:
        raise ConfigError(f"there is no workload {name!r}; there are {', '.join(_WORKLOADS)}")
    return _WORKLOADS[name](clients, random)
