"""The table of ``raftkv log``, for logs that no cluster has to produce."""

from dataclasses import replace
from urllib.parse import parse_qsl, urlsplit

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.cells import cell_len

from raftkv.cli.cluster.log_table import format_logs
from raftkv.client import NoAnswer
from raftkv.lab.cluster.raft_logs import LogSource, MemberLog, fetch_logs, leader_of


def log(name, role, *entries, first=1, commit=None):
    """Return a log of (term, text) entries. A text in CamelCase is also the entry's command."""
    last = first + len(entries) - 1
    commit = last if commit is None else commit
    by_index = {
        index: {"term": term, "text": text, "command": text, "kind": "no-op", "committed": index <= commit}
        for index, (term, text) in enumerate(entries, first)
    }
    term = entries[-1][0] if entries else 1
    return MemberLog(name, "", role, term, first - 1, first, commit, last, by_index)


def test_a_diverging_log_is_marked_and_bookkeeping_takes_one_row():
    common = (2, "PublishMember"), (2, "RecordStorage"), (2, "put x 1"), (2, "put x 1")
    logs = [
        log("n1", "leader", *common, (2, "put x 2"), commit=4),
        log("n2", "leader", *common, (3, ""), (3, "put x 3")),
        MemberLog("n3", "etcdserver: permission denied"),
    ]
    assert format_logs(logs, range(1, 7), 80) == [
        "INDEX  n1 (leader)    n2 (leader)    n3 (refused)",
        "1-2    t2 (internal)  t2 (internal)  (unknown)",
        "3      t2 put x 1     t2 put x 1     (unknown)",
        "4      t2 put x 1     t2 put x 1     (unknown)",
        "5      t2 put x 2 ?   t3 no-op       (unknown)",
        "6                     t3 put x 3     (unknown)",
        "t3: term 3. (internal): the members' bookkeeping. ?: not known to be committed.",
        "n1 still claims to lead, in term 2.",
        "n1 differs from the leader from index 5.",
        "n3: etcdserver: permission denied",
    ]


def test_a_log_from_disk_is_titled_so_and_its_mark_is_explained_where_it_could_mislead():
    leader = log("n2", "leader", (2, "a"), (3, "b"))
    lagging = replace(log("n1", "", (2, "a"), (3, "b"), commit=1), on_disk="paused")
    assert format_logs([lagging, leader], range(1, 3), 80) == [
        "INDEX  n1 on disk (paused)  n2 (leader)",
        "1      t2 a                 t2 a",
        "2      t3 b ?               t3 b",
        "t3: term 3. ?: not known to be committed.",
        "The commit index on a disk lags, so an entry with a ? there may be committed.",
    ]
    deposed = replace(log("n1", "", (2, "a"), (2, "lost"), commit=1), on_disk="not running")
    assert format_logs([deposed, leader], range(1, 3), 80)[4:] == ["n1 differs from the leader from index 2."]


def test_only_an_entry_on_a_disk_proves_a_later_leader():
    leader = log("n2", "leader", (2, "a"))
    candidate = replace(log("n1", "", (2, "a")), term=3, on_disk="not running")
    successor = replace(log("n1", "", (2, "a"), (3, "")), on_disk="not running")
    assert (leader_of([candidate, leader]), leader_of([successor, leader])) == (leader, None)


def test_a_snapshot_stands_for_the_entries_that_it_replaced():
    logs = [log("n1", "leader", (2, "put x 1"), first=40), log("n2", "follower", first=41)]
    assert format_logs(logs, range(21, 41), 80)[1:3] == [
        "1-39   (snapshot)   (snapshot)",
        "40     t2 put x 1   (snapshot)",
    ]


def test_a_log_that_is_only_behind_does_not_differ():
    logs = [log("n1", "no leader", (2, "a")), log("n2", "leader", (2, "a"), (2, "b"))]
    assert format_logs(logs, range(2, 3), 80)[3:] == [
        "The log of n1 ends at index 1.",
        "For the entries before index 2, raise -n.",
    ]


class FakeMember:
    """The two routes of a member whose entries have these terms, of which only the first is committed."""

    def __init__(self, role, terms):
        self.role, self.terms = role, terms

    def get_json(self, path):
        indexes = {"snapshot_index": 0, "first_index": 1, "commit_index": 1, "last_index": len(self.terms)}
        if not (query := dict(parse_qsl(urlsplit(path).query))):
            state = {"role": self.role, "term": self.terms[-1], "leader": "1", "member_id": "1"}
            return indexes | state | {"configuration": {"learners": []}}
        entries = [{"index": index, "term": term} for index, term in enumerate(self.terms, 1)]
        return indexes | {"entries": entries[int(query["from"]) - 1 : int(query["to"])], "next": 0}


def test_a_difference_before_the_latest_entries_is_found(tmp_path):
    members = {"n1": FakeMember("follower", [1, 2, 2, 2]), "n2": FakeMember("leader", [1, 2] + [3] * 50)}
    (behind, leader), indexes = fetch_logs(
        {name: LogSource(tmp_path, one) for name, one in members.items()}, 5
    )
    assert (behind.first_difference(leader), indexes) == (3, range(48, 53))


@pytest.mark.parametrize("failing", ["/raftkv/v1/status", "/raftkv/v1/log"])
def test_a_member_that_stops_answering_is_looked_for_on_disk(tmp_path, failing):
    class Dying(FakeMember):
        def get_json(self, path):
            if path.startswith(failing):
                raise NoAnswer("timed out")
            return super().get_json(path)

    (found,), _ = fetch_logs({"n1": LogSource(tmp_path, Dying("leader", [1]))}, 5)
    assert (found.on_disk, found.entries) == ("no answer", {})
    assert found.problem.endswith("there is no log")


@pytest.mark.parametrize(("value", "shown"), [("1 ?", '"put x 1 ?"'), ("\x1b[2J\n", r"put x \x1b[2J\n")])
def test_a_value_stays_text(value, shown):
    lines = format_logs([log("n1", "leader", (2, f"put x {value}"))], range(1, 2), 80)
    assert lines[1] == f"1      t2 {shown}"


@given(st.text("ab 二é\x1b?", max_size=80), st.integers(1, 999), st.integers(1, 10**9))
def test_five_members_fit_into_80_columns(value, term, index):
    logs = [log(f"n{n}", "no leader", (term, f"put {value}"), first=index, commit=0) for n in range(1, 6)]
    lines = format_logs(logs, range(index, index + 1), 80)
    assert max(map(cell_len, lines)) <= 80
    (row,) = (line for line in lines if line.startswith(f"{index} ") and f"t{term} " in line)
    assert row.count(f"t{term} ") == 5
    assert row.endswith(" ?")


def test_a_narrow_column_shows_both_branches_of_a_txn():
    logs = [log(f"n{n}", "follower", (2, "if x@5: put x yes; else: put x other")) for n in (1, 2, 3)]
    for one in logs:
        one.entries[1]["command"] = "TxnRequest"
    first, second = format_logs(logs, range(1, 2), 80)[1:3]
    assert (first.count("t2 if x@5: put x yes"), second.count("else: put x other")) == (3, 3)
