"""Faults between and in the members of a local cluster that runs with ``--chaos``, for who has no event loop.

Each member is told its own part over HTTP (``raftkv.lab.cluster.verbs`` has the documents). What is ordered here
changes only what it speaks of: a link that is cut stays as slow as it was.
"""

import json
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any, Final, NamedTuple

from raftkv.client import Unreachable
from raftkv.errors import RaftKvError
from raftkv.lab.cluster.errors import LocalError, WrongArguments, command_hint
from raftkv.lab.cluster.layout import HOST, Layout, MemberPlace
from raftkv.lab.faults.spec import LOG, SNAPSHOTS, ClockFault, DiskFault, FaultSpec, LinkFault, encode

PATH: Final = "/raftkv/v1/chaos"
SECONDS: Final = 3.0

Ends = tuple[str, str]
"""Names of the sender and the receiver."""

LinkEdit = Callable[[LinkFault, str], LinkFault]
"""Takes a link's current fault and the name of the member at one end, and returns the new fault."""


class Delivery(NamedTuple):
    """Outcome of a request to all members. The ``unreachable`` ones are down or paused."""

    unreachable: tuple[str, ...] = ()


class ClusterFaults:
    """Injects faults into the members of a local cluster, without an event loop.

    Each call changes only the setting it names: a link that is cut keeps its delay. Members listed in
    ``unreachable`` are not contacted. Raises ``WrongArguments`` for a cluster without ``--chaos``.
    """

    def __init__(self, layout: Layout, unreachable: Collection[str] = ()) -> None:
        if not layout.chaos:
            raise WrongArguments(
                f"fault injection is disabled in this cluster; to restart it with fault injection: "
                f"{command_hint('down')} && {command_hint('up --chaos')}"
            )
        self._members = layout.members
        self._unreachable = unreachable
        self._token = layout.token_file.read_text(encoding="ascii").strip()

    # ---------------------------------------------------------------- links

    def partition(self, cuts: Collection[Ends]) -> Delivery:
        """Cut exactly these links. Both ends record the cut, so it survives the restart of either."""
        return self._edit_links(lambda link, _: link._replace(cut=(link.source, link.target) in cuts))

    def slow(self, links: Collection[Ends], milliseconds: float) -> Delivery:
        """Delay the messages on these links. 0 removes the delay."""

        def edit(link: LinkFault, at: str) -> LinkFault:
            if at != link.source or (link.source, link.target) not in links:
                return link  # only the sender delays, or the delay would apply twice
            return link._replace(delay_ms=milliseconds, jitter_ms=0.0)

        return self._edit_links(edit)

    def drop(self, links: Collection[Ends], share: float) -> Delivery:
        """Drop this fraction (0 to 1) of the messages on these links. 0 stops dropping."""

        def edit(link: LinkFault, at: str) -> LinkFault:
            chosen = at == link.source and (link.source, link.target) in links
            return link._replace(drop=share) if chosen else link

        return self._edit_links(edit)

    def restore_cuts(self, names: Collection[str]) -> bool:
        """Copy to restarted members the cuts that their peers hold for them. Return whether there are any."""
        states = self.look()
        cuts = {
            (link["from"], link["to"]): link["seconds_left"] or None
            for name, look in states.items()
            if look is not None and name not in names
            for link in look["links"]
            if link["cut"] and (link["from"] in names or link["to"] in names)
        }
        for member in self._members:
            own = tuple(
                LinkFault(*ends, cut=True, seconds=left) for ends, left in cuts.items() if member.name in ends
            )
            if own and member.name in names:
                with suppress(RaftKvError):  # it may have exited again, which the caller's wait will report
                    self._order(member, FaultSpec(links=own))
        return bool(cuts)

    def _edit_links(self, edit: LinkEdit) -> Delivery:
        """Apply ``edit`` to every link, at both ends."""

        def request(member: MemberPlace) -> None:
            known = {(link["from"], link["to"]): _link_fault(link) for link in self._ask(member)["links"]}
            wanted = []
            for other in self._members:
                for ends in ((member.name, other.name), (other.name, member.name)):
                    before = known.get(ends, LinkFault(*ends))
                    after = edit(before, member.name)
                    if other != member and after != before:
                        wanted.append(after)
            if wanted:
                self._order(member, FaultSpec(links=tuple(wanted)))

        return self._for_all(request)

    # ---------------------------------------------------------------- one member

    def clock(self, member: MemberPlace, milliseconds: float) -> None:
        """Offset a member's wall clock: positive is ahead, negative is behind, 0 is correct."""
        self._order(member, FaultSpec(clock=ClockFault(jump_ms=milliseconds)))

    def disk(self, member: MemberPlace, fault: DiskFault) -> None:
        """Inject a disk fault. Failed fsyncs apply only to the WAL, where the first one stops the member."""
        snapshots = fault._replace(fail_fsyncs=0)
        self._order(member, FaultSpec(disks={LOG: fault, SNAPSHOTS: snapshots}))

    # ---------------------------------------------------------------- all members

    def heal(self) -> Delivery:
        """Clear all faults on all members."""
        return self._for_all(lambda member: self._order(member, FaultSpec(heal=True)))

    def look(self) -> dict[str, dict[str, Any] | None]:
        """Return each member's fault state by name, or None for a member that does not respond."""

        def ask(member: MemberPlace) -> dict[str, Any] | None:
            try:
                return self._ask(member)
            except RaftKvError:
                return None

        with ThreadPoolExecutor(len(self._members)) as pool:
            answers = list(pool.map(ask, self._members))
        return {member.name: answer for member, answer in zip(self._members, answers, strict=True)}

    def _for_all(self, request: Callable[[MemberPlace], object]) -> Delivery:
        """Run ``request`` for all members concurrently.

        Raises a member's refusal, or ``Unreachable`` if no member responds.
        """

        def attempt(member: MemberPlace) -> Unreachable | None:
            try:
                request(member)
            except Unreachable as error:
                return error
            return None

        with ThreadPoolExecutor(len(self._members)) as pool:
            failures = list(pool.map(attempt, self._members))
        if None not in failures:
            raise Unreachable("; ".join(str(failure) for failure in failures))
        return Delivery(
            tuple(member.name for member, failed in zip(self._members, failures, strict=True) if failed)
        )

    def _ask(self, member: MemberPlace) -> dict[str, Any]:
        return self._call(member, "GET", b"")

    def _order(self, member: MemberPlace, orders: FaultSpec) -> dict[str, Any]:
        return self._call(member, "POST", encode(orders))

    def _call(self, member: MemberPlace, method: str, body: bytes) -> dict[str, Any]:
        if member.name in self._unreachable:
            raise Unreachable(f"{member.name} is down or paused")
        return _call(member, method, body, self._token)


