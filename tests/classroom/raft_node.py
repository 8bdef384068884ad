"""A solution of the Raft project: a correct node with messages of its own."""

# ruff: noqa: T201
import json
import os
import random
import select
import sys
import time

HEARTBEAT, ELECTION = 0.05, 0.3


class Node:
    def __init__(self, name, names):
        self.name, self.peers = name, [one for one in names if one != name]
        self.majority = len(names) // 2 + 1
        self.term, self.vote, self.log = 0, None, [{"term": 0}]
        self.role, self.leader, self.commit, self.applied = "follower", None, 0, 0
        self.values, self.last_ids = {}, {}
        self.timeout = ELECTION
        self.load(os.path.join(os.environ["NODE_DATA_DIR"], "wal"))  # noqa: PTH118 - pathlib is slow to import
        self.reset_timer()

    def load(self, path):
        self.wal = open(path, "a+b", buffering=0)  # noqa: PTH123, SIM115
        self.wal.seek(0)
        data = self.wal.read()
        data = data[: data.rfind(b"\n") + 1]  # without a torn last record
        self.wal.truncate(len(data))
        for line in data.splitlines():
            self.term, self.vote, index, entries = json.loads(line)
            self.log[index:] = entries

    def save(self, index=None):
        """Record the term, the vote, and the log from ``index``. Only processes crash: no fsync."""
        index = index or len(self.log)
        self.wal.write(json.dumps([self.term, self.vote, index, self.log[index:]]).encode() + b"\n")

    def send(self, dest, **body):
        print(json.dumps({"src": self.name, "dest": dest, "body": body}), flush=True)

    def reset_timer(self):
        self.deadline = time.monotonic() + self.timeout * random.uniform(1, 2)

    def tick(self):
        if time.monotonic() < self.deadline:
            return
        if self.role == "leader":
            self.replicate()
        else:
            # Back off after a failed election, so that a slow machine still elects a leader.
            self.timeout = min(2.0, self.timeout * 1.3) if self.role == "candidate" else self.timeout
            self.role, self.leader, self.term, self.vote = "candidate", None, self.term + 1, self.name
            self.votes = set()
            self.save()
            self.reset_timer()
            for peer in self.peers:
                self.send(peer, type="vote", term=self.term, last=[self.log[-1]["term"], len(self.log)])
            self.on_voted(self.name, {"term": self.term, "granted": True})

    def receive(self, src, body):
        if body["type"] in ("read", "write", "cas"):
            self.on_request(src, body)
            return
        if body["term"] > self.term:
            if self.role == "leader":
                self.reset_timer()
            self.role, self.leader, self.term, self.vote = "follower", None, body["term"], None
            self.save()
        getattr(self, f"on_{body['type']}")(src, body)

    def on_request(self, client, request):
        if self.role == "leader":
            self.append(client=client, request=request)
        elif self.leader:
            self.send(self.leader, type="forward", term=self.term, client=client, request=request)
        else:
            self.send(client, in_reply_to=request["msg_id"], type="error", code=11, text="no leader")

    def on_forward(self, src, body):
        if self.role == "leader":  # no error otherwise: a duplicate of this message may be in the log
            self.append(client=body["client"], request=body["request"])

    def on_vote(self, src, body):
        is_current = body["last"] >= [self.log[-1]["term"], len(self.log)]
        granted = body["term"] == self.term and self.vote in (None, src) and is_current
        if granted:
            self.vote = src
            self.save()
            self.reset_timer()
        self.send(src, type="voted", term=self.term, granted=granted)

    def on_voted(self, src, body):
        if self.role == "candidate" and body["term"] == self.term and body["granted"]:
            self.votes.add(src)
            if len(self.votes) >= self.majority:
                print("leader in term", self.term, file=sys.stderr)
                self.role = "leader"
                self.next = dict.fromkeys(self.peers, len(self.log))
                self.match = dict.fromkeys(self.peers, 0)
                self.append()

    def append(self, **entry):
        self.log.append({"term": self.term, **entry})
        self.save(len(self.log) - 1)
        self.replicate()
        self.advance_commit()

    def replicate(self):
        self.deadline = time.monotonic() + HEARTBEAT
        for peer, index in self.next.items():
            fields = {"index": index, "previous": self.log[index - 1]["term"], "commit": self.commit}
            self.send(peer, type="append", term=self.term, entries=self.log[index : index + 50], **fields)

    def on_append(self, src, body):
        index, entries, is_leader = body["index"], body["entries"], body["term"] == self.term
        if is_leader:
            self.role, self.leader, self.timeout = "follower", src, max(ELECTION, self.timeout * 0.99)
            self.reset_timer()
        if not is_leader or index > len(self.log) or self.log[index - 1]["term"] != body["previous"]:
            self.send(src, type="appended", term=self.term, match=None, retry=self.commit + 1)
            return
        for place, entry in enumerate(entries, index):
            if place == len(self.log) or self.log[place]["term"] != entry["term"]:
                self.log[place:] = entries[place - index :]
                self.save(place)
                break
        match = index + len(entries) - 1
        self.apply(min(body["commit"], match))
        self.send(src, type="appended", term=self.term, match=match)

    def on_appended(self, src, body):
        if self.role == "leader" and body["term"] == self.term:
            self.match[src] = max(self.match[src], body["match"] or 0)
            self.next[src] = min(len(self.log), max(self.match[src] + 1, body.get("retry", 0)))
            self.advance_commit()

    def advance_commit(self):
        matches = sorted([len(self.log) - 1, *self.match.values()], reverse=True)
        index = matches[self.majority - 1]
        if self.log[index]["term"] == self.term:
            self.apply(index)

    def apply(self, commit):
        self.commit = max(self.commit, commit)
        while self.applied < self.commit:
            self.applied += 1
            client, request = (self.log[self.applied].get(name) for name in ("client", "request"))
            if client and request["msg_id"] > self.last_ids.get(client, 0):
                self.last_ids[client] = request["msg_id"]
                reply = self.execute(request)
                if self.role == "leader":
                    self.send(client, in_reply_to=request["msg_id"], **reply)

    def execute(self, request):
        kind, key = request["type"], request["key"]
        if kind != "write" and key not in self.values:
            return {"type": "error", "code": 20}
        if kind == "read":
            return {"type": "read_ok", "value": self.values[key]}
        if kind == "cas" and self.values[key] != request["from"]:
            return {"type": "error", "code": 22}
        self.values[key] = request["value" if kind == "write" else "to"]
        return {"type": f"{kind}_ok"}


def main():
    node, partial = None, b""
    while True:
        readable = select.select([0], [], [], max(0, node.deadline - time.monotonic()) if node else None)[0]
        if node:
            node.tick()
        if not readable:
            continue
        if not (data := os.read(0, 1 << 16)):
            return
        *lines, partial = (partial + data).split(b"\n")
        for message in map(json.loads, lines):
            body = message["body"]
            if node:
                node.receive(message["src"], body)
            else:
                node = Node(body["node_id"], body["node_ids"])
                node.send(message["src"], type="init_ok", in_reply_to=body["msg_id"])


if __name__ == "__main__":
    main()
