"""``alarm``, ``defrag``, ``compaction``, ``endpoint hashkv`` and ``move-leader``, against fake members."""

import json
import os
from typing import Any

import pytest

from raftkv.cli.exits import Exit
from raftkv.cli.main import main
from tests.cli.command import environment
from tests.cli.fake_member import closed_url


@pytest.fixture(autouse=True)
def clean_environment(monkeypatch):
    monkeypatch.setattr(os, "environ", environment())


# ---------------------------------------------------------------- alarms, defrag, compaction


def test_disarm_deactivates_each_alarm_by_member(members: Any, capsys: pytest.CaptureFixture[str]) -> None:
    alarms = b'{"alarms":[{"memberID":"5","alarm":"NOSPACE"},{"alarm":"CORRUPT"}]}'
    member = members(200, alarms)
    assert main(["alarm", "list", "--endpoint", member.url]) == Exit.OK
    shown = "memberID:5 alarm:NOSPACE\nmemberID:0 alarm:CORRUPT\n"
    assert capsys.readouterr().out == shown
    assert main(["alarm", "disarm", "--endpoint", member.url]) == Exit.OK
    assert capsys.readouterr().out == shown
    assert [body for _, body in member.requests] == [
        {},
        {},
        {"action": "DEACTIVATE", "memberID": "5", "alarm": "NOSPACE"},
        {"action": "DEACTIVATE", "memberID": "0", "alarm": "CORRUPT"},
    ]
    assert main(["alarm", "list", "--json", "--endpoint", member.url]) == Exit.OK
    assert json.loads(capsys.readouterr().out)[0] == {"member_id": "5", "alarm": "NOSPACE"}


def test_defrag_continues_after_a_member_fails(members: Any, capsys: pytest.CaptureFixture[str]) -> None:
    first, last, gone = members(200, b"{}"), members(200, b"{}"), closed_url()
    words = [word for url in (first.url, gone, last.url) for word in ("--endpoint", url)]
    assert main(["defrag", *words]) == Exit.UNREACHABLE
    captured = capsys.readouterr()
    assert captured.out == "".join(
        f"Finished defragmenting etcd member[{url}]\n" for url in (first.url, last.url)
    )
    assert gone in captured.err
    assert main(["defrag", "--json", "--endpoint", last.url]) == Exit.OK
    assert json.loads(capsys.readouterr().out) == {"defragmented": [last.url]}


def test_compaction_prints_the_revision_or_the_error(
    members: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    member = members(200, b"{}")
    assert main(["compaction", "7", "--physical", "--endpoint", member.url]) == Exit.OK
    assert capsys.readouterr().out == "compacted revision 7\n"
    assert member.requests == [("/v3/kv/compaction", {"revision": 7, "physical": True})]
    refusal = b'{"error":"e","code":11,"message":"etcdserver: mvcc: required revision has been compacted"}'
    assert main(["compaction", "7", "--endpoint", members(400, refusal).url]) == Exit.FAILED
    assert "has been compacted" in capsys.readouterr().err


# ---------------------------------------------------------------- endpoint hashkv, move-leader


def test_hashkv_queries_every_endpoint(members: Any, capsys: pytest.CaptureFixture[str]) -> None:
    first = members(200, b'{"header":{"revision":"9"},"hash":7,"compact_revision":"-1"}')
    last, gone = members(200, b'{"header":{"revision":"9"},"hash":8,"compact_revision":"-1"}'), closed_url()
    words = [word for url in (first.url, gone, last.url) for word in ("--endpoint", url)]
    assert main(["endpoint", "hashkv", *words]) == Exit.UNREACHABLE
    captured = capsys.readouterr()
    assert captured.out == f"{first.url}, 7\n{last.url}, 8\n"
    assert gone in captured.err
    assert main(["endpoint", "hashkv", "--rev", "5", "--json", "--endpoint", last.url]) == Exit.OK
    assert json.loads(capsys.readouterr().out) == [
        {"endpoint": last.url, "hash": 8, "revision": 9, "compact_revision": -1}
    ]
    assert last.requests == [("/v3/maintenance/hashkv", {"revision": number}) for number in (0, 5)]


LEADER = (
    b'{"header":{"member_id":"10"},"leader":"10","members":[{"ID":"10","name":"n1"},{"ID":"255","name":"a"}]}'
)
FOLLOWER = b'{"header":{"member_id":"255"},"leader":"10"}'


@pytest.mark.parametrize(("text", "target"), [("a", 255), ("ff", 255), ("n1", 10), ("b", 11)])
def test_move_leader_finds_the_leader_and_resolves_the_target(
    members: Any, text: str, target: int, capsys: pytest.CaptureFixture[str]
) -> None:
    follower, leader, gone = members(200, FOLLOWER), members(200, LEADER), closed_url()
    words = [word for url in (gone, follower.url, leader.url) for word in ("--endpoint", url)]
    assert main(["move-leader", text, *words]) == Exit.OK
    assert capsys.readouterr().out == f"Leadership transferred from a to {target:x}\n"
    assert leader.requests[-1] == ("/v3/maintenance/transfer-leadership", {"targetID": str(target)})
    assert [path for path, _ in follower.requests] == ["/v3/maintenance/status"]


def test_move_leader_reports_an_unknown_member_or_missing_leader(
    members: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["move-leader", "n2", "--endpoint", members(200, LEADER).url]) == Exit.USAGE
    assert "there is no member 'n2'; the members are n1 (a), a (ff)" in capsys.readouterr().err
    assert main(["move-leader", "n1", "--endpoint", members(200, FOLLOWER).url]) == Exit.NO_LEADER
    assert "no leader among" in capsys.readouterr().err


def test_move_leader_follows_a_follower_to_the_leader(
    members: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    leader = members(200, LEADER)
    known = [{"ID": "10", "name": "n1", "clientURLs": [leader.url]}, {"ID": "255", "name": "n2"}]
    answer = {"header": {"member_id": "255"}, "leader": "10", "members": known}
    follower = members(200, json.dumps(answer).encode())
    assert main(["move-leader", "a", "--endpoint", follower.url]) == Exit.OK
    captured = capsys.readouterr()
    assert captured.out == "Leadership transferred from a to ff\n"
    assert captured.err == "raftkv: n2 is a follower; sending the request to the leader, n1\n"
