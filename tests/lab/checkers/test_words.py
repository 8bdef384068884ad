"""A report of a lease, lock, election or store says which answer was wrong, and labels its values."""

import re

import pytest

from raftkv.lab.checkers import ElectionRun, LeaseRun, Operation, check_elections, check_leases
from raftkv.lab.checkers.picture.page import anomaly_picture
from raftkv.lab.checkers.picture.timeline import label
from raftkv.lab.checkers.verdict import blamed_by

LEADER = (b"e/1", 4, 6, b"v")


@pytest.mark.parametrize(
    ("asked", "answer", "words"),
    [
        (("grant", 7, 5), (1, 5), "grant lease 7 for 5 s → TTL 5 s, at revision 1"),
        (("keepalive", 7), (9, 0), "keepalive lease 7 → no such lease, at revision 9"),
        (("timetolive", 7), (10, -1, 0), "timetolive lease 7 → no such lease, at revision 10"),
        (("timetolive", 7), (10, 2, 5), "timetolive lease 7 → 2 s left of 5 s, at revision 10"),
        (("revoke", 7), (0,), "revoke lease 7 → no such lease"),
        (("put", b"a", b"v", 0), (3,), "put a v without a lease → ok, at revision 3"),
        (("get", b"a"), (4, (b"v", 3, 7)), "get a → v since revision 3, with lease 7, at revision 4"),
        (("delete", b"a"), (4, 1), "delete a → 1 deleted, at revision 4"),
        (("acquire", b"l"), (5, b"l/1", 4), "acquire l → held with token 4, at revision 5"),
        (("lost", b"l", 4), (), "lost l token 4 → ok"),
        (("campaign", b"e", b"v"), (b"e/1", 4), "campaign e v → elected with token 4"),
        (("proclaim", b"e", 4, b"v"), (0, False), "proclaim e token 4 v → refused"),
        (
            ("leader", b"e"),
            (8, LEADER),
            "leader e → token 4 leads with value v since revision 6, at revision 8",
        ),
        (("observe", b"e"), (LEADER,), "observe e → token 4 leads with value v since revision 6"),
        (("get", "k"), (5, ("v", 2, 3, 2)), "get k → ok, at revision 5, k is v since revision 3"),
        (("delete", "k"), (5, 0), "delete k → ok, at revision 5, no k"),
        (("read", "k"), (5, 0), "read k → [5, 0]"),
        (("get", "k", None), (5, 0), "get k → [5, 0]"),
        (("txn", None, "of a user's model"), (5, 0), "txn of a user's model → [5, 0]"),
    ],
)
def test_every_number_has_a_label(asked, answer, words):
    assert label(Operation(1, 0.0, 1.0, asked, answer)) == words


def in_turn(*exchanges):
    return [Operation(at, at, at + 0.5, asked, answer) for at, (asked, answer) in enumerate(exchanges)]


REVIVED = in_turn((("grant", 7, 50), (1, 50)), (("revoke", 7), (2,)), (("keepalive", 7), (2, 50)))
STALE = in_turn(
    (("campaign", b"e", b"u"), (b"e/1", 4)),
    (("proclaim", b"e", 4, b"v"), (6, True)),
    (("leader", b"e"), (6, (b"e/1", 4, 4, b"u"))),
)


@pytest.mark.parametrize(
    ("verdict", "wrong", "heading"),
    [
        (check_leases(LeaseRun(REVIVED)), REVIVED[-1], "revived: a keepalive found lease 7, although"),
        (check_elections(ElectionRun(STALE)), STALE[-1], "stale: a read returned an old value, although"),
    ],
)
def test_the_picture_opens_with_a_sentence_and_only_the_wrong_answer_is_red(verdict, wrong, heading):
    [anomaly] = verdict.anomalies
    picture = anomaly_picture(anomaly)
    assert blamed_by(anomaly) == wrong
    assert picture.startswith(f"<h2>{heading}")
    assert re.findall(r'<g class="(\w+)"', picture) == ["other", "wrong"]
