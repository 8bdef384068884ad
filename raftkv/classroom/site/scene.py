"""The cluster of a chapter's screen: a playground with a client, and with moves that take several frames.

A move is a command of the playground, or one of these:

========================  ===============================================================================
write [n1] [y=7]          the client finds the leader and writes, or tries n1; by default the next value of x
read n1                   the client reads x at n1
client Ann                the following requests are those of a client with this name
pay, retry                the client adds 5 to x; it repeats its last request
deliver all               deliver messages, and their replies, until none is left
wait                      let time pass until the cluster has settled
isolate n1, reconnect n1  cut or restore all links of n1
link n1 n2                cut the link between two servers, or restore it
remove n2                 ask the leader to remove n2 from the cluster
transfer n1 n2            ask n1 to hand its leadership to n2
mark n1 n3 2-5            outline these entries in the logs of n1 and n3, for one frame
========================  ===============================================================================
"""

import re
from collections.abc import Callable, Collection, Sequence
from typing import Any, NamedTuple

from raftkv.classroom.site.client import PAYMENT, client_frame, complaints
from raftkv.classroom.site.cores import CORES, state_text, without_saved_commit
from raftkv.classroom.site.moment import MISLED, READ, Moment, Request, Server, narrate, says
from raftkv.classroom.site.playground import COMMAND, FIRST_COMMAND, Frame, Playground, messages_in_flight
from raftkv.errors import ConfigError
from raftkv.lab.rafttest.cluster import ELECTION_TICKS, CoreMember, Link
from raftkv.lab.rafttest.describe import name
from raftkv.lab.rafttest.script import member
from raftkv.raft import NO_NODE

MOVE = re.compile(
    r"""write(\ n[1-9])?(\ \w{1,8}=\w{0,6})? | pay | retry | deliver\ all | wait | client\ \w{1,8}
    | (read|isolate|reconnect|remove)\ n[1-9] | (link|transfer)\ n[1-9]\ n[1-9]
    | mark(\ n[1-9]){1,9}\ [1-9][0-9]?(-[1-9][0-9]?)?""",
    re.VERBOSE,
)

MAX_WAIT_TICKS = 4 * ELECTION_TICKS
"""``wait`` ends after this time, even if the cluster has not settled."""

MAX_ROUNDS = 30
"""``deliver all`` ends after this many rounds, even if messages are left."""

SETTLED_TICKS = 2
"""Ticks without a change after which a cluster that agrees on its leader has settled."""


class BadMove(ConfigError):
    """A move of a script that is unknown, or not possible at its position."""

    def __init__(self, move: str, message: str) -> None:
        super().__init__(message)
        self.move = move


class Shot(NamedTuple):
    """A frame for the page, and the moment that it shows."""

    frame: Frame
    moment: Moment