def _call(member: MemberPlace, method: str, body: bytes, token: str) -> dict[str, Any]:
    """Ask a member. Raises Unreachable when it does not answer, LocalError when it refuses."""
    if member.tls is None:
        connection = HTTPConnection(HOST, member.client_port, timeout=SECONDS)
    else:
        context = member.tls.context()
        connection = HTTPSConnection(HOST, member.client_port, timeout=SECONDS, context=context)
    with closing(connection):
        try:
            connection.request(method, PATH, body or None, {"Authorization": f"Bearer {token}"})
            reply = connection.getresponse()
            answer = json.loads(reply.read())
        except (OSError, HTTPException) as error:
            raise Unreachable(f"{member.name} ({member.client_url}) does not answer: {error}") from error
        except ValueError as error:
            raise LocalError(f"{member.name} ({member.client_url}): what answers is no JSON") from error
    if reply.status != 200:
        reason = answer.get("error", "") if isinstance(answer, dict) else ""
        raise LocalError(f"{member.name} refuses the order: {reason or reply.status}")
    document: dict[str, Any] = answer
    return document


def _link_fault(fields: Mapping[str, Any]) -> LinkFault:
    """Convert a link in a member's response to a ``LinkFault``."""
    return LinkFault(
        fields["from"],
        fields["to"],
        fields["cut"],
        fields["delay_ms"],
        fields["jitter_ms"],
        fields["drop"],
        fields["duplicate"],
        fields["seconds_left"] or None,
    )


