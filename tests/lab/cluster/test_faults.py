"""Words for links and groups, faults told in words, and places for members that come later."""

from pathlib import Path
from typing import Any

import pytest

from raftkv.lab.cluster import layout as layouts
from raftkv.lab.cluster.errors import WrongArguments
from raftkv.lab.cluster.faults import ClusterFaults, cuts_between, describe_faults, parse_groups, parse_links
from raftkv.lab.cluster.launch import command
from raftkv.lab.cluster.layout import MemberPlace, next_member, plan
from raftkv.tls.trust import Tls

NAMES = ["n1", "n2", "n3"]


@pytest.mark.parametrize(
    ("text", "sides"),
    [
        ("1|2,3", [["n1"], ["n2", "n3"]]),
        ("n3 | n1, n2", [["n3"], ["n1", "n2"]]),
        ("2", [["n2"], ["n1", "n3"]]),
        ("1|2", [["n1"], ["n2"]]),
        ("1|2|3", [["n1"], ["n2"], ["n3"]]),
    ],
)
def test_sides_of_a_partition(text: str, sides: list[list[str]]) -> None:
    assert parse_groups(text, NAMES) == sides


@pytest.mark.parametrize("text", ["", "1|", "1|1", "4|1", "1,2,3", "1;2"])
def test_what_is_no_partition_is_refused(text: str) -> None:
    with pytest.raises(WrongArguments):
        parse_groups(text, NAMES)


def test_a_partition_cuts_both_ways_or_one() -> None:
    sides = [["n1"], ["n2", "n3"]]
    there = {("n1", "n2"), ("n1", "n3")}
    assert cuts_between(sides, oneway=True) == there
    assert cuts_between(sides, oneway=False) == there | {(b, a) for a, b in there}


def test_links() -> None:
    assert parse_links("1-n2", NAMES, oneway=False) == {("n1", "n2"), ("n2", "n1")}
    assert parse_links("2-1", NAMES, oneway=True) == {("n2", "n1")}
    assert parse_links("3", NAMES, oneway=True) == {("n3", "n1"), ("n3", "n2")}
    for text in ("1-1", "1-4", "", "1-", "-1"):
        with pytest.raises(WrongArguments):
            parse_links(text, NAMES, oneway=False)


def link(source: str, target: str, **faults: float) -> dict[str, Any]:
    whole = {"cut": False, "delay_ms": 0.0, "jitter_ms": 0.0, "drop": 0.0, "duplicate": 0.0}
    return {"from": source, "to": target, **whole, **faults}


def told(*links: dict[str, Any], **clock: float) -> dict[str, Any]:
    disk = {"slow_fsync_ms": 0.0, "fail_fsyncs": 0, "full": False}
    return {
        "links": list(links),
        "disk": {"log": disk, "snapshots": disk},
        "clock": {"jump_ms": 0.0, "drift_ppm": 0.0, "offset_ms": 0.0, **clock},
    }


def test_faults_in_words_name_each_link_once_from_what_both_ends_say() -> None:
    looks = {
        "n1": told(link("n1", "n2", cut=True), link("n2", "n1", cut=True), link("n1", "n3", delay_ms=200.0)),
        "n2": told(link("n1", "n2", cut=True), link("n2", "n1", cut=True), jump_ms=3000.0, offset_ms=3000.0),
        "n3": None,
    }
    assert describe_faults(looks) == ["n1-n2 cut", "n1>n3 200 ms late", "n2 clock +3.0 s"]
    assert describe_faults({"n1": told(link("n1", "n2")), "n2": told()}) == []


def test_a_cluster_without_chaos_says_how_to_get_one(tmp_path: Path) -> None:
    with pytest.raises(WrongArguments, match="up --chaos"):
        ClusterFaults(plan(tmp_path / "c", 3))


def test_a_new_member_gets_the_lowest_free_name_and_the_usual_ports(tmp_path: Path) -> None:
    usual = plan(tmp_path / "c", 3)
    assert next_member(usual) == MemberPlace("n4", 42379, 42380)
    without_n2 = usual._replace(members=(usual.members[0], usual.members[2]))
    assert next_member(without_n2) == usual.members[1]
    assert next_member(usual, (7, 8)) == MemberPlace("n4", 7, 8)
    assert next_member(plan(tmp_path / "c", 1, (5, 6))) == MemberPlace("n2", 0, 0)
    assert next_member(plan(tmp_path / "c", 5)) == MemberPlace("n6", 0, 0)
    with pytest.raises(WrongArguments):
        next_member(usual, (7,))


def test_how_members_are_started_is_remembered(tmp_path: Path) -> None:
    kind = plan(tmp_path / "c", 1)._replace(chaos=True, core="my.py:Mine", changed=True, temporary="/link")
    layouts.make_directory(kind)
    layouts.save(kind)
    assert layouts.load(kind.root) == kind
    words = " ".join(command(kind, kind.members[0]))
    assert "--core my.py:Mine" in words
    assert "--initial-cluster-state existing" in words
    assert f"--chaos true --chaos-token-file {kind.root}" in words


def test_a_core_runs_on_the_members_that_are_named(tmp_path: Path) -> None:
    layout = plan(tmp_path / "c", 3)._replace(core="my.py:Mine", core_on=("n2",))
    layouts.make_directory(layout)
    layouts.save(layout)
    assert layouts.load(layout.root) == layout
    own = ["--core" in command(layout, member) for member in (*layout.members, next_member(layout))]
    assert own == [False, True, False, False]


def test_a_cluster_with_tls_stays_one_and_its_new_members_have_it_too(tmp_path: Path) -> None:
    layout = plan(tmp_path / "c", 1).with_tls()
    layouts.make_directory(layout)
    layouts.save(layout)
    assert layouts.load(layout.root) == layout
    new = next_member(layout)
    assert (new.client_url, new.tls) == ("https://127.0.0.1:22379", Tls(f"{layout.root}/certs/ca.pem"))
    words = command(layout, layout.members[0])
    assert words[words.index("--listen-peer-urls") + 1] == "https://127.0.0.1:2380"
    assert f"{layout.root}/certs/peer-ca.pem" in words
    layouts.make_certificates(layout)
    given = {word for word in words if word.startswith(str(layout.certs))}
    assert {Path(word).exists() for word in given} == {True}


def test_the_token_is_its_owner_s_alone_and_made_once(tmp_path: Path) -> None:
    layout = plan(tmp_path / "c", 1)
    layouts.make_directory(layout)
    layouts.make_token(layout)
    first = layout.token_file.read_text()
    layouts.make_token(layout)
    assert layout.token_file.read_text() == first
    assert layout.token_file.stat().st_mode & 0o777 == 0o600


def test_a_member_goes_by_its_number_too(tmp_path: Path) -> None:
    layout = plan(tmp_path / "c", 3)
    assert layout.member("2") == layout.member("n2") == layout.members[1]
