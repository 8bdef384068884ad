"""The answers that a chapter's client has been given, and the checks of whether they were true."""

from collections.abc import Iterator
from typing import NamedTuple

from raftkv.classroom.site.moment import READ, Moment, Request, Server
from raftkv.lab.rafttest.describe import name
from raftkv.raft import Role

PAYMENT = 5
"""The amount of each ``pay``."""


class Place(NamedTuple):
    """The place that the picture marks: a server, and an index of its log. Either can be 0."""

    node: int = 0
    log_index: int = 0

    def for_page(self) -> dict[str, object]:
        """Return the place as the page's picture takes it."""
        return {"server": name(self.node) if self.node else "", "index": self.log_index}


class Harm(NamedTuple):
    """The number of a request whose answer has misled the client, and the place that shows it."""

    request: int
    place: Place


class Complaint(NamedTuple):
    """The fault of an answer: in one word for the list of requests, and as the client says it."""

    word: str
    sentence: str


def missing_writes(moment: Moment) -> Iterator[tuple[Request, Server, Harm]]:
    """Yield each write that got an OK, with each running server that lacks it."""
    for number, write in enumerate(moment.requests):
        if write.answer and write.command != READ:
            for node, server in moment.servers.items():
                if server.role is not None and not server.has(write.position, write.term):
                    yield write, server, Harm(number, Place(node, write.position))


def lost_writes(moment: Moment) -> Iterator[Harm]:
    """Yield the writes that a leader lacks, although they got an OK in an earlier term."""
    for write, server, harm in missing_writes(moment):
        if server.role is Role.LEADER and server.term > write.answer_term:
            yield harm


def replaced_writes(moment: Moment) -> Iterator[Harm]:
    """Yield the writes that got an OK, although a server has committed another entry at their index."""
    for write, server, harm in missing_writes(moment):
        if server.commit >= write.position:
            answerer = moment.servers[write.server]
            if answerer.role is not None and answerer.has(write.position, write.term):
                yield harm._replace(place=Place(write.server, write.position))  # mark the write itself
            else:
                yield harm


def stale_reads(moment: Moment) -> Iterator[Harm]:
    """Yield the reads that have missed a write which was answered before the read began."""
    for number, read in enumerate(moment.requests):
        if read.command == READ and read.answer and read.answered_at < read.fresh_from:
            yield Harm(number, Place(read.server))


def repeated_payments(moment: Moment) -> Iterator[Harm]:
    """Yield the last retry, for each server that has paid out more than the client asked for."""
    commands = [request.command for request in moment.requests]
    retries = [number for number, command in enumerate(commands) if command in commands[:number]]
    if not retries or not moment.payments:
        return
    for node, server in moment.servers.items():
        paid = server.data.get("x", "")
        if paid.isdecimal() and int(paid) > PAYMENT * moment.payments:
            yield Harm(retries[-1], Place(node))


def complaints(moment: Moment) -> dict[int, Complaint]:
    """Return the client's complaint about each request whose answer was false, by the request's number."""
    found = {}
    for number, _ in (*lost_writes(moment), *replaced_writes(moment)):
        command = moment.requests[number].command
        found[number] = Complaint("lost", f"I got an OK for {command}, and it is lost!")
    for number, _ in stale_reads(moment):
        found[number] = Complaint("stale", f"I read {moment.requests[number].answer}, which was out of date!")
    for number, _ in repeated_payments(moment):
        found[number] = Complaint("twice", "I asked for one payment, and paid twice!")
    return found


def unharmed_remark(request: Request) -> str:
    """Return what the client says about a request that has misled it only on the flawed core."""
    if request.command == READ:
        return "My read was up to date." if request.answer else "No answer, so no false one."
    if request.is_payment:
        return "I have not paid twice."
    if request.answer:
        return f"I got an OK for {request.command}, and it holds."
    return f"No OK for {request.command}, so no broken promise."


def client_frame(moment: Moment) -> dict[str, object]:
    """Return the client's part of a frame: its ``requests``, and its ``verdict`` if it was misled."""
    by_request = complaints(moment)
    rows = []
    for number, request in enumerate(moment.requests):
        if number in by_request:
            state, text = "misled", f"{request.answer or 'paid'}, but {by_request[number].word}"
        elif request.answer:
            state, text = "answered", request.answer
        elif request.is_abandoned:
            state, text = "abandoned", request.refusal or "no answer"
        else:
            state, text = "waiting", "waiting"
        rows.append({"client": request.client, "command": request.command, "state": state, "text": text})
    verdict = {"text": by_request[min(by_request)].sentence, "isHarm": True} if by_request else None
    return {"requests": rows, "verdict": verdict}