class Scene:
    """A cluster of the core with this name. ``start`` are the moves that prepare it, from ``cluster N`` on.

    ``unknown`` are the words that captions must avoid. Raises ConfigError for a move that cannot be made.
    """

    def __init__(self, core: str, start: Sequence[str], unknown: Collection[str] = ()) -> None:
        if not start or not FIRST_COMMAND.fullmatch(start[0]):
            first = start[0] if start else ""
            raise BadMove(first, "the start must begin with a command such as `cluster 3 chance 1`")
        self._core = CORES[core]._replace(make=without_saved_commit(CORES[core].make))
        self._unknown = unknown
        self.playground = Playground(self._core, start[0])
        self.group = self.playground.group
        self.requests: list[Request] = []
        self.shots: list[Shot] = []
        self._client = ""
        self._contact = NO_NODE
        """The server that the client tries first."""
        self._call: dict[str, str] | None = None
        """The arrow between the client and a ``server``, with its ``kind`` and ``text``."""
        self.has_waited = False
        """Whether the last frame is the end of a ``wait``."""
        self.is_over: Callable[[], bool] = lambda: False
        """Called after each frame. Once it returns true, the scene ends."""
        self._has_ended = False
        self._add_shot([])
        for move in start[1:]:
            self.require(move)
        self.shots = self.shots[-1:]  # the reader sees only the result of the start
        self._update_call(keeps_answer=False)
        self.shots[0].frame.update(news=[], call=self._call)

    @property
    def moment(self) -> Moment:
        """The present state."""
        return self.shots[-1].moment

    def require(self, move: str) -> None:
        """Make a move of a chapter's script, which must be possible."""
        known = len(self.shots)
        self.play(move)
        if self.playground.stopped or any(shot.frame["isImpossible"] for shot in self.shots[known:]):
            raise BadMove(move, f"the move `{move}` is not possible at that point")

    def play(self, move: str) -> None:  # noqa: C901, PLR0912 (a flat table)
        """Make a move. It adds at least one frame, unless the scene is over."""
        if not MOVE.fullmatch(move) and not COMMAND.fullmatch(move):
            raise BadMove(move, f"`{move:.60}` is not a move")
        match move.split():
            case ["write", *words]:
                command = words.pop() if "=" in move else self.next_write()
                self._ask(command, member(words[0]) if words else NO_NODE)
            case ["read", server_name]:
                self._ask(READ, member(server_name))
            case ["client", client]:
                self._client = client
                self._add_client_shot()
            case ["pay"]:
                self._ask(f"x+{PAYMENT}#{self.moment.payments + 1}")
            case ["retry"] if self.requests:
                self._ask(self.requests[-1].command)
            case ["deliver", "all"]:
                self._deliver_all()
            case ["wait"]:
                self._wait()
            case ["remove", server_name] if self.moment.leaders:
                leader = name(self.moment.leaders[-1])
                self._run(
                    f"change {leader} remove {server_name}", f"You ask {leader} to remove {server_name}."
                )
            case ["retry" | "remove", *_]:
                self._add_shot([], is_impossible=True)
            case ["isolate" | "reconnect" | "link" as verb, *names]:
                self._rewire(verb, [member(one) for one in names])
            case ["mark", *names, indexes]:
                low, _, high = indexes.partition("-")
                all_exist = set(map(member, names)) <= self.group.members.keys()
                self._add_shot([], is_impossible=not all_exist)
                outline = {"servers": names, "indexes": [int(low), int(high or low)]}
                self.shots[-1].frame.update(move=move, outline=outline)
            case ["drop", *_]:
                self._run(move, "The message is lost.")
            case _:
                self._run(move)

    def film(self) -> dict[str, Any]:
        """Return the frames so far, with the document that they refer to. Call it only once."""
        return self.playground.update() | {"frames": [shot.frame for shot in self.shots]}

    # ---------------------------------------------------------------- the client

    def next_write(self) -> str:
        """Return the command that ``write`` sends. A retry uses up no number."""
        writes = {request.command for request in self.requests if request.command.startswith("x=")}
        return f"x={len(writes) + 1}"

    def _ask(self, command: str, server: int = NO_NODE) -> None:
        """Begin a request at a server, or else at the leader. Without a leader, it waits for one."""
        # A read is stale if it misses a write that was answered before it began.
        answered_writes = [one.position for one in self.requests if one.answer and one.command != READ]
        self.requests.append(Request(command, max(answered_writes, default=0), client=self._client))
        number = len(self.requests) - 1
        if server != NO_NODE:
            self._send(number, server)
        elif self.moment.leaders:
            self._send_to_leader(number)
        else:
            self._call = None
            if self._contact != NO_NODE:
                self._try(command, self._contact)
            self._add_client_shot(f"The client wants to write {command}, and finds no server to take it.")

    def _send_to_leader(self, number: int) -> None:
        """Send a request to the newest leader, after showing how the client finds it.

        The client tries its last contact and then the other servers, until one names that leader. It skips
        deposed leaders, which would take the request; only ``write n1`` sends one there.
        """
        *old_leaders, leader = self.moment.leaders
        if self._contact not in (NO_NODE, *old_leaders):
            others = [node for node in self.moment.servers if node != self._contact]
            for node in [self._contact, *others]:
                if leader in (node, self._contact):  # _try sets the contact to the leader that a server names
                    break
                if node not in old_leaders:
                    self._try(self.requests[number].command, node)
        self._send(number, leader)

    def _try(self, command: str, node: int) -> str:
        """Send a command to a server that does not lead. Return its reply, or "" if it is down."""
        self._show_call("request", node, command)
        if node not in self.group.running():
            self._show_call("silence", node, "no answer", f"{name(node)} does not answer the client.")
            return ""
        leader = self.group.members[node].status.leader
        if leader == NO_NODE:
            self._show_call("refusal", node, "not me", f"{name(node)} turns the client away.")
            return "refused"
        self._contact = leader
        reply = f"try {name(leader)}"
        self._show_call("refusal", node, reply, f"{name(node)} tells the client to {reply}.")
        return reply

    def _send(self, number: int, node: int) -> None:
        """Send the request with this number to a server. It is abandoned unless that server leads."""
        request = self.requests[number]
        if node not in self.moment.leaders:
            refusal = self._try(request.command, node)
            self.requests[number] = request._replace(server=node, is_abandoned=True, refusal=refusal)
            self._add_client_shot()
            return
        # The position will identify the answer: it is a read's number, or the index of a write's entry.
        if request.command == READ:
            sent_reads = [one for one in self.requests if one.command == READ and one.position > 0]
            position = len(sent_reads) + 1  # the cluster numbers its reads in the same way
            command = f"read {name(node)}"
        else:
            position = self.group.members[node].status.log.last_index + 1
            command = f"propose {name(node)} {request.command}"
        self._contact = node
        term = self.moment.servers[node].term
        self.requests[number] = request._replace(server=node, term=term, position=position, is_pending=True)
        self._show_call(
            "request", node, request.command, f"The client sends {request.command} to {name(node)}."
        )
        self._run(command)

    def _show_call(self, kind: str, node: int, text: str, *captions: str) -> None:
        self._call = {"kind": kind, "server": name(node), "text": text}
        self._add_client_shot(*captions)

    def _add_client_shot(self, *captions: str) -> None:
        if not self._has_ended:
            self._add_shot(captions)
            self.shots[-1].frame["move"] = "client"

    def _update_requests(self) -> None:
        """Collect the servers' answers. A new one is drawn as the arrow between client and server."""
        before = self.requests
        self.requests = [self._updated(request) for request in before]
        for old, new in zip(before, self.requests, strict=True):
            if new.answer != old.answer:
                self._call = {"kind": "answer", "server": name(new.server), "text": new.answer}
        self._update_call(keeps_answer=True)

    def _update_call(self, *, keeps_answer: bool) -> None:
        """Remove the arrow between the client and a server (``_call``) if it is out of date.

        An arrow of the kind "silence" needs its server to be down, and any other needs it to be up. Besides,
        an "answer" stays only with ``keeps_answer``, and any other only while a request is waiting.
        """
        if self._call is None:
            return
        kind = self._call["kind"]
        is_down = member(self._call["server"]) not in self.group.running()
        fits_server = is_down if kind == "silence" else not is_down
        is_current = keeps_answer if kind == "answer" else any(one.is_waiting for one in self.requests)
        if not is_current or not fits_server:
            self._call = None

    def _updated(self, request: Request) -> Request:
        """Return a request with the answer that its server now gives, if any.

        A write is answered once its entry is applied, and a read once its read index is. ``request.position``
        is the index of that entry, or the number (context) of that read.
        """
        if not request.is_pending:
            return request
        server = self.group.members[request.server]
        if server.core is None:  # it has crashed
            return request._replace(is_abandoned=True, is_pending=False)
        term, applied = server.status.term, server.applied
        if term != request.term:
            request = request._replace(is_abandoned=True)
        if request.command != READ:
            is_applied = len(applied) >= request.position
            if is_applied and applied[request.position - 1].term == request.term:  # not replaced
                return request._replace(answer="OK", answer_term=term, is_pending=False)
            return request
        ready_reads = [context for context, read_index in server.reads if read_index <= len(applied)]
        if request.is_waiting and request.position in ready_reads:
            value = self._core.state_after(applied).get("x", "nothing")
            return request._replace(answer=f"x={value}", answered_at=len(applied), is_pending=False)
        return request

    # ---------------------------------------------------------------- the network and time

    def _rewire(self, verb: str, nodes: Sequence[int]) -> None:
        """Cut or restore all links of one server, or the link between two. ``link`` toggles."""
        ends = set(nodes)
        if not ends <= self.group.members.keys():
            self._add_shot([], is_impossible=True)
            return
        names = " and ".join(map(name, nodes))
        links: set[Link] = {
            (source, target)
            for source in self.group.members
            for target in self.group.members
            if source != target and ends <= {source, target}
        }
        if verb == "link":
            should_cut = links.isdisjoint(self.group.cut)
            caption = f"The link between {names} {'is cut' if should_cut else 'works again'}."
        else:
            should_cut = verb == "isolate"
            caption = f"{names} is {'cut off from the others' if should_cut else 'connected again'}."
        cut_afterwards = (self.group.cut | links) if should_cut else (self.group.cut - links)
        commands = [f"cut {name(source)}->{name(target)}" for source, target in sorted(cut_afterwards)]
        self._run("; ".join(["heal", *commands]), caption)  # no command restores a single link

    def _deliver_all(self) -> None:
        """Deliver round by round. Replies go first, so that who wins a race does not depend on names."""
        for _ in range(MAX_ROUNDS):
            queues = [queue for queue in self.group.links.values() if queue]
            queues.sort(key=lambda queue: not type(queue[0]).__name__.endswith("Reply"))
            commands = [
                f"deliver {name(one.source)}->{name(one.target)}" for queue in queues for one in queue
            ]
            self._run("; ".join(commands) or "deliver")
            if not self.group.busy_links():
                return

    def _wait(self) -> None:
        """Tick and deliver until the cluster has settled.

        A tick is idle if it changes no server and no request. Except for the first tick, an idle one keeps
        only its last frame, so the reader sees the timers advance but no heartbeats.
        """
        if self.group.busy_links():
            self._deliver_all()
        idle_ticks = 0
        for tick in range(MAX_WAIT_TICKS):
            before = self.moment
            first_shot = len(self.shots)
            self._run("tick all 1")
            if self.group.busy_links():
                self._deliver_all()
            idle_ticks = idle_ticks + 1 if self.moment == before else 0
            if idle_ticks and tick > 0 and len(self.shots) > first_shot:
                del self.shots[first_shot:-1]
                self.shots[-1].frame["move"] = "tick all 1"
            if self._has_ended or (idle_ticks >= SETTLED_TICKS and self._is_settled()):
                break
        self.has_waited = True
        self._has_ended = self._has_ended or self.is_over()

    def _is_settled(self) -> bool:
        """Return whether every running server follows the newest leader, and can hear it."""
        running = self.group.running()
        leaders = self.moment.leaders
        if not leaders:
            return not running
        is_followed = all(self.group.members[node].status.leader == leaders[-1] for node in running)
        return is_followed and not any((leaders[-1], node) in self.group.cut for node in running)

    # ---------------------------------------------------------------- frames

    def _run(self, command: str, *captions: str) -> None:
        """Run a move of the playground, and add its frame. Then send the requests that lacked a leader."""
        if self._has_ended or self.playground.stopped:
            return
        self.playground.play(command)
        self._update_requests()
        self._add_shot(captions, self.playground.output, is_impossible=self.playground.has_skipped)
        for number, request in enumerate(self.requests):
            # Look the request up again: sending an earlier one calls this method, and may have sent it.
            if self.requests[number].server == NO_NODE and request.is_waiting and self.moment.leaders:
                self._send_to_leader(number)

    def _add_shot(
        self, captions: Sequence[str], output: Sequence[str] = (), *, is_impossible: bool = False
    ) -> None:
        """Add a frame of the present state: the playground's frame, with the client and plain sentences."""
        servers = {node: self._server(one) for node, one in self.group.members.items()}
        moment = Moment(servers, tuple(self.requests))
        if is_impossible:
            news = ["This move is not possible now, so it is skipped."]
        elif self.shots:
            news = [*captions, *narrate(self.moment, moment, output, self._unknown)]
            # Requests whose answer has just turned out to be wrong.
            newly_misled = complaints(moment).keys() - complaints(self.moment).keys()
            if newly_misled:
                news.append(MISLED)
        else:
            news = []
        flights = zip(self.playground.frame["flights"], messages_in_flight(self.group), strict=True)
        frame = self.playground.frame | {
            "flights": [flight | {"says": says(message, self._unknown)} for flight, (_, message) in flights],
            "data": {name(node): state_text(server.data) for node, server in servers.items() if server.role},
            "savedVotes": {
                name(node): name(one.disk.hard_state.vote) if one.disk.hard_state.vote else ""
                for node, one in self.group.members.items()
                if one.core is None
            },
            "hasClient": True,
            "call": self._call,
            **client_frame(moment),
            "news": news,
            "isImpossible": is_impossible,
        }
        self.shots.append(Shot(frame, moment))
        self.has_waited = False
        self._has_ended = self._has_ended or self.is_over()

    def _server(self, one: CoreMember) -> Server:
        if one.core is None:  # it is down
            term, log = one.disk.hard_state.term, tuple(one.disk.entries)
            return Server(role=None, term=term, vote=NO_NODE, log=log, commit=0, data={})
        status = one.status
        log = tuple(status.log.slice(status.log.first_index, status.log.last_index))
        data = self._core.state_after(one.applied)
        return Server(status.role, status.term, status.vote, log, status.commit_index, data)
