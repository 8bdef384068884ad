"""The invariants on messages, and the imitation of a program's extra fields."""

from itertools import count

import pytest

from raftkv.classroom.project import starter, task
from raftkv.classroom.project.rule_stage import listed
from raftkv.lab.chaos.systems.maelstrom.raft.dialect import (
    FIELDS,
    Append,
    Dialect,
    Entry,
    Extras,
    Place,
    Reply,
    RequestVote,
    end_of,
)
from raftkv.lab.chaos.systems.maelstrom.raft.rules import Broken, Rule
from raftkv.lab.chaos.systems.maelstrom.raft.wire import Wire

pytestmark = pytest.mark.slow


def log(*terms, key=1):
    return tuple(
        Entry(term, {"term": term, "op": {"type": "write", "key": key, "value": 0}}) for term in terms
    )


class Cluster:
    def __init__(self, size=3):
        self.dialect, self.numbers = Dialect(), count()
        self.wire = Wire(self.dialect, size)

    def call(self, src, rpc, *accepting):
        for dest in accepting or ["n9"]:
            self.wire.observe(request := self.dialect.request(src, dest, rpc, next(self.numbers)))
            if accepting:
                self.wire.observe(self.dialect.reply(request, Reply(rpc.term, ok=True)))

    def elect(self, name, term, own, *voters):
        self.call(name, RequestVote(term, end_of(own)), *voters)

    def send(self, name, term, entries, commit, *followers):
        self.call(name, Append(term, Place(0, 0), entries, commit), *followers)


@pytest.fixture
def cluster():
    """n1 leads term 1, and has committed one entry."""
    cluster = Cluster()
    cluster.elect("n1", 1, (), "n2")
    cluster.send("n1", 1, log(1), 0, "n2")
    cluster.send("n1", 1, log(1), 1)
    return cluster


@pytest.mark.parametrize(
    ("rule", "steps"),
    [
        (Rule.ONE_VOTE, [("elect", "n3", 1, (), "n2")]),
        (Rule.ELECTION_SAFETY, [("send", "n3", 1, (), 0)]),
        (Rule.MAJORITY_VOTES, [("elect", "n2", 2, log(1)), ("send", "n2", 2, log(1), 0)]),
        (Rule.LEADER_APPEND_ONLY, [("send", "n1", 1, log(2), 0)]),
        (Rule.LOG_MATCHING, [("send", "n1", 1, log(1, key=2), 0)]),
        (Rule.LEADER_COMPLETENESS, [("elect", "n3", 2, (), "n2"), ("send", "n3", 2, (), 0)]),
        (Rule.COMMIT_MAJORITY, [("send", "n1", 1, log(1, 1), 2)]),
        (Rule.LAST_ENTRY, [("elect", "n2", 3, log(1, 3), "n3"), ("send", "n2", 3, log(1, 1), 0)]),
        (
            Rule.COMMIT_OWN_TERM,
            [
                ("elect", "n1", 2, log(1, 1), "n2"),
                ("send", "n1", 2, log(1, 1), 1, "n2"),
                ("send", "n1", 2, log(1, 1), 2),
            ],
        ),
    ],
)
def test_the_last_step_breaks_the_rule(cluster, rule, steps):
    for action, *arguments in steps[:-1]:
        getattr(cluster, action)(*arguments)
    with pytest.raises(Broken) as raised:
        getattr(cluster, steps[-1][0])(*steps[-1][1:])
    assert raised.value.rule is rule


def test_an_old_entry_that_every_node_has_may_be_committed(cluster):
    cluster.elect("n1", 2, log(1, 1), "n2")
    cluster.send("n1", 2, log(1, 1), 1, "n2", "n3")
    cluster.send("n1", 2, log(1, 1), 2)
    assert len(cluster.wire.committed) == 2


def test_a_late_leader_of_an_earlier_term_need_not_have_what_a_later_one_committed():
    cluster = Cluster()
    cluster.elect("n1", 1, (), "n2")
    cluster.elect("n3", 2, (), "n2")
    cluster.send("n3", 2, log(2), 0, "n2")
    cluster.send("n3", 2, log(2), 1)
    cluster.send("n1", 1, log(1), 0)
    assert sorted(cluster.wire.leaders) == [1, 2]


def test_a_restart_may_lose_a_candidacy_but_not_a_granted_vote(cluster):
    cluster.elect("n3", 2, ())
    cluster.wire.restarted("n3")
    cluster.elect("n2", 2, log(1), "n3")
    cluster.wire.restarted("n3")
    with pytest.raises(Broken, match="n3 voted for n2 and for n1 in term 2"):
        cluster.elect("n1", 2, log(1), "n3")


def test_replies_imitate_a_match_index_an_echo_a_name_and_a_constant():
    dialect = Dialect()

    def request(dest, previous, entries, round_):
        sent = dialect.request("n1", dest, Append(1, Place(1, previous), log(*[1] * entries)), 1)
        return sent._replace(body=sent.body | {"round": round_})

    for dest, previous, entries, round_ in (("n2", 1, 1, 7), ("n3", 2, 3, 9), ("n2", 5, 0, 4)):
        extras = {"next": previous + entries + 1, "ack": round_, "from": dest, "version": 2}
        body = {"type": "append_entries_res", "term": 1, "success": True, **extras}
        dialect.learn_reply(
            request(dest, previous, entries, round_), dialect.read(dest, "n1", body), Place(1, 9)
        )
    body = dialect.reply(request("n5", 10, 5, 30), Reply(1, ok=True), Place(1, 20)).body
    assert body.items() >= {"next": 16, "ack": 30, "from": "n5", "version": 2}.items()


@pytest.mark.parametrize("fields", [{"term": "1"}, {"term": 1, "entries": [3]}, {"term": 1, "entries": 3}])
def test_a_field_of_the_wrong_type_makes_a_message_undocumented(fields):
    assert Dialect().read("n1", "n2", {"type": "append_entries", **fields}).rpc is None


@pytest.mark.parametrize("text", [task(), starter("python"), starter("go")], ids=["task", "python", "go"])
def test_the_task_and_the_starters_know_the_documented_messages(text):
    assert [name for kind, names in FIELDS.items() for name in (kind, *names) if name not in text] == []


def test_the_formulas_of_extra_fields_are_found_once(monkeypatch):
    dialect, found, find = Dialect(), [], Extras._formula
    request = dialect.request("n1", "n2", Append(1, Place(0, 0)), 1)
    dialect.learn_request(request._replace(body=request.body | {"to": "n2", "success": False}))
    monkeypatch.setattr(Extras, "_formula", lambda *arguments: found.append(1) or find(*arguments))
    bodies = [dialect.request("n1", f"n{n}", Append(n, Place(0, 0)), n).body for n in range(2, 9)]
    assert [(one["to"], one["success"]) for one in bodies] == [(f"n{n}", False) for n in range(2, 9)]
    assert len(found) == 2


def test_a_report_keeps_a_repeated_reply_among_many_messages():
    dialect = Dialect()
    requests = [dialect.request("n1", "n2", Append(1, Place(1, n)), n) for n in range(1, 30)]
    reply = dialect.reply(requests[0], Reply(1, ok=True))
    lines = listed([requests[0], reply, *[reply._replace(is_repeat=True)] * 2, *requests[1:]], "n1")
    assert sum("delivered again (2 times)" in line for line in lines) == 1
