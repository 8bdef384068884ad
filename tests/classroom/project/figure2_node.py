"""A solution of the Raft project with the documented messages: ``python figure2_node.py [WORD...]``.

A word is one of ``BUGS`` or of ``OPTIONS``. The bugs are from the paper and the Students' Guide to Raft.
"""

# ruff: noqa: T201, PTH105, PTH110, PTH118, PTH123
import json
import os
import random
import select
import sys
import time

BUGS = {
    # bug: the rule stage that catches it, and the rule that it names
    "votes-twice": (7, "one vote"),
    "heartbeat-clears-vote": (7, "one vote"),
    "no-vote-for-itself": (7, "one vote"),
    "vote-never-cleared": (7, "grant vote"),
    "refusal-uses-vote": (7, "grant vote"),
    "equal-log-refused": (7, "grant vote"),
    "stale-vote-granted": (7, "stale term"),
    "any-log-wins": (7, "up to date"),
    "longest-log-wins": (7, "up to date"),
    "last-term-only": (7, "up to date"),
    "needs-term-and-length": (7, "grant vote"),
    "stale-append-accepted": (8, "stale term"),
    "no-prev-term-check": (8, "previous entry"),
    "heartbeat-unchecked": (8, "previous entry"),
    "gap-accepted": (8, "previous entry"),
    "always-truncates": (8, "keep entries"),
    "never-truncates": (8, "conflict"),
    "overwrites-in-place": (8, "conflict"),
    "appends-repeats": (8, "keep entries"),
    "commit-to-log-end": (8, "follower commit"),
    "commit-before-check": (8, "follower commit"),
    "ignores-leader-commit": (8, "follower commit"),
    "only-leader-applies": (8, "apply"),
    "applies-on-append": (8, "follower commit"),
    "current-term-as-last": (8, "last entry"),
    "half-is-majority": (9, "majority votes"),
    "counts-refusals": (9, "majority votes"),
    "counts-duplicate-votes": (9, "majority votes"),
    "counts-stale-votes": (9, "majority votes"),
    "keeps-old-votes": (9, "majority votes"),
    "candidate-stays": (9, "candidate yields"),
    "vote-reply-term-ignored": (9, "higher term"),
    "any-request-resets-timer": (9, "election timer"),
    "stale-append-resets-timer": (9, "election timer"),
    "mismatch-keeps-timer": (9, "election timer"),
    "vote-keeps-timer": (9, "election timer"),
    "fixed-timeout": (9, "random timeout"),
    "reply-keeps-vote": (9, "grant vote"),
    "leader-times-out": (10, "heartbeats"),
    "slow-heartbeats": (10, "heartbeats"),
    "unconfirmed-reads": (10, "fresh read"),
    "grants-before-saving": (11, "persist vote"),
    "checks-first-entry-only": (8, "conflict"),
    "early-commit": (10, "client reply"),
    "commit-needs-all": (10, "commit"),
    "commit-at-half": (10, "client reply"),
    "commits-old-terms": (10, "commit own term"),
    "checks-last-term": (10, "commit own term"),
    "match-from-log-end": (10, "client reply"),
    "match-adds-up": (10, "client reply"),
    "match-survives-election": (10, "client reply"),
    "stale-reply-counts": (10, "client reply"),
    "never-backs-up": (10, "back up"),
    "append-reply-term-ignored": (10, "higher term"),
    "leader-stays": (10, "higher term"),
    "replies-by-index": (10, "client reply"),
    "refuses-pending": (10, "client reply"),
    "local-reads": (10, "fresh read"),
    "term-not-saved": (11, "persist term"),
    "vote-not-saved": (11, "persist vote"),
    "own-vote-not-saved": (11, "persist vote"),
    "log-not-saved": (11, "persist log"),
    "leader-log-not-saved": (11, "persist log"),
    "truncation-not-saved": (11, "persist log"),
    "replies-before-saving": (11, "persist log"),
    "sends-commit-plus-1": (8, "follower commit"),
    "sends-last-plus-1": (7, "up to date"),
    "no-deduplication": None,
}

OPTIONS = {
    "no-op": "a new leader appends an empty entry",
    "small-batches": "at most two entries in a message",
    "sticky": "candidates are ignored while a leader is known",
    "own-messages": "the types of the messages are not the documented ones",
    "no-single-node": "it never becomes leader alone",
    "null-reads": "a missing key reads as null",
    "commit-plus-1": "leader_commit is the first index that is not committed",
    "previous-plus-1": "prev_log_index is the index of the first new entry",
    "last-from-0": "last_log_index counts from 0, and is also 0 for an empty log",
    "ignores-stale": "a request of an earlier term gets no reply",
    "ranked-timeouts": "n1 has by far the shortest election timeout, and n2 the next",
}

