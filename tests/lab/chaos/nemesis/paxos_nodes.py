"""A store without a leader, in this process and in virtual time. Each key is a register of CASPaxos."""

import json
from itertools import count
from types import SimpleNamespace

from raftkv.lab.chaos.systems.maelstrom.protocol import parse
from tests.lab.chaos.nemesis.virtual_nodes import VirtualProcess, run_on

BUGS = {
    "shares-ballots": "two changes at one node get the same ballot",
    "votes-by-key": "a promise counts for the key's latest round, whichever round it answers",
    "promise-not-saved": "a restart forgets the promises",
    "saves-late": "the state is saved 20 ms after the answer",
    "reuses-ids": "a restarted node numbers its requests from 0 again",
}

NONE = [0, ""]
GIVE_UP_SECONDS = 0.8


class PaxosNode(VirtualProcess):
    """One node of the store. ``disk`` outlives it."""

    def __init__(self, bug, disk, name, on_message):
        super().__init__(name, on_message)
        self._bug, self._disk, self._rounds = bug, disk, {}
        self._promised = {} if bug == "promise-not-saved" else dict(disk.setdefault("promised", {}))
        self._accepted = dict(disk.setdefault("accepted", {}))
        disk["starts"] = disk.get("starts", 0) + 1
        self._ids = count(0 if bug == "reuses-ids" else disk["starts"] * 10**6)
        self._ballot = 0

    def _step(self):
        while self._inbox and not self._is_stopped:
            message = self._inbox.pop(0)
            body = message["body"]
            getattr(self, f"_on_{body['type']}", self._on_request)(message["src"], body)

    def _send(self, dest, **body):
        if not self._is_stopped:
            self.lines += 1
            self._on_message(parse(json.dumps({"src": self._name, "dest": dest, "body": body}).encode()))

    def _on_init(self, client, body):
        self._nodes = body["node_ids"]
        self._send(client, type="init_ok", in_reply_to=body["msg_id"])

    # ---------------------------------------------------------------- acceptor

    def _save(self, part, key, value):
        def write():
            if not (self._is_stopped and self._bug == "saves-late"):
                self._disk.setdefault(part, {})[key] = value

        if self._bug == "saves-late":
            self._loop.call_later(0.02, write)
        else:
            write()

    def _is_current(self, body):
        key = body["key"]
        self._ballot = max(self._ballot, body["ballot"][0])
        promised = self._promised.get(key, NONE)
        return body["ballot"] >= max(promised, self._accepted.get(key, [NONE])[0])

    def _on_prepare(self, peer, body):
        key = body["key"]
        if is_current := self._is_current(body):
            self._promised[key] = body["ballot"]
            self._save("promised", key, body["ballot"])
        self._send(
            peer, type="vote", id=body["id"], ok=is_current, last=self._accepted.get(key, [NONE, None])
        )

    def _on_accept(self, peer, body):
        key = body["key"]
        if is_current := self._is_current(body):
            self._accepted[key] = [body["ballot"], body["value"]]
            self._save("accepted", key, self._accepted[key])
        self._send(
            peer, type="vote", id=body["id"], ok=is_current, last=self._accepted.get(key, [NONE, None])
        )

    # ---------------------------------------------------------------- proposer

    def _ask(self, on_majority, on_failure, **body):
        number = next(self._ids)
        if self._bug == "votes-by-key" and body["type"] == "prepare":
            number = f"key {body['key']}"
        self._rounds[number] = SimpleNamespace(votes={}, on_majority=on_majority, on_failure=on_failure)
        self._loop.call_later(GIVE_UP_SECONDS, lambda: self._rounds.pop(number, None) and on_failure())
        for node in self._nodes:
            self._send(node, id=number, **body)

    def _on_vote(self, peer, body):
        self._ballot = max(self._ballot, body["last"][0][0])
        if (asked := self._rounds.get(body["id"])) is None:
            return
        asked.votes[peer] = body
        granted = [vote["last"] for vote in asked.votes.values() if vote["ok"]]
        if len(granted) > len(self._nodes) / 2:
            self._rounds.pop(body["id"]).on_majority(max(granted, key=lambda last: last[0])[1])
        elif len(asked.votes) - len(granted) > len(self._nodes) / 2:
            self._rounds.pop(body["id"]).on_failure()

    def _on_request(self, client, body):
        key, kind = body["key"], body["type"]

        def reply(**fields):
            self._send(client, in_reply_to=body["msg_id"], **fields)

        def accept(old):
            matches = kind != "cas" or old == body["from"]
            new = body.get("value", body.get("to", old)) if matches else old
            answer = {"type": f"{kind}_ok", "value": old} if matches else {"type": "error", "code": 22}
            failure = {"type": "error", "code": 11 if kind == "read" or not matches else 0}
            self._ask(
                lambda _: reply(**answer),
                lambda: reply(**failure),
                type="accept",
                key=key,
                ballot=ballot,
                value=new,
            )

        if self._bug == "shares-ballots" and kind != "read":
            ballot = [self._ballot + 1, self._name]
        else:
            self._ballot += 1
            ballot = [self._ballot, f"{self._name}.{self._disk['starts']}"]
        self._ask(accept, lambda: reply(type="error", code=11), type="prepare", key=key, ballot=ballot)


def paxos_run(monkeypatch, out, bug="", **flags):
    """Return the record of a run with one of ``BUGS``, or none. ``flags`` are ``RunOptions``."""
    assert not bug or bug in BUGS
    disks = {}

    def make_node(loop, seed):
        return lambda name, log, on_message, on_error: PaxosNode(
            bug, disks.setdefault(name, {}), name, on_message
        )

    return run_on(monkeypatch, out, make_node, **flags)
