"""A correct solution of the Raft project that makes the other legal choices.

It has a thread for each request and for each follower, with one request in flight. Indexes start at 0, and
entries repeat theirs. Replies need extra fields: a match index, a conflict hint, and the round that confirms
a read. A leader appends a no-op, sends small batches, refuses clients until the no-op is committed, and steps
down without a majority. Fields that are zero are left out. It campaigns as soon as it starts.
"""

# ruff: noqa: T201, PTH118, PTH123
import itertools
import json
import os
import random
import sys
import threading
import time

HEARTBEAT, ELECTION, RETRY, BATCH = 0.06, 0.4, 0.15, 8


class Node:
    def __init__(self, name, names):
        self.name, self.peers = name, [one for one in names if one != name]
        self.lock, self.printing = threading.Condition(), threading.Lock()
        self.ids = itertools.count(random.randrange(1, 1 << 30))
        self.term, self.vote, self.log = 0, "", []
        self.role, self.commit, self.values, self.round = "follower", -1, {}, 0
        self.results, self.deadline = {}, 0
        self.file = open(os.path.join(os.environ["NODE_DATA_DIR"], "wal"), "a+b", buffering=0)  # noqa: SIM115
        self.file.seek(0)
        data = self.file.read()
        self.file.truncate(data.rfind(b"\n") + 1)
        for line in data.split(b"\n")[:-1]:
            self.term, self.vote, index, entries = json.loads(line)
            self.log[index:] = entries

    def save(self, index=None):
        index = len(self.log) if index is None else index
        self.file.write(json.dumps([self.term, self.vote, index, self.log[index:]]).encode() + b"\n")

    def send(self, dest, **body):
        with self.printing:
            body = {name: value for name, value in body.items() if value or name == "value"}
            print(json.dumps({"src": self.name, "dest": dest, "body": body}), flush=True)

    def term_at(self, index):
        return self.log[index]["term"] if index >= 0 else -1

    def is_majority(self, count):
        return 2 * (count + 1) > len(self.peers) + 1

    def follow(self, term):
        if term > self.term:
            self.term, self.vote = term, ""
            self.save()
        self.role, self.deadline = "follower", time.monotonic() + ELECTION * random.uniform(1, 2)
        self.lock.notify_all()

    def run_timer(self):
        while True:
            with self.lock:
                now = time.monotonic()
                if self.role == "leader":
                    if not self.is_majority(sum(now < one + 2 * ELECTION for one in self.heard.values())):
                        self.follow(self.term)
                elif now > self.deadline:
                    self.campaign()
            time.sleep(0.02)

    def campaign(self):
        self.follow(self.term + 1)
        self.role, self.vote, self.votes = "candidate", self.name, set()
        self.save()
        last = {"last_log_index": len(self.log), "last_log_term": max(0, self.term_at(len(self.log) - 1))}
        for peer in self.peers:
            self.send(
                peer,
                type="request_vote",
                msg_id=next(self.ids),
                term=self.term,
                candidate_id=self.name,
                **last,
            )
        self.count_votes()

    def count_votes(self):
        if self.is_majority(len(self.votes)):
            self.role, self.heard = "leader", dict.fromkeys(self.peers, time.monotonic())
            self.match, self.confirmed = dict.fromkeys(self.peers, -1), dict.fromkeys(self.peers, 0)
            self.append({"kind": "no-op"})
            self.next, self.flight = dict.fromkeys(self.peers, len(self.log)), {}
            for peer in self.peers:
                threading.Thread(target=self.replicate, args=(peer, self.term), daemon=True).start()

    def append(self, command):
        self.log.append({"term": self.term, "index": len(self.log), "command": command})
        self.save(len(self.log) - 1)
        self.advance()

    def leads(self, term):
        return self.role == "leader" and self.term == term

    def replicate(self, peer, term):
        with self.lock:
            while self.leads(term):
                index, self.flight[peer] = self.next[peer], next(self.ids)
                body = {
                    "prev_log_index": index - 1,
                    "prev_log_term": self.term_at(index - 1),
                    "round": self.round + 1,
                }
                body |= {
                    "entries": self.log[index : index + BATCH],
                    "leader_commit": min(self.commit, self.match[peer]),
                }
                self.send(
                    peer,
                    type="append_entries",
                    msg_id=self.flight[peer],
                    term=term,
                    leader_id=self.name,
                    **body,
                )
                if self.lock.wait_for(lambda: not self.leads(term) or not self.flight[peer], RETRY):
                    self.lock.wait_for(
                        lambda: self.next[peer] < len(self.log) or self.confirmed[peer] <= self.round,
                        HEARTBEAT,
                    )

    def advance(self):
        for index in range(len(self.log) - 1, self.commit, -1):
            if self.term_at(index) == self.term and self.is_majority(
                sum(one >= index for one in self.match.values())
            ):
                self.apply(index)
                break
        self.lock.notify_all()

    def apply(self, commit):
        assert commit < len(self.log)
        while self.commit < commit:
            self.commit += 1
            self.results[self.commit] = self.execute(self.log[self.commit]["command"])

    def execute(self, command):
        kind, key = command["kind"], command.get("k")
        if kind == "put" or (kind == "swap" and key in self.values and self.values[key] == command["old"]):
            self.values[key] = command["v"]
            return {"type": "write_ok" if kind == "put" else "cas_ok"}
        return {"type": "error", "code": 22 if key in self.values else 20}

    def handle(self, src, body):
        with self.lock:
            if body.get("term", 0) > self.term:
                self.follow(body["term"])
            reply = getattr(self, "on_" + body["type"])(src, body)
        if reply:
            self.send(src, in_reply_to=body["msg_id"], **reply)

    def on_request_vote(self, src, body):
        theirs = body.get("last_log_term", 0), body.get("last_log_index", 0)
        granted = body.get("term", 0) == self.term and self.vote in ("", src)
        if granted := granted and theirs >= (max(0, self.term_at(len(self.log) - 1)), len(self.log)):
            self.vote = src
            self.save()
            self.follow(self.term)
        return {"type": "request_vote_res", "term": self.term, "vote_granted": granted}

    def on_request_vote_res(self, src, body):
        if self.role == "candidate" and body["term"] == self.term and body.get("vote_granted"):
            self.votes.add(src)
            self.count_votes()

    def on_append_entries(self, src, body):
        reply = {"type": "append_entries_res", "term": self.term, "follower": self.name, "ack": body["round"]}
        if body["term"] < self.term:
            return reply | {"try_count": 1}
        self.follow(self.term)
        previous, entries = body.get("prev_log_index", 0), body.get("entries", [])
        if previous >= len(self.log):
            return reply | {"try_count": len(self.log) + 1}
        if self.term_at(previous) != body["prev_log_term"]:
            return reply | {"try_count": 1 + [one["term"] for one in self.log].index(self.term_at(previous))}
        new = [
            one
            for one in entries
            if one["index"] >= len(self.log) or self.term_at(one["index"]) != one["term"]
        ]
        if new:
            assert self.commit < new[0]["index"] <= len(self.log)
            self.log[new[0]["index"] :] = new
            self.save(new[0]["index"])
        self.apply(min(body.get("leader_commit", 0), previous + len(entries)))
        return reply | {"success": True, "stored": previous + len(entries) + 2}

    def on_append_entries_res(self, src, body):
        if not self.leads(body["term"]):
            return
        peer = body["follower"]
        self.heard[peer] = time.monotonic()
        if body.get("success"):
            self.match[peer] = max(self.match[peer], body["stored"] - 2)
            self.confirmed[peer] = max(self.confirmed[peer], body["ack"])
        if body["in_reply_to"] == self.flight.get(peer):
            self.flight[peer] = None
            self.next[peer] = max(self.match[peer] + 1, min(len(self.log), body.get("try_count", 1) - 1))
        self.advance()

    def is_ready(self):
        return self.role == "leader" and self.term_at(self.commit) == self.term

    def on_read(self, src, body):
        term, self.round = self.term, self.round + 1
        needed = self.round + 1
        self.lock.notify_all()
        if self.is_ready():
            self.lock.wait_for(
                lambda: (
                    not self.leads(term)
                    or self.is_majority(sum(one >= needed for one in self.confirmed.values()))
                )
            )
        if not self.leads(term) or not self.is_ready():
            return {"type": "error", "code": 11}
        return {"type": "read_ok", "value": self.values.get(body["key"])}

    def on_write(self, src, body, kind="put"):
        if not self.is_ready():
            return {"type": "error", "code": 11}
        term, index = self.term, len(self.log)
        self.append(
            {"kind": kind, "k": body["key"], "v": body.get("value", body.get("to")), "old": body.get("from")}
        )
        self.lock.wait_for(lambda: self.commit >= index)
        return self.results[index] if self.term_at(index) == term else {"type": "error", "code": 11}

    def on_cas(self, src, body):
        return self.on_write(src, body, "swap")


def main():
    threading.excepthook = lambda failure: (sys.excepthook(*failure[:3]), os._exit(1))
    init = json.loads(sys.stdin.readline())
    node = Node(init["body"]["node_id"], init["body"]["node_ids"])
    node.send(init["src"], type="init_ok", in_reply_to=init["body"]["msg_id"])
    threading.Thread(target=node.run_timer, daemon=True).start()
    for message in map(json.loads, sys.stdin):
        threading.Thread(target=node.handle, args=(message["src"], message["body"]), daemon=True).start()


if __name__ == "__main__":
    main()