# ---------------------------------------------------------------- parsing and formatting


def parse_groups(text: str, names: Sequence[str]) -> list[list[str]]:
    """Parse the sides of a partition, such as ``1|2,3``. A single side is split from all other members.

    Raises ``WrongArguments`` for an unknown or repeated member, or an empty side.
    """
    sides = [[_parse_member(word, names) for word in side.split(",")] for side in text.split("|")]
    named = [name for side in sides for name in side]
    if len(set(named)) != len(named):
        raise WrongArguments(f"partition {text!r}: a member is named twice")
    if len(sides) == 1:
        sides.append([name for name in names if name not in named])
    if not all(sides):
        raise WrongArguments(f"partition {text!r}: no member is left for the other side")
    return sides


def cuts_between(sides: Sequence[Sequence[str]], *, oneway: bool) -> set[Ends]:
    """Return the links between sides. With ``oneway``, only those from an earlier side to a later one."""
    return {
        (source, target)
        for place, side in enumerate(sides)
        for other_place, other in enumerate(sides)
        if (place < other_place if oneway else place != other_place)
        for source in side
        for target in other
    }


def parse_links(text: str, names: Sequence[str], *, oneway: bool) -> set[Ends]:
    """Parse a link such as ``1-2``, in both directions unless ``oneway``. ``1`` means all links of n1."""
    first, dash, second = text.partition("-")
    source = _parse_member(first, names)
    targets = [_parse_member(second, names)] if dash else [name for name in names if name != source]
    if source in targets or not targets:
        raise WrongArguments(f"{text!r} is not a link: name two different members, as in 1-2")
    there = {(source, target) for target in targets}
    return there if oneway else there | {(target, source) for target in targets}


def _parse_member(word: str, names: Sequence[str]) -> str:
    word = word.strip()
    for name in names:
        if word in (name, name[1:]):
            return name
    raise WrongArguments(f"there is no member {word!r} in this cluster; its members are {', '.join(names)}")


def describe_faults(states: Mapping[str, Mapping[str, Any] | None]) -> list[str]:
    """Describe each active fault: ``n1-n2 cut``, ``n1>n3 200 ms late``, ``n2 disk full``."""
    links: dict[Ends, dict[str, None]] = {}
    found: list[str] = []
    for name, look in states.items():
        for link in look["links"] if look is not None else ():
            links.setdefault((link["from"], link["to"]), {}).update(dict.fromkeys(_describe_link(link)))
        if look is not None:
            found += [f"{name} {text}" for text in _describe_disk_and_clock(look)]
    texts = {ends: ", ".join(words) for ends, words in links.items() if words}
    shown = []
    for (source, target), text in sorted(texts.items()):
        if texts.get((target, source)) != text:
            shown.append(f"{source}>{target} {text}")
        elif source < target:
            shown.append(f"{source}-{target} {text}")
    return shown + found


def _describe_link(link: Mapping[str, Any]) -> list[str]:
    if link["cut"]:
        return ["cut"]
    words = [f"{link['delay_ms']:g} ms late"] if link["delay_ms"] else []
    words += [f"loses {link['drop']:.0%}"] if link["drop"] else []
    return words + ([f"doubles {link['duplicate']:.0%}"] if link["duplicate"] else [])


def _describe_disk_and_clock(look: Mapping[str, Any]) -> list[str]:
    disk, clock = look["disk"]["log"], look["clock"]
    words = ["disk full"] if disk["full"] else []
    words += [f"disk {disk['slow_fsync_ms']:g} ms slower"] if disk["slow_fsync_ms"] else []
    words += ["disk about to fail"] if disk["fail_fsyncs"] else []
    if clock["jump_ms"] or clock["drift_ppm"]:
        words.append(f"clock {clock['offset_ms'] / 1000:+.1f} s")
    return words
