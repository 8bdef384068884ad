"""Controller for one member's faults: applies them, expires them, and reports their effects."""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import asdict
from random import Random
from typing import Any, NamedTuple

from raftkv.errors import InvalidRequest
from raftkv.lab.faults.clock import FaultyClock
from raftkv.lab.faults.disk import FaultyDisk
from raftkv.lab.faults.spec import DISKS, ClockFault, DiskFault, FaultSpec, LinkFault, link_json
from raftkv.lab.faults.transport import Ends, FaultyTransport
from raftkv.server.node.transport import Transport
from raftkv.server.storage.disk import Disk
from raftkv.trace import FAULT_CLEARED, Emit, FaultSet, discard

Fault = DiskFault | LinkFault | ClockFault
Component = str | Ends
"""The component that has a fault: a disk's name, "clock", or the ends of a link."""

CLOCK = "clock"


class _Expiry(NamedTuple):
    """When a fault expires, on the event loop's clock, and the timer that clears it."""

    deadline: float
    handle: asyncio.TimerHandle


class FaultController:
    """Owner of the faulty wrappers around a member's disks, transport and clock.

    ``wall`` returns seconds since the epoch. Call ``attach`` before ``apply``.
    """

    def __init__(self, wall: Callable[[], float], random: Random) -> None:
        self.clock = FaultyClock(wall, asyncio.get_running_loop().time)
        self._disks: dict[str, FaultyDisk] = {}
        self._transport: FaultyTransport | None = None
        self._random = random
        self._emit: Emit = discard
        self._expiries: dict[Component, _Expiry] = {}
        self._member_id = 0  # set by ``wrap_transport``
        self._names: Callable[[], Mapping[int, str]] = dict  # returns no names until ``attach``

    def wrap_disk(self, name: str, disk: Disk) -> FaultyDisk:
        """Wrap a disk. ``name`` is one of ``DISKS``."""
        assert name in DISKS, name
        self._disks[name] = FaultyDisk(disk)
        return self._disks[name]

    def wrap_transport(self, transport: Transport, member_id: int) -> FaultyTransport:
        """Wrap the peer transport."""
        self._member_id = member_id
        self._transport = FaultyTransport(transport, member_id, self._random)
        return self._transport

    def attach(self, names: Callable[[], Mapping[int, str]], emit: Emit) -> None:
        """Set the source of member names by id ("" if unnamed), and the sink for fault events."""
        self._names = names
        self._emit = emit

    # ---------------------------------------------------------------- applying faults

    def apply(self, spec: FaultSpec) -> None:
        """Apply a fault specification. Raises InvalidRequest, with no effect, for a link of other members."""
        links = [(self._ends(link), link) for link in spec.links]
        if spec.heal:
            self.heal()
        for name, fault in spec.disks.items():
            self._set(name, fault)
        for ends, link in links:
            self._set(ends, link)
        if spec.clock is not None:
            self._set(CLOCK, spec.clock)

    def heal(self) -> None:
        """Clear all faults."""
        for component in self._components():
            if _is_active(self._fault(component)):
                self._set(component, _cleared(self._fault(component)))

    def _set(self, component: Component, fault: Fault) -> None:
        """Replace a component's fault and schedule its expiry."""
        if (expiry := self._expiries.pop(component, None)) is not None:
            expiry.handle.cancel()
        was_active = component in self._components() and _is_active(self._fault(component))
        match fault:
            case DiskFault():
                assert isinstance(component, str)
                self._disks[component].set(fault)
            case LinkFault():
                assert self._transport is not None
                assert isinstance(component, tuple)
                self._transport.set(component, fault)
            case ClockFault():
                self.clock.set(fault)
        if _is_active(fault) and fault.seconds is not None:
            loop = asyncio.get_running_loop()
            deadline = loop.time() + fault.seconds
            self._expiries[component] = _Expiry(deadline, loop.call_at(deadline, self._expire, component))
        if was_active or _is_active(fault):
            self._emit(self._event(component, fault))

    def active(self) -> list[FaultSet]:
        """Return an event for each fault that is in effect."""
        faults = {component: self._fault(component) for component in self._components()}
        return [self._event(component, fault) for component, fault in faults.items() if _is_active(fault)]

    def _event(self, component: Component, fault: Fault) -> FaultSet:
        ends = tuple(map(self._name, component)) if isinstance(component, tuple) else ()
        return FaultSet(self._label(component), _describe(fault), ends)

    def _expire(self, component: Component) -> None:
        self._set(component, _cleared(self._fault(component)))

    def _components(self) -> list[Component]:
        links = self._transport.links if self._transport is not None else {}
        return [*self._disks, *links, CLOCK]

    def _fault(self, component: Component) -> Fault:
        if isinstance(component, str):
            return self.clock.fault if component == CLOCK else self._disks[component].fault
        assert self._transport is not None
        return self._transport.links[component].fault

    # ---------------------------------------------------------------- members

    def _ends(self, link: LinkFault) -> Ends:
        """Return the ids of a link's ends. Raises InvalidRequest unless exactly one is this member."""
        ends = self._id("from", link.source), self._id("to", link.target)
        if ends.count(self._member_id) != 1:
            raise InvalidRequest(
                f"links: from {link.source} to {link.target}: exactly one end must be "
                f"{self._name(self._member_id)}, the member that received the request"
            )
        return ends

    def _id(self, field: str, text: str) -> int:
        """Return the member that ``text`` gives by name or, failing that, by hexadecimal id."""
        names = {**self._names(), self._member_id: self._name(self._member_id)}
        for member, name in names.items():
            if text == name:
                return member
        for member in names:
            if text == f"{member:x}":
                return member
        known = ", ".join(name or f"{member:x}" for member, name in names.items())
        raise InvalidRequest(f"links: {field}: there is no member {text[:40]!r}; the members are {known}")

    def _name(self, member: int) -> str:
        return self._names().get(member) or f"{member:x}"

    def _label(self, component: Component) -> str:
        if isinstance(component, tuple):
            source, target = component
            return f"the link from {self._name(source)} to {self._name(target)}"
        return f"the {component}" if component == CLOCK else f"the disk of the {component}"

    # ---------------------------------------------------------------- reporting

    def state(self) -> dict[str, Any]:
        """Return the active faults and all effects so far, in the JSON form of ``cluster.fault_client``."""
        links = self._transport.links if self._transport is not None else {}
        offset = {"offset_ms": self.clock.offset_ms}
        return {
            "member": self._name(self._member_id),
            "disk": {
                name: self._as_json(name, disk.fault, asdict(disk.effects))
                for name, disk in self._disks.items()
            },
            "links": [
                self._as_json(ends, link.fault, {**asdict(link.effects), "held": link.held})
                for ends, link in links.items()
            ],
            "clock": self._as_json(CLOCK, self.clock.fault, asdict(self.clock.effects)) | offset,
        }

    def _as_json(self, component: Component, fault: Fault, effects: dict[str, Any]) -> dict[str, Any]:
        """Return a fault as a JSON object, with its effects and the time that it has left."""
        fields = fault._asdict()
        if isinstance(fault, LinkFault):
            assert isinstance(component, tuple)
            source, target = component
            fields = link_json(fault._replace(source=self._name(source), target=self._name(target)))
        fields.pop("seconds", None)
        expiry = self._expiries.get(component)
        left = None if expiry is None else max(0.0, expiry.deadline - asyncio.get_running_loop().time())
        return {**fields, "seconds_left": left, "effects": effects}


def _is_active(fault: Fault) -> bool:
    """Return whether a fault has any effect. One with only zeros clears a fault."""
    return fault != _cleared(fault)._replace(seconds=fault.seconds)


def _cleared(fault: Fault) -> Fault:
    """Return the fault of the same kind, and on the same link, that has no effect."""
    match fault:
        case DiskFault():
            return DiskFault()
        case LinkFault():
            return LinkFault(fault.source, fault.target)
        case ClockFault():
            return ClockFault()


def _describe(fault: Fault) -> str:
    """Describe a fault for the log, such as "delay ms 50, drop 0.1, for 10 s"."""
    parts = []
    for field, value in fault._asdict().items():
        if value and field not in ("source", "target", "seconds"):
            label = field.replace("_", " ")
            parts.append(label if value is True else f"{label} {value:g}")
    if not parts:
        return FAULT_CLEARED
    return ", ".join(parts) + (f", for {fault.seconds:g} s" if fault.seconds is not None else "")