ON = set(sys.argv[1:]) if __name__ == "__main__" else set()
PREFIX = "my_" if "own-messages" in ON else ""
HEARTBEAT, ELECTION = 0.05, 0.3


def renumber(body, sign):
    """Convert the indexes of a message that is sent (1) or received (-1)."""
    shifts = {
        "leader_commit": "commit-plus-1" in ON or ("sends-commit-plus-1" in ON and sign > 0),
        "prev_log_index": "previous-plus-1" in ON,
        "last_log_index": ("sends-last-plus-1" in ON and sign > 0)
        - ("last-from-0" in ON and body.get("last_log_term", 0) > 0),
    }
    return body | {name: body[name] + sign * shift for name, shift in shifts.items() if name in body}


class Node:
    def __init__(self, name, names):
        self.name, self.peers = name, [one for one in names if one != name]
        self.majority = len(names) // 2 + 1
        self.term, self.vote, self.log = 0, None, [{"term": 0}]
        self.role, self.leader, self.commit, self.applied = "follower", None, 0, 0
        self.values, self.last_ids, self.waiting, self.calls, self.match = {}, {}, {}, {}, {}
        self.votes, self.heard, self.next_id = [], 0, random.randrange(1 << 30)
        self.path = os.path.join(os.environ["NODE_DATA_DIR"], "state")
        if os.path.exists(self.path):
            with open(self.path) as file:
                self.term, self.vote, self.log = json.load(file)
        if "term-not-saved" in ON:
            self.term = self.log[-1]["term"]
        if "vote-not-saved" in ON or ("own-vote-not-saved" in ON and self.vote == name):
            self.vote = None
        if "log-not-saved" in ON:
            del self.log[1:]
        self.saved_log = list(self.log)
        self.reset_timer()

    def save(self):
        if "truncation-not-saved" in ON:
            self.saved_log += self.log[len(self.saved_log) :]
        elif self.role != "leader" or "leader-log-not-saved" not in ON:
            self.saved_log = list(self.log)
        with open(self.path + ".new", "w") as file:
            file.write(json.dumps([self.term, self.vote, self.saved_log]))
        os.replace(self.path + ".new", self.path)

    def send(self, dest, **body):
        if dest in self.peers:
            body["type"] = PREFIX + body["type"]
        print(json.dumps({"src": self.name, "dest": dest, "body": renumber(body, 1)}), flush=True)

    def call(self, dest, **body):
        self.next_id += 1
        self.calls[self.next_id] = body
        self.send(dest, msg_id=self.next_id, term=self.term, **body)

    def reset_timer(self):
        factor = 1 if "fixed-timeout" in ON else random.uniform(1, 2)
        if "ranked-timeouts" in ON:
            factor = int(self.name[1:]) * 1.5 - 0.8 + factor / 10
        self.deadline = time.monotonic() + ELECTION * factor

    def tick(self):
        if time.monotonic() < self.deadline:
            return
        if self.role == "leader" and (
            "leader-times-out" not in ON or time.monotonic() < self.elected + ELECTION
        ):
            self.replicate(self.peers)
            return
        self.role, self.leader, self.term = "candidate", None, self.term + 1
        self.vote = None if "no-vote-for-itself" in ON else self.name
        self.votes = [self.name, *(set(self.votes) - {self.name} if "keeps-old-votes" in ON else ())]
        self.save()
        self.reset_timer()
        last = self.term if "current-term-as-last" in ON and len(self.log) > 1 else self.log[-1]["term"]
        for peer in self.peers:
            fields = {"last_log_index": len(self.log) - 1, "last_log_term": last}
            self.call(peer, type="request_vote", candidate_id=self.name, **fields)
        if "no-single-node" not in ON:
            self.count_votes()

    def receive(self, src, body):
        kind = body["type"].removeprefix(PREFIX)
        if kind in ("read", "write", "cas"):
            self.on_request(src, body)
            return
        if kind == "request_vote" and "sticky" in ON and self.has_leader():
            return
        if "ignores-stale" in ON and "msg_id" in body and body["term"] < self.term:
            return
        is_ignored = {"request_vote_res": "vote", "append_entries_res": "append"}.get(
            kind, ""
        ) + "-reply-term-ignored" in ON
        if body.get("term", 0) > self.term and not is_ignored:
            vote = self.vote
            self.step_down(body["term"])
            self.vote = vote if "reply-keeps-vote" in ON and "in_reply_to" in body else self.vote
        getattr(self, f"on_{kind}")(src, body)

    def has_leader(self):
        return self.role == "leader" or time.monotonic() < self.heard + ELECTION

    def step_down(self, term):
        if self.role == "leader":
            self.reset_timer()
        if self.role != "leader" or "leader-stays" not in ON:
            self.role, self.leader = "follower", None
        self.term, self.vote = term, self.vote if "vote-never-cleared" in ON else None
        self.save()
        if "refuses-pending" in ON:
            for client, request in self.waiting.values():
                self.send(client, in_reply_to=request["msg_id"], type="error", code=11)
            self.waiting.clear()

    def on_request(self, client, request):
        is_local = "local-reads" in ON or (
            "unconfirmed-reads" in ON and self.log[self.commit]["term"] == self.term
        )
        if self.role == "leader" and is_local and request["type"] == "read":
            self.send(client, in_reply_to=request["msg_id"], **self.execute(request))
        elif self.role == "leader":
            self.on_forward(None, {"client": client, "request": request})
        elif self.leader:
            self.send(self.leader, type="forward", client=client, request=request)
        else:
            self.send(client, in_reply_to=request["msg_id"], type="error", code=11, text="no leader")

    def on_forward(self, src, body):
        if self.role == "leader":
            self.waiting[len(self.log)] = body["client"], body["request"]
            self.append({**body["request"], "client": body["client"]})

    def is_up_to_date(self, theirs):
        own = (self.log[-1]["term"], len(self.log) - 1)
        wrong = {
            "any-log-wins": True,
            "longest-log-wins": theirs[1] >= own[1],
            "last-term-only": theirs[0] >= own[0],
            "needs-term-and-length": theirs[0] >= own[0] and theirs[1] >= own[1],
            "equal-log-refused": theirs > own or own[1] == 0,
        }
        return next((wrong[bug] for bug in ON if bug in wrong), theirs >= own)

    def on_request_vote(self, src, body):
        is_current = body["term"] == self.term or "stale-vote-granted" in ON
        is_free = self.vote in (None, src) or "votes-twice" in ON
        granted = (
            is_current and is_free and self.is_up_to_date((body["last_log_term"], body["last_log_index"]))
        )
        if granted or (is_current and is_free and "refusal-uses-vote" in ON):
            self.vote = src
            if "grants-before-saving" not in ON:
                self.save()
        if (granted and "vote-keeps-timer" not in ON) or (
            "any-request-resets-timer" in ON and self.role != "leader"
        ):
            self.reset_timer()
        self.send(
            src, type="request_vote_res", in_reply_to=body["msg_id"], term=self.term, vote_granted=granted
        )
        if "grants-before-saving" in ON:
            self.save()

    def on_request_vote_res(self, src, body):
        is_current = body["term"] == self.term or "counts-stale-votes" in ON
        if self.role == "candidate" and is_current and (body["vote_granted"] or "counts-refusals" in ON):
            if src not in self.votes or "counts-duplicate-votes" in ON:
                self.votes.append(src)
            self.count_votes()

    def count_votes(self):
        if len(self.votes) < ((len(self.peers) + 2) // 2 if "half-is-majority" in ON else self.majority):
            return
        print("leader in term", self.term, file=sys.stderr)
        self.role, self.elected = "leader", time.monotonic()
        self.next = dict.fromkeys(self.peers, len(self.log))
        self.match = dict.fromkeys(self.peers, 0) | (self.match if "match-survives-election" in ON else {})
        if "no-op" in ON:
            self.append(None)
        else:
            self.replicate(self.peers)

    def append(self, op):
        self.log.append({"term": self.term, "op": op})
        self.save()
        self.replicate(self.peers)
        self.advance_commit()

    def replicate(self, peers):
        if peers is self.peers:
            self.deadline = time.monotonic() + (1 if "slow-heartbeats" in ON else HEARTBEAT)
        for peer in peers:
            index = min(self.next[peer], len(self.log))
            entries = self.log[index : index + (2 if "small-batches" in ON else 200)]
            fields = {
                "prev_log_index": index - 1,
                "prev_log_term": self.log[index - 1]["term"],
                "entries": entries,
            }
            self.call(peer, type="append_entries", leader_id=self.name, leader_commit=self.commit, **fields)

    def on_append_entries(self, src, body):
        success = False
        if body["term"] < self.term and "stale-append-resets-timer" in ON and self.role != "leader":
            self.reset_timer()
        if body["term"] == self.term or "stale-append-accepted" in ON:
            if self.role != "candidate" or "candidate-stays" not in ON:
                self.role = "follower"
            self.leader, self.heard = src, time.monotonic()
            if "heartbeat-clears-vote" in ON:
                self.vote = None
            if "commit-before-check" in ON:
                self.apply(body["leader_commit"] if not self.matches(body) else 0)
            success = self.matches(body)
            if success or "mismatch-keeps-timer" not in ON:
                self.reset_timer()
        is_changed = success and self.store(body["prev_log_index"] + 1, body["entries"])
        if is_changed and "replies-before-saving" not in ON:
            self.save()
        if success and "ignores-leader-commit" not in ON:
            last = (
                len(self.log) if "commit-to-log-end" in ON else body["prev_log_index"] + len(body["entries"])
            )
            self.apply(last if "applies-on-append" in ON else min(body["leader_commit"], last))
        self.send(src, type="append_entries_res", in_reply_to=body["msg_id"], term=self.term, success=success)
        if is_changed and "replies-before-saving" in ON:
            self.save()

    def matches(self, body):
        index = body["prev_log_index"]
        if "heartbeat-unchecked" in ON and not body["entries"]:
            return True
        if index >= len(self.log):
            return "gap-accepted" in ON
        return self.log[index]["term"] == body["prev_log_term"] or "no-prev-term-check" in ON

    def store(self, index, entries):
        before = list(self.log)
        if "always-truncates" in ON:
            self.log[index:] = entries
        elif "never-truncates" in ON:
            self.log += entries[max(0, len(self.log) - index) :]
        elif "checks-first-entry-only" in ON and entries and self.log[index : index + 1] == entries[:1]:
            self.log += entries[len(self.log) - index :]
        elif "overwrites-in-place" in ON:
            self.log[index : index + len(entries)] = entries
        else:
            for place, entry in enumerate(entries, index):
                if place >= len(self.log) or self.log[place]["term"] != entry["term"]:
                    self.log[place:] = entries[place - index :]
                    break
            else:
                self.log += entries if "appends-repeats" in ON else []
        return self.log != before

    def on_append_entries_res(self, src, body):
        request = self.calls.get(body["in_reply_to"])
        if (
            self.role != "leader"
            or not request
            or (body["term"] != self.term and "stale-reply-counts" not in ON)
        ):
            return
        if body["success"]:
            match = request["prev_log_index"] + len(request["entries"])
            if "match-from-log-end" in ON:
                match = len(self.log) - 1
            if "match-adds-up" in ON:
                match = self.next[src] - 1 + len(request["entries"])
            is_news = match > self.match[src]
            self.match[src] = max(self.match[src], match)
            self.next[src] = self.match[src] + 1
            self.advance_commit()
            if is_news and "small-batches" in ON and self.next[src] < len(self.log):
                self.replicate([src])
        elif request["prev_log_index"] == self.next[src] - 1 > self.match[src] and "never-backs-up" not in ON:
            self.next[src] -= 1
            self.replicate([src])

    def advance_commit(self):
        matches = sorted([len(self.log) - 1, *self.match.values()], reverse=True)
        wrong = {
            "early-commit": 1,
            "commit-needs-all": len(matches),
            "commit-at-half": (len(matches) + 1) // 2,
        }
        index = min(
            len(self.log) - 1, matches[next((wrong[bug] for bug in ON if bug in wrong), self.majority) - 1]
        )
        if (
            self.log[-1 if "checks-last-term" in ON else index]["term"] == self.term
            or "commits-old-terms" in ON
        ):
            self.apply(index)

    def apply(self, commit):
        self.commit = max(self.commit, min(commit, len(self.log) - 1))
        while self.applied < min(self.commit, len(self.log) - 1):
            self.applied += 1
            op, waiting = self.log[self.applied]["op"], self.waiting.pop(self.applied, None)
            if not op or ("only-leader-applies" in ON and self.role != "leader"):
                continue
            if op["msg_id"] > self.last_ids.get(op["client"], 0) or "no-deduplication" in ON:
                self.last_ids[op["client"]] = op["msg_id"]
                reply = self.execute(op)
                if waiting and "replies-by-index" in ON and waiting[1]["type"] == "write":
                    self.send(waiting[0], in_reply_to=waiting[1]["msg_id"], type="write_ok")
                elif self.role == "leader":
                    self.send(op["client"], in_reply_to=op["msg_id"], **reply)

    def execute(self, request):
        kind, key = request["type"], request["key"]
        if kind == "read" and (key in self.values or "null-reads" in ON):
            return {"type": "read_ok", "value": self.values.get(key)}
        if kind != "write" and key not in self.values:
            return {"type": "error", "code": 20}
        if kind == "cas" and self.values[key] != request["from"]:
            return {"type": "error", "code": 22}
        self.values[key] = request["value" if kind == "write" else "to"]
        return {"type": f"{kind}_ok"}


def main():
    assert {*BUGS, *OPTIONS} >= ON, ON
    node, partial = None, b""
    while True:
        readable = select.select([0], [], [], max(0, node.deadline - time.monotonic()) if node else None)[0]
        if readable:
            if not (data := os.read(0, 1 << 16)):
                return
            *lines, partial = (partial + data).split(b"\n")
            for message in map(json.loads, lines):
                body = renumber(message["body"], -1)
                if node:
                    node.receive(message["src"], body)
                else:
                    node = Node(body["node_id"], body["node_ids"])
                    node.send(message["src"], type="init_ok", in_reply_to=body["msg_id"])
        if node:
            node.tick()


if __name__ == "__main__":
    main()
